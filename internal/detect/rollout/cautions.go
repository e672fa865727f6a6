package rollout

import (
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// ApplyWarnings returns warnings for an apply request: how it changes detection modes, which of its
// detection settings have no effect, and which new prefixes a provider's filter may reject. s is
// the state before the apply.
func ApplyWarnings(s *policy.State, collectors *collectorhealth.Registry, applied []inventory.Document, removed []inventory.DocumentRef) (out []string) {
	var ignored, dropped []string
	changed := map[inventory.DetectionMode][]string{}
	detectors := collectors.Detectors()
	overridingMode := func(ref inventory.DocumentRef) inventory.DetectionMode {
		if ref.Kind == inventory.KindDetector && IsOnTrial(s, collectors, ref.Name) {
			return ""
		}
		return s.StoredMode(ref)
	}
	losesMode := func(ref inventory.DocumentRef) bool {
		old, _ := s.Document(ref)
		return inventory.DetectionOf(old).Mode != "" && overridingMode(ref) == ""
	}
	for _, d := range applied {
		ref := d.Ref()
		mode := inventory.DetectionOf(d).Mode
		stored := overridingMode(ref)
		switch {
		case mode == "" && losesMode(ref):
			dropped = append(dropped, ref.String())
		case mode == "" || mode == stored:
		case s.StatesNewMode(d):
			changed[mode] = append(changed[mode], ref.String())
		case stored != "":
			ignored = append(ignored, ref.String())
		}
	}
	for _, ref := range removed {
		if ref.Kind == inventory.KindDetector && losesMode(ref) {
			dropped = append(dropped, ref.String())
		}
	}
	all := slices.Concat(
		collectorhealth.NewAdvice("", changed[inventory.DetectionMitigate], "The detection mode of %s becomes mitigate (live)."),
		collectorhealth.NewAdvice("", changed[inventory.DetectionObserve], "The detection mode of %s becomes observe."),
		collectorhealth.NewAdvice("", dropped, "This removes detection.mode from %s, which may start or stop automatic mitigation. See tidegate detector status."),
		collectorhealth.NewAdvice("", ignored,
			"The detection.mode of %s has no effect: a later tidegate detector live or observe command has overridden it."),
		collectorhealth.NewAdvice("", customersKeepingMode(s, applied, detectors),
			"These customers keep the mode set by an earlier tidegate detector live or observe command: %s. See tidegate detector trial."),
		collectorhealth.UnusedSettingsAdvice(applied, detectors),
		collectors.OverrideWarnings(customersSetToMitigate(s, applied, detectors)),
	)
	for _, advice := range all {
		out = append(out, strings.TrimSuffix(advice.GetText(), ".")) // clients add the full stop
	}
	return append(out, providerFilterWarnings(s, applied)...)
}

// customersKeepingMode returns the IDs of the customers that keep a detection mode set by an
// earlier command, although the operator may not expect that. Either the mode differs from a new
// mode in a Detector document, or the customer was deleted and is being added again.
func customersKeepingMode(s *policy.State, documents []inventory.Document, detectors []string) (ids []string) {
	for _, d := range documents {
		ref := d.Ref()
		_, exists := s.Document(ref)
		isNewMode := s.StatesNewMode(d)
		isNewCustomer := ref.Kind == inventory.KindCustomer && !exists
		switch {
		case isNewCustomer && !isNewMode && s.StoredMode(ref) != "":
			ids = append(ids, ref.Name)
		case ref.Kind == inventory.KindDetector && isNewMode && slices.Contains(detectors, ref.Name):
			for c := range s.Customers() {
				stored := s.StoredMode(c.Ref())
				network := inventory.DetectionOf(d).Mode
				if stored != "" && stored != network && !s.EndsOverride(c, d) {
					ids = append(ids, string(c.ID))
				}
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// customersSetToMitigate returns the IDs of the customers whose detection mode the documents set to
// "mitigate". A customer's own document can do so, and a Detector document does so for all
// customers that have no mode of their own.
func customersSetToMitigate(s *policy.State, documents []inventory.Document, detectors []string) (ids []string) {
	for _, d := range documents {
		switch {
		case inventory.DetectionOf(d).Mode != inventory.DetectionMitigate:
		case d.Ref().Kind == inventory.KindCustomer:
			ids = append(ids, d.Ref().Name)
		case slices.Contains(detectors, d.Ref().Name):
			for c := range s.Customers() {
				if s.CustomerMode(c) == "" {
					ids = append(ids, string(c.ID))
				}
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
