package history

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/testing/protocmp"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func readFile(t *testing.T, path ...string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	must(t, err)
	return data
}

// openThreeNodeFixture opens the histories that three nodes of commit 3952a20a wrote. The nodes
// were stopped one by one during simulated attacks. Only n1 had a collector, n1 missed the last
// attacks, and only n3 has the last mark. Each directory also holds that build's REST responses and
// its backup.
func openThreeNodeFixture(t *testing.T) []*History {
	return openFixture(t, "3952a20a", "n1", "n2", "n3")
}

// openFixture opens the histories of the named nodes in the history.tgz that a commit wrote.
func openFixture(t *testing.T, commit string, names ...string) (nodes []*History) {
	dir := t.TempDir()
	archive := filepath.Join("../../../integration/upgrade/testdata", commit, "history.tgz")
	must(t, exec.CommandContext(t.Context(), "tar", "-xzf", archive, "-C", dir).Run())
	for _, name := range names {
		nodes = append(nodes, openHistory(t, filepath.Join(dir, name), today))
	}
	return nodes
}

// TestStoredHistoryKeepsEveryField opens history files that older builds wrote. Their incidents
// must equal those builds' API responses, and their entries must equal those builds' backups.
func TestStoredHistoryKeepsEveryField(t *testing.T) {
	// The histories of 265e2f47 and c57adb1d each have one synthetic incident, which was saved with
	// every field set.
	for _, h := range slices.Concat(openThreeNodeFixture(t), openFixture(t, "265e2f47", "n1"), openFixture(t, "c57adb1d", "n1")) {
		var want pb.ListIncidentsResponse
		must(t, protojson.Unmarshal(readFile(t, h.cfg.Dir, "answers.json"), &want))
		checkSameIncidents(t, want.GetIncidents(), allIncidents(h))
		must(t, readExport(bytes.NewReader(readFile(t, h.cfg.Dir, "export")), func(e *pb.HistoryEntry) error {
			if diff := cmp.Diff(e, h.loadEntry(entryKey(e), true), protocmp.Transform()); diff != "" {
				t.Errorf("entry in the opened history, compared with the old backup (-want +got):\n%s", diff)
			}
			return nil
		}))
	}
}

// TestNewerFormatIsLeftUnchanged checks that a history file with a newer format version is reported
// as a failure, with the file name and the version, and is not modified.
func TestNewerFormatIsLeftUnchanged(t *testing.T) {
	dir := t.TempDir()
	h := openHistory(t, dir, today)
	storeIncidents(t, h, 3, day)
	must(t, h.file.update(func(tx *bolt.Tx) error {
		return bucket(tx, metaBucket).Put([]byte(formatKey), appendChecksum([]byte("2")))
	}))
	must(t, h.Close())
	before := readFile(t, dir, FileName)

	h = openHistory(t, dir, today.Add(2*DefaultKeep))
	h.Save(true)
	if h.Expire() == nil || !h.Failing() || len(h.IncompleteReasons(time.Time{})) == 0 {
		t.Fatal("a file of a newer format was accepted, want Expire to fail, Failing to be true and Missing to be non-empty")
	}
	if text := h.writeErr.Error(); !strings.Contains(text, FileName) || !strings.Contains(text, "format 2") {
		t.Errorf("write error = %q, want it to mention %s and format 2", text, FileName)
	}
	must(t, h.Close())
	if !bytes.Equal(before, readFile(t, dir, FileName)) {
		t.Error("the file of a newer format was modified, want it unchanged")
	}
}

// TestHistoriesFromOlderVersionConverge checks that three differing histories from an older build
// become equal through replication, and then combine the incidents of n3 with the flow samples of
// n1.
func TestHistoriesFromOlderVersionConverge(t *testing.T) {
	nodes := openThreeNodeFixture(t)
	sampled := nodes[0].Incident(nodes[0].List(Filter{Customer: "uni-a"}, 1)[0].GetId(), true)
	// The nodes are n1, n2 and n3. Only n1 has flow samples, and n3 has all incidents and marks.
	want := allIncidents(nodes[2])
	for range 2 {
		for i, h := range nodes {
			pullAll(t, h, nodes[(i+1)%len(nodes)])
		}
	}
	got := allIncidents(nodes[0])
	checkSameIncidents(t, got, allIncidents(nodes[1]))
	checkSameIncidents(t, got, allIncidents(nodes[2]))

	// The history of n3 lacks only the flow samples of n1.
	for _, in := range want {
		if in.GetId() == sampled.GetId() {
			in.Sources = sampled.GetSources()
			from := sampled.GetAttacks()[0]
			to := in.GetAttacks()[0]
			to.Sampled = from.GetSampled()
			to.Composition = from.GetComposition()
			to.Services = from.GetServices()
			to.Missing = from.GetMissing()
			to.UsualBitsPerSecond = from.UsualBitsPerSecond
		}
	}
	ownToEachNode := cmp.Options{
		protocmp.IgnoreFields(&pb.Incident{}, "ended", "followed", "traffic"),
		protocmp.IgnoreFields(&pb.AttackSummary{}, "ended", "traffic"),
		protocmp.IgnoreFields(&pb.IncidentEvent{}, "at"),
	}
	if diff := cmp.Diff(want, got, protocmp.Transform(), ownToEachNode); diff != "" {
		t.Errorf("incidents after replication (-want +got):\n%s", diff)
	}
}
