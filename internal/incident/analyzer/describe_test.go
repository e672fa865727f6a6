package analyzer_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// threeSourceFlood returns 3 Gbit/s of CharGen responses from three hosts.
func threeSourceFlood() sim.Stream {
	return sim.Stream{PPS: 300e3, Protocol: 17, From: sim.Values{{19}}, Size: sim.Values{{1250}}, Crowd: 8, Sources: 3}
}

// leaderWithCapacity returns a leader with a running analyzer, whose customer has the given
// capacity in Gbit/s. All flows enter at edge1.
func leaderWithCapacity(t *testing.T, gigabits float64) *testLeader {
	w := newTestLeader(t)
	w.write(&decide.FinalizeRequest{Level: policy.LevelMax})
	w.put(&inventory.Customer{ID: "uni-a", Official: officialPrefixes(), Capacity: flowspec.BytesPerSecond(gigabits * 1e9 / 8)})
	w.editSamples = func(s *flow.Samples) {
		for i := range s.Records {
			s.Records[i].Exporter = netip.MustParseAddr("192.0.2.1")
			s.Records[i].Input = 7
		}
	}
	w.startAnalyzer(w)
	return w
}

func officialPrefixes() []netip.Prefix {
	return []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
}

func (w *testLeader) put(d inventory.Document) {
	if err := w.Put(&policy.PutDocument{Document: d}); err != nil {
		w.t.Fatal(err)
	}
}

// floodAndReport starts a flood, and reports it five seconds later as an attack of 3 Gbit/s.
func (w *testLeader) floodAndReport(streams ...sim.Stream) {
	w.setFlood(streams...)
	w.wait(5 * time.Second)
	w.report(host, 3)
}

func (w *testLeader) incident() *pb.Incident {
	w.t.Helper()
	all := w.incidents.Snapshot()
	if len(all) != 1 {
		w.t.Fatalf("got %d incidents, want 1: %v", len(all), all)
	}
	return w.incidents.Incident(all[0].GetId(), true)
}

func (w *testLeader) summary() *pb.AttackSummary { return w.incident().GetAttacks()[0] }

func compositionParts(s *pb.AttackSummary, dimension string) []*pb.TrafficPart {
	for _, b := range s.GetComposition() {
		if b.GetDimension() == dimension {
			return b.GetParts()
		}
	}
	return nil
}

func checkNear(t *testing.T, what string, got, want float64) {
	t.Helper()
	if math.Abs(got-want) > want/5 {
		t.Errorf("%s = %g, want %g within 20%%", what, got, want)
	}
}

// TestSummaryDescribesAttackBeforeAndAfterRule checks the summary that the analyzer builds for a
// flood of 3 Gbit/s on a line of 1 Gbit/s. It must show the flood's source port, senders and
// ingress interface, and the share of legitimate traffic that is delivered before and after a
// discard rule.
func TestSummaryDescribesAttackBeforeAndAfterRule(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		w.floodAndReport(threeSourceFlood())
		w.wait(25 * time.Second)
		s := w.summary()
		if len(s.GetMissing()) > 0 || len(s.GetServices()) == 0 {
			t.Fatalf("summary of the unmitigated attack = %v, want nothing missing and at least one service", s)
		}
		port := compositionParts(s, "source_port")[0]
		if port.GetValue() != "udp/19" || port.UsualShare == nil || port.GetUsualShare() > 0.01 {
			t.Errorf("top source port = %v, want udp/19 with a usual share of at most 0.01", port)
		}
		checkNear(t, "the top port's rate", port.GetBitsPerSecond(), 3e9)
		for _, source := range compositionParts(s, "source")[:3] {
			checkNear(t, "the rate of "+source.GetValue(), source.GetBitsPerSecond(), 1e9)
		}
		if got := compositionParts(s, "interface")[0].GetValue(); got != "edge1 ifIndex 7" {
			t.Errorf("top ingress interface = %q, want edge1 ifIndex 7", got)
		}
		usual := s.GetUsualBitsPerSecond()
		// Without a rule, the line of 1 Gbit/s delivers the same share of the flood and of the
		// usual traffic.
		congested := 1e9 / (3e9 + usual)
		checkNear(t, "delivery without rules", s.GetServices()[0].GetWithRules(), congested)
		checkNear(t, "the traffic before the attack", s.GetTraffic().GetPoints()[25].GetArrives(), usual)
		if before := s.GetTraffic().GetPoints()[0]; before.Arrives != nil {
			t.Errorf("chart point from before the flow store began = %v, want Arrives unset", before)
		}

		// A rule now discards the flood.
		w.startMitigation(host, chargen, discard)
		w.wait(30 * time.Second)
		s = w.summary()
		checkNear(t, "delivery with the rule", s.GetServices()[0].GetWithRules(), 1)
		checkNear(t, "delivery without it", s.GetServices()[0].GetWithoutRules(), congested)
		if service := s.GetServices()[0]; service.GetCongested() || !service.GetCongestedWithoutRules() {
			t.Errorf("delivery under the rule = %v, want the line congested only without the rule", service)
		}
		last := s.GetTraffic().GetPoints()[len(s.GetTraffic().GetPoints())-1]
		checkNear(t, "offered", last.GetArrives(), 3e9+usual)
		// The flood leaves about 40 samples for the legitimate traffic, so its rate is rough.
		if passed := last.GetThrough(); passed < usual/4 || passed > 3*usual {
			t.Errorf("passing rate = %g, want %g to %g", passed, usual/4, 3*usual)
		}

		sources := w.incident().GetSources().GetSources()
		if len(sources) != 3 {
			t.Fatalf("sources = %v, want the 3 attackers", sources)
		}
		for _, one := range sources {
			seconds := one.GetLastSeen().AsTime().Sub(one.GetFirstSeen().AsTime()).Seconds()
			checkNear(t, "the recorded rate of "+one.GetAddress(), 8*one.GetBytes()/seconds, 1e9)
		}
	})
}

// chartShape returns one character for each point of the chart from the given time: F for the
// flood, u for the baseline traffic, - for a gap and ? for any other rate.
func chartShape(chart *pb.GetTrafficResponse, from time.Time) string {
	var out []byte
	for _, p := range chart.GetPoints()[from.Sub(chart.GetStart().AsTime())/incident.Step:] {
		switch {
		case p.Arrives == nil:
			out = append(out, '-')
		case p.GetArrives() > 2.7e9:
			out = append(out, 'F')
		case p.GetArrives() < 0.3e9:
			out = append(out, 'u')
		default:
			out = append(out, '?')
		}
	}
	return string(out)
}

// TestChartShowsOnlyWhatWasMeasured checks that the chart follows the flow samples and not the
// detector's report. The flood is mitigated and stays reported. After 40 seconds the row's event
// happens, and 60 more seconds pass.
func TestChartShowsOnlyWhatWasMeasured(t *testing.T) {
	for name, row := range map[string]struct {
		then func(*testLeader)
		want string
	}{
		// Each character is a point of ten seconds: F for the flood, u for the usual traffic and -
		// for a gap.
		"the flood ends": {func(w *testLeader) { w.setFlood() }, "FFFFuuuuu"},
		"the store hangs, and has the flows afterwards": {func(w *testLeader) {
			w.withLock(func() { w.storeHangs = true })
			time.AfterFunc(20*time.Second, func() { w.withLock(func() { w.storeHangs = false }) })
		}, "FFFFFFFF"},
		"the exporter pauses": {func(w *testLeader) {
			from := time.Now()
			paused := func(r flow.Record) bool { return !r.Time.Before(from) && r.Time.Sub(from) < 20*time.Second }
			w.withLock(func() { w.editSamples = func(s *flow.Samples) { s.Records = slices.DeleteFunc(s.Records, paused) } })
		}, "FFFF--FFF"},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				began := time.Now()
				w := leaderWithCapacity(t, 1)
				w.floodAndReport(threeSourceFlood())
				w.startMitigation(host, chargen, discard)
				w.wait(35 * time.Second)
				row.then(w)
				w.wait(time.Minute)
				if got := chartShape(w.summary().GetTraffic(), began); !strings.HasPrefix(got, row.want) {
					t.Errorf("chart = %s, want it to begin with %s", got, row.want)
				}
			})
		})
	}
}

// TestChartShowsNoLeakWhenALimitIsReplaced checks that replacing one rate limit with another does
// not make the attack's chart show the whole flood as getting through.
func TestChartShowsNoLeakWhenALimitIsReplaced(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		w.floodAndReport(threeSourceFlood())
		w.startMitigation(host, chargen, limit(300))
		w.wait(35 * time.Second)
		w.write(&decide.WithdrawRequest{ID: 1})
		w.startMitigation(host, chargen, limit(400))
		w.wait(25 * time.Second)
		points := w.summary().GetTraffic().GetPoints()
		for _, p := range points[len(points)-4:] {
			if p.GetThrough() > 1e9 {
				t.Errorf("a point shows %g bit/s getting through, want at most 1e9", p.GetThrough())
			}
		}
	})
}

// TestTrafficCurveDropsToZeroWhenFloodEnds checks that the traffic curve drops to zero after a
// flood ends, although the mean of the last minute still includes the flood and the detector still
// reports it.
func TestTrafficCurveDropsToZeroWhenFloodEnds(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		w.floodAndReport(threeSourceFlood())
		w.startMitigation(host, chargen, discard)
		w.wait(35 * time.Second)
		w.setFlood()
		w.wait(incident.Step)
		for i := range 7 {
			w.wait(incident.Step)
			w.report(host, 3)
			if sum := w.incidents.RecordStep(w.State(), nil, time.Now()).Sums[0]; sum.Arrives > 0 {
				t.Errorf("%d steps after the end: Arrives = %g, want at most 0", i+2, sum.Arrives)
			}
		}
	})
}

// TestCompositionIgnoresPartialLastPeriod checks that an attack's composition is not overwritten by
// a sampling period that contains only the last seconds of the flood, which would understate its
// rate.
func TestCompositionIgnoresPartialLastPeriod(t *testing.T) {
	for _, lasts := range []time.Duration{47 * time.Second, 50 * time.Second, 53 * time.Second} {
		faketime.Test(t, func(t *testing.T) {
			w := leaderWithCapacity(t, 1)
			w.floodAndReport(threeSourceFlood())
			w.wait(lasts)
			w.setFlood()
			w.wait(40 * time.Second)
			checkNear(t, "the flood of "+lasts.String(), compositionParts(w.summary(), "source_port")[0].GetBitsPerSecond(), 3e9)
		})
	}
}

// TestWithoutFlowsTheReportedRateIsPlottedOnce checks the summaries of attacks when the flow store
// is absent or fails. Each must have no sampled data, one reason for that, and a chart with a
// single point at the rate that the detector reported.
func TestWithoutFlowsTheReportedRateIsPlottedOnce(t *testing.T) {
	for _, name := range []string{"no store", "dead store"} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				began := time.Now()
				w := newTestLeader(t)
				w.flows.Fault = func(context.Context) error { return errors.New("connection refused") }
				// For "no store", the map yields a nil flow store.
				w.startAnalyzer(map[string]flow.Sampler{"dead store": w}[name])
				const attacks = 100
				for i := range attacks {
					w.report(fmt.Sprintf("203.0.113.%d/32", 2*i), 3)
				}
				w.wait(35 * time.Second)
				for _, s := range w.incident().GetAttacks()[:attacks] {
					claims := len(s.GetComposition())+len(s.GetServices()) > 0 || s.UsualBitsPerSecond != nil || s.GetTraffic().GetEstimated()
					if claims || len(s.GetMissing()) != 1 || chartShape(s.GetTraffic(), began) != "F" {
						t.Fatalf("summary = %v, want no sampled data, one Missing reason, and a chart with one point at the reported rate", s)
					}
				}
			})
		})
	}
}

// TestBaselineIsQueriedOncePerVictim checks that the effect estimate, the attack's description and
// a rule suggestion all reuse the baseline that was sampled first.
func TestBaselineIsQueriedOncePerVictim(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		w.floodAndReport(threeSourceFlood())
		request := &impact.Request{Victim: impact.Victim{Targets: []netip.Prefix{netip.MustParsePrefix(host)}, Reported: time.Now()}}
		w.wait(3 * time.Minute)
		suggestion, err := w.scheduler.Session(request.Targets, request.Reported).Derive(t.Context(), request, time.Now())
		if err != nil || suggestion.Excess.Bits < 2.5e9 || w.baselines.Load() != 1 {
			t.Errorf("%d baseline queries, Derive() = %+v, %v; want 1 query, an excess of at least 2.5e9 bit/s and no error", w.baselines.Load(), suggestion, err)
		}
	})
}
