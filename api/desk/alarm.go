package desk

import (
	"cmp"
	"context"
	"html/template"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// alarm is what makes a page red: the headline of Now, and a band on all others.
type alarm struct {
	Hit     []*pb.Attack         // the largest on each customer that is being hit
	Attacks []*pb.Attack         // all that hit
	Transit []*pb.UpstreamStatus // all providers
	Full    []*pb.UpstreamStatus
	Failed  []*pb.ScrubberStatus // that should take traffic, and cannot
	Own     *pb.Attack           // the largest on our own infrastructure; nil: none
	Unowned string               // the rate of unmitigated attacks on no single customer; empty: below largeUnowned
}

// Attacks on no single customer raise the alarm from one of these rates.
const (
	largeUnowned        = 1e9 // bits per second
	largeUnownedPackets = 2e6 // per second: as much in the shortest frames
)

// fewAttacks is how many attacks the band asks for first. Those that hit somebody are listed before the others, which may be thousands.
const fewAttacks = 50

// bandOf is the alarm for a page that does not list all attacks itself.
func bandOf(ctx context.Context, api *API) (alarm, error) {
	list, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: fewAttacks})
	if err == nil && len(filter(list.GetAttacks(), (*pb.Attack).GetHit)) < int(list.GetTotalHit()) {
		list, err = api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: maxAttacks})
	}
	if err != nil {
		return alarm{}, err
	}
	return alarmOf(ctx, api, list)
}

func alarmOf(ctx context.Context, api *API, list *pb.ListAttacksResponse) (alarm, error) {
	attacks, byCustomer := hitting(list), make(map[string]*pb.Attack)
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
	if i := slices.IndexFunc(list.GetAttacks(), (*pb.Attack).GetInfrastructure); i >= 0 {
		out.Own = list.GetAttacks()[i]
	}
	if f := figuresOf(unowned...); f.Inbound >= largeUnowned || f.Packets >= largeUnownedPackets {
		out.Unowned = f.Size()
	}
	var err error
	if out.Transit, err = upstreams(ctx, api); err != nil {
		return alarm{}, err
	}
	all, err := scrubbers(ctx, api)
	out.Full, out.Failed = filter(out.Transit, (*pb.UpstreamStatus).GetFull), filter(all, failed)
	return out, err
}

func failed(s *pb.ScrubberStatus) bool { return s.GetState() != "up" && s.GetState() != "disabled" }

func scrubberText(s *pb.ScrubberStatus) string {
	if s.GetState() == unknown {
		return "the state of scrubber " + s.GetName() + " is unknown"
	}
	return "scrubber " + s.GetName() + " is " + s.GetState()
}

// hitting returns the attacks that hit a customer. A manual mitigation that leaks or overblocks counts as one, without a report.
func hitting(list *pb.ListAttacksResponse) []*pb.Attack {
	out := filter(list.GetAttacks(), func(a *pb.Attack) bool { return a.GetHit() && a.GetCustomer() != "" })
	for _, m := range list.GetUnreported() {
		if e := m.GetEffect(); e.GetHarms() || e.GetLeaks() {
			a := &pb.Attack{
				Customer: m.GetCustomer(), Targets: m.GetTargets(), Mitigation: m.GetMitigation(), Effect: e, Hit: true,
				State: pb.AttackState_ATTACK_STATE_UNPROVEN,
			}
			if e.GetLeaks() {
				a.State, a.Vector, a.Estimated = pb.AttackState_ATTACK_STATE_OPEN, e.GetPassedVector(), true
				a.InboundBitsPerSecond, a.PassedShare = e.GetAttackBitsPerSecond(), e.PassedShare
			}
			a.Why = m.GetMitigation() + ": " + through(a)
			out = append(out, a)
		}
	}
	for _, harm := range list.GetHarmed() { // our rules may do harm after the attack has ended
		sameCustomer := func(a *pb.Attack) bool { return a.GetCustomer() == harm.GetCustomer() }
		if harm.GetRecovering() || slices.ContainsFunc(out, sameCustomer) {
			continue
		}
		a := &pb.Attack{Customer: harm.GetCustomer(), State: pb.AttackState_ATTACK_STATE_UNPROVEN}
		for _, m := range list.GetUnreported() {
			if m.GetCustomer() == harm.GetCustomer() {
				a.Targets = m.GetTargets()
				a.Mitigation = m.GetMitigation()
			}
		}
		if i := slices.IndexFunc(list.GetAttacks(), sameCustomer); i >= 0 {
			a = proto.CloneOf(list.GetAttacks()[i])
		}
		a.Hit = true
		a.WhyCode = string(incident.HarmCode(harm))
		a.Why = harm.GetText()
		out = append(out, a)
	}
	return out
}

// Headline says the worst in a sentence; empty: there is no alarm.
func (a alarm) Headline() string {
	switch {
	case len(a.Full) == 1:
		return "Transit circuit " + a.Full[0].GetName() + " is full"
	case len(a.Full) > 1:
		return count(len(a.Full)) + " transit circuits are full"
	case len(a.Hit) == 0 && a.Own != nil:
		return "Our infrastructure is attacked"
	case len(a.Hit) == 0 && a.Unowned != "":
		return "A large attack is not mitigated"
	case len(a.Hit) == 0 && len(a.Failed) > 0:
		return title(scrubberText(a.Failed[0]))
	default:
		return a.Customers()
	}
}

// Customers says who is being hit; empty: nobody.
func (a alarm) Customers() string {
	switch {
	case len(a.Hit) > 1 && len(filter(a.Hit, unverified)) == len(a.Hit):
		return count(len(a.Hit)) + " customers may be offline"
	case len(a.Hit) > 1:
		return count(len(a.Hit)) + " customers are being hit"
	case len(a.Hit) == 0:
		return ""
	case unverified(a.Hit[0]):
		return customerName(a.Hit[0]) + " may be offline"
	case unstopped(a.Hit[0]):
		return customerName(a.Hit[0]) + " is being hit"
	default:
		return customerName(a.Hit[0]) + " is losing legitimate traffic"
	}
}

// on returns the attacks that hit the customer of one of them.
func (a alarm) on(one *pb.Attack) []*pb.Attack {
	return filter(a.Attacks, func(b *pb.Attack) bool { return b.GetCustomer() == one.GetCustomer() })
}

// Detail says how the first customer is hit.
func (a alarm) Detail() string {
	if own := a.on(a.Hit[0]); len(own) > 1 && unstopped(a.Hit[0]) {
		return format.Plural(len(own), "attack") + ", " + cmp.Or(figuresOf(own...).Size(), "an unknown rate") + " in total"
	}
	return through(a.Hit[0])
}

func customerName(a *pb.Attack) string {
	if a.GetInfrastructure() && a.GetCustomer() == "" {
		return "Our infrastructure"
	}
	return short(cmp.Or(a.GetCustomerName(), a.GetCustomer(), "No customer"))
}

// widened returns an unmitigated attack with the targets of the others of its vector, so that one mitigation covers carpet bombing.
func widened(a *pb.Attack, others []*pb.Attack) *pb.Attack {
	const maxTargets = 256 // they are part of a URL
	out := proto.CloneOf(a)
	for _, b := range others {
		if b != a && b.GetVector() == a.GetVector() && b.GetMitigation()+b.GetLink() == "" && unstopped(b) {
			out.Targets = append(out.Targets, b.GetTargets()...)
			out.TargetCount += b.GetTargetCount()
		}
	}
	listed := len(out.GetTargets())
	slices.Sort(out.GetTargets())
	out.Targets = slices.Compact(out.GetTargets())
	out.TargetCount -= min(out.GetTargetCount(), uint32(listed-len(out.GetTargets())))
	out.Targets = first(maxTargets, out.GetTargets())
	return out
}

// step leads to the page on which something can be done.
type step struct {
	Href template.URL
	Text string
}

// nextSteps returns what the user can do about an attack that hits a customer, the best first. all are those that hit that customer.
func nextSteps(api *API, a *pb.Attack, all []*pb.Attack) []step {
	id, e := a.GetMitigation(), a.GetEffect()
	if !unstopped(a) {
		id = cmp.Or(e.GetHarmedBy(), id)
	}
	details := step{template.URL("/attacks/" + id), "Open " + id}
	change := step{details.Href + "/change", "Change " + id + " …"}
	suggest := step{template.URL("/suggest?target=" + strings.Join(a.GetTargets(), ",")), "Suggest rules from flows"}
	mayChange := api.May(pb.MitigationService_Change_FullMethodName)
	switch {
	case a.GetLink() != "" && api.May(pb.MitigationService_Suggest_FullMethodName):
		return []step{{suggest.Href, "Signature and access list"}, {template.URL("/customers/" + a.GetCustomer()), "Contacts and links"}}
	case a.GetLink() != "":
		return []step{{template.URL("/customers/" + a.GetCustomer()), "Contacts and links"}}
	case a.GetState() == pb.AttackState_ATTACK_STATE_AWAITING:
		return []step{{template.URL(api.asked(id)), "Review " + id}}
	case preparedStep(a) != nil && api.May(pb.MitigationService_Start_FullMethodName):
		return []step{*preparedStep(a)}
	case id == "" && api.May(pb.MitigationService_Start_FullMethodName):
		return []step{{startFor(widened(a, all)), "Preview a mitigation"}}
	case id == "":
		return []step{{template.URL("/customers/" + a.GetCustomer()), "Contacts and links"}}
	case mayChange && !unstopped(a):
		return []step{change, suggest}
	case mayChange && a.GetEstimated():
		return []step{suggest, change}
	default:
		return []step{details}
	}
}
