package detect

import (
	"fmt"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// loseFlows makes a share of the flows unusable, as if they had not arrived.
func (l *closedLoop) loseFlows(share float64) {
	l.export = func(f *decode.Flow) {
		if l.random.Float64() < share {
			f.Rate = 0
		}
	}
}

// TestMissingFlowRecordsCauseNoRule checks that lost or delayed flow records during a harmless
// surge are not mistaken for a drop that congestion has caused.
func TestMissingFlowRecordsCauseNoRule(t *testing.T) {
	queries := sim.Stream{PPS: 100e3, Protocol: 17, To: sim.Values{{53}}, Size: sim.Values{{600}}}
	// After tt.after seconds of the surge, the share tt.lost of the flows is missing for
	// tt.seconds, or the collector stands still for tt.frozen. The surge of 480 Mbps fits the line.
	for name, tt := range map[string]struct {
		after, seconds int
		lost           float64
		frozen         time.Duration
	}{
		"the exporter stalls briefly":    {after: 20, seconds: 3, lost: 1},
		"it stalls for long":             {after: 20, seconds: 25, lost: 1},
		"it stalls as the traffic rises": {after: 3, seconds: 9, lost: 1},
		"most datagrams are lost":        {after: 20, seconds: 40, lost: 0.65},
		"the collector freezes":          {after: 3, frozen: 8 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			l := newClosedLoop(t, 1e9)
			l.run(tt.after, queries)
			l.clock = l.clock.Add(tt.frozen)
			l.loseFlows(tt.lost)
			l.run(tt.seconds, queries)
			l.loseFlows(0)
			l.run(30, queries)
			wantNoReports(t, l.history)
		})
	}
}

// TestFloodIsMitigatedDespiteEarlyFlowExportStall checks that a flood on a line with an overstated
// capacity is still mitigated if its flows are missing for a few seconds just after it begins.
func TestFloodIsMitigatedDespiteEarlyFlowExportStall(t *testing.T) {
	for _, seconds := range []int{2, 9} {
		t.Run(fmt.Sprint(seconds), func(t *testing.T) {
			l := newClosedLoop(t, 10e9)
			flood := espTunnels(400e3)
			l.run(1, flood)
			l.loseFlows(1)
			l.run(seconds, flood)
			l.loseFlows(0)
			l.run(20, flood)
			if l.load > 1.02 {
				t.Errorf("load = %.2f, want at most 1.02; rule changes: %+v", l.load, l.history)
			}
		})
	}
}

// TestReportedDatagramLossCausesNoRule checks that a harmless surge gets no rule while the flows
// are marked as lossy and three quarters of them are missing.
func TestReportedDatagramLossCausesNoRule(t *testing.T) {
	l := newClosedLoop(t, 1e9)
	l.export = func(f *decode.Flow) {
		f.Lossy = true
		if l.random.Float64() < 0.75 {
			f.Rate = 0
		}
	}
	l.run(40, sim.Stream{PPS: 120e3, Protocol: 17, To: sim.Values{{53}}, Size: sim.Values{{600}}})
	wantNoReports(t, l.history)
}

// TestBacklogAfterFreezeDoesNotInflateRates checks that the flows that queued while the collector
// was frozen neither cause a rule nor inflate a reported rate. They arrive all at once, before or
// after the first tick.
func TestBacklogAfterFreezeDoesNotInflateRates(t *testing.T) {
	queries := sim.Stream{PPS: 100e3, Protocol: 17, To: sim.Values{{53}}, Size: sim.Values{{600}}}
	for _, frozen := range []int{2, 3, 5, 9, 40, 100} {
		for _, tickFirst := range []bool{true, false} {
			t.Run(fmt.Sprint(frozen, tickFirst), func(t *testing.T) {
				freeze := func(l *closedLoop, event sim.Stream) {
					l.run(5, event)
					l.clock = l.clock.Add(time.Duration(frozen) * time.Second)
					if tickFirst {
						l.Tick(l.clock)
					}
					for range frozen {
						l.send(host, downloads(), visitors(), event)
					}
				}
				// Three freezes during a surge that fits the line must cause no rule.
				l := newClosedLoop(t, 1e9)
				for range 3 {
					freeze(l, queries)
					l.run(15, queries)
				}
				wantNoReports(t, l.history)

				// A freeze during a flood must not inflate its reported rate.
				flood := ackFlood(700)
				freeze(l, flood)
				reports := l.play(15, host, flood)
				if len(reports) == 0 {
					t.Error("got no report of the flood, want one")
				}
				for _, r := range reports {
					if r.Result.Excess.Packets > 1.3*flood.PPS {
						t.Errorf("a flood of %.0f packets a second is reported with %.0f, want at most 1.3 times its rate", flood.PPS, r.Result.Excess.Packets)
					}
				}
			})
		}
	}
}
