package incident_test

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
)

// TestFollowerAdoptsLeadersIncidentGroup checks that a follower uses the group ID that the leader
// assigned. The follower learns of both attacks at once, so by itself it would name the group after
// the larger one.
func TestFollowerAdoptsLeadersIncidentGroup(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorUDPFlood, 1, attack.SignalStart, victim)
	w.runFor(incident.Step)
	want := onlyIncident(t, w.store).GetGroup()
	w.report("d", "b", attack.VectorUDPFlood, 9, attack.SignalStart, "198.51.100.1/32")
	w.runFor(incident.Step)

	follower := incident.New(incident.Config{})
	follower.Apply(w.State(), w.step(nil))
	follower.Tick(w.State(), false, w.now)
	if all := follower.Snapshot(); len(all) != 2 || all[0].GetGroup() != want || all[1].GetGroup() != want {
		t.Errorf("follower's Snapshot() = %v, want two incidents in group %s", all, want)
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
