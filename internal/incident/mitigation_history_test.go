package incident_test

import (
	"math"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// leaderAfterLongAttack returns a leader with two mitigations. The attack of M1 has lasted 50
// minutes, and had a peak of 42 Gbit/s between two steps.
func leaderAfterLongAttack(t *testing.T) *testLeader {
	w := newTestLeader(t)
	w.report("a", "1", "dns_amplification", 2, attack.SignalStart, "203.0.113.10/32")
	w.report("a", "2", "dns_amplification", 5, attack.SignalStart, "203.0.113.11/32")
	w.report("a", "1", "dns_amplification", 42, attack.SignalUpdate, "203.0.113.10/32")
	for i := range 300 {
		w.report("a", "1", "dns_amplification", float64(2+8*(i/160)), attack.SignalUpdate, "203.0.113.10/32")
		w.step(map[record.MitigationID]float64{1: 0.02})
	}
	return w
}

func (w *testLeader) mitigationHistory(store *incident.Store, id record.MitigationID) *pb.GetTrafficResponse {
	m, _ := w.State().Mitigation(id)
	return store.History(m)
}

// restartedStore returns a new store that has loaded the entries that the leader's store would
// save, as after a restart.
func (w *testLeader) restartedStore() *incident.Store {
	after := incident.New(incident.Config{})
	for _, e := range w.store.CollectUnsavedEntries(true) {
		after.MergeSavedEntry(e, w.now)
	}
	after.RestoreDayCurve(w.store.DayCurve(w.now))
	return after
}

// TestMitigationHistorySurvivesRestart checks that a mitigation's chart and traffic summary, and
// the 24-hour curve, are restored from the saved entries. A later mitigation that reuses the ID
// must not inherit the history.
func TestMitigationHistorySurvivesRestart(t *testing.T) {
	t.Parallel()
	w := leaderAfterLongAttack(t)
	after := w.restartedStore()
	h := w.mitigationHistory(after, 1)
	// The 300 steps of 10 seconds exceed the limit of 120 points, so each point covers four steps.
	if len(h.GetPoints()) != 75 || h.GetStep().AsDuration() != 40*time.Second {
		t.Fatalf("history of M1 has %d points with step %v, want 75 points with step 40s", len(h.GetPoints()), h.GetStep())
	}
	if s := h.GetSummary(); s.GetPeakBitsPerSecond() != 42e9 || math.Abs(s.GetPassedShare()-0.02) > 1e-6 || s.LegitimateLostShare != nil {
		t.Errorf("summary = %v, want peak 42e9, passed share 0.02 and no legitimate lost share", s)
	}
	// The attack had 2 Gbit/s for 160 steps (40 points), and 10 Gbit/s from then on.
	for i, want := range map[int]float64{0: 2e9, 39: 2e9, 40: 10e9, 74: 10e9} {
		if p := h.GetPoints()[i]; math.Abs(p.GetArrives()/want-1) > 0.01 || p.ServiceLostShare != nil {
			t.Errorf("point %d = %+v, want arrives within 1%% of %g and no service lost share", i, p, want)
		}
	}
	if diff := cmp.Diff(formatCurve(w.store, "", 0, 24*time.Hour, w.now), formatCurve(after, "", 0, 24*time.Hour, w.now)); diff != "" {
		t.Errorf("24-hour curve after the restart (-want +got)\n%s", diff)
	}
	start, _, points := after.Curve("", 1, time.Minute, w.now.Add(30*time.Second))
	after.FillFromHistory(h, start, points)
	if points[2].Arrives < 9e9 || points[3].Arrives != incident.Unknown {
		t.Errorf("curve of a minute whose second half is after the stop = %v, want Arrives >= 9e9 at point 2 and Unknown at point 3", points)
	}
	if after.History(&record.Mitigation{ID: 1, Created: w.now}) != nil {
		t.Error("History() of a later mitigation that reuses ID 1 is not nil, want nil")
	}
}

// TestMatchedShareIsWeightedAndSurvivesRestart checks that the saved matched share is the mean over
// the steps in which it is known, weighted by the attack's rate.
func TestMatchedShareIsWeightedAndSurvivesRestart(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("a", "1", "dns_amplification", 2, attack.SignalStart, "203.0.113.10/32")
	// Each step is a rate and a matched share. The mean is (9*1 + 1*0.5) / (9 + 1) = 0.95.
	for _, step := range [][2]float64{{9e9, 1}, {5e9, incident.Unknown}, {1e9, 0.5}} {
		e := incident.UnknownEffect("")
		e.Bits, e.Matched = step[0], step[1]
		w.store.PublishEffects(incident.Effects{Mitigations: map[record.MitigationID]*incident.Effect{1: e}})
		w.step(nil)
	}
	if s := w.mitigationHistory(w.restartedStore(), 1).GetSummary(); math.Abs(s.GetMatchedShare()-0.95) > 1e-9 {
		t.Errorf("summary = %v, want matched share 0.95", s)
	}
}

// TestLargeAttackInObserveModeCountsAsAffectingCustomer checks that an attack that is only observed
// counts as affecting the customer from half of the customer's capacity or 10 Gbit/s, whichever is
// lower, or from 1 Gbit/s if no capacity is configured. Legitimate surges and rates from
// quarantined detectors do not count.
func TestLargeAttackInObserveModeCountsAsAffectingCustomer(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name           string
		bits, capacity float64
		why            reason.Code
		want           bool
	}{
		{"large", 40e9, 0, reason.PolicyObserves, true},
		{"small", 200e6, 0, reason.PolicyObserves, false},
		{"large for the customer", 200e6, 300e6, reason.PolicyObserves, true},
		{"small for the customer", 4e9, 100e9, reason.PolicyObserves, false},
		{"large for any customer", 40e9, 100e9, reason.PolicyObserves, true},
		{"a legitimate surge", 40e9, 0, reason.LegitimateSurge, false},
		{"by a quarantined detector", 40e9, 0, reason.SourceQuarantined, false},
	} {
		w := newTestLeader(t)
		c := &inventory.Customer{ID: "uni-a", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}, Capacity: flowspec.BytesPerSecond(row.capacity / 8)}
		if err := w.Put(&policy.PutDocument{Document: c}); err != nil {
			t.Fatal(err)
		}
		s := attack.Signal{Source: "a", AttackID: "1", Kind: attack.SignalStart, Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.10/32")}, BitsPerSecond: row.bits}
		w.store.Add(w.State(), &s, record.Verdict{Kind: record.Observed, Reason: reason.Reason{Code: row.why}}, w.now, incident.Facts{})
		if got := w.store.List(w.State(), "", w.now)[0]; got.State != incident.Observed || got.Hit != row.want {
			t.Errorf("%s: State = %d, Hit = %v; want %d (Observed), %v", row.name, got.State, got.Hit, incident.Observed, row.want)
		}
	}
}

// TestPartlyUnknownCountersLeaveAttackUnproven checks that the counters of the routers that report
// to one node do not prove a rule's effect while the rates of the routers at another node are
// unknown.
func TestPartlyUnknownCountersLeaveAttackUnproven(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("a", "1", "dns_amplification", 2, attack.SignalStart, "203.0.113.10/32")
	count := incident.Count{Met: 1e9, Passed: 1e6}.Add(incident.Count{Passed: incident.Unknown})
	w.now = w.now.Add(incident.Step)
	w.store.RecordStep(w.State(), map[record.MitigationID]incident.Count{1: count}, w.now)
	if got := w.store.List(w.State(), "", w.now)[0]; got.State != incident.Unproven || got.Share != incident.Unknown {
		t.Errorf("status = %+v, want State Unproven and Share Unknown", got.Status)
	}
}

// TestSmallAttacksInObserveModeAreSummedPerCustomer checks that two observed attacks of 600 Mbit/s
// set Hit only if they have the same customer and detector, and together reach the threshold of 1
// Gbit/s. An estimate that both share counts once.
func TestSmallAttacksInObserveModeAreSummedPerCustomer(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name            string
		sources, blocks [2]string
		estimate        float64 // shared by both attacks, or 0 for none
		want            bool
	}{
		{"on one customer", [2]string{"a", "a"}, [2]string{"203.0.113", "203.0.113"}, 0, true},
		{"on two customers", [2]string{"a", "a"}, [2]string{"203.0.113", "198.51.100"}, 0, false},
		{"by two detectors", [2]string{"a", "b"}, [2]string{"203.0.113", "203.0.113"}, 0, false},
		{"with a small estimate", [2]string{"a", "a"}, [2]string{"203.0.113", "203.0.113"}, 600e6, false},
		{"with a large estimate", [2]string{"a", "a"}, [2]string{"203.0.113", "203.0.113"}, 2e9, true},
	} {
		w, e, effects := newTestLeader(t), incident.UnknownEffect(""), map[incident.Key]*incident.Effect{}
		for i, id := range []string{"1", "2"} {
			s := attack.Signal{Source: row.sources[i], AttackID: id, Targets: []netip.Prefix{netip.MustParsePrefix(row.blocks[i] + "." + id + "/32")}, BitsPerSecond: 600e6}
			w.store.Add(w.State(), &s, record.Verdict{Kind: record.Observed, Reason: reason.Reason{Code: reason.PolicyObserves}}, w.now, incident.Facts{})
			effects[incident.Key{Source: s.Source, ID: id}] = e
		}
		if e.Bits = row.estimate; e.Bits > 0 {
			w.store.PublishEffects(incident.Effects{Attacks: effects})
		}
		if got := w.store.List(w.State(), "", w.now); got[0].Hit != row.want || got[1].Hit != row.want {
			t.Errorf("%s: Hit = %v and %v, want %v for both", row.name, got[0].Hit, got[1].Hit, row.want)
		}
	}
}

// TestEstimatedLeakOverridesRouterCounters checks that router counters determine the state unless
// the estimate from flow samples shows a leak. Counters cover only the packets that the rules
// match.
func TestEstimatedLeakOverridesRouterCounters(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("a", "1", "dns_amplification", 2, attack.SignalStart, "203.0.113.10/32")
	// The routers count no passing traffic in either row, while the samples show 1% or 80% of 10
	// Gbit/s passing. The field curve is "arrives/through" in Gbit/s.
	for _, row := range []struct {
		passed    float64
		want      incident.State
		estimated bool
		curve     string
	}{{0.01, incident.Held, false, "10/0"}, {0.8, incident.Open, true, "10/8"}} {
		e := incident.UnknownEffect("")
		e.At, e.Bits, e.Passed, e.PassedBits, e.Leaks, e.Stopped, e.StoppedBy = w.now.Add(time.Second), 10e9, row.passed, 10e9*row.passed, row.estimated, !row.estimated, 1
		w.store.PublishEffects(incident.Effects{Attacks: map[incident.Key]*incident.Effect{{Source: "a", ID: "1"}: e}})
		follower := incident.New(incident.Config{})
		follower.Apply(w.State(), w.step(map[record.MitigationID]float64{1: 0}))
		got, points := follower.List(w.State(), "", w.now)[0], formatCurve(follower, "", 1, incident.Step, w.now)
		if got.State != row.want || got.Estimated != row.estimated || got.Inbound != 10e9 || points[0] != row.curve {
			t.Errorf("estimated passed share %v: state = %s, status = %+v, curve = %v; want %s, Estimated %t, Inbound 10e9 and curve %s",
				row.passed, stateNames[got.State], got.Status, points, stateNames[row.want], row.estimated, row.curve)
		}
	}
}
