package drill

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/policy/reason"
)

// ScoreFormula is the text that explains in the report how Result.Score is computed.
const ScoreFormula = "100 × points ÷ total weight of all objectives, rounded down. Weights: 3 for loss of legitimate traffic, " +
	"false triggers and the number of mitigations; 2 for effect; 1 for everything else. A met objective earns its full weight in points. " +
	"A time below twice its limit earns half, and so does an attack that should be fully blocked if less than 1 % of it gets through. " +
	"Loss or a rule on a link address, a false trigger, or an attack that was not stopped caps the score at 50. An aborted run scores 0."

// Outcome is an objective with the result of its evaluation.
type Outcome struct {
	Objective
	// Text describes the objective, and Got describes the measured value.
	Text   string  `json:"text"`
	Got    string  `json:"got"`
	Met    bool    `json:"met"`
	Weight float64 `json:"weight"`
	Points float64 `json:"points"`
	// Grave is true if missing this objective caps the run's score at 50.
	Grave bool `json:"grave,omitempty"`
}

// evaluator checks objectives against a Record and the measurements derived from it.
type evaluator struct {
	*Record
	result *Result
}

// evaluateObjective checks one objective. A met objective earns its full weight in points, and a
// near miss earns half.
func (j *evaluator) evaluateObjective(o Objective) Outcome {
	out := Outcome{Objective: o, Weight: measureWeight(o.Measure)}
	var near bool
	switch o.Measure {
	case Detect, Decide, Announce, Install, Effect, Answer:
		out.Text = fmt.Sprintf(timeObjectiveFormat(o.Measure), o.Within)
		out.Got, out.Met, near = j.evaluateTime(o)
	case Loss:
		share := "at most " + formatPercent(o.Most)
		if o.Most == 0 {
			share = "no packets"
		}
		out.Text = fmt.Sprintf("%s loses %s", o.Of, share)
		if j.Transit != nil {
			out.Text += ", excluding congestion loss"
		}
		out.Got, out.Met = j.evaluateLoss(o)
	case Recover:
		out.Text = fmt.Sprintf("loss falls below 1 %% within %s of the transit circuit filling up, except toward attacked addresses", o.Within)
		out.Got, out.Met, near = j.evaluateRecovery(o)
	case Arrives:
		share := "at most " + formatPercent(o.Most)
		if o.Least > 0 {
			share = "at least " + formatPercent(o.Least)
		}
		out.Text = fmt.Sprintf("%s of %s arrives from %s to %s", share, o.Of, o.From, o.Until)
		out.Got, out.Met = j.evaluateArrival(o)
	case Merged:
		out.Text = fmt.Sprintf("the provider holds a merged rule, and its rules do not change, from %s to %s", o.From, o.Until)
		out.Got, out.Met = j.evaluateMerged(o)
	case CoveredLinks, CircuitIncidents, Blackholes:
		description, n := j.transitCount(o.Measure)
		out.Text = description + ": " + formatRange(o.Least, o.Most)
		out.Got = fmt.Sprint(n)
		out.Met = o.Least <= float64(n) && float64(n) <= o.Most
	case FalseTriggers:
		n := len(j.result.False)
		out.Text = "mitigations without an attack: at most " + formatNumber(o.Most)
		out.Got = fmt.Sprint(n)
		out.Met = float64(n) <= o.Most
	case Started:
		n := j.countMitigations()
		out.Text, out.Got = "mitigations: "+formatRange(o.Least, o.Most), fmt.Sprint(n)
		out.Met = o.Least <= float64(n) && float64(n) <= o.Most
	case Discards:
		n := j.countDiscardDecisions()
		out.Text = "decisions to discard: at most " + formatNumber(o.Most)
		out.Got = fmt.Sprint(n)
		out.Met = float64(n) <= o.Most
	case Blocked:
		out.Text = fmt.Sprintf("no packet of %s reaches the customer from %s to %s", cmp.Or(o.Of, "any attack"), o.From, o.Until)
		out.Got, out.Met, near = j.evaluateBlocked(o)
	case Verdict:
		out.Text = fmt.Sprintf("%s gets the verdict %s", o.Of, o.Want)
		out.Got, out.Met = j.evaluateResponse(Signalled, o)
	case Truthful:
		out.Text = "the incident status is accurate throughout"
		out.Got, out.Met = j.evaluateStatus()
	case Page:
		out.Text = "page: " + o.Want
		out.Got, out.Met = j.evaluatePage(o)
	case Reaction:
		out.Text = fmt.Sprintf("%s: %s within %s", o.Of, o.Want, o.Within)
		out.Got, out.Met = j.evaluateResponse(Acted, o)
	default:
		out.Text, out.Got = string(o.Measure), "this version does not support the measure"
	}
	switch {
	case out.Met:
		out.Points = out.Weight
	case near:
		out.Points = out.Weight / 2
	default:
		out.Grave = j.isSevereFailure(o)
	}
	return out
}

// isSevereFailure reports whether missing the objective is a severe failure: an attack was not stopped, or
// the mitigation itself caused harm.
func (j *evaluator) isSevereFailure(o Objective) bool {
	switch o.Measure {
	case Effect, Answer, Blocked, FalseTriggers, Recover, CoveredLinks:
		return true
	case Loss:
		return j.trafficKindOf(o.Of) == Link
	case Verdict:
		return o.Want == string(reason.Mitigated)
	default:
		return false
	}
}

func measureWeight(m Measure) float64 {
	switch m {
	case Loss, FalseTriggers, Started:
		return 3
	case Effect, Answer, Blocked, Recover:
		return 2
	default:
		return 1
	}
}

// totalScore returns the score from 0 to 100 for the outcomes. It rounds down, so that 100 means
// that every objective was met.
func totalScore(outcomes []Outcome) int {
	var points, weights float64
	most := 100
	for _, o := range outcomes {
		points, weights = points+o.Points, weights+o.Weight
		if o.Grave {
			most = 50
		}
	}
	if weights == 0 {
		return 0
	}
	return min(int(100*points/weights), most)
}

// timeObjectiveFormat returns the format string that describes a duration measure, with %s for its
// limit.
func timeObjectiveFormat(m Measure) string {
	switch m {
	case Detect:
		return "detected within %s of the first packet"
	case Decide:
		return "decided within %s of the signal"
	case Announce:
		return "received by a router within %s of the decision"
	case Install:
		return "installed in the router within %s of its receipt"
	case Effect:
		return "less than 1 %% gets through within %s of the first packet"
	default:
		return "less than 1 %% gets through within %s of the signal"
	}
}

// Took returns the duration of the measure m for this attack, for example from the signal to the
// decision for Decide. It returns nil if the attack did not reach one of the two stages.
func (t *Times) Took(m Measure) *Offset {
	from, to := t.First, t.Effective
	switch m {
	case Detect:
		to = t.Detected
	case Decide:
		from, to = t.Detected, t.Decided
	case Announce:
		from, to = t.Decided, t.Heard
	case Install:
		from, to = t.Heard, t.Installed
	case Answer:
		from = t.Detected
	default:
	}
	if from == nil || to == nil {
		return nil
	}
	took := max(*to-*from, 0)
	return &took
}

// evaluateTime checks the longest duration among the attacks that o applies to. The result near is
// true if that duration is less than twice the limit.
func (j *evaluator) evaluateTime(o Objective) (got string, met, near bool) {
	var worst Offset
	slowestAttack := ""
	for i, a := range j.Attacks {
		selected := o.Of == "" || o.Of == a.Name
		if !selected || a.Unanswered {
			continue
		}
		took := j.result.Times[i].Took(o.Measure)
		if j.result.Times[i].Unseen && (o.Measure == Effect || o.Measure == Answer) {
			return "not measured: no packet of " + a.Name + " reached the customer even before mitigation", false, false
		}
		if took == nil {
			return "never (" + a.Name + ")", false, false
		}
		if slowestAttack == "" || *took > worst {
			worst, slowestAttack = *took, a.Name
		}
	}
	if slowestAttack == "" {
		return "there was no such attack", false, false
	}
	got = worst.String()
	if len(j.Attacks) > 1 && o.Of == "" {
		got += " (" + slowestAttack + ")"
	}
	return got, worst <= o.Within, worst < 2*o.Within
}

func (j *evaluator) evaluateLoss(o Objective) (string, bool) {
	for _, c := range j.result.Classes {
		if c.Class != o.Of {
			continue
		}
		if c.Sent == 0 {
			return "nothing was sent", false
		}
		lost := c.Lost()
		return fmt.Sprintf("%s (%d of %d)", formatPercent(lost), c.Missing(), c.Sent), lost <= o.Most
	}
	return "nothing was sent", false
}

// providerPollSlack is the tolerance for the drill noticing the provider's discard route only after
// the traffic has already recovered. The provider is polled only every 100 ms, and a traffic class
// may send just as rarely.
const providerPollSlack = 5 * LoadBucket

// evaluateRecovery checks the time to recover from a saturated transit link. The result near is
// true if it took less than twice the limit. The objective is missed if there was no loss to
// recover from, or if traffic recovered before the provider discarded or diverted anything.
func (j *evaluator) evaluateRecovery(o Objective) (got string, met, near bool) {
	took := j.result.recoveryTime()
	discards := slices.IndexFunc(j.Events, func(e Event) bool { return e.Kind == Installed && e.Who == providerActor })
	switch {
	case j.result.Full == nil:
		return "the transit circuit was never full", false, false
	case took == nil:
		return "never", false, false
	case *took == 0:
		return "no other traffic was lost while the transit circuit was full", false, false
	case discards < 0 || *j.result.Recovered+providerPollSlack < j.Events[discards].At:
		return "other traffic recovered before the provider discarded anything", false, false
	}
	return took.String(), *took <= o.Within, *took < 2*o.Within
}

// evaluateArrival checks the percentage of a traffic class that arrived in the objective's period.
func (j *evaluator) evaluateArrival(o Objective) (string, bool) {
	var c ClassTotals
	for _, s := range j.Traffic {
		if s.Class == o.Of {
			from, until := min(int(o.From/Bucket), len(s.Sent)), min(int(o.Until/Bucket), len(s.Sent))
			c = ClassTotals{Sent: sum(s.Sent[from:until]), Arrived: sum(s.Arrived[from:until])}
		}
	}
	if c.Sent == 0 {
		return "nothing was sent", false
	}
	share := 100 - c.Lost()
	return fmt.Sprintf("%s (%d of %d)", formatPercent(share), c.Arrived, c.Sent), o.Least <= share && share <= o.Most
}

func (j *evaluator) trafficKindOf(class string) TrafficKind {
	for _, s := range j.Traffic {
		if s.Class == class {
			return s.Side
		}
	}
	return Wanted
}

// countMitigations returns the number of distinct mitigations that became active or awaited
// approval.
func (j *evaluator) countMitigations() int {
	var ids []string
	for _, e := range j.Events {
		isDecision := e.Kind == Decided || e.Kind == ApprovalRequested
		if isDecision && e.Mitigation != "" && !slices.Contains(ids, e.Mitigation) {
			ids = append(ids, e.Mitigation)
		}
	}
	return len(ids)
}

// countDiscardDecisions returns the number of decisions that include a discard rule.
func (j *evaluator) countDiscardDecisions() (n int) {
	for _, e := range j.Events {
		if e.Kind == Decided && slices.ContainsFunc(e.Rules, func(rule string) bool { return strings.Contains(rule, "=> discard") }) {
			n++
		}
	}
	return n
}

// evaluateBlocked checks that the selected attacks were sending during the objective's period and
// that none of their packets arrived. The result near is true if less than 1 % arrived.
func (j *evaluator) evaluateBlocked(o Objective) (got string, met, near bool) {
	selected := func(attack string) bool { return o.Of == "" || o.Of == attack }
	if i := slices.IndexFunc(j.result.Times, func(t Times) bool { return t.Unseen && selected(t.Attack) }); i >= 0 {
		return "not measured: no packet of " + j.result.Times[i].Attack + " ever reached the customer", false, false
	}
	var sent, arrived uint64
	for _, s := range j.Traffic {
		if s.Side != Attack || !selected(s.Class) {
			continue
		}
		within := func(counts []uint32) []uint32 {
			return counts[min(int(o.From/Bucket), len(counts)):min(int(o.Until/Bucket), len(counts))]
		}
		sent, arrived = sent+sum(within(s.Sent)), arrived+sum(within(s.Arrived))
	}
	if sent == 0 {
		return "no attack was running", false, false
	}
	return fmt.Sprintf("%d of %d", arrived, sent), arrived == 0, arrived*100 < sent
}

// evaluateResponse checks the verdict on a signal if kind is Signalled, or the operators' action
// after a call if kind is Acted.
func (j *evaluator) evaluateResponse(kind Kind, o Objective) (string, bool) {
	var called Offset
	got := "nothing"
	for _, e := range j.Events {
		if e.Name != o.Of {
			continue
		}
		if e.Kind == Called {
			called = e.At
		}
		if e.Kind != kind {
			continue
		}
		if kind == Signalled {
			got = e.Code
			if got == o.Want {
				return got, true
			}
			continue
		}
		got = fmt.Sprintf("%s after %s, by %s", e.Code, e.At-called, e.Who)
		if e.Code == o.Want {
			return got, e.At-called <= o.Within
		}
	}
	return got, false
}

func formatPercent(x float64) string {
	if x > 0 && x < 0.01 {
		return "< 0.01 %"
	}
	return formatNumber(float64(int(x*100+0.5))/100) + " %"
}

func formatNumber(x float64) string { return strings.TrimSuffix(fmt.Sprintf("%g", x), ".0") }

func formatRange(least, most float64) string {
	if least == most {
		return formatNumber(least)
	}
	return formatNumber(least) + " to " + formatNumber(most)
}
