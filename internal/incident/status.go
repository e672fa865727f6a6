package incident

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// State says whether an attack is held.
type State uint8

// The states of an attack.
const (
	Gone     State = 0 // its mitigation expired, since nobody reports the attack any more
	Open     State = 1 // nothing holds it, or too much gets through
	Awaiting State = 2 // what would hold it awaits approval
	Held     State = 3 // routers count and discard it, providers do, or flow samples show that the rules stop it
	Unproven State = 4 // rules are announced, and nothing proves that they bring the customer online
	Observed State = 5 // nothing is done, as a policy, a customer or an operator chose
)

// The codes of why an attack is held, or is not, beside those of package reason.
const (
	HeldCode        reason.Code = "held"
	UnprovenCode    reason.Code = "no_evidence"
	GetsThroughCode reason.Code = "gets_through"
	HarmsCode       reason.Code = "harms"     // the rules drop legitimate traffic
	UnreachedCode   reason.Code = "unreached" // no router receives the rules
	PartCode        reason.Code = "part"      // providers discard a part of it
)

// Status is what is done about an attack.
type Status struct {
	State      State
	Mitigation policy.MitigationID // what holds it, or would; 0: nothing
	Why        reason.Reason
	// Share of the attack that gets through; Unknown: nobody says.
	Share float64
	// Estimated says that State and Share come from Effect.
	Estimated bool
	Effect    *Effect
	Inbound   float64 // bits per second: Effect's, or else the detector's; 0: unknown
	Hit       bool    // the customer is affected

	Acts          bool      // the mitigation's rules are announced
	ActsSince     time.Time // of its approval, or of its present step
	ChangeAwaited bool      // a change of that mitigation awaits approval
	Undelivered   bool      // no router had them at the last look
	Lacking       string    // the routers that lack them, as a list
	HarmedByLimit bool      // Effect.HarmedBy is a rate limit
}

// Status says what is done about an attack. Whether an observed one hits depends on the others: List says that.
func (store *Store) Status(s *policy.State, a *SignalRecord) Status {
	out := store.counted(s, a)
	if out.State == Gone {
		return out
	}
	e := store.Effects().OfAttack(a.Key)
	out.Effect = e
	out.Inbound = a.Bits
	if e.Bits >= 0 {
		out.Inbound = e.Bits
	}
	out.estimate(s, a, e)
	if out.State == Held && e.Unconfirmed != "" {
		out.State = Unproven
		out.Why = UnprovenCode.Textf("%s, but %s", out.Why.Text, e.Unconfirmed)
	}
	if out.State == Observed && e.Unconfirmed != "" {
		out.Why.Text += "; " + e.Unconfirmed
	}
	out.transit(s, a, store.AsOf())
	if e.Harms && (out.State == Held || out.State == Unproven) {
		out.Why = reason.Reason{Code: HarmsCode, Text: e.Harm()}
	}
	notStopped := out.State == Open || out.State == Awaiting
	out.Hit = a.Customer != "" && (notStopped || e.Harms)
	store.addRules(s, &out)
	return out
}

// addRules adds what is known of the rules.
func (store *Store) addRules(s *policy.State, out *Status) {
	if m, ok := s.Mitigation(out.Mitigation); ok && acts(m) && out.State != Observed {
		out.Acts = true
		out.ActsSince = slices.MaxFunc([]time.Time{m.ApprovedAt, m.StepSince}, time.Time.Compare)
		out.ChangeAwaited = m.Awaits.Kind != ""
		_, out.Undelivered = store.notReached().of[m.ID]
		out.Lacking = store.namesWithout(m.ID)
	}
	if m, ok := s.Mitigation(out.Effect.HarmedBy); ok {
		out.HarmedByLimit = m.Action.Holds() == attack.HoldSome
	}
}

// unreportedRow stands for a mitigation that no report names, or for none.
func (store *Store) unreportedRow(s *policy.State, customer string, id policy.MitigationID) MergedAttack {
	e := store.Effects().OfMitigation(id)
	report := &SignalRecord{Customer: inventory.CustomerID(customer)}
	status := Status{State: Unproven, Mitigation: id, Effect: e, Why: UnprovenCode.Textf("rules are announced, and no detector reports an attack")}
	if m, ok := s.Mitigation(id); ok {
		report.Targets = m.Targets
	}
	if e.Leaks {
		status.State = Open
		status.Why = GetsThroughCode.Textf("M%d %s", id, e.Leak())
	}
	if e.Harms {
		status.Why = reason.Reason{Code: HarmsCode, Text: e.Harm()}
	}
	store.addRules(s, &status)
	return MergedAttack{Listed: Listed{report, status}}
}

// counted is Status without the estimate.
func (store *Store) counted(s *policy.State, a *SignalRecord) Status {
	out := a.status(s)
	if out.State != Unproven {
		return out
	}
	if why, lasts := store.notReached().lasts(out.Mitigation); lasts {
		return Status{State: Open, Mitigation: out.Mitigation, Why: reason.Reason{Code: UnreachedCode, Text: why}, Share: 1}
	}
	if m, ok := s.Mitigation(out.Mitigation); ok && m.Action.Upstreams != "" {
		out.State, out.Why = a.upstream(s, m)
		return out
	}
	if m, ok := s.Mitigation(out.Mitigation); ok && m.Action.Holds() == attack.HoldNothing {
		out.State = Observed
		out.Share = 1
		out.Why = GetsThroughCode.Textf("M%d only marks or copies it", m.ID)
		return out
	}
	if omitted := a.Verdict.Omitted; omitted != "" && !a.Unseen {
		out.State = Open
		out.Why = reason.NoSafeRule.Textf("M%d covers only a part; %s", out.Mitigation, omitted)
		return out
	}
	p, leaks := store.curves.now(keyOf(s, out.Mitigation, a.Customer))
	if p.Through < 0 || p.Arrives <= 0 {
		return out
	}
	out.State = Held
	out.Share = p.Through / p.Arrives
	out.Why = reason.Reason{Code: HeldCode, Text: fmt.Sprintf("M%d lets %s through", out.Mitigation, Percent(out.Share))}
	if leaks {
		out.State = Open
		out.Why.Code = GetsThroughCode
		if m, ok := s.Mitigation(out.Mitigation); ok && m.Awaits.Kind == policy.AskStep {
			out.State = Awaiting
		}
	}
	return out
}

// upstream says whether providers hold the attack, whom m asks to discard it. They do not say what they discard, so that what arrives tells.
func (a *SignalRecord) upstream(s *policy.State, m *policy.Mitigation) (State, reason.Reason) {
	names := reason.List(m.Action.Upstream(), strings.Clone)
	part := ""
	for _, service := range m.Action.Upstream() {
		name, _, _ := strings.Cut(service, "/")
		if u, ok := s.Upstream(name); !ok || u.Effect != inventory.EffectFull {
			part = name
		}
	}
	asked := m.Created
	for _, later := range [...]time.Time{m.StepSince, m.ApprovedAt} {
		if later.After(asked) {
			asked = later
		}
	}
	switch {
	case part != "":
		return Unproven, reason.Reason{Code: PartCode, Text: fmt.Sprintf("M%d asks %s to discard it, and %s discards a part only", m.ID, names, part)}
	case !a.Unseen && a.Last.After(asked.Add(reconnects)):
		return Unproven, reason.Reason{Code: UnprovenCode, Text: fmt.Sprintf("M%d asks %s to discard it, and it is still reported", m.ID, names)}
	}
	return Held, reason.Reason{Code: HeldCode, Text: fmt.Sprintf("M%d has %s discard it", m.ID, names)}
}

// discardedUpstream reports whether providers are asked to discard the attack.
func (a *SignalRecord) discardedUpstream(s *policy.State) bool {
	m, ok := a.mitigation(s)
	if !ok || !acts(m) {
		return false
	}
	return m.Action.Upstreams != "" || len(m.OffloadedTo()) > 0
}

// acts reports whether m does something: for a probe it may stay without any rule.
func acts(m *policy.Mitigation) bool { return m.Announced() && m.Step >= 0 && !m.Suspended() }

// Percent is a share in words.
func Percent(share float64) string {
	if share <= 0 {
		return "nothing"
	}
	return format.Percent(share)
}

// mitigation returns what holds the attack, or would: what was started for it, else what somebody started against it by hand.
func (a *SignalRecord) mitigation(s *policy.State) (*policy.Mitigation, bool) {
	id := a.Verdict.Mitigation
	if now, ok := s.Attack(a.Source, a.ID); ok && now.Mitigation != 0 {
		id = now.Mitigation // another one may have taken its place
	}
	m, ok := s.Mitigation(id)
	if ok && m.Phase != policy.Over {
		return m, true
	}
	if by := a.byHand(s); by != nil {
		return by, true
	}
	return m, ok
}

// byHand returns the mitigation, or the request for one, with which somebody answered the attack; nil: nobody did. It has the vector of
// the attack or its prepared rules, or takes every packet, and acts on all of its targets.
func (a *SignalRecord) byHand(s *policy.State) *policy.Mitigation {
	targets := a.allTargets()
	if len(targets) == 0 {
		return nil
	}
	against := func(m *policy.Mitigation) bool {
		if m.Policy != "" {
			return false
		}
		if a.preparedIn(m) && !a.Link.IsValid() && !a.Infrastructure() { // it has all targets, although protected addresses are cut out of them
			return space.Covered(targets, m.Targets)
		}
		answers := m.Vector == a.Vector || m.TakesAll() || m.ScrubsAll()
		return answers && !slices.ContainsFunc(targets, func(target netip.Prefix) bool {
			return !slices.ContainsFunc(m.Cut.Pieces, func(p netip.Prefix) bool { return space.Inside(target, p) })
		})
	}
	prepared := a.Proposal != nil || len(a.Signatures) > 0 // its pieces may lie inside the target
	for m := range s.ActiveNear(a.Customer, a.Targets[:1], prepared) {
		if against(m) {
			return m
		}
	}
	for m := range s.PendingOf(a.Customer) {
		if against(m) {
			return m
		}
	}
	return nil
}

// status is Status without what routers count: what is announced is Unproven.
func (a *SignalRecord) status(s *policy.State) Status {
	if a.Unseen && !a.discardedUpstream(s) {
		return Status{Share: Unknown} // it is over
	}
	m, ok := a.mitigation(s)
	if !ok {
		return a.unanswered()
	}
	id := m.ID
	switch {
	case m.Phase == policy.Pending:
		return Status{State: Awaiting, Mitigation: id, Why: m.Awaits.Why.Code.Textf("M%d awaits approval: %s", id, m.Awaits.Why.Text), Share: 1}
	case m.Announced() && m.Suspended():
		return Status{State: Open, Mitigation: id, Why: m.Diversion.Standby.Code.Textf("M%d is %s", id, m.FallbackText()), Share: 1}
	case m.Phase != policy.Over && !acts(m):
		why := reason.Probe.Textf("M%d does nothing during a probe until %s", id, m.Hold.Until.UTC().Format(time.RFC3339))
		return Status{State: Observed, Mitigation: id, Why: why, Share: 1}
	case m.Phase != policy.Over:
		why := UnprovenCode.Textf("M%d is announced, and router counters do not prove its effect", id)
		return Status{State: Unproven, Mitigation: id, Why: why, Share: Unknown}
	}
	sameTraffic := a.Vector == m.Vector || a.Verdict.Reason.Code == reason.Excepted
	if sameTraffic && s.HasException(id) {
		return Status{State: Observed, Share: 1, Why: reason.Excepted.Textf("M%d was a false alarm: this traffic is legitimate", id)}
	}
	out := Status{State: Observed, Share: 1, Why: reason.Reason{Code: reason.MitigationOver, Text: fmt.Sprintf("M%d ended (%s) while the attack lasts", id, m.End)}}
	switch m.End {
	case policy.EndExpired:
		out.State = Open
		if a.Last.Before(m.EndedAt.Add(-StillReported)) {
			out.State = Gone
		}
	case policy.EndNothingLeft, policy.EndNotApproved:
		out.State = Open
	default: // it was ended for good
	}
	return out
}

// unanswered is the status of an attack that has no mitigation.
func (a *SignalRecord) unanswered() Status {
	out := Status{State: Open, Why: a.Verdict.Reason, Share: 1}
	switch a.Verdict.Kind {
	case policy.Refused, policy.Retry, policy.Observed:
	default:
		out.State = Observed
	}
	switch a.Verdict.Reason.Code {
	case reason.PolicyObserves, reason.StaysWithdrawn, reason.NotApproved, reason.CustomerOptedOut, reason.LowConfidence, reason.Quorum, reason.SourceQuarantined,
		reason.UnknownAttack, reason.Drill, reason.Stale, reason.SeqConflict, reason.Overload, reason.LeaderLost, reason.AllAllowed, reason.LegitimateSurge,
		reason.Doubtful, reason.Excepted, ObserveModeCode:
		out.State = Observed
	default:
	}
	return out
}
