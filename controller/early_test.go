package controller

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/integration/faketime"
)

// faultyDisk is a store that can be made slow, or full.
type faultyDisk struct {
	fullDisk
	takes atomic.Int64 // nanoseconds
}

func (s *faultyDisk) set(takes time.Duration) { s.takes.Store(int64(takes)) }

func (s *faultyDisk) StoreLogs(logs []*raft.Log) error {
	time.Sleep(time.Duration(s.takes.Load()))
	return s.fullDisk.StoreLogs(logs)
}

// onFaultyDisks starts three nodes that have an inventory.
func onFaultyDisks(t *testing.T) (*cluster, map[*node]*faultyDisk) {
	t.Helper()
	disks := map[*node]*faultyDisk{}
	cl := newCluster(t, 3, nil)
	for _, n := range cl.nodes {
		n.wrap = func(s LogStore) LogStore {
			disks[n] = &faultyDisk{fullDisk: fullDisk{LogStore: s}}
			return disks[n]
		}
	}
	cl.start().leader().write(apply("a"))
	cl.level()
	return cl, disks
}

// TestDisksWriteTogether: a decision waits for the leader's disk and a follower's, but not for one after the other.
func TestDisksWriteTogether(t *testing.T) {
	const ms = time.Millisecond
	for _, row := range []struct {
		name              string
		leader, followers time.Duration
	}{
		{"alike", 20 * ms, 20 * ms},
		{"the leader's is slower", 40 * ms, 10 * ms},
		{"those of the followers are slower", 10 * ms, 40 * ms},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl, disks := onFaultyDisks(t)
				defer cl.stop()
				l := cl.leader()
				for _, d := range disks {
					d.set(row.followers)
				}
				disks[l].set(row.leader)
				began := time.Now()
				l.write(start("203.0.113.9/32", "b"))
				if took, want := time.Since(began), max(row.leader, row.followers); took != want {
					t.Errorf("the write took %s, want %s", took, want)
				}
			})
		})
	}
}

// TestEarlyEntryThatTheLeaderCannotWrite: the followers have it, and their next leader commits it. The same request again is not done twice.
func TestEarlyEntryThatTheLeaderCannotWrite(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl, disks := onFaultyDisks(t)
		defer cl.stop()
		l := cl.leader()
		disks[l].set(20 * time.Millisecond)
		disks[l].full.Store(true)
		if _, err := l.c.Write(t.Context(), start("203.0.113.9/32", "b")); !errors.Is(err, ErrOutcomeUnknown) {
			t.Fatalf("the write ended with: %v", err)
		}
		for _, n := range cl.nodes {
			if n.c.State().RuleCount() != 0 {
				t.Errorf("%s has applied what is not committed", n.id)
			}
		}
		disks[l].full.Store(false)
		if out := cl.leader(l).write(start("203.0.113.9/32", "b")); !out.Repeated {
			t.Errorf("the same request again: %+v", out)
		}
		cl.level()
		for _, n := range cl.nodes {
			if got := n.c.State().RuleCount(); got != 1 {
				t.Errorf("%s has %d rules, want 1", n.id, got)
			}
		}
	})
}

// agreeing is a transport to a follower that takes everything.
type agreeing struct {
	Transport
	last *raft.AppendEntriesRequest
}

func (a *agreeing) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	a.last, resp.Success = req, true
	return nil
}

// TestWhatIsSentEarly: only what continues the log of a follower, in the term in which this node leads.
func TestWhatIsSentEarly(t *testing.T) {
	next := &raft.Log{Index: 8, Term: 3}
	for _, row := range []struct {
		name    string
		before  raft.LogType // of entry 7, which the follower has
		entries []*raft.Log
		mute    bool
		sent    bool
	}{
		{name: "the next entry", entries: []*raft.Log{next}, sent: true},
		{name: "the follower lacks one", entries: []*raft.Log{{Index: 9, Term: 3}}},
		{name: "of another leader", entries: []*raft.Log{{Index: 8, Term: 4}}},
		{name: "the last is of another leader", entries: []*raft.Log{next, {Index: 9, Term: 4}}},
		{name: "large", entries: []*raft.Log{{Index: 8, Term: 3, Data: make([]byte, maxEarlySize+1)}}},
		{name: "a change of the members", entries: []*raft.Log{{Index: 8, Term: 3, Type: raft.LogConfiguration}}},
		{name: "after a change of the members", before: raft.LogConfiguration, entries: []*raft.Log{next}},
		{name: "the leader gives way", entries: []*raft.Log{next}, mute: true},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				_, inner := raft.NewInmemTransport("leader")
				line, elapsed := &agreeing{Transport: inner}, func() wanted.Instant { return 0 }
				w := newWitness(line, elapsed, nil)
				defer w.Close()
				log := &earlyLog{disk: newDisk(Stores{Log: raft.NewInmemCommitTrackingStore()}, elapsed), witness: w}
				before := []*raft.Log{{Index: 7, Term: 2, Type: row.before}}
				err := errors.Join(log.StoreLogs(before),
					w.AppendEntries("n2", "raft-n2", &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 6, PrevLogTerm: 1, Entries: before}, &raft.AppendEntriesResponse{}),
					w.AppendEntries("n2", "raft-n2", &raft.AppendEntriesRequest{Term: 3}, &raft.AppendEntriesResponse{})) // a heartbeat
				line.last = nil
				w.mute.Store(row.mute)
				if err := errors.Join(err, log.StageCommitIndex(7), log.StoreLogs(row.entries)); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				var want *raft.AppendEntriesRequest
				if row.sent {
					want = &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, PrevLogTerm: 2, Entries: row.entries, LeaderCommitIndex: 7}
				}
				if diff := cmp.Diff(want, line.last); diff != "" {
					t.Errorf("sent early (-want +got):\n%s", diff)
				}
			})
		})
	}
}

// TestEarlyRequestIsNotRepeated: raft's request gets the answer to the early one, if it is the same and that was just sent.
func TestEarlyRequestIsNotRepeated(t *testing.T) {
	for _, row := range []struct {
		name   string
		change func(*raft.AppendEntriesRequest)
		after  time.Duration
		sent   bool
	}{
		{"the same", func(*raft.AppendEntriesRequest) {}, maxEarlyAge, false},
		{"later", func(*raft.AppendEntriesRequest) {}, maxEarlyAge + 1, true},
		{"another term", func(r *raft.AppendEntriesRequest) { r.Term++ }, 0, true},
		{"another entry", func(r *raft.AppendEntriesRequest) { r.PrevLogEntry++ }, 0, true},
		{"more entries", func(r *raft.AppendEntriesRequest) { r.Entries = append(r.Entries, &raft.Log{Index: 9, Term: 3}) }, 0, true},
		{"more is committed", func(r *raft.AppendEntriesRequest) { r.LeaderCommitIndex++ }, 0, true},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				_, inner := raft.NewInmemTransport("leader")
				line, now := &agreeing{Transport: inner}, wanted.Instant(0)
				w := newWitness(line, func() wanted.Instant { return now }, nil)
				defer w.Close()
				req := raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, PrevLogTerm: 3, LeaderCommitIndex: 6}
				w.noteEnd("n2", "raft-n2", req)
				req.Entries = []*raft.Log{{Index: 8, Term: 3}}
				w.sendEarly(req.Entries, req.LeaderCommitIndex)
				synctest.Wait()
				line.last, now = nil, wanted.Instant(row.after)
				row.change(&req)
				var resp raft.AppendEntriesResponse
				if err := w.AppendEntries("n2", "raft-n2", &req, &resp); err != nil || !resp.Success || (line.last != nil) != row.sent {
					t.Errorf("answer %+v, %v; sent %+v", resp, err, line.last)
				}
			})
		})
	}
}

// slowLine is a transport whose first request takes a while and fails or is refused. Later ones succeed at once.
type slowLine struct {
	Transport
	takes time.Duration
	err   error
	sent  atomic.Int32
}

func (s *slowLine) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, _ *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if s.sent.Add(1) > 1 {
		resp.Success = true
		return nil
	}
	time.Sleep(s.takes)
	resp.Term = 4
	return s.err
}

// TestEarlyRequestOnItsWay: raft waits for its answer, and hears of a newer term or a timeout. After a quick failure it is sent again.
func TestEarlyRequestOnItsWay(t *testing.T) {
	lost := errors.New("lost")
	for _, row := range []struct {
		name    string
		line    *slowLine
		want    raft.AppendEntriesResponse
		wantErr error
	}{
		{"refused", &slowLine{takes: time.Second}, raft.AppendEntriesResponse{Term: 4}, nil},
		{"a timeout", &slowLine{takes: time.Second, err: lost}, raft.AppendEntriesResponse{Term: 4}, lost},
		{"a quick failure", &slowLine{takes: time.Millisecond, err: lost}, raft.AppendEntriesResponse{Success: true}, nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				_, row.line.Transport = raft.NewInmemTransport("leader")
				began := time.Now()
				w := newWitness(row.line, func() wanted.Instant { return wanted.Instant(time.Since(began)) }, nil)
				defer w.Close()
				req := raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, PrevLogTerm: 3}
				w.noteEnd("n2", "raft-n2", req)
				req.Entries = []*raft.Log{{Index: 8, Term: 3}}
				w.sendEarly(req.Entries, 0)
				var resp raft.AppendEntriesResponse
				if err := w.AppendEntries("n2", "raft-n2", &req, &resp); !errors.Is(err, row.wantErr) || !cmp.Equal(resp, row.want) {
					t.Errorf("answer %+v, %v", resp, err)
				}
			})
		})
	}
}
