package decide

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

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
	trust := detectorTrust(s, detector)
	between := func(threshold float64) bool {
		weighted := threshold > trust*floodConfidence && threshold <= trust*legacyFloodConfidence
		return weighted || (threshold > floodConfidence && threshold <= legacyFloodConfidence)
	}
	for _, candidate := range compiledPoliciesOf(s).all {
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
