package incident

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Effect is an estimate from flow samples, as tidegate.v1.Effect describes it. Any figure may be Unknown. It is not changed once published.
type Effect struct {
	At                      time.Time
	NoAttack, NoLegitimate  string // why figures of the attack, or of the legitimate traffic, are unknown
	Bits, Packets           float64
	Matched, Passed         float64 // shares of the attack
	PassedBits, DroppedBits float64
	PassedVector            attack.Vector
	LegitimateBits, Lost    float64
	Service                 string
	ServiceLost             float64
	Doubtful                float64 // bits per second of dropped new traffic that may be legitimate; 0: none is known
	Contradiction           string  // what routers say against the estimate; empty: nothing
	Unconfirmed             string  // why the customer may be offline whatever the rules stop; empty: there is no such sign
	ForwardingStatus        bool
	Stopped, Leaks, Harms   bool
	StoppedBy, HarmedBy     policy.MitigationID
	Overblocks              bool     // routers drop far more than the rules match in the samples
	Paused                  bool     // the last seconds hold no samples of the attack
	Line                    *pb.Line // nil: the harm check has not judged it

	Health     Health
	Settling   bool      // evidence is awaited, so a leak or a missing rule does not page yet
	QuietSince time.Time // zero: the attack goes on, or may
	Bypassed   bool      // much of it enters at routers that lack the rules
	LineBits   float64   // all that the rules pass toward the customer's line; 0: unknown

	IngressUnknown bool // it may enter at routers that lack the rules

	Cause MissingCause // classifies NoAttack
}

// MissingCause classifies why an Effect lacks the figures of the attack.
type MissingCause uint8

// The causes on which decisions depend.
const (
	OtherCause     MissingCause = iota // the figures are present, or missing for another reason
	SamplesPending                     // the first samples have not arrived yet
	StoreSilent                        // the flow store did not answer in time
)

// UnmatchedExporter is why figures are missing with IngressUnknown.
const UnmatchedExporter = "a router lacks the rules, and the address of the flow exporter is not that of a Router"

// DoubtIngress removes the figures that assume the rules to be where the attack enters. A leak is one even then.
func (e *Effect) DoubtIngress() {
	e.LineBits = 0
	e.DroppedBits = Unknown
	if e.Leaks {
		return
	}
	e.IngressUnknown = true
	e.NoAttack = UnmatchedExporter
	e.Cause = OtherCause
	e.Passed = Unknown
	e.PassedBits = Unknown
	e.Stopped = false
}

// flowing reports whether the latest samples show the attack.
func (e *Effect) flowing() bool {
	return max(e.Bits, e.PassedBits) > 0 && !e.Paused && e.QuietSince.IsZero()
}

// NoEffect returns an Effect without figures.
func NoEffect(why string) *Effect {
	return &Effect{
		NoAttack: why, NoLegitimate: why, Bits: Unknown, Packets: Unknown, Matched: Unknown, Passed: Unknown, PassedBits: Unknown, DroppedBits: Unknown,
		LegitimateBits: Unknown, Lost: Unknown, ServiceLost: Unknown,
	}
}

// PendingEffect returns the Effect of an attack whose first samples have not arrived yet.
func PendingEffect() *Effect {
	e := NoEffect(NotYet)
	e.Cause = SamplesPending
	return e
}

// Leak says what passes, for a sentence that begins with the mitigation.
func (e *Effect) Leak() string {
	if e.Leaks && e.PassedBits < 0 {
		return "let too much through at the last estimate, and " + e.NoAttack
	}
	amount := format.Rate(max(e.PassedBits, 0))
	if e.Passed >= 0 {
		amount = Percent(e.Passed)
	}
	if e.Contradiction != "" {
		return "lets " + amount + " through (estimate): " + e.Contradiction
	}
	if e.Stopped && e.Doubtful > 0 {
		return "lets " + amount + " through, and " + e.Doubt()
	}
	if e.PassedVector == "" || e.Stopped {
		return "lets " + amount + " through (estimate)"
	}
	return fmt.Sprintf("lets %s through (estimate), mostly %s", amount, e.PassedVector.Words())
}

// Doubt says what the rules drop without proof that nobody wants it, for a sentence that begins with the mitigation.
func (e *Effect) Doubt() string {
	return "drops " + format.Rate(e.Doubtful) + " of new traffic that may be legitimate (estimate)"
}

// Harm says which legitimate traffic is lost.
func (e *Effect) Harm() string {
	if e.Overblocks {
		return fmt.Sprintf("M%d drops more than it should match: %s", e.HarmedBy, e.Contradiction)
	}
	amount := "a part"
	if e.ServiceLost >= 0 {
		amount = Percent(e.ServiceLost)
	}
	return fmt.Sprintf("M%d drops %s of legitimate %s (estimate)", e.HarmedBy, amount, cmp.Or(e.Service, "traffic"))
}

// Effects are the leader's estimates. The maps are not changed once published.
type Effects struct {
	Attacks     map[Key]*Effect // those on the same targets share one
	Mitigations map[policy.MitigationID]*Effect
	Others      *Effect // says why the rest has none
}

// OfAttack never returns nil.
func (e Effects) OfAttack(k Key) *Effect { return e.orOthers(e.Attacks[k]) }

// OfMitigation never returns nil.
func (e Effects) OfMitigation(id policy.MitigationID) *Effect { return e.orOthers(e.Mitigations[id]) }

func (e Effects) orOthers(one *Effect) *Effect {
	one = cmp.Or(one, e.Others)
	if one == nil {
		return PendingEffect()
	}
	return one
}

// Publish replaces the estimates, on the leader.
func (store *Store) Publish(e Effects) {
	defer store.edits.Add(1)
	store.effects.Store(&e)
}

// Effects returns the latest estimates.
func (store *Store) Effects() Effects { return *store.effects.Load() }

// Unreported returns the announced mitigations that have an estimate and none of the attacks, by id.
func (store *Store) Unreported(s *policy.State, attacks []Listed) (out []*policy.Mitigation) {
	estimated := maps.Clone(store.Effects().Mitigations)
	for i := range attacks {
		delete(estimated, attacks[i].Mitigation)
	}
	for _, id := range slices.Sorted(maps.Keys(estimated)) {
		if m, ok := s.Mitigation(id); ok && acts(m) {
			out = append(out, m)
		}
	}
	return out
}

// Large is the rate, in bits per second, from which an attack affects a customer.
func Large(s *policy.State, id inventory.CustomerID) float64 {
	if c, ok := s.Customer(id); ok {
		return largeFor(8 * float64(c.Bottleneck()))
	}
	return largeFor(0)
}

// largeFor is half of a capacity and at most 10 Gbit/s, which few hosts withstand; 1 Gbit/s if the capacity is unknown.
func largeFor(capacity float64) float64 {
	if capacity > 0 {
		return min(capacity/2, 10e9)
	}
	return 1e9
}

// stopper returns the mitigation that stops an attack by the estimate, or 0.
func (e *Effect) stopper(s *policy.State, a *SignalRecord) policy.MitigationID {
	stopsAttack := e.Stopped && e.At.After(a.First)
	if m, ok := s.Mitigation(e.StoppedBy); ok && stopsAttack && acts(m) {
		return m.ID
	}
	return 0
}

// estimate adds what flow samples say. Router counters take precedence, but they do not see what no rule matches.
func (out *Status) estimate(s *policy.State, a *SignalRecord, e *Effect) {
	m, known := s.Mitigation(out.Mitigation)
	announced := known && acts(m)
	if out.Why.Code == UnreachedCode || announced && m.Action.Upstreams != "" {
		return
	}
	hasPassedShare := e.Passed >= 0 && e.At.After(a.First)
	switch counted, by := announced && out.Share >= 0, e.stopper(s, a); {
	case announced && e.Leaks && out.Why.Code != GetsThroughCode:
		out.State = Open
		out.Share = e.Passed
		out.Estimated = true
		out.Why = GetsThroughCode.Textf("M%d %s", m.ID, e.Leak())
		if m.Awaits.Kind == policy.AskStep {
			out.State = Awaiting
		}
	case e.IngressUnknown && (out.State == Held || out.State == Unproven):
		out.State = Unproven
		out.Share = Unknown
		out.Why = UnprovenCode.Textf("the flows do not show at which router the attack enters")
	case counted:
	case by != 0 && out.State != Awaiting:
		if !announced {
			out.Mitigation = by
		}
		out.State = Held
		out.Share = e.Passed
		out.Estimated = true
		out.Why = HeldCode.Textf("M%d %s", out.Mitigation, e.Leak())
	case hasPassedShare && (announced || e.Matched > 0):
		out.Share = e.Passed
		out.Estimated = true
		if out.State == Unproven {
			out.Why.Text = fmt.Sprintf("M%d %s", out.Mitigation, e.Leak())
		}
	}
}

// observedLoad is the rate, in bits per second, with which an attack that is only observed counts toward Large; 0 for all others.
func (l *Listed) observedLoad() float64 {
	if l.State != Observed || l.Customer == "" {
		return 0
	}
	switch l.Why.Code {
	case reason.Doubtful, reason.Excepted, ObserveModeCode, reason.LegitimateSurge, reason.Drill:
		return 0
	case reason.SourceQuarantined: // its figures are not trusted
		return max(l.Effect.Bits, 0)
	default:
		return signature.Rate{Bits: l.Inbound, Packets: l.Packets}.Wire()
	}
}

// markObserved sets Hit for the observed attacks on a customer if they are large together, as in carpet bombing. Detectors may see the same
// traffic, so each has its own sum, in which an estimate that several attacks share counts once.
func markObserved(s *policy.State, all []Listed) {
	type seen struct {
		customer inventory.CustomerID
		source   string
	}
	type estimate struct {
		seen
		*Effect
	}
	sums := make(map[seen]float64)
	counted := make(map[estimate]float64)
	large := make(map[inventory.CustomerID]bool)
	for i := range all {
		l := &all[i]
		k := seen{l.Customer, l.Source}
		load := l.observedLoad()
		if e := (estimate{k, l.Effect}); load > 0 && e.Bits >= 0 {
			load = max(load-counted[e], 0)
			counted[e] += load
		}
		if load > 0 {
			sums[k] += load
			large[l.Customer] = large[l.Customer] || sums[k] >= Large(s, l.Customer)
		}
	}
	for i := range all {
		all[i].Hit = all[i].Hit || large[all[i].Customer] && all[i].observedLoad() > 0
	}
}
