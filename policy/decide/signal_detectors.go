package decide

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// MaxUnanswered limits the number of unmitigated attacks that are recorded for one detector.
	MaxUnanswered = 256
	// maxDuplicateAttacks limits the number of attacks from one detector on one target that are
	// recorded as causes of a mitigation.
	maxDuplicateAttacks = 256
	// minAttackLogInterval is the minimum time between two log entries for routine changes of an
	// attack.
	minAttackLogInterval = 10 * time.Second
	// minConfidenceChange is the smallest change of confidence that is logged.
	minConfidenceChange = 0.1
	// maxContradictions limits the number of contradicting reports that are mentioned.
	maxContradictions = 4
)

// reportedAttack combines a signal with other reports about its targets, and collects warnings
// during the evaluation.
type reportedAttack struct {
	*attack.Signal
	// confidence is the joint confidence of all detectors, including the signal's own.
	confidence float64
	// confirming holds other detectors' attacks with the same vector on all of the targets.
	confirming []*policy.Attack
	// contradicting holds other detectors' attacks with another vector on some of the targets.
	contradicting []*policy.Attack
	fallback      fallbackLevel
	// imitatesService is true if the attack's match also covers nearly all traffic of a legitimate
	// service.
	imitatesService bool
	skippedPolicies []string // policies whose scrubber is unusable
	// warnings describes where the response differs from the one that the signal calls for.
	warnings []string
	// omitted holds the warnings about signatures that got no rule.
	omitted []string
}

// collectReports combines the signal with the other attacks that are reported on its targets at the
// time now, and computes their joint confidence.
func collectReports(s *policy.State, sig *attack.Signal, now time.Time) *reportedAttack {
	sig = splitWideTargets(s, sig)
	seen := &reportedAttack{Signal: sig}
	var stack [4]weightedReport
	best := weightedReports(append(stack[:0], weightedReport{sig.Source, detectorTrust(s, sig.Source) * sig.Confidence}))
	targets := space.Outermost(sig.Targets)
	// Any attack that overlaps a single address also covers it.
	single := len(targets) == 1 && targets[0].IsSingleIP()
	for _, a := range s.AttacksNear(targets[0]) {
		switch {
		case a.Source == sig.Source && a.AttackID == sig.AttackID || !stillReported(a, s, now):
		case a.Vector == sig.Vector && (single || space.Covered(targets, a.Targets)):
			best = best.add(a.Source, detectorTrust(s, a.Source)*a.Confidence)
			if a.Source != sig.Source {
				seen.confirming = append(seen.confirming, a)
			}
		case a.Vector != sig.Vector && a.Source != sig.Source && len(seen.contradicting) < maxContradictions:
			seen.contradicting = append(seen.contradicting, a)
		}
	}
	seen.confidence = best.jointConfidence()
	return seen
}

// weightedReport holds a detector's confidence, multiplied by the trust in that detector.
type weightedReport struct {
	source     string
	confidence float64
}

// weightedReports holds at most one weightedReport for each detector.
type weightedReports []weightedReport

// add returns the list with the detector's confidence added. Of several values from one detector,
// the highest is kept.
func (b weightedReports) add(source string, confidence float64) weightedReports {
	for i := range b {
		if b[i].source == source {
			b[i].confidence = max(b[i].confidence, confidence)
			return b
		}
	}
	return append(b, weightedReport{source, confidence})
}

// jointConfidence returns the probability that not all detectors are wrong, 1 − Π(1 − c), assuming
// that their errors are independent.
func (b weightedReports) jointConfidence() float64 {
	if len(b) == 1 {
		return b[0].confidence
	}
	var stack [4]float64
	weights := stack[:0]
	for i := range b {
		weights = append(weights, b[i].confidence)
	}
	slices.Sort(weights) // A floating-point product depends on the order of its factors.
	wrong := 1.0
	for _, c := range weights {
		wrong *= 1 - c
	}
	return math.Round((1-wrong)*1e9) / 1e9
}

// detectorTrust returns the configured trust in a detector, from 0 to 1. A detector without a
// document is fully trusted.
func detectorTrust(s *policy.State, source string) float64 {
	if d, ok := s.Detector(source); ok {
		return d.Trust
	}
	return 1
}

// stillReported reports whether the attack has not ended and either was reported recently or keeps
// a mitigation active. It returns false if the attack's detector is quarantined.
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

// quorumSources returns the sorted names of the detectors that report the attack, are selected by
// the policy, and have a trust above 0.
func (seen *reportedAttack) quorumSources(s *policy.State, pol *inventory.Policy) []string {
	var out []string
	add := func(source string) {
		if inventory.Selects(pol.Sources, source) && detectorTrust(s, source) > 0 && !slices.Contains(out, source) {
			out = append(out, source)
		}
	}
	add(seen.Source)
	for _, a := range seen.confirming {
		add(a.Source)
	}
	slices.Sort(out)
	return out
}

// confidenceOwnerText returns the phrase that attributes the confidence in a message, either to the
// signal or to several detectors jointly.
func (seen *reportedAttack) confidenceOwnerText() string {
	if n := seen.sourceCount(); n > 1 {
		return fmt.Sprintf("the %d detectors' joint", n)
	}
	return "the signal's"
}

// sourceCount returns the number of detectors that report the attack, regardless of their trust.
func (seen *reportedAttack) sourceCount() int {
	named := []string{seen.Source}
	for _, a := range seen.confirming {
		if !slices.Contains(named, a.Source) {
			named = append(named, a.Source)
		}
	}
	return len(named)
}

// checkQuorum returns a refusal if fewer detectors report the attack than the policy requires.
func (p *draft) checkQuorum(s *policy.State) reason.Reason {
	if p.selectedPolicy == nil || p.selectedPolicy.Quorum <= 1 {
		return reason.Reason{}
	}
	have := p.signal.quorumSources(s, p.selectedPolicy)
	if len(have) >= p.selectedPolicy.Quorum {
		return reason.Reason{}
	}
	lack := p.selectedPolicy.Quorum - len(have)
	text := fmt.Sprintf("policy %s asks for %d detectors, %s %s %s on %s so far: %d more %s to",
		p.policyName, p.selectedPolicy.Quorum, sourceListText(have), reason.Choose(max(len(have), 1), "reports", "report"), p.vector, space.List(p.targets), lack, reason.Choose(lack, "has", "have"))
	return reason.Reason{Code: reason.Quorum, Text: text + p.signal.disagreementText()}
}

func sourceListText(sources []string) string {
	if len(sources) == 0 {
		return "none that it listens to"
	}
	return strings.Join(sources, ", ")
}

// agreementText returns a message suffix that names the other detectors that confirm the signal,
// their joint confidence and the policy's quorum. It returns "" if there are none.
func (seen *reportedAttack) agreementText(pol *inventory.Policy) string {
	if len(seen.confirming) == 0 {
		return ""
	}
	var names []string
	for _, a := range seen.confirming {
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

// disagreementText returns a message suffix that names the detectors that report another vector on
// the targets.
func (seen *reportedAttack) disagreementText() string {
	var b strings.Builder
	for _, text := range seen.contradictionNotes() {
		b.WriteString("; " + text)
	}
	return b.String()
}

// contradictionNotes returns one note for each report of another vector on the targets.
func (seen *reportedAttack) contradictionNotes() []string {
	var out []string
	for _, a := range seen.contradicting {
		out = append(out, fmt.Sprintf("%s reports %s on %s instead (attack %q)", a.Source, a.Vector, space.List(a.Targets), a.AttackID))
	}
	return out
}

// addConfirmingCauses adds other detectors' unmitigated attacks that confirm the signal as causes
// of the new mitigation m. It also records the joint confidence and any contradicting reports in m.
func (p *draft) addConfirmingCauses(d *Decision, m *policy.Mitigation, e policy.Entry) {
	if p.signal == nil {
		return
	}
	m.Confidence = p.signal.confidence
	m.Notes = append(m.Notes, p.signal.contradictionNotes()...)
	for _, a := range p.signal.confirming {
		if !a.Unanswered || !inventory.Selects(p.selectedPolicy.Sources, a.Source) {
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

// mayMatchWithMoreReports reports whether a policy would act on the signal if more detectors
// reported the attack, or with higher confidence.
func (seen *reportedAttack) mayMatchWithMoreReports(s *policy.State) bool {
	customer, r := customerOf(s, space.Outermost(seen.Targets), s.Safeguards())
	if r.Code != "" {
		return false
	}
	sure := *seen
	sure.confidence = 1
	for i := range inventory.MaxQuorum {
		sure.confirming = append(slices.Clip(sure.confirming), &policy.Attack{Source: fmt.Sprint(i)})
	}
	pol := policyFor(s, &sure, customer)
	return pol != nil && pol.Mode != inventory.ModeObserve
}

// raiseConfidence raises the recorded confidence of m to the joint confidence of the reported
// attack, if that is higher. It modifies m, which must be an unshared copy.
func raiseConfidence(m *policy.Mitigation, seen *reportedAttack) {
	if seen == nil || seen.confidence <= m.Confidence {
		return
	}
	m.Confidence = seen.confidence
	if n := len(m.History); n > 0 && m.History[n-1].Index == 0 {
		m.History[n-1].Text += fmt.Sprintf("; the confidence is now %v, of %s", seen.confidence, format.Plural(seen.sourceCount(), "detector"))
	}
}

// recordAttackIfChanged adds a record of the attack to d, the decision on a signal that starts
// nothing new, and returns the result. It records only the first signal of an attack, significant
// changes and an occasional refresh, so that a flood of signals does not flood the log. It refuses
// a further unmitigated attack from a detector that already has MaxUnanswered of them.
func recordAttackIfChanged(s *policy.State, d Decision, attack *policy.PutAttack, e policy.Entry) Decision {
	next := attack.Attack
	att, known := s.Attack(next.Source, next.AttackID)
	running := known && !att.Ended
	if running {
		next.Mitigation = att.Mitigation
	}
	m, ok := s.Mitigation(next.Mitigation)
	if ok && m.EndedByPerson() {
		return d // Keep the stored record, which links the attack to its withdrawn mitigation.
	}
	if !ok || m.Phase != policy.Active && m.Phase != policy.Pending {
		next.Mitigation, next.Unanswered = 0, true
	}
	needed := ok && mustPersistNewTargets(m, &att, &next)
	if running && !needed && !attackChangeWorthLogging(&att, &next, ok && len(m.Causes)+m.MoreCauses > 1, e.At) {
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

// attackChangeWorthLogging reports whether the new record of an attack (next) justifies a log
// entry, because it differs enough from the stored record or that record is old enough.
// sharesMitigation specifies whether the attack's mitigation has other causes.
func attackChangeWorthLogging(a *policy.Attack, next *policy.Attack, sharesMitigation bool, now time.Time) bool {
	since := now.Sub(a.At)
	switch {
	case next.Seq < a.Seq: // The detector has restarted its sequence numbers.
		return true
	case discardsDiffer(&a.Signatures, &next.Signatures), len(next.Signatures.Discards) > 0 && since >= policy.AttackWindow/2:
		// Recorded discard matches narrow the rules of other collectors, but only for
		// policy.AttackWindow, so they must be refreshed in time.
		return true
	case a.Unanswered != next.Unanswered, next.Unanswered && since >= policy.AttackWindow/2:
		return true
	case since < minAttackLogInterval:
		return false
	case !next.Unanswered:
		// The confidence matters for later escalation steps, and the targets for narrowing a shared
		// mitigation.
		return math.Abs(a.Confidence-next.Confidence) >= minConfidenceChange || sharesMitigation && !slices.Equal(a.Targets, next.Targets)
	}
	return a.Vector != next.Vector || !slices.Equal(a.Targets, next.Targets) || math.Abs(a.Confidence-next.Confidence) >= minConfidenceChange
}

// jointConfidenceOf returns the joint confidence of the detectors whose attacks keep m active. For
// the detector that sent the report r, it uses that report instead of the stored confidence.
func jointConfidenceOf(m *policy.Mitigation, s *policy.State, r policy.AttackReport) float64 {
	if r.Source == "" {
		return r.Confidence
	}
	best := weightedReports{{r.Source, detectorTrust(s, r.Source) * r.Confidence}}
	for _, c := range m.Causes {
		if a, ok := s.Attack(c.Source, c.AttackID); ok && c.Source != r.Source && stillReported(&a, s, r.At) {
			best = best.add(c.Source, detectorTrust(s, c.Source)*a.Confidence)
		}
	}
	return best.jointConfidence()
}

// tooManyDuplicateAttacks reports whether m already has maxDuplicateAttacks attacks with the same
// detector and target as the given attack, and returns an explanation if so. Without this limit, a
// detector that gives each report a new ID would cause every report to be compared with all earlier
// ones.
func tooManyDuplicateAttacks(s *policy.State, m *policy.Mitigation, a *policy.Attack) (text string, tooMany bool) {
	if len(m.Causes)+m.MoreCauses < maxDuplicateAttacks || len(a.Targets) == 0 || hasAttackCause(m, a.Source, a.AttackID) {
		return "", false
	}
	as := s.AttacksOn(a.Targets[0])
	if len(as) < maxDuplicateAttacks {
		return "", false
	}
	n := 0
	for _, other := range as {
		if other.Source != a.Source || other.Mitigation != m.ID {
			continue
		}
		n++
		if n == maxDuplicateAttacks {
			return fmt.Sprintf("M%d already covers %s for %d attacks of %s there, and attack %q is not remembered besides: send an attack under one id for as long as it lasts, and then its end",
				m.ID, space.List(a.Targets), n, a.Source, a.AttackID), true
		}
	}
	return "", false
}
