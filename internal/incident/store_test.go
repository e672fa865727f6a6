package incident_test

import (
	"fmt"
	"math"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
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

// began is the time at which the tests start. It is aligned to incident.Step.
var began = time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC)

// testLeader is a single-node cluster with one router, together with the leader's incident store
// and a fake clock. The customer uni-a has 203.0.113.0/24, and uni-b has 198.51.100.0/24. One
// policy discards DNS amplification, another limits NTP amplification to 100 Mbit/s, and other
// vectors get no mitigation.
type testLeader struct {
	*apitest.Cluster
	t     *testing.T
	store *incident.Store
	now   time.Time
	seq   uint64
}

func newTestLeader(t *testing.T) *testLeader {
	t.Helper()
	w := &testLeader{Cluster: apitest.NewCluster(began, controller.Member{ID: "n1"}), t: t, store: incident.New(incident.Config{}), now: began}
	act := func(name string, v attack.Vector, a attack.Action) *inventory.Policy {
		return &inventory.Policy{Name: name, Vectors: []attack.Vector{v}, Action: a, Lifetime: time.Hour, Quiet: 5 * time.Minute}
	}
	out, err := w.Node("n1").Write(t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: &decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.Customer{ID: "uni-a", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}},
		&inventory.Customer{ID: "uni-b", Official: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}},
		act("dns", attack.VectorDNSAmplification, attack.Action{Kind: attack.Discard}),
		act("ntp", attack.VectorNTPAmplification, attack.Action{Kind: attack.RateLimit, Rate: 100e6 / 8}),
		&inventory.Router{
			Name: "edge1", Address: netip.MustParseAddr("192.0.2.1"), ASN: 65010, Group: "edge", Families: []flowspec.Family{flowspec.IPv4},
			Validation: inventory.ValidationDisabled, Profile: "gobgp", MaxPrefix: 1000,
		},
	}}})
	if err != nil || out.Decision.Verdict.Kind == record.Refused {
		t.Fatalf("applying the inventory: error %v, decision %+v; want it accepted", err, out.Decision)
	}
	return w
}

// report submits a signal from the named detector to the cluster, and adds it to the store with its
// verdict.
func (w *testLeader) report(detector, id string, v attack.Vector, gigabits float64, kind attack.SignalKind, target string) {
	w.t.Helper()
	w.seq++
	s := attack.Signal{Source: detector, AttackID: id, Seq: w.seq, Kind: kind, Vector: v, Targets: []netip.Prefix{netip.MustParsePrefix(target)}, BitsPerSecond: gigabits * 1e9, Confidence: 1}
	verdicts, err := w.Node("n1").Report(w.t.Context(), record.Principal("detector/"+detector), []attack.Signal{s})
	if err != nil {
		w.t.Fatal(err)
	}
	w.store.Add(w.State(), &s, verdicts[0], w.now, incident.Facts{AllVectors: detector == "flows"})
}

// step advances the clock by one step (10 seconds), and returns the leader's update. For each
// mitigation in passed, the routers count 2 Gbit/s of matching traffic and pass the given share of
// it.
func (w *testLeader) step(passed map[record.MitigationID]float64) incident.Update {
	w.now = w.now.Add(incident.Step)
	counts := make(map[record.MitigationID]incident.Count)
	for id, share := range passed {
		counts[id] = incident.Count{Met: 2e9, Passed: share * 2e9}
	}
	return w.store.RecordStep(w.State(), counts, w.now)
}

// formatCurve returns the traffic curve for the given duration before now. Each point is formatted
// as "arrives/through" in Gbit/s, and an unknown rate as "-".
func formatCurve(b *incident.Store, customer inventory.CustomerID, id record.MitigationID, last time.Duration, now time.Time) (out []string) {
	formatRate := func(rate float64) string {
		if rate < 0 {
			return "-"
		}
		return fmt.Sprint(math.Round(rate/1e8) / 10)
	}
	_, _, points := b.Curve(customer, id, last, now)
	for _, p := range points {
		out = append(out, formatRate(p.Arrives)+"/"+formatRate(p.Through))
	}
	return out
}

// TestListIsCachedUntilItsInputsChange checks that List returns the same slice while nothing
// changes, and an updated one after each kind of change.
func TestListIsCachedUntilItsInputsChange(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	// checkList checks the rate and the reason code of each attack that b lists, and that a second
	// call of List returns the same slice.
	checkList := func(b *incident.Store, after string, want ...string) {
		t.Helper()
		first, again := b.List(w.State(), "", w.now), b.List(w.State(), "", w.now)
		var got []string
		for _, a := range first {
			got = append(got, fmt.Sprint(format.RateIfKnown(a.Bits), " ", a.Why.Code))
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("List() after %s (-want +got)\n%s", after, diff)
		}
		if len(first) > 0 && &first[0] != &again[0] {
			t.Errorf("after %s: two calls of List returned different slices, want the cached one", after)
		}
	}
	follower := incident.New(incident.Config{})
	w.report("a", "1", "dns_amplification", 40, attack.SignalStart, "203.0.113.10/32")
	checkList(w.store, "a start", "40Gbps no_evidence")
	checkList(follower, "no update")
	sig := attack.Signal{Source: "a", AttackID: "1", Kind: attack.SignalUpdate, BitsPerSecond: 50e9}
	w.store.Add(w.State(), &sig, record.Verdict{Kind: record.Merged, Mitigation: 1}, w.now, incident.Facts{})
	checkList(w.store, "a report that changes no State", "50Gbps no_evidence")
	follower.Apply(w.State(), w.step(map[record.MitigationID]float64{1: 0}))
	checkList(w.store, "a step", "50Gbps held")
	checkList(follower, "an update from the leader", "50Gbps held")
	w.store.SetUndeliveredMitigations(map[record.MitigationID]incident.Unreached{1: {Since: w.now.Add(-time.Hour)}}, w.now)
	checkList(w.store, "SetUndeliveredMitigations", "50Gbps unreached")
	if _, err := w.Node("n1").Write(t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: &decide.WithdrawRequest{ID: 1}}); err != nil {
		t.Fatal(err)
	}
	checkList(w.store, "a withdrawal", "50Gbps "+string(reason.MitigationOver))
	w.now = w.now.Add(2 * time.Hour)
	checkList(w.store, "the report has expired")
}

// TestCurveReturnsTotalPerMitigationAndPerCustomerRates checks the arriving and passing rates that
// Curve returns for all traffic, for one mitigation and for each customer, including the steps in
// which they are unknown.
func TestCurveReturnsTotalPerMitigationAndPerCustomerRates(t *testing.T) {
	t.Parallel()
	const start, update, end = attack.SignalStart, attack.SignalUpdate, attack.SignalEnd
	w := newTestLeader(t)
	w.step(nil)
	w.report("a", "1", "dns_amplification", 40, start, "203.0.113.10/32") // M1
	// Another detector reports the same traffic.
	w.report("b", "x", "dns_amplification", 30, start, "203.0.113.10/32")
	// No policy matches this vector.
	w.report("a", "2", "gre_flood", 2, start, "203.0.113.11/32")
	w.report("a", "3", "gre_flood", 1, start, "198.51.100.1/32")
	w.step(nil) // No router has reported counters yet.
	w.step(map[record.MitigationID]float64{1: 0.1})
	w.report("a", "1", "dns_amplification", 20, update, "203.0.113.10/32")
	w.report("b", "x", "", 0, end, "203.0.113.10/32")
	w.step(map[record.MitigationID]float64{1: 0})
	w.report("a", "1", "", 0, end, "203.0.113.10/32")
	w.report("a", "2", "", 0, end, "203.0.113.11/32")
	w.step(map[record.MitigationID]float64{1: 0}) // The routers still count packets of M1.
	w.step(nil)
	// Each point is "arrives/through" in Gbit/s. The first precedes the six steps above. In the
	// fourth, for example, 40 + 2 + 1 arrive, and a tenth of the 40 passes with the unmitigated 3.
	for _, row := range []struct {
		name     string
		customer inventory.CustomerID
		id       record.MitigationID
		want     []string
	}{
		{"all traffic", "", 0, []string{"-/-", "0/0", "43/-", "43/7", "23/3", "3/1", "1/1"}},
		{"a mitigation", "", 1, []string{"-/-", "-/-", "40/-", "40/4", "20/0", "2/0", "-/-"}},
		{"its customer", "uni-a", 0, []string{"-/-", "0/0", "42/-", "42/6", "22/2", "2/0", "0/0"}},
		{"another customer", "uni-b", 0, []string{"-/-", "0/0", "1/1", "1/1", "1/1", "1/1", "1/1"}},
	} {
		if diff := cmp.Diff(row.want, formatCurve(w.store, row.customer, row.id, 70*time.Second, w.now)); diff != "" {
			t.Errorf("curve of %s (-want +got)\n%s", row.name, diff)
		}
	}
	if got := formatCurve(w.store, "", 0, 10*time.Minute, w.now.Add(time.Minute)); got[59] != "-/-" || got[50] == "-/-" {
		t.Errorf("10-minute curve after a minute without steps = %v, want a gap (-/-) at point 59 but not at point 50", got)
	}
	// The last point is the mean of the six steps. The step with an unknown passing rate is left
	// out of the second figure.
	if got := formatCurve(w.store, "", 0, 24*time.Hour, w.now); len(got) != 288 || got[286] != "-/-" || got[287] != "18.8/2.4" {
		t.Errorf("24-hour curve has %d points and ends with %v, want 288 points ending with [-/- 18.8/2.4]", len(got), got[286:])
	}
}

// TestNewLeaderContinuesAttacksAndCurves checks that a follower that has applied all updates
// continues the attacks and the traffic curve without a gap when it becomes the leader.
func TestNewLeaderContinuesAttacksAndCurves(t *testing.T) {
	t.Parallel()
	const start, end = attack.SignalStart, attack.SignalEnd
	w, follower := newTestLeader(t), incident.New(incident.Config{})
	w.report("a", "1", "dns_amplification", 40, start, "203.0.113.10/32")
	follower.Apply(w.State(), w.step(map[record.MitigationID]float64{1: 0.1}))
	w.report("a", "2", "gre_flood", 2, start, "203.0.113.11/32")
	follower.Apply(w.State(), w.store.Changes(w.now))
	ids := func() (out []string) {
		for _, a := range follower.Attacks(w.State(), w.now) {
			out = append(out, a.ID)
		}
		return out
	}
	if got := ids(); len(got) != 2 {
		t.Errorf("follower's attacks = %v, want 2 attacks", got)
	}
	w.report("a", "2", "", 0, end, "203.0.113.11/32")
	follower.Apply(w.State(), w.store.Changes(w.now))
	if got := ids(); len(got) != 1 {
		t.Errorf("follower's attacks after one has ended = %v, want 1 attack", got)
	}
	w.store = follower // The follower becomes the leader.
	w.step(map[record.MitigationID]float64{1: 0.1})
	w.report("a", "1", "", 0, end, "203.0.113.10/32")
	w.step(nil)
	if diff := cmp.Diff([]string{"40/4", "40/4", "0/0"}, formatCurve(follower, "", 0, 30*time.Second, w.now)); diff != "" {
		t.Errorf("curve of the new leader, as arrives/through in Gbit/s (-want +got)\n%s", diff)
	}
	if got := ids(); len(got) != 0 {
		t.Errorf("attacks after both have ended = %v, want none", got)
	}
}

// TestCurveRecoversFromClockJumps checks that the traffic curve keeps recording after the clock
// jumps backward or forward.
func TestCurveRecoversFromClockJumps(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("a", "1", "gre_flood", 2, attack.SignalStart, "203.0.113.11/32")
	// The rows run in order on one store. Each shifts the clock, records a step of 2 Gbit/s, and
	// lists the last three points of the curve.
	for _, row := range []struct {
		name string
		by   time.Duration
		want []string
	}{
		{"correct clock", 0, []string{"-/-", "-/-", "2/2"}},
		{"a little behind", -10 * time.Second, []string{"-/-", "-/-", "2/2"}},
		{"a day ahead", 24 * time.Hour, []string{"-/-", "-/-", "2/2"}},
		{"corrected clock", -24 * time.Hour, []string{"-/-", "-/-", "2/2"}},
		{"next step", 0, []string{"-/-", "2/2", "2/2"}},
	} {
		w.now = w.now.Add(row.by)
		w.report("a", "1", "gre_flood", 2, attack.SignalUpdate, "203.0.113.11/32")
		w.step(nil)
		if diff := cmp.Diff(row.want, formatCurve(w.store, "", 0, 30*time.Second, w.now)); diff != "" {
			t.Errorf("%s: curve (-want +got)\n%s", row.name, diff)
		}
	}
}

// TestOldReportsAreDroppedAfterLongLeaderlessPeriod checks that DropReportsAfterLeaderlessPeriod
// deletes the older reports if the cluster had no leader for longer than ReportValidity, because
// their end signals may have been lost.
func TestOldReportsAreDroppedAfterLongLeaderlessPeriod(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("a", "1", "gre_flood", 2, attack.SignalStart, "203.0.113.11/32")
	w.step(nil)
	w.now = w.now.Add(incident.ReportValidity + time.Second)
	w.report("a", "2", "gre_flood", 2, attack.SignalStart, "203.0.113.12/32")
	if got := w.store.Attacks(w.State(), w.now); len(got) != 2 {
		t.Errorf("before Lead: got %d attacks, want 2", len(got))
	}
	w.store.DropReportsAfterLeaderlessPeriod(w.State(), w.now)
	if got := w.store.Attacks(w.State(), w.now); len(got) != 1 || got[0].ID != "2" {
		t.Errorf("after Lead: got %d attacks, want only the attack with ID 2", len(got))
	}
}

// TestStatusDependsOnShareOfAttackThatRoutersPass checks the state and the explanation that Status
// derives from the share of an attack that the routers pass.
func TestStatusDependsOnShareOfAttackThatRoutersPass(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name   string
		vector attack.Vector
		passed []float64 // share that passes in each step; negative if no router reports counters
		want   incident.State
		why    string
	}{
		{"no router counters", "dns_amplification", []float64{-1}, incident.Unproven, "M1 is announced, and router counters do not prove its effect"},
		{"discarded", "dns_amplification", []float64{0}, incident.Held, "M1 lets none of the attack through"},
		{"a router starts to discard late", "dns_amplification", []float64{1, 1, 0}, incident.Held, "M1 lets none of the attack through"},
		{"a router does not discard", "dns_amplification", []float64{0, 0.5, 0.5, 0.5}, incident.Open, "M1 lets 50 % through"},
		{"a router discards again after a leak", "dns_amplification", []float64{0.5, 0.5, 0.5, 0, 0, 0}, incident.Held, "M1 lets none of the attack through"},
		{"a rate limit passes its rate", "ntp_amplification", []float64{0.1, 0.1, 0.1}, incident.Held, "M1 lets 10 % through"},
		{"several routers let the rate through", "ntp_amplification", []float64{0.2, 0.2, 0.2}, incident.Held, "M1 lets 20 % through"},
		{"a router does not limit", "ntp_amplification", []float64{1, 1, 1, 1}, incident.Open, "M1 lets 100 % through"},
		{"no matching policy", "gre_flood", nil, incident.Open, "no policy takes vector gre_flood for customer uni-a from a"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			w := newTestLeader(t)
			// The routers count 2 Gbit/s, and the NTP policy's limit is 100 Mbit/s per router.
			w.report("a", "1", row.vector, 1, attack.SignalStart, "203.0.113.10/32")
			for _, share := range row.passed {
				if share < 0 {
					w.step(nil)
				} else {
					w.step(map[record.MitigationID]float64{1: share})
				}
			}
			got := w.store.Status(w.State(), w.store.Attacks(w.State(), w.now)[0])
			if got.State != row.want || got.Why.Text != row.why {
				t.Errorf("Status() = %s, %q; want %s, %q", stateNames[got.State], got.Why.Text, stateNames[row.want], row.why)
			}
		})
	}
}

// TestRateLimitAllowanceCountsReflectorClients checks that each router that enforces a rate limit
// may pass its rate without that counting as a leak. Two route reflectors of one group have the
// same four clients, and an RTBH session is not a further router, so there are five routers.
func TestRateLimitAllowanceCountsReflectorClients(t *testing.T) {
	t.Parallel()
	// Five routers may pass twice their limit of 100 Mbit/s, or 1 Gbit/s in total. The rows pass
	// 0.9 and 1.4 of the 2 Gbit/s that the routers count.
	for _, row := range []struct {
		passed float64
		want   incident.State
	}{{0.45, incident.Held}, {0.7, incident.Open}} {
		w := newTestLeader(t)
		w.report("a", "1", attack.VectorNTPAmplification, 2, attack.SignalStart, "203.0.113.10/32")
		if err := w.Put(
			&policy.PutDocument{Document: &inventory.Router{Name: "rr1", Group: "edge", Clients: 4}}, &policy.PutDocument{Document: &inventory.Router{Name: "rr2", Group: "edge", Clients: 4}},
			&policy.PutDocument{Document: &inventory.Router{Name: "edge1-holes", Group: "edge", Carries: wanted.RTBH, DiscardIPv4: netip.MustParseAddr("192.0.2.9")}},
		); err != nil {
			t.Fatal(err)
		}
		for range 4 {
			w.step(map[record.MitigationID]float64{1: row.passed})
		}
		if got := w.store.Status(w.State(), w.store.Attacks(w.State(), w.now)[0]); got.State != row.want {
			t.Errorf("5 routers with a limit of 100 Mbps let %g Gbps through: state = %d (%s), want %d",
				2*row.passed, got.State, got.Why.Text, row.want)
		}
	}
}

// TestManualMitigationIsLinkedToMatchingAttack checks that a mitigation that an operator starts
// counts as the attack's mitigation only if it has the attack's vector and covers its targets.
func TestManualMitigationIsLinkedToMatchingAttack(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name   string
		vector attack.Vector
		target string
		want   incident.State
	}{
		{"same vector and covering target", "gre_flood", "203.0.113.8/30", incident.Unproven},
		{"against another vector", "syn_flood", "203.0.113.8/30", incident.Open},
		{"for another address", "gre_flood", "203.0.113.11/32", incident.Open},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			w := newTestLeader(t)
			w.report("a", "1", "gre_flood", 1, attack.SignalStart, "203.0.113.10/32")
			request := &decide.StartRequest{Targets: []netip.Prefix{netip.MustParsePrefix(row.target)}, Vector: row.vector, Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour}
			if out, err := w.Node("n1").Write(t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: request}); err != nil || out.Decision.Verdict.Kind != record.Mitigated {
				t.Fatalf("starting a mitigation: error %v, verdict %+v; want no error and Mitigated", err, out.Decision.Verdict)
			}
			if got := w.store.Status(w.State(), w.store.Attacks(w.State(), w.now)[0]); got.State != row.want {
				t.Errorf("Status() = %s (%s), want %s", stateNames[got.State], got.Why.Text, stateNames[row.want])
			}
		})
	}
}

// TestAttackCountsAsStoppedIfAllUpstreamsDiscardIt checks, on the leader and on a follower, the
// status of an attack that upstream providers are asked to discard. It is Held if every provider
// discards in full, unless the detector still reports it. An end signal does not end it while the
// providers discard, because none of its traffic can arrive.
func TestAttackCountsAsStoppedIfAllUpstreamsDiscardIt(t *testing.T) {
	t.Parallel()
	const again, ended, withdrawn = "it is reported half a minute later", "its detector says that it is over", "the mitigation is withdrawn"
	const approved, probed, silent = "it is approved only now", "it is lifted as a probe", "nobody reports anything for two hours"
	// The attack has 97 Gbit/s. The field asks names the upstreams that M1 asks to discard it, and
	// then lists the events that follow the first report.
	for _, row := range []struct {
		name  string
		asks  []string
		then  []string
		want  incident.State
		why   string
		curve string // the last point of the mitigation's curve
	}{
		{"a provider", []string{"transit-a"}, nil, incident.Held, "M1 asks transit-a to discard the traffic", "97/-"},
		{"a provider that discards nothing", []string{"transit-a"}, []string{again}, incident.Unproven, "M1 asks transit-a to discard the traffic, but the attack is still reported", "97/-"},
		{"a request that waited for approval", []string{"transit-a"}, []string{again, approved}, incident.Held, "M1 asks transit-a to discard the traffic", "97/-"},
		{"a probe", []string{"transit-a"}, []string{probed}, incident.Observed, "M1 is lifted for a probe until 2026-12-01T03:05:00Z", "97/97"},
		{"no reports for two hours", []string{"transit-a"}, []string{silent}, incident.Held, "M1 asks transit-a to discard the traffic", "-/-"},
		{"an exchange that discards only a part", []string{"ix"}, nil, incident.Unproven, "M1 asks ix to discard the traffic, but ix discards only part of it", "97/-"},
		{"a provider and an exchange", []string{"ix", "transit-a"}, nil, incident.Unproven, "M1 asks ix, transit-a to discard the traffic, but ix discards only part of it", "97/-"},
		{"an end signal", []string{"transit-a"}, []string{ended}, incident.Held, "M1 asks transit-a to discard the traffic", "-/-"},
		{"an end signal and a withdrawal", []string{"transit-a"}, []string{ended, withdrawn}, incident.Gone, "", "-/-"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			w, follower := newTestLeader(t), incident.New(incident.Config{})
			p := netip.MustParsePrefix("203.0.113.10/32")
			if err := w.Put(
				&policy.PutDocument{Document: &inventory.Upstream{Name: "transit-a"}}, &policy.PutDocument{Document: &inventory.Upstream{Name: "ix", Effect: inventory.EffectPartial}},
				&policy.PutMitigation{Mitigation: &record.Mitigation{
					ID: 1, Origin: record.FromOperator, Phase: record.Active, Customer: "uni-a", Targets: []netip.Prefix{p}, Cut: record.Cut{Pieces: []netip.Prefix{p}},
					Rules:  []flowspec.Rule{{Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(p)}}}},
					Action: attack.AskUpstream(row.asks...), Created: w.now, Lifetime: time.Hour, Expires: w.now.Add(3 * time.Hour),
				}},
			); err != nil {
				t.Fatal(err)
			}
			change := func(f func(*record.Mitigation)) {
				was, _ := w.State().Mitigation(1)
				m := *was
				f(&m)
				if err := w.Put(&policy.PutMitigation{Mitigation: &m}); err != nil {
					t.Fatal(err)
				}
			}
			w.report("a", "1", "gre_flood", 97, attack.SignalStart, "203.0.113.10/32")
			for _, event := range row.then {
				switch event {
				case approved:
					change(func(m *record.Mitigation) { m.ApprovedAt = w.now })
				case probed:
					change(func(m *record.Mitigation) {
						m.Origin, m.Step, m.StepSince, m.Rules = record.FromPolicy, -1, w.now, nil
						m.Hold = record.Hold{For: 30 * time.Minute, Until: w.now.Add(5 * time.Minute)}
					})
				case silent:
					w.step(nil)
					w.now = w.now.Add(2 * time.Hour)
				case again:
					w.now = w.now.Add(40 * time.Second)
					w.report("a", "1", "gre_flood", 97, attack.SignalUpdate, "203.0.113.10/32")
				case ended:
					w.report("a", "1", "", 0, attack.SignalEnd, "203.0.113.10/32")
				case withdrawn:
					if _, err := w.Node("n1").Write(t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: &decide.WithdrawRequest{ID: 1}}); err != nil {
						t.Fatal(err)
					}
				}
			}
			follower.Apply(w.State(), w.step(nil))
			for who, store := range map[string]*incident.Store{"the leader": w.store, "another member": follower} {
				got := store.Status(w.State(), store.Attacks(w.State(), w.now)[0])
				if got.State != row.want || got.Why.Text != row.why {
					t.Errorf("%s: Status() = %s, %q; want %s, %q", who, stateNames[got.State], got.Why.Text, stateNames[row.want], row.why)
				}
				if c := formatCurve(store, "", 1, incident.Step, w.now); c[0] != row.curve {
					t.Errorf("%s: curve (arrives/through) = %v, want %s", who, c, row.curve)
				}
			}
		})
	}
}

// TestEvictionSparesReportsOfOtherDetectors checks that a detector that reports more than
// MaxAttacks attacks evicts only its own reports, and that unevaluated signals are not stored.
func TestEvictionSparesReportsOfOtherDetectors(t *testing.T) {
	t.Parallel()
	b, s := incident.New(incident.Config{}), policy.NewState()
	report := func(source string, n int, v record.Verdict) {
		for i := range n {
			b.Add(s, &attack.Signal{Source: source, AttackID: fmt.Sprint(i), Kind: attack.SignalStart}, v, began, incident.Facts{})
		}
	}
	report("a", 100, record.Verdict{})
	report("b", 5*incident.MaxAttacks, record.Verdict{})
	report("c", 10, record.Verdict{Kind: record.Retry, Reason: reason.Reason{Code: reason.Overload}})
	got := make(map[string]int)
	for _, a := range b.Attacks(s, began) {
		got[a.Source]++
	}
	if got["a"] != 100 || got["b"] < incident.MaxAttacks*8/10 || got["b"] > incident.MaxAttacks-100 || got["c"] != 0 {
		t.Errorf("reports per detector = %v, want 100 for a, %d to %d for b, and none for c", got, incident.MaxAttacks*8/10, incident.MaxAttacks-100)
	}
}

// TestUndeliveredRulesLeaveAttackUnmitigatedAfterGracePeriod checks that an attack becomes Open, on
// the leader and on a follower, once no router has had its rules for longer than a BGP session
// needs to reconnect.
func TestUndeliveredRulesLeaveAttackUnmitigatedAfterGracePeriod(t *testing.T) {
	t.Parallel()
	const down = "no router has a session"
	// The grace period is 30 seconds. The store remembers when the rules first went missing, so
	// four steps with the value 0 add up to 30 seconds.
	for _, row := range []struct {
		name string
		// For each step, how long no router has had the rules; negative if one has them.
		since []time.Duration
		want  []incident.State
	}{
		{"a session comes back", []time.Duration{5 * time.Second, 15 * time.Second, -1}, []incident.State{incident.Unproven, incident.Unproven, incident.Unproven}},
		{"no session within the grace period", []time.Duration{0, 0, 0, 0, -1}, []incident.State{incident.Unproven, incident.Unproven, incident.Unproven, incident.Open, incident.Unproven}},
		{"no session for an hour", []time.Duration{time.Hour, time.Hour}, []incident.State{incident.Open, incident.Open}},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			w, follower := newTestLeader(t), incident.New(incident.Config{})
			w.report("a", "1", "dns_amplification", 1, attack.SignalStart, "203.0.113.10/32")
			if got := w.store.AnnouncedMitigations(w.State(), w.now); len(got) != 1 || got[0].ID != 1 {
				t.Fatalf("AnnouncedMitigations() = %v, want only M1", got)
			}
			var got, others []incident.State
			for i, since := range row.since {
				found := make(map[record.MitigationID]incident.Unreached)
				at := w.now.Add(incident.Step)
				if since >= 0 {
					found[1] = incident.Unreached{Since: at.Add(-since), Why: down}
				}
				w.store.SetUndeliveredMitigations(found, at)
				follower.Apply(w.State(), w.step(nil))
				a := w.store.Attacks(w.State(), w.now)[0]
				status := w.store.Status(w.State(), a)
				got, others = append(got, status.State), append(others, follower.Status(w.State(), a).State)
				through := map[incident.State]string{incident.Open: "1/1", incident.Unproven: "1/-"}[row.want[i]]
				if c := formatCurve(w.store, "", 1, incident.Step, w.now); c[0] != through {
					t.Errorf("step %d: curve = %v, want %s", i, c, through)
				}
				if status.State == incident.Open && (status.Why.Code != incident.UnreachedCode || status.Why.Text != down) {
					t.Errorf("step %d: status = %+v, want reason %s with text %q", i, status, incident.UnreachedCode, down)
				}
			}
			if diff := cmp.Diff([][]incident.State{row.want, row.want}, [][]incident.State{got, others}); diff != "" {
				t.Errorf("states in each step, on the leader and on the follower (-want +got)\n%s", diff)
			}
		})
	}
}

// TestUnevaluatedSignalDoesNotChangeReport checks that a signal that was stale, reused a sequence
// number or could not be processed neither ends its attack nor changes its rate or state.
func TestUnevaluatedSignalDoesNotChangeReport(t *testing.T) {
	t.Parallel()
	for _, code := range []reason.Code{reason.Stale, reason.SeqConflict, reason.Overload, reason.LeaderLost} {
		w := newTestLeader(t)
		w.report("a", "1", "gre_flood", 2, attack.SignalStart, "203.0.113.11/32")
		for _, kind := range []attack.SignalKind{attack.SignalUpdate, attack.SignalEnd} {
			v := record.Verdict{Kind: record.Observed, Reason: reason.Reason{Code: code}}
			w.store.Add(w.State(), &attack.Signal{Source: "a", AttackID: "1", Kind: kind, Vector: "gre_flood"}, v, w.now, incident.Facts{})
			all := w.store.Attacks(w.State(), w.now)
			if len(all) != 1 || all[0].Bits != 2e9 || w.store.Status(w.State(), all[0]).State != incident.Open {
				t.Errorf("after verdict %s on signal kind %v: Attacks() = %+v, want one Open attack of 2e9 bit/s", code, kind, all)
			}
		}
	}
}

// TestAttacksAreSortedByMitigationID checks that Store.Attacks returns the reports in the order of
// their mitigation IDs, and not in the order of their attack IDs or targets.
func TestAttacksAreSortedByMitigationID(t *testing.T) {
	w := newTestLeader(t)
	var want, got []record.MitigationID
	for i := range 20 {
		w.report("d1", fmt.Sprint("a", 20-i), attack.VectorDNSAmplification, 1, attack.SignalStart, fmt.Sprintf("203.0.113.%d/32", 200-10*i))
		want = append(want, record.MitigationID(i+1))
	}
	for _, a := range w.store.Attacks(w.State(), w.now) {
		got = append(got, a.Verdict.Mitigation)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("mitigations of the attacks (-want +got):\n%s", diff)
	}
}

// TestAttackIsNotStoppedIfMitigationOmitsASignature checks that an attack stays in state Open if
// its mitigation omits one of the detector's signatures, here one for ICMP "fragmentation needed".
func TestAttackIsNotStoppedIfMitigationOmitsASignature(t *testing.T) {
	w := newTestLeader(t)
	s := attack.Signal{Source: "d", AttackID: "a", Kind: attack.SignalStart, Vector: attack.VectorDNSAmplification, Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.9/32")}}
	for _, text := range []string{"ipv4 proto udp sport 53", "ipv4 proto icmp icmp-type 3 icmp-code 4"} {
		m, err := flowspec.ParseMatch(text)
		if err != nil {
			t.Fatal(err)
		}
		s.Signatures = append(s.Signatures, attack.Signature{Match: m})
	}
	verdicts, err := w.Node("n1").Report(t.Context(), "detector/d", []attack.Signal{s})
	if err != nil {
		t.Fatal(err)
	}
	w.store.Add(w.State(), &s, verdicts[0], w.now, incident.Facts{})
	if got := w.store.Status(w.State(), w.store.Attacks(w.State(), w.now)[0]); got.State != incident.Open || got.Mitigation != 1 {
		t.Errorf("Status() = %+v, want State Open and Mitigation 1", got)
	}
}

// TestAttackThatOutrunsItsRulesGetsThrough checks that such an attack is not reported as stopped,
// although the routers drop all that the current rules match, until an operator starts a rule.
func TestAttackThatOutrunsItsRulesGetsThrough(t *testing.T) {
	w := newTestLeader(t)
	s := attack.Signal{Source: "d", AttackID: "a", Kind: attack.SignalStart, Vector: attack.VectorDNSAmplification, Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.9/32")}}
	verdicts, err := w.Node("n1").Report(t.Context(), "detector/d", []attack.Signal{s})
	if err != nil {
		t.Fatal(err)
	}
	for outruns, want := range map[bool]reason.Code{false: incident.HeldCode, true: incident.GetsThroughCode} {
		w.store.Add(w.State(), &s, verdicts[0], w.now, incident.FactsOf(&pb.Signal{OutrunsRules: outruns}))
		w.step(map[record.MitigationID]float64{1: 0})
		if got := w.store.Status(w.State(), w.store.Attacks(w.State(), w.now)[0]); got.Why.Code != want {
			t.Errorf("outruns_rules = %t: Status() has reason %+v, want code %s", outruns, got.Why, want)
		}
	}
	wider := &decide.StartRequest{Targets: s.Targets, Vector: "gre_flood", Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour}
	w.Advance(time.Minute)
	out, err := w.Node("n1").Write(t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: wider})
	if err != nil || out.Decision.Verdict.Kind != record.Mitigated {
		t.Fatalf("starting a mitigation: error %v, verdict %+v; want no error and Mitigated", err, out.Decision.Verdict)
	}
	w.store.Add(w.State(), &s, verdicts[0], w.now, incident.Facts{OutrunsRules: true})
	if got := w.store.Status(w.State(), w.store.Attacks(w.State(), w.now)[0]); got.Outrun {
		t.Errorf("after an operator's rule: Status() has reason %+v, want the attack to be stopped", got.Why)
	}
}

// TestBanStaysCurrentWithoutReports checks that a ban is still a current attack after hours without a
// report, also on a new leader after a long time without one. Any other attack has expired by then.
func TestBanStaysCurrentWithoutReports(t *testing.T) {
	t.Parallel()
	const ban = attack.BanPrefix + "203.0.113.7-1"
	w := newTestLeader(t)
	w.report("fastnetmon", ban, attack.VectorDNSAmplification, 2, attack.SignalStart, "203.0.113.7/32")
	w.report("other", "a", attack.VectorDNSAmplification, 2, attack.SignalStart, "198.51.100.7/32")
	follower := incident.New(incident.Config{})
	follower.Apply(w.State(), w.step(nil))
	later := w.now.Add(5 * time.Hour)
	follower.DropReportsAfterLeaderlessPeriod(w.State(), later)
	for name, store := range map[string]*incident.Store{"leader": w.store, "new leader": follower} {
		if got := store.Attacks(w.State(), later); len(got) != 1 || got[0].ID != ban {
			t.Errorf("%s: %d attacks after five hours, want only the ban", name, len(got))
		}
		if got := store.Attacks(w.State(), later.Add(w.State().Safeguards().MaxLifetime)); len(got) != 0 {
			t.Errorf("%s: %d attacks after the maximum lifetime, want none", name, len(got))
		}
	}
}
