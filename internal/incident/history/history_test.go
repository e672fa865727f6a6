package history

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const day = 24 * time.Hour

var today = time.Date(2027, 1, 2, 3, 0, 0, 0, time.UTC)

func openHistory(t testing.TB, dir string, now time.Time) *History {
	h := New(Config{Dir: dir}, Deps{Incidents: incident.New(incident.Config{}), Now: func() time.Time { return now }, Logger: slog.New(slog.DiscardHandler)})
	h.Open()
	t.Cleanup(func() { must(t, h.Close()) })
	return h
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const sourceAddress = "192.0.2.66"

// endedIncident returns test incident number n, which ended the given duration before the time
// today. The incidents are spread over 200 customers, and all have sourceAddress as their source.
func endedIncident(n int, ago time.Duration) *pb.Incident {
	began := today.Add(-ago - time.Minute)
	return &pb.Incident{
		Id: fmt.Sprintf("%s-%08x", began.Format("I20060102-150405"), n), Kind: pb.IncidentKind_INCIDENT_KIND_ATTACK,
		Customer: fmt.Sprint("c", n%200), Targets: []string{fmt.Sprintf("198.18.%d.%d/32", n%200, n%7)},
		Vectors: []string{[]string{"udp_flood", "syn_flood", "ntp_amplification"}[n%3]},
		Began:   timestamppb.New(began), Ended: timestamppb.New(today.Add(-ago)), Why: "M1 discards src " + sourceAddress + "/32",
		Sources: &pb.SampledSources{Sources: []*pb.SampledSource{{Address: sourceAddress}}},
		Attacks: []*pb.AttackSummary{{
			Attack:      &pb.Attack{Explanation: strings.Repeat("x", 500)},
			Composition: []*pb.Breakdown{{Dimension: "source", Parts: []*pb.TrafficPart{{Value: sourceAddress}}}},
		}},
	}
}

// storeIncidents saves n incidents that are spread over period, and returns them, the latest first.
func storeIncidents(t testing.TB, h *History, n int, period time.Duration) []*pb.Incident {
	var all []*pb.Incident
	var entries []*pb.HistoryEntry
	for i := range n {
		all = append(all, endedIncident(i, time.Hour+period/time.Duration(n)*time.Duration(i)))
		entries = append(entries, incident.NewHistoryEntry(all[i]))
	}
	must(t, h.Merge(entries))
	return all
}

func ids(all []*pb.Incident) (out []string) {
	for _, in := range all {
		out = append(out, in.GetId())
	}
	return out
}

func allIncidents(h *History) (out []*pb.Incident) {
	for _, brief := range h.List(Filter{}, math.MaxInt) {
		out = append(out, h.Incident(brief.GetId(), true))
	}
	return out
}

func checkSameIncidents(t *testing.T, want, got []*pb.Incident) {
	t.Helper()
	if !slices.EqualFunc(want, got, func(a, b *pb.Incident) bool { return proto.Equal(a, b) }) {
		t.Errorf("incidents (-want +got):\n%s", cmp.Diff(want, got, protocmp.Transform()))
	}
}

// pullAll pulls entries from one history to another until none are left, and returns the number of
// entries sent.
func pullAll(t *testing.T, to, from *History) (sent int) {
	t.Helper()
	peer := to.AddPeer("other")
	for more := true; more; {
		var err error
		more, err = peer.Pull(func(req *pb.SyncHistoryRequest) (*pb.SyncHistoryResponse, error) {
			r, err := from.Serve(req)
			sent += len(r.GetEntries())
			return r, err
		})
		must(t, err)
		if more && len(to.IncompleteReasons(today)) == 0 {
			t.Error("IncompleteReasons() is empty while more entries remain to be pulled, want a reason")
		}
	}
	return sent
}

// TestPagedListMatchesLinearScan checks that paging through List, which uses the index, returns the
// same incidents as applying the filter to each incident.
func TestPagedListMatchesLinearScan(t *testing.T) {
	h := openHistory(t, t.TempDir(), today)
	all := storeIncidents(t, h, 1000, 390*day)
	for _, f := range []Filter{
		{},
		{Customer: "c1"},
		{Vector: "syn_flood", Since: today.Add(-90 * day), Until: today.Add(-60 * day)},
		{Target: netip.MustParsePrefix("198.18.3.3/32")},
		{Target: netip.MustParsePrefix("198.18.8.0/21")},
	} {
		want := ids(slices.DeleteFunc(slices.Clone(all), func(in *pb.Incident) bool { return !f.matchesIncident(in) }))
		var got []string
		for page := h.List(f, 7); len(page) > 0; page = h.List(f, 7) {
			got = append(got, ids(page)...)
			f.Before = got[len(got)-1]
		}
		if diff := cmp.Diff(want, got); diff != "" || len(want) == 0 {
			t.Errorf("List(%+v), want a non-empty result (-want +got):\n%s", f, diff)
		}
	}
}

// TestSourcesAndIncidentsExpireOnSchedule checks that source addresses are deleted after 30 days,
// also from the file, and incidents after 400 days. Storing an old copy again must not bring them
// back.
func TestSourcesAndIncidentsExpireOnSchedule(t *testing.T) {
	dir := t.TempDir()
	h := openHistory(t, dir, today)
	in := storeIncidents(t, h, 1, 0)[0]
	for _, row := range []struct {
		days          time.Duration
		kept, sources bool
	}{{29, true, true}, {30, true, false}, {399, true, false}, {400, false, false}} {
		must(t, h.Close())
		h = openHistory(t, dir, today.Add(row.days*day))
		must(t, h.Expire())
		// The copy may come from a node that was down, or from a backup.
		must(t, h.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(in)}))
		got := h.Incident(in.GetId(), true)
		if (got != nil) != row.kept || strings.Contains(got.String(), sourceAddress) != row.sources || (len(h.IncompleteReasons(in.GetEnded().AsTime())) == 0) != row.kept {
			t.Errorf("after %d days: incident = %v, IncompleteReasons() = %q; want kept = %t, sources = %t, and no reasons only if kept",
				row.days, got, h.IncompleteReasons(in.GetEnded().AsTime()), row.kept, row.sources)
		}
		if onDisk := bytes.Contains(readFile(t, dir, FileName), []byte(sourceAddress)); onDisk != row.sources {
			t.Errorf("after %d days: source address in the file = %t, want %t", row.days, onDisk, row.sources)
		}
	}
}

// TestPullMakesHistoriesConverge checks that two histories that pull from each other end up with
// the same incidents and marks, and then exchange nothing more. This must also work after a peer is
// replaced by a node with a new file.
func TestPullMakesHistoriesConverge(t *testing.T) {
	a := openHistory(t, t.TempDir(), today)
	b := openHistory(t, t.TempDir(), today)
	want := storeIncidents(t, a, 2000, 20*day) // These need more than one response.
	// The two histories hold different changes to one incident: b has followed it for longer, and a
	// has a mark.
	want[0].Followed = durationpb.New(time.Hour)
	must(t, b.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(want[0])}))
	want[0].Mark = &pb.IncidentMark{NotAnAttack: true, At: timestamppb.New(today)}
	must(t, a.Mark(want[0].GetId(), want[0].GetMark()))
	for range 2 {
		pullAll(t, b, a)
		pullAll(t, a, b)
	}
	checkSameIncidents(t, want, allIncidents(a))
	checkSameIncidents(t, want, allIncidents(b))
	if sent := pullAll(t, a, b) + pullAll(t, b, a); sent > 0 {
		t.Errorf("pulls after convergence sent %d entries, want 0", sent)
	}

	// The peer of a is replaced by a node whose new file holds one further incident.
	replaced := openHistory(t, t.TempDir(), today)
	want = append(want, endedIncident(0, 25*day))
	must(t, replaced.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(want[len(want)-1])}))
	pullAll(t, a, replaced) // This pull starts with the cursor of the node that was replaced.
	pullAll(t, replaced, a)
	checkSameIncidents(t, want, allIncidents(a))
	checkSameIncidents(t, want, allIncidents(replaced))
}

// TestExportedHistoryIsRestoredAndLossIsReported checks that restoring an export reproduces all
// incidents and mitigation histories, even after an interrupted import. History.IncompleteReasons
// must report a pending import, an incomplete export and a damaged one.
func TestExportedHistoryIsRestoredAndLossIsReported(t *testing.T) {
	h := openHistory(t, t.TempDir(), today)
	want := storeIncidents(t, h, 450, 20*day)
	mitigation := &pb.MitigationHistory{Mitigation: 1, Created: timestamppb.New(today), Last: timestamppb.New(today)}
	must(t, h.Merge([]*pb.HistoryEntry{{Entry: &pb.HistoryEntry_Mitigation{Mitigation: mitigation}}}))
	var whole, cut bytes.Buffer
	// The second export has the smallest possible size limit, and so is incomplete.
	must(t, errors.Join(h.Export(&whole, math.MaxInt), h.Export(&cut, 1)))
	if n, missing, err := CountExported(bytes.NewReader(whole.Bytes())); n != len(want) || missing != nil || err != nil {
		t.Errorf("CountExported(full export) = %d, %q, %v; want %d, nothing missing and no error", n, missing, err, len(want))
	}
	if _, missing, err := CountExported(bytes.NewReader(cut.Bytes())); missing == nil || err != nil {
		t.Errorf("CountExported(truncated export): missing = %q, error %v; want a reason and no error", missing, err)
	}
	// Restore the full export, with an import that is cancelled at first.
	restored := openHistory(t, t.TempDir(), today)
	must(t, Restore(restored.cfg.Dir, whole.Bytes()))
	checkMissing(t, restored, "still importing")
	interrupted, stop := context.WithCancel(t.Context())
	stop()
	restored.importRestores(interrupted)
	checkMissing(t, restored, "still importing")
	restored.importRestores(t.Context())
	checkMissing(t, restored, "")
	checkSameIncidents(t, want, allIncidents(restored))
	if restored.loadEntry(mitigationKey(1, today), false) == nil {
		t.Error("the restored history has no entry for M1, want one")
	}

	// Restore the incomplete export, and then the first half of the full one.
	must(t, Restore(restored.cfg.Dir, cut.Bytes()))
	restored.importRestores(t.Context())
	checkMissing(t, restored, "restored from an incomplete backup on 2027-01-02")

	must(t, Restore(restored.cfg.Dir, whole.Bytes()[:whole.Len()/2]))
	restored.importRestores(t.Context())
	checkMissing(t, restored, "damaged")
}

// TestDamagedFileIsSalvagedAndRefilledFromPeer checks that, after any kind of damage to the file,
// the node keeps running, reports through IncompleteReasons that incidents were lost, and copies
// them back from another node.
func TestDamagedFileIsSalvagedAndRefilledFromPeer(t *testing.T) {
	const page = 4096
	intact := openHistory(t, t.TempDir(), today)
	want := storeIncidents(t, intact, 60, 20*day)
	data, err := os.ReadFile(intact.file.path)
	must(t, err)
	// Cut off the unused pages at the end of the file.
	data = data[:(len(bytes.TrimRight(data, "\x00"))/page+1)*page]
	damages := map[string][]byte{
		"no database": []byte("hello"), "cut short": data[:3*page], "cut in half": data[:len(data)/2],
		"a changed byte": bytes.Replace(data, []byte("xxx"), []byte("xyx"), 1),
	}
	random := rand.NewChaCha8([32]byte{})
	// Overwrite each page in turn, except for the two meta pages of the database.
	for at := 2 * page; at < len(data); at += page {
		garbled := bytes.Clone(data)
		_, _ = random.Read(garbled[at : at+page]) // it never fails
		damages[fmt.Sprint("page ", at/page)] = garbled
	}
	totalLosses := 0
	for name, content := range damages {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			must(t, os.WriteFile(filepath.Join(dir, FileName), content, 0o600))
			h := openHistory(t, dir, today)
			// Reading finds the damage, and saving then salvages the file.
			allIncidents(h)
			h.Save(true)
			h.Save(true)
			left := len(allIncidents(h))
			if left < len(want) && len(h.IncompleteReasons(time.Time{})) == 0 || name == "a changed byte" && left != len(want)-1 {
				t.Errorf("%d of %d incidents are left, IncompleteReasons() = %q; want any loss reported, and a changed byte to lose exactly one", left, len(want), h.IncompleteReasons(time.Time{}))
			}
			if left == 0 && strings.HasPrefix(name, "page") {
				totalLosses++
			}
			pullAll(t, h, intact)
			checkSameIncidents(t, want, allIncidents(h))
		})
	}
	if totalLosses > 2 { // Only the root pages of the file and of the entries may lose everything.
		t.Errorf("%d pages lose all incidents when damaged, want at most 2", totalLosses)
	}
}

// TestInterruptedSalvageContinues checks that opening the history recovers the incidents from a
// damaged file that an earlier process had moved aside but not yet salvaged.
func TestInterruptedSalvageContinues(t *testing.T) {
	dir := t.TempDir()
	h := openHistory(t, dir, today)
	storeIncidents(t, h, 10, day)
	want := allIncidents(h)
	must(t, h.Close())
	name := filepath.Join(dir, FileName)
	must(t, os.Rename(name, name+damagedSuffix+"20270101T000000Z"+unsalvagedSuffix))
	checkSameIncidents(t, want, allIncidents(openHistory(t, dir, today)))
}

// TestFilterMatchesIncidentsOverlappingPeriod checks that a filter's period selects an incident
// that overlaps it even partly, and not one that lies entirely before or after it.
func TestFilterMatchesIncidentsOverlappingPeriod(t *testing.T) {
	in := &pb.Incident{Began: timestamppb.New(today), Ended: timestamppb.New(today.Add(3 * day))}
	for first, want := range map[time.Duration]bool{-3: false, -1: true, 2: true, 4: false} {
		f := Filter{Since: today.Add(first * day), Until: today.Add((first + 2) * day)}
		if got := f.matchesIncident(in); got != want {
			t.Errorf("filter for two days from day %d: matchesIncident(incident of days 0 to 3) = %t, want %t", first, got, want)
		}
	}
}

// TestIncidentIsKeptUntilDiskIsWritable checks that an incident that cannot be saved, because the
// data directory is missing, stays listed while the failure is reported. It must be saved once the
// directory exists.
func TestIncidentIsKeptUntilDiskIsWritable(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "not yet")
	h := openHistory(t, dir, today)
	in := endedIncident(0, time.Minute)
	h.deps.Incidents.MergeSavedEntry(incident.NewHistoryEntry(in), today)
	// The incident leaves the in-memory store.
	h.deps.Incidents.Tick(policy.NewState(), true, today.Add(time.Hour))
	h.Save(false)
	if len(allIncidents(h)) != 1 || !h.Failing() || len(h.IncompleteReasons(today)) == 0 {
		t.Errorf("without a directory: incidents = %v, Failing() = %t, IncompleteReasons() = %q; want 1 incident, true and a reason",
			allIncidents(h), h.Failing(), h.IncompleteReasons(today))
	}
	must(t, os.Mkdir(dir, 0o700))
	must(t, h.Close())
	h = openHistory(t, dir, today)
	if h.Incident(in.GetId(), false) == nil || len(h.IncompleteReasons(today)) > 0 {
		t.Errorf("after creating the directory: incident = %v, IncompleteReasons() = %q; want it saved and nothing missing", h.Incident(in.GetId(), false), h.IncompleteReasons(today))
	}
}

// FuzzOldFiles checks that any line with a valid checksum in the history files of older versions
// can be parsed, loaded and indexed without a panic or an indexing error.
func FuzzOldFiles(f *testing.F) {
	f.Add([]byte(`{"History":{"Mitigation":1,"Created":"2027-01-02T03:00:00Z","First":179885880,"Last":179885880,"Width":1,"Points":"AAMAAwADAAM="}}`))
	f.Add([]byte(`{"Day":[{"Step":5986980,"Arrives":1,"Arrived":1}]}`))
	summary, err := proto.Marshal(&pb.AttackSummary{Attack: &pb.Attack{Targets: []string{"::/0"}, LastReported: timestamppb.New(today)}})
	must(f, err)
	f.Add(summary)
	f.Fuzz(func(t *testing.T, content []byte) {
		h := New(Config{}, Deps{Incidents: incident.New(incident.Config{})})
		sum := crc32.ChecksumIEEE(content)
		mitigations, _ := h.parseLegacyTraffic(fmt.Appendf(nil, "%08x %s\n", sum, content))
		incidents, _ := parseLegacySummaries(fmt.Appendf(nil, "%08x %s\n", sum, base64.StdEncoding.EncodeToString(content)))
		for _, e := range slices.Concat(mitigations, incidents) {
			h.deps.Incidents.MergeSavedEntry(e, today)
			if _, err := newIndexEntry(1, e); err != nil {
				t.Error(err)
			}
		}
		h.deps.Incidents.Tick(policy.NewState(), true, today)
	})
}

// BenchmarkList filters 100,000 incidents, and reports the heap that remains with the history open.
func BenchmarkList(b *testing.B) {
	h := openHistory(b, b.TempDir(), today)
	storeIncidents(b, h, 100_000, 390*day)
	for name, f := range map[string]Filter{
		"customer":     {Customer: "c77"},
		"target":       {Target: netip.MustParsePrefix("198.18.3.3/32")},
		"oldest month": {Vector: "syn_flood", Until: today.Add(-360 * day)},
		"all decoded":  {Until: today.Add(-389 * day)},
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if len(h.List(f, 1000)) == 0 {
					b.Fatal("List() is empty, want incidents")
				}
			}
			var memory runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&memory)
			b.ReportMetric(float64(memory.HeapAlloc)/1e6, "MB-heap")
		})
	}
}

// TestHistoryIsIncompleteBeforeFirstRecord checks that IncompleteReasons gives the date on which
// the records begin if the requested period starts before the oldest incident, and nothing
// otherwise.
func TestHistoryIsIncompleteBeforeFirstRecord(t *testing.T) {
	h := openHistory(t, t.TempDir(), today)
	must(t, h.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(endedIncident(0, 7*day))}))
	for ago, want := range map[time.Duration][]string{6 * day: nil, 30 * day: {"the records begin on 2026-12-26"}} {
		if got := h.IncompleteReasons(today.Add(-ago)); !slices.Equal(got, want) {
			t.Errorf("IncompleteReasons(%s ago) = %q, want %q", ago, got, want)
		}
	}
}

// TestReplicationSignalWaitsForPeerAcknowledgement checks that the channel from
// NotifyWhenReplicated is closed only after another node has pulled the changes and acknowledged
// them with its next pull.
func TestReplicationSignalWaitsForPeerAcknowledgement(t *testing.T) {
	h := openHistory(t, t.TempDir(), today)
	other := openHistory(t, t.TempDir(), today)
	storeIncidents(t, h, 1, day)
	copied := h.NotifyWhenReplicated()
	for _, want := range []bool{false, false, true} { // The second pull acknowledges the first.
		got := false
		select {
		case <-copied:
			got = true
		default:
		}
		if got != want {
			t.Errorf("NotifyWhenReplicated() channel closed = %v, want %v", got, want)
		}
		pullAll(t, other, h)
	}
}

// TestCleanupKeepsDamagedFileUntilItIsSalvaged checks that removeOldFiles keeps a damaged file
// whose entries have not been salvaged yet, even long after the retention period of source
// addresses.
func TestCleanupKeepsDamagedFileUntilItIsSalvaged(t *testing.T) {
	dir := t.TempDir()
	h := openHistory(t, dir, today)
	name := filepath.Join(dir, FileName+damagedSuffix+"20270101T000000Z"+unsalvagedSuffix)
	must(t, os.WriteFile(name, nil, 0o600))
	h.removeOldFiles(time.Now().Add(2 * DefaultKeepSources))
	_, err := os.Stat(name)
	must(t, err)
}

// checkMissing checks that the result of h.IncompleteReasons contains want, or is empty if want is
// empty.
func checkMissing(t *testing.T, h *History, want string) {
	t.Helper()
	if got := strings.Join(h.IncompleteReasons(time.Time{}), "; "); !strings.Contains(got, want) || want == "" && got != "" {
		t.Errorf("IncompleteReasons() = %q, want it to contain %q (or nothing, if that is empty)", got, want)
	}
}

// TestFailedPurgeLosesNothing checks that a failed compaction is reported and loses no incident. A
// later compaction must succeed despite a file left by a crash, keep the incidents readable while
// it runs, and remove the expired source address from the disk.
func TestFailedPurgeLosesNothing(t *testing.T) {
	h := openHistory(t, t.TempDir(), today)
	storeIncidents(t, h, 300, 20*day)
	must(t, errors.Join(h.Expire(), h.Close()))
	h = openHistory(t, h.cfg.Dir, today)
	// The sources of all incidents are now expired, so Expire has to compact the file.
	h.cfg.KeepSources = time.Minute
	copied := h.file.path + compactSuffix
	must(t, os.MkdirAll(filepath.Join(copied, "in the way"), 0o700))
	if h.recordExpiryResult(h.Expire()) || !h.Failing() {
		t.Error("with the compaction path blocked: Expire succeeded or Failing is false, want a reported failure")
	}
	want := allIncidents(h)

	// Replace the obstacle with a leftover file, and read while the compaction runs.
	must(t, errors.Join(os.RemoveAll(copied), os.WriteFile(copied, []byte("left by a crash"), 0o600)))
	done := make(chan error, 1)
	go func() { done <- h.Expire() }()
	for len(done) == 0 {
		checkSameIncidents(t, want, allIncidents(h))
	}
	must(t, <-done)
	if len(allIncidents(h)) != 300 || bytes.Contains(readFile(t, h.file.path), []byte(sourceAddress)) {
		t.Errorf("after the purge: got %d incidents, want 300 and the source address gone from the file", len(allIncidents(h)))
	}
}

// TestSourcesOmitSendersOfEarlierFalseAlarm checks that an address is removed from an incident's
// sources while an earlier incident with traffic from that address is marked as not an attack, and
// is listed again once the mark is undone.
func TestSourcesOmitSendersOfEarlierFalseAlarm(t *testing.T) {
	h := openHistory(t, t.TempDir(), today)
	survey := endedIncident(0, day)
	survey.Sources.Sources[0] = &pb.SampledSource{Address: sourceAddress, Destination: "198.18.0.0", LastSeen: survey.GetEnded()}
	survey.Attacks = []*pb.AttackSummary{{Attack: &pb.Attack{Targets: survey.GetTargets(), FirstReported: survey.GetBegan()}, Ended: survey.GetEnded()}}
	must(t, h.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(survey)}))
	for i, want := range []int{1, 2} { // The first pass sets the mark, and the second undoes it.
		must(t, h.Mark(survey.GetId(), &pb.IncidentMark{NotAnAttack: i == 0, At: &timestamppb.Timestamp{Seconds: int64(i)}}))
		in := endedIncident(0, time.Hour)
		in.Sources.Sources = nil
		for _, address := range []string{"192.0.2.1", sourceAddress} {
			in.Sources.Sources = append(in.Sources.Sources, &pb.SampledSource{Address: address, Destination: "198.18.0.0", FirstSeen: in.GetBegan(), LastSeen: in.GetEnded()})
		}
		h.RemoveLegitimateSources(in)
		if got := in.GetSources().GetSources(); len(got) != want || got[0].GetAddress() == sourceAddress {
			t.Errorf("NotAnAttack = %t: sources = %v, want %d, beginning with 192.0.2.1", i == 0, got, want)
		}
	}
}

// TestRunningNodePurgesExpiredSourcesWithinADay checks that hourly calls of Expire remove a source
// address from the history file within a day of the end of its retention period.
func TestRunningNodePurgesExpiredSourcesWithinADay(t *testing.T) {
	h := openHistory(t, t.TempDir(), today)
	must(t, h.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(endedIncident(0, DefaultKeepSources-time.Minute))}))
	for after := time.Duration(0); after < day; after += expireInterval {
		h.deps.Now = func() time.Time { return today.Add(after) }
		must(t, h.Expire())
	}
	if bytes.Contains(readFile(t, h.file.path), []byte(sourceAddress)) {
		t.Error("the source address is still in the file a day after it expired, want it purged")
	}
}

// TestSourcesOmitEarlierLegitimateSendersOfUnmarkedIncident checks that an address is removed from
// an incident's sources if it sent legitimate traffic in an earlier incident that has no mark, but
// had a false alarm or an exception.
func TestSourcesOmitEarlierLegitimateSendersOfUnmarkedIncident(t *testing.T) {
	for name, earlier := range map[string]*pb.Incident{
		"beside a real attack": {FalseAlarms: []string{"M1"}},
		"under an exception":   {WhyCode: string(reason.Excepted)},
	} {
		h := openHistory(t, t.TempDir(), today)
		proto.Merge(earlier, endedIncident(0, day))
		earlier.Sources.Sources[0] = &pb.SampledSource{Address: sourceAddress, Destination: "198.18.0.0", LastSeen: earlier.GetEnded()}
		survey := &pb.Attack{Targets: earlier.GetTargets(), FirstReported: earlier.GetBegan(), Mitigations: earlier.GetFalseAlarms(), WhyCode: earlier.GetWhyCode()}
		earlier.Attacks = append(earlier.Attacks, &pb.AttackSummary{Attack: survey, Ended: earlier.GetEnded()})
		must(t, h.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(earlier)}))
		in := endedIncident(0, time.Hour)
		in.Sources.Sources = nil
		for _, address := range []string{"192.0.2.1", sourceAddress} {
			in.Sources.Sources = append(in.Sources.Sources, &pb.SampledSource{Address: address, Destination: "198.18.0.0", FirstSeen: in.GetBegan(), LastSeen: in.GetEnded()})
		}
		h.RemoveLegitimateSources(in)
		if got := in.GetSources().GetSources(); len(got) != 1 || got[0].GetAddress() == sourceAddress {
			t.Errorf("%s: sources = %v, want only 192.0.2.1", name, got)
		}
	}
}

// TestDamagedFileIsKeptForADayAfterDiscovery checks that a damaged file's age counts from its
// discovery and not from its last write. After a weekend's downtime, the operator then still has
// time to copy the data that could not be salvaged.
func TestDamagedFileIsKeptForADayAfterDiscovery(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, FileName)
	written := today.Add(-2 * day)
	must(t, errors.Join(os.WriteFile(path, []byte("no database"), 0o600), os.Chtimes(path, written, written)))
	h := openHistory(t, dir, today)
	for days, want := range []int{1, 0} {
		h.removeOldFiles(today.AddDate(0, 0, days))
		if kept, err := filepath.Glob(path + damagedSuffix + "*"); err != nil || len(kept) != want {
			t.Errorf("%d days after the discovery: damaged files = %v, error %v; want %d files", days, kept, err, want)
		}
	}
}

// TestCircuitIncidentsAreListedOnlyOnRequest checks that callers that do not know the
// incidents of circuits, such as reports, never get one, and that they are replicated.
func TestCircuitIncidentsAreListedOnlyOnRequest(t *testing.T) {
	h := openHistory(t, t.TempDir(), today)
	circuit := endedIncident(1, time.Hour)
	circuit.Kind = pb.IncidentKind_INCIDENT_KIND_CIRCUIT
	circuit.Customer = ""
	must(t, h.Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(circuit)}))
	if got := h.List(Filter{}, 1); len(got) != 0 {
		t.Errorf("List() without WithCircuits = %v, want nothing", got)
	}
	peer := openHistory(t, t.TempDir(), today)
	pullAll(t, peer, h)
	if got := peer.List(Filter{WithCircuits: true}, 1); len(got) != 1 {
		t.Errorf("the peer's List() with WithCircuits = %v, want the incident of the circuit", got)
	}
}
