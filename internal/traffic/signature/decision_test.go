package signature

import (
	"math"
	"testing"
)

// The numbers in this file pin the detection thresholds.

// TestIsHarmfulThresholds checks, for each kind of senders and state of the baseline traffic, the
// multiple of the line's capacity above which isHarmful returns true.
func TestIsHarmfulThresholds(t *testing.T) {
	for name, tt := range map[string]struct {
		who    Senders
		health Health
		novel  bool
		margin float64
	}{
		"spoofed packets":                   {Flowless, Healthy, false, 1},
		"a crowd that impairs the baseline": {ManyNetworks, Impaired, false, 1.1},
		"a sudden crowd of a new kind":      {ManyNetworks, Pending, true, 1.1},
		"a crowd that is gathering":         {ManyNetworks, Rising, true, 2.6},
		"a sudden imitation":                {ManyNetworks, Pending, false, 1.4},
		"a crowd beside a healthy baseline": {ManyNetworks, Healthy, true, 2.6},
		"a known service's crowd":           {ManyNetworks, Unmeasured, false, 2.6},
		"few senders that starve others":    {FewNetworks, Collapsed, false, 1.4},
		"few new senders, no evidence":      {FewNetworks, Unmeasured, true, 1.4},
		"transfers that slow others":        {FewNetworks, Impaired, true, 2.6},
		"transfers that have just begun":    {FewNetworks, Pending, true, 2.6},
	} {
		for _, load := range []float64{tt.margin - 0.01, tt.margin + 0.01} {
			got := isHarmful(tt.who, bottleneckLoad{offered: load, proven: load, demand: load, health: tt.health, novel: tt.novel})
			if got != (load > tt.margin) {
				t.Errorf("%s: isHarmful at %.2f times the capacity = %t, want %t", name, load, got, load > tt.margin)
			}
		}
	}
	if isHarmful(Flowless, bottleneckLoad{offered: 1, demand: 0.89, health: Impaired}) || !isHarmful(Flowless, bottleneckLoad{offered: 1, demand: 0.91, health: Impaired}) {
		t.Error("isHarmful(Flowless) with an impaired baseline has the wrong threshold, want false at demand 0.89 and true at 0.91")
	}
	if isHarmful(Flowless, bottleneckLoad{offered: 0.89, demand: 1.2}) || !isHarmful(Flowless, bottleneckLoad{offered: 0.91, demand: 1.2}) {
		t.Error("isHarmful(Flowless) with demand 1.2 has the wrong threshold, want false at offered load 0.89 and true at 0.91")
	}
}

// TestDiscardNeedsProvenHarmAndNoRecurringFlows checks that actionFor chooses a discard only for
// traffic that has no recurring flows, is proven to be harmful, and is not needed by any
// connection. Other harmful traffic is rate-limited.
func TestDiscardNeedsProvenHarmAndNoRecurringFlows(t *testing.T) {
	for name, tt := range map[string]struct{ got, want action }{
		"a spoofed flood":                      {actionFor(provenHarm, Flowless, true), actionDiscard},
		"connections need the matched packets": {actionFor(provenHarm, Flowless, false), actionLimit},
		"an assumed capacity":                  {actionFor(assumedHarm, Flowless, true), actionLimit},
		"bots or a crowd":                      {actionFor(provenHarm, ManyNetworks, true), actionLimit},
		"a few senders":                        {actionFor(provenHarm, FewNetworks, true), actionLimit},
		"the line has room":                    {actionFor(harmless, Flowless, true), actionNone},
	} {
		if tt.got != tt.want {
			t.Errorf("%s: actionFor() = %d, want %d", name, tt.got, tt.want)
		}
	}
}

// TestBoundsAndCapacitiesMatchDocumentation pins example values, to within 0.5 %, of confidence
// bounds, line utilization, rate limits and assumed capacities.
func TestBoundsAndCapacitiesMatchDocumentation(t *testing.T) {
	gigabit := Bottleneck{Capacity: Rate{Bits: 1e9}}
	large := Bottleneck{Capacity: Rate{Bits: 100e9}}
	busy := Bottleneck{Usual: Rate{Bits: 2e9, Packets: 2e5}}
	var quiet Bottleneck
	// A frame takes 38 bytes more on the wire than its IP packet, so a 60-byte packet takes 98.
	for name, tt := range map[string]struct{ got, want float64 }{
		"lower bound from 100 samples":   {LowerBound(1000, 1000*1000/100), 520},
		"lower bound from 2,000 samples": {LowerBound(1000, 1000*1000/2000), 880},
		"the shortest frames":            {gigabit.Utilization(Rate{1488095 * 8 * 29, 1488095}), 1},
		"the longest frames":             {gigabit.Utilization(Rate{81274 * 8 * 1500, 81274}), 1},
		"a limit on small packets":       {gigabit.FreeCapacity(Rate{Bits: 4e8}, Rate{8 * 60, 1}), 550e6 * 60 / 98},
		"the smallest limit":             {gigabit.FreeCapacity(Rate{Bits: 2e9}, Rate{8 * 1500, 1}), 19.5e6},
		"assumed bits":                   {quiet.WithAssumedCapacity().Capacity.Bits, 1e9},
		"assumed packets":                {quiet.WithAssumedCapacity().Capacity.Packets, 500e3},
		"assumed bits, busy":             {busy.WithAssumedCapacity().Capacity.Bits, 4 * 2.06e9},
		"assumed packets, busy":          {busy.WithAssumedCapacity().Capacity.Packets, 800e3},
		"assumed packets, 100 Gbps":      {large.WithAssumedCapacity().Capacity.Packets, 8.9e6},
	} {
		if math.Abs(tt.got/tt.want-1) > 0.005 {
			t.Errorf("%s: got %g, want %g", name, tt.got, tt.want)
		}
	}
}
