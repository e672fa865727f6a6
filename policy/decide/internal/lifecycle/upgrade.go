package lifecycle

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// This file holds the changes that preserve the meaning of stored data when an older cluster is
// raised to policy.LevelMin.
//
// Below policy.LevelDefence an operator's rule wins over a policy's rule with the same match, and
// otherwise the rule that sorts first wins. Composition instead gives each packet the strongest
// action, which could turn a rate limit that keeps a service up into a discard. Mitigations that
// overlap when the cluster level is raised therefore keep their relative order for as long as they
// run.

// MarkUncomposed returns the changes that set the field Uncomposed on the mitigations that
// currently overlap, and the IDs of those mitigations. It returns nil if the cluster already
// composes overlapping mitigations.
func MarkUncomposed(s *policy.State) (changes []policy.Change, ids []record.MitigationID) {
	if s.Level() >= policy.LevelDefence {
		return nil, nil
	}
	for m := range s.Active() {
		step := AnnouncedFlowSpecStep(m)
		if step == nil {
			continue
		}
		isOther := func(id record.MitigationID) bool { return id != m.ID }
		if !slices.ContainsFunc(s.Overlapping(step.Cut.Pieces), isOther) {
			continue
		}
		marked := *m
		marked.Uncomposed = true
		changes = append(changes, &policy.PutMitigation{Mitigation: &marked})
		ids = append(ids, m.ID)
	}
	return changes, ids
}

// BothUncomposed reports whether the mitigations of both claims started before the cluster began to
// compose overlapping rules, and therefore keep their original rule order.
func BothUncomposed(o record.Claim, other record.Claim) bool {
	return o.Mitigation.Uncomposed && other.Mitigation.Uncomposed
}

// MarkLegacyConfidence returns the changes that keep existing confidence thresholds effective when
// the cluster level is raised from 4. That level was the first with a built-in detector, which then
// reported higher confidences.
func MarkLegacyConfidence(s *policy.State) (marks []policy.Change) {
	if s.Level() != policy.LevelDefence {
		return nil
	}
	refs := AboveFloodConfidence(s, "")
	for detector := range s.Documents(inventory.KindDetector) {
		refs = append(refs, AboveFloodConfidence(s, detector.Ref().Name)...)
	}
	slices.SortFunc(refs, inventory.CompareRefs)
	for _, ref := range slices.Compact(refs) {
		marks = append(marks, &policy.PutLegacyConfidence{Document: ref})
	}
	return marks
}

// AnnouncedFlowSpecStep returns the FlowSpec step of m. It returns nil if m is nil, is not
// announced or has no such step.
func AnnouncedFlowSpecStep(m *record.Mitigation) *record.Mitigation {
	if m == nil || !m.Announced() {
		return nil
	}
	return m.FlowSpecStep()
}

// The built-in detector reports these confidences for a harmful flood with a clean signature:
// legacyFloodConfidence below cluster level 5, and floodConfidence from level 5 on.
const (
	legacyFloodConfidence = 0.9
	floodConfidence       = 0.85
)

// decimalInCondition matches a decimal number in a CEL condition. The first group captures a
// preceding ">" operator, and the second the number.
var decimalInCondition = regexp.MustCompile(`(>\s*)?(\d*\.\d+)`)

// AboveFloodConfidence returns the policies and safeguards whose confidence threshold is too high
// for a harmful flood from the built-in detector since cluster level 5, which lowered the
// confidence of such a flood. An empty detector name means any fully trusted detector.
func AboveFloodConfidence(s *policy.State, detector string) (refs []inventory.DocumentRef) {
	trust := selection.DetectorTrust(s, detector)
	between := func(threshold float64) bool {
		weighted := threshold > trust*floodConfidence && threshold <= trust*legacyFloodConfidence
		return weighted || (threshold > floodConfidence && threshold <= legacyFloodConfidence)
	}
	for _, candidate := range selection.CompiledPoliciesOf(s).All {
		listens := detector == "" || inventory.Selects(candidate.Sources, detector)
		if listens && slices.ContainsFunc(confidenceThresholds(candidate.Policy), between) {
			refs = append(refs, candidate.Ref())
		}
	}
	floors := s.Safeguards().MinConfidence
	if slices.ContainsFunc([]float64{floors.Discard, floors.Rate, floors.Redirect, floors.RTBH, floors.Mark}, between) {
		refs = append(refs, s.Safeguards().Ref())
	}
	return refs
}

// confidenceThresholds returns the confidence thresholds of p. If its condition mentions a
// confidence, every decimal number in the condition counts as a threshold.
func confidenceThresholds(p *inventory.Policy) []float64 {
	thresholds := []float64{p.MinConfidence, p.TrustHints}
	for _, step := range p.Ladder {
		thresholds = append(thresholds, step.MinConfidence)
	}
	if !strings.Contains(p.When, ".confidence") {
		return thresholds
	}
	for _, match := range decimalInCondition.FindAllStringSubmatch(p.When, -1) {
		threshold, _ := strconv.ParseFloat(match[2], 64) // The pattern matches only valid numbers.
		if match[1] != "" {
			threshold = math.Nextafter(threshold, math.Inf(1))
		}
		thresholds = append(thresholds, threshold)
	}
	return thresholds
}
