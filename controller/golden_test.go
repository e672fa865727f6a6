package controller

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
)

var update = flag.Bool("update", false, "rewrite the golden files of the tests that run")

// fixture builds a raft log, and applies each entry to an FSM.
type fixture struct {
	t    *testing.T
	f    *fsm
	logs []*raft.Log
}

func (x *fixture) at() time.Time { return time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC) }

func (x *fixture) add(changes ...policy.Change) {
	x.t.Helper()
	s := x.f.state.Load()
	l := &raft.Log{Index: uint64(len(x.logs)*2 + 3), Term: 2, Data: x.f.mustPack(x.t, s.Index(), x.at().Add(time.Duration(len(x.logs))*time.Second), changes...)}
	if r, _ := x.f.Apply(l).(applyResult); r.err != nil || r.conflict {
		x.t.Fatalf("entry %d: Apply = %+v, want no error and no conflict", len(x.logs), r)
	}
	x.logs = append(x.logs, l)
}

// decide decides a request and appends the resulting changes as an entry.
func (x *fixture) decide(r decide.Request) {
	x.t.Helper()
	s := x.f.state.Load()
	d := decide.Decide(s, r, policy.Entry{Index: s.Index() + 1, At: x.at().Add(9 * time.Second), By: operator, Reason: "golden"})
	if len(d.Changes) == 0 {
		x.t.Fatalf("Decide(%+v): verdict %+v without changes, want changes", r, d.Verdict)
	}
	x.add(d.Changes...)
}

// goldenLogs returns the names of the logs in testdata. Earlier builds wrote them, so they are never
// regenerated. level3 contains every field of every document as the first release wrote it.
func goldenLogs() []string {
	return []string{"level1", "rates", "actions", "audit", "approvals", "holds", "level3", "links"}
}

// TestLogsAndSnapshotsOfEarlierBuildsAreReadable checks that logs and snapshots written by earlier
// builds are still readable and yield the same state. Formats may be extended, but the meaning of
// these files must never change.
func TestLogsAndSnapshotsOfEarlierBuildsAreReadable(t *testing.T) {
	for _, name := range goldenLogs() {
		t.Run(name, func(t *testing.T) { checkGolden(t, name) })
	}
}

// checkGolden replays testdata/name.log and restores testdata/name.snapshot. Both must yield the
// State that testdata/name.summary describes.
func checkGolden(t *testing.T, name string) {
	t.Helper()
	base := filepath.Join("testdata", name)
	f := testFSM(t)
	text, err := os.ReadFile(base + ".log")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		var index uint64
		var hexed string
		if _, err := fmt.Sscanf(line, "%d %s", &index, &hexed); err != nil {
			t.Fatal(err)
		}
		data, err := hex.DecodeString(hexed)
		if err != nil {
			t.Fatal(err)
		}
		if r, _ := f.Apply(&raft.Log{Index: index, Data: data}).(applyResult); r.err != nil || r.conflict {
			t.Fatalf("entry %d of an earlier build: Apply = %+v, want no error and no conflict", index, r)
		}
	}
	snap, err := os.ReadFile(base + ".snapshot")
	if err != nil {
		t.Fatal(err)
	}
	restored, err := codec.ReadSnapshot(bytes.NewReader(snap))
	if err != nil {
		t.Fatalf("ReadSnapshot of an earlier build's snapshot = %v, want nil", err)
	}
	want, err := os.ReadFile(base + ".summary")
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), summary(f.state.Load())); diff != "" {
		t.Errorf("summary of the replayed log (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(string(want), summary(restored)); diff != "" {
		t.Errorf("summary of the restored snapshot (-want +got):\n%s", diff)
	}
}

// TestDocumentEncodingMatchesFirstRelease checks that documents are encoded byte for byte as the
// first release encoded them, because nodes of other versions read these entries.
func TestDocumentEncodingMatchesFirstRelease(t *testing.T) {
	p, err := codec.NewPacker()
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join("testdata", "level3.log"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		_, hexed, _ := strings.Cut(strings.TrimSpace(line), " ")
		data, err := hex.DecodeString(hexed)
		if err != nil {
			t.Fatal(err)
		}
		env, err := p.Unpack(data)
		if err != nil {
			t.Fatal(err)
		}
		for _, it := range env.Items {
			got, err := codec.PackItem(it)
			if err != nil || !bytes.Equal(got, it.Raw) {
				t.Errorf("%T: written as %x, error %v, want %x", it.Changes[0], got, err, it.Raw)
			}
		}
	}
}

// summary describes a State in text that does not depend on its internal representation.
func summary(s *policy.State) string {
	var b strings.Builder
	fmt.Fprintf(&b, "index %d at %s, lease %s, next M%d\n", s.Index(), s.At().Format(time.RFC3339Nano), s.LeaseAt().Format(time.RFC3339Nano), s.NextID())
	for r := range s.AuditFrom(0) {
		fmt.Fprintf(&b, "audit %d at index %d by %s: %v %v, hash %x\n", r.Seq, r.Index, r.By, r.Kinds, r.Objects, r.Hash)
	}
	for _, k := range codec.DocumentKinds() {
		for d := range s.Documents(k) {
			fmt.Fprintf(&b, "%s %s\n", d.Ref().Kind, d.Ref().Name)
		}
	}
	for m := range s.Mitigations() {
		fmt.Fprintf(&b, "M%d phase %d %s expires %s changed %d\n", m.ID, m.Phase, m.End, m.Expires.Format(time.RFC3339Nano), m.Changed)
		for _, r := range m.Rules {
			fmt.Fprintf(&b, "  %s\n", r)
		}
	}
	for m := range s.Awaiting() {
		fmt.Fprintf(&b, "M%d awaits %s, asked by %s, until %s\n", m.ID, m.Awaits.Kind, m.Awaits.By, m.Awaits.Until.Format(time.RFC3339Nano))
	}
	for m := range s.Unapproved() {
		fmt.Fprintf(&b, "M%d is approved by nobody until %s\n", m.ID, m.BreakGlassUntil.Format(time.RFC3339Nano))
	}
	for o := range s.Orders() {
		fmt.Fprintf(&b, "A%d %s %s: %s\n", o.ID, o.Kind, o.Status, o.What())
	}
	if z, ok := s.Frozen(); ok {
		fmt.Fprintf(&b, "frozen by %s since %s until %s: %s\n", z.By, z.Since.Format(time.RFC3339Nano), z.Until.Format(time.RFC3339Nano), z.Reason)
	}
	for q := range s.Quarantines() {
		fmt.Fprintf(&b, "%s is in quarantine by %s (automatic %v) since %s until %s: %s\n", q.Source, q.By, q.Automatic, q.Since.Format(time.RFC3339Nano), q.Until.Format(time.RFC3339Nano), q.Reason)
	}
	for _, r := range s.Routes() {
		if r.Kind == wanted.RTBH {
			fmt.Fprintf(&b, "blackhole %s changed %d\n", r.Rule.Match, r.Changed)
			continue
		}
		fmt.Fprintf(&b, "route %s changed %d\n", r.Rule, r.Changed)
	}
	// Nodes of different versions compare digests during an upgrade, and a node whose digest
	// differs stops.
	fmt.Fprintf(&b, "digest %x\n", s.Digest())
	return b.String()
}
