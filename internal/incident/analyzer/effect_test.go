package analyzer_test

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// stateNames names the states of an attack in failure messages.
var stateNames = map[incident.State]string{
	incident.Gone:     "Gone",
	incident.Open:     "Open",
	incident.Awaiting: "Awaiting",
	incident.Held:     "Held",
	incident.Unproven: "Unproven",
	incident.Observed: "Observed",
}

const (
	host    = "203.0.113.10/32"
	chargen = "proto udp sport 19"
	unknown = incident.Unknown
)

var discard = attack.Action{Kind: attack.Discard}

func limit(megabits float64) attack.Action {
	return attack.Action{Kind: attack.RateLimit, Rate: flowspec.BytesPerSecond(megabits * 1e6 / 8)}
}

// testLeader is a single-node cluster with a simulated flow store, which starts with two minutes of
// an office's normal traffic. It implements flow.Store.
type testLeader struct {
	*apitest.Cluster
	t         testing.TB
	incidents *incident.Store
	flows     *sim.Store
	queries   atomic.Int64
	baselines atomic.Int64 // number of baseline queries for a single host
	scheduler *analyzer.Scheduler

	mu          sync.Mutex // guards the fields below
	changes     []trafficChange
	editSamples func(*flow.Samples) // modifies each query result; may be nil
	storeHangs  bool
	storeError  error // if not nil, the result of each query

	port            atomic.Pointer[pb.PortLoad]
	probes          atomic.Pointer[congestion.Probes]
	isFollower      atomic.Bool
	neighbourLoaded atomic.Bool // if true, 198.51.100.0/24 gets the same load
}

type trafficChange struct {
	at      time.Time
	streams []sim.Stream
	tcpLoss float64 // the share by which the office's TCP backs off
}

func (w *testLeader) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	w.queries.Add(1)
	if q.To.Sub(q.From) == impact.BaselinePeriod && q.Targets[0].IsSingleIP() {
		w.baselines.Add(1)
	}
	w.mu.Lock()
	if w.storeHangs {
		w.mu.Unlock()
		<-ctx.Done()
		return nil, ctx.Err()
	}
	defer w.mu.Unlock()
	if w.storeError != nil {
		return nil, w.storeError
	}
	// The other addresses receive no traffic.
	q.Targets = []netip.Prefix{netip.MustParsePrefix(host)}
	s, err := w.flows.Sample(ctx, q)
	if err == nil && w.editSamples != nil {
		w.editSamples(s)
	}
	return s, err
}

func (w *testLeader) Coverage(ctx context.Context, targets []netip.Prefix) (flow.Coverage, error) {
	return w.flows.Coverage(ctx, targets)
}

func (w *testLeader) withLock(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func newTestLeader(t testing.TB) *testLeader {
	w := &testLeader{Cluster: apitest.NewCluster(time.Now(), controller.Member{ID: "n1"}), t: t, incidents: incident.New(incident.Config{})}
	w.flows = &sim.Store{Since: time.Now().Truncate(time.Second).Add(-2 * time.Minute), Streams: func(at time.Time) []sim.Stream {
		for _, c := range slices.Backward(w.changes) {
			if !at.Before(c.at) {
				office := sim.OfficeTraffic()
				office[0].PPS *= 1 - c.tcpLoss
				return append(office, c.streams...)
			}
		}
		return sim.OfficeTraffic()
	}}
	w.write(&decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.Customer{ID: "uni-a", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}},
		&inventory.Router{
			Name: "edge1", Address: netip.MustParseAddr("192.0.2.1"), ASN: 65010, Group: "edge", Families: []flowspec.Family{flowspec.IPv4},
			Validation: inventory.ValidationDisabled, Profile: "gobgp", MaxPrefix: 1000,
		},
	}})
	return w
}

// startAnalyzer runs the analyzer on store until the test ends.
func (w *testLeader) startAnalyzer(store flow.Sampler) {
	w.probes.Store(&congestion.Probes{})
	w.scheduler = analyzer.NewScheduler(store, time.Now)
	analyzer.Watch(analyzer.Config{}, analyzer.Deps{
		Cluster: w.cluster(), Scheduler: w.scheduler, Incidents: w.incidents, Logger: slog.New(slog.DiscardHandler),
		Port:   func(string) *pb.PortLoad { return w.port.Load() },
		Probes: func(string) congestion.Probes { return *w.probes.Load() },
	})
	runScheduler(w.t, w.scheduler)
}

func runScheduler(t testing.TB, scheduler *analyzer.Scheduler) {
	var running sync.WaitGroup
	running.Go(func() {
		if err := scheduler.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)
}

func (w *testLeader) cluster() analyzer.Cluster {
	return analyzer.Cluster{State: w.State, Leads: func() bool { return !w.isFollower.Load() }}
}

func (w *testLeader) write(r decide.Request) {
	w.t.Helper()
	out, err := w.Node("n1").Write(w.t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: r})
	if err != nil || out.Decision.Verdict.Kind == record.Refused {
		w.t.Fatalf("Write(): error %v, verdict %+v; want it accepted", err, out.Decision.Verdict)
	}
}

func (w *testLeader) setFlood(streams ...sim.Stream) {
	w.withLock(func() { w.changes = append(w.changes, trafficChange{at: time.Now(), streams: streams}) })
}

// report reports a UDP flood, which no policy matches.
func (w *testLeader) report(target string, gigabits float64) {
	s := attack.Signal{Source: "d", AttackID: target, Kind: attack.SignalStart, Vector: attack.VectorUDPFlood, Targets: []netip.Prefix{netip.MustParsePrefix(target)}, BitsPerSecond: gigabits * 1e9}
	verdicts, err := w.Node("n1").Report(w.t.Context(), "detector/d", []attack.Signal{s})
	if err != nil {
		w.t.Fatal(err)
	}
	w.incidents.Add(w.State(), &s, verdicts[0], time.Now(), incident.Facts{})
}

// startMitigation starts a manual mitigation. If match is for UDP, the mitigation has the vector of
// the reported attack. Otherwise only its estimated effect links it to the attack.
func (w *testLeader) startMitigation(target, match string, a attack.Action) {
	w.t.Helper()
	m, err := flowspec.ParseMatch("ipv4 " + match)
	if err != nil {
		w.t.Fatal(err)
	}
	request := &decide.StartRequest{Targets: []netip.Prefix{netip.MustParsePrefix(target)}, Match: m, Action: a, AtOnce: "test"}
	if strings.Contains(match, "udp") {
		request.Vector = attack.VectorUDPFlood
	}
	w.write(request)
}

func (w *testLeader) wait(d time.Duration) {
	<-time.After(d)
	w.Advance(d)
	synctest.Wait()
}

// setForwardingStatus sets the forwarding status in the flow records of CharGen responses.
func (w *testLeader) setForwardingStatus(status flow.Status) {
	w.withLock(func() {
		w.editSamples = func(s *flow.Samples) {
			for i := range s.Records {
				if s.Records[i].SourcePort == 19 {
					s.Records[i].Status = status
				}
			}
		}
	})
}

// sampleAfterFilter simulates a router that samples after filtering. From now on, it exports only
// one in oneIn of the CharGen records.
func (w *testLeader) sampleAfterFilter(oneIn int) {
	from, n := time.Now(), 0
	w.withLock(func() {
		w.editSamples = func(s *flow.Samples) {
			s.Records = slices.DeleteFunc(s.Records, func(r flow.Record) bool { n++; return r.SourcePort == 19 && !r.Time.Before(from) && n%oneIn != 0 })
		}
	})
}

// loseDatagrams makes the collector lose one in oneIn flow datagrams from now on.
func (w *testLeader) loseDatagrams(oneIn int) {
	from, n := time.Now(), 0
	w.withLock(func() {
		w.editSamples = func(s *flow.Samples) {
			s.Records = slices.DeleteFunc(s.Records, func(r flow.Record) bool { n++; return !r.Time.Before(from) && n%oneIn == 0 })
			s.Lost = 1 / float64(oneIn)
		}
	})
}

// metrics returns the first series of each metric, as name and value.
func (w *testLeader) metrics() (out []string) {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(analyzer.NewCollector(w.cluster(), w.incidents))
	families, err := registry.Gather()
	if err != nil {
		w.t.Fatal(err)
	}
	for _, f := range families {
		out = append(out, fmt.Sprint(f.GetName(), " ", f.GetMetric()[0].GetGauge().GetValue()))
	}
	return out
}

// TestAnalyzerEstimatesRuleEffectFromFlowSamples checks the effect that the analyzer estimates from
// flow samples, and the resulting state and metrics, for various floods, rules and failures of the
// flow export.
func TestAnalyzerEstimatesRuleEffectFromFlowSamples(t *testing.T) {
	// The reflection has 2.59 Gbit/s in 350 kpps, and the resets have 128 Mbit/s in 400 kpps.
	reflection, resets := sim.ReflectionFlood(), sim.TCPResetFlood()
	answers := dnsAnswers()
	begin := func(w *testLeader, streams ...sim.Stream) {
		w.setFlood(streams...)
		w.wait(3 * time.Second)
		w.report(host, 2.5)
	}
	// These are the attack's rate, the shares of the attack that the rules match and pass, and the
	// shares that the rules drop of all legitimate traffic and of the worst affected service.
	type estimates struct{ gigabits, matched, passed, lost, serviceLost float64 }
	// Each row runs do, and is checked 50 seconds later. The reflection comes from UDP port 19
	// (CharGen), and the argument of limit is in Mbit/s. The field hit says whether the customer
	// counts as affected.
	for _, row := range []struct {
		name    string
		do      func(*testLeader)
		want    estimates
		service string
		state   incident.State
		hit     bool
		why     string // substring of Why.Text or of Effect.NoAttack
	}{
		{"unmitigated", func(w *testLeader) { begin(w, reflection) }, estimates{2.59, 0, 1, 0, 0}, "", incident.Open, true, "no policy"},
		{"stopped", func(w *testLeader) {
			begin(w, reflection)
			w.startMitigation(host, chargen, discard)
		}, estimates{2.59, 1, 0, 0, 0}, "", incident.Held, false, "M1 lets none of the attack through (estimate)"},
		{"a full rate limit starves a small service", func(w *testLeader) {
			begin(w, answers)
			w.startMitigation(host, "proto udp sport 53", limit(50))
		}, estimates{2.08, 1, 0.024, 0.014, 0.976}, "udp/53 replies", incident.Held, true, "M1 drops 98 % of legitimate udp/53 replies"},
		{"a limit on SYNs refuses new connections", func(w *testLeader) {
			begin(w, sim.Stream{PPS: 300e3, Protocol: 6, To: sim.Values{{587}}, Size: sim.Values{{40}}, Flags: sim.Values{{2}}})
			w.startMitigation(host, "proto tcp tcp-flags syn", limit(5))
		}, estimates{0.096, 1, 0.05, 0.007, 0.95}, "new tcp/587 connections", incident.Held, true, "M1 drops"},
		{"a wide rate limit stops only a part", func(w *testLeader) {
			begin(w, reflection)
			w.startMitigation(host, chargen, limit(780))
		}, estimates{2.59, 1, 0.3, 0, 0}, "", incident.Unproven, false, "% through (estimate)"},
		{"a discard takes precedence over a limit on the prefix", func(w *testLeader) {
			begin(w, reflection)
			w.startMitigation("203.0.113.0/24", "proto udp", limit(100))
			w.startMitigation(host, chargen, discard)
		}, estimates{2.59, 1, 0, 0, 0}, "", incident.Held, false, "lets none of the attack through"},
		{"small packets are weighted by packet rate", func(w *testLeader) {
			begin(w, reflection, resets)
			w.startMitigation(host, chargen, discard)
		}, estimates{2.72, 0.47, 0.53, 0, 0}, "", incident.Open, true, "mostly RST flood"},
		{"the vector shifts after the baseline has expired", func(w *testLeader) {
			begin(w, reflection)
			w.startMitigation(host, chargen, discard)
			w.wait(20 * time.Second)
			w.withLock(func() { w.flows.Since = time.Now().Truncate(time.Second) })
			w.setFlood(resets)
		}, estimates{0.128, 0, 1, 0, 0}, "", incident.Open, true, "M1 lets 100 % through (estimate)"},
		{"forwarding status is dropped", func(w *testLeader) {
			begin(w, reflection)
			w.startMitigation(host, chargen, discard)
			w.setForwardingStatus(flow.Dropped)
		}, estimates{2.59, 1, 0, 0, 0}, "", incident.Held, false, "lets none of the attack through"},
		{"forwarding status is forwarded", func(w *testLeader) {
			begin(w, reflection)
			w.startMitigation(host, chargen, discard)
			w.setForwardingStatus(flow.Forwarded)
		}, estimates{2.59, 1, 1, 0, 0}, "", incident.Open, true, "M1 lets 100 % through"},
		{"sampled after a discard", func(w *testLeader) {
			begin(w, reflection)
			w.startMitigation(host, chargen, discard)
			w.sampleAfterFilter(math.MaxInt)
			w.wait(30 * time.Second)
		}, estimates{unknown, unknown, unknown, 0, 0}, "", incident.Unproven, false, "after filtering"},
		{"sampled after a rate limit", func(w *testLeader) {
			begin(w, reflection)
			w.startMitigation(host, "proto udp", limit(300))
			w.sampleAfterFilter(10)
		}, estimates{unknown, unknown, unknown, unknown, unknown}, "", incident.Unproven, false, "after filtering"},
		{"a few datagrams are lost", func(w *testLeader) {
			begin(w, reflection)
			w.startMitigation(host, chargen, limit(780))
			w.loseDatagrams(50)
		}, estimates{2.59, 1, 0.3, 0, 0}, "", incident.Unproven, false, "% through (estimate)"},
		{"lost datagrams hide the load of a rate limit", func(w *testLeader) {
			begin(w, answers)
			w.startMitigation(host, "proto udp sport 53", limit(1200))
			w.loseDatagrams(2)
		}, estimates{unknown, unknown, unknown, unknown, unknown}, "", incident.Unproven, false, "50 % of the flow datagrams were lost"},
		{"harm is found despite lost datagrams", func(w *testLeader) {
			begin(w, answers)
			w.startMitigation(host, "proto udp sport 53", limit(50))
			w.loseDatagrams(4)
		}, estimates{unknown, unknown, unknown, unknown, 0.976}, "udp/53 replies", incident.Unproven, true, "of legitimate udp/53 replies"},
		{"a leak is found despite lost datagrams", func(w *testLeader) {
			begin(w, reflection, resets)
			w.startMitigation(host, chargen, discard)
			w.loseDatagrams(4)
		}, estimates{unknown, unknown, unknown, 0, 0}, "", incident.Open, true, "mostly RST flood"},
		{"the exporter falls silent", func(w *testLeader) {
			begin(w, reflection)
			w.startMitigation(host, chargen, discard)
			w.wait(10 * time.Second)
			w.withLock(func() { w.editSamples = func(s *flow.Samples) { s.Records = nil } })
		}, estimates{unknown, unknown, unknown, unknown, unknown}, "", incident.Unproven, false, "silent"},
		{"no baseline", func(w *testLeader) {
			w.withLock(func() { w.flows.Since = time.Now().Truncate(time.Second) })
			begin(w, reflection)
			w.startMitigation(host, chargen, discard)
		}, estimates{unknown, unknown, unknown, unknown, unknown}, "", incident.Unproven, false, "no flows from before"},
		{"the store hangs", func(w *testLeader) {
			begin(w, reflection)
			w.startMitigation(host, chargen, discard)
			w.wait(10 * time.Second)
			w.withLock(func() { w.storeHangs = true })
		}, estimates{unknown, unknown, unknown, unknown, unknown}, "", incident.Unproven, false, "did not answer"},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := newTestLeader(t)
				w.startAnalyzer(w)
				row.do(w)
				w.wait(50 * time.Second)
				got := w.incidents.List(w.State(), "", time.Now())[0]
				e := got.Effect
				near := func(name string, got, want, within float64) {
					if (got < 0) != (want < 0) || want >= 0 && math.Abs(got-want) > within {
						t.Errorf("%s = %.3f, want %.3f within %.3f", name, got, want, within)
					}
				}
				near("the rate", e.Bits/1e9, row.want.gigabits, row.want.gigabits/10)
				near("matched", e.Matched, row.want.matched, 0.04)
				near("passed", e.Passed, row.want.passed, 0.04)
				near("lost", e.Lost, row.want.lost, 0.02)
				near("the service's loss", e.ServiceLost, row.want.serviceLost, 0.04)
				if e.Service != row.service || got.State != row.state || got.Hit != row.hit || !strings.Contains(got.Why.Text+e.NoAttack, row.why) {
					t.Errorf("got service %q, state %s, hit %v, reason %q; want %q, %s, %v and a reason with %q\neffect: %+v",
						e.Service, stateNames[got.State], got.Hit, got.Why.Text, row.service, stateNames[row.state], row.hit, row.why, e)
				}
				if got.State == incident.Held && !got.Estimated {
					t.Error("state is Held with Estimated = false, want true")
				}
				for name, want := range map[string]bool{
					"customers_hit": row.hit, "mitigations_harming": row.want.serviceLost > 0, "mitigations_leaking": row.state == incident.Open && got.Mitigation != 0,
				} {
					if metrics := w.metrics(); slices.Contains(metrics, "tidegate_"+name+" 1") != want {
						t.Errorf("metrics = %q, want (tidegate_%s is 1) = %v", metrics, name, want)
					}
				}
			})
		})
	}
}

// TestManualMitigationIsMeasuredWithoutReport checks that a manual mitigation gets an effect, a
// traffic summary and metrics although no detector reports an attack.
func TestManualMitigationIsMeasuredWithoutReport(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newTestLeader(t)
		w.startAnalyzer(w)
		w.setFlood(sim.ReflectionFlood())
		w.wait(20 * time.Second)
		w.startMitigation(host, "proto udp", discard)
		w.wait(30 * time.Second)
		w.incidents.RecordStep(w.State(), nil, time.Now())
		m, _ := w.State().Mitigation(1)
		h := w.incidents.History(m).GetSummary()
		if h.GetPeakBitsPerSecond() < 2.3e9 || incident.FloatOrUnknown(h.PassedShare) != 0 || h.GetServiceLostShare() != 1 ||
			h.GetHarmed().AsDuration() != incident.Step || !h.GetEstimated() {
			t.Errorf("summary = %v, want an estimate with peak >= 2.3e9, passed share 0, service lost share 1 and one step of harm", h)
		}
		for _, want := range []string{"tidegate_effect_matched_ratio 1", "tidegate_effect_passed_ratio 0", "tidegate_effect_service_lost_ratio 1", "tidegate_mitigations_leaking 0"} {
			if got := w.metrics(); !slices.Contains(got, want) {
				t.Errorf("metrics = %q, want them to include %q", got, want)
			}
		}
	})
}

// TestRouterCountersOverrideEstimate checks that router counters far below the estimated matching
// traffic reveal a leak. They count only if all routers report, because the attack may enter at any
// of them.
func TestRouterCountersOverrideEstimate(t *testing.T) {
	// The samples show that the rule matches 2.59 Gbit/s. Met is the rate that the only router
	// counts. Below half of the estimate, the rest of the flood is taken to pass.
	for name, row := range map[string]struct {
		count  incident.Count
		passed float64
	}{
		"the rule counts nothing":     {incident.Count{Routers: 1}, 1},
		"it counts a fifth":           {incident.Count{Met: 0.52e9, Routers: 1}, 0.8},
		"it counts a little less":     {incident.Count{Met: 2e9, Routers: 1}, 0},
		"the router does not report":  {incident.Count{}, 0},
		"it gives no rate for a rule": {incident.Count{Passed: unknown, Routers: 1}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := newTestLeader(t)
				w.startAnalyzer(w)
				w.setFlood(sim.ReflectionFlood())
				w.wait(3 * time.Second)
				w.report(host, 2.5)
				w.startMitigation(host, chargen, discard)
				for range 4 {
					w.wait(incident.Step)
					w.incidents.RecordStep(w.State(), map[record.MitigationID]incident.Count{1: row.count}, time.Now())
				}
				got := w.incidents.List(w.State(), "", time.Now())[0]
				leaks := row.passed > 0
				if math.Abs(got.Share-row.passed) > 0.03 || (got.Effect.Contradiction != "") != leaks || got.Hit != leaks {
					t.Errorf("Share = %g, Hit = %t (%s); want share %g, and Hit and a contradiction = %t\neffect: %+v",
						got.Share, got.Hit, got.Why.Text, row.passed, leaks, got.Effect)
				}
			})
		})
	}
}

// TestPossiblyLegitimateDropRateOutlastsTraffic has a transfer stop under the rule of a false
// alarm. The estimate must still report that the dropped traffic may have been legitimate.
func TestPossiblyLegitimateDropRateOutlastsTraffic(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newTestLeader(t)
		w.startAnalyzer(w)
		// The transfer has 200 Mbit/s.
		w.setFlood(sim.Stream{PPS: 20e3, Protocol: 17, To: sim.Values{{4500}}, Size: sim.Values{{1250}}, Sources: 30})
		w.wait(10 * time.Second)
		w.report(host, 0.2)
		w.startMitigation(host, "proto udp dport 4500", discard)
		w.wait(5 * time.Second)
		w.setFlood()
		w.wait(90 * time.Second)
		if e := w.incidents.List(w.State(), "", time.Now())[0].Effect; math.Abs(e.Doubtful/200e6-1) > 0.3 {
			t.Errorf("effect = %+v, want Doubtful within 30%% of 200e6", e)
		}
	})
}

// TestEstimateExpiresAfterRulesChange checks that, if the flow store hangs when a rule starts, the
// earlier estimate of the passing share becomes Unknown instead of staying at 100%.
func TestEstimateExpiresAfterRulesChange(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newTestLeader(t)
		w.startAnalyzer(w)
		w.setFlood(sim.ReflectionFlood())
		w.report(host, 2.5)
		w.wait(8 * time.Second)
		before := w.incidents.List(w.State(), "", time.Now())[0].Effect
		w.withLock(func() { w.storeHangs = true })
		w.startMitigation(host, chargen, discard)
		w.wait(13 * time.Second)
		if after := w.incidents.List(w.State(), "", time.Now())[0].Effect; before.Passed != 1 || after.Passed != unknown {
			t.Errorf("Passed = %v before the rule and %v with the rule and a hung store, want 1 and Unknown", before.Passed, after.Passed)
		}
	})
}

// TestEffectIsUnknownWithoutFlowStore checks that a leader without a flow store reports an attack's
// passing share and the loss of legitimate traffic as Unknown, and gives that reason.
func TestEffectIsUnknownWithoutFlowStore(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newTestLeader(t)
		w.startAnalyzer(nil)
		w.report(host, 2)
		w.wait(2 * time.Second)
		if e := w.incidents.List(w.State(), "", time.Now())[0].Effect; e.NoAttack != "the leader has no flow store" || e.Passed != unknown || e.Lost != unknown {
			t.Errorf("effect = %+v, want Passed and Lost unknown because the leader has no flow store", e)
		}
	})
}

// lateStore is a flow store whose collector connects at some time.
type lateStore struct {
	*testLeader
	connected atomic.Bool
}

func (s *lateStore) Absent() bool { return !s.connected.Load() }

// TestFlowStoreCountsOnceCollectorConnects checks that a store without a collector is neither queried
// nor reported as failing, and that it is used as soon as it has one.
func TestFlowStoreCountsOnceCollectorConnects(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newTestLeader(t)
		store := &lateStore{testLeader: w}
		w.startAnalyzer(store)
		w.setFlood(sim.ReflectionFlood())
		w.report(host, 2.5)
		w.wait(8 * time.Second)
		if e := w.incidents.List(w.State(), "", time.Now())[0].Effect; e.NoAttack != "the leader has no flow store" {
			t.Errorf("without a collector, effect = %+v, want it to name the missing flow store", e)
		}
		store.connected.Store(true)
		w.wait(8 * time.Second)
		if e := w.incidents.List(w.State(), "", time.Now())[0].Effect; e.Passed != 1 {
			t.Errorf("with a collector, effect = %+v, want Passed = 1", e)
		}
	})
}

// TestOnlyLargestAttacksAreSampled reports 250 attacks. The number of flow queries must stay
// bounded, and the smallest attack must be excluded because it is not among the 200 largest.
func TestOnlyLargestAttacksAreSampled(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newTestLeader(t)
		w.flows.Fault = func(context.Context) error { return flow.ErrNoFlows }
		w.startAnalyzer(w)
		for i := range 250 {
			w.report(fmt.Sprintf("203.0.113.%d/32", i), float64(1+i))
		}
		w.wait(4 * time.Second)
		list := w.incidents.List(w.State(), "", time.Now())
		// The bound allows three queries for each of the 200 sampled attacks, and five others.
		if first, last := list[0].Effect.NoAttack, list[249].Effect.NoAttack; !strings.Contains(last, "200 largest") || first == last || w.queries.Load() > 3*200+5 {
			t.Errorf("%d queries, NoAttack = %q for the largest and %q for the smallest attack; want at most 605 queries, and only the smallest to cite the 200 largest",
				w.queries.Load(), first, last)
		}
	})
}

// BenchmarkEstimate measures the leader's work for one victim after it has received the baseline
// and the current samples.
func BenchmarkEstimate(b *testing.B) {
	r, target := rand.New(rand.NewPCG(1, 1)), netip.MustParsePrefix(host)
	window := func(seconds float64, streams ...sim.Stream) signature.Window {
		w := signature.Window{Seconds: seconds}
		for _, record := range sim.Sample(r, target, 2000, seconds, streams...) {
			w.Samples = append(w.Samples, signature.FromRecord(record))
		}
		return w
	}
	legitimate, current := signature.NewLegitimate(window(600, sim.OfficeTraffic()...), target.Addr()), window(8, append(sim.OfficeTraffic(), sim.ReflectionFlood())...)
	var rules []signature.Rule
	for port := range 8 {
		m, err := flowspec.ParseMatch(fmt.Sprintf("ipv4 dst %s proto udp sport %d", host, 12+port))
		if err != nil {
			b.Fatal(err)
		}
		rules = append(rules, signature.Rule{Match: m, Owner: 1})
	}
	for b.Loop() {
		if e := signature.Measure(legitimate, current, signature.Window{}, rules); e.Matched < 0.99 {
			b.Fatalf("Measure() = %+v, want Matched >= 0.99", e)
		}
	}
}

// TestRuleHarmsOnlyIfWorseThanNoRule checks that a rule counts as harmful only if a service is
// worse off with it than without it. The flood imitates the responses to the office's DNS queries.
func TestRuleHarmsOnlyIfWorseThanNoRule(t *testing.T) {
	// The flood has 2.08 Gbit/s. The field gigabits is the capacity of the line, and the limits are
	// in Mbit/s.
	for name, row := range map[string]struct {
		gigabits float64
		action   attack.Action
		harms    bool
	}{
		"a limit at the free capacity":  {1, limit(800), false},
		"a limit that wastes the line":  {1, limit(400), true},
		"a limit on a line with room":   {10, limit(800), true},
		"a discard on an overfull line": {0.1, discard, true},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := leaderWithCapacity(t, row.gigabits)
				w.floodAndReport(dnsAnswers())
				w.startMitigation(host, "proto udp sport 53", row.action)
				w.wait(30 * time.Second)
				if e := w.incidents.Effects().OfMitigation(1); e.Harms != row.harms || e.ServiceLost < 0.5 {
					t.Errorf("effect = %+v, want Harms = %t and ServiceLost >= 0.5", e, row.harms)
				}
			})
		})
	}
}

// dnsAnswers returns 2.08 Gbit/s of large DNS responses.
func dnsAnswers() sim.Stream {
	return sim.Stream{PPS: 200e3, Protocol: 17, From: sim.Values{{53}}, Size: sim.Values{{1200, 1400}}, Crowd: 8, Sources: 900}
}

// TestEstimateAppliesRateLimitPerIngressRouter checks that the estimate applies a rate limit
// separately at each ingress router. Four routers have a limit of 400 Mbit/s each, and the
// customer's 10 Gbit/s line is behind a shared circuit of 1 Gbit/s.
func TestEstimateAppliesRateLimitPerIngressRouter(t *testing.T) {
	// The flood has 3 Gbit/s, and megabits is the rate that passes. A tenth of the flood, 300
	// Mbit/s, is below the second router's limit, so 400 + 300 pass.
	for name, row := range map[string]struct {
		ingress  []byte // the ingress router of each flow record, in rotation
		megabits float64
	}{
		"at one router":       {[]byte{1}, 400},
		"a tenth at a second": {[]byte{1, 1, 1, 1, 1, 1, 1, 1, 1, 2}, 700},
		"at all four":         {[]byte{1, 2, 3, 4}, 1600},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := leaderWithCapacity(t, 10)
				w.put(&inventory.Customer{ID: "uni-a", Official: officialPrefixes(), Capacity: 10e9 / 8, Circuit: inventory.Circuit{Name: "ring", Capacity: 1e9 / 8}})
				address := func(n byte) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, n}) }
				for n := byte(2); n <= 4; n++ {
					router := *slices.Collect(w.State().Routers())[0]
					router.Name = fmt.Sprint("edge", n)
					router.Address = address(n)
					w.put(&router)
				}
				w.withLock(func() {
					w.editSamples = func(s *flow.Samples) {
						for i := range s.Records {
							s.Records[i].Exporter = address(row.ingress[i%len(row.ingress)])
						}
					}
				})
				w.floodAndReport(threeSourceFlood())
				w.startMitigation(host, chargen, limit(400))
				w.wait(30 * time.Second)
				e := w.incidents.Effects().OfMitigation(1)
				checkNear(t, "the passing rate", e.PassedBits, row.megabits*1e6)
				if capacity := w.summary().GetCapacityBitsPerSecond(); e.Leaks != (row.megabits > 1000) || capacity != 1e9 {
					t.Errorf("capacity = %g, effect = %+v; want capacity 1e9 and Leaks = %t", capacity, e, row.megabits > 1000)
				}
				// The threshold is half the capacity of the shared circuit.
				if large := incident.LargeAttackThreshold(w.State(), "uni-a"); large != 0.5e9 {
					t.Errorf("LargeAttackThreshold() = %g, want 0.5e9", large)
				}
			})
		})
	}
}

// TestOverblockingRouterIsDetectedAndPages checks that a router that drops more than twice the
// traffic that its rule should match causes a page, and that the finding remains while the flow
// store hangs. The rule matches 600 Mbit/s, and there are 1.5 Gbit/s of other UDP traffic.
func TestOverblockingRouterIsDetectedAndPages(t *testing.T) {
	// The field dropped is the rate that the router counts for the rule. A count of 20 Gbit/s is
	// more than all sampled traffic, so dropping the other traffic cannot explain it.
	for name, row := range map[string]struct {
		dropped    float64
		overblocks bool
	}{
		"the matching traffic":                 {0.6e9, false},
		"less than twice the matching traffic": {1.15e9, false},
		"more than twice the matching traffic": {1.6e9, true},
		"an attack that the exporters miss":    {20e9, false},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := leaderWithCapacity(t, 10)
				quic := sim.Stream{PPS: 150e3, Protocol: 17, To: sim.Values{{443}}, Size: sim.Values{{1250}}, Sources: 200}
				flood := threeSourceFlood()
				flood.PPS = 60e3
				// A change without a time applies from the beginning, so QUIC is part of the
				// baseline.
				w.withLock(func() { w.changes = []trafficChange{{streams: []sim.Stream{quic}}} })
				w.floodAndReport(quic, flood)
				w.startMitigation(host, chargen, discard)
				for range 4 {
					w.wait(incident.Step)
					w.incidents.RecordStep(w.State(), map[record.MitigationID]incident.Count{1: {Met: row.dropped, Routers: 1}}, time.Now())
				}
				e := w.incidents.Effects().OfMitigation(1)
				paged := w.incident().GetNeed() == pb.IncidentNeed_INCIDENT_NEED_RULE_HARMS
				if e.Overblocks != row.overblocks || paged != row.overblocks || (e.Lost < 0) != row.overblocks {
					t.Errorf("paged = %v, effect = %+v; want paged, Overblocks and (Lost is unknown) all %t", paged, e, row.overblocks)
				}
				w.withLock(func() { w.storeHangs = true })
				w.wait(time.Minute)
				if e := w.incidents.Effects().OfMitigation(1); e.NoAttack != incident.NoAnswer || e.Overblocks != row.overblocks {
					t.Errorf("while the flow store hangs: effect = %+v, want NoAttack = %q and Overblocks = %t", e, incident.NoAnswer, row.overblocks)
				}
			})
		})
	}
}
