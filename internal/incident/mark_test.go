package incident_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const otherHost = "203.0.113.77/32"

// checkPeaks checks each incident's peak in Gbit/s, and whether it is marked as not an attack. want
// lists the latest incident first.
func checkPeaks(t *testing.T, store *incident.Store, want ...string) {
	t.Helper()
	var got []string
	for _, in := range store.Snapshot() {
		text := fmt.Sprint(in.GetPeakBitsPerSecond() / 1e9)
		if in.GetMark().GetNotAnAttack() {
			text += " marked"
		}
		got = append(got, text)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("peaks of the incidents in Gbit/s, and their marks (-want +got):\n%s", diff)
	}
}

// leaderWithMarkedSurge returns a leader with an ongoing surge of 9 Gbit/s whose incident is marked
// as not an attack.
func leaderWithMarkedSurge(t *testing.T) *testLeader {
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorUDPFlood, 9, attack.SignalStart, victim)
	w.runFor(incident.Step)
	w.store.Mark(onlyIncident(t, w.store).GetId(), &pb.IncidentMark{NotAnAttack: true, At: timestamppb.New(w.now)})
	w.runFor(incident.Step)
	return w
}

// TestDifferentTrafficAfterFalseAlarmOpensNewIncident checks that, after an incident is marked as
// not an attack, traffic with another target, another vector or more than four times the peak opens
// a new incident. A follower must reach the same result.
func TestDifferentTrafficAfterFalseAlarmOpensNewIncident(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		id, target string
		vector     attack.Vector
		gigabits   float64
		want       []string
	}{
		// The marked incident is attack "a": a UDP flood of 9 Gbit/s on victim. The field want
		// lists the peak of each incident in Gbit/s, the latest first.
		"the same traffic again":        {"b", victim, attack.VectorUDPFlood, 9, []string{"9 marked"}},
		"under four times the peak":     {"a", victim, attack.VectorUDPFlood, 35, []string{"35 marked"}},
		"over four times the peak":      {"a", victim, attack.VectorUDPFlood, 37, []string{"37", "9 marked"}},
		"another host":                  {"b", otherHost, attack.VectorUDPFlood, 2, []string{"2", "9 marked"}},
		"a wider target":                {"a", "203.0.113.8/29", attack.VectorUDPFlood, 2, []string{"2", "9 marked"}},
		"another vector":                {"b", victim, attack.VectorDNSAmplification, 2, []string{"2", "9 marked"}},
		"another vector in that report": {"a", victim, attack.VectorDNSAmplification, 2, []string{"2", "9 marked"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := leaderWithMarkedSurge(t)
			w.report("d", row.id, row.vector, row.gigabits, attack.SignalUpdate, row.target)
			w.runFor(time.Minute)
			checkPeaks(t, w.store, row.want...)

			follower := incident.New(incident.Config{})
			w.share(follower)
			checkPeaks(t, follower, row.want...)
		})
	}
}

// TestIncidentAcceptsAttacksAfterFalseAlarmMarkIsUndone checks that, once a "not an attack" mark is
// removed, an attack on another host of the customer joins the incident instead of opening a new
// one.
func TestIncidentAcceptsAttacksAfterFalseAlarmMarkIsUndone(t *testing.T) {
	t.Parallel()
	w := leaderWithMarkedSurge(t)
	// A later mark without NotAnAttack undoes the first one.
	w.store.Mark(onlyIncident(t, w.store).GetId(), &pb.IncidentMark{At: timestamppb.New(w.now)})
	w.report("d", "b", attack.VectorUDPFlood, 2, attack.SignalStart, otherHost)
	w.runFor(time.Minute)
	checkPeaks(t, w.store, "9")
}

// TestLateFalseAlarmMarkDoesNotCoverNewerAttack checks a mark that is delivered after an attack on
// another host has joined the incident. Only the traffic from before the mark's timestamp becomes a
// false alarm.
func TestLateFalseAlarmMarkDoesNotCoverNewerAttack(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorUDPFlood, 9, attack.SignalStart, victim)
	mark := &pb.IncidentMark{NotAnAttack: true, At: timestamppb.New(w.now)}
	w.runFor(time.Minute)
	w.report("d", "b", attack.VectorUDPFlood, 2, attack.SignalStart, otherHost)
	w.runFor(incident.Step)
	w.store.Mark(onlyIncident(t, w.store).GetId(), mark)
	w.runFor(incident.Step)
	// One unmarked incident remains, and its peak is that of the 2 Gbit/s attack.
	checkPeaks(t, w.store, "2")
	if got := incident.FalseAlarmCount(w.store.Snapshot()[0]); got != 1 {
		t.Errorf("FalseAlarmCount() = %d, want 1", got)
	}
}

// TestFalseAlarmIsExcludedFromPeakAndSources withdraws one of an incident's two mitigations as a
// false alarm. The legitimate traffic must not count toward the peak, and its possible senders must
// be withheld.
func TestFalseAlarmIsExcludedFromPeakAndSources(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	if err := w.Put(&policy.PutLevel{Level: policy.LevelMax}); err != nil {
		t.Fatal(err)
	}
	w.report("d", "survey", attack.VectorDNSAmplification, 9, attack.SignalStart, victim)
	w.report("d", "attack", attack.VectorNTPAmplification, 2, attack.SignalStart, victim)
	w.runFor(time.Minute)
	// M1 is the mitigation of the DNS survey. LegitimateFor declares it a false alarm.
	withdraw := controller.Command{By: "operator/ann", Reason: "survey", Request: &decide.WithdrawRequest{ID: 1, LegitimateFor: time.Hour}}
	if _, err := w.Node("n1").Write(t.Context(), withdraw); err != nil {
		t.Fatal(err)
	}
	w.runFor(incident.Step)
	checkPeaks(t, w.store, "2")

	in := incident.Consolidate(onlyIncident(t, w.store), nil)
	now := timestamppb.New(w.now)
	// The senders with source port 53 and 0 (fragments) may have answered the survey.
	for i, port := range []uint32{53, 123, 0} {
		in.Sources.Sources = append(in.Sources.Sources, &pb.SampledSource{
			Address: fmt.Sprint("192.0.2.", i), Protocol: 17, SourcePort: port, Destination: "203.0.113.10", FirstSeen: now, LastSeen: now,
		})
	}
	incident.RemoveLegitimateSources(in, in)
	if got := in.GetSources(); got.GetWithheld() != 2 || got.GetSources()[0].GetSourcePort() != 123 {
		t.Errorf("sources = %v, want 2 withheld, leaving the NTP server (source port 123)", got)
	}
}

// TestOutdatedFollowerDoesNotMarkRealAttackAsFalseAlarm checks that a follower whose copy of an
// incident has only the false alarm does not mark the incident as not an attack, because it has
// missed a real attack.
func TestOutdatedFollowerDoesNotMarkRealAttackAsFalseAlarm(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	if err := w.Put(&policy.PutLevel{Level: policy.LevelMax}); err != nil {
		t.Fatal(err)
	}
	w.report("d", "survey", attack.VectorDNSAmplification, 9, attack.SignalStart, victim)
	w.runFor(incident.Step)
	// The follower copies the incident before the real attack begins.
	follower := incident.New(incident.Config{})
	for _, e := range w.store.CollectUnsavedEntries(true) {
		follower.MergeSavedEntry(e, w.now)
	}
	w.report("d", "attack", attack.VectorNTPAmplification, 2, attack.SignalStart, otherHost)
	w.runFor(incident.Step)
	// M1, the mitigation of the survey, is withdrawn as a false alarm.
	withdraw := controller.Command{By: "operator/ann", Reason: "survey", Request: &decide.WithdrawRequest{ID: 1, LegitimateFor: time.Hour}}
	if _, err := w.Node("n1").Write(t.Context(), withdraw); err != nil {
		t.Fatal(err)
	}
	w.runFor(incident.Step)

	follower.Apply(w.State(), w.step(nil))
	follower.Tick(w.State(), false, w.now)
	for _, e := range follower.CollectUnsavedEntries(true) {
		w.store.MergeSavedEntry(e, w.now)
	}
	w.runFor(incident.Step)
	// After the follower's copy has been merged back, the incident must still be unmarked.
	checkPeaks(t, w.store, "2")
}
