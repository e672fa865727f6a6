package controller

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
)

// offlineController returns a Controller on the stores of n without running it.
func (n *node) offlineController() *Controller {
	n.t.Helper()
	base := time.Now()
	elapsed := func() wanted.Instant { return wanted.Instant(time.Since(base)) }
	_, trans := raft.NewInmemTransport("")
	c, err := New(n.cfg, Deps{
		Elapsed: elapsed, Now: time.Now, Speaker: &fakeSpeaker{elapsed: elapsed}, Transport: trans,
		Stores: &Stores{Log: n.store, Stable: n.store, Snapshots: n.snaps},
	})
	if err != nil {
		n.t.Fatal(err)
	}
	return c
}

// wipe replaces the stores of n with empty ones.
func (n *node) wipe() {
	n.store, n.snaps = newMemoryStore(), raft.NewInmemSnapshotStore()
}

// TestBackupAndRestore checks that a new cluster with different members continues from the state in
// a backup. Its revisions must be higher than those of the old cluster, so that speakers accept
// them, and the audit chain must record the restore.
func TestBackupAndRestore(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		l := cl.leader()
		l.write(apply("a"))
		l.write(start("203.0.113.9/32", "b"))
		cl.waitForSync()
		const history = "any\n\"bytes\xff"
		var file bytes.Buffer
		head, err := cl.others(l)[0].c.BackupWithHistory(&file, func(w io.Writer) error {
			_, err := io.WriteString(w, history)
			return err
		})
		if err != nil || head.Cluster != "test" || head.Index != l.c.State().Index() || head.Level != policy.LevelMax {
			t.Fatalf("BackupWithHistory = %+v, %v; want cluster \"test\" at index %d and level %d", head, err, l.c.State().Index(), policy.LevelMax)
		}
		// The backup does not contain this mitigation, so the new cluster has only the first.
		l.write(start("203.0.113.10/32", "later"))
		after := l.c.State().Index()
		cl.stop()
		b, err := ReadBackup(bytes.NewReader(file.Bytes()))
		if err != nil {
			t.Fatal(err)
		}
		if b.History != history || b.Cluster != "test" {
			t.Errorf("ReadBackup: Cluster = %q, History = %q; want \"test\" and %q", b.Cluster, b.History, history)
		}
		if _, err := cl.nodes[0].offlineController().Restore(b, RestoreOptions{}); !errors.Is(err, ErrNotEmpty) {
			t.Errorf("Restore over existing data = %v, want ErrNotEmpty", err)
		}
		for _, n := range cl.nodes {
			n.wipe()
			n.cfg.Members = n.cfg.Members[:2] // the new cluster has two nodes
		}
		cl.nodes = cl.nodes[:2]
		for _, n := range cl.nodes {
			if _, err := n.offlineController().Restore(b, RestoreOptions{Members: MembersFromConfig}); err != nil {
				t.Fatal(err)
			}
		}
		cl.start()
		defer cl.stop()
		l = cl.leader()
		cl.wait("both nodes to announce the restored rule", func() bool {
			a, _ := cl.nodes[0].speaker.get()
			b, _ := cl.nodes[1].speaker.get()
			return len(a.Routes) == 1 && len(b.Routes) == 1 && a.Revision > uint64(after)
		})
		s := l.c.State()
		if len(l.c.Members()) != 2 || s.ActiveCount() != 1 {
			t.Errorf("after the restore: members %v, %d active mitigations; want 2 members and 1 mitigation", l.c.Members(), s.ActiveCount())
		}
		found := false
		for r := range s.AuditFrom(0) {
			found = found || r.By == "member/restore" && r.Digest == b.Digest
		}
		if !found {
			t.Error("the audit chain has no record of the restore, want one with the backup's digest")
		}
		l.write(start("203.0.113.11/32", "c"))
	})
}

// TestDamagedBackupIsRefused checks that ReadBackup detects a flipped bit in any byte and
// truncation at any length, and that Restore rejects the backup of another cluster.
func TestDamagedBackupIsRefused(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		cl.leader().write(apply("a"))
		var buf bytes.Buffer
		if _, err := cl.nodes[0].c.Backup(&buf); err != nil {
			t.Fatal(err)
		}
		file := buf.Bytes()
		for i := range file {
			bad := bytes.Clone(file)
			bad[i] ^= 1
			if _, err := ReadBackup(bytes.NewReader(bad)); !errors.Is(err, ErrCorrupt) {
				t.Fatalf("ReadBackup with byte %d changed = %v, want ErrCorrupt", i, err)
			}
			if _, err := ReadBackup(bytes.NewReader(file[:i])); !errors.Is(err, ErrCorrupt) {
				t.Fatalf("ReadBackup truncated to %d bytes = %v, want ErrCorrupt", i, err)
			}
		}
		b, err := ReadBackup(&buf)
		if err != nil {
			t.Fatal(err)
		}
		other := newCluster(t, 1, func(c *Config) { c.Cluster = "another" }).nodes[0]
		if _, err := other.offlineController().Restore(b, RestoreOptions{}); !errors.Is(err, ErrForeign) {
			t.Errorf("Restore into another cluster = %v, want ErrForeign", err)
		}
	})
}

// TestRecoverMakesSurvivorTheOnlyMember checks that after Recover the last of three nodes keeps its
// state and accepts writes alone, and that a new node can then join it.
func TestRecoverMakesSurvivorTheOnlyMember(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		l.write(start("203.0.113.9/32", "b"))
		cl.waitForSync()
		for _, n := range cl.nodes {
			cl.kill(n)
		}
		n := cl.nodes[0]
		done, err := n.offlineController().Recover("fire in two rooms")
		if err != nil || len(done.Removed) != 2 || done.State.ActiveCount() != 1 {
			t.Fatalf("Recover = %+v, %v; want 2 members removed and 1 active mitigation", done, err)
		}
		if again, err := n.offlineController().Recover("twice"); err != nil || len(again.Removed) != 0 {
			t.Errorf("second Recover = %+v, %v; want no members removed and no error", again, err)
		}
		cl.nodes = cl.nodes[:1]
		cl.startNode(n)
		cl.leader().write(start("203.0.113.10/32", "c"))
		if got := n.raftMembers(); got != "n1" {
			t.Errorf("raft members = %s, want n1", got)
		}
		n2 := cl.startJoiningNode("n2")
		n.write(adminCommand("j", joinRequest("n2")))
		cl.wait("the new n2 to become a voter", func() bool { return n2.raftMembers() == "n1 n2" })
		if set, _ := n2.speaker.get(); len(set.Routes) != 2 {
			t.Errorf("the new n2 announces %d rules, want 2", len(set.Routes))
		}
	})
}

// TestReadBackupRejectsOtherFileFormat checks that ReadBackup says that a YAML file is not a
// backup.
func TestReadBackupRejectsOtherFileFormat(t *testing.T) {
	_, err := ReadBackup(strings.NewReader("kind: Customer"))
	if !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), "not a tidegate backup") {
		t.Errorf("ReadBackup(YAML) = %v, want ErrCorrupt with \"not a tidegate backup\"", err)
	}
}

// TestReadBackupNamesCompression checks that ReadBackup recognizes a gzip file.
func TestReadBackupNamesCompression(t *testing.T) {
	var file bytes.Buffer
	if err := gzip.NewWriter(&file).Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadBackup(&file); err == nil || !strings.Contains(err.Error(), "gzip -dc") {
		t.Errorf("ReadBackup(gzip) = %v, want the advice to unpack it", err)
	}
}
