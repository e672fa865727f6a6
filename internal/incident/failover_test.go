package incident_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// share sends the leader's full update to a follower, and runs the follower's tick.
func (w *testLeader) share(follower *incident.Store) {
	update := w.store.RecordStep(w.State(), nil, w.now)
	update.Records = w.store.RecordsForFollowers(true, w.now)
	follower.Apply(w.State(), update)
	follower.Tick(w.State(), false, w.now)
}

// restartAfter replaces the leader's store with one that has loaded the saved entries after a downtime.
func (w *testLeader) restartAfter(downtime time.Duration) {
	saved := w.store.CollectUnsavedEntries(true)
	w.Advance(downtime)
	w.now = w.now.Add(downtime)
	w.store = incident.New(incident.Config{})
	for _, e := range saved {
		w.store.MergeSavedEntry(e, w.now)
	}
}

// TestFollowerOnlyCopiesIncidents checks that a follower has the leader's record, and neither changes
// nor saves it.
func TestFollowerOnlyCopiesIncidents(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorDNSAmplification, 9, attack.SignalStart, victim)
	w.runFor(time.Minute)
	follower := incident.New(incident.Config{})
	w.share(follower)
	for i := range time.Duration(30) {
		follower.Tick(w.State(), false, w.now.Add(i*incident.Step))
	}
	if diff := cmp.Diff(onlyIncident(t, w.store), onlyIncident(t, follower), protocmp.Transform()); diff != "" {
		t.Errorf("incident (-leader +follower):\n%s", diff)
	}
	for _, e := range follower.CollectUnsavedEntries(true) {
		if e.GetIncident() != nil {
			t.Errorf("the follower saves %v, want it to save no incident", e)
		}
	}
}

// TestNewLeaderDerivesTheSameID checks a leader that has heard nothing of a mitigated attack, which is
// reported again some seconds later.
func TestNewLeaderDerivesTheSameID(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorDNSAmplification, 9, attack.SignalStart, victim)
	w.runFor(incident.Step)
	want := onlyIncident(t, w.store)
	w.store = incident.New(incident.Config{})
	w.report("d", "a", attack.VectorDNSAmplification, 9, attack.SignalUpdate, victim)
	w.runFor(incident.Step)
	if got := onlyIncident(t, w.store); got.GetId() != want.GetId() || !proto.Equal(got.GetBegan(), want.GetBegan()) {
		t.Errorf("the new leader's incident is %s since %v, want %s since %v", got.GetId(), got.GetBegan(), want.GetId(), want.GetBegan())
	}
}

// TestLeaderAbsorbsIncidentOfFailedLeader checks an attack without a mitigation, whose first record
// arrives only after a new leader has opened another.
func TestLeaderAbsorbsIncidentOfFailedLeader(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorUDPFlood, 9, attack.SignalStart, victim)
	w.runFor(incident.Step)
	lost := w.store.CollectUnsavedEntries(true)[0]
	w.store = incident.New(incident.Config{})
	w.runFor(incident.Step)
	w.report("d", "a", attack.VectorUDPFlood, 2, attack.SignalUpdate, victim)
	w.runFor(incident.Step)
	second := onlyIncident(t, w.store).GetId()

	w.store.MergeSavedEntry(lost, w.now)
	w.runFor(incident.Step)
	first := lost.GetIncident().GetId()
	if in := onlyIncident(t, w.store); in.GetId() != first || in.GetPeakBitsPerSecond() != 9e9 || in.GetEnded() != nil {
		t.Errorf("incident = %v, want %s ongoing with a peak of 9e9", in, first)
	}
	duplicates := map[string]string{}
	for _, e := range w.store.CollectUnsavedEntries(false) {
		duplicates[e.GetIncident().GetId()] = e.GetIncident().GetDuplicateOf()
	}
	if diff := cmp.Diff(map[string]string{first: "", second: first}, duplicates); diff != "" {
		t.Errorf("saved incidents and what they duplicate (-want +got):\n%s", diff)
	}
}

// TestIncidentWithActiveMitigationSurvivesDowntime checks that such an incident is not over after all
// nodes were down, neither before nor after the election, and that the downtime counts as unknown.
func TestIncidentWithActiveMitigationSurvivesDowntime(t *testing.T) {
	t.Parallel()
	for _, manual := range []bool{false, true} {
		for _, downtime := range []time.Duration{time.Minute, 3 * incident.ResumeWithin} {
			w := newTestLeader(t)
			if manual {
				w.report("d", "a", attack.VectorSSDPAmplification, 9, attack.SignalStart, victim)
				w.write(&decide.StartRequest{
					Targets: incident.ParsePrefixes([]string{victim}), Vector: attack.VectorSSDPAmplification,
					Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour,
				})
			} else {
				w.report("d", "a", attack.VectorDNSAmplification, 9, attack.SignalStart, victim)
			}
			w.runFor(time.Minute)
			id := onlyIncident(t, w.store).GetId()
			w.restartAfter(downtime)
			for _, leads := range []bool{false, true, true} {
				w.store.Tick(w.State(), leads, w.now)
				if in := incident.ForDisplay(onlyIncident(t, w.store)); in.GetId() != id || in.GetEnded() != nil || in.GetStatus() != incident.Checking {
					t.Errorf("manual %t, down for %s, leads %t: incident = %v, want %s with the status checking", manual, downtime, leads, in, id)
				}
			}
			if got := onlyIncident(t, w.store).GetUnknownFor().AsDuration(); got != time.Minute+downtime {
				t.Errorf("manual %t: unknown for %s, want %s", manual, got, time.Minute+downtime)
			}
		}
	}
}

// TestOldInterruptedIncidentIsNotResumed checks that an attack after a long downtime opens a new
// incident if the old one has no mitigation left.
func TestOldInterruptedIncidentIsNotResumed(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorDNSAmplification, 9, attack.SignalStart, victim)
	w.runFor(time.Minute)
	old := onlyIncident(t, w.store).GetId()
	w.restartAfter(24 * time.Hour)
	w.report("d", "b", attack.VectorUDPFlood, 1, attack.SignalStart, otherHost)
	w.runFor(incident.Step)
	if got := onlyIncident(t, w.store).GetId(); got == old {
		t.Errorf("an attack a day later continues %s, want a new incident", old)
	}
}

// TestFollowerOfOlderLeaderShowsOngoingIncident checks a follower whose leader sends no records, so
// that it has only the saved entry, which always has an end.
func TestFollowerOfOlderLeaderShowsOngoingIncident(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorUDPFlood, 9, attack.SignalStart, victim)
	follower := incident.New(incident.Config{})
	for _, want := range []string{incident.NeedsYou, incident.NeedsYou, incident.Over} {
		if want == incident.Over {
			w.report("d", "a", attack.VectorUDPFlood, 0, attack.SignalEnd, victim)
		}
		w.runFor(time.Minute)
		follower.Apply(w.State(), w.store.RecordStep(w.State(), nil, w.now))
		for _, e := range w.store.CollectUnsavedEntries(true) {
			follower.MergeSavedEntry(e, w.now)
		}
		follower.Tick(w.State(), false, w.now)
		if got := incident.ForDisplay(onlyIncident(t, follower)).GetStatus(); got != want {
			t.Errorf("status on the follower = %s, want %s", got, want)
		}
	}
}

// TestChartContainsThePeak checks a peak that a lower rate follows within the same step.
func TestChartContainsThePeak(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	for _, gigabits := range []float64{11, 3} {
		w.report("d", "a", attack.VectorUDPFlood, gigabits, attack.SignalUpdate, victim)
		w.store.Tick(w.State(), true, w.now)
	}
	if got := onlyIncident(t, w.store).GetTraffic().GetPoints()[0].GetArrives(); float32(got) != 11e9 {
		t.Errorf("the chart begins at %g, want the peak of 11e9", got)
	}
}

// TestNewLeaderWaitsForHistoryBeforeAssigningIDs checks that a node that becomes leader with an
// empty store continues the saved incident under its ID, even if a tick runs before the history is
// loaded.
func TestNewLeaderWaitsForHistoryBeforeAssigningIDs(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorUDPFlood, 1, attack.SignalStart, victim)
	w.runFor(time.Minute)
	saved := w.store.CollectUnsavedEntries(true)[0]
	// A second member could hold the history, so the new, empty store has to wait for it.
	if err := w.Put(&policy.PutMember{Member: record.Member{Name: "n1"}}, &policy.PutMember{Member: record.Member{Name: "n2"}}); err != nil {
		t.Fatal(err)
	}

	w.store = incident.New(incident.Config{})
	w.report("d", "a", attack.VectorUDPFlood, 1, attack.SignalUpdate, victim)
	w.store.Tick(w.State(), true, w.now)
	w.store.MergeSavedEntry(saved, w.now)
	w.runFor(incident.Step)
	if in := onlyIncident(t, w.store); in.GetId() != saved.GetIncident().GetId() || in.GetEnded() != nil {
		t.Errorf("incident = %v, want an ongoing incident with ID %s", in, saved.GetIncident().GetId())
	}
}

// TestMergeKeepsAnAttackThatOneNodeMissed merges two copies of an incident, one of which lacks the
// second attack although it has been tracked for longer. The result must have both attacks, and
// merging either copy into it again must not change it.
func TestMergeKeepsAnAttackThatOneNodeMissed(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorUDPFlood, 1, attack.SignalStart, victim)
	w.runFor(time.Minute)
	missed := w.store.CollectUnsavedEntries(true)[0]
	missed.GetIncident().Followed.Seconds += 3600
	w.report("d", "b", attack.VectorSYNFlood, 1, attack.SignalStart, "203.0.113.20/32")
	w.runFor(incident.Step)
	complete := w.store.CollectUnsavedEntries(true)[0]

	merged := incident.MergeEntries(missed, complete)
	if in := merged.GetIncident(); len(in.GetAttacks()) != 2 || countEvents(in, "attack") != 2 {
		t.Errorf("merged incident = %v, want 2 attacks and 2 attack events", in)
	}
	if !proto.Equal(merged, incident.MergeEntries(complete, merged)) || !proto.Equal(merged, incident.MergeEntries(missed, merged)) {
		t.Error("merging either copy into the merged entry changed it, want it unchanged")
	}
}

// TestCheckpointDoesNotEndFollowersCopy checks that a saved entry, which always has an end, leaves the
// copy of an ongoing incident open even if it is the newer one.
func TestCheckpointDoesNotEndFollowersCopy(t *testing.T) {
	t.Parallel()
	for _, kind := range []pb.IncidentKind{pb.IncidentKind_INCIDENT_KIND_ATTACK, pb.IncidentKind_INCIDENT_KIND_CIRCUIT} {
		in := &pb.Incident{Id: "I1", Kind: kind, Began: timestamppb.New(began)}
		follower := incident.New(incident.Config{})
		follower.Apply(policy.NewState(), incident.Update{At: began, Records: []*pb.Incident{in}})
		in.Ended = timestamppb.New(began.Add(time.Second))
		follower.MergeSavedEntry(incident.NewHistoryEntry(in), began.Add(time.Second))
		if got := onlyIncident(t, follower); got.GetEnded() != nil {
			t.Errorf("incident = %v, want it ongoing", got)
		}
	}
}

// TestReelectedLeaderCountsLeaderlessTime checks a manually mitigated attack whose reports expire while
// the cluster has no leader.
func TestReelectedLeaderCountsLeaderlessTime(t *testing.T) {
	t.Parallel()
	const gap = 20 * time.Minute
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorSSDPAmplification, 9, attack.SignalStart, victim)
	w.write(&decide.StartRequest{
		Targets: incident.ParsePrefixes([]string{victim}), Vector: attack.VectorSSDPAmplification,
		Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour,
	})
	w.runFor(time.Minute)
	w.Advance(gap)
	w.now = w.now.Add(gap)
	for _, leads := range []bool{false, true, true} {
		w.store.Tick(w.State(), leads, w.now)
	}
	if in := onlyIncident(t, w.store); in.GetEnded() != nil || in.GetUnknownFor().AsDuration() != time.Minute+gap {
		t.Errorf("incident = %v, want it ongoing, and unknown for %s", in, time.Minute+gap)
	}
}

// TestIncidentWaitsForItsMitigationAfterDowntime checks a node whose first ticks precede the replay of
// its raft log.
func TestIncidentWaitsForItsMitigationAfterDowntime(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorDNSAmplification, 9, attack.SignalStart, victim)
	w.runFor(time.Minute)
	w.restartAfter(3 * incident.ResumeWithin)
	w.store.Tick(policy.NewState(), false, w.now)
	w.store.Tick(policy.NewState(), true, w.now)
	w.store.Tick(w.State(), true, w.now)
	if in := onlyIncident(t, w.store); in.GetEnded() != nil || len(in.GetAttacks()) != 1 {
		t.Errorf("incident = %v, want it ongoing with its attack", in)
	}
}

// TestNewLeaderKeepsCompositionOfThePeak checks that the remains of an attack do not replace the
// description that an earlier leader has recorded, and that comparable traffic does.
func TestNewLeaderKeepsCompositionOfThePeak(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	describe := func(rate float64) float64 {
		victims, _ := w.store.Victims(w.State(), w.now)
		w.store.SetMeasurement(w.State(), victims[0], incident.Measurement{Description: &pb.AttackSummary{
			Sampled:     timestamppb.New(w.now),
			Composition: []*pb.Breakdown{{Dimension: "protocol", Parts: []*pb.TrafficPart{{Value: "udp", BitsPerSecond: rate}}}},
		}})
		return onlyIncident(t, w.store).GetAttacks()[0].GetComposition()[0].GetParts()[0].GetBitsPerSecond()
	}
	w.report("d", "a", attack.VectorDNSAmplification, 9, attack.SignalStart, victim)
	w.runFor(incident.Step)
	describe(9e9)
	follower := incident.New(incident.Config{})
	w.share(follower)
	w.store = follower
	w.runFor(incident.Step)
	if got := describe(1e8); got != 9e9 {
		t.Errorf("after a small sample, the composition has %g bit/s, want 9e9", got)
	}
	if got := describe(8e9); got != 8e9 {
		t.Errorf("after a comparable sample, the composition has %g bit/s, want 8e9", got)
	}
}
