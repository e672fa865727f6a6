package controller

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

func testFSM(t testing.TB) *fsm {
	t.Helper()
	p, err := codec.NewPacker()
	if err != nil {
		t.Fatal(err)
	}
	return newFSM(slog.New(slog.DiscardHandler), p, func(uint64, *policy.State) {})
}

// mustPack encodes changes as a log entry with the time at. base is the index of the State on which
// they were decided.
func (f *fsm) mustPack(t testing.TB, base record.Index, at time.Time, changes ...policy.Change) []byte {
	t.Helper()
	it, err := codec.PackItem(codec.Item{By: operator, Reason: "test", Changes: changes})
	if err != nil {
		t.Fatal(err)
	}
	b, err := f.packer.Pack(base, at, [][]byte{it})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestEntryDecidedOnStaleStateIsIgnored checks that the FSM reports a conflict and changes nothing
// if an entry was decided on a different base state. It also checks that an entry with an earlier
// time does not move the log time back.
func TestEntryDecidedOnStaleStateIsIgnored(t *testing.T) {
	f := testFSM(t)
	at := time.Unix(1e9, 0).UTC()
	first := f.mustPack(t, 0, at, &policy.PutDocument{Document: baseDocuments()[0]})
	if r, _ := f.Apply(&raft.Log{Index: 3, Data: first}).(applyResult); r.conflict || r.err != nil {
		t.Fatalf("Apply(first entry) = %+v, want no error and no conflict", r)
	}
	before := f.state.Load()
	// The base index is still 0, although the State is now at index 3.
	stale := f.mustPack(t, 0, at.Add(time.Minute), &policy.DeleteDocument{Ref: baseDocuments()[0].Ref()})
	r, _ := f.Apply(&raft.Log{Index: 4, Data: stale}).(applyResult)
	if !r.conflict || r.err != nil || f.state.Load() != before {
		t.Errorf("Apply(entry with a stale base) = %+v, state at index %d; want a conflict and the state unchanged at 3", r, f.state.Load().Index())
	}
	fresh := f.mustPack(t, 3, at.Add(-time.Hour), &policy.PutLease{})
	if r, _ := f.Apply(&raft.Log{Index: 5, Data: fresh}).(applyResult); r.conflict || r.err != nil {
		t.Errorf("Apply(entry with the current base) = %+v, want no error and no conflict", r)
	}
	if got := f.state.Load().At(); got.Before(at) {
		t.Errorf("State.At() = %s, want not before %s", got, at)
	}
}

// precompute stores the State that results from an entry in f.precomputed, as the decider does.
func precompute(t *testing.T, f *fsm, from *policy.State, index uint64, data []byte) {
	t.Helper()
	next, _, err := f.nextState(from, &logEntry{Log: &raft.Log{Index: index, Data: data}})
	if err != nil {
		t.Fatal(err)
	}
	f.precomputed.Store(&precomputedEntry{from: from, index: index, data: data, next: next})
}

// TestPrecomputedStateUsedOnlyForSameEntry checks that the FSM uses a precomputed State only if the
// committed entry has the same index, data and base State.
func TestPrecomputedStateUsedOnlyForSameEntry(t *testing.T) {
	at := time.Unix(1e9, 0).UTC()
	docs := baseDocuments()
	for _, c := range []struct {
		name string
		// prepare precomputes a State before entry 3, which has the given data, is applied to s.
		prepare func(f *fsm, s *policy.State, data []byte)
		used    bool
	}{
		{"the entry itself", func(f *fsm, s *policy.State, data []byte) { precompute(t, f, s, 3, data) }, true},
		{"a copy of the entry's bytes", func(f *fsm, s *policy.State, data []byte) { precompute(t, f, s, 3, bytes.Clone(data)) }, true},
		{"nothing", func(*fsm, *policy.State, []byte) {}, false},
		{"another index", func(f *fsm, s *policy.State, data []byte) { precompute(t, f, s, 4, data) }, false},
		{"another entry", func(f *fsm, s *policy.State, _ []byte) {
			precompute(t, f, s, 3, f.mustPack(t, 2, at, &policy.DeleteDocument{Ref: docs[0].Ref()}))
		}, false},
		{"another State", func(f *fsm, s *policy.State, data []byte) {
			other, err := s.Apply(policy.Entry{Index: 2, At: at}, []policy.Change{&policy.PutDocument{Document: docs[1]}})
			if err != nil {
				t.Fatal(err)
			}
			precompute(t, f, other, 3, data)
		}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := testFSM(t)
			if r, _ := f.Apply(&raft.Log{Index: 2, Data: f.mustPack(t, 0, at, &policy.PutDocument{Document: docs[0]})}).(applyResult); r.err != nil {
				t.Fatal(r.err)
			}
			s := f.state.Load()
			data := f.mustPack(t, 2, at, &policy.PutLease{})
			c.prepare(f, s, data)
			var ahead *policy.State
			if a := f.precomputed.Load(); a != nil {
				ahead = a.next
			}
			r, _ := f.Apply(&raft.Log{Index: 3, Data: data}).(applyResult)
			if r.err != nil || r.conflict {
				t.Fatalf("Apply = %+v, want no error and no conflict", r)
			}
			if got := ahead != nil && r.state == ahead; got != c.used {
				t.Errorf("precomputed State used = %t, want %t", got, c.used)
			}
			want, err := s.Apply(policy.Entry{Index: 3, At: at, By: operator, Reason: "test"}, []policy.Change{&policy.PutLease{}})
			if err != nil {
				t.Fatal(err)
			}
			if r.state.Digest() != want.Digest() || f.precomputed.Load() != nil {
				t.Errorf("digest = %x, precomputed entry kept = %t; want %x and false", r.state.Digest(), f.precomputed.Load() != nil, want.Digest())
			}
		})
	}
}

// TestWriteIsRetriedAfterLogConflict injects entries directly into raft until one invalidates the
// base of a batch. The write must still succeed, and all nodes must reach the same state.
func TestWriteIsRetriedAfterLogConflict(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		for i := 0; testutil.ToFloat64(l.c.metrics.conflicts) == 0; i++ {
			if i == 200 {
				t.Fatal("no conflict in 200 attempts, want at least one")
			}
			s := l.c.State()
			foreign := l.c.fsm.mustPack(t, s.Index(), s.At(), &policy.PutLease{})
			l.c.runtime.Load().raft.Apply(foreign, time.Second)
			l.write(start("203.0.113."+itoa(i)+"/32", policy.RequestID("r"+itoa(i))))
		}
		cl.waitForSync()
		for _, n := range cl.nodes {
			if n.c.State().Digest() != l.c.State().Digest() {
				t.Errorf("%s: state digest differs from the leader's, want them equal", n.id)
			}
		}
	})
}

// invalidEntries returns, by name, functions that build log entries that the FSM cannot apply.
func invalidEntries(t *testing.T) map[string]func(base record.Index) []byte {
	t.Helper()
	envelope := func(change func(*raftv1.Envelope)) func(record.Index) []byte {
		return func(base record.Index) []byte {
			e := &raftv1.Envelope{
				Type: 1, Level: 1, Base: uint64(base), Compression: 1,
				Body: []byte{10, 4, 34, 2, 50, 0}, // one item with one PutLease
			}
			change(e)
			b, err := proto.Marshal(e)
			if err != nil {
				t.Fatal(err)
			}
			return b
		}
	}
	return map[string]func(record.Index) []byte{
		"garbage":                func(record.Index) []byte { return []byte("poison") },
		"empty":                  func(record.Index) []byte { return nil },
		"unknown type":           envelope(func(e *raftv1.Envelope) { e.Type = 99 }),
		"later level":            envelope(func(e *raftv1.Envelope) { e.Level = LevelMax + 1 }),
		"no level":               envelope(func(e *raftv1.Envelope) { e.Level = 0 }),
		"unknown compression":    envelope(func(e *raftv1.Envelope) { e.Compression = 7 }),
		"invalid zstd data":      envelope(func(e *raftv1.Envelope) { e.Compression = 2 }),
		"no items":               envelope(func(e *raftv1.Envelope) { e.Body = nil }),
		"item with empty change": envelope(func(e *raftv1.Envelope) { e.Body = []byte{10, 2, 34, 0} }),
		"unknown change": envelope(func(e *raftv1.Envelope) {
			e.Body = []byte{10, 5, 34, 3, 0xfa, 0x01, 0} // field 31 of Change
		}),
		"unknown field of the envelope": func(base record.Index) []byte {
			b := envelope(func(*raftv1.Envelope) {})(base)
			return protowire.AppendVarint(protowire.AppendTag(b, 77, protowire.VarintType), 1)
		},
		"empty mitigation": envelope(func(e *raftv1.Envelope) {
			e.Body, _ = proto.Marshal(&raftv1.Batch{Items: []*raftv1.Item{{Changes: []*raftv1.Change{{
				Change: &raftv1.Change_PutMitigation{PutMitigation: &raftv1.PutMitigation{}},
			}}}}})
		}),
		"unknown enum value": envelope(func(e *raftv1.Envelope) {
			e.Body, _ = proto.Marshal(&raftv1.Batch{Items: []*raftv1.Item{{Changes: []*raftv1.Change{{
				Change: &raftv1.Change_DeleteDocument{DeleteDocument: &raftv1.DeleteDocument{Kind: 42, Name: "x"}},
			}}}}})
		}),
	}
}

// TestInvalidEntryStopsTheFSM checks that an entry that cannot be applied stops the FSM without
// changing its State, and that the FSM then refuses snapshots and later entries.
func TestInvalidEntryStopsTheFSM(t *testing.T) {
	for name, poison := range invalidEntries(t) {
		t.Run(name, func(t *testing.T) {
			f := testFSM(t)
			f.Apply(&raft.Log{Index: 3, Data: f.mustPack(t, 0, time.Unix(1e9, 0), &policy.PutLease{})})
			before := f.state.Load()
			if before.Index() != 3 {
				t.Fatal("the valid entry was not applied, want the state at index 3")
			}
			r, _ := f.Apply(&raft.Log{Index: 4, Data: poison(3)}).(applyResult)
			if r.err == nil || f.stopReason() == nil || f.state.Load() != before {
				t.Fatalf("Apply = %+v, stopReason() = %v; want both to be errors and the state unchanged", r, f.stopReason())
			}
			select {
			case <-f.stopped:
			default:
				t.Error("the stopped channel is open, want it closed")
			}
			if _, err := f.Snapshot(); !errors.Is(err, ErrStopped) {
				t.Errorf("Snapshot after the invalid entry = %v, want ErrStopped", err)
			}
			good := f.mustPack(t, 3, time.Unix(1e9, 0), &policy.PutLease{})
			if r, _ := f.Apply(&raft.Log{Index: 5, Data: good}).(applyResult); r.err == nil || f.state.Load() != before {
				t.Error("a valid entry after the invalid one was applied, want an error and the state unchanged")
			}
		})
	}
}

// TestClusterKeepsAnnouncingAfterInvalidEntry commits an entry that no node can apply. The nodes
// must stop accepting writes but keep running with their routes, and a restarted node must not
// catch up past the entry.
func TestClusterKeepsAnnouncingAfterInvalidEntry(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		l.write(start("203.0.113.9/32", "b"))
		cl.waitForSync()
		time.Sleep(time.Second)
		l.c.runtime.Load().raft.Apply([]byte("poison"), time.Second)
		time.Sleep(20 * time.Minute)
		var stopped []*node
		for _, n := range cl.nodes {
			st := n.c.Status()
			set, sets := n.speaker.get()
			if len(set.Routes) != 1 || st.Leader {
				t.Errorf("%s after the invalid entry: %d rules, Leader = %t; want 1 and false", n.id, len(set.Routes), st.Leader)
			}
			_, err := n.c.Write(context.Background(), start("203.0.113.10/32", "c"))
			if st.Serving {
				if err == nil {
					t.Errorf("Write on %s succeeded, want an error", n.id)
				}
				continue
			}
			stopped = append(stopped, n)
			if !strings.Contains(st.StoppedBecause, "cannot apply log entry") {
				t.Errorf("%s: status = %+v, want StoppedBecause to contain \"cannot apply log entry\"", n.id, st)
			}
			if !errors.Is(err, ErrStopped) {
				t.Errorf("Write on the stopped node %s = %v, want ErrStopped", n.id, err)
			}
			if _, now := n.speaker.get(); now != sets {
				t.Errorf("the stopped node %s updated its speaker, want no update", n.id)
			}
			select {
			case err := <-n.ended:
				t.Errorf("%s: Run returned %v, want it to keep running", n.id, err)
			default:
			}
		}
		if len(stopped) < 2 { // the third may never learn that the entry is committed
			t.Fatalf("%d nodes stopped, want a majority", len(stopped))
		}
		// A restart does not skip the invalid entry.
		n := stopped[0]
		cl.kill(n)
		cl.startNode(n)
		time.Sleep(time.Minute)
		if st := n.c.Status(); st.CaughtUp || n.c.State().Index() == 0 {
			t.Errorf("after a restart: status = %+v, want the earlier state loaded and CaughtUp false", st)
		}
	})
}

// TestSnapshotRestoresStateAndDetectsCorruption checks that a snapshot restores the same State,
// that truncation or trailing data is an error, and that a flipped bit never yields a different
// State.
func TestSnapshotRestoresStateAndDetectsCorruption(t *testing.T) {
	f := testFSM(t)
	at := time.Unix(1e9, 0).UTC()
	docs := []policy.Change{&policy.PutLevel{Level: policy.LevelMax}}
	for _, d := range baseDocuments() {
		docs = append(docs, &policy.PutDocument{Document: d})
	}
	f.Apply(&raft.Log{Index: 1, Data: f.mustPack(t, 0, at, docs...)})
	s := f.state.Load()
	for i := range 20 {
		d := decide.Decide(s, start("203.0.113."+itoa(100+i)+"/32", "").Request, policy.Entry{Index: s.Index() + 1, At: at, By: operator})
		f.Apply(&raft.Log{Index: uint64(2 + i), Data: f.mustPack(t, s.Index(), at, append(d.Changes, &policy.PutLease{},
			&policy.PutAttack{Attack: record.Attack{Source: "fnm", AttackID: itoa(i), Seq: 3}},
			&policy.PutResult{Result: policy.Result{RequestID: policy.RequestID(itoa(i)), Verdict: d.Verdict}})...)})
		s = f.state.Load()
	}
	if s.ActiveCount() != 20 {
		t.Fatalf("got %d active mitigations, want 20 (stop reason: %v)", s.ActiveCount(), f.stopReason())
	}
	var buf bytes.Buffer
	if err := codec.WriteSnapshot(&buf, s, nil); err != nil {
		t.Fatal(err)
	}
	file := buf.Bytes()
	g := testFSM(t)
	if err := g.Restore(io.NopCloser(bytes.NewReader(file))); err != nil {
		t.Fatal(err)
	}
	if g.state.Load().Digest() != s.Digest() || g.state.Load().Index() != s.Index() || !g.state.Load().At().Equal(s.At()) {
		got := g.state.Load()
		t.Errorf("restored state: digest %x, index %d, time %s; want %x, %d, %s", got.Digest(), got.Index(), got.At(), s.Digest(), s.Index(), s.At())
	}
	for cut := range len(file) {
		if _, err := codec.ReadSnapshot(bytes.NewReader(file[:cut])); err == nil {
			t.Fatalf("ReadSnapshot truncated to %d of %d bytes succeeded, want an error", cut, len(file))
		}
	}
	for i := range file {
		bad := bytes.Clone(file)
		bad[i] ^= 0x10
		if s2, err := codec.ReadSnapshot(bytes.NewReader(bad)); err == nil && s2.Digest() != s.Digest() {
			t.Fatalf("ReadSnapshot with byte %d changed returned a different state, want an error", i)
		}
	}
	if _, err := codec.ReadSnapshot(bytes.NewReader(append(bytes.Clone(file), 0))); err == nil {
		t.Error("ReadSnapshot with trailing data succeeded, want an error")
	}
}
