package detect

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// The office receives sim.OfficeTraffic, about 70 Mbps, at host. Its line has 800 Mbps.
var (
	prefix    = netip.MustParsePrefix
	host      = prefix("10.1.2.9/32")
	router    = netip.MustParseAddr("192.0.2.1")
	customers = []Customer{{ID: "office", Prefixes: []netip.Prefix{prefix("10.1.0.0/20"), prefix("2001:db8::/48")}, Capacity: 8e8}}
)

func flowOf(r signature.Record) *decode.Flow {
	return &decode.Flow{
		Exporter: router, Source: r.Source, Destination: r.Destination, Protocol: r.Protocol, TCPFlags: r.TCPFlags, SourcePort: r.SourcePort,
		DestinationPort: r.DestinationPort, Fragment: r.Fragment, FragmentKnown: true, Packets: r.Packets, Bytes: r.Bytes, Rate: r.Rate,
	}
}

// simulation is a detector with a simulated clock and exporter, and a cluster that accepts every
// report.
type simulation struct {
	*Detector
	clock  time.Time
	random *rand.Rand
	output bytes.Buffer
	usual  []sim.Stream
	export func(*decode.Flow)

	// onReport, if not nil, is called for each report in play.
	onReport func(AttackUpdate)
}

// newSimulation returns a simulation of the customer "office" that has seen no flows yet. The
// argument config is the text of the detector's config file, so "{}" selects the defaults.
func newSimulation(t *testing.T, config string) *simulation {
	t.Helper()
	settings, err := ParseSettings("detect.yaml", []byte(config))
	if err != nil {
		t.Fatal(err)
	}
	w := &simulation{clock: time.Unix(1e9, 0), random: rand.New(rand.NewPCG(1, 1)), usual: sim.OfficeTraffic(), export: func(*decode.Flow) {}}
	w.Detector = New(Config{Settings: settings, Memory: 32 << 20}, slog.New(slog.NewTextHandler(&w.output, nil)))
	w.SetCustomers(customers)
	return w
}

// learnedSimulation returns a simulation that has learned the traffic of sim.Office for two
// minutes.
func learnedSimulation(t *testing.T, config string) *simulation {
	t.Helper()
	w := newSimulation(t, config)
	wantNoReports(t, w.play(120, host))
	return w
}

// send passes one second of the streams to the detector, sampled at 1:2000. It does not advance the
// clock.
func (w *simulation) send(target netip.Prefix, streams ...sim.Stream) {
	for _, r := range sim.Sample(w.random, target, 2000, 1, streams...) {
		f := flowOf(r)
		w.export(f)
		w.Add(w.clock, f)
	}
}

// play sends the baseline traffic to host and the event to target for the given number of seconds.
// It returns the detector's reports.
func (w *simulation) play(seconds int, target netip.Prefix, event ...sim.Stream) (reports []AttackUpdate) {
	for range seconds {
		w.send(host, w.usual...)
		w.send(target, event...)
		w.clock = w.clock.Add(time.Second)
		for _, r := range w.Tick(w.clock) {
			w.inbox.setVerdict(r.ID, clusterVerdict{known: !r.Ended, mitigated: len(allMatches(&r.Result)) > 0 && r.Result.Verdict != signature.Doubtful})
			reports = append(reports, r)
			if w.onReport != nil {
				w.onReport(r)
			}
		}
	}
	return reports
}

func wantNoReports(t *testing.T, reports []AttackUpdate) {
	t.Helper()
	if len(reports) > 0 {
		t.Fatalf("the detector sent %d reports, want none; the first: %+v", len(reports), reports[0])
	}
}

// wantDefended checks that the last report is a running attack on target, whose signatures match at
// least 95 % of each vector and at most 5 % of each stream of sim.Office. It returns that report.
func wantDefended(t *testing.T, reports []AttackUpdate, target netip.Prefix, vectors ...sim.Stream) AttackUpdate {
	t.Helper()
	// Ignore the end of a temporary rate limit, which may apply until the samples justify a
	// discard.
	if r := reports; len(r) > 0 && r[len(r)-1].Ended && r[len(r)-1].Revision != "" {
		reports = r[:len(r)-1]
	}
	if len(reports) == 0 {
		t.Fatalf("the detector sent no report, want an attack on %s", target)
	}
	r := reports[len(reports)-1]
	if r.Ended || !slices.Equal(r.Targets, []netip.Prefix{target}) {
		t.Fatalf("last report = %+v, want a running attack on %s", r, target)
	}
	for i, s := range append(vectors, sim.OfficeTraffic()...) {
		if share := s.MatchedShare(target, r.Result.Matches()); i < len(vectors) && share < 0.95 || i >= len(vectors) && share > 0.05 {
			t.Fatalf("%v matches %.0f %% of %s, want at least 95 %% of an attack vector and at most 5 %% of office traffic", r.Result.Matches(), 100*share, s.Name)
		}
	}
	return r
}

func anyEnded(reports []AttackUpdate) bool {
	return slices.ContainsFunc(reports, func(r AttackUpdate) bool { return r.Ended })
}

// TestHostFloodsAndCarpetBombingGetSignatures checks that a reflection attack on a host or a prefix
// gets signatures within three seconds, and that one on a foreign address is ignored.
func TestHostFloodsAndCarpetBombingGetSignatures(t *testing.T) {
	for _, target := range []string{"10.1.2.9/32", "10.1.2.8/30", "10.1.2.0/24", "10.1.7.7/32", "2001:db8::9/128", "2001:db8::/120"} {
		t.Run(target, func(t *testing.T) {
			wantDefended(t, learnedSimulation(t, "{}").play(3, prefix(target), sim.ReflectionFlood()), prefix(target), sim.ReflectionFlood())
		})
	}
	wantNoReports(t, learnedSimulation(t, "{}").play(5, prefix("198.51.100.1/32"), sim.ReflectionFlood()))
}

// TestFloodSpreadThinlyOverPrefixIsReportedAsOneAttack checks that a flood that is spread over 16
// zones, and is below the threshold in each, is reported as one attack on the whole prefix.
func TestFloodSpreadThinlyOverPrefixIsReportedAsOneAttack(t *testing.T) {
	w, flood, targets := learnedSimulation(t, "{}"), sim.ReflectionFlood(), map[netip.Prefix]bool{}
	// That is 59 Mbps to each /24. The default thresholds are 100 Mbps and 20,000 packets a second.
	flood.PPS = 8000
	for range 40 {
		for i := range byte(16) {
			w.send(netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 1, i}), 24), flood)
		}
		for _, r := range w.play(1, host) {
			targets[r.Targets[0]] = true
		}
	}
	if len(targets) != 1 || !targets[prefix("10.1.0.0/20")] {
		t.Errorf("reported targets = %v, want only 10.1.0.0/20", targets)
	}
}

// TestReportedRateIsUpdatedWhenFloodGrows checks that the reported rate is updated within seconds
// when a flood grows fivefold.
func TestReportedRateIsUpdatedWhenFloodGrows(t *testing.T) {
	w, weak := learnedSimulation(t, "{}"), sim.ReflectionFlood()
	weak.PPS /= 5
	wantDefended(t, w.play(3, host, weak), host, weak)
	// The full flood has 2.6 Gbps.
	if r := wantDefended(t, w.play(5, host, sim.ReflectionFlood()), host); r.Result.Excess.Bits < 1.5e9 {
		t.Errorf("reported excess is too low (%s), want at least 1.5 Gbps", r.Result.Explanation)
	}
}

// TestSurgeToOtherHostGetsNoSignature checks that a backup to one host is not reported, and adds no
// signature to an attack on its neighbour.
func TestSurgeToOtherHostGetsNoSignature(t *testing.T) {
	w := learnedSimulation(t, "{}")
	backup := sim.Stream{PPS: 50e3, Protocol: 6, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Sources: 1, Flows: 1}
	wantNoReports(t, w.play(10, prefix("10.1.2.77/32"), backup))
	var reports []AttackUpdate
	for range 12 {
		w.send(prefix("10.1.2.77/32"), backup)
		reports = append(reports, w.play(1, host, sim.ReflectionFlood())...)
	}
	if r := wantDefended(t, reports, host, sim.ReflectionFlood()); len(r.Result.Signatures) != 1 {
		t.Errorf("signatures = %v, want exactly one", r.Result.Matches())
	}
}

// TestPulsesAndNewVectorAreOneAttack checks that an attack keeps its ID and its rules across a
// pause and a change of vector, and ends only after the flood has stopped.
func TestPulsesAndNewVectorAreOneAttack(t *testing.T) {
	w, first, second := learnedSimulation(t, "{}"), sim.ReflectionFlood(), resetFlood()
	reports := slices.Concat(w.play(8, host, first), w.play(50, host), w.play(8, host, first))
	// Every report, including those during the pause of 50 s, must keep the first vector's rules.
	for i := range reports {
		wantDefended(t, reports[:i+1], host, first)
	}
	if r := wantDefended(t, w.play(3, host, second), host, first, second); r.ID != reports[0].ID {
		t.Errorf("attack ID changed from %s to %s with the new vector, want the same ID", reports[0].ID, r.ID)
	}
	if anyEnded(w.play(40, host, second)) || !anyEnded(w.play(lifecycle.EndAfter+30, host)) {
		t.Fatal("the attack ended during the flood or not at all, want it to end after the flood")
	}
	wantNoReports(t, w.play(60, host))
	// Neither vector was learned as baseline traffic.
	wantDefended(t, w.play(4, host, first, second), host, first, second)
}

// TestAttackIsHeldWhileSamplesAreMissing checks that an attack without samples continues while its
// rules may hide it or its exporter is silent, and that it ends afterwards.
func TestAttackIsHeldWhileSamplesAreMissing(t *testing.T) {
	t.Run("sampled behind the filter", func(t *testing.T) {
		w := learnedSimulation(t, "{}")
		// After 4 s the samples of the flood stop, as they do if a router samples after filtering.
		w.play(4, host, sim.ReflectionFlood())
		if r := wantDefended(t, w.play(lifecycle.HiddenEndAfter, host), host); !strings.Contains(r.Result.Explanation, "may hide") || !anyEnded(w.play(60, host)) {
			t.Errorf("explanation = %q, want it to contain \"may hide\", and the attack to end within 60 s more", r.Result.Explanation)
		}
	})
	t.Run("silent exporter", func(t *testing.T) {
		w := learnedSimulation(t, "{}")
		// The exporter samples the flood (source port 19) even when it drops it, so the rules
		// cannot hide the attack. Then all flows stop.
		w.export = func(f *decode.Flow) { f.Dropped = f.SourcePort == 19 }
		w.play(6, host, sim.ReflectionFlood())
		w.usual = nil
		r := wantDefended(t, w.play(2*lifecycle.HiddenEndAfter, host), host)
		if w.usual = sim.OfficeTraffic(); !strings.Contains(r.Result.Explanation, "silent") || !anyEnded(w.play(lifecycle.EndAfter, host)) {
			t.Errorf("explanation = %q, want it to contain \"silent\", and the attack to end after the exporter resumes", r.Result.Explanation)
		}
	})
}

// TestFloodThatImitatesServiceGetsNoSignatures checks that a flood with the same headers as
// legitimate traffic is reported as inseparable.
func TestFloodThatImitatesServiceGetsNoSignatures(t *testing.T) {
	// The flood imitates the SYNs of the mail server's clients.
	reports := learnedSimulation(t, "{}").play(12, host, sim.OfficeTraffic()[1].LookalikeFlood(900e3))
	if r := wantDefended(t, reports, host); r.Result.Verdict != signature.Inseparable || r.Result.Signatures != nil {
		t.Errorf("report = %+v, want verdict Inseparable without signatures", r)
	}
}

// TestFloodThatStartsMimickingKeepsRulesAndIsReported checks that an attack keeps its signatures
// when the flood changes to one that imitates legitimate traffic, and that a second signal reports
// the new flood as inseparable.
func TestFloodThatStartsMimickingKeepsRulesAndIsReported(t *testing.T) {
	w, last := learnedSimulation(t, "{}"), map[string]AttackUpdate{}
	first := wantDefended(t, w.play(3, host, sim.ReflectionFlood()), host)
	// The new flood imitates the SYNs of the mail server's clients.
	for _, r := range w.play(25, host, sim.OfficeTraffic()[1].LookalikeFlood(3e6)) {
		last[r.ID] = r
	}
	wantDefended(t, []AttackUpdate{last[first.ID]}, host, sim.ReflectionFlood())
	if rest := last[signalID(first.ID, limitSignal)]; rest.Result.Verdict != signature.Inseparable || rest.Result.Vector != "syn_flood" {
		t.Errorf("limit signal = %+v, want verdict Inseparable and vector syn_flood", rest)
	}
	// This is long enough to show that the rules do not hide the flood from sampling.
	w.play(lifecycle.FilterDelay, host, sim.OfficeTraffic()[1].LookalikeFlood(3e6))
	if !anyEnded(w.play(lifecycle.EndAfter+40, host)) {
		t.Error("got no ended signal after the flood stopped, want the inseparable one to end")
	}
}

// TestReflectionAtStartIsNotLearned checks that a reflection attack that is running when the
// detector starts gets signatures, and stays out of the baseline.
func TestReflectionAtStartIsNotLearned(t *testing.T) {
	w := newSimulation(t, "{}")
	wantDefended(t, w.play(5, host, sim.ReflectionFlood()), host, sim.ReflectionFlood())
	wantDefended(t, w.play(120, host, sim.ReflectionFlood()), host, sim.ReflectionFlood())
	learned := w.Baseline([]netip.Prefix{host})
	reflected := func(s signature.Sample) bool { return s.SrcPort == 19 }
	if len(learned.Samples) < 100 || slices.ContainsFunc(learned.Samples, reflected) {
		t.Errorf("the baseline has %d samples, want at least 100 and none from source port 19", len(learned.Samples))
	}
}

// TestUnreliableFlowRecordsCauseNoReport checks that one second of flow records that lack a rate or
// a count, or that cover a long time, causes no report. Unusable records must cause a warning.
func TestUnreliableFlowRecordsCauseNoReport(t *testing.T) {
	for name, tt := range map[string]struct {
		export  func(*decode.Flow)
		warning string
	}{
		"unknown sampling rate": {func(f *decode.Flow) { f.Rate = 0 }, "--sampling"},
		"no packet count":       {func(f *decode.Flow) { f.Packets = 0 }, "invalid_counters"},
		"long flows":            {func(f *decode.Flow) { f.Duration = 5 * time.Minute }, ""},
		"no timestamps":         {func(f *decode.Flow) { f.Packets, f.Bytes, f.Rate = 20, 20*f.Bytes, f.Rate/20 }, ""},
		"cache flush":           {func(f *decode.Flow) { f.Age = time.Minute }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := learnedSimulation(t, "{}")
			w.export = tt.export
			wantNoReports(t, append(w.play(1, host, sim.ReflectionFlood()), w.play(10, host)...))
			if !strings.Contains(w.output.String(), tt.warning) {
				t.Errorf("want a warning with %q, got log %q", tt.warning, w.output.String())
			}
		})
	}
}

// TestSettingsAreAppliedAndValidated checks that trusted sources, thresholds and observe mode in
// the config file take effect, and that invalid settings are rejected.
func TestSettingsAreAppliedAndValidated(t *testing.T) {
	// Each config is mapped to what happens to a reflection attack of 2.6 Gbps and 350 kpps.
	var everywhere string
	for first := range 256 {
		everywhere += fmt.Sprintf("%d.0.0.0/8, ", first)
	}
	for config, want := range map[string]string{
		"trusted: [" + everywhere + "]":                                   "ignored",
		"customers: [{id: office, trusted: [" + everywhere + "]}]":        "ignored",
		"customers: [{id: office, min_rate: 9Gbps, min_packets: 2Mpps}]":  "ignored",
		"customers: [{id: another, min_rate: 9Gbps, min_packets: 2Mpps}]": "mitigated",
		"observe: true": "observed",
		"{observe: true, customers: [{id: office, observe: false}]}": "mitigated",
	} {
		got := "ignored"
		for _, r := range learnedSimulation(t, config).play(3, host, sim.ReflectionFlood()) {
			got = map[bool]string{true: "observed", false: "mitigated"}[r.Observe]
		}
		if got != want {
			t.Errorf("%s: %s, want %s", config, got, want)
		}
	}
	// Each invalid config is mapped to a word of the expected error.
	for config, want := range map[string]string{
		"min_rate: 0": "min_rate", "min_rate: 5kpps": "min_rate", "trusted: [example]": "trusted", "learn: 1s": "learn", "obsreve: true": "obsreve",
		"customers: [{observe: true}]": "id is missing", "customers: [{id: a}, {id: a}]": "twice",
	} {
		if _, err := ParseSettings("f", []byte(config)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseSettings(%q) error = %v, want one that contains %q", config, err, want)
		}
	}
}

// FuzzParseSettings checks that no config file causes a panic or a threshold that is not positive.
func FuzzParseSettings(f *testing.F) {
	f.Add([]byte("{min_rate: 1Gbps, customers: [{id: office, min_packets: 5kpps, trusted: [192.0.2.0/24]}]}"))
	f.Fuzz(func(t *testing.T, data []byte) {
		s, _ := ParseSettings("f", data)
		if p := s.configFor(customers[0]); !(p.threshold.Bits > 0 && p.threshold.Packets > 0) {
			t.Errorf("threshold = %v, want positive bit and packet rates", p.threshold)
		}
	})
}

// TestSavedStateKeepsAttackAcrossRestart checks that a restored attack keeps its ID and signatures,
// and ends when its customer is removed. It also checks that Load rejects a damaged file and keeps
// it with the suffix ".bad".
func TestSavedStateKeepsAttackAcrossRestart(t *testing.T) {
	w, file := learnedSimulation(t, "{}"), filepath.Join(t.TempDir(), "baselines")
	before := wantDefended(t, w.play(3, host, sim.ReflectionFlood()), host)
	if err := w.snapshot().save(file); err != nil {
		t.Fatal(err)
	}
	w.Detector = New(Config{Memory: 32 << 20}, w.log)
	if err := w.Load(file); err != nil {
		t.Fatal(err)
	}
	w.SetCustomers(customers)
	// Only other traffic arrives after the restart, so the signature for the reflection attack must
	// come from the file.
	reports := w.play(6, host, resetFlood(), sim.OfficeTraffic()[4].LookalikeFlood(50e3))
	if r := wantDefended(t, reports, host, sim.ReflectionFlood(), resetFlood()); r.ID != before.ID {
		t.Errorf("attack ID changed from %s to %s across the restart, want the same ID", before.ID, r.ID)
	}
	if w.SetCustomers(nil); !anyEnded(w.play(1, host)) {
		t.Error("the attack continues after its customer was removed, want it ended")
	}

	good, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	flipped := bytes.Clone(good)
	flipped[len(good)/2] ^= 1
	// The damaged files are empty, truncated, and changed in one bit.
	for _, bad := range [][]byte{{}, good[:len(good)-4], flipped} {
		if err := os.WriteFile(file, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		d := New(Config{}, w.log)
		err := d.Load(file)
		if kept, _ := os.ReadFile(file + ".bad"); err == nil || len(d.zones) > 0 || !bytes.Equal(kept, bad) {
			t.Errorf("Load of a damaged file of %d bytes: error %v, %d zones, %d bytes in the .bad file; want an error, no zones and an exact copy", len(bad), err, len(d.zones), len(kept))
		}
	}
}

// TestRandomDestinationsStayWithinMemory checks that a scan of a /8 does not make the zones exceed
// the memory budget, and that an attack is still detected afterwards.
func TestRandomDestinationsStayWithinMemory(t *testing.T) {
	const memory = 1 << 20
	w := newSimulation(t, "learn: 30s")
	w.Detector = New(Config{Settings: w.settings, Memory: memory}, w.log)
	w.SetCustomers([]Customer{{ID: "large", Prefixes: []netip.Prefix{prefix("10.0.0.0/8")}}})
	scan := resetFlood()
	for range 60 {
		w.send(host, w.usual...)
		for range 500 {
			w.Add(w.clock, flowOf(scan.RandomPacket(w.random, netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(w.random.Uint32()), byte(w.random.Uint32())}), 24), 100)))
		}
		wantNoReports(t, w.play(1, host))
	}
	used := 0
	for _, z := range w.zones {
		used += int(unsafe.Sizeof(*z)) + int(unsafe.Sizeof(sample{}))*(cap(z.baseline.Samples)+cap(z.pending[0].Samples)+cap(z.pending[1].Samples))
	}
	if used > memory {
		t.Errorf("zones use %d bytes, want at most %d", used, memory)
	}
	wantDefended(t, w.play(3, host, sim.ReflectionFlood()), host, sim.ReflectionFlood())
}

// resetFlood returns a flood of TCP resets that exceeds the capacity of the office's line.
func resetFlood() sim.Stream {
	s := sim.TCPResetFlood()
	s.PPS = 5e6
	return s
}
