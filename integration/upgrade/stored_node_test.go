package upgrade

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// storedNode is the data directory of a node, together with the backup that the same build
// made just before it stopped.
type storedNode struct {
	dir    string
	file   []byte // the backup
	backup *controller.Backup
}

// storedNode unpacks the node in a folder of the build's fixtures.
func (b build) storedNode(t *testing.T, folder string) storedNode {
	t.Helper()
	file := b.read(t, folder, "backup")
	backup, err := controller.ReadBackup(bytes.NewReader(file))
	must(t, err)
	if got := backup.State.Level(); got != b.level {
		t.Fatalf("the backup has cluster level %d, want %d", got, b.level)
	}
	return storedNode{dir: filepath.Join(b.unpackNode(t, folder), "data"), file: file, backup: backup}
}

// open returns a controller for the node, with its clock fixed at the time of the backup.
func (n storedNode) open(t *testing.T) *controller.Controller {
	t.Helper()
	const timeout = 50 * time.Millisecond
	began := time.Now()
	cfg := controller.Config{
		Cluster: n.backup.Cluster, NodeID: n.backup.Node, DataDir: n.dir,
		Timing: controller.Timing{Heartbeat: timeout, Election: timeout, LeaderLease: timeout, CommitTimeout: time.Millisecond},
	}
	for m := range n.backup.State.Members() {
		if m.Name == n.backup.Node {
			cfg.Members = []controller.Member{{ID: m.Name, RaftAddress: m.RaftAddress, APIAddress: m.APIAddress}}
		}
	}
	c, err := controller.New(cfg, controller.Deps{
		Speaker: &fakeSpeaker{},
		Elapsed: func() wanted.Instant { return wanted.Instant(time.Since(began)) },
		Now:     func() time.Time { return n.backup.At },
	})
	must(t, err)
	return c
}

// lead runs the controller until the test ends or stop is called. It returns once the controller is
// the leader and has raised the cluster level.
func (storedNode) lead(t *testing.T, c *controller.Controller) (_ *controller.Controller, stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	for deadline := time.Now().Add(waitTimeout); !c.Status().Leader || c.State().Level() < policy.LevelMin; pollDelay(t) {
		if time.Now().After(deadline) {
			t.Fatalf("Status() = %+v after the timeout, want a leader at cluster level %d or above", c.Status(), policy.LevelMin)
		}
	}
	return c, stop
}

// raiseMarks lists the records that the raise of the cluster level must mark.
type raiseMarks struct {
	uncomposed       []uint64                // IDs of mitigations that overlapped before rules were composed
	legacyConfidence []inventory.DocumentRef // documents with a threshold for the confidences of level 4
	// resorted is a rule that keeps its action only because of these marks. It gets a new revision.
	resorted string
}

// checkRecords compares every record of the controller's state with the node's backup, field by
// field. Only the cluster level and the given marks may differ, and audit records may be added.
func (n storedNode) checkRecords(t *testing.T, c *controller.Controller, marks raiseMarks, options ...cmp.Option) {
	t.Helper()
	var file bytes.Buffer
	_, err := c.Backup(&file)
	must(t, err)
	last, _ := n.backup.State.AuditHead()
	got := slices.DeleteFunc(backupRecords(t, file.Bytes()), func(r *raftv1.Record) bool {
		return r.GetAudit().GetSeq() > last.Seq
	})
	var raisedAt uint64
	for r := range c.State().AuditFrom(last.Seq + 1) {
		if slices.Contains(r.Objects, fmt.Sprint("Level/", policy.LevelMin)) {
			raisedAt = uint64(r.Index)
		}
	}
	if wantRaise := n.backup.State.Level() < policy.LevelMin; (raisedAt != 0) != wantRaise {
		t.Errorf("the audit log has a raise of the cluster level: %t, want %t", raisedAt != 0, wantRaise)
	}
	var resorted []byte
	if marks.resorted != "" {
		rule, err := flowspec.ParseRule(marks.resorted)
		must(t, err)
		resorted = []byte(rule.Match.Key())
	}
	want := backupRecords(t, n.file)
	if n.backup.State.Level() < policy.LevelRelease {
		// These levels had another encoding for documents. ReadBackup has checked the decoded ones
		// against the digest that the old build computed.
		checkSameDocuments(t, n.backup.State, c.State())
		options = append(options, protocmp.IgnoreFields(&raftv1.PutDocument{}, "document"))
	}
	got = withoutLegacyConfidence(t, c.State(), got, marks.legacyConfidence)
	level := uint32(max(n.backup.State.Level(), policy.LevelMin))
	for _, r := range want {
		if header := r.GetHeader(); header != nil {
			header.Level = level
		}
		if meta := r.GetMeta(); meta != nil {
			meta.Level = level
		}
		if m := r.GetChange().GetPutMitigation().GetMitigation(); slices.Contains(marks.uncomposed, m.GetId()) {
			m.Uncomposed = true
			m.Changed = raisedAt
		}
		if route := r.GetRoute(); route != nil && bytes.Equal(route.GetKey(), resorted) {
			route.Changed = raisedAt
		}
	}
	// A new raft term only advances the clock and adds audit records.
	options = append(options, protocmp.Transform(), protocmp.IgnoreFields(&raftv1.Meta{}, "index", "at", "lease_at", "count"))
	if diff := cmp.Diff(want, got, options...); diff != "" {
		t.Errorf("records (-want from the backup +got):\n%s", diff)
	}
}

func checkSameDocuments(t *testing.T, want, got *policy.State) {
	t.Helper()
	for _, kind := range inventory.AllDocumentKinds() {
		a, b := slices.Collect(want.Documents(kind)), slices.Collect(got.Documents(kind))
		if !slices.EqualFunc(a, b, inventory.SameDocument) {
			t.Errorf("documents of kind %s = %+v, want %+v", kind, b, a)
		}
	}
}

// withoutLegacyConfidence checks that the records of s mark exactly the given documents, and returns
// the other records.
func withoutLegacyConfidence(t *testing.T, s *policy.State, records []*raftv1.Record, want []inventory.DocumentRef) []*raftv1.Record {
	t.Helper()
	others := slices.DeleteFunc(slices.Clone(records), func(r *raftv1.Record) bool {
		return r.GetChange().GetPutLegacyConfidence() != nil
	})
	unmarked := slices.DeleteFunc(slices.Clone(want), s.HasLegacyConfidence)
	if marks := len(records) - len(others); marks != len(want) || len(unmarked) > 0 {
		t.Errorf("%d documents have the legacy confidence, but not %v; want exactly %v", marks, unmarked, want)
	}
	return others
}

// backupRecords returns the records of a backup in file order.
func backupRecords(t *testing.T, backup []byte) []*raftv1.Record {
	t.Helper()
	// A backup has two lines, and then a snapshot that begins with "tidegate", 0, 1.
	parts := bytes.SplitN(backup, []byte("\n"), 3)
	z, err := zstd.NewReader(bytes.NewReader(parts[2][10 : len(parts[2])-32]))
	must(t, err)
	defer z.Close()
	var out []*raftv1.Record
	for r := bufio.NewReader(z); ; {
		var size uint32
		err := binary.Read(r, binary.BigEndian, &size)
		if errors.Is(err, io.EOF) {
			return out[:len(out)-1] // The trailer is a checksum.
		}
		must(t, err)
		data, rec := make([]byte, size), &raftv1.Record{}
		_, err = io.ReadFull(r, data)
		must(t, errors.Join(err, proto.Unmarshal(data, rec)))
		out = append(out, rec)
	}
}

// routeTexts returns the sorted routes of a set: FlowSpec rules as text, and others by their prefix.
func routeTexts(set wanted.Set) (texts []string) {
	for _, r := range set.Routes {
		if r.Kind == wanted.FlowSpec {
			texts = append(texts, r.Rule.String())
		} else {
			texts = append(texts, "route "+r.Rule.Match.Components[0].Prefix.String())
		}
	}
	slices.Sort(texts)
	return texts
}
