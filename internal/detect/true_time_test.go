package detect

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestDelayedRecordsDoNotDelayTheRuleAgain checks that a spoofed flood of twice the capacity gets its
// rule about as soon after its first records as it would without the exporter's delay.
func TestDelayedRecordsDoNotDelayTheRuleAgain(t *testing.T) {
	flood := sim.Stream{PPS: 300e3, Protocol: 17, To: sim.Values{{7777}}, Size: sim.Values{{700}}}
	secondsToRule := func(delay time.Duration) int {
		w := newSimulation(t, "{}")
		w.export = func(f *decode.Flow) { f.Age = delay }
		wantNoReports(t, w.play(120, host))
		for second := 1; second < 30; second++ {
			for _, r := range w.play(1, host, flood) {
				if len(allMatches(&r.Result)) > 0 {
					return second
				}
			}
		}
		return 30
	}
	prompt := secondsToRule(0)
	if delayed := secondsToRule(15 * time.Second); prompt > 5 || delayed > prompt+1 {
		t.Errorf("the rule came %d s after the first delayed record, and %d s after the first prompt one; want at most 1 s more", delayed, prompt)
	}
}

// TestBatchOfRecordsIsPlacedAtItsTrueTime checks that ten seconds of records that arrive in one tick
// show their true rate.
func TestBatchOfRecordsIsPlacedAtItsTrueTime(t *testing.T) {
	var batch []sample
	for delay := range uint8(10) {
		batch = append(batch, sample{Weight: 1000, Count: 1, Length: 100, span: uint16(delay), exportDelay: delay})
	}
	s := &customerState{anomaly: &anomaly{age: 1, batches: []tickSamples{newTickSamples(batch, batch, 1)}}}
	for lag := range 8 {
		w := s.anomaly.placedWindow(lag, shortWindow, func(b *tickSamples) []sample { return b.inbound })
		if got := rateOfWindow(w).Packets; got < 999 || got > 1001 {
			t.Errorf("rate %d s ago = %.0f packets/s, want 1000", lag, got)
		}
	}
}
