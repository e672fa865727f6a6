package incident

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Effect estimates, from flow samples, how the rules affect an attack and the legitimate traffic.
// The message tidegate.v1.Effect documents the fields. Rates and shares may be Unknown. An Effect
// must not be modified after it has been published.
type Effect struct {
	At time.Time
	// NoAttack explains why the attack traffic could not be estimated, and NoLegitimate does the
	// same for the legitimate traffic.
	NoAttack, NoLegitimate  string
	Bits, Packets           float64
	Matched, Passed         float64 // shares of the attack
	PassedBits, DroppedBits float64
	PassedVector            attack.Vector
	LegitimateBits, Lost    float64
	Service                 string
	ServiceLost             float64
	// Doubtful is the rate, in bits per second, of dropped new traffic that may be legitimate. It
	// is 0 if no such traffic is known.
	Doubtful float64
	// Contradiction describes how data from the routers contradicts the estimate. It is empty if
	// they agree.
	Contradiction string
	// Unconfirmed explains why the customer may be offline even if the rules stop the attack. It is
	// empty if nothing suggests that.
	Unconfirmed           string
	ForwardingStatus      bool
	Stopped, Leaks, Harms bool
	StoppedBy, HarmedBy   record.MitigationID
	// Overblocks is true if routers drop far more traffic than the rules match in the samples.
	Overblocks bool
	// Paused is true if the last few seconds contain no samples of the attack.
	Paused bool
	// Line is the state of the customer's line. It is nil until the line has been assessed.
	Line *pb.Line

	Health Health
	// Settling is true while evidence about the customer's state is still awaited. During that
	// time, a leak or a missing rule does not page the operator.
	Settling bool
	// QuietSince is the time at which the attack traffic stopped. It is zero if the attack
	// continues or may continue.
	QuietSince time.Time
	// Bypassed is true if much of the attack enters at routers that lack the rules.
	Bypassed bool
	// LineBits is the rate, in bits per second, of all traffic that the rules pass toward the
	// customer's line. It is 0 if unknown.
	LineBits float64

	// IngressUnknown is true if the attack may enter at routers that lack the rules.
	IngressUnknown bool

	// Cause classifies the reason given in NoAttack.
	Cause MissingCause
}

// MissingCause classifies why an Effect has no estimate of the attack traffic.
type MissingCause uint8

// The values of MissingCause. A cause has its own value if code needs to distinguish it.
const (
	// OtherCause means that the estimate is present, or is missing for a reason not listed here.
	OtherCause MissingCause = iota
	// SamplesPending means that the first flow samples have not arrived yet.
	SamplesPending
	// StoreSilent means that the flow store did not respond in time.
	StoreSilent
)

// UnmatchedExporter is the explanation in Effect.NoAttack when it is unknown at which router the
// attack enters (see Effect.IngressUnknown).
const UnmatchedExporter = "a router lacks the rules, and the flow exporter's address matches no Router document"

// MarkIngressUnknown records that the attack may enter at a router that lacks the rules, and clears
// the estimates that assume otherwise. The estimates of a detected leak are kept, because the
// traffic leaks wherever the attack enters.
func (e *Effect) MarkIngressUnknown() {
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

// isAttackFlowing reports whether the latest flow samples contain attack traffic.
func (e *Effect) isAttackFlowing() bool {
	return max(e.Bits, e.PassedBits) > 0 && !e.Paused && e.QuietSince.IsZero()
}

// hasLossEstimate reports whether the loss of legitimate traffic was estimated from current data.
// Otherwise the field Harms is carried over from an earlier estimate.
func (e *Effect) hasLossEstimate() bool { return e.LegitimateBits >= 0 || e.Lost >= 0 }

// UnknownEffect returns an Effect whose rates and shares are Unknown. The argument is the explanation
// for the missing estimates.
func UnknownEffect(why string) *Effect {
	return &Effect{
		NoAttack: why, NoLegitimate: why, Bits: Unknown, Packets: Unknown, Matched: Unknown, Passed: Unknown, PassedBits: Unknown, DroppedBits: Unknown,
		LegitimateBits: Unknown, Lost: Unknown, ServiceLost: Unknown,
	}
}

// PendingEffect returns the Effect of an attack whose first samples have not arrived yet.
func PendingEffect() *Effect {
	e := UnknownEffect(NotYet)
	e.Cause = SamplesPending
	return e
}

// DescribeLeak describes how much of the attack passes the rules. The text continues a sentence
// that begins with the mitigation's ID.
func (e *Effect) DescribeLeak() string {
	if e.Leaks && e.PassedBits < 0 {
		return "let too much traffic through at the last estimate, and " + e.NoAttack
	}
	amount := format.Rate(max(e.PassedBits, 0))
	if e.Passed >= 0 {
		amount = attackShareText(e.Passed)
	}
	if e.Contradiction != "" {
		return "lets " + amount + " through (estimate): " + e.Contradiction
	}
	if e.Stopped && e.Doubtful > 0 {
		return "lets " + amount + " through, and " + e.DescribePossiblyLegitimateDrops()
	}
	if e.PassedVector == "" || e.Stopped {
		return "lets " + amount + " through (estimate)"
	}
	return fmt.Sprintf("lets %s through (estimate), mostly %s", amount, e.PassedVector.Words())
}

// DescribePossiblyLegitimateDrops describes the dropped traffic that may be legitimate. The text continues a
// sentence that begins with the mitigation's ID.
func (e *Effect) DescribePossiblyLegitimateDrops() string {
	return "drops " + format.Rate(e.Doubtful) + " of new traffic that may be legitimate (estimate)"
}

// DescribeHarm describes which mitigation drops legitimate traffic, and how much of it.
func (e *Effect) DescribeHarm() string {
	if e.Overblocks {
		return fmt.Sprintf("M%d drops more than it should match: %s", e.HarmedBy, e.Contradiction)
	}
	amount := "a part"
	if e.ServiceLost >= 0 {
		amount = Percent(e.ServiceLost)
	}
	return fmt.Sprintf("M%d drops %s of legitimate %s (estimate)", e.HarmedBy, amount, cmp.Or(e.Service, "traffic"))
}

// Effects holds the leader's estimates for all attacks and mitigations. The maps must not be
// modified after they have been published.
type Effects struct {
	// Attacks holds the estimate for each report. Reports with the same targets share one Effect.
	Attacks     map[Key]*Effect
	Mitigations map[record.MitigationID]*Effect
	// Others is the placeholder for attacks and mitigations that are not in the two maps. It
	// explains why they have no estimate.
	Others *Effect
}

// OfAttack returns the estimate for the report with key k, or a placeholder if there is none. It
// never returns nil.
func (e Effects) OfAttack(k Key) *Effect { return e.effectOrPlaceholder(e.Attacks[k]) }

// OfMitigation returns the estimate for a mitigation, or a placeholder if there is none. It never
// returns nil.
func (e Effects) OfMitigation(id record.MitigationID) *Effect {
	return e.effectOrPlaceholder(e.Mitigations[id])
}

func (e Effects) effectOrPlaceholder(one *Effect) *Effect {
	one = cmp.Or(one, e.Others)
	if one == nil {
		return PendingEffect()
	}
	return one
}

// PublishEffects replaces the stored estimates. The leader's analyzer calls it, and followers call
// it through Apply.
func (store *Store) PublishEffects(e Effects) {
	defer store.edits.Add(1)
	store.effects.Store(&e)
}

// Effects returns the latest estimates.
func (store *Store) Effects() Effects { return *store.effects.Load() }

// UnreportedMitigations returns the mitigations that have active rules and an estimate, but belong
// to none of the given attacks. The result is sorted by ID.
func (store *Store) UnreportedMitigations(s *policy.State, attacks []Listed) (out []*record.Mitigation) {
	estimated := maps.Clone(store.Effects().Mitigations)
	for i := range attacks {
		delete(estimated, attacks[i].Mitigation)
	}
	for _, id := range slices.Sorted(maps.Keys(estimated)) {
		if m, ok := s.Mitigation(id); ok && hasActiveRules(m) {
			out = append(out, m)
		}
	}
	return out
}

// LargeAttackThreshold returns the rate, in bits per second, from which an attack is assumed to
// affect the customer.
func LargeAttackThreshold(s *policy.State, id inventory.CustomerID) float64 {
	if c, ok := s.Customer(id); ok {
		return largeAttackThresholdFor(8 * float64(c.Bottleneck()))
	}
	return largeAttackThresholdFor(0)
}

// largeAttackThresholdFor returns half of capacity, but at most 10 Gbit/s, which few hosts
// withstand. It returns 1 Gbit/s if the capacity is unknown.
func largeAttackThresholdFor(capacity float64) float64 {
	if capacity > 0 {
		return min(capacity/2, 10e9)
	}
	return 1e9
}

// stoppingMitigation returns the active mitigation that stops attack a according to the estimate.
// It returns 0 if there is none, or if the estimate predates the attack.
func (e *Effect) stoppingMitigation(s *policy.State, a *SignalRecord) record.MitigationID {
	stopsAttack := e.Stopped && e.At.After(a.First)
	if m, ok := s.Mitigation(e.StoppedBy); ok && stopsAttack && hasActiveRules(m) {
		return m.ID
	}
	return 0
}

// applyEstimate updates the status with the estimate from flow samples. Router counters take
// precedence, except for leaks, because counters miss the traffic that no rule matches.
func (out *Status) applyEstimate(s *policy.State, a *SignalRecord, e *Effect) {
	m, known := s.Mitigation(out.Mitigation)
	announced := known && hasActiveRules(m)
	if out.Why.Code == UnreachedCode || announced && m.Action.Upstreams != "" {
		return
	}
	hasPassedShare := e.Passed >= 0 && e.At.After(a.First)
	switch counted, by := announced && out.Share >= 0, e.stoppingMitigation(s, a); {
	case announced && e.Leaks && out.Why.Code != GetsThroughCode:
		out.State = Open
		out.Share = e.Passed
		out.Estimated = true
		out.Why = GetsThroughCode.Textf("M%d %s", m.ID, e.DescribeLeak())
		if m.Awaits.Kind == record.AskStep {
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
		out.Why = HeldCode.Textf("M%d %s", out.Mitigation, e.DescribeLeak())
	case hasPassedShare && (announced || e.Matched > 0):
		out.Share = e.Passed
		out.Estimated = true
		if out.State == Unproven {
			out.Why.Text = fmt.Sprintf("M%d %s", out.Mitigation, e.DescribeLeak())
		}
	}
}

// unmitigatedRate returns the rate, in bits per second, that a deliberately unmitigated attack (state
// Observed) contributes toward LargeAttackThreshold. It returns 0 for other states, for drills, in
// observe mode, and for traffic that may be legitimate.
func (l *Listed) unmitigatedRate() float64 {
	if l.State != Observed || l.Customer == "" {
		return 0
	}
	switch l.Why.Code {
	case reason.Doubtful, reason.Excepted, ObserveModeCode, reason.LegitimateSurge, reason.Drill:
		return 0
	case reason.SourceQuarantined: // The rates from a quarantined detector are not trusted.
		return max(l.Effect.Bits, 0)
	default:
		return signature.Rate{Bits: l.Inbound, Packets: l.Packets}.WireBits()
	}
}

// markLargeObservedAttacks sets the field Hit on a customer's attacks in state Observed if together
// they reach LargeAttackThreshold, as in carpet bombing. Several detectors may see the same
// traffic, so each detector has its own sum. An estimate that several attacks share counts once in
// that sum.
func markLargeObservedAttacks(s *policy.State, all []Listed) {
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
		load := l.unmitigatedRate()
		if e := (estimate{k, l.Effect}); load > 0 && e.Bits >= 0 {
			load = max(load-counted[e], 0)
			counted[e] += load
		}
		if load > 0 {
			sums[k] += load
			large[l.Customer] = large[l.Customer] || sums[k] >= LargeAttackThreshold(s, l.Customer)
		}
	}
	for i := range all {
		all[i].Hit = all[i].Hit || large[all[i].Customer] && all[i].unmitigatedRate() > 0
	}
}
