package decide

import (
	"fmt"
	"math"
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

const (
	// MaxUnanswered is how many attacks of one detector are remembered that nothing was done about.
	MaxUnanswered = 256
	// maxAlike is how many attacks of one detector on one target keep a mitigation, and are remembered for it.
	maxAlike = 256
	// noteEvery is the least time between two entries about what an attack has become.
	noteEvery = 10 * time.Second
	// noteConfidence is a change of confidence that is worth an entry.
	noteConfidence = 0.1
	// maxAgainst bounds how many contradicting reports are told.
	maxAgainst = 4
)

// reportedAttack is a signal and what else is reported of its targets.
type reportedAttack struct {
	*attack.Signal
	// confidence is that of all detectors together, the signal's own included.
	confidence float64
	others     []*policy.Attack // of other detectors: the same vector, on all of the targets
	against    []*policy.Attack // of other detectors: other vectors, on some of the targets
	fallback   fallback
	imitates   bool     // its match turned out to be that of a legitimate service
	skipped    []string // policies that cannot use their scrubber
	warnings   []string // where the answer differs from what the signal asks for
	omitted    []string // the warnings about signatures that got no rule
}

// gatherReports finds what else is reported of the signal's targets at the time now.
func gatherReports(s *policy.State, sig *attack.Signal, now time.Time) *reportedAttack {
	sig = splitWideTargets(s, sig)
	seen := &reportedAttack{Signal: sig}
	var stack [4]weighedReport
	best := weighedReports(append(stack[:0], weighedReport{sig.Source, trustIn(s, sig.Source) * sig.Confidence}))
	targets := space.Outermost(sig.Targets)
	single := len(targets) == 1 && targets[0].IsSingleIP() // then what is near it has a target that holds it
	for _, a := range s.AttacksNear(targets[0]) {
		switch {
		case a.Source == sig.Source && a.AttackID == sig.AttackID || !stillReported(a, s, now):
		case a.Vector == sig.Vector && (single || space.Covered(targets, a.Targets)):
			best = best.with(a.Source, trustIn(s, a.Source)*a.Confidence)
			if a.Source != sig.Source {
				seen.others = append(seen.others, a)
			}
		case a.Vector != sig.Vector && a.Source != sig.Source && len(seen.against) < maxAgainst:
			seen.against = append(seen.against, a)
		}
	}
	seen.confidence = best.combined()
	return seen
}

// weighedReport is how sure a detector is, weighed with the trust in it.
type weighedReport struct {
	source     string
	confidence float64
}

// weighedReports are what several detectors say, each of them once.
type weighedReports []weighedReport

// with notes what a detector says; of several things the surest counts.
func (b weighedReports) with(source string, confidence float64) weighedReports {
	for i := range b {
		if b[i].source == source {
			b[i].confidence = max(b[i].confidence, confidence)
			return b
		}
	}
	return append(b, weighedReport{source, confidence})
}

// combined is the confidence of several detectors: that not all of them are wrong, 1 − Π(1 − c), as if they were wrong
// independently.
func (b weighedReports) combined() float64 {
	if len(b) == 1 {
		return b[0].confidence
	}
	var stack [4]float64
	weights := stack[:0]
	for i := range b {
		weights = append(weights, b[i].confidence)
	}
	slices.Sort(weights) // a product depends on its order
	wrong := 1.0
	for _, c := range weights {
		wrong *= 1 - c
	}
	return math.Round((1-wrong)*1e9) / 1e9
}

// trustIn is how far the detector is believed, from 0 to 1. One without a document is believed fully.
func trustIn(s *policy.State, source string) float64 {
	if d, ok := s.Detector(source); ok {
		return d.Trust
	}
	return 1
}

// stillReported reports whether the attack is still reported: lately, or it keeps a mitigation active. What a detector in
// quarantine says confirms nothing.
func stillReported(a *policy.Attack, s *policy.State, now time.Time) bool {
	if _, mistrusted := s.Quarantined(a.Source, now); a.Ended || mistrusted {
		return false
	}
	if now.Sub(a.At) < policy.AttackWindow {
		return true
	}
	m, ok := s.Mitigation(a.Mitigation)
	return ok && m.Phase == policy.Active
}

// sources returns the detectors that report the attack, those of them that the policy listens to and that are trusted.
func (seen *reportedAttack) sources(s *policy.State, pol *inventory.Policy) []string {
	var out []string
	add := func(source string) {
		if inventory.Selects(pol.Sources, source) && trustIn(s, source) > 0 && !slices.Contains(out, source) {
			out = append(out, source)
		}
	}
	add(seen.Source)
	for _, a := range seen.others {
		add(a.Source)
	}
	slices.Sort(out)
	return out
}

// whose says in a sentence whose the confidence is.
func (seen *reportedAttack) whose() string {
	if n := seen.sourceCount(); n > 1 {
		return fmt.Sprintf("the %d detectors' joint", n)
	}
	return "the signal's"
}

// sourceCount is how many detectors report the attack, whatever is thought of them.
func (seen *reportedAttack) sourceCount() int {
	named := []string{seen.Source}
	for _, a := range seen.others {
		if !slices.Contains(named, a.Source) {
			named = append(named, a.Source)
		}
	}
	return len(named)
}

// lacksQuorum says that the policy wants more detectors to report the attack.
func (p *draft) lacksQuorum(s *policy.State) reason.Reason {
	if p.taken == nil || p.taken.Quorum <= 1 {
		return reason.Reason{}
	}
	have := p.seen.sources(s, p.taken)
	if len(have) >= p.taken.Quorum {
		return reason.Reason{}
	}
	lack := p.taken.Quorum - len(have)
	text := fmt.Sprintf("policy %s asks for %d detectors, %s %s %s on %s so far: %d more %s to",
		p.policy, p.taken.Quorum, orNobody(have), reason.Choose(max(len(have), 1), "reports", "report"), p.vector, space.List(p.targets), lack, reason.Choose(lack, "has", "have"))
	return reason.Reason{Code: reason.Quorum, Text: text + p.seen.disagreement()}
}

func orNobody(sources []string) string {
	if len(sources) == 0 {
		return "none that it listens to"
	}
	return strings.Join(sources, ", ")
}

// agreement says which other detectors report the same as the signal, and what follows from that for the policy that takes it.
func (seen *reportedAttack) agreement(pol *inventory.Policy) string {
	if len(seen.others) == 0 {
		return ""
	}
	var names []string
	for _, a := range seen.others {
		if !slices.Contains(names, a.Source) {
			names = append(names, a.Source)
		}
	}
	text := fmt.Sprintf("; %s %s it too", reason.List(names, func(name string) string { return name }), reason.Choose(len(names), "reports", "report"))
	if seen.confidence != seen.Confidence {
		text += fmt.Sprintf(", together they are %v sure", seen.confidence)
	}
	if pol != nil && pol.Quorum > 1 {
		text += fmt.Sprintf(", and the policy asks for %d detectors", pol.Quorum)
	}
	return text
}

// disagreement says which detectors report something else of the targets.
func (seen *reportedAttack) disagreement() string {
	var b strings.Builder
	for _, text := range seen.contradictions() {
		b.WriteString("; " + text)
	}
	return b.String()
}

// contradictions are the reports of other vectors, in words.
func (seen *reportedAttack) contradictions() []string {
	var out []string
	for _, a := range seen.against {
		out = append(out, fmt.Sprintf("%s reports %s on %s instead (attack %q)", a.Source, a.Vector, space.List(a.Targets), a.AttackID))
	}
	return out
}

// joinOthers makes the attacks of other detectors that were waiting for this one causes of m, which begins with it.
func (p *draft) joinOthers(d *Decision, m *policy.Mitigation, e policy.Entry) {
	if p.seen == nil {
		return
	}
	m.Confidence = p.seen.confidence
	m.Notes = append(m.Notes, p.seen.contradictions()...)
	for _, a := range p.seen.others {
		if !a.Unanswered || !inventory.Selects(p.taken.Sources, a.Source) {
			continue
		}
		if len(m.Causes) < policy.MaxCauses {
			m.Causes = append(m.Causes, policy.Cause{Source: a.Source, AttackID: a.AttackID, Since: a.At})
		} else {
			m.MoreCauses++
		}
		cp := *a
		cp.Mitigation = m.ID
		cp.Unanswered = false
		cp.At = e.At
		d.Changes = append(d.Changes, &policy.PutAttack{Attack: cp})
	}
}

// mayMatter reports whether a policy would take the signal if more detectors reported it, or surer ones.
func (seen *reportedAttack) mayMatter(s *policy.State) bool {
	customer, r := customerOf(s, space.Outermost(seen.Targets), s.Safeguards())
	if r.Code != "" {
		return false
	}
	sure := *seen
	sure.confidence = 1
	for i := range inventory.MaxQuorum {
		sure.others = append(slices.Clip(sure.others), &policy.Attack{Source: fmt.Sprint(i)})
	}
	pol := policyFor(s, &sure, customer)
	return pol != nil && pol.Mode != inventory.ModeObserve
}

// raiseConfidence raises the confidence that m, a copy that nobody else has seen yet, is known with.
func raiseConfidence(m *policy.Mitigation, seen *reportedAttack) {
	if seen == nil || seen.confidence <= m.Confidence {
		return
	}
	m.Confidence = seen.confidence
	if n := len(m.History); n > 0 && m.History[n-1].Index == 0 {
		m.History[n-1].Text += fmt.Sprintf("; the confidence is now %v, of %s", seen.confidence, format.Plural(seen.sourceCount(), "detector"))
	}
}

// noteChanged remembers what a signal says that is answered with nothing, or with nothing new, if that is news: only the first
// of an attack, what changes, and now and then that it goes on. So a flood of signals costs no log.
func noteChanged(s *policy.State, d Decision, attack *policy.PutAttack, e policy.Entry) Decision {
	next := attack.Attack
	att, known := s.Attack(next.Source, next.AttackID)
	running := known && !att.Ended
	if running {
		next.Mitigation = att.Mitigation
	}
	m, ok := s.Mitigation(next.Mitigation)
	if ok && m.EndedByPerson() {
		return d // that it was withdrawn is remembered instead
	}
	if !ok || m.Phase != policy.Active && m.Phase != policy.Pending {
		next.Mitigation, next.Unanswered = 0, true
	}
	needed := ok && narrowsBy(m, s, &att, &next)
	if running && !needed && !worthNoting(&att, &next, ok && len(m.Causes)+m.MoreCauses > 1, e.At) {
		return d
	}
	newlyUnanswered := next.Unanswered && !(known && att.Unanswered)
	if n := s.UnansweredCount(next.Source); newlyUnanswered && n >= MaxUnanswered {
		return refusef(reason.TooManyUnanswered, "%s reports %s that nothing was done about in the last %s, the most that is remembered: %s; "+
			"its further attacks are judged when some of these are older", next.Source, format.Plural(n, "attack"), policy.AttackWindow, d.Verdict.Reason.Text)
	}
	d.Changes = append(d.Changes, &policy.PutAttack{Attack: next})
	return d
}

// worthNoting reports whether next says something of the attack, which may share a mitigation with others, that is worth an
// entry of the log.
func worthNoting(a *policy.Attack, next *policy.Attack, shares bool, now time.Time) bool {
	since := now.Sub(a.At)
	switch {
	case next.Seq < a.Seq: // the detector counts anew
		return true
	case discardsDiffer(&a.Signatures, &next.Signatures), len(next.Signatures.Discards) > 0 && since >= policy.AttackWindow/2:
		return true // they bound other collectors' rules, for an AttackWindow
	case a.Unanswered != next.Unanswered, next.Unanswered && since >= policy.AttackWindow/2:
		return true
	case since < noteEvery:
		return false
	case !next.Unanswered: // how sure its detector is counts for the steps to come, its targets for narrowing what it shares
		return math.Abs(a.Confidence-next.Confidence) >= noteConfidence || shares && !slices.Equal(a.Targets, next.Targets)
	}
	return a.Vector != next.Vector || !slices.Equal(a.Targets, next.Targets) || math.Abs(a.Confidence-next.Confidence) >= noteConfidence
}

// confidenceOf is how sure the detectors are together of the attacks that keep m alive, with what was heard last.
func confidenceOf(m *policy.Mitigation, s *policy.State, r policy.AttackReport) float64 {
	if r.Source == "" {
		return r.Confidence
	}
	best := weighedReports{{r.Source, trustIn(s, r.Source) * r.Confidence}}
	for _, c := range m.Causes {
		if a, ok := s.Attack(c.Source, c.AttackID); ok && c.Source != r.Source && stillReported(&a, s, r.At) {
			best = best.with(c.Source, trustIn(s, c.Source)*a.Confidence)
		}
	}
	return best.combined()
}

// tooManyAlike answers an attack that its detector reports as a further one on a target where so many of its attacks keep m already that
// another would say nothing new. A detector that gives each report an id of its own would else have every report looked at with all
// those before.
func tooManyAlike(s *policy.State, m *policy.Mitigation, a *policy.Attack) (text string, yes bool) {
	if len(m.Causes)+m.MoreCauses < maxAlike || len(a.Targets) == 0 || causedBy(m, a.Source, a.AttackID) {
		return "", false
	}
	as := s.AttacksOn(a.Targets[0])
	if len(as) < maxAlike {
		return "", false
	}
	n := 0
	for _, other := range as {
		if other.Source != a.Source || other.Mitigation != m.ID {
			continue
		}
		if n++; n == maxAlike {
			return fmt.Sprintf("M%d already covers %s for %d attacks of %s there, and attack %q is not remembered besides: send an attack under one id for as long as it lasts, and then its end",
				m.ID, space.List(a.Targets), n, a.Source, a.AttackID), true
		}
	}
	return "", false
}
