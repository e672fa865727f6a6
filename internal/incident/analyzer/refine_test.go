package analyzer_test

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// refinerFixture is a Refiner in front of the real policy engine, in fake time. The policy
// "signature" discards traffic with a clean signature, and the policy "coarse" rate-limits any
// other UDP flood.
type refinerFixture struct {
	*apitest.Cluster
	t                        *testing.T
	refiner                  *analyzer.Refiner
	incidents                *incident.Store
	signal                   attack.Signal
	decisions                atomic.Int64
	latest                   atomic.Pointer[attack.Signal]
	isFollower, hangs, fails atomic.Bool
}

// runRefinerTest runs a test with a new fixture. The first list of streams is a flood that has just
// begun. The second list replaces it after ten seconds.
func runRefinerTest(t *testing.T, first, then []sim.Stream, test func(*refinerFixture)) {
	faketime.Test(t, func(t *testing.T) {
		start := time.Now()
		w := &refinerFixture{Cluster: apitest.NewCluster(start, controller.Member{ID: "n1"}), t: t, incidents: incident.New(incident.Config{}), signal: attack.Signal{
			Source: "fnm", AttackID: "a", Seq: 1, Kind: attack.SignalStart, Vector: "udp_flood", Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.9/32")},
		}}
		if err := w.Put(&policy.PutLevel{Level: policy.LevelMax}); err != nil {
			t.Fatal(err)
		}
		w.write(&decide.ApplyRequest{Documents: []inventory.Document{
			&inventory.Customer{ID: "uni-a", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}, Capacity: 1e9 / 8},
			&inventory.Policy{Name: "signature", Priority: 1, Require: inventory.RequireCleanSignature, Action: attack.Action{Kind: attack.Discard}},
			&inventory.Policy{Name: "coarse", Vectors: []attack.Vector{"udp_flood"}, Action: attack.Action{Kind: attack.RateLimit, Rate: 100e6 / 8}},
			&inventory.Router{
				Name: "edge1", Address: netip.MustParseAddr("192.0.2.1"), ASN: 65010, Group: "edge", Families: []flowspec.Family{flowspec.IPv4},
				Validation: inventory.ValidationDisabled, Profile: "bird", MaxPrefix: 1000,
			},
		}})
		store := &sim.Store{Since: start.Add(-3 * time.Minute), Fault: w.fault, Streams: func(at time.Time) []sim.Stream {
			if at.Sub(start) >= 10*time.Second {
				return append(sim.OfficeTraffic(), then...)
			}
			return sim.OfficeTrafficWith(start.Add(-3*time.Second), first...)(at)
		}}
		deps := analyzer.Deps{
			Cluster:   analyzer.Cluster{State: w.State, Leads: func() bool { return !w.isFollower.Load() }},
			Scheduler: analyzer.NewScheduler(store, time.Now), Incidents: w.incidents, Logger: slog.New(slog.DiscardHandler),
		}
		w.refiner = analyzer.NewRefiner(deps, func(ctx context.Context, by record.Principal, s []attack.Signal) ([]record.Verdict, error) {
			w.decisions.Add(1)
			w.latest.Store(&s[0])
			return w.Node("n1").Report(ctx, by, s)
		})
		runScheduler(t, deps.Scheduler)
		test(w)
	})
}

func (w *refinerFixture) fault(ctx context.Context) error {
	if w.fails.Load() {
		return errors.New("connection refused")
	}
	if w.hangs.Load() {
		<-ctx.Done()
	}
	return ctx.Err()
}

func (w *refinerFixture) write(r decide.Request) {
	w.t.Helper()
	out, err := w.Node("n1").Write(w.t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: r})
	if err != nil || out.Decision.Verdict.Kind == record.Refused {
		w.t.Fatalf("Write() = %+v, %v; want it accepted", out.Decision, err)
	}
}

func (w *refinerFixture) report() record.Verdict {
	w.t.Helper()
	signals := []attack.Signal{w.signal}
	facts := make([]incident.Facts, 1)
	v, err := w.refiner.Report(w.t.Context(), "detector/fnm", signals, facts)
	if err != nil {
		w.t.Fatal(err)
	}
	w.incidents.Add(w.State(), &signals[0], v[0], time.Now(), facts[0])
	return v[0]
}

func (w *refinerFixture) advance(seconds int) {
	for range seconds {
		w.Advance(time.Second)
		<-time.After(time.Second)
		synctest.Wait()
	}
}

// checkActivePolicy checks that the active mitigation belongs to the named policy, or that there is
// none if name is empty. The mitigation must match the streams in stopped. That of the policy
// "signature" must also not match the office's traffic.
func (w *refinerFixture) checkActivePolicy(name string, stopped ...sim.Stream) {
	w.t.Helper()
	var got string
	var matches []flowspec.Match
	for m := range w.State().ActiveOf("uni-a") {
		if m.Phase == record.Active {
			got, matches = got+m.Policy, append(matches, m.Variants...)
		}
	}
	if got != name {
		w.t.Fatalf("policy of the active mitigation = %q, want %q", got, name)
	}
	for _, s := range stopped {
		if s.MatchedShare(w.signal.Targets[0], matches) < 0.95 {
			w.t.Errorf("matches %v cover less than 95%% of the attack stream %s, want at least 95%%", matches, s.Name)
		}
	}
	for _, s := range sim.OfficeTraffic() {
		if name == "signature" && s.MatchedShare(w.signal.Targets[0], matches) > 0.05 {
			w.t.Errorf("matches %v cover more than 5%% of the legitimate stream %s, want at most 5%%", matches, s.Name)
		}
	}
}

func reflection() []sim.Stream { return []sim.Stream{sim.ReflectionFlood()} }
func resets() []sim.Stream     { return []sim.Stream{sim.TCPResetFlood()} }

// TestRefinerFollowsVectorShift checks that the rules follow an attack that changes from a
// reflection flood to a TCP reset flood, although the detector reports it only once. This must also
// work across a leader change or an overload of the cluster.
func TestRefinerFollowsVectorShift(t *testing.T) {
	for name, between := range map[string]func(*refinerFixture){
		"reported once": func(*refinerFixture) {},
		"new leader":    func(w *refinerFixture) { w.isFollower.Store(true); w.advance(2); w.isFollower.Store(false) },
		"overload":      func(w *refinerFixture) { w.Overload(true); w.advance(12); w.Overload(false) },
	} {
		t.Run(name, func(t *testing.T) {
			runRefinerTest(t, reflection(), resets(), func(w *refinerFixture) {
				w.report()
				w.checkActivePolicy("signature", reflection()...)
				// The flood changes after ten seconds. Until then, the signature must not be sent
				// again.
				if w.advance(5); w.decisions.Load() != 1 {
					w.t.Errorf("got %d decisions during a steady attack, want 1", w.decisions.Load())
				}
				between(w)
				w.advance(15)
				w.checkActivePolicy("signature", resets()...)
				w.signal.Kind, w.signal.Seq = attack.SignalEnd, 2
				if v := w.report(); v.Kind != record.Ended {
					w.t.Errorf("verdict on the detector's end signal = %+v, want Ended", v)
				}
			})
		})
	}
}

// TestRefinerDoesNotRestartEndedMitigation checks that a change in the attack's traffic starts no
// new mitigation after the detector has ended the attack or an operator has withdrawn its
// mitigation.
func TestRefinerDoesNotRestartEndedMitigation(t *testing.T) {
	for name, end := range map[string]func(*refinerFixture){
		"by the detector": func(w *refinerFixture) { w.signal.Kind = attack.SignalEnd; w.report() },
		"by an operator": func(w *refinerFixture) {
			w.Advance(time.Second) // The withdrawal is later than the detector's last report.
			w.write(&decide.WithdrawRequest{ID: 1})
		},
	} {
		t.Run(name, func(t *testing.T) {
			runRefinerTest(t, reflection(), resets(), func(w *refinerFixture) {
				w.signal.Seq = 0
				w.report()
				end(w)
				w.advance(20)
				w.checkActivePolicy("")
			})
		})
	}
}

// TestRefinerKeepsSignatureWhenSamplesVanish checks that a derived signature stays in use when the
// attack disappears from the flow samples while the detector still reports it.
func TestRefinerKeepsSignatureWhenSamplesVanish(t *testing.T) {
	// The flood disappears from the samples after ten seconds.
	runRefinerTest(t, reflection(), nil, func(w *refinerFixture) {
		w.report()
		w.advance(30)
		w.signal.Kind, w.signal.Seq = attack.SignalUpdate, 2
		w.report()
		w.checkActivePolicy("signature", reflection()...)
	})
}

// TestRefinerOmitsPacketLengthIfRouterCountersDisagree checks that signatures stop using the packet
// length once router counters have contradicted the estimate, because the exporter may report more
// bytes than the packets have.
func TestRefinerOmitsPacketLengthIfRouterCountersDisagree(t *testing.T) {
	long := []sim.Stream{{PPS: 400e3, Protocol: 17, From: sim.Values{{53}}, Size: sim.Values{{1200, 1400}}, Crowd: 8, Sources: 900}}
	runRefinerTest(t, long, long, func(w *refinerFixture) {
		// doubtful reports whether the latest signal has a signature with a packet length or TCP
		// flags.
		doubtful := func() bool {
			return slices.ContainsFunc(w.latest.Load().Signatures, func(g attack.Signature) bool { return impact.HasCondition(g.Match, impact.ComponentsToAvoid(false)) })
		}
		w.report()
		w.advance(5)
		if !doubtful() {
			w.t.Fatalf("signal before the contradiction = %+v, want a signature with a packet length or TCP flags", w.latest.Load())
		}
		w.incidents.PublishEffects(incident.Effects{Attacks: map[incident.Key]*incident.Effect{{Source: "fnm", ID: "a"}: {Contradiction: "routers count nothing"}}})
		w.advance(6)
		w.incidents.PublishEffects(incident.Effects{})
		w.advance(10)
		if doubtful() {
			w.t.Errorf("signal after the contradiction = %+v, want no signature with a packet length or TCP flags", w.latest.Load())
		}
	})
}

// TestRefinerLeavesLegitimateSurgeUnmitigated checks that a surge of the baseline traffic gets no
// rule. The coarse policy applies only if the flow store fails for long, or if the detector reports
// far more traffic than the samples show.
func TestRefinerLeavesLegitimateSurgeUnmitigated(t *testing.T) {
	surge := sim.OfficeTraffic()
	for i := range surge {
		surge[i].PPS *= 7
	}
	runRefinerTest(t, surge, surge, func(w *refinerFixture) {
		if v := w.report(); v.Reason.Code != reason.LegitimateSurge {
			w.t.Errorf("verdict = %+v, want reason LegitimateSurge", v)
		}
		// The flow store fails. There must be no rule after 30 seconds, and the coarse one after
		// 70.
		w.fails.Store(true)
		w.advance(30)
		w.checkActivePolicy("")
		w.advance(40)
		w.checkActivePolicy("coarse")
	})
	// In a new fixture, the detector reports far more than the samples show.
	runRefinerTest(t, surge, surge, func(w *refinerFixture) {
		w.signal.BitsPerSecond = 20e9 // This traffic arrives by a path that is not sampled.
		w.report()
		w.checkActivePolicy("coarse")
	})
}

// TestRefinerPassesSignalsWhileStoreHangs checks that, while the flow store hangs, three signals
// wait at most one second in total and get the coarse policy's rule. Once the store recovers, a
// rule with a derived signature must replace it.
func TestRefinerPassesSignalsWhileStoreHangs(t *testing.T) {
	runRefinerTest(t, reflection(), reflection(), func(w *refinerFixture) {
		w.hangs.Store(true)
		start := time.Now()
		for _, w.signal.AttackID = range []string{"a", "b", "c"} {
			w.report()
		}
		if waited := time.Since(start); waited > time.Second {
			w.t.Errorf("three signals waited for %s in total, want at most 1s", waited)
		}
		w.checkActivePolicy("coarse")
		w.hangs.Store(false)
		w.advance(55)
		w.checkActivePolicy("signature", reflection()...)
	})
}

// TestRefinerKeepsDetectorsOwnAnalysis checks that the Refiner stops adding signatures once the
// detector itself reports the attack as inseparable from the legitimate traffic, so that no
// mitigation stays active.
func TestRefinerKeepsDetectorsOwnAnalysis(t *testing.T) {
	runRefinerTest(t, reflection(), resets(), func(w *refinerFixture) {
		w.report()
		w.signal.Seq, w.signal.Inseparable = 2, true
		w.report()
		w.advance(20)
		w.checkActivePolicy("")
	})
}

// TestFewSourceFloodIsMitigated checks that the policy for clean signatures mitigates a flood from a
// few sources.
func TestFewSourceFloodIsMitigated(t *testing.T) {
	flood := []sim.Stream{threeSourceFlood()}
	runRefinerTest(t, flood, flood, func(w *refinerFixture) {
		w.report()
		w.advance(8)
		w.checkActivePolicy("signature", flood...)
	})
}
