package incident_test

import (
	"net/netip"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// write submits an operator's request, and fails the test if it is refused.
func (w *testLeader) write(request decide.Request) {
	w.t.Helper()
	out, err := w.Node("n1").Write(w.t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: request})
	if err != nil || out.Decision.Verdict.Kind == record.Refused {
		w.t.Fatalf("Write(%+v) = %+v, %v; want it accepted", request, out.Decision.Verdict, err)
	}
}

// TestDiscardOfEverythingIsAnOutage checks that a rule without a match counts as harm for as long as
// it is announced, which is one minute longer than the attack.
func TestDiscardOfEverythingIsAnOutage(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorUDPFlood, 9, attack.SignalStart, victim)
	w.runFor(time.Minute)
	w.write(&decide.StartRequest{Targets: []netip.Prefix{netip.MustParsePrefix(victim)}, Action: attack.Action{Kind: attack.Discard}})
	w.runFor(2 * time.Minute)
	w.report("d", "a", attack.VectorUDPFlood, 0, attack.SignalEnd, victim)
	w.runFor(time.Minute)
	w.write(&decide.WithdrawRequest{ID: 1})
	w.runFor(time.Minute)

	in := onlyIncident(t, w.store)
	if harmed := in.GetHarmedFor().AsDuration(); incident.OutcomeOf(in) != incident.OutcomeOutage || harmed != 3*time.Minute || in.GetEnded() == nil {
		t.Errorf("outcome = %s, harmed for %s, ended %v; want an ended outage of 3m", incident.Outcome(in), harmed, in.GetEnded())
	}
	harmed, unknown := incident.HarmWithin(in, incident.Period{From: began.Add(45 * time.Second), Until: began.Add(90 * time.Second)}, w.now)
	if harmed != 30*time.Second || unknown != 15*time.Second {
		t.Errorf("HarmWithin(45s to 90s) = %s and %s unknown, want 30s and 15s", harmed, unknown)
	}
}

func TestHarmWithoutPeriodsIsSpreadOverTheIncident(t *testing.T) {
	t.Parallel()
	in := &pb.Incident{Began: timestamppb.New(began), Ended: timestamppb.New(began.Add(time.Hour)), HarmedFor: durationpb.New(8 * time.Minute)}
	for period, want := range map[incident.Period]time.Duration{
		{}:                                   8 * time.Minute,
		{Until: began.Add(15 * time.Minute)}: 2 * time.Minute,
		{From: began.Add(15 * time.Minute)}:  6 * time.Minute,
		{From: began.Add(time.Hour)}:         0,
	} {
		if got, _ := incident.HarmWithin(in, period, began.Add(2*time.Hour)); got != want {
			t.Errorf("HarmWithin(%v) = %s, want %s", period, got, want)
		}
	}
}

// discardEverything starts a manual rule that discards all traffic to victim.
func (w *testLeader) discardEverything() {
	w.t.Helper()
	w.write(&decide.StartRequest{Targets: []netip.Prefix{netip.MustParsePrefix(victim)}, Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour})
}

func TestManualBlackholeBesideAutomaticRuleSetsTheStatus(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorDNSAmplification, 9, attack.SignalStart, victim)
	w.discardEverything()
	w.runFor(incident.Step)
	want := string(incident.CutOffCode)
	if got := w.store.MergedAttacks(w.State(), "", w.now)[0].Proto(w.State()).GetAssessment(); got.GetReason() != want || got.GetMitigation() != "M2" {
		t.Errorf("assessment in the attack list = %v, want the reason %s and M2", got, want)
	}
	w.report("d", "a", attack.VectorDNSAmplification, 0, attack.SignalEnd, victim)
	w.runFor(time.Minute)
	if got := incident.ForDisplay(onlyIncident(t, w.store)); got.GetAssessment().GetReason() != want || got.GetEnded() != nil {
		t.Errorf("incident after the attack = %v, want it ongoing with the reason %s", got, want)
	}
}

// TestOutageCountsOnce checks a discard of everything that begins a minute before the first report,
// and ends a minute after the attack.
func TestOutageCountsOnce(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.discardEverything()
	w.runFor(time.Minute)
	if in := onlyIncident(t, w.store); incident.OutcomeOf(in) != incident.OutcomeOutage || in.GetStatus() != incident.Checking {
		t.Errorf("without an attack: outcome = %s, status = %s; want outage and checking", incident.Outcome(in), in.GetStatus())
	}
	w.report("d", "a", attack.VectorUDPFlood, 9, attack.SignalStart, victim)
	w.runFor(time.Minute)
	w.report("d", "a", attack.VectorUDPFlood, 0, attack.SignalEnd, victim)
	w.runFor(time.Minute)
	var harmed time.Duration
	for _, in := range w.store.Snapshot() {
		harmed += in.GetHarmedFor().AsDuration()
	}
	if harmed != 3*time.Minute {
		t.Errorf("the incidents have %s of harm, want 3m: %v", harmed, w.store.Snapshot())
	}
}
