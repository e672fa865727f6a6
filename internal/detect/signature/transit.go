package signature

import (
	"slices"

	"github.com/tidegate/tidegate/internal/congestion"
)

// A transit circuit is a bottleneck like a line, with one difference: flows are sampled behind it. They never show more than it carries,
// so the margins above the capacity prove nothing there. The overload is measured instead, by the counters of the circuit.

// victimShare is the part of the largest excess from which a customer counts as a victim too, and not as a bystander.
const victimShare = 0.25

// TransitVictims attributes the load of a full transit circuit. Excess is the new traffic of each customer; the result says which of
// them fill the circuit. None does if they are too small for that together. Rise is by how much its load has grown, or 0 if that is
// unknown. All rates are bits per second on the wire.
func TransitVictims(capacity, rise float64, excess []float64) []bool {
	victims := make([]bool, len(excess))
	if len(excess) == 0 {
		return victims
	}
	least := victimShare * min(slices.Max(excess), capacity) // a larger excess comes by other paths
	total := 0.0
	for i, bits := range excess {
		if bits >= least {
			victims[i] = true
			total += bits
		}
	}
	if total < max(floodShare*capacity, rise/2) {
		clear(victims)
	}
	return victims
}

// harmsTransit reports whether new traffic that burdens a full transit circuit needs a rule. Connections share a full circuit with
// others, so they get one only if very many of them make the usual traffic collapse.
func harmsTransit(t *traits, health Health) bool {
	switch {
	case t.senders == Flowless || (t.suspect && t.strange()):
		return true
	case t.senders == FewNetworks:
		return t.strange() && health == Collapsed
	case t.strange():
		return health != Healthy && health != Rising
	}
	return health == Collapsed
}

// strange reports whether traffic is unlike every known service, consists of no TCP or QUIC connections, and was not asked for.
func (t *traits) strange() bool {
	expected := t.familiar || t.requested
	return t.novel && !expected && !t.connections
}

// mayBeLegitimate reports whether limited traffic could be a crowd or a transfer, whose target must not be blackholed.
func (d *derivation) mayBeLegitimate(t *traits) bool {
	beyondAnyCrowd := d.Line.Utilization(t.provenExcess()) > congestion.UnconfirmedMargin
	bots := t.strange() && t.senders == ManyNetworks && d.Health == Collapsed
	attackLike := t.senders == Flowless || t.suspect
	return !attackLike && !beyondAnyCrowd && !bots
}

// fullTransit returns the name of the upstream whose circuit the targets' new traffic fills; empty if there is none.
func (d *derivation) fullTransit() string {
	for _, l := range d.Circuits {
		if l.Full {
			return l.Transit
		}
	}
	return ""
}
