package detect

import (
	"testing"

	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/line/congestion"
)

// TestAbsurdDiscardCounterCausesNoRule checks that a surge that fits the line gets no rule and
// leaves no measured capacity if the port claims 22 discards for each packet, whether it has always
// done so or begins with the surge.
func TestAbsurdDiscardCounterCausesNoRule(t *testing.T) {
	const surgeBegins = 40
	// The surge has 480 Mbps, beside 300 Mbps of baseline traffic on a line of 1 Gbps.
	for _, absurdFrom := range []int{0, surgeBegins + 10} {
		l := newClosedLoop(t, 1e9)
		for second := range surgeBegins + 60 {
			var event []sim.Stream
			if second >= surgeBegins {
				event = append(event, espTunnels(60e3))
			}
			l.run(1, event...)
			reading := congestion.Reading{Load: l.load * 1e9, Counted: true}
			if second >= absurdFrom {
				reading.Discards = 22.0 / 23
			}
			if second%10 == 0 {
				l.AddPortReading("office", l.clock, reading)
			}
		}
		if measured := l.customerStates[0].measuredCapacity; len(l.history) > 0 || measured.Bits > 0 {
			t.Errorf("absurd from second %d: measured capacity %v and rule changes %+v, want neither", absurdFrom, measured, l.history)
		}
	}
}
