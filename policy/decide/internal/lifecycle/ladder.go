package lifecycle

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// NextStep returns the earliest time of the next escalation step of m, and the reason why that step
// was refused or is waiting. Each result is zero if it does not apply. If the customer has opted
// out, the time is zero and the reason reports the opt-out, even before the step is due.
func NextStep(m *record.Mitigation, s *policy.State) (at time.Time, waits reason.Reason) {
	at, ok := m.StepDue()
	if !ok {
		return time.Time{}, m.Blocked
	}
	if r := CheckOptOut(m, s); r.Code != "" {
		return time.Time{}, r
	}
	if m.Blocked.Code != "" {
		return at, m.Blocked
	}
	return at, circuitWaitReason(m, s)
}

// EscalateRequest moves mitigations whose attack outlasts their current escalation step to the next
// step. The leader submits it, based on the reports that it has received in its current term.
type EscalateRequest struct {
	Reports []record.AttackReport
	// Loads holds the measured loads of the circuits to upstreams.
	Loads []record.LinkLoad `level:"3"`
	// Attacks is an upper bound on the total rate of the attacks that no upstream discards. It is 0
	// if unknown.
	Attacks flowspec.BytesPerSecond `level:"3"`
}

// IsRequest marks the type as a request.
func (*EscalateRequest) IsRequest() {}

// DecideEscalate escalates the mitigations whose attack outlasts their current step. Each step is
// evaluated against the state that the previous steps produce. A mitigation whose step is refused
// stays at its current step, and the refusal is recorded once. Upstream steps are taken only until
// the circuits are expected to be no longer full.
func DecideEscalate(s *policy.State, r *EscalateRequest, e policy.Entry) decision.Decision {
	var d decision.Decision
	var waits reason.Reason
	var gains []string
	trial := s
	var taken, awaiting, blocked int
	links := fullCircuits(s, r.Loads, r.Attacks, e.At)
	for _, report := range sortForEscalation(s, r.Reports) {
		m, ok := trial.Mitigation(report.ID)
		if !ok || !attackOutlastsStep(m, report, e) {
			continue
		}
		upstreams := nextStepUpstreams(m, trial)
		relievable := upstreams
		if !m.DivertsNext() { // A diversion needs no blackhole route at the transit provider.
			relievable = withoutRPKIOrigin(s, upstreams)
		}
		full, refusal := circuitsToRelieve(links, relievable, m, report, e.At)
		var next *record.Mitigation
		switch {
		case len(upstreams) == 0 || len(full) > 0:
			next, refusal = escalate(m, trial, report, full, e)
		case refusal.Code == "":
			waits = circuitWaitReason(m, s)
			continue
		}
		if next == nil && refusal.Code == m.Blocked.Code {
			continue
		}
		if next == nil {
			next = withStepRefused(m, refusal, e)
			blocked++
		} else if next.Step == m.Step {
			awaiting++
			subtractAttack(full, report.Rate)
		} else {
			taken++
			subtractAttack(circuitsWithoutBlackhole(trial, full, next), report.Rate)
			if len(full) > 0 {
				gains = append(gains, fmt.Sprintf("M%d: %s", m.ID, upstreamRequestText(next, s, full)))
			}
		}
		part := decision.Decision{Mitigations: []*record.Mitigation{next}, Changes: []policy.Change{&policy.PutMitigation{Mitigation: next}}}
		UpdateMitigations(&d, part.Mitigations)
		d.Changes = append(d.Changes, part.Changes...)
		var err error
		if trial, err = trial.Apply(policy.Entry{Index: s.Index() + 1, At: e.At, By: e.By, Reason: e.Reason}, part.Changes); err != nil {
			return decision.Refusef(reason.Internal, "cannot evaluate the escalation of M%d: %v", m.ID, err)
		}
	}
	switch {
	case len(d.Changes) == 0 && waits.Code != "":
		return decision.Decision{Verdict: record.Verdict{Kind: record.Observed, Reason: waits}}
	case len(d.Changes) == 0:
		return decision.Observef(reason.NothingToDo, 0, "no mitigation needs to escalate")
	}
	text := fmt.Sprintf("%s escalated, %d blocked", format.Plural(taken, "mitigation"), blocked)
	if awaiting > 0 {
		text += fmt.Sprintf(", %d awaiting approval", awaiting)
	}
	if len(gains) > 0 {
		text += "; " + strings.Join(gains, "; ")
	}
	d.Verdict = record.Verdict{Kind: record.Mitigated, Reason: reason.Reason{Code: reason.Escalated, Text: text}}
	return d
}

// sortForEscalation returns the reports in the order in which their mitigations are escalated.
// Those whose next step involves an upstream come last, with the largest attack first.
func sortForEscalation(s *policy.State, reports []record.AttackReport) []record.AttackReport {
	var out, asking []record.AttackReport
	for _, r := range reports {
		if m, ok := s.Mitigation(r.ID); ok && len(m.NextAsks()) > 0 {
			asking = append(asking, r)
		} else {
			out = append(out, r)
		}
	}
	slices.SortFunc(asking, LargestFirst)
	return append(out, asking...)
}

// attackOutlastsStep reports whether the next escalation step of m is due and the attack continues.
// The attack counts as continuing if the report r is recent and newer than the current step. The
// report that started the step counts only if it revived m during an upstream probe.
func attackOutlastsStep(m *record.Mitigation, r record.AttackReport, e policy.Entry) bool {
	due, ok := m.StepDue()
	isDue := ok && !e.At.Before(due) && m.Expires.After(e.At)
	fresh := e.At.Sub(r.At) <= record.EscalationFreshness
	reportedDuringStep := r.At.After(m.StepSince) || m.Lifted() && r.At.Equal(m.StepSince)
	return isDue && fresh && reportedDuringStep
}

// escalate returns a copy of m at its next escalation step, or nil and the refusal. If the step
// needs approval, the copy stays at its current step and carries the approval request. The argument
// full lists the saturated circuits that justify an upstream blackhole.
func escalate(m *record.Mitigation, s *policy.State, r record.AttackReport, full []*FullCircuit, e policy.Entry) (*record.Mitigation, reason.Reason) {
	to := m.NextStepIndex()
	confidence := selection.JointConfidenceOf(m, s, r)
	if reason := checkStepAllowed(m, s, to, confidence, e); reason.Code != "" {
		reason.Text = fmt.Sprintf("step %d (%s): %s", to+1, m.Ladder[to].Action, reason.Text)
		return nil, reason
	}
	if floor := m.Ladder[to].MinConfidence; confidence < floor {
		return nil, reason.LowConfidence.Textf("step %d (%s) requires a confidence of %v, but the last signal %s%s",
			to+1, m.Ladder[to].Action, floor, inventory.StatedConfidence(r.Confidence), jointConfidenceText(confidence, r.Confidence))
	}
	if m.Ladder[to].Action.Divert {
		return requestDiversion(m, s, to, full, e)
	}
	next, why := WithStepForRate(m, s, to, r.Rate, e)
	if why.Code != "" {
		why.Text = fmt.Sprintf("step %d (%s): %s", to+1, m.Ladder[to].Action, why.Text)
		return nil, why
	}
	if need := stepApprovalReason(m.Ladder[to], s, m, next); need.Code != "" && !inUpstreamProbe(m, e.At) {
		// A step that is restored during a probe was already approved.
		if m.Awaits.Kind != "" { // A mitigation can have only one approval request at a time.
			return nil, reason.AwaitsApproval.Textf("step %d (%s): an earlier request (%s) still awaits approval", to+1, m.Ladder[to].Action, m.Asked())
		}
		if len(full) > 0 {
			need.Text += "; " + upstreamRequestText(next, s, full)
		}
		cp := *m
		cp.Blocked = reason.Reason{}
		RequestApproval(&cp, record.PendingApproval{Kind: record.AskStep, Step: to, Why: need}, s.Safeguards(), e)
		return &cp, reason.Reason{}
	}
	if reason := checkStepRate(m, s, len(next.Rules), e); reason.Code != "" {
		return nil, reason
	}
	text := fmt.Sprintf("step %d of %d, %s %s %s: the attack is still reported %s after the step before began%s",
		to+1, len(m.Ladder), next.Action, stepRelationText(next, m), m.Action, reason.Span(e.At.Sub(m.StepSince).Truncate(time.Second)), confidenceText(confidence, r.Confidence))
	if why := next.FallbackText(); why != "" && to == draft.ScrubberStepIndex(m) {
		text = fmt.Sprintf("step %d of %d, %s, %s", to+1, len(m.Ladder), m.Ladder[to].Action, why)
	}
	if len(full) > 0 {
		text += fmt.Sprintf("; %s; %s", upstreamRequestText(next, s, full), UpstreamHoldText(next))
	}
	next.AddEvent(record.Event{At: e.At, What: record.EventEscalated, By: e.By, Code: reason.Escalated, Text: text})
	return next, reason.Reason{}
}

// stepRelationText returns "in addition to" if m keeps the step of its previous version (the
// argument was) in force, and "instead of" otherwise.
func stepRelationText(m *record.Mitigation, was *record.Mitigation) string {
	if len(m.Kept) > len(was.Kept) {
		return "in addition to"
	}
	return "instead of"
}

// stepApprovalReason returns the reason why the given escalation step of m needs approval, or the
// zero Reason if it does not. The argument next is the mitigation after that step.
func stepApprovalReason(step inventory.Step, s *policy.State, m, next *record.Mitigation) reason.Reason {
	var approvalReasons []string
	if step.Mode == inventory.ModeApprove {
		approvalReasons = append(approvalReasons, fmt.Sprintf("policy %s requires approval for this step", m.Policy))
	}
	action := next.Action
	if step.Action.Scrubber != "" {
		// Check the redirect even if a fallback action stands in for it now, because the traffic is
		// diverted later without another approval.
		action = step.Action
	}
	if text := draft.ExcessBlastRadiusText(s.Safeguards(), next.Cut.Pieces, action); text != "" {
		approvalReasons = append(approvalReasons, text)
	}
	return inventory.Needed(approvalReasons)
}

// jointConfidenceText returns a clause that gives the trust-weighted joint confidence of all
// detectors, or "" if it equals the confidence stated by the last signal.
func jointConfidenceText(joint, stated float64) string {
	if joint == stated {
		return ""
	}
	return fmt.Sprintf(", with the other detectors and the trust in each it is %v", joint)
}

// confidenceText formats, in parentheses, the confidence with which an escalation step was taken.
// It returns "" if no detector reported a confidence.
func confidenceText(joint, stated float64) string {
	if joint == stated {
		return draft.MeasurementText(&attack.Signal{Confidence: stated})
	}
	return fmt.Sprintf(" (the last signal %s%s)", inventory.StatedConfidence(stated), jointConfidenceText(joint, stated))
}

// withStepRefused returns a copy of m that records the refusal of its next escalation step.
func withStepRefused(m *record.Mitigation, reason reason.Reason, e policy.Entry) *record.Mitigation {
	cp := *m
	cp.Blocked = reason
	cp.AddEvent(record.Event{At: e.At, What: record.EventStepRefused, By: e.By, Code: reason.Code, Text: reason.Text})
	return &cp
}

// WithStep returns a copy of m at the escalation step with the given index. The step is evaluated
// like a new mitigation against s, and never widens the destinations of m.
func WithStep(m *record.Mitigation, s *policy.State, to int, e policy.Entry) (*record.Mitigation, reason.Reason) {
	return WithStepForRate(m, s, to, m.Diversion.Rate, e)
}

// WithStepForRate is like WithStep, but a scrubber must have free capacity for the given attack
// rate.
func WithStepForRate(m *record.Mitigation, s *policy.State, to int, rate flowspec.BytesPerSecond, e policy.Entry) (next *record.Mitigation, refusal reason.Reason) {
	if action := draft.WithUsableUpstreams(m, s, m.Ladder[to].Action); action.Scrubber != "" {
		next, refusal = withScrubberStep(m, s, action, rate, e)
	} else if next, refusal = withAction(m, s, m, action); refusal.Code == "" && to < draft.ScrubberStepIndex(m) {
		next.Diversion = record.Diversion{}
	}
	if refusal.Code == "" {
		next.Step, next.StepSince = to, e.At
		next.Blocked = reason.Reason{}
		StartUpstreamHold(next, m, s.Safeguards(), e)
	}
	return next, refusal
}

// withAction returns a copy of m with another action, evaluated against s like a new mitigation.
// The argument old is the stored mitigation that the result replaces, and m is either that
// mitigation or a modified copy of it. The result never has wider destinations than m.
func withAction(m *record.Mitigation, s *policy.State, old *record.Mitigation, action attack.Action) (*record.Mitigation, reason.Reason) {
	p, found, refusal := ReevaluateMitigation(m, s, old, true, action)
	if refusal.Code != "" {
		return nil, refusal
	}
	refusal = p.CheckNoNewlyExemptTraffic(m)
	if refusal.Code != "" {
		return nil, refusal
	}
	rules, refusal := draft.MakeRules(p.RuleParts(), p.Action, p.LimitShares)
	if refusal.Code != "" {
		return nil, refusal
	}
	cp := *m
	cp.Variants = p.Variants
	cp.Cut = p.Cut
	cp.Rules = rules
	cp.Action = p.Action
	var before []flowspec.Match
	if p.Action.Kind == attack.RTBH || p.Action.Scrubber != "" && len(draft.ScrubberFallbackActions(m)) > 0 {
		before = m.AttackMatches()
	}
	if p.Action.RouteKind() == wanted.RTBH {
		found.Notes = append(found.Notes, draft.BlackholeNote)
	}
	cp.Matches = before
	cp.Services = p.Services
	cp.Edges = p.Edges
	cp.Kept = stepsKeptInForce(m, p.Action)
	if len(cp.Kept) > 0 && !slices.Equal(m.Targets, old.Targets) {
		_, lost := RecomputeKeptSteps(&cp, s, s, NewRouterBudget(s, UnlimitedDepth))
		AddNotes(&cp, lost...)
	}
	AddNotes(&cp, slices.Concat(p.UpstreamNotes(s), p.Notes, found.Notes)...)
	return &cp, reason.Reason{}
}

// draftFromMitigation returns a draft that applies action to the destinations of m, recomputed
// under s and never widened. It returns a refusal if the targets have changed owner, the action
// does not suit their family, or no destination remains.
func draftFromMitigation(m *record.Mitigation, s *policy.State, action attack.Action) (*draft.Draft, reason.Reason) {
	if step := m.StepOfKind(action.RouteKind()); step != nil {
		// Start from the step in force with the same kind of route. An earlier FlowSpec step may
		// cover addresses that the current blackhole exempts.
		m = step
	}
	sg := s.Safeguards()
	customer, refusal := draft.CustomerOf(s, m.Targets, sg)
	if refusal.Code != "" {
		return nil, refusal
	}
	if customer.ID != m.Customer {
		return nil, reason.TargetNotOfficial.Textf("%s is now space of customer %s", space.List(m.Targets), customer.ID)
	}
	family := space.FamilyOf(m.Targets[0])
	if text := action.Mismatch(family); text != "" {
		return nil, reason.Reason{Code: reason.ActionFamily, Text: text}
	}
	p := &draft.Draft{
		Origin: m.Origin, PolicyName: m.Policy, Source: m.Source, Vector: m.Vector, Customer: customer, Targets: m.Targets, Variants: m.AttackMatches(),
		Action: action, Groups: m.Groups, Lifetime: m.Lifetime, Services: m.Services, Reported: m.Reported,
		LimitShares: draft.LimitSharesOf(m),
	}
	if old := MitigationReplacedBy(m, s); old != nil {
		p.Replaced = []*record.Mitigation{old}
		p.ReplacedRules = p.ExclusiveRules(s, p.Replaced)
	}
	if action.Kind == attack.RTBH {
		p.Variants = record.MatchAll(family)
	}
	whole := *m
	if m.Action.Kind == attack.RTBH || len(m.Services) > 0 {
		// Merge the destinations, which may have been split into blackhole routes or around
		// services.
		whole.Cut.Pieces = space.Fewest(m.Cut.Pieces)
	}
	if action.Scrubber != "" {
		p.Variants, whole.Cut.Pieces = m.ScrubMatches(), destinationsIncludingServices(m, customer)
	}
	p.Cut = draft.RecomputeDestinations(s, &whole, max(sg.MaxPieces, len(whole.Cut.Pieces)))
	if len(p.Cut.Pieces) == 0 {
		return nil, reason.NothingLeft.Textf("nothing of %s remains for customer %s: exempt are %s",
			space.List(m.Targets), m.Customer, space.ExemptList(p.Cut.Exempt))
	}
	return p, reason.Reason{}
}

// CheckConfidence returns a refusal if the joint confidence is too low for the first escalation
// step, or if too few detectors report the attack.
func CheckConfidence(p *draft.Draft, s *policy.State) reason.Reason {
	if p.Confidence >= p.MinConfidence {
		return p.CheckQuorum(s)
	}
	return reason.LowConfidence.Textf("policy %s asks for a confidence of %v before it does anything, the signal %s%s",
		p.PolicyName, p.MinConfidence, inventory.StatedConfidence(p.Signal.Confidence), jointConfidenceText(p.Confidence, p.Signal.Confidence))
}
