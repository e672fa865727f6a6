package incident

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// State describes whether an attack is being mitigated.
type State uint8

// The states of an attack.
const (
	// Gone means that the attack is over: its detector has ended it, or its mitigation has expired
	// after the reports stopped.
	Gone State = 0
	// Open means that no mitigation stops the attack, or that too much of it gets through.
	Open State = 1
	// Awaiting means that the mitigation that would stop the attack is waiting for approval.
	Awaiting State = 2
	// Held means that the attack is stopped, as shown by router counters or flow samples, or that
	// upstream providers discard it.
	Held State = 3
	// Unproven means that rules are announced, but there is no evidence that they bring the
	// customer online.
	Unproven State = 4
	// Observed means that the attack is deliberately not mitigated, by choice of a policy, the
	// customer or an operator.
	Observed State = 5
)

// These reason codes explain an attack's State, in addition to the codes of package reason.
const (
	HeldCode        reason.Code = "held"
	UnprovenCode    reason.Code = "no_evidence"
	GetsThroughCode reason.Code = "gets_through"
	HarmsCode       reason.Code = "harms"     // the rules drop legitimate traffic
	UnreachedCode   reason.Code = "unreached" // no router receives the rules
	PartCode        reason.Code = "part"      // upstream providers discard only part of the attack
)

// Status describes how an attack is being mitigated, and with which effect.
type Status struct {
	State State
	// Mitigation is the mitigation that stops the attack or is meant to. It is 0 if there is none.
	Mitigation record.MitigationID
	Why        reason.Reason
	// Share is the share of the attack that gets through, or Unknown.
	Share float64
	// Estimated is true if the field Share, and possibly State, was derived from the flow estimate
	// in Effect instead of from router counters.
	Estimated bool
	Effect    *Effect
	// Inbound is the attack's rate in bits per second, from Effect if known and otherwise from the
	// detector. It is 0 if unknown.
	Inbound float64
	Hit     bool // true if the attack affects the customer
	// Outrun is true if the attack gets through because it changes faster than its rules.
	Outrun bool

	// Acts is true if the mitigation's rules are announced.
	Acts bool
	// ActsSince is the time of the mitigation's approval or the start of its current escalation
	// step, whichever is later.
	ActsSince time.Time
	// CutOffBy is a mitigation that drops all traffic to some of the targets, as a blackhole does, or
	// 0. It may differ from the field Mitigation.
	CutOffBy record.MitigationID
	// ChangeAwaited is true if a change to the mitigation is waiting for approval.
	ChangeAwaited bool
	// Undelivered is true if no router had the rules at the last check.
	Undelivered bool
	// RoutersMissingRules lists the routers that lack the rules, formatted for display.
	RoutersMissingRules string
	// HarmedByLimit is true if the mitigation that drops legitimate traffic (Effect.HarmedBy) is a
	// rate limit.
	HarmedByLimit bool
	// FullCircuit names the upstream whose full circuit explains the attack, or is empty.
	FullCircuit string
}

// Status returns the mitigation status of one report. For an attack in state Observed, the field
// Hit also depends on the customer's other attacks. Only the methods List and MergedAttacks take those into
// account.
func (store *Store) Status(s *policy.State, a *SignalRecord) Status {
	out := store.statusFromCounters(s, a)
	if out.State == Gone {
		return out
	}
	e := store.Effects().OfAttack(a.Key)
	out.Effect = e
	out.Inbound = a.Bits
	if e.Bits >= 0 {
		out.Inbound = e.Bits
	}
	out.applyEstimate(s, a, e)
	if out.State == Held && e.Unconfirmed != "" {
		out.State = Unproven
		out.Why = UnprovenCode.Textf("%s, but %s", out.Why.Text, e.Unconfirmed)
	}
	if out.State == Observed && e.Unconfirmed != "" {
		out.Why.Text += "; " + e.Unconfirmed
	}
	out.applyTransitState(s, a, store.LogTime(store.LastCompleteAt()))
	out.applyFullCircuit(a, store.CircuitIncidents())
	if e.Harms && (out.State == Held || out.State == Unproven) {
		out.Why = reason.Reason{Code: HarmsCode, Text: e.DescribeHarm()}
	}
	if out.isOutrun(s, a) {
		out.State = Open
		out.Share = Unknown
		out.Why = GetsThroughCode.Textf("M%d follows it too late: the attack changes, "+
			"and each change gets through until its flow records arrive", out.Mitigation)
		out.Outrun = true
	}
	notStopped := out.State == Open || out.State == Awaiting
	out.Hit = a.Customer != "" && (notStopped || e.Harms)
	store.addRuleStatus(s, &out)
	for m := range s.ActiveNear(a.Customer, a.Targets, true) {
		if store.cutsOffTargets(m) {
			out.CutOffBy = m.ID
			break
		}
	}
	return out
}

// operatorRuleAge is how much older than a report an operator's rule may be, and still count as a
// response to its attack. An attack that changes gets new reports.
const operatorRuleAge = time.Hour

// isOutrun reports whether the detector's rules stop the attack only between its changes. The
// detector does not know of wider rules, so this is false once an operator or a provider has acted.
func (out *Status) isOutrun(s *policy.State, a *SignalRecord) bool {
	seemsStopped := (out.State == Held || out.State == Unproven) && out.Why.Code != HarmsCode
	if !a.OutrunsRules || !seemsStopped || a.ObserveMode || a.ReportedEnded {
		return false
	}
	for m := range s.ActiveOf(a.Customer) {
		byOperator := m.Policy == "" && m.Created.After(a.firstInLog().Add(-operatorRuleAge))
		if (byOperator || m.Action.Upstreams != "") && impact.Overlap(m.Targets, a.Targets) {
			return false
		}
	}
	return true
}

// addRuleStatus sets the status fields that describe the announcement and delivery of the
// mitigation's rules, and the field HarmedByLimit.
func (store *Store) addRuleStatus(s *policy.State, out *Status) {
	if m, ok := s.Mitigation(out.Mitigation); ok && hasActiveRules(m) && out.State != Observed {
		out.Acts = true
		out.ActsSince = store.localTime(slices.MaxFunc([]time.Time{m.ApprovedAt, m.StepSince}, time.Time.Compare))
		out.ChangeAwaited = m.Awaits.Kind != ""
		_, out.Undelivered = store.currentUndelivered().byID[m.ID]
		out.RoutersMissingRules = store.formatRoutersLackingRules(s, m, out.Effect)
	}
	if m, ok := s.Mitigation(out.Effect.HarmedBy); ok {
		out.HarmedByLimit = m.Action.Holds() == attack.HoldSome
	}
}

// placeholderAttack returns a MergedAttack without reports that stands in for the given mitigation.
// It lets a status be derived for a mitigation whose attack no detector reports. The ID may be 0.
func (store *Store) placeholderAttack(s *policy.State, customer string, id record.MitigationID) MergedAttack {
	e := store.Effects().OfMitigation(id)
	report := &SignalRecord{Customer: inventory.CustomerID(customer)}
	status := Status{State: Unproven, Mitigation: id, Effect: e, Why: UnprovenCode.Textf("rules are announced, and no detector reports an attack")}
	if m, ok := s.Mitigation(id); ok {
		report.Targets = m.Targets
	}
	if e.Leaks {
		status.State = Open
		status.Why = GetsThroughCode.Textf("M%d %s", id, e.DescribeLeak())
	}
	if e.Harms {
		status.Why = reason.Reason{Code: HarmsCode, Text: e.DescribeHarm()}
	}
	store.addRuleStatus(s, &status)
	status.applyFullCircuit(report, store.CircuitIncidents())
	return MergedAttack{Listed: Listed{report, status}}
}

// statusFromCounters returns the status of a report based on the policy state, rule delivery and
// router counters. It ignores the estimate from flow samples.
func (store *Store) statusFromCounters(s *policy.State, a *SignalRecord) Status {
	out := a.statusFromPolicyState(s)
	if out.State != Unproven {
		return out
	}
	if why, lasts := store.currentUndelivered().isPersistent(out.Mitigation); lasts {
		return Status{State: Open, Mitigation: out.Mitigation, Why: reason.Reason{Code: UnreachedCode, Text: why}, Share: 1}
	}
	if m, ok := s.Mitigation(out.Mitigation); ok && m.Action.Upstreams != "" {
		out.State, out.Why = a.upstreamState(s, m)
		return out
	}
	if m, ok := s.Mitigation(out.Mitigation); ok && m.Action.Holds() == attack.HoldNothing {
		out.State = Observed
		out.Share = 1
		out.Why = GetsThroughCode.Textf("M%d only marks or copies the traffic", m.ID)
		return out
	}
	if omitted := a.Verdict.Omitted; omitted != "" && !a.ReportedEnded {
		out.State = Open
		out.Why = reason.NoSafeRule.Textf("M%d covers only part of the attack; %s", out.Mitigation, omitted)
		return out
	}
	p, leaks := store.curves.latestCountedPoint(curveKeyFor(s, out.Mitigation, a.Customer))
	if p.Through < 0 || p.Arrives <= 0 {
		return out
	}
	out.State = Held
	out.Share = p.Through / p.Arrives
	out.Why = reason.Reason{Code: HeldCode, Text: fmt.Sprintf("M%d lets %s through", out.Mitigation, attackShareText(out.Share))}
	if leaks {
		out.State = Open
		out.Why.Code = GetsThroughCode
		if m, ok := s.Mitigation(out.Mitigation); ok && m.Awaits.Kind == record.AskStep {
			out.State = Awaiting
		}
	}
	return out
}

// upstreamState returns the state of an attack that m asks upstream providers to discard. Providers
// do not report what they discard, so the state depends on whether the attack is still being
// reported.
func (a *SignalRecord) upstreamState(s *policy.State, m *record.Mitigation) (State, reason.Reason) {
	names := reason.List(m.Action.Upstream(), strings.Clone)
	partialProvider := ""
	for _, service := range m.Action.Upstream() {
		name, _, _ := strings.Cut(service, "/")
		if u, ok := s.Upstream(name); !ok || u.Effect != inventory.EffectFull {
			partialProvider = name
		}
	}
	requestedAt := m.Created
	for _, later := range [...]time.Time{m.StepSince, m.ApprovedAt} {
		if later.After(requestedAt) {
			requestedAt = later
		}
	}
	switch {
	case m.Action.Divert: // The centre hides the attack, and may also drop legitimate traffic.
		return Unproven, UnprovenCode.Textf("M%d asks %s to scrub the traffic, which takes minutes and is not measured", m.ID, names)
	case partialProvider != "":
		return Unproven, reason.Reason{Code: PartCode, Text: fmt.Sprintf("M%d asks %s to discard the traffic, "+
			"but %s discards only part of it", m.ID, names, partialProvider)}
	case !a.ReportedEnded && a.lastInLog().After(requestedAt.Add(reconnectGrace)):
		return Unproven, reason.Reason{Code: UnprovenCode, Text: fmt.Sprintf("M%d asks %s to discard the traffic, "+
			"but the attack is still reported", m.ID, names)}
	}
	return Held, reason.Reason{Code: HeldCode, Text: fmt.Sprintf("M%d asks %s to discard the traffic", m.ID, names)}
}

// isDiscardedUpstream reports whether the attack's mitigation asks upstream providers to discard or
// filter it.
func (a *SignalRecord) isDiscardedUpstream(s *policy.State) bool {
	m, ok := a.findMitigation(s)
	if !ok || !hasActiveRules(m) {
		return false
	}
	return m.Action.Upstreams != "" || len(m.OffloadedTo()) > 0
}

// hasActiveRules reports whether m currently announces rules. A mitigation in an announced phase
// has no rules while it is suspended, or while they are lifted to probe whether the attack
// continues.
func hasActiveRules(m *record.Mitigation) bool { return m.Announced() && m.Step >= 0 && !m.Suspended() }

// Percent formats a share as a percentage. It returns "nothing" if the share is zero or negative.
func Percent(share float64) string {
	if share <= 0 {
		return "nothing"
	}
	return format.Percent(share)
}

// attackShareText formats the share of an attack that passes a rule. For 0 it names the attack,
// because a rule that "lets nothing through" would seem to cut the customer off.
func attackShareText(share float64) string {
	if share <= 0 {
		return "none of the attack"
	}
	return format.Percent(share)
}

// findMitigation returns the mitigation for the attack. It prefers the one that the attack's
// signals started. If that one is missing or has ended, it returns a matching manual mitigation, or
// failing that, the ended one.
func (a *SignalRecord) findMitigation(s *policy.State) (*record.Mitigation, bool) {
	id := a.Verdict.Mitigation
	if now, ok := s.Attack(a.Source, a.ID); ok && now.Mitigation != 0 {
		id = now.Mitigation // Another mitigation may have replaced the one in the verdict.
	}
	m, ok := s.Mitigation(id)
	if ok && m.Phase != record.Over {
		return m, true
	}
	if by := a.findManualMitigation(s); by != nil {
		return by, true
	}
	return m, ok
}

// statusFromPolicyState returns the status of a report based on the policy state alone. Without
// router counters, an announced mitigation yields Unproven.
func (a *SignalRecord) statusFromPolicyState(s *policy.State) Status {
	if a.ReportedEnded && !a.isDiscardedUpstream(s) {
		return Status{Share: Unknown} // The zero State is Gone.
	}
	m, ok := a.findMitigation(s)
	if !ok {
		return a.unmitigatedStatus()
	}
	id := m.ID
	switch {
	case m.Phase == record.Pending:
		return Status{State: Awaiting, Mitigation: id, Why: m.Awaits.Why.Code.Textf("M%d awaits approval: %s", id, m.Awaits.Why.Text), Share: 1}
	case m.Announced() && m.Suspended():
		return Status{State: Open, Mitigation: id, Why: m.Diversion.Standby.Code.Textf("M%d is %s", id, m.FallbackText()), Share: 1}
	case m.Phase != record.Over && !hasActiveRules(m):
		why := reason.Probe.Textf("M%d is lifted for a probe until %s", id, m.Hold.Until.UTC().Format(time.RFC3339))
		return Status{State: Observed, Mitigation: id, Why: why, Share: 1}
	case m.Phase != record.Over:
		why := UnprovenCode.Textf("M%d is announced, and router counters do not prove its effect", id)
		return Status{State: Unproven, Mitigation: id, Why: why, Share: Unknown}
	}
	sameTraffic := a.Vector == m.Vector || a.Verdict.Reason.Code == reason.Excepted
	if sameTraffic && s.HasException(id) {
		return Status{State: Observed, Share: 1, Why: reason.Excepted.Textf("M%d was a false alarm: this traffic is legitimate", id)}
	}
	out := Status{State: Observed, Share: 1, Why: reason.Reason{Code: reason.MitigationOver, Text: fmt.Sprintf("M%d ended (%s) but the "+
		"attack continues", id, m.End)}}
	switch m.End {
	case record.EndExpired:
		out.State = Open
		if a.lastInLog().Before(m.EndedAt.Add(-ReportValidity)) && !attack.IsBan(a.ID) {
			out.State = Gone
		}
	case record.EndNothingLeft, record.EndNotApproved:
		out.State = Open
	default: // The mitigation was ended deliberately, so the attack stays Observed.
	}
	return out
}

// unmitigatedStatus returns the status of an attack that has no mitigation. The verdict's reason
// determines whether it is Open or Observed.
func (a *SignalRecord) unmitigatedStatus() Status {
	out := Status{State: Open, Why: a.Verdict.Reason, Share: 1}
	switch a.Verdict.Kind {
	case record.Refused, record.Retry, record.Observed:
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
