package decide

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// firstAction is what the mitigation did at its first step.
func firstAction(m *policy.Mitigation) attack.Action {
	if len(m.Ladder) > 0 {
		return m.Ladder[0].Action
	}
	return m.Action
}

// NextStep returns when the next step may be taken at the earliest, and why it was refused when it was due, or what it waits for; zero for
// what is not so. Once the customer has opted out there is no such time, and the reason says that, before the step would be due as well.
func NextStep(m *policy.Mitigation, s *policy.State) (at time.Time, waits reason.Reason) {
	at, ok := m.StepDue()
	if !ok {
		return time.Time{}, m.Blocked
	}
	if r := byHandOnly(m, s); r.Code != "" {
		return time.Time{}, r
	}
	if m.Blocked.Code != "" {
		return at, m.Blocked
	}
	return at, waitsForLink(m, s)
}

// EscalateRequest asks for the next step of mitigations that outlast their step. Asked by the leader itself, from what
// it has seen in this term.
type EscalateRequest struct {
	Reports []policy.AttackReport
	Loads   []policy.LinkLoad       `level:"3"` // of the links to upstreams
	Attacks flowspec.BytesPerSecond `level:"3"` // what all attacks that no upstream discards bring at most; 0: not known
}

func (*EscalateRequest) isRequest() {}

// decideEscalate takes the next step of mitigations whose attack outlasts the one they are at. Each is judged anew, on
// the state as the steps before leave it; one that is refused stays at its step, and that is noted once. Of those that ask upstreams no more
// take their step than it takes until the links are not full any more.
func decideEscalate(s *policy.State, r *EscalateRequest, e policy.Entry) Decision {
	var d Decision
	var waits reason.Reason
	var gains []string
	trial := s
	var taken, asked, stay int
	links := fullLinks(s, r.Loads, r.Attacks, e.At)
	for _, report := range reportsInTurn(s, r.Reports) {
		m, ok := trial.Mitigation(report.ID)
		if !ok || !outlastsStep(m, report, e) {
			continue
		}
		asks := nextAsked(m, trial)
		full, why := linksToBlackhole(links, asks, m, report, e.At)
		var next *policy.Mitigation
		switch {
		case len(asks) == 0 || len(full) > 0:
			next, why = escalate(m, trial, report, full, e)
		case why.Code == "":
			waits = waitsForLink(m, s)
			continue
		}
		if next == nil && why.Code == m.Blocked.Code {
			continue
		}
		if next == nil {
			next = withStepRefused(m, why, e)
			stay++
		} else if next.Step == m.Step {
			asked++
			relieve(full, report.Rate)
		} else {
			taken++
			if relieve(notAsked(trial, full, next), report.Rate); len(full) > 0 {
				gains = append(gains, fmt.Sprintf("M%d: %s", m.ID, whyAsked(next, s, full)))
			}
		}
		part := Decision{Mitigations: []*policy.Mitigation{next}, Changes: []policy.Change{&policy.PutMitigation{Mitigation: next}}}
		if next.Step > m.Step {
			if part = part.superseding(trial, next, supersededBy(next, trial), e); part.Verdict.Kind == policy.Refused {
				return part
			}
		}
		d.amend(part.Mitigations)
		d.Changes = append(d.Changes, part.Changes...)
		var err error
		if trial, err = trial.Apply(policy.Entry{Index: s.Index() + 1, At: e.At, By: e.By, Reason: e.Reason}, part.Changes); err != nil {
			return refusef(reason.Internal, "the step of M%d could not be tried: %v", m.ID, err)
		}
	}
	switch {
	case len(d.Changes) == 0 && waits.Code != "":
		return Decision{Verdict: policy.Verdict{Kind: policy.Observed, Reason: waits}}
	case len(d.Changes) == 0:
		return observe(reason.NothingToDo, 0, "no mitigation takes a step")
	}
	text := fmt.Sprintf("%s the next step, %d stay where they are", format.Plural(taken, "mitigation")+reason.Choose(taken, " takes", " take"), stay)
	if asked > 0 {
		text += fmt.Sprintf(", %d await approval for it", asked)
	}
	if len(gains) > 0 {
		text += "; " + strings.Join(gains, "; ")
	}
	d.Verdict = policy.Verdict{Kind: policy.Mitigated, Reason: reason.Reason{Code: reason.Escalated, Text: text}}
	return d
}

// reportsInTurn returns the reports in the order in which steps are taken: those that ask upstreams come last, for the largest attack first.
func reportsInTurn(s *policy.State, reports []policy.AttackReport) []policy.AttackReport {
	var out, asking []policy.AttackReport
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

// outlastsStep reports whether the attack has lasted for longer than the step, and goes on: it was reported lately, and again
// since the step began. The report with which the step began says nothing of what came after, unless that brought m back within a probe.
func outlastsStep(m *policy.Mitigation, r policy.AttackReport, e policy.Entry) bool {
	due, ok := m.StepDue()
	isDue := ok && !e.At.Before(due) && m.Expires.After(e.At)
	fresh := e.At.Sub(r.At) <= policy.EscalationFreshness
	reportedDuringStep := r.At.After(m.StepSince) || m.Lifted() && r.At.Equal(m.StepSince)
	return isDue && fresh && reportedDuringStep
}

// escalate returns m at its next step, or why it stays at the one that it is at. Full are the links for whose sake it asks upstreams.
func escalate(m *policy.Mitigation, s *policy.State, r policy.AttackReport, full []*fullLink, e policy.Entry) (*policy.Mitigation, reason.Reason) {
	to := m.NextStepIndex()
	sure := confidenceOf(m, s, r)
	if reason := holdStep(m, s, to, sure, e); reason.Code != "" {
		reason.Text = fmt.Sprintf("step %d (%s): %s", to+1, m.Ladder[to].Action, reason.Text)
		return nil, reason
	}
	if floor := m.Ladder[to].MinConfidence; sure < floor {
		return nil, reason.LowConfidence.Textf("step %d (%s) asks for a confidence of %v, the last signal %s%s",
			to+1, m.Ladder[to].Action, floor, inventory.StatedConfidence(r.Confidence), jointConfidenceText(sure, r.Confidence))
	}
	next, why := atStepFor(m, s, to, r.Rate, e)
	if why.Code != "" {
		why.Text = fmt.Sprintf("step %d (%s): %s", to+1, m.Ladder[to].Action, why.Text)
		return nil, why
	}
	if need := stepApproval(m.Ladder[to], s, m, next); need.Code != "" && !inProbe(m, e.At) { // else it was approved before
		if m.Awaits.Kind != "" { // one question at a time
			return nil, reason.AwaitsApproval.Textf("step %d (%s): %s awaits approval first", to+1, m.Ladder[to].Action, m.Asked())
		}
		if len(full) > 0 {
			need.Text += "; " + whyAsked(next, s, full)
		}
		cp := *m
		cp.Blocked = reason.Reason{}
		askApproval(&cp, policy.PendingApproval{Kind: policy.AskStep, Step: to, Why: need}, s.Safeguards(), e)
		return &cp, reason.Reason{}
	}
	if reason := tooFastFor(m, s, len(next.Rules), e); reason.Code != "" {
		return nil, reason
	}
	text := fmt.Sprintf("step %d of %d, %s %s %s: the attack is still reported %s after the step before began%s",
		to+1, len(m.Ladder), next.Action, relationTo(next, m), m.Action, reason.Span(e.At.Sub(m.StepSince).Truncate(time.Second)), confidenceText(sure, r.Confidence))
	if why := next.FallbackText(); why != "" && to == scrubStep(m) {
		text = fmt.Sprintf("step %d of %d, %s, %s", to+1, len(m.Ladder), m.Ladder[to].Action, why)
	}
	if len(full) > 0 {
		text += fmt.Sprintf("; %s; %s", whyAsked(next, s, full), holdText(next))
	}
	next.AddEvent(policy.Event{At: e.At, What: policy.EventEscalated, By: e.By, Code: reason.Escalated, Text: text})
	return next, reason.Reason{}
}

// relationTo says whether the step of m replaces that of was or adds to it.
func relationTo(m *policy.Mitigation, was *policy.Mitigation) string {
	if len(m.Kept) > len(was.Kept) {
		return "in addition to"
	}
	return "instead of"
}

// stepApproval says why the step, at which m would be what next says, awaits a second person; zero if it does not.
func stepApproval(d inventory.Step, s *policy.State, m, next *policy.Mitigation) reason.Reason {
	var why []string
	if d.Mode == inventory.ModeApprove {
		why = append(why, fmt.Sprintf("policy %s asks for approval of this step", m.Policy))
	}
	action := next.Action
	if d.Action.Scrubber != "" { // also in standby: it is diverted later without asking again
		action = d.Action
	}
	if text := tooFar(s.Safeguards(), next.Cut.Pieces, action); text != "" {
		why = append(why, text)
	}
	return inventory.Needed(why)
}

// jointConfidenceText says what the confidence of all detectors is, weighed with the trust in them, where it differs from what one states.
func jointConfidenceText(sure, stated float64) string {
	if sure == stated {
		return ""
	}
	return fmt.Sprintf(", with the other detectors and the trust in each it is %v", sure)
}

// confidenceText is the confidence with which a step was taken, in brackets; empty if nobody states one.
func confidenceText(sure, stated float64) string {
	if sure == stated {
		return measured(&attack.Signal{Confidence: stated})
	}
	return fmt.Sprintf(" (the last signal %s%s)", inventory.StatedConfidence(stated), jointConfidenceText(sure, stated))
}

// withStepRefused returns m with the note that its next step was refused.
func withStepRefused(m *policy.Mitigation, reason reason.Reason, e policy.Entry) *policy.Mitigation {
	cp := *m
	cp.Blocked = reason
	cp.AddEvent(policy.Event{At: e.At, What: policy.EventStepRefused, By: e.By, Code: reason.Code, Text: reason.Text})
	return &cp
}

// atStep returns m at another step of its ladder, judged like a new mitigation on the state as it is. What it acts on
// becomes no wider by that.
func atStep(m *policy.Mitigation, s *policy.State, to int, e policy.Entry) (*policy.Mitigation, reason.Reason) {
	return atStepFor(m, s, to, m.Diversion.Rate, e)
}

// atStepFor is atStep for an attack of a rate, which a scrubber must have room for.
func atStepFor(m *policy.Mitigation, s *policy.State, to int, rate flowspec.BytesPerSecond, e policy.Entry) (next *policy.Mitigation, why reason.Reason) {
	if action := stillPossible(m, s, m.Ladder[to].Action); action.Scrubber != "" {
		next, why = atScrubber(m, s, action, rate, e)
	} else if next, why = withAction(m, s, m, action); why.Code == "" && to < scrubStep(m) {
		next.Diversion = policy.Diversion{}
	}
	if why.Code == "" {
		next.Step, next.StepSince = to, e.At
		next.Blocked = reason.Reason{}
		startHold(next, m, s.Safeguards(), e)
	}
	return next, why
}

// withAction returns m with another action, judged like a new mitigation that takes the place of old, of which it is a copy, on the
// state as it is. What it acts on becomes no wider by that.
func withAction(m *policy.Mitigation, s *policy.State, old *policy.Mitigation, action attack.Action) (*policy.Mitigation, reason.Reason) {
	p, found, why := rejudge(m, s, old, true, action)
	if why.Code != "" {
		return nil, why
	}
	if why = p.unlimits(m); why.Code != "" {
		return nil, why
	}
	rules, why := makeRules(p.shaped(), p.action, p.limitShares)
	if why.Code != "" {
		return nil, why
	}
	cp := *m
	cp.Variants = p.variants
	cp.Cut = p.cut
	cp.Rules = rules
	cp.Action = p.action
	var before []flowspec.Match
	if p.action.Kind == attack.RTBH || p.action.Scrubber != "" && len(fallbacksOf(m)) > 0 {
		before = m.AttackMatches()
	}
	if p.action.RouteKind() == wanted.RTBH {
		found.notes = append(found.notes, blackholeNote)
	}
	cp.Matches = before
	cp.Services = p.services
	cp.Edges = p.edges
	if cp.Kept = keptUnder(m, s, p.action); len(cp.Kept) > 0 && !slices.Equal(m.Targets, old.Targets) {
		_, lost := recutKept(&cp, s, s, newBudget(s, deepest))
		addNotes(&cp, lost...)
	}
	addNotes(&cp, slices.Concat(p.upstreamNotes(s), p.notes, found.notes)...)
	return &cp, reason.Reason{}
}

// draftFor is what m would be turned into with another action, on no more than it was meant for.
func draftFor(m *policy.Mitigation, s *policy.State, action attack.Action) (*draft, reason.Reason) {
	if step := m.StepOfKind(action.RouteKind()); step != nil { // a kept step may act on addresses that the blackhole spares
		m = step
	}
	sg := s.Safeguards()
	customer, why := customerOf(s, m.Targets, sg)
	if why.Code != "" {
		return nil, why
	}
	if customer.ID != m.Customer {
		return nil, reason.TargetNotOfficial.Textf("%s is now space of customer %s", space.List(m.Targets), customer.ID)
	}
	family := space.FamilyOf(m.Targets[0])
	if text := action.Mismatch(family); text != "" {
		return nil, reason.Reason{Code: reason.ActionFamily, Text: text}
	}
	p := &draft{
		origin: m.Origin, policy: m.Policy, source: m.Source, vector: m.Vector, customer: customer, targets: m.Targets, variants: m.AttackMatches(),
		action: action, groups: m.Groups, lifetime: m.Lifetime, services: m.Services, reported: m.Reported,
		limitShares: limitSharesOf(m),
	}
	if old := replacedBy(m, s); old != nil {
		p.gathered = []*policy.Mitigation{old}
		p.has = p.soleRules(s, p.gathered)
	}
	if action.Kind == attack.RTBH {
		p.variants = policy.MatchAll(family)
	}
	whole := *m
	if m.Action.Kind == attack.RTBH || len(m.Services) > 0 { // its pieces may be parts of what can be told as one
		whole.Cut.Pieces = space.Fewest(m.Cut.Pieces)
	}
	if action.Scrubber != "" {
		p.variants, whole.Cut.Pieces = m.ScrubMatches(), withServices(m, customer)
	}
	if p.cut = recut(s, &whole, max(sg.MaxPieces, len(whole.Cut.Pieces))); len(p.cut.Pieces) == 0 {
		return nil, reason.NothingLeft.Textf("nothing of %s remains for customer %s: exempt are %s",
			space.List(m.Targets), m.Customer, space.ExemptList(p.cut.Exempt))
	}
	return p, reason.Reason{}
}

// unsure says why the signal is not sure enough for the first step, or confirmed by too few.
func (p *draft) unsure(s *policy.State) reason.Reason {
	if p.confidence >= p.floor {
		return p.lacksQuorum(s)
	}
	return reason.LowConfidence.Textf("policy %s asks for a confidence of %v before it does anything, the signal %s%s",
		p.policy, p.floor, inventory.StatedConfidence(p.seen.Confidence), jointConfidenceText(p.confidence, p.seen.Confidence))
}
