package upgrade

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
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

// announced returns the sorted routes of the node at the top of the build's fixtures.
func (b build) announced() []string {
	routes := []string{
		"dst 2001:db8:a::2/128 => rate 5Mbps",
		"dst 203.0.113.0/30 proto udp sport 53 => discard",
		"dst 203.0.113.20/32 proto udp frag any:is-fragment => rate 30Mbps",
		"dst 203.0.113.20/32 proto udp sport 53 => rate 30Mbps",
		"dst 203.0.113.8/29 proto udp sport 53 => discard",
	}
	if b.level >= 8 {
		routes = append(routes, "route 100.64.0.0/24")
	}
	return routes
}

// fakeSpeaker records the last set that it receives.
type fakeSpeaker struct{ set wanted.Set }

func (s *fakeSpeaker) Set(_ context.Context, w wanted.Set) error { s.set = w; return nil }
func (s *fakeSpeaker) Report(wanted.Part) wanted.Status          { return wanted.Status{} }
func (s *fakeSpeaker) Out() (wanted.Out, bool)                   { return wanted.Out{}, false }
func (s *fakeSpeaker) OwnQuarantined() []wanted.Withheld         { return nil }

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
// each earlier build wrote. Every record (documents, mitigations, attacks, operator requests, tokens
// and audit) must equal that in the build's backup. The speaker's files must load too.
func TestDataOfEarlierCommitsIsReadInFull(t *testing.T) { eachBuild(t, testData) }

func testData(t *testing.T, b build) {
	b.record(t, recordData)
	t.Run("data directory", func(t *testing.T) {
		stored := b.storedNode(t, ".")
		c, _ := stored.lead(t, stored.open(t))
		stored.checkRecords(t, c, raiseMarks{})
		checkAuditContinues(t, filepath.Join(stored.dir, "audit"), stored.backup, c)
	})
	t.Run("backup", func(t *testing.T) {
		stored := b.storedNode(t, ".")
		stored.dir = t.TempDir()
		c := stored.open(t)
		_, err := c.Restore(stored.backup, controller.RestoreOptions{})
		must(t, err)
		stored.lead(t, c)
		// A restore records the members again, and skips the IDs that may have been used since.
		stored.checkRecords(t, c, raiseMarks{},
			protocmp.IgnoreFields(&raftv1.Member{}, "by", "since"), protocmp.IgnoreFields(&raftv1.Meta{}, "next_id", "next_order"))
	})
	t.Run("speaker's file", func(t *testing.T) {
		var want, got speakerv1.Kept
		data := b.read(t, "speaker-set")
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
		if diff := cmp.Diff(b.announced(), routeTexts(s.set)); diff != "" {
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
		// recordData ends with "speaker withdraw-all", which leaves the file speaker-out.json.
		s, err := bgp.New(bgp.Config{ASN: 65001, RouterID: netip.MustParseAddr("192.0.2.251"), OutFile: filepath.Join(b.unpackNode(t, "."), "data", "speaker-out.json")},
			bgp.Deps{Elapsed: func() wanted.Instant { return 0 }})
		if err != nil {
			t.Fatal(err)
		}
		if o, out := s.Out(); !out || o.Reason != "rules hurt" || o.Trouble != "" {
			t.Errorf("Out() = %+v, %v; want a drain request with reason 'rules hurt' and no trouble", o, out)
		}
	})
}
