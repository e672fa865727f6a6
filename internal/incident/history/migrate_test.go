package history

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestLegacyHistoryFilesAreMigratedDespiteDamagedLines migrates the files that commit df2c70f9
// wrote, each with an added damaged line. The expected values come from the API responses of that
// build.
func TestLegacyHistoryFilesAreMigratedDespiteDamagedLines(t *testing.T) {
	dir := t.TempDir()
	written := time.Date(2026, 12, 31, 8, 7, 0, 0, time.UTC)
	for _, name := range []string{summariesFile, trafficFile} {
		data, err := os.ReadFile(filepath.Join("../../../integration/upgrade/testdata/df2c70f9", name))
		must(t, err)
		path := filepath.Join(dir, name)
		must(t, errors.Join(os.WriteFile(path, append([]byte("a damaged line\n"), data...), 0o600), os.Chtimes(path, written, written)))
	}
	// The history is reopened at each of these times. The old file is deleted at once. After more
	// than a day, the attack has left the 24-hour curve.
	for _, after := range []time.Duration{time.Hour, 2 * time.Hour, 8 * day, 20 * day} {
		now := written.Add(after)
		h := openHistory(t, dir, now)
		must(t, h.Expire())
		var got []string
		for s := range h.Attacks(h.List(Filter{}, 10), Filter{}) {
			a := s.GetAttack()
			got = append(got, fmt.Sprintf("%s %s: %d points, %d breakdowns", a.GetVector(), a.GetMitigations(), len(s.GetTraffic().GetPoints()), len(s.GetComposition())))
		}
		if diff := cmp.Diff([]string{
			"udp_flood [M2]: 38 points, 9 breakdowns",
			"ntp_amplification [M1]: 45 points, 9 breakdowns",
		}, got); diff != "" {
			t.Errorf("attacks after %s (-want +got):\n%s", after, diff)
		}
		life := h.Mitigation(&record.Mitigation{ID: 2, Created: time.Date(2026, 12, 31, 8, 5, 28, 114055746, time.UTC)})
		const peak = 3044800000
		if s := life.GetSummary(); s.GetPeakBitsPerSecond() != peak || s.GetMatchedShare() != 1 || len(life.GetPoints()) != 7 ||
			math.Abs(life.GetPoints()[0].GetArrives()/peak-1) > 0.001 {
			t.Errorf("after %s: history of M2 = %v, want matched share 1, 7 points, and a peak and first point of %g", after, life, float64(peak))
		}
		hasDay := slices.ContainsFunc(h.deps.Incidents.DayCurve(now).GetPoints(), func(p *pb.TrafficPoint) bool { return p.GetArrives() > 2e9 })
		_, err := os.Stat(filepath.Join(dir, summariesFile))
		if recent := after < day; hasDay != recent || err == nil || len(h.IncompleteReasons(written)) != 1 {
			t.Errorf("after %s: attack in the 24-hour curve = %v, Stat(old file) = %v, IncompleteReasons() = %q; want the attack present = %t, no file, and one reason",
				after, hasDay, err, h.IncompleteReasons(written), recent)
		}
		must(t, h.Close())
	}
}

// TestMigrationRecoversLostDetails checks that an incident's attacks are recovered from the legacy
// file if commit 3952a20a migrated that file and then replaced the incident with a record without
// details.
func TestMigrationRecoversLostDetails(t *testing.T) {
	dir := t.TempDir()
	data := readFile(t, "../../../integration/upgrade/testdata/df2c70f9", summariesFile)
	entries, _ := parseLegacySummaries(data)
	want := entries[0].GetIncident()
	h := openHistory(t, dir, today)
	// Recreate what that commit left: the incident without details, and the record that the file
	// has been migrated.
	must(t, h.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(incidentOverview(want))}))
	must(t, h.file.update(func(tx *bolt.Tx) error {
		return putMessage(tx, metaBucket, []byte(summariesFile), timestamppb.New(today))
	}))
	path := filepath.Join(dir, summariesFile)
	must(t, errors.Join(h.Close(), os.WriteFile(path, data, 0o600), os.Chtimes(path, today, today)))

	h = openHistory(t, dir, today)
	reopened := incidentOverview(want) // A mitigation that is still active reopens the incident.
	reopened.Ended = timestamppb.New(today)
	h.deps.Incidents.MergeSavedEntry(incident.NewHistoryEntry(reopened), today)
	got := h.Incident(want.GetId(), false)
	checkSameIncidents(t, []*pb.Incident{{Attacks: want.GetAttacks()}}, []*pb.Incident{{Attacks: got.GetAttacks()}})
}

// migrateAttacks saves an incident built from attacks that an older node recorded, and returns its
// ID. Attack n begins at minute n and has the mitigation Mn.
func migrateAttacks(t *testing.T, h *History, numbers ...int) (id string) {
	var summaries []*pb.AttackSummary
	for _, n := range numbers {
		at := timestamppb.New(today.Add(time.Duration(n)*time.Minute - day))
		summaries = append(summaries, &pb.AttackSummary{Attack: &pb.Attack{
			Customer: "uni-a", AttackId: fmt.Sprint(n), FirstReported: at, LastReported: at, Mitigations: []string{fmt.Sprint("M", n)},
		}})
	}
	in := incident.FromLegacySummaries(summaries)[0]
	must(t, h.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(in)}))
	return in.GetId()
}

// TestOverlappingMigratedIncidentsAreMerged has three nodes migrate overlapping parts of one
// incident under different IDs. After review and replication, every node must have one incident
// with all four attacks, which a lookup of a duplicate's ID also returns.
func TestOverlappingMigratedIncidentsAreMerged(t *testing.T) {
	c := newCluster(t, 0)
	first := migrateAttacks(t, c.nodes[0], 1, 2)
	migrateAttacks(t, c.nodes[1], 2, 3)
	last := migrateAttacks(t, c.nodes[2], 3, 4)
	for range 2 {
		c.syncAll()
		c.nodes[1].reconcileIncidents(policy.NewState())
	}
	c.syncAll()
	for _, h := range c.nodes {
		if all := allIncidents(h); len(all) != 1 || len(all[0].GetAttacks()) != 4 || h.Incident(last, false).GetId() != first {
			t.Errorf("incidents = %v, want one with 4 attacks, and ID %s resolving to %s", all, last, first)
		}
	}
}

// TestReconcileMarksMigratedFalseAlarmAsNotAnAttack checks that reconcileIncidents marks a migrated
// incident as not an attack once the policy state shows that its only mitigation was withdrawn as a
// false alarm.
func TestReconcileMarksMigratedFalseAlarmAsNotAnAttack(t *testing.T) {
	h := openHistory(t, t.TempDir(), today)
	id := migrateAttacks(t, h, 1)
	h.reconcileIncidents(policy.NewState()) // The raft log has not been replayed yet.
	h.reconcileIncidents(stateWithFalseAlarm(t))
	if mark := h.Incident(id, false).GetMark(); !mark.GetNotAnAttack() || mark.GetBy() != "operator/ann" {
		t.Errorf("mark = %v, want NotAnAttack by operator/ann", mark)
	}
}

// stateWithFalseAlarm returns a state in which M1 has just been withdrawn as a false alarm.
func stateWithFalseAlarm(t *testing.T) *policy.State {
	s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: today}, []policy.Change{
		&policy.PutLevel{Level: policy.LevelMax},
		&policy.PutMitigation{Mitigation: &record.Mitigation{
			ID: 1, Customer: "uni-a", Created: today.Add(-day), Phase: record.Over, FalseAlarm: true, EndedBy: "operator/ann", EndedAt: today, Changed: 1,
		}},
	})
	must(t, err)
	return s
}

// TestReconcileWaitsForPeersBeforeMarkingFalseAlarm checks that a node whose copy of an incident
// has only a false alarm does not mark it as not an attack before it has pulled from its peers, one
// of which knows a real attack in it.
func TestReconcileWaitsForPeersBeforeMarkingFalseAlarm(t *testing.T) {
	c := newCluster(t, 0)
	h := c.nodes[0]
	id := migrateAttacks(t, h, 1)
	migrateAttacks(t, c.nodes[1], 1, 2)
	s := stateWithFalseAlarm(t)
	h.reconcileIncidents(s)
	c.syncAll()
	h.reconcileIncidents(s)
	if in := h.Incident(id, false); in.GetMark() != nil || len(in.GetFalseAlarms()) != 1 {
		t.Errorf("incident = %v, want no mark and one false alarm", in)
	}
}

// TestFalseAlarmMarkOnDuplicateDoesNotApplyToOriginal checks that marking a merged duplicate as not
// an attack lists it as a separate incident again, and leaves the original incident unmarked.
func TestFalseAlarmMarkOnDuplicateDoesNotApplyToOriginal(t *testing.T) {
	h := openHistory(t, t.TempDir(), today)
	first := migrateAttacks(t, h, 1, 2)
	duplicate := migrateAttacks(t, h, 2, 3)
	h.reconcileIncidents(policy.NewState())
	must(t, h.Mark(duplicate, &pb.IncidentMark{NotAnAttack: true, At: timestamppb.New(today)}))
	h.reconcileIncidents(policy.NewState())
	if all := allIncidents(h); len(all) != 2 || h.Incident(first, false).GetMark() != nil || h.Incident(duplicate, false).GetMark() == nil {
		t.Errorf("incidents = %v, want 2: the original without a mark, and the duplicate with one", all)
	}
}

// TestLateFalseAlarmMarkDoesNotCoverNewerStoredAttack checks a mark on a node that is cut off until
// the other nodes have the incident only on disk. After replication, the mark must not cover an
// attack that began after it.
func TestLateFalseAlarmMarkDoesNotCoverNewerStoredAttack(t *testing.T) {
	c := newCluster(t, 0)
	id := migrateAttacks(t, c.nodes[0], 1)
	// Attack n begins at minute n, so the mark at minute 2 lies between the two attacks.
	migrateAttacks(t, c.nodes[1], 1, 3)
	must(t, c.nodes[0].Mark(id, &pb.IncidentMark{NotAnAttack: true, At: timestamppb.New(today.Add(2*time.Minute - day))}))
	c.syncAll()
	for _, h := range c.nodes {
		if in := h.Incident(id, false); in.GetMark().GetNotAnAttack() || incident.FalseAlarmCount(in) != 1 {
			t.Errorf("incident = %v, want NotAnAttack false and FalseAlarmCount 1", in)
		}
	}
}
