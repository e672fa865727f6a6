package collectorhealth

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/testing/wallclock"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// collectorNow is the current time on all collectors. It differs from the nodes' clocks by years.
var collectorNow = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

func ago(seconds int) *timestamppb.Timestamp {
	return timestamppb.New(collectorNow.Add(-time.Duration(seconds) * time.Second))
}

type clock struct{ at time.Time }

func newClock() *clock               { return &clock{time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC)} }
func (c *clock) now() time.Time      { return c.at }
func (c *clock) advance(seconds int) { c.at = c.at.Add(time.Duration(seconds) * time.Second) }

// healthyCollector returns a collector that receives flows from two exporters.
func healthyCollector(name string) *pb.Collector {
	c := &pb.Collector{Name: name, Started: ago(600), LastTick: ago(1), Customers: []*pb.CustomerDetection{{Customer: "a", State: watched}}}
	for _, address := range []string{"192.0.2.1", "192.0.2.2"} {
		c.Exporters = append(c.Exporters, &pb.Exporter{Address: address, Protocol: "IPFIX", LastDatagram: ago(1), LastFlow: ago(1)})
	}
	return c
}

func mustReport(t *testing.T, r *Registry, c *pb.Collector) {
	t.Helper()
	if err := r.Report("flows", c, collectorNow); err != nil {
		t.Fatal(err)
	}
}

// wantSummary checks the summary's state, followed by the kind and severity of each problem.
func wantSummary(t *testing.T, r *Registry, stateAndProblems ...string) {
	t.Helper()
	s := r.Summary(nil)
	got := []string{s.GetState()}
	for _, p := range s.GetProblems() {
		got = append(got, p.GetKind()+" "+p.GetSeverity())
	}
	if diff := cmp.Diff(stateAndProblems, got); diff != "" {
		t.Errorf("summary state and problems (-want +got):\n%s", diff)
	}
}

// exchange sends the entries that are newer at one node to the other.
func exchange(from, to *Registry) { to.Merge(proto.CloneOf(from.NewerThan(to.Digest()))) }

// TestFaultsPageUnlessAnotherCollectorTakesOver checks that each collector fault has the severity
// Page. The severity drops to Warning once a healthy collector that is not in observe mode receives
// flows from the same exporters.
func TestFaultsPageUnlessAnotherCollectorTakesOver(t *testing.T) {
	// Each time is one second past the limit for its fault.
	for _, tc := range []struct {
		name, kind string
		fault      func(*pb.Collector)
	}{
		{"hung", CollectorHung, func(c *pb.Collector) { c.LastTick = ago(31) }},
		{"never ticked", CollectorHung, func(c *pb.Collector) { c.LastTick = nil }},
		{"no exporter", NoFlows, func(c *pb.Collector) { c.Exporters = nil }},
		{"no customers", NoCustomers, func(c *pb.Collector) { c.Customers = nil }},
		{"overloaded", Loss, func(c *pb.Collector) { c.LossySince = ago(41) }},
		{"silent", ExporterSilent, func(c *pb.Collector) { c.Exporters[0].LastDatagram = ago(66) }},
		{"tunnelled", ExporterUnused, func(c *pb.Collector) { c.Exporters[0].UnusedSince = ago(21) }},
		{"lossy path", Loss, func(c *pb.Collector) { c.Exporters[0].LossySince = ago(41) }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := New(newClock().now)
			faulty := healthyCollector("a")
			tc.fault(faulty)
			mustReport(t, r, faulty)
			wantSummary(t, r, Lost, tc.kind+" page")

			observer := healthyCollector("b")
			observer.Observe = true
			mustReport(t, r, observer)
			wantSummary(t, r, Lost, tc.kind+" page")

			mustReport(t, r, healthyCollector("b"))
			wantSummary(t, r, Degraded, tc.kind+" warning")
		})
	}
}

// TestNewOrSlowCollectorRaisesNoProblem checks that no problem is reported for a collector that has
// just started, or for loss and exporter silence that have not yet reached their time limits.
func TestNewOrSlowCollectorRaisesNoProblem(t *testing.T) {
	r := New(newClock().now)
	wantSummary(t, r, None)
	mustReport(t, r, &pb.Collector{Name: "new", Started: ago(10)})
	// The limits are 40 seconds for loss, and 65 for the silence of an IPFIX exporter.
	slow := healthyCollector("a")
	slow.LossySince = ago(30)
	slow.Exporters[0].LastDatagram = ago(60)
	slow.Exporters[0].LastFlow = ago(60)
	mustReport(t, r, slow)
	wantSummary(t, r, OK)
}

// TestCollectorMissingAnExporterIsNoSubstitute checks that a collector that is down has the
// severity Page if the remaining collector receives flows from only one of its two exporters.
func TestCollectorMissingAnExporterIsNoSubstitute(t *testing.T) {
	c := newClock()
	r := New(c.now)
	mustReport(t, r, healthyCollector("a"))
	// A collector is down after 30 seconds without a report.
	c.advance(31)
	half := healthyCollector("b")
	half.Exporters = half.GetExporters()[:1]
	mustReport(t, r, half)
	wantSummary(t, r, Lost, "collector_down page")
}

// TestSilentExporterIsStillReportedAfterCollectorRestart checks that the nodes keep reporting a
// silent exporter that a restarted collector no longer lists, until an operator forgets the
// exporter.
func TestSilentExporterIsStillReportedAfterCollectorRestart(t *testing.T) {
	c := newClock()
	r := New(c.now)
	mustReport(t, r, healthyCollector("a"))
	c.advance(70)
	restarted := func() *pb.Collector {
		one := healthyCollector("a")
		one.Exporters = one.GetExporters()[:1]
		return one
	}
	mustReport(t, r, restarted())
	wantSummary(t, r, Lost, "exporter_silent page")

	// A node that never saw the exporter learns of it from the first node.
	fresh := New(c.now)
	mustReport(t, fresh, restarted())
	exchange(r, fresh)
	wantSummary(t, fresh, Lost, "exporter_silent page")

	fresh.Forget("192.0.2.2")
	exchange(fresh, r)
	wantSummary(t, r, OK)
}

// TestRegistriesAgreeDespiteClockSkew checks that two nodes whose clocks differ by an hour agree on
// a collector's state as it reports, goes down, is forgotten and reports again.
func TestRegistriesAgreeDespiteClockSkew(t *testing.T) {
	first := newClock()
	second := newClock()
	second.advance(3600)
	a := New(first.now)
	b := New(second.now)
	mustReport(t, a, healthyCollector("a"))
	exchange(a, b)
	wantSummary(t, b, OK)
	for range 8 { // Slow exchanges must not keep a silent collector alive.
		for _, pair := range [][2]*Registry{{a, b}, {b, a}} {
			news := proto.CloneOf(pair[0].NewerThan(&pb.CollectorMemory{}))
			first.advance(2)
			second.advance(2)
			pair[1].Merge(news)
		}
	}
	wantSummary(t, a, Lost, "collector_down page")
	wantSummary(t, b, Lost, "collector_down page")

	if !b.HasName("a") || !b.HasName("192.0.2.1") || b.HasName("nobody") {
		t.Errorf("HasName() = %t for the collector, %t for its exporter, %t for an unknown name; want true, true, false", b.HasName("a"), b.HasName("192.0.2.1"), b.HasName("nobody"))
	}
	b.Forget("a")
	exchange(a, b)
	exchange(b, a)
	wantSummary(t, a, None)
	wantSummary(t, b, None)

	first.advance(5)
	second.advance(5)
	mustReport(t, a, healthyCollector("a"))
	exchange(a, b)
	wantSummary(t, b, OK)
}

// TestRestartedNodeRemembersCollectors checks that a restarted node still knows its collectors, and
// gives them time to report before it declares them down. If its file is damaged, it starts with no
// collectors.
func TestRestartedNodeRemembersCollectors(t *testing.T) {
	c := newClock()
	path := filepath.Join(t.TempDir(), "collectors")
	log := slog.New(slog.DiscardHandler)
	r := New(c.now)
	file := OpenFile(r, path, log)
	restart := func() {
		if err := file.save(); err != nil {
			t.Fatal(err)
		}
		c.advance(300)
		r = New(c.now)
		file = OpenFile(r, path, log)
	}
	mustReport(t, r, healthyCollector("a"))
	// The node waits 20 seconds for a report.
	restart()
	wantSummary(t, r, Unknown)
	c.advance(21)
	wantSummary(t, r, Lost, "collector_down page")
	// A collector that was already down gets no such time.
	restart()
	wantSummary(t, r, Lost, "collector_down page")
	if s, _, err := ReadSavedSummary(path); err != nil || s.GetState() != Lost {
		t.Errorf("ReadSavedSummary() = state %q, %v; want %q", s.GetState(), err, Lost)
	}

	if err := os.WriteFile(path, []byte("\xff damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	r = New(c.now)
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if err := OpenFile(r, path, log).Run(ctx); err != nil {
		t.Error(err)
	}
	wantSummary(t, r, None)
}

// TestDetectionIsLostWhileSoleDetectorIsQuarantined checks that detection counts as lost while the
// only detector is quarantined, and as degraded if a second detector's collector sees the same
// traffic. Without collectors, a quarantine is no problem.
func TestDetectionIsLostWhileSoleDetectorIsQuarantined(t *testing.T) {
	c := newClock()
	r := New(c.now)
	mustReport(t, r, healthyCollector("a"))
	s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: c.at}, []policy.Change{&policy.PutQuarantine{Quarantine: record.Quarantine{Source: "flows"}}})
	if err != nil {
		t.Fatal(err)
	}
	if got := New(c.now).Summary(s).GetProblems(); len(got) > 0 {
		t.Errorf("without collectors: problems = %v, want none", got)
	}
	if got := r.Summary(s).GetState(); got != Lost {
		t.Errorf("with only the quarantined detector: state = %s, want %s", got, Lost)
	}
	if err := r.Report("other", healthyCollector("b"), collectorNow); err != nil {
		t.Fatal(err)
	}
	if got := r.Summary(s).GetState(); got != Degraded {
		t.Errorf("with a second detector: state = %s, want %s", got, Degraded)
	}
}

// TestCollectorLimitAppliesPerDetector checks that a detector with MaxCollectors working collectors
// cannot add another, while a different detector still can.
func TestCollectorLimitAppliesPerDetector(t *testing.T) {
	r := New(newClock().now)
	for i := range MaxCollectors {
		mustReport(t, r, healthyCollector(fmt.Sprint(i)))
	}
	if r.Report("flows", healthyCollector("more"), collectorNow) == nil || r.Report("other", healthyCollector("more"), collectorNow) != nil {
		t.Error("after MaxCollectors reports: want a further collector rejected for the same detector and accepted for another")
	}
}

// TestLongestDownCollectorIsEvicted checks that a new collector beyond MaxCollectors replaces the
// one that has been down the longest, also on another node after an exchange.
func TestLongestDownCollectorIsEvicted(t *testing.T) {
	c := newClock()
	r := New(c.now)
	for i := range MaxCollectors {
		mustReport(t, r, healthyCollector(fmt.Sprint(i)))
		c.advance(1)
	}
	other := New(c.now)
	exchange(r, other)
	mustReport(t, r, healthyCollector("live"))
	exchange(other, r)
	exchange(r, other)
	for _, node := range []*Registry{r, other} {
		if all := node.sortedCollectors(); len(all) != MaxCollectors || all[0].GetName() != "1" || all[len(all)-1].GetName() != "live" {
			t.Errorf("got %d collectors from %q to %q, want %d from \"1\" to \"live\"", len(all), all[0].GetName(), all[len(all)-1].GetName(), MaxCollectors)
		}
	}
}

// TestUnusableExporterPagesButIdleOneWarns checks that an exporter that sends datagrams without
// flows, as a standby router does, causes only a warning. If its datagrams cannot be used, for
// example for lack of a template, the severity is Page unless another collector receives its flows.
func TestUnusableExporterPagesButIdleOneWarns(t *testing.T) {
	r := New(newClock().now)
	c := healthyCollector("a")
	c.Exporters[0].LastFlow = nil
	mustReport(t, r, proto.CloneOf(c))
	wantSummary(t, r, Degraded, "exporter_silent warning")
	c.Exporters[0].UnusedSince = ago(21)
	mustReport(t, r, c)
	wantSummary(t, r, Lost, "exporter_unused page")
	mustReport(t, r, healthyCollector("b"))
	wantSummary(t, r, Degraded, "exporter_unused warning")
}

// TestPrometheusAlertsWithin90Seconds checks that a silent IPFIX exporter, the fault that takes
// longest to detect, raises an alert within 90 s. It adds up the silence, a report, an exchange
// between nodes, and the scrape and rule intervals from the shipped files.
func TestPrometheusAlertsWithin90Seconds(t *testing.T) {
	total := silentAfter + 2*ReportEvery
	for file, key := range map[string]string{
		"docs/guide/alerts.md":                        "scrape_interval",
		"cmd/packaging/monitoring/tidegate.rules.yml": "interval",
	} {
		text, err := os.ReadFile("../../../" + file)
		if err != nil {
			t.Fatal(err)
		}
		_, rest, _ := strings.Cut(string(text), " "+key+": ")
		value, _, _ := strings.Cut(rest, "\n")
		interval, err := time.ParseDuration(value)
		if err != nil {
			t.Fatalf("cannot parse %s in %s as a duration: %v", key, file, err)
		}
		total += interval
	}
	if total > 90*time.Second {
		t.Errorf("worst-case alert delay = %s, want at most 90s", total)
	}
}

// TestCollectorDowntimeIsNotBlamedOnExporters checks that a collector that returns after 70 s gets
// the time to hear from its exporters, and that an exporter that was silent before stays so.
func TestCollectorDowntimeIsNotBlamedOnExporters(t *testing.T) {
	c := newClock()
	r := New(c.now)
	report := func(uptime int) {
		restarted := healthyCollector("a")
		restarted.Started = ago(uptime)
		restarted.Exporters = nil
		mustReport(t, r, restarted)
	}
	mustReport(t, r, healthyCollector("a"))
	c.advance(70)
	report(0)
	wantSummary(t, r, Unknown)
	c.advance(66)
	report(66)
	wantSummary(t, r, Lost, "exporter_silent page", "exporter_silent page")
	c.advance(5)
	report(0)
	wantSummary(t, r, Lost, "exporter_silent page", "exporter_silent page")
}

// TestWallClockStepsDoNotAgeReports checks that a step of the wall clock neither fells a working
// collector nor keeps a dead one alive, and that the status shows times on the stepped clock.
func TestWallClockStepsDoNotAgeReports(t *testing.T) {
	for _, step := range []time.Duration{time.Hour, -time.Hour} {
		c := &clock{time.Now()}
		r := New(c.now)
		mustReport(t, r, healthyCollector("a"))
		c.at = wallclock.Shift(c.at, step)
		wantSummary(t, r, OK)
		if got := r.Status(policy.NewState(), "").GetCollectors()[0].GetLastContact().AsTime(); !got.Equal(c.at) {
			t.Errorf("after a step by %v: last contact = %v, want %v", step, got, c.at)
		}
		c.advance(31)
		wantSummary(t, r, Lost, "collector_down page")
	}
}

// TestCollectorInCrashLoopPages checks that a collector that restarts every five seconds, and never
// lives to hear from an exporter, pages as soon as a silent exporter would. A later restart after it
// has recovered gets the whole grace again.
func TestCollectorInCrashLoopPages(t *testing.T) {
	c := newClock()
	direct, indirect := New(c.now), New(c.now)
	report := func(one *pb.Collector, want ...string) {
		t.Helper()
		mustReport(t, direct, one)
		exchange(direct, indirect)
		wantSummary(t, direct, want...)
		wantSummary(t, indirect, want...)
	}
	restarted := func() *pb.Collector { return &pb.Collector{Name: "a", Started: ago(0)} }
	for range 2 {
		report(healthyCollector("a"), OK)
		c.advance(70)
		for range silentAfter / ReportEvery {
			report(restarted(), Unknown)
			c.advance(5)
		}
		for range 3 {
			report(restarted(), Lost, "exporter_silent page", "exporter_silent page")
			c.advance(5)
		}
	}
}

// TestQuarantineEndsByLogTime checks that a quarantine lasts as long as the raft log says, although the
// node started with a wrong clock.
func TestQuarantineEndsByLogTime(t *testing.T) {
	for _, off := range []time.Duration{time.Hour, -time.Hour} {
		logged := newClock()
		r := New(func() time.Time { return logged.at.Add(off) })
		r.LogTime = func() (time.Time, bool) { return logged.at, true }
		q := record.Quarantine{Source: "flows", Until: logged.at.Add(time.Minute)}
		s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: logged.at}, []policy.Change{&policy.PutQuarantine{Quarantine: q}})
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []bool{true, false} {
			one := healthyCollector("a")
			one.Customers[0].Line = &pb.Line{CapacityBitsPerSecond: 1e9}
			one.Customers[0].SampledBitsPerSecond = new(1e6)
			mustReport(t, r, one)
			lines := map[string]customerLine{"a": {}}
			r.applyCollectorReadings(lines, s, r.now())
			for use, got := range map[string]bool{
				"problems": len(r.Problems(s)) > 0,
				"queries":  !r.Trusts(s, "flows/a"),
				"services": len(r.BuildResponse(s, "flows", "a").GetUntrustedDetectors()) > 0,
				"lines":    len(r.LineEvidence(s)) == 0,
				"ports":    !lines["a"].sampled,
			} {
				if got != want {
					t.Errorf("with a clock that is off by %v: quarantined for %s = %t, want %t", off, use, got, want)
				}
			}
			logged.advance(61)
		}
	}
}

// TestCollectorLacksOnlyRoutersOfNamedCollectors checks that a collector without one of the routers
// raises a warning, and that Assess names the router if the complete collector counts, also after its
// death.
func TestCollectorLacksOnlyRoutersOfNamedCollectors(t *testing.T) {
	c := newClock()
	r := New(c.now)
	s := policy.NewState()
	partial := healthyCollector("b")
	partial.Exporters = partial.GetExporters()[:1]
	mustReport(t, r, healthyCollector("a"))
	mustReport(t, r, partial)
	wantSummary(t, r, Degraded, "exporters_divided warning")
	both := []string{"flows/a", "flows/b"}
	for id, others := range map[string][]string{"flows/a": both, "flows/b": {"flows/b"}} {
		if impaired, lacks := r.Assess(id, others); impaired || len(lacks) > 0 {
			t.Errorf("Assess(%q, %q) = %t, %q; want false and no router", id, others, impaired, lacks)
		}
	}
	for range 2 {
		if _, lacks := r.Assess("flows/b", both); !cmp.Equal(lacks, []string{"192.0.2.2"}) {
			t.Errorf("Assess(the partial collector) lacks %q, want 192.0.2.2", lacks)
		}
		c.advance(60)
	}
	if !r.Trusts(s, "flows/a") || r.Trusts(s, "other/a") {
		t.Errorf("Trusts() = %t for a collector that has reported, and %t for one that has not; want true and false", r.Trusts(s, "flows/a"), r.Trusts(s, "other/a"))
	}
}

func TestDividedRoutersPage(t *testing.T) {
	r := New(newClock().now)
	for i, name := range []string{"a", "b"} {
		c := healthyCollector(name)
		c.Exporters = c.GetExporters()[i : i+1]
		mustReport(t, r, c)
	}
	wantSummary(t, r, Lost, "exporters_divided page", "exporters_divided page")
}
