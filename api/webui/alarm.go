package webui

import (
	"cmp"
	"context"
	"maps"
	"slices"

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
	// no single customer. It is empty if the rate is below both unownedAlarmBits and
	// unownedAlarmPackets.
	Unowned string
}

// Attacks that belong to no single customer raise the alarm when their total reaches one of these
// rates.
const (
	unownedAlarmBits = 1e9 // bits per second
	// unownedAlarmPackets is in packets per second. It is roughly unownedAlarmBits in minimum-size
	// frames.
	unownedAlarmPackets = 2e6
)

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
	attacks, err := urgentAttacks(ctx, api, list, "")
	if err != nil {
		return alarm{}, err
	}
	byCustomer := make(map[string]*pb.Attack)
	for _, a := range attacks {
		if old := byCustomer[a.GetCustomer()]; old == nil || a.GetInboundBitsPerSecond() > old.GetInboundBitsPerSecond() {
			byCustomer[a.GetCustomer()] = a
		}
	}
	out := alarm{Attacks: attacks, Hit: slices.SortedFunc(maps.Values(byCustomer), func(x, y *pb.Attack) int {
		return cmp.Or(cmp.Compare(y.GetInboundBitsPerSecond(), x.GetInboundBitsPerSecond()), cmp.Compare(x.GetCustomer(), y.GetCustomer()))
	})}
	unowned := filter(list.GetAttacks(), func(a *pb.Attack) bool {
		return a.GetCustomer() == "" && a.GetState() == pb.AttackState_ATTACK_STATE_OPEN && !a.GetInfrastructure()
	})
	onOurs := func(a *pb.Attack) bool { return a.GetInfrastructure() && needsOperator(a) }
	if i := slices.IndexFunc(list.GetAttacks(), onOurs); i >= 0 {
		out.Own = list.GetAttacks()[i]
	}
	if f := sumAttacks(unowned...); f.Inbound >= unownedAlarmBits || f.Packets >= unownedAlarmPackets {
		out.Unowned = f.Size()
	}
	if out.Transit, err = listUpstreams(ctx, api); err != nil {
		return alarm{}, err
	}
	out.Congested = filter(out.Transit, isCongested)
	all, err := listScrubbers(ctx, api)
	out.Full, out.Failed = filter(out.Transit, (*pb.UpstreamStatus).GetFull), filter(all, isScrubberFailed)
	return out, err
}

func isScrubberFailed(s *pb.ScrubberStatus) bool {
	return s.GetState() != "up" && s.GetState() != "disabled"
}

func scrubberStateText(s *pb.ScrubberStatus) string {
	if s.GetState() == unknown {
		return "the state of scrubber " + s.GetName() + " is unknown"
	}
	return "scrubber " + s.GetName() + " is " + s.GetState()
}

// urgentAttacks returns the attacks on customers that need an operator's attention. An open
// incident may need attention although the given list has no such attack for its customer. Such an
// incident is included as a synthetic attack (see incidentAsAttack).
func urgentAttacks(ctx context.Context, api *API, list *pb.ListAttacksResponse, customer string) ([]*pb.Attack, error) {
	out := filter(list.GetAttacks(), func(a *pb.Attack) bool { return needsOperator(a) && isCustomer(a.GetCustomer()) })
	complete := len(list.GetAttacks()) >= int(list.GetTotal())
	if complete && len(list.GetHarmed())+len(list.GetUnreported()) == 0 {
		return out, nil
	}
	open, err := api.Incidents.ListIncidents(ctx, &pb.ListIncidentsRequest{Customer: customer, Since: list.GetAsOf()})
	for _, in := range open.GetIncidents() {
		listed := func(a *pb.Attack) bool { return a.GetCustomer() == in.GetCustomer() }
		if in.GetStatus() == incident.NeedsYou && isCustomer(in.GetCustomer()) && !slices.ContainsFunc(out, listed) {
			out = append(out, incidentAsAttack(in))
		}
	}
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
		return capitalize(scrubberStateText(a.Failed[0]))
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

// isCustomer reports whether the ID in an attack, incident or mitigation names a real customer.
func isCustomer(id string) bool {
	return id != "" && id != incident.UnassignedID && id != incident.DrillID
}

func customerName(a *pb.Attack) string {
	if a.GetInfrastructure() && a.GetCustomer() == "" {
		return "Our infrastructure"
	}
	return truncateName(cmp.Or(a.GetCustomerName(), a.GetCustomer(), "No customer"))
}
