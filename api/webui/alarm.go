package webui

import (
	"cmp"
	"context"
	"slices"

	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// alarm holds the conditions that need an operator. It supplies the headline of the Now page and
// the red banner on the other pages.
type alarm struct {
	// Hit holds one attack for each customer that needs an operator's attention: the largest such
	// attack on that customer. It is sorted by descending bit rate.
	Hit []*pb.Attack
	// Attacks holds all attacks on customers that need an operator.
	Attacks []*pb.Attack
	Transit []*pb.UpstreamStatus // status of all transit providers
	Full    []*pb.UpstreamStatus
	// Congested holds the providers whose circuit is full, or was full and is still paging.
	Congested []*pb.UpstreamStatus
	// Failed holds the scrubbers that are neither up nor disabled.
	Failed []*pb.ScrubberStatus
	// Own is the largest attack on the network's own infrastructure that needs an operator, or nil.
	Own *pb.Attack
	// Unowned is the total rate, formatted for display, of the unmitigated attacks that belong to
	// no single customer. It is empty if they are too small to need an operator.
	Unowned string

	scrubbers []*pb.ScrubberStatus
}

// shortAttackLimit is the number of attacks to request when the full list is not needed. The API
// lists the attacks that affect a customer before the others, of which there may be thousands.
const shortAttackLimit = 50

// fetchAlarm returns the alarm for a page that does not list all attacks itself. It first requests
// shortAttackLimit attacks. If that omits an attack that affects a customer, it requests up to
// maxAttacks.
func fetchAlarm(ctx context.Context, api *API) (alarm, error) {
	list, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: shortAttackLimit})
	if err == nil && len(filter(list.GetAttacks(), (*pb.Attack).GetHit)) < int(list.GetTotalHit()) {
		list, err = api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: maxAttacks})
	}
	if err != nil {
		return alarm{}, err
	}
	return buildAlarm(ctx, api, list)
}

// buildAlarm derives the alarm from a list of attacks, and adds the state of the providers and
// scrubbers.
func buildAlarm(ctx context.Context, api *API, list *pb.ListAttacksResponse) (alarm, error) {
	attacks, err := health.UrgentAttacks(ctx, api.Incidents, list, "")
	if err != nil {
		return alarm{}, err
	}
	out := alarm{Attacks: attacks, Hit: health.WorstPerCustomer(attacks)}
	onOurs := func(a *pb.Attack) bool { return a.GetInfrastructure() && needsOperator(a) }
	if i := slices.IndexFunc(list.GetAttacks(), onOurs); i >= 0 {
		out.Own = list.GetAttacks()[i]
	}
	if unowned := health.LargeUnowned(list.GetAttacks()); unowned != nil {
		out.Unowned = sumAttacks(unowned...).Size()
	}
	if out.Transit, err = listUpstreams(ctx, api); err != nil {
		return alarm{}, err
	}
	out.Congested = filter(out.Transit, health.IsCongested)
	out.scrubbers, err = listScrubbers(ctx, api)
	out.Full, out.Failed = filter(out.Transit, (*pb.UpstreamStatus).GetFull), filter(out.scrubbers, health.IsScrubberFailed)
	return out, err
}

// Headline returns a sentence that describes the most serious problem, or "" if there is no alarm.
func (a alarm) Headline() string {
	switch {
	case len(a.Full) == 1:
		return "Transit circuit " + a.Full[0].GetName() + " is full"
	case len(a.Full) > 1:
		return formatCount(len(a.Full)) + " transit circuits are full"
	case len(a.Congested) > 0:
		return "Transit circuit " + a.Congested[0].GetName() + " was full"
	case len(a.Hit) == 0 && a.Own.GetCustomer() == incident.UnassignedID:
		return "Our unassigned space is under attack"
	case len(a.Hit) == 0 && a.Own != nil:
		return "Our infrastructure is under attack"
	case len(a.Hit) == 0 && a.Unowned != "":
		return "A large attack is not mitigated"
	case len(a.Hit) == 0 && len(a.Failed) > 0:
		return capitalize(health.ScrubberStateText(a.Failed[0]))
	default:
		return a.Customers()
	}
}

// Customers returns a sentence about the customers that need an operator's attention. It gives the
// name of a single customer, or the number of several. It returns "" if there are none.
func (a alarm) Customers() string {
	switch len(a.Hit) {
	case 0:
		return ""
	case 1:
		return customerName(a.Hit[0]) + " needs you"
	default:
		return formatCount(len(a.Hit)) + " customers need you"
	}
}

// attacksOnCustomerOf returns the alarm's attacks that have the same customer as the given attack.
func (a alarm) attacksOnCustomerOf(one *pb.Attack) []*pb.Attack {
	return filter(a.Attacks, func(b *pb.Attack) bool { return b.GetCustomer() == one.GetCustomer() })
}

func customerName(a *pb.Attack) string {
	if a.GetInfrastructure() && a.GetCustomer() == "" {
		return "Our infrastructure"
	}
	return truncateName(cmp.Or(a.GetCustomerName(), a.GetCustomer(), "No customer"))
}
