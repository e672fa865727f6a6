package detect

import (
	"errors"
	"math"
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestFlowGapsDoNotDistortLearnedRate checks that the detector learns the true packet rate although
// flows are missing for a while or arrive in bursts. Each of two exporters reports 10,000 packets a
// second.
func TestFlowGapsDoNotDistortLearnedRate(t *testing.T) {
	const seconds, perExporter = 300, 10_000
	during := func(from, to int) func(int) bool {
		return func(second int) bool { return second >= from && second < to }
	}
	never := during(0, 0)
	for name, row := range map[string]struct {
		silent    [2]func(second int) bool
		flush     int // seconds between bursts, or 0 for steady export
		hung      func(second int) bool
		restartAt int
	}{
		"no gap":                        {silent: [2]func(int) bool{never, never}},
		"all are silent":                {silent: [2]func(int) bool{during(120, 180), during(120, 180)}},
		"all are silent while learning": {silent: [2]func(int) bool{during(30, 150), during(30, 150)}},
		"one is silent":                 {silent: [2]func(int) bool{never, during(120, 280)}},
		"one is silent after a restart": {silent: [2]func(int) bool{never, during(120, 240)}, restartAt: 120},
		"the collector hangs":           {silent: [2]func(int) bool{never, never}, hung: during(120, 175)},
		"periodic cache flushes":        {silent: [2]func(int) bool{never, never}, flush: 5},
	} {
		w := newSimulation(t, "{}")
		for second := range seconds {
			w.clock = w.clock.Add(time.Second)
			if row.hung != nil && row.hung(second) {
				continue
			}
			if second > 0 && second == row.restartAt {
				file := filepath.Join(t.TempDir(), "baselines")
				before := w.Detector
				w.Detector = newSimulation(t, "{}").Detector
				if err := errors.Join(before.Save(file), w.Load(file)); err != nil {
					t.Fatal(err)
				}
			}
			period := max(row.flush, 1)
			for i, exporter := range []netip.Addr{router, router.Next()} {
				if row.silent[i](second) || second%period != 0 {
					continue
				}
				for port := range uint16(10 * min(period, second+1)) {
					w.Add(w.clock, &decode.Flow{
						Exporter: exporter, Source: netip.MustParseAddr("198.51.100.1"), Destination: host.Addr(), Protocol: 6, TCPFlags: 16,
						SourcePort: 40000 + port, DestinationPort: 443, Packets: 1, Bytes: 100, Rate: perExporter / 10,
					})
				}
			}
			w.Tick(w.clock)
		}
		// Both the customer's meters and its baseline must be within 5 % of the two exporters' sum.
		for what, got := range map[string]float64{"meters": w.customerStates[0].usual.Packets, "baseline": w.zones[0].baselineRate.Packets} {
			// During a long silence of one exporter, the baseline keeps learning from the other, so
			// its rate is the mean of the traffic that was seen.
			diluted := what == "baseline" && !row.silent[0](200) && row.silent[1](200)
			if !diluted && math.Abs(got/(2*perExporter)-1) > 0.05 {
				t.Errorf("%s: %.0f packets a second in the %s, want %d", name, got, what, 2*perExporter)
			}
		}
	}
}

// TestIntermittentExporterDoesNotStopLearning checks that the baseline keeps growing although a
// standby router exports only occasionally and is otherwise silent.
func TestIntermittentExporterDoesNotStopLearning(t *testing.T) {
	const period, burst, seconds = 300, 15, 1500
	w := newSimulation(t, "{}")
	for second := range seconds {
		w.clock = w.clock.Add(time.Second)
		f := decode.Flow{
			Exporter: router, Source: netip.MustParseAddr("198.51.100.1"), Destination: host.Addr(), Protocol: 6, TCPFlags: 16,
			SourcePort: 40000, DestinationPort: 443, Packets: 1, Bytes: 100, Rate: 1000,
		}
		w.Add(w.clock, &f)
		if second%period < burst {
			f.Exporter = router.Next()
			f.Rate = 1
			w.Add(w.clock, &f)
		}
		w.Tick(w.clock)
	}
	if got := w.zones[0].baseline.Seconds; got < seconds-2*period {
		t.Errorf("the baseline covers %.0f of %d seconds, want at least %d", got, seconds, seconds-2*period)
	}
}

// TestBacklogDoesNotAddToCurrentFlows checks that the reported rate stays accurate when a collector
// that was suspended reads the flows that have queued in its socket.
func TestBacklogDoesNotAddToCurrentFlows(t *testing.T) {
	flood := sim.ReflectionFlood()
	for _, gap := range []int{20, 90} {
		w := learnedSimulation(t, "{}")
		before := wantDefended(t, w.play(30, host, flood), host, flood).Result.Excess.Bits
		// The collector is suspended for gap seconds, and then reads the queued flows all at once.
		w.clock = w.clock.Add(time.Duration(gap) * time.Second)
		for range min(gap, typicalActiveTimeout) {
			w.send(host, flood)
		}
		reports := w.play(45, host, flood)
		for _, r := range reports {
			if r.Result.Excess.Bits > 1.3*before {
				t.Errorf("after a gap of %d s: reported %.0f bit/s, want at most 1.3 times the earlier %.0f", gap, r.Result.Excess.Bits, before)
			}
		}
		if after := wantDefended(t, reports, host, flood).Result.Excess.Bits; after < 0.7*before {
			t.Errorf("after a gap of %d s: last report has %.0f bit/s, want at least 0.7 times the earlier %.0f", gap, after, before)
		}
	}
}

// TestCustomerIsMarkedUnseenWhileItsExporterIsSilent checks that a customer becomes Unseen once its
// only exporter counts as silent, and Watched again when its flows arrive from another one.
func TestCustomerIsMarkedUnseenWhileItsExporterIsSilent(t *testing.T) {
	w := learnedSimulation(t, "{}")
	elsewhere := prefix("198.51.100.1/32")
	// From now on all flows come from a second exporter. The first, from which the office's traffic
	// was learned, is silent.
	w.export = func(f *decode.Flow) { f.Exporter = router.Next() }
	office := w.usual
	w.usual = nil
	for _, step := range []struct {
		seconds int
		target  netip.Prefix
		want    MonitoringState
	}{{60, elsewhere, Watched}, {20, elsewhere, Unseen}, {10, host, Watched}} {
		w.play(step.seconds, step.target, office...)
		if got := w.Status().Customers[0].State; got != step.want {
			t.Errorf("after %d s of flows to %s: %s, want %s", step.seconds, step.target, got, step.want)
		}
	}
}

// TestRetiredExporterIsNotAwaited checks that an exporter is no longer expected back after an hour
// of silence.
func TestRetiredExporterIsNotAwaited(t *testing.T) {
	var r exporterTiming
	at := time.Unix(1e9, 0)
	// The exporter sends flows for a minute, and then stops. The constant longestGap is an hour.
	for range 60 {
		at = at.Add(time.Second)
		r.advance(at, 1)
	}
	r.advance(at, longestGap-1)
	if r.isDelivering() || !r.isExpectedBack() {
		t.Errorf("just under an hour of silence: timing = %+v, want not delivering but expected back", r)
	}
	r.advance(at, 1)
	if r.isExpectedBack() {
		t.Errorf("after an hour of silence: timing = %+v, want not expected back", r)
	}
}
