package rollout

import (
	"log/slog"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Advice returns advice about the policies and customers whose settings limit the benefit of the
// built-in detector. detectors lists the names of the detectors that have collectors.
func Advice(s *policy.State, detectors []string) []*pb.Advice {
	return append(policyAdvice(s, detectors), capacityAdvice(s, func(string) bool { return true })...)
}

// LogAdvice logs the advice that tidegate cluster finalize prints. It is for a raise of the cluster
// level that no operator has requested, and that precedes the first report of any collector.
func LogAdvice(log *slog.Logger, s *policy.State) {
	for _, a := range Advice(s, nil) {
		log.Warn("review the documents after the upgrade", "kind", a.GetKind(), "advice", a.GetText())
	}
}

// OutdatedDefaults lists the stored default policies that escalate to a discard without approval.
// Today's defaults end with a rate limit, but an upgrade does not change stored documents. An
// operator who wants such a step gives the policy a name of their own.
func OutdatedDefaults(s *policy.State) []*pb.Advice {
	discardsAutomatically := func(step inventory.Step) bool {
		return step.After > 0 && step.Action.Kind == attack.Discard && step.Mode != inventory.ModeApprove
	}
	var names []string
	for _, p := range allPolicies(s) {
		acts := p.Mode != inventory.ModeObserve
		if acts && strings.HasPrefix(p.Name, "default-") && slices.ContainsFunc(p.Ladder, discardsAutomatically) {
			names = append(names, p.Name)
		}
	}
	return collectorhealth.NewAdvice("default_policy_discards", names,
		"Policies that escalate to a discard, which can cut off a customer's DNS or VPN: %s. "+
			"Apply them again from tidegate policy defaults, or rename those that you want to keep.")
}

// UnboundDetectors returns advice if observe mode is set but applies only to the built-in detector,
// as it did before an upgrade.
func UnboundDetectors(s *policy.State) []*pb.Advice {
	if s.ModesBindAllDetectors() || !s.ObservesOtherDetectors() {
		return nil
	}
	const text = "Observe mode applies only to the built-in detector, as before the upgrade, so other detectors still start rules. " +
		"To apply it to them too, run tidegate detector observe --all or live --all after tidegate cluster finalize."
	return []*pb.Advice{{Kind: "observe_built_in_only", Text: text}}
}

// IsOnTrial reports whether a detector without collectors is in observe mode by its own document.
// Neither a command nor a customer's mode overrides that.
func IsOnTrial(s *policy.State, collectors *collectorhealth.Registry, detector string) bool {
	return s.ModesBindAllDetectors() && s.IsOnTrial(detector) && !collectors.HasDetector(detector)
}

// DetectorsOnTrial returns advice that lists the detectors for which IsOnTrial is true.
func DetectorsOnTrial(s *policy.State, collectors *collectorhealth.Registry) []*pb.Advice {
	var names []string
	for d := range s.Documents(inventory.KindDetector) {
		if name := d.Ref().Name; IsOnTrial(s, collectors, name) {
			names = append(names, name)
		}
	}
	return collectorhealth.NewAdvice("detector_on_trial", names,
		"Detectors that stay in observe mode: %s. To take one live, remove detection.mode from its Detector document.")
}

// capacityAdvice lists the selected customers that have neither a capacity nor ports in their
// document.
func capacityAdvice(s *policy.State, selected func(customer string) bool) []*pb.Advice {
	var names []string
	for c := range s.Customers() {
		stated := c.Capacity > 0 || c.Circuit.Capacity > 0 || len(c.Ports) > 0
		if !stated && selected(string(c.ID)) {
			names = append(names, string(c.ID))
		}
	}
	return collectorhealth.NewAdvice("no_capacity", names, "Customers without a capacity (%[2]d): %[1]s. "+
		"The detector has to guess when their lines are overloaded. Add capacity to their documents or to the imported table.", len(names))
}

func policyAdvice(s *policy.State, detectors []string) []*pb.Advice {
	return append(proposalAdvice(s), confidenceAdvice(s, detectors)...)
}

// proposalAdvice advises adding a policy that accepts the detector's proposals ("require:
// proposal") if there is none. The advice names the policies that are not in observe mode.
func proposalAdvice(s *policy.State) []*pb.Advice {
	var names []string
	for _, p := range allPolicies(s) {
		if p.Require == inventory.RequireProposal {
			return nil
		}
		if p.Mode != inventory.ModeObserve {
			names = append(names, p.Name)
		}
	}
	return collectorhealth.NewAdvice("no_proposal_policy", names,
		"None of the policies (%s) has require: proposal, so a flood that resembles legitimate traffic may get no rule. "+
			"Apply default-proposal from tidegate policy defaults.")
}

// These are the confidences that the built-in detector reports. The first applies to unwanted
// traffic, and the second to other harmful floods that have a clean signature (one that spares the
// legitimate traffic).
const (
	unwantedConfidence = 0.95
	floodConfidence    = 0.85
)

// confidenceAdvice lists the policies and safeguards whose confidence threshold is above the
// confidence that a detector reports for harmful floods.
func confidenceAdvice(s *policy.State, detectors []string) (out []*pb.Advice) {
	if len(detectors) == 0 {
		// No collector has reported yet, so assume one fully trusted detector.
		detectors = []string{""}
	}
	for _, detector := range detectors {
		trust := 1.0
		if document, ok := s.Detector(detector); ok {
			trust = document.Trust
		}
		flood := trust * floodConfidence
		var legacy, high []string
		for _, ref := range decide.AboveFloodConfidence(s, detector) {
			switch {
			case s.HasLegacyConfidence(ref):
				legacy = append(legacy, ref.String())
			case thresholdPreventsStart(s, ref, flood):
				high = append(high, ref.String())
			}
		}
		advice := collectorhealth.NewAdvice("legacy_confidence", legacy,
			"These documents use the confidence values of an earlier version: %s. For compatibility, harmful floods are still reported "+
				"to all policies with confidence 0.9. Lower the threshold to accept %.4g, the current confidence of such floods.", flood)
		if len(legacy) == 0 {
			advice = collectorhealth.NewAdvice("high_confidence", high,
				"The confidence threshold of %s is above the confidence of harmful floods (%.4g). "+
					"Lower it to mitigate them, or set it to %.4g to select only unwanted traffic.", flood, trust*unwantedConfidence)
		}
		out = append(out, advice...)
	}
	return out
}

// thresholdPreventsStart reports whether a document's confidence threshold prevents a signal with
// the given confidence from starting a mitigation. A high threshold for a later escalation step,
// such as a blackhole, is normal and needs no advice.
func thresholdPreventsStart(s *policy.State, ref inventory.DocumentRef, confidence float64) bool {
	if ref.Kind == inventory.KindSafeguards {
		floors := s.Safeguards().MinConfidence
		return max(floors.Discard, floors.Rate) > confidence
	}
	p, _ := s.Policy(ref.Name)
	inStep := slices.ContainsFunc(p.Ladder, func(step inventory.Step) bool { return step.MinConfidence > confidence })
	inCondition := !inStep && p.TrustHints <= confidence // The threshold must then be in the policy's condition.
	return max(p.MinConfidence, p.First().MinConfidence) > confidence || inCondition
}
