package impact_test

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

var (
	host     = []netip.Prefix{netip.MustParsePrefix("203.0.113.9/32")}
	official = []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
)

// at returns the time at the given number of seconds after the start of the floods.
func at(second int) time.Time { return time.Date(2026, 12, 21, 3, 0, second, 0, time.UTC) }

// store simulates an office's traffic to the host, and the same amount to its neighbours. Floods
// hit only the host, from second 0.
type store struct {
	sim.Store
	export func(*flow.Samples) error // if not nil, modifies the samples or fails the query
}

// attackedStore returns a store whose history begins at second since, which is negative if there
// are flows from before the floods.
func attackedStore(since int, floods ...sim.Stream) *store {
	return &store{Store: sim.Store{Since: at(since), Streams: sim.OfficeTrafficWith(at(0), floods...)}}
}

func (s *store) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	from := s.Store
	if q.Targets[0] != host[0] {
		from.Streams = sim.OfficeTrafficWith(at(0))
	}
	out, err := from.Sample(ctx, q)
	if err == nil && s.export != nil {
		err = s.export(out)
	}
	return out, err
}

// query returns a query for the given rules on two routers, each with the host as its destination.
// The argument reported is the time of the attack's report, or zero if there is none.
func query(t testing.TB, reported time.Time, texts ...string) *impact.Query {
	t.Helper()
	q := &impact.Query{Victim: impact.Victim{Targets: host, Space: official, Reported: reported}, Routers: 2}
	for _, text := range texts {
		rule, err := flowspec.ParseRule("dst 203.0.113.9/32 " + text)
		if err != nil {
			t.Fatal(err)
		}
		q.Rules = append(q.Rules, rule)
	}
	return q
}

// checkInterval checks that i contains value and is no wider than width.
func checkInterval(t *testing.T, name string, i *pb.Interval, value, width float64) {
	t.Helper()
	if i == nil || i.GetLow() > value || i.GetHigh() < value*0.9999 || i.GetHigh()-i.GetLow() > width {
		t.Errorf("%s = %v, want an interval that contains %g and is at most %g wide", name, i, value, width)
	}
}

// TestPreviewEstimatesAttackAndLegitimateLoss previews discards, rate limits, a mark and a redirect
// during a DNS reflection flood. It checks the estimated shares of the attack and of the legitimate
// traffic that each rule drops, and the worst-hit service.
func TestPreviewEstimatesAttackAndLegitimateLoss(t *testing.T) {
	// The office receives 85 Mbit/s, of which 0.49 Mbit/s are DNS answers and 0.056 Mbit/s are
	// packets that open connections.
	long := sim.Stream{PPS: 200e3, Protocol: 17, From: sim.Values{{53}}, Size: sim.Values{{1200, 1400}}, Crowd: 8, Sources: 900} // 2.08 Gbit/s
	type span struct{ value, width float64 }
	// In a row, age is the attack's age in seconds. Each span holds a value that the estimated
	// interval must contain, and the interval's greatest width. The legitimate share refers to the
	// whole customer, of whose traffic the host receives half.
	for _, row := range []struct {
		name, rule     string
		age            int
		attack, wanted span // percent
		service        string
	}{
		{"a clean discard", "proto udp sport 53 len >=1000 => discard", 30, span{100, 3}, span{0, 0.2}, ""},
		{"a small service is lost whole", "proto udp sport 53 => discard", 30, span{100, 3}, span{0.29, 0.5}, "udp/53 replies"},
		{"everything", "=> discard", 30, span{100, 3}, span{50, 25}, "any"},
		{"a miss", "proto udp sport 123 => discard", 30, span{0, 3}, span{0, 0.2}, ""},
		{"a limit passes its rate on one router or on both", "proto udp sport 53 => rate 500Mbps", 150, span{64, 35}, span{0.18, 0.5}, "udp/53 replies"},
		{"a young attack may fill a wide limit", "proto udp sport 53 => rate 5Gbps", 30, span{100, 100}, span{0.29, 0.7}, ""},
		{"an old one does not", "proto udp sport 53 => rate 5Gbps", 150, span{0, 1}, span{0, 0.2}, ""},
		{"a mark takes nothing", "proto udp => mark 8", 30, span{0, 0}, span{0, 0}, ""},
		{"a redirect takes all", "proto udp sport 53 => redirect 65001:666", 30, span{100, 3}, span{0.29, 0.5}, "udp/53 replies"},
	} {
		t.Run(row.name, func(t *testing.T) {
			got, err := impact.NewSession(attackedStore(-600, long)).Preview(t.Context(), query(t, at(2), row.rule), at(row.age))
			if err != nil {
				t.Fatal(err)
			}
			if math.Abs(got.GetArriving()/2.165e9-1) > 0.1 {
				t.Errorf("Arriving = %g bit/s, want 2.165e9 within 10%%", got.GetArriving())
			}
			checkInterval(t, "the attack's share", got.GetAttackPercent(), row.attack.value, row.attack.width)
			checkInterval(t, "the legitimate share", got.GetWantedPercent(), row.wanted.value, row.wanted.width)
			if got.GetService() != row.service && row.service != "any" {
				t.Errorf("worst-hit service = %q, want %q", got.GetService(), row.service)
			}
		})
	}
}

// TestPreviewAgreesWithDeriveAndMeasure checks that a suggestion, its preview, max_collateral and
// the measured effect of the announced rule agree, however short the flow history is.
func TestPreviewAgreesWithDeriveAndMeasure(t *testing.T) {
	for _, since := range []int{-20, -90, -900} {
		s := attackedStore(since, sim.ReflectionFlood())
		q := query(t, at(2), "proto udp => discard")
		suggested, err := impact.NewSession(s).Derive(t.Context(), &impact.Request{Victim: q.Victim}, at(60))
		if err != nil {
			t.Fatal(err)
		}
		preview, err := impact.NewSession(s).Preview(t.Context(), q, at(60))
		if err != nil {
			t.Fatal(err)
		}
		collateral, why, err := impact.MaxCollateralPercent(t.Context(), s, q, at(60))
		if err != nil || why != "" {
			t.Fatalf("history of %d s: MaxCollateralPercent() reason = %q, error = %v; want neither", -since, why, err)
		}
		rules := impact.Rules{Rules: []signature.Rule{impact.RuleOf(q.Rules[0], 1, 2)}}
		effect, err := impact.NewSession(s).Measure(t.Context(), &q.Victim, rules, at(60))
		if err != nil {
			t.Fatal(err)
		}
		if !preview.GetWantedFrom().AsTime().Equal(suggested.BaselineFrom) || !preview.GetWantedTo().AsTime().Equal(suggested.BaselineTo) {
			t.Errorf("history of %d s: preview = %v, want the suggestion's baseline period, %s to %s", -since, preview, suggested.BaselineFrom, suggested.BaselineTo)
		}
		if preview.GetArriving() != effect.Total.Bits || preview.GetServiceLostShare().GetValue() != effect.Worst.Share || effect.Worst.Share != 1 {
			t.Errorf("history of %d s: preview = %v, measured effect = %+v; want the same total rate and a worst service loss of 1 in both", -since, preview, effect.Effect)
		}
		checkInterval(t, "the lost traffic", preview.GetWanted(), effect.Lost.Bits, 2*effect.Lost.Bits)
		if collateral != preview.GetWantedPercent().GetHigh() {
			t.Errorf("history of %d s: MaxCollateralPercent() = %g%%, want the upper end of the preview's %v", -since, collateral, preview.GetWantedPercent())
		}
	}
}

// TestPreviewShowsUncertaintyOfIncompleteFlows checks previews from flow data that lacks TCP flags,
// exact packet lengths, sampling rates, a baseline or any records. The result must have wider
// intervals, be marked as unknown or be an error. It also covers clients that use few ports, and
// duplicate exporters.
func TestPreviewShowsUncertaintyOfIncompleteFlows(t *testing.T) {
	each := func(change func(*flow.Record)) func(*flow.Samples) error {
		return func(s *flow.Samples) error {
			for i := range s.Records {
				change(&s.Records[i])
			}
			return nil
		}
	}
	// preview returns the preview of rule 30 s into a flood of TCP resets. The history begins at
	// second since, and export alters the samples.
	preview := func(since int, export func(*flow.Samples) error, rule string) (*pb.Impact, error) {
		s := attackedStore(since, sim.TCPResetFlood())
		s.export = export
		return impact.NewSession(s).Preview(t.Context(), query(t, at(2), rule), at(30))
	}
	const resets = "proto tcp tcp-flags rst => discard"

	got, err := preview(-120, each(func(r *flow.Record) { r.TCPFlags, r.Unknown = 0, missingfields.TCPFlags }), resets)
	if err != nil || got.GetTaken().GetLow() != 0 || got.ServiceLostShare != nil {
		t.Errorf("without TCP flags: Preview() = %v, %v; want Taken.Low = 0 and no ServiceLostShare", got, err)
	}
	checkInterval(t, "the legitimate share without TCP flags", got.GetWantedPercent(), 23, 40) // all of the host's TCP may be hit

	got, err = preview(-120, each(func(r *flow.Record) { r.Packets, r.Bytes, r.Rate = 100, 100*600, 20 }), "proto tcp len 1500 => discard")
	if err != nil || got.GetWantedPercent().GetLow() != 0 || got.GetWantedPercent().GetHigh() < 15 {
		t.Errorf("with mean lengths: Preview() = %v, %v; want WantedPercent from 0 to at least 15", got, err)
	}

	got, err = preview(-120, each(func(r *flow.Record) { r.SourcePort = 1024 + r.SourcePort%10000 }), "sport 1024-6023 => discard")
	if err != nil || got.GetWantedPercent().GetHigh() < 25 { // half of the host's traffic
		t.Errorf("with clients that use few ports: Preview() = %v, %v; want WantedPercent.High >= 25", got, err)
	}

	_, err = preview(-120, each(func(r *flow.Record) { r.Rate = 0 }), resets)
	if !errors.Is(err, impact.ErrUnknownRate) {
		t.Errorf("without a sampling rate: Preview() error = %v, want ErrUnknownRate", err)
	}

	got, err = preview(0, nil, resets)
	if err != nil || got.GetWantedUnknown() == "" || got.GetWantedPercent() != nil || got.GetTaken().GetLow() < 100e6 {
		t.Errorf("without a baseline: Preview() = %v, %v; want WantedUnknown instead of WantedPercent, and Taken.Low >= 100e6", got, err)
	}
	if percent, why, _ := impact.MaxCollateralPercent(t.Context(), attackedStore(0), query(t, at(2), resets), at(30)); percent != 100 || why == "" {
		t.Errorf("without a baseline: MaxCollateralPercent() = %g, %q; want 100 and a reason", percent, why)
	}

	got, err = preview(-120, func(s *flow.Samples) error {
		s.Records = nil
		return nil
	}, resets)
	if err != nil || got.GetUnknown() == "" {
		t.Errorf("without flows: Preview() = %v, %v; want Unknown to be set", got, err)
	}

	got, err = preview(-120, func(s *flow.Samples) error { s.Duplicates = []string{"pe1"}; return nil }, resets)
	if err != nil || !strings.Contains(strings.Join(got.GetNotes(), " "), "pe1") {
		t.Errorf("with duplicates: Preview() = %v, %v; want a note about pe1", got, err)
	}
}

// TestPreviewEstimatesDeliveredSharesUnderOverload checks that a preview estimates the share of
// each service that gets through an overloaded line, and that it accounts for the rules already in
// force.
func TestPreviewEstimatesDeliveredSharesUnderOverload(t *testing.T) {
	answers := sim.Stream{PPS: 200e3, Protocol: 17, From: sim.Values{{53}}, Size: sim.Values{{1200, 1400}}, Crowd: 8, Sources: 900}
	q := query(t, at(2), "proto udp sport 53 => discard")
	// About 2.25 Gbit/s arrive on the wire, so without a rule the line passes 1/2.25 of each
	// service.
	q.Capacity = 1e9
	got, err := impact.NewSession(attackedStore(-300, answers)).Preview(t.Context(), q, at(30))
	if err != nil {
		t.Fatal(err)
	}
	all := got.GetDelivered()
	worst := got.GetServices()[0]
	if all.GetWithRules() < 0.97 || math.Abs(all.GetWithoutRules()-1/2.25) > 0.05 {
		t.Errorf("Delivered = %v, want at least 0.97 with the rules and about 1/2.25 without", all)
	}
	if worst.GetService() != "udp/53 replies" || worst.GetWithRules() != 0 || worst.GetWithoutRules() != all.GetWithoutRules() {
		t.Errorf("worst-hit service = %v, want udp/53 replies, with 0 delivered with the rules and the overall share without", worst)
	}
	// A rule that stops only the flood is already in force, so the new rule can only do harm.
	clean := impact.RuleOf(query(t, at(2), "proto udp sport 53 len >=1000 => discard").Rules[0], 1, 1)
	q.Before = []signature.Rule{clean}
	q.Beside = q.Before
	got, err = impact.NewSession(attackedStore(-300, answers)).Preview(t.Context(), q, at(30))
	if all := got.GetDelivered(); err != nil || all.GetWithoutRules() < 0.99 || all.GetWithRules() >= all.GetWithoutRules() {
		t.Errorf("beside a rule that stops the flood: Delivered = %v, %v; want at least 0.99 without the new rule and less with it", all, err)
	}
}

// TestPreviewReportsPossiblyLegitimateRate checks that a discard of new ESP tunnels is reported as
// dropping possibly legitimate traffic, and that a discard of CharGen answers or a DSCP mark is
// not.
func TestPreviewReportsPossiblyLegitimateRate(t *testing.T) {
	tunnels := sim.Stream{PPS: 20e3, Protocol: 50, Size: sim.Values{{1250}}, Sources: 30}
	for rule, want := range map[string]float64{"proto 50 => discard": 200e6, "proto udp sport 19 => discard": 0, "proto 50 => mark 8": 0} {
		got, err := impact.NewSession(attackedStore(-300, tunnels, sim.ReflectionFlood())).Preview(t.Context(), query(t, at(2), rule), at(30))
		if err != nil || math.Abs(got.GetDoubtfulBitsPerSecond()-want) > want/4 {
			t.Errorf("%s: DoubtfulBitsPerSecond = %g, want %g; error: %v", rule, got.GetDoubtfulBitsPerSecond(), want, err)
		}
	}
}

// restartedCollector is a collector that started during the attack, but whose detector has kept its
// baseline.
type restartedCollector struct{ *store }

func (restartedCollector) Learned(_ context.Context, targets []netip.Prefix) (*flow.Samples, error) {
	w := signature.Window{Seconds: 300}
	for _, r := range sim.Sample(rand.New(rand.NewPCG(1, 1)), targets[0], 2000, w.Seconds, sim.OfficeTraffic()...) {
		w.Samples = append(w.Samples, signature.FromRecord(r))
	}
	return impact.SamplesOf(w, at(100))
}

// TestSessionUsesDetectorBaselineAfterRestart checks that Measure and Derive use the detector's
// learned baseline if the collector started during the attack and so has no earlier flows.
func TestSessionUsesDetectorBaselineAfterRestart(t *testing.T) {
	s := restartedCollector{attackedStore(60, sim.ReflectionFlood())}
	q := query(t, at(2), "proto udp sport 19 => discard")
	rules := impact.Rules{Rules: []signature.Rule{impact.RuleOf(q.Rules[0], 1, 1)}}
	got, err := impact.NewSession(s).Measure(t.Context(), &q.Victim, rules, at(100))
	if err != nil || math.Abs(got.Usual.Bits/85e6-1) > 0.15 || got.Matched < 0.99 {
		t.Errorf("Measure() = %+v, %v; want a baseline of about 85 Mbit/s and Matched >= 0.99", got, err)
	}
	suggested, err := impact.NewSession(s).Derive(t.Context(), &impact.Request{Victim: q.Victim}, at(100))
	if err != nil || suggested.Verdict != signature.Separable {
		t.Errorf("Derive() = %+v, %v; want verdict Separable", suggested, err)
	}
}

// TestInitialLullIsNotTakenForAttackStart checks that the rise after a lull at the beginning of the
// history does not count as the start of an attack, so the baseline has its full length.
func TestInitialLullIsNotTakenForAttackStart(t *testing.T) {
	s := attackedStore(-900)
	s.export = func(s *flow.Samples) error {
		s.Records = slices.DeleteFunc(s.Records, func(r flow.Record) bool { return r.Time.Before(at(-897)) })
		return nil
	}
	got, err := impact.NewSession(s).Preview(t.Context(), query(t, time.Time{}, "=> discard"), at(0))
	if err != nil || got.GetWantedTo().AsTime().Sub(got.GetWantedFrom().AsTime()) != impact.BaselinePeriod {
		t.Errorf("Preview() = %v, %v; want a baseline period of %s", got, err, impact.BaselinePeriod)
	}
}

// TestBaselineExcludesExporterSilence checks that a period in which an exporter was silent does not
// lower the baseline rate. Otherwise legitimate traffic would count as attack traffic that passes
// the rules.
func TestBaselineExcludesExporterSilence(t *testing.T) {
	s := attackedStore(-900, sim.ReflectionFlood())
	silent := func(when time.Time) bool { return !when.Before(at(-600)) && when.Before(at(-150)) }
	s.export = func(s *flow.Samples) error {
		if silent(s.From) && silent(s.To.Add(-time.Second)) {
			return flow.ErrNoFlows
		}
		s.Records = slices.DeleteFunc(s.Records, func(r flow.Record) bool { return silent(r.Time) })
		return nil
	}
	q := query(t, at(2), "proto udp sport 19 => discard")
	rules := impact.Rules{Rules: []signature.Rule{impact.RuleOf(q.Rules[0], 1, 1)}}
	got, err := impact.NewSession(s).Measure(t.Context(), &q.Victim, rules, at(60))
	if err != nil || math.Abs(got.Usual.Bits/85e6-1) > 0.15 || got.PassedShare > 0.005 {
		t.Errorf("Measure() = %+v, %v; want a baseline of about 85 Mbit/s and PassedShare <= 0.005", got, err)
	}
}

// TestPropertyIntervalContainsTrueLoss generates customers whose legitimate traffic is known and
// varies by the minute, and samples it. In nine of ten cases, the estimated interval must contain
// the share of that traffic that a rule drops during the attack. The interval must also be narrow
// enough to be useful.
func TestPropertyIntervalContainsTrueLoss(t *testing.T) {
	// The baseline covers ten minutes, and ends two minutes before the attack.
	const (
		cases  = 300
		before = 10
		gap    = 2
	)
	held := 0
	var widths []float64
	for i := range cases {
		r := rand.New(rand.NewPCG(16, uint64(i)))
		rate := []uint64{100, 1000, 10000}[r.IntN(3)]
		baseline := &impact.Baseline{From: at(-60 * (before + gap)), To: at(-60 * gap), Duration: before * time.Minute}
		var lost, all float64
		for service := range 3 + r.IntN(5) {
			// Each service has a random rate, share of small packets, and variation between
			// minutes. The rule discards service 0, and the loop leaves the attack's minute in
			// bytes.
			samples := math.Exp(r.Float64() * 4) // per minute
			small := r.Float64()
			changes := r.Float64() * 0.4
			memory := r.Float64() * 0.9
			level := r.NormFloat64()
			var bytes float64
			for minute := range before + gap + 1 {
				level = memory*level + math.Sqrt(1-memory*memory)*r.NormFloat64()
				mean := samples * math.Exp(changes*level)
				bytes = mean * (small*64 + (1-small)*1500)
				for left := mean - r.ExpFloat64(); left > 0 && minute < before; left -= r.ExpFloat64() {
					record := flow.Record{
						Time: baseline.From.Add(time.Duration(minute) * time.Minute), Source: netip.MustParseAddr("192.0.2.1"), Destination: host[0].Addr(),
						Protocol: 17, SourcePort: 40000, DestinationPort: uint16(100 + service), Packets: 1, Bytes: 1500, Rate: rate, Weight: 1,
					}
					if r.Float64() < small {
						record.Bytes = 64
					}
					baseline.Records = append(baseline.Records, record)
				}
			}
			all += bytes
			if service == 0 {
				lost = bytes
			}
		}
		got, err := impact.Estimate(query(t, at(0), "proto udp dport 100 => discard"),
			&impact.Traffic{Baseline: baseline, Current: &flow.Samples{From: at(0), To: at(60)}})
		if err != nil {
			t.Fatal(err)
		}
		percent := got.GetWantedPercent()
		if percent.GetLow() <= 100*lost/all && 100*lost/all <= percent.GetHigh() {
			held++
		}
		if len(baseline.Records) > 1000 && percent.GetLow() > 0 {
			widths = append(widths, percent.GetHigh()/percent.GetLow())
		}
	}
	slices.Sort(widths)
	if median := widths[len(widths)/2]; held < cases*9/10 || median > 3.5 {
		t.Errorf("the interval contains the true value in %d of %d cases, median high/low ratio %.1f; want at least %d cases and a ratio of at most 3.5", held, cases, median, cases*9/10)
	}
}
