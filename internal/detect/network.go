package detect

import (
	"net/netip"
	"time"

	"github.com/gaissmai/bart"
)

// networkState is the part of a Detector's state that the analyses of all customers read. It does
// not change while analyses run, and none of its methods modifies it.
type networkState struct {
	settings Settings
	cluster  clusterLimits
	shared   sharedServices

	now             time.Time
	exporterTimings []exporterTiming // indexed by exporter number
	// observedSeconds is the total time during which flows have arrived. It is the clock for
	// learning, and stops while no exporter delivers flows.
	observedSeconds float64

	customerStates []*customerState
	allocations    *bart.Table[*allocation]
	zonesByPrefix  map[netip.Prefix]*zone
	transits       []*transit

	// aggregates holds the allocations of the pseudo-customer Unassigned. The field assigned holds
	// the official and protected prefixes of all shards, and is nil before the first inventory.
	aggregates *bart.Table[*allocation]
	assigned   *bart.Lite
}

// isLearned reports whether an allocation has been monitored for at least the learning time.
func (n *networkState) isLearned(a *allocation) bool {
	return n.observedSeconds-a.since >= n.settings.Learn.Seconds()
}

// isBaselineTooShort reports whether a baseline covers too little time to show a customer's
// services.
func (n *networkState) isBaselineTooShort(baseline sampleWindow) bool {
	return baseline.Seconds < minBaselineShare*n.settings.Learn.Seconds()
}
