package incident_test

import (
	"fmt"
	"maps"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const victim = "203.0.113.10/32"

// runFor advances the clock by d, and calls Store.Step and Store.Tick after each step, as a leader
// does.
func (w *testLeader) runFor(d time.Duration) {
	for range d / incident.Step {
		w.Advance(incident.Step)
		w.step(nil)
		w.store.Tick(w.State(), true, w.now)
	}
}

// addObservedReport adds a report about victim with the verdict Observed, bypassing the policies.
func (w *testLeader) addObservedReport(s attack.Signal, why reason.Reason, facts incident.Facts) {
	s.Source = "d"
	s.Targets = []netip.Prefix{netip.MustParsePrefix(victim)}
	w.store.Add(w.State(), &s, record.Verdict{Kind: record.Observed, Reason: why}, w.now, facts)
}

func onlyIncident(t *testing.T, store *incident.Store) *pb.Incident {
	t.Helper()
	all := store.Snapshot()
	if len(all) != 1 {
		t.Fatalf("got %d incidents, want 1: %v", len(all), all)
	}
	return store.Incident(all[0].GetId(), true)
}

func countEvents(in *pb.Incident, what string) (n int) {
	for _, e := range in.GetTimeline() {
		if e.GetWhat() == what {
			n++
		}
	}
	return n
}

// TestThreeHoursOfChangingAttacksAreOneIncident checks that 36 attacks on one customer, with
// changing vectors and targets and two-minute pauses, form a single incident. An attack after a
// pause of ResumeWithin must open a new one.
func TestThreeHoursOfChangingAttacksAreOneIncident(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	// Each phase is an attack of three minutes and a pause of two. The rates rise from 1 to 36
	// Gbit/s.
	const phases = 36
	for i := range phases {
		vector := []attack.Vector{attack.VectorDNSAmplification, attack.VectorNTPAmplification}[i%2]
		target := fmt.Sprintf("203.0.113.%d/32", 4*i)
		w.report("d", fmt.Sprint(i), vector, float64(1+i), attack.SignalStart, target)
		w.runFor(3 * time.Minute)
		w.report("d", fmt.Sprint(i), vector, 0, attack.SignalEnd, target)
		w.runFor(2 * time.Minute)
	}
	in := onlyIncident(t, w.store)
	got := []int{len(in.GetAttacks()), len(in.GetTargets()), len(in.GetVectors()), countEvents(in, "attack"), countEvents(in, "resumed")}
	if diff := cmp.Diff([]int{phases, phases, 2, phases, phases - 1}, got); diff != "" {
		t.Errorf("numbers of attacks, targets, vectors, attack events and resumed events (-want +got):\n%s", diff)
	}
	if !in.GetBegan().AsTime().Equal(began) || !in.GetMitigated().AsTime().Equal(began) || in.GetPeakBitsPerSecond() != phases*1e9 {
		t.Errorf("incidents = %v, want one that began and was mitigated at %v, with peak %g", w.store.Snapshot(), began, phases*1e9)
	}
	w.runFor(incident.ResumeWithin)
	w.report("d", "next", attack.VectorDNSAmplification, 1, attack.SignalStart, victim)
	w.runFor(incident.Step)
	if onlyIncident(t, w.store).GetId() == in.GetId() {
		t.Errorf("attack after a pause of ResumeWithin continues incident %s, want a new incident", in.GetId())
	}
}

// TestTwoVectorsOnOneHostHaveSeparateSummaries checks that each vector gets its own summary if the
// detector reports vectors separately, even if the attack IDs resemble those of a collector. The
// incident's peak is the sum of both.
func TestTwoVectorsOnOneHostHaveSeparateSummaries(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "flows-a", attack.VectorDNSAmplification, 3, attack.SignalStart, victim)
	w.report("d", "flows-b", attack.VectorNTPAmplification, 2, attack.SignalStart, victim)
	w.runFor(time.Minute)
	in := onlyIncident(t, w.store)
	got := []string{format.Rate(in.GetPeakBitsPerSecond())}
	for _, s := range in.GetAttacks() {
		a := s.GetAttack()
		got = append(got, fmt.Sprint(a.GetVector(), a.GetMitigations(), format.Rate(a.GetPeakBitsPerSecond())))
	}
	if diff := cmp.Diff([]string{"5Gbps", "dns_amplification[M1]3Gbps", "ntp_amplification[M2]2Gbps"}, got); diff != "" {
		t.Errorf("incident peak and attack summaries (-want +got):\n%s", diff)
	}
}

// TestDetectorExplanationDoesNotAffectState checks that only Verdict.Omitted makes an attack Open.
// A detector's explanation that imitates the text for an omitted signature does not.
func TestDetectorExplanationDoesNotAffectState(t *testing.T) {
	t.Parallel()
	for omitted, want := range map[string]incident.State{"": incident.Unproven, "signature 2": incident.Open} {
		w := newTestLeader(t)
		if err := w.Put(&policy.PutLevel{Level: policy.LevelMax}); err != nil {
			t.Fatal(err)
		}
		s := attack.Signal{
			Source: "d", AttackID: "a", Kind: attack.SignalStart, Vector: attack.VectorDNSAmplification,
			Targets: []netip.Prefix{netip.MustParsePrefix(victim)}, Explanation: record.OmittedSignature + "7 at the scrubber",
		}
		verdicts, err := w.Node("n1").Report(t.Context(), "detector/d", []attack.Signal{s})
		if err != nil || !strings.Contains(verdicts[0].Reason.Text, s.Explanation) {
			t.Fatalf("with Omitted = %q: Report() = %+v, %v; want a reason that contains %q and no error", omitted, verdicts, err, s.Explanation)
		}
		verdicts[0].Omitted += omitted
		w.store.Add(w.State(), &s, verdicts[0], w.now, incident.Facts{})
		if got := w.store.MergedAttacks(w.State(), "", w.now)[0]; got.State != want {
			t.Errorf("with Omitted = %q: state = %s, want %s; status: %+v", omitted, stateNames[got.State], stateNames[want], got.Status)
		}
	}
}

// TestAnAttackBetweenTwoTicksIsRecorded checks that an attack that begins and ends before the next
// call of Tick still yields an ended incident with its peak rate.
func TestAnAttackBetweenTwoTicksIsRecorded(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorUDPFlood, 3, attack.SignalStart, victim)
	w.report("d", "a", attack.VectorUDPFlood, 0, attack.SignalEnd, victim)
	w.runFor(2 * incident.Step)
	if in := onlyIncident(t, w.store); in.GetEnded() == nil || in.GetPeakBitsPerSecond() != 3e9 {
		t.Errorf("incident = %v, want it ended, with peak 3e9", in)
	}
}

// TestOnlySmallPossiblyLegitimateSurgesAreHarmless checks which unmitigated surges get the incident
// kind HARMLESS. The customer has no configured capacity, so an attack counts as large from 1
// Gbit/s.
func TestOnlySmallPossiblyLegitimateSurgesAreHarmless(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		bits     float64
		facts    incident.Facts
		harms    []*pb.Harm
		harmless bool
	}{
		"small and doubtful":       {0.99e9, incident.Facts{Doubtful: true}, nil, true},
		"of unknown size":          {0, incident.Facts{Doubtful: true}, nil, false},
		"large":                    {1.01e9, incident.Facts{Doubtful: true}, nil, false},
		"the detector is sure":     {0.1e9, incident.Facts{}, nil, false},
		"the detector sees harm":   {0.1e9, incident.Facts{Doubtful: true, Harmful: true}, nil, false},
		"the harm check sees harm": {0.1e9, incident.Facts{Doubtful: true}, []*pb.Harm{{Customer: "uni-a", Since: timestamppb.New(began)}}, false},
	} {
		w := newTestLeader(t)
		w.store.SetHarms(row.harms)
		w.addObservedReport(attack.Signal{AttackID: "a", BitsPerSecond: row.bits}, reason.Reason{Code: reason.Doubtful}, row.facts)
		w.runFor(incident.Step)
		if in := onlyIncident(t, w.store); (in.GetKind() == pb.IncidentKind_INCIDENT_KIND_HARMLESS) != row.harmless {
			t.Errorf("%s: kind = %v, want harmless = %t", name, in.GetKind(), row.harmless)
		}
	}
}

// TestRenewalKeepsVerdictOfObservedAttack checks that, in observe mode, the renew-only signals
// between an attack's last packets and its end do not overwrite the verdict that describes what
// tidegate would have done.
func TestRenewalKeepsVerdictOfObservedAttack(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	for i, text := range []string{"would have been mitigated", "would have been observed only"} {
		w.addObservedReport(attack.Signal{AttackID: "a", Drill: true, RenewOnly: i > 0}, reason.Drill.Textf("drill: %s", text), incident.Facts{ObserveMode: true})
		w.runFor(incident.Step)
	}
	if in := onlyIncident(t, w.store); in.GetWhy() != "observe mode: it would have been mitigated" || !in.GetObserveMode() {
		t.Errorf("incident = %v, want observe mode and the explanation of the first signal (would have been mitigated)", in)
	}
}

// TestANewNodeContinuesAnIncident checks that a node that joins during an incident adopts the
// incident's ID and history, and keeps both when it becomes the leader.
func TestANewNodeContinuesAnIncident(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorUDPFlood, 9, attack.SignalStart, victim)
	w.runFor(time.Minute)
	w.report("d", "a", attack.VectorUDPFlood, 0, attack.SignalEnd, victim)
	w.report("d", "b", attack.VectorSYNFlood, 1, attack.SignalStart, "203.0.113.20/32")
	w.runFor(time.Minute)
	node := incident.New(incident.Config{})
	w.share(node)

	// Both nodes lead for a minute, so the new one must end up with what the old one would have.
	for range 6 {
		w.runFor(incident.Step)
		node.RecordStep(w.State(), nil, w.now)
		node.Tick(w.State(), true, w.now)
	}
	if diff := cmp.Diff(onlyIncident(t, w.store), onlyIncident(t, node), protocmp.Transform()); diff != "" {
		t.Errorf("incident on the new leader (-want +got):\n%s", diff)
	}
}

// TestDeleteSourcesRedactsAddressesInText checks that DeleteSources replaces IPv4 and IPv6 source
// addresses in an incident's explanation, and keeps the target, times and rates.
func TestDeleteSourcesRedactsAddressesInText(t *testing.T) {
	t.Parallel()
	in := &pb.Incident{
		Targets: []string{victim},
		Why:     "at 03:10:00, dst 203.0.113.10/32 src 192.0.2.0/24, 198.51.100.7. src 2001:db8::/32: 2001:db8::7: 1.5Gbps",
	}
	incident.DeleteSources(in)
	if want := "at 03:10:00, dst 203.0.113.10/32 src (deleted), (deleted). src (deleted): (deleted): 1.5Gbps"; in.GetWhy() != want {
		t.Errorf("after DeleteSources: Why = %q, want %q", in.GetWhy(), want)
	}
}

// TestPeakCountsTrafficOnce checks that an incident's peak counts an estimate that two vectors
// share only once. It also checks that an attack on a new target is added only after two steps,
// because until then it may be the same attack that has moved.
func TestPeakCountsTrafficOnce(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	effects := map[incident.Key]*incident.Effect{}
	estimate := func(id string, vector attack.Vector, target string) {
		w.report("d", id, vector, 1, attack.SignalStart, target)
		e := incident.UnknownEffect("") // On a follower, each report has its own copy of the estimate.
		e.Bits = 2e9
		effects[incident.Key{Source: "d", ID: id}] = e
		w.store.PublishEffects(incident.Effects{Attacks: maps.Clone(effects)})
	}
	// The reports a and b have one target, and so share one estimate of 2 Gbit/s.
	estimate("a", attack.VectorDNSAmplification, victim)
	estimate("b", attack.VectorNTPAmplification, victim)
	w.runFor(time.Minute)
	estimate("c", attack.VectorNTPAmplification, "203.0.113.20/32")
	for _, want := range []float64{2e9, 4e9} {
		// The second step shows that the attack has not moved.
		w.runFor(incident.Step)
		if peak := onlyIncident(t, w.store).GetPeakBitsPerSecond(); peak != want {
			t.Errorf("incident peak = %g, want %g", peak, want)
		}
	}
}

// TestAManualMitigationOpensAnIncident checks that starting and withdrawing a manual mitigation
// without a reported attack yields an ended incident with the outcome "manual rule" and a timeline
// event for each action.
func TestAManualMitigationOpensAnIncident(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	start := &decide.StartRequest{
		Targets: []netip.Prefix{netip.MustParsePrefix(victim)}, Vector: attack.VectorNTPAmplification, Action: attack.Action{Kind: attack.Discard},
	}
	for _, request := range []decide.Request{start, &decide.WithdrawRequest{ID: 1}} {
		if _, err := w.Node("n1").Write(t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: request}); err != nil {
			t.Fatal(err)
		}
		w.runFor(time.Minute)
	}
	if in := onlyIncident(t, w.store); incident.Outcome(in) != "manual rule" || in.GetEnded() == nil || countEvents(in, "mitigation") != 2 {
		t.Errorf("incident = %v, want it ended, with outcome 'manual rule' and 2 mitigation events", in)
	}
}

// TestHarmFindingKeepsIncidentInObserveMode checks that an incident reported in observe mode stays
// flagged as such when the harm check also finds harm on another address of the customer.
func TestHarmFindingKeepsIncidentInObserveMode(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.addObservedReport(attack.Signal{AttackID: "a", Drill: true}, reason.Reason{}, incident.Facts{ObserveMode: true})
	w.store.SetHarms([]*pb.Harm{{Customer: "uni-a", Target: "203.0.113.99/32", Since: timestamppb.New(w.now)}})
	w.runFor(incident.Step)
	if in := onlyIncident(t, w.store); !in.GetObserveMode() {
		t.Errorf("incident = %v, want ObserveMode to be true", in)
	}
}

// TestTimeBeforeAnIncidentIsNotCounted checks that the first tick of an incident that began between
// two ticks counts only the time since its start.
func TestTimeBeforeAnIncidentIsNotCounted(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.runFor(incident.Step)
	// The attack is reported one second before the next tick.
	w.Advance(incident.Step - time.Second)
	w.now = w.now.Add(incident.Step - time.Second)
	w.report("d", "a", attack.VectorUDPFlood, 9, attack.SignalStart, victim)
	w.store.Tick(w.State(), true, w.now.Add(time.Second))
	if got := onlyIncident(t, w.store).GetUnknownFor().AsDuration(); got != time.Second {
		t.Errorf("unknown for %s one second after the first report, want 1s", got)
	}
}
