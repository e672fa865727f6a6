package api

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// enforceObserveMode returns the signals with the field Drill set on those whose targets are in
// observe mode, so that they start no mitigation. A collector with the current inventory would have
// sent them that way. It updates the argument facts to match.
//
// The mode is a setting of the built-in detector, so other detectors' signals are unchanged. The
// input slice is not modified, and a follower forwards the original signals.
func (s *signalService) enforceObserveMode(detector string, signals []attack.Signal, facts []incident.Facts) []attack.Signal {
	if !s.deps.Collectors.HasDetector(detector) {
		return signals
	}
	state := s.ctrl.State()
	signals = slices.Clone(signals)
	observed := func(target netip.Prefix) bool {
		return detectionMode(state, detector, target) == inventory.DetectionObserve
	}
	for i := range signals {
		signal := &signals[i]
		if !signal.Drill && signal.Kind != attack.SignalEnd && slices.ContainsFunc(signal.Targets, observed) {
			signal.Drill = true
			facts[i].ObserveMode = true
		}
	}
	return signals
}

// detectionMode returns the detection mode of the target's customer, or else that of the detector.
// It returns "" if neither has a mode.
func detectionMode(state *policy.State, detector string, target netip.Prefix) inventory.DetectionMode {
	mode := state.DetectorMode(detector)
	_, customer, ok := state.Owner(target)
	if link, onLink := linkContaining(state, target); onLink {
		customer, ok = state.Customer(inventory.CustomerID(link.Name))
	}
	if ok {
		mode = cmp.Or(state.CustomerMode(customer), mode)
	}
	return mode
}
