package detect

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// sendFor passes a fraction of a second of the stream to the detector, and returns the reports of
// the early analyses after that time. It does not advance the clock.
func (w *simulation) sendFor(period time.Duration, target netip.Prefix, s sim.Stream) []AttackUpdate {
	s.PPS *= period.Seconds()
	w.send(target, s)
	return w.AnalyzeEvidence(w.clock.Add(period))
}

// TestUnwantedFloodIsReportedBeforeTheTick checks that a reflection attack gets its signatures from
// a third of a second of samples, and that the ticks continue the same attack with its true rate.
func TestUnwantedFloodIsReportedBeforeTheTick(t *testing.T) {
	w := learnedSimulation(t, "{}")
	flood := sim.ReflectionFlood()
	first := wantDefended(t, w.sendFor(time.Second/3, host, flood), host, flood)
	if len(w.inbox.suspects.wake) == 0 {
		t.Error("the samples did not wake Run")
	}
	if first.RenewOnly {
		t.Error("the first report only renews a mitigation, want it to start one")
	}
	later := w.play(15, host, flood)
	for _, r := range later {
		if r.ID != first.ID {
			t.Errorf("a tick reported %s, want only %s", r.ID, first.ID)
		}
	}
	if r := wantDefended(t, later, host, flood); r.Result.Excess.Bits < 1.5e9 {
		t.Errorf("reported excess = %.3g bit/s, want about 2.6e9", r.Result.Excess.Bits)
	}
}

// TestEarlyAnalysisUsesSamplesOfLastTick checks that a tick in the first moments of a flood does not
// restart the count of its samples.
func TestEarlyAnalysisUsesSamplesOfLastTick(t *testing.T) {
	w := learnedSimulation(t, "{}")
	flood := sim.ReflectionFlood()
	// The detector gets 30 of the 40 samples that it needs, before the tick and again after it.
	sendSome := func() {
		for range 30 {
			r := flood.RandomPacket(w.random, host, 2000)
			r.SourcePort = 19
			r.Fragment = 0
			w.Add(w.clock, flowOf(r))
		}
	}
	sendSome()
	wantNoReports(t, w.AnalyzeEvidence(w.clock))
	wantNoReports(t, w.play(1, host))
	sendSome()
	wantDefended(t, w.AnalyzeEvidence(w.clock.Add(time.Second/10)), host)
}

// TestEarlyAnalysisKeepsSafeguards checks the cases in which half a second of amplifier responses
// must not start an attack.
func TestEarlyAnalysisKeepsSafeguards(t *testing.T) {
	fromChargen, err := flowspec.ParseMatch("ipv4 proto udp sport 19")
	if err != nil {
		t.Fatal(err)
	}
	var everywhere string
	for first := range 256 {
		everywhere += fmt.Sprintf("%d.0.0.0/8, ", first)
	}
	reconfigure := func(w *simulation, change func(*Customer)) {
		c := customers[0]
		change(&c)
		w.SetCustomers([]Customer{c})
	}
	for name, tt := range map[string]struct {
		config  string
		prepare func(*simulation)
		want    int
	}{
		"control":             {want: 1},
		"trusted sources":     {config: "trusted: [" + everywhere + "]"},
		"below the threshold": {config: "{min_rate: 9Gbps, min_packets: 2Mpps}"},
		"learning":            {config: "learn: 10m"},
		"declared service": {prepare: func(w *simulation) {
			reconfigure(w, func(c *Customer) { c.Services = []flowspec.Match{fromChargen} })
		}},
		"exception": {prepare: func(w *simulation) {
			matches := []flowspec.Match{fromChargen}
			x := Exception{ID: "X1", Targets: []netip.Prefix{host}, Matches: matches, Specific: matches, Expires: w.clock.Add(time.Hour)}
			reconfigure(w, func(c *Customer) { c.Exceptions = []Exception{x} })
		}},
		"one sampled request": {prepare: func(w *simulation) {
			w.Add(w.clock, &decode.Flow{
				Exporter: router, Source: host.Addr(), Destination: netip.MustParseAddr("198.51.100.7"), Protocol: 17,
				SourcePort: 40000, DestinationPort: 19, Packets: 1, Bytes: 60, Rate: 2000,
			})
		}},
		"delayed records":   {prepare: func(w *simulation) { w.export = func(f *decode.Flow) { f.Age = time.Minute } }},
		"stalled collector": {prepare: func(w *simulation) { w.clock = w.clock.Add(5 * time.Second) }},
		"another shard reports": {prepare: func(w *simulation) {
			w.SuppressNewAttacks([]string{"office"})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			if tt.config == "" {
				tt.config = "{}"
			}
			w := learnedSimulation(t, tt.config)
			if tt.prepare != nil {
				tt.prepare(w)
			}
			if got := w.sendFor(time.Second/2, host, sim.ReflectionFlood()); len(got) != tt.want {
				t.Errorf("got %d reports, want %d: %+v", len(got), tt.want, got)
			}
		})
	}
}

// TestEarlyAnalysisLeavesOtherTrafficToTheTick checks that neither a transfer nor carpet bombing is
// reported between ticks, and that the attempt leaves no anomaly behind.
func TestEarlyAnalysisLeavesOtherTrafficToTheTick(t *testing.T) {
	w := learnedSimulation(t, "{}")
	backup := sim.Stream{PPS: 500e3, Protocol: 6, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Sources: 1, Flows: 1}
	wantNoReports(t, w.sendFor(time.Second/2, host, backup))
	wantNoReports(t, w.sendFor(time.Second/2, prefix("10.1.2.0/24"), sim.ReflectionFlood()))
	if w.earlyAnalyses != 1 || w.customerStates[0].anomaly != nil {
		t.Errorf("early analyses = %d, anomaly = %v; want one analysis and no anomaly", w.earlyAnalyses, w.customerStates[0].anomaly)
	}
}

// TestTrickleOfSuspectSamplesDoesNotPreventEarlyAnalysis checks that a network is analyzed early
// again once its suspect samples have subsided, even if they never stop.
func TestTrickleOfSuspectSamplesDoesNotPreventEarlyAnalysis(t *testing.T) {
	w := learnedSimulation(t, "{}")
	trickle := sim.ReflectionFlood()
	w.inbox.suspects.networks[decode.NetworkID(new(host.Addr().As16()))] = &suspectNetwork{analyzed: true}
	for range 3 {
		w.Add(w.clock, flowOf(trickle.RandomPacket(w.random, host, 2000)))
		wantNoReports(t, w.play(1, host))
	}
	wantDefended(t, w.sendFor(time.Second/3, host, sim.ReflectionFlood()), host)
}

// TestSuspectShortcutAgreesWithFullCheck compares isSuspect with signature.IsSuspectPacket.
func TestSuspectShortcutAgreesWithFullCheck(t *testing.T) {
	to := host.Addr().As16()
	for port := range 1 << 16 {
		for _, protocol := range []uint8{1, 6, 17} {
			x := sample{Src: to, Dst: to, Weight: 1, Count: 1, Protocol: protocol, SrcPort: uint16(port), DstPort: 8 << 8, Length: 1500, TCPFlags: uint8(port)}
			if full := x.toSignatureSample(); x.isSuspect() != signature.IsSuspectPacket(&full) {
				t.Fatalf("isSuspect(%+v) = %v, want the opposite", x, x.isSuspect())
			}
		}
	}
}
