package selection

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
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

// ReportedAttack combines a signal with other reports about its targets, and collects warnings
// during the evaluation.
type ReportedAttack struct {
	*attack.Signal
	// JointConfidence is the joint confidence of all detectors, including the signal's own.
	JointConfidence float64
	// Confirming holds other detectors' attacks with the same vector on all of the targets.
	Confirming []*record.Attack
	// contradicting holds other detectors' attacks with another vector on some of the targets.
	contradicting []*record.Attack
	Fallback      FallbackLevel
	// ImitatesService is true if the attack's match also covers nearly all traffic of a legitimate
	// service.
	ImitatesService bool
	SkippedPolicies []string // policies whose scrubber is unusable
	// Warnings describes where the response differs from the one that the signal calls for.
	Warnings []string
	// Omitted holds the warnings about signatures that got no rule.
	Omitted []string
}

// CollectReports combines the signal with the other attacks that are reported on its targets at the
// time now, and computes their joint confidence.
func CollectReports(s *policy.State, sig *attack.Signal, now time.Time) *ReportedAttack {
	sig = splitWideTargets(s, sig)
	seen := &ReportedAttack{Signal: sig}
	var stack [4]weightedReport
	best := weightedReports(append(stack[:0], weightedReport{sig.Source, DetectorTrust(s, sig.Source) * sig.Confidence}))
	targets := space.Outermost(sig.Targets)
	// Any attack that overlaps a single address also covers it.
	single := len(targets) == 1 && targets[0].IsSingleIP()
	for _, a := range s.AttacksNear(targets[0]) {
		switch {
		case a.Source == sig.Source && a.AttackID == sig.AttackID || !StillReported(a, s, now):
		case a.Vector == sig.Vector && (single || space.Covered(targets, a.Targets)):
			best = best.add(a.Source, DetectorTrust(s, a.Source)*a.Confidence)
			if a.Source != sig.Source {
				seen.Confirming = append(seen.Confirming, a)
			}
		case a.Vector != sig.Vector && a.Source != sig.Source && len(seen.contradicting) < maxContradictions:
			seen.contradicting = append(seen.contradicting, a)
		}
	}
	seen.JointConfidence = best.jointConfidence()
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

// DetectorTrust returns the configured trust in a detector, from 0 to 1. A detector without a
// document is fully trusted.
func DetectorTrust(s *policy.State, source string) float64 {
	if d, ok := s.Detector(source); ok {
		return d.Trust
	}
	return 1
}

// StillReported reports whether the attack has not ended and either was reported recently or keeps
// a mitigation active. It returns false if the attack's detector is quarantined.
func StillReported(a *record.Attack, s *policy.State, now time.Time) bool {
	if _, mistrusted := s.Quarantined(a.Source, now); a.Ended || mistrusted {
		return false
	}
	if now.Sub(a.At) < policy.AttackWindow {
		return true
	}
	m, ok := s.Mitigation(a.Mitigation)
	return ok && m.Phase == record.Active
}

// QuorumSources returns the sorted names of the detectors that report the attack, are selected by
// the policy, and have a trust above 0.
func (seen *ReportedAttack) QuorumSources(s *policy.State, pol *inventory.Policy) []string {
	var out []string
	add := func(source string) {
		if inventory.Selects(pol.Sources, source) && DetectorTrust(s, source) > 0 && !slices.Contains(out, source) {
			out = append(out, source)
		}
	}
	add(seen.Source)
	for _, a := range seen.Confirming {
		add(a.Source)
	}
	slices.Sort(out)
	return out
}

// confidenceOwnerText returns the phrase that attributes the confidence in a message, either to the
// signal or to several detectors jointly.
func (seen *ReportedAttack) confidenceOwnerText() string {
	if n := seen.sourceCount(); n > 1 {
		return fmt.Sprintf("the %d detectors' joint", n)
	}
	return "the signal's"
}

// sourceCount returns the number of detectors that report the attack, regardless of their trust.
func (seen *ReportedAttack) sourceCount() int {
	named := []string{seen.Source}
	for _, a := range seen.Confirming {
		if !slices.Contains(named, a.Source) {
			named = append(named, a.Source)
		}
	}
	return len(named)
}

// SourceListText formats the names of detectors as a list for a message.
func SourceListText(sources []string) string {
	if len(sources) == 0 {
		return "none that it listens to"
	}
	return strings.Join(sources, ", ")
}

// AgreementText returns a message suffix that names the other detectors that confirm the signal,
// their joint confidence and the policy's quorum. It returns "" if there are none.
func (seen *ReportedAttack) AgreementText(pol *inventory.Policy) string {
	if len(seen.Confirming) == 0 {
		return ""
	}
	var names []string
	for _, a := range seen.Confirming {
		if !slices.Contains(names, a.Source) {
			names = append(names, a.Source)
		}
	}
	text := fmt.Sprintf("; %s %s it too", reason.List(names, func(name string) string { return name }), reason.Choose(len(names), "reports", "report"))
	if seen.JointConfidence != seen.Confidence {
		text += fmt.Sprintf(", together they are %v sure", seen.JointConfidence)
	}
	if pol != nil && pol.Quorum > 1 {
		text += fmt.Sprintf(", and the policy asks for %d detectors", pol.Quorum)
	}
	return text
}

// DisagreementText returns a message suffix that names the detectors that report another vector on
// the targets.
func (seen *ReportedAttack) DisagreementText() string {
	var b strings.Builder
	for _, text := range seen.ContradictionNotes() {
		b.WriteString("; " + text)
	}
	return b.String()
}

// ContradictionNotes returns one note for each report of another vector on the targets.
func (seen *ReportedAttack) ContradictionNotes() []string {
	var out []string
	for _, a := range seen.contradicting {
		out = append(out, fmt.Sprintf("%s reports %s on %s instead (attack %q)", a.Source, a.Vector, space.List(a.Targets), a.AttackID))
	}
	return out
}

// RaiseConfidence raises the recorded confidence of m to the joint confidence of the reported
// attack, if that is higher. It modifies m, which must be an unshared copy.
func RaiseConfidence(m *record.Mitigation, seen *ReportedAttack) {
	if seen == nil || seen.JointConfidence <= m.Confidence {
		return
	}
	m.Confidence = seen.JointConfidence
	if n := len(m.History); n > 0 && m.History[n-1].Index == 0 {
		m.History[n-1].Text += fmt.Sprintf("; the confidence is now %v, of %s", seen.JointConfidence, format.Plural(seen.sourceCount(), "detector"))
	}
}

// AttackChangeWorthLogging reports whether the new record of an attack (next) justifies a log
// entry, because it differs enough from the stored record or that record is old enough.
// sharesMitigation specifies whether the attack's mitigation has other causes.
func AttackChangeWorthLogging(a *record.Attack, next *record.Attack, sharesMitigation bool, now time.Time) bool {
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

// JointConfidenceOf returns the joint confidence of the detectors whose attacks keep m active. For
// the detector that sent the report r, it uses that report instead of the stored confidence.
func JointConfidenceOf(m *record.Mitigation, s *policy.State, r record.AttackReport) float64 {
	if r.Source == "" {
		return r.Confidence
	}
	best := weightedReports{{r.Source, DetectorTrust(s, r.Source) * r.Confidence}}
	for _, c := range m.Causes {
		if a, ok := s.Attack(c.Source, c.AttackID); ok && c.Source != r.Source && StillReported(&a, s, r.At) {
			best = best.add(c.Source, DetectorTrust(s, c.Source)*a.Confidence)
		}
	}
	return best.jointConfidence()
}

// TooManyDuplicateAttacks reports whether m already has maxDuplicateAttacks attacks with the same
// detector and target as the given attack, and returns an explanation if so. Without this limit, a
// detector that gives each report a new ID would cause every report to be compared with all earlier
// ones.
func TooManyDuplicateAttacks(s *policy.State, m *record.Mitigation, a *record.Attack) (text string, tooMany bool) {
	if len(m.Causes)+m.MoreCauses < maxDuplicateAttacks || len(a.Targets) == 0 || HasAttackCause(m, a.Source, a.AttackID) {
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

// IsInseparable reports whether no rule can separate the attack from legitimate traffic, either
// according to its detector or because its match imitates a service.
func (seen *ReportedAttack) IsInseparable() bool {
	return (seen.Inseparable && !seen.HasSeparableLimit()) || seen.ImitatesService
}

// HasAttackCause reports whether m lists the given attack among its causes.
func HasAttackCause(m *record.Mitigation, source, attackID string) bool {
	return slices.ContainsFunc(m.Causes, func(c record.Cause) bool { return c.Source == source && c.AttackID == attackID })
}

// discardsDiffer reports whether the discard matches of a and b differ by more than sampling noise.
func discardsDiffer(a *record.AttackSignatures, b *record.AttackSignatures) bool {
	return !attack.NearlyCovers(a.Discards, b.Discards) || !attack.NearlyCovers(b.Discards, a.Discards)
}

// splitWideTargets returns a copy of the signal in which targets that are too wide, such as carpet
// bombing of a customer's whole prefix, are split into prefixes of the widest permitted length. The
// width limit guards against mistaken targets, so a signal is split only if its detector has
// measured the effect of the rules or marked the attack as inseparable. If the operator has
// tightened the limit, the signal is returned unchanged and is later refused.
func splitWideTargets(s *policy.State, sig *attack.Signal) *attack.Signal {
	if !sig.MeasuresOutcome() && !sig.Inseparable {
		return sig
	}
	sg, defaults := s.Safeguards(), inventory.DefaultSafeguards()
	widest, tightened := int(sg.WidestIPv4), sg.WidestIPv4 > defaults.WidestIPv4
	if space.FamilyOfFirst(sig.Targets) == flowspec.IPv6 {
		widest, tightened = int(sg.WidestIPv6), sg.WidestIPv6 > defaults.WidestIPv6
	}
	if tightened {
		return sig
	}
	unassigned := s.TargetsUnassigned(sig.Targets) && len(s.MitigableUnassignedIn(sig.Targets)) > 0
	var targets []netip.Prefix
	todo := space.Outermost(sig.Targets)
	for len(todo) > 0 {
		if len(targets)+len(todo) > inventory.MaxTargets {
			return sig
		}
		t := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		_, _, owned := s.Owner(t)
		if t.Bits() >= widest || (!owned && !unassigned) {
			targets = append(targets, t)
			continue
		}
		low, high := space.Halves(t)
		todo = append(todo, low, high)
	}
	out := *sig
	out.Targets = space.Outermost(targets)
	return &out
}
