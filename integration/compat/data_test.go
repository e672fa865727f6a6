package compat

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/controller/audit"
	"github.com/tidegate/tidegate/policy"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

var update = flag.Bool("update", false, "write the fixtures again, with the programs of their commits")

// fixtureDir returns the directory with the files that a single node of a commit wrote: its data
// directory without certificates (data.tgz), its final backup, and the file in which its speaker
// stored the rules announced at that time (speaker-set).
func fixtureDir(commit string) string { return filepath.Join("testdata", commit) }

// fixtureRules lists the rules that the fixtures announce.
var fixtureRules = []string{
	"dst 2001:db8:a::2/128 => rate 5Mbps",
	"dst 203.0.113.0/30 proto udp sport 53 => discard",
	"dst 203.0.113.20/32 proto udp frag any:is-fragment => rate 30Mbps",
	"dst 203.0.113.20/32 proto udp sport 53 => rate 30Mbps",
	"dst 203.0.113.8/29 proto udp sport 53 => discard",
}

// fakeSpeaker records the last set that it receives.
type fakeSpeaker struct{ set wanted.Set }

func (s *fakeSpeaker) Set(_ context.Context, w wanted.Set) error { s.set = w; return nil }
func (s *fakeSpeaker) Report(wanted.Part) wanted.Status          { return wanted.Status{} }
func (s *fakeSpeaker) Out() (wanted.Out, bool)                   { return wanted.Out{}, false }
func (s *fakeSpeaker) OwnQuarantined() []wanted.Withheld         { return nil }

func readFixture(t *testing.T, commit, name string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(fixtureDir(commit), name))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// backupRecords returns the records of a backup in file order.
func backupRecords(t *testing.T, backup []byte) []*raftv1.Record {
	t.Helper()
	// A backup has two lines, and then a snapshot that begins with "tidegate", 0, 1.
	parts := bytes.SplitN(backup, []byte("\n"), 3)
	z, err := zstd.NewReader(bytes.NewReader(parts[2][10 : len(parts[2])-32]))
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	var out []*raftv1.Record
	for r := bufio.NewReader(z); ; {
		var size uint32
		if err := binary.Read(r, binary.BigEndian, &size); errors.Is(err, io.EOF) {
			return out[:len(out)-1] // the trailer is a checksum
		} else if err != nil {
			t.Fatal(err)
		}
		data, rec := make([]byte, size), &raftv1.Record{}
		if _, err := io.ReadFull(r, data); err != nil {
			t.Fatal(err)
		}
		if err := proto.Unmarshal(data, rec); err != nil {
			t.Fatal(err)
		}
		out = append(out, rec)
	}
}

// unpackDataDir extracts the data directory of a commit, and returns its path.
func unpackDataDir(t *testing.T, commit string) string {
	t.Helper()
	dir := t.TempDir()
	if err := runInDir(t.Context(), ".", "tar", "-xzf", filepath.Join(fixtureDir(commit), "data.tgz"), "-C", dir, "--no-same-owner"); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, "data")
}

// openController returns a controller for the node in dir, with its clock fixed at the time of the
// backup.
func openController(t *testing.T, dir string, b *controller.Backup) *controller.Controller {
	t.Helper()
	began := time.Now()
	cfg := controller.Config{
		Cluster: b.Cluster, NodeID: b.Node, DataDir: dir,
		Timing: controller.Timing{Heartbeat: 50 * time.Millisecond, Election: 50 * time.Millisecond, LeaderLease: 50 * time.Millisecond, CommitTimeout: time.Millisecond},
	}
	for m := range b.State.Members() {
		cfg.Members = append(cfg.Members, controller.Member{ID: m.Name, RaftAddress: m.RaftAddress, APIAddress: m.APIAddress})
	}
	c, err := controller.New(cfg, controller.Deps{
		Speaker: &fakeSpeaker{}, Elapsed: func() wanted.Instant { return wanted.Instant(time.Since(began)) }, Now: func() time.Time { return b.At },
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// recordsAsLeader runs the controller until it is the leader, and returns its records. It omits the
// audit records that were added after backup b.
func recordsAsLeader(t *testing.T, c *controller.Controller, b *controller.Backup) []*raftv1.Record {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	for deadline := time.Now().Add(waitTimeout); !c.Status().Leader; pollDelay(t) {
		if time.Now().After(deadline) {
			t.Fatalf("Status() = %+v after the timeout, want Leader to be true", c.Status())
		}
	}
	var out bytes.Buffer
	if _, err := c.Backup(&out); err != nil {
		t.Fatal(err)
	}
	last, _ := b.State.AuditHead()
	return slices.DeleteFunc(backupRecords(t, out.Bytes()), func(r *raftv1.Record) bool { return r.GetAudit().GetSeq() > last.Seq })
}

// checkAuditContinues lets the current audit writer append to the old audit files. They must then
// hold the cluster's whole hash chain of audit records, and the refused request that the old node
// recorded.
func checkAuditContinues(t *testing.T, dir string, b *controller.Backup, c *controller.Controller) {
	t.Helper()
	w := audit.NewWriter(audit.Config{Dir: dir, Cluster: b.Cluster, Node: b.Node}, audit.Deps{
		Source: c, Refusals: audit.NewRefusals(time.Now), Logger: slog.New(slog.DiscardHandler), Now: time.Now,
	})
	if err := w.Run(cancelledContext(t)); err != nil {
		t.Fatal(err)
	}
	if _, wrong := w.Written(); wrong != "" {
		t.Errorf("the audit writer reports %q, want no problem", wrong)
	}
	data, err := os.ReadFile(filepath.Join(dir, "audit-000001.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	var got []*policy.AuditRecord
	r, err := audit.Verify(func(r *policy.AuditRecord) { got = append(got, r) }, audit.File{Name: "audit", Data: bytes.NewReader(data)})
	if err != nil || !r.OK() || r.Refused != 1 {
		t.Errorf("Verify() = %+v, %v; want an intact chain with one refusal", r, err)
	}
	if diff := cmp.Diff(slices.Collect(c.State().AuditFrom(1)), got); diff != "" {
		t.Errorf("audit records (-want from the cluster +got from the file):\n%s", diff)
	}
}

// cancelledContext returns a context that is already cancelled, so that a Run method does only its
// final work.
func cancelledContext(t *testing.T) context.Context {
	t.Helper()
	ctx, end := context.WithCancel(t.Context())
	end()
	return ctx
}

// TestDataOfEarlierCommitsIsReadInFull checks that the current code reads everything that a node of
// each earlier commit wrote. Every record (documents, mitigations, attacks, operator requests,
// tokens and audit) must equal that in the commit's backup, field by field. The speaker's files
// must load too.
func TestDataOfEarlierCommitsIsReadInFull(t *testing.T) { eachCommit(t, testData) }

// testData checks the fixtures of one commit, which makeData produces.
func testData(t *testing.T, commit string) {
	if *update {
		makeData(t, commit)
	}
	old := readFixture(t, commit, "backup")
	b, err := controller.ReadBackup(bytes.NewReader(old))
	if err != nil {
		t.Fatal(err)
	}
	want := backupRecords(t, old)
	// A new raft term only advances the clock and adds audit records.
	term := protocmp.IgnoreFields(&raftv1.Meta{}, "index", "at", "lease_at", "count")

	t.Run("data directory", func(t *testing.T) {
		dir := unpackDataDir(t, commit)
		c := openController(t, dir, b)
		if diff := cmp.Diff(want, recordsAsLeader(t, c, b), protocmp.Transform(), term); diff != "" {
			t.Errorf("records from the data directory (-want +got):\n%s", diff)
		}
		checkAuditContinues(t, filepath.Join(dir, "audit"), b, c)
	})
	t.Run("backup", func(t *testing.T) {
		c := openController(t, t.TempDir(), b)
		if _, err := c.Restore(b, controller.RestoreOptions{}); err != nil {
			t.Fatal(err)
		}
		restored := protocmp.IgnoreFields(&raftv1.Member{}, "by", "since")
		skipped := protocmp.IgnoreFields(&raftv1.Meta{}, "next_id", "next_order")
		if diff := cmp.Diff(want, recordsAsLeader(t, c, b), protocmp.Transform(), term, restored, skipped); diff != "" {
			t.Errorf("records after the restore (-want +got):\n%s", diff)
		}
	})
	t.Run("speaker's file", func(t *testing.T) {
		var want, got speakerv1.Kept
		data := readFixture(t, commit, "speaker-set")
		if err := proto.Unmarshal(data, &want); err != nil {
			t.Fatal(err)
		}
		// A speaker appends changes to its file, and merges them when it rewrites the file. The
		// changes in the fixtures affect no route.
		for _, change := range want.GetChanges() {
			want.Head = change.GetHead()
		}
		want.Changes = nil
		s := &fakeSpeaker{}
		path := filepath.Join(t.TempDir(), "speaker-set")
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		f := remote.NewStore(s, remote.StoreDeps{
			Path: path, Log: slog.New(slog.DiscardHandler), BootID: want.GetBootId(),
			Elapsed: func() wanted.Instant { return wanted.Instant(want.GetElapsed()) }, Now: func() time.Time { return time.Unix(0, want.GetWall()) },
		})
		set, err := f.Load()
		if err := errors.Join(err, f.Set(t.Context(), set)); err != nil {
			t.Fatal(err)
		}
		var rules []string
		for _, r := range s.set.Routes {
			rules = append(rules, r.Rule.String())
		}
		slices.Sort(rules)
		if diff := cmp.Diff(fixtureRules, rules); diff != "" {
			t.Errorf("rules loaded from the speaker's file (-want +got):\n%s", diff)
		}
		if err := f.Run(cancelledContext(t)); err != nil { // Run saves the set once more.
			t.Fatal(err)
		}
		data, err = os.ReadFile(path)
		if err := errors.Join(err, proto.Unmarshal(data, &got)); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(&want, &got, protocmp.Transform()); diff != "" {
			t.Errorf("rewritten speaker's file (-want +got):\n%s", diff)
		}
	})
	t.Run("drain request", func(t *testing.T) {
		// makeData ends with "speaker withdraw-all", which leaves the file speaker-out.json.
		s, err := bgp.New(bgp.Config{ASN: 65001, RouterID: netip.MustParseAddr("192.0.2.251"), OutFile: filepath.Join(unpackDataDir(t, commit), "speaker-out.json")},
			bgp.Deps{Elapsed: func() wanted.Instant { return 0 }})
		if err != nil {
			t.Fatal(err)
		}
		if o, out := s.Out(); !out || o.Reason != "rules hurt" || o.Trouble != "" {
			t.Errorf("Out() = %+v, %v; want a drain request with reason 'rules hurt' and no trouble", o, out)
		}
	})
}
