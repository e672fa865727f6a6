package controller

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// slowDisk is a log store that takes 10 ms for each write.
type slowDisk struct{ LogStore }

func (d slowDisk) StoreLogs(logs []*raft.Log) error {
	time.Sleep(10 * time.Millisecond)
	return d.LogStore.StoreLogs(logs)
}

// onSlowDisk runs f with the leader of a single-node cluster on a slowDisk.
func onSlowDisk(t *testing.T, f func(l *node)) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil)
		cl.nodes[0].wrap = func(s LogStore) LogStore { return slowDisk{s} }
		cl.start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		f(l)
	})
}

// TestLargeApplyIsNotStarvedByExpiries checks that an apply that needs an entry of its own
// completes promptly although mitigations expire in every batch, and that it does not delay
// signals.
func TestLargeApplyIsNotStarvedByExpiries(t *testing.T) {
	onSlowDisk(t, func(l *node) {
		ends := time.Now().Add(time.Minute)
		for i := range 200 { // one expires in each batch
			cmd := start(netip.AddrFrom4([4]byte{203, 0, 113, byte(8 + i)}).String()+"/32", "")
			cmd.Request.(*decide.StartRequest).Lifetime = time.Until(ends.Add(time.Duration(i) * 10 * time.Millisecond))
			l.write(cmd)
		}
		time.Sleep(time.Until(ends))
		applied := make(chan time.Duration)
		go func() {
			l.write(Command{By: operator, Reason: "test", Request: &decide.ApplyRequest{Documents: networkDocuments(2000)}})
			applied <- time.Since(ends)
		}()
		for i := range 10 {
			at := time.Now()
			l.report(signal("fnm", itoa(i), 1, "203.0.113.250/32"))
			if d := time.Since(at); d > 100*time.Millisecond {
				t.Errorf("signal %d took %s, want at most 100ms", i, d)
			}
		}
		if d := <-applied; d > 100*time.Millisecond {
			t.Errorf("the apply took %s, want at most 100ms", d)
		}
		if l.c.State().ActiveCount() < 100 {
			t.Error("fewer than 100 mitigations are still active, want the apply to overlap with the expiries")
		}
	})
}

// TestQueuedSignalsDoNotDelayOtherDetector checks that while one detector fills batch after batch
// with signals that all change the state, another detector still gets a prompt verdict.
func TestQueuedSignalsDoNotDelayOtherDetector(t *testing.T) {
	onSlowDisk(t, func(l *node) {
		l.report(signal("flood", "x", 1, "203.0.113.9/32"))
		const calls = 8
		var answered atomic.Int32
		for call := range calls {
			var sigs []attack.Signal
			for i := range 1000 { // each attack joins the mitigation and then leaves it
				begin := signal("flood", itoa(call)+"-"+itoa(i), 1, "203.0.113.9/32")
				end := begin
				end.Kind, end.Seq = attack.SignalEnd, 2
				sigs = append(sigs, begin, end)
			}
			go func() {
				_, _ = l.c.Report(context.Background(), "detector/flood", sigs) // fails when the node ends
				answered.Add(1)
			}()
			time.Sleep(15 * time.Millisecond)
		}
		at := time.Now()
		l.report(signal("quiet", "x", 1, "203.0.113.10/32"))
		if d := time.Since(at); d > 100*time.Millisecond {
			t.Errorf("the other detector's signal took %s, want at most 100ms", d)
		}
		if answered.Load() == calls {
			t.Error("the flood had already ended, want it still running when the other detector reports")
		}
	})
}

// TestNewClusterStartsAtHighestFeatureLevel checks that a new cluster is at the highest cluster
// level as soon as Barrier first succeeds, so that no request is evaluated at an older level.
func TestNewClusterStartsAtHighestFeatureLevel(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil)
		cl.nodes[0].wrap = func(s LogStore) LogStore { return slowDisk{s} }
		cl.start()
		defer cl.stop()
		for cl.nodes[0].c.Barrier(t.Context()) != nil {
			time.Sleep(time.Millisecond)
		}
		if got := cl.nodes[0].c.State().Level(); got != policy.LevelMax {
			t.Errorf("Level() = %d, want %d", got, policy.LevelMax)
		}
	})
}

// timedSession is a leader session without raft. Its clock advances by the duration perSignal for
// each signal that it decides.
type timedSession struct {
	*leaderSession
	fsm       *fsm
	perSignal time.Duration
}

func newTimedSession(t *testing.T, each time.Duration) *timedSession {
	t.Helper()
	s := &leaderSession{decider: &decider{queue: newQueue(4 * maxChunkSignals)}, cache: schedule.NewCache()}
	s.queue.start()
	return &timedSession{leaderSession: s, fsm: manyMitigations(t, 0), perSignal: each}
}

// send queues a chunk of n signals from source. No customer owns their target, so each is Refused
// once it is decided. The chunk's field next counts the decided signals.
func (x *timedSession) send(source string, n int) *signalChunk {
	r := &signalChunk{by: record.Principal("detector/" + source), verdicts: make([]record.Verdict, n), done: make(chan struct{})}
	for i := range n {
		r.signals = append(r.signals, signal(source, itoa(i), 1, "198.51.100.1/32"))
	}
	x.queue.addChunk(r)
	return r
}

// nextBatch fills the next batch and returns it with the number of chunks that it completes.
func (x *timedSession) nextBatch() (b *batch, whole int) {
	st := x.fsm.state.Load()
	b = newBatch(x.fsm.log, x.fsm.packer, st, st.At(), x.cache)
	x.elapsed = func() wanted.Instant { return wanted.Instant(time.Hour + time.Duration(b.signalsDecided)*x.perSignal) }
	_, whole = x.fillBatch(b)
	return b, whole
}

// runBatch fills one batch and sends its responses. It returns the number of signals decided.
func (x *timedSession) runBatch() int {
	b, whole := x.nextBatch()
	b.sendResponses(b.state)
	x.chunks = x.chunks[whole:]
	return b.signalsDecided
}

// TestBatchStopsAtTimeLimit checks that a batch stops taking signals at its time limit, although it
// has room for more. The limit grows with the duration of the last commit, up to a maximum. The
// expected counts are multiples of signalsPerClockCheck.
func TestBatchStopsAtTimeLimit(t *testing.T) {
	// each is the time to decide one signal. The limit is commitTook, but at least 20 ms and at
	// most 100 ms, and is checked after every 16 signals. At 1 ms each, a limit of 20 ms thus
	// admits 32 signals, 60 ms admits 64 and 100 ms admits 112.
	for name, row := range map[string]struct {
		each, commitTook time.Duration
		want             int
	}{
		"quick signals":      {10 * time.Microsecond, 0, maxChunkSignals},
		"slow signals":       {time.Millisecond, 0, 32},
		"a slow commit":      {time.Millisecond, 60 * time.Millisecond, 64},
		"a commit that hung": {time.Millisecond, time.Minute, 112},
		"very slow signals":  {time.Second, 0, signalsPerClockCheck},
	} {
		t.Run(name, func(t *testing.T) {
			x := newTimedSession(t, row.each)
			x.commitTook = row.commitTook
			x.send("fnm", maxChunkSignals)
			if got := x.runBatch(); got != row.want {
				t.Errorf("%d signals are in the batch, want %d", got, row.want)
			}
			if row.want < maxChunkSignals && len(x.chunks) == 0 {
				t.Error("the session holds no chunk although signals remain, want one so that it does not sleep")
			}
		})
	}
}

// TestBusyDetectorYieldsAfterOneBatch checks that the signal of a second detector is decided in the
// next batch, and that the chunks of the busy detector stay in order.
func TestBusyDetectorYieldsAfterOneBatch(t *testing.T) {
	x := newTimedSession(t, time.Millisecond)
	first, second := x.send("busy", maxChunkSignals), x.send("busy", maxChunkSignals)
	judged := x.runBatch()
	quiet := x.send("quiet", 1)
	if judged += x.runBatch(); quiet.next != 1 {
		t.Errorf("the quiet detector's signal is undecided after %d signals, want it in the second batch", judged)
	}
	for len(x.chunks) > 0 {
		if second.next > 0 && first.next < maxChunkSignals {
			t.Fatalf("the second chunk started at signal %d of the first, want the first to finish before", first.next)
		}
		judged += x.runBatch()
	}
	if judged != 2*maxChunkSignals+1 || slices.ContainsFunc(slices.Concat(first.verdicts, second.verdicts), func(v record.Verdict) bool { return v.Kind != record.Refused }) {
		t.Errorf("%d signals were decided, want %d, with all of the busy detector's Refused", judged, 2*maxChunkSignals+1)
	}
	if _, waiting := x.queue.length(); waiting != 0 {
		t.Errorf("%d signals remain queued, want 0", waiting)
	}
}

// TestSignalsSplitAtBatchEndGoFirstInNextBatch checks that a chunk that got only the last few
// slots of a batch continues at the start of the next batch, instead of being requeued.
func TestSignalsSplitAtBatchEndGoFirstInNextBatch(t *testing.T) {
	x := newTimedSession(t, time.Millisecond) // 32 signals in a batch
	x.send("a", 30)
	left := x.send("b", 20)
	x.runBatch()
	x.send("c", maxChunkSignals)
	if x.runBatch(); left.next != 20 {
		t.Errorf("%d signals of the interrupted chunk were decided, want 20", left.next)
	}
}

// TestStoppingQueueKeepsVerdictsOfDecidedSignals checks that if the queue stops while a partly
// decided chunk waits for its next turn, the decided signals keep their verdicts and only the
// others get Retry.
func TestStoppingQueueKeepsVerdictsOfDecidedSignals(t *testing.T) {
	x := newTimedSession(t, time.Millisecond)
	r := x.send("a", maxChunkSignals)
	judged := x.runBatch()
	x.send("b", maxChunkSignals)
	// This batch goes to b, and puts the rest of a's chunk back into the queue.
	x.runBatch()
	x.queue.stop(ErrStopped)
	select {
	case <-r.done:
	default:
		t.Fatal("the chunk is not done after the queue stopped, want it done")
	}
	if before, after := r.verdicts[judged-1].Kind, r.verdicts[judged].Kind; r.err != nil || before != record.Refused || after != record.Retry {
		t.Errorf("error = %v, last decided verdict = %v, next verdict = %v; want nil, Refused and Retry", r.err, before, after)
	}
}

// TestRequeuedSignalsCanBeCancelled checks that the rest of a chunk is not decided if its caller
// cancels it between two turns.
func TestRequeuedSignalsCanBeCancelled(t *testing.T) {
	x := newTimedSession(t, time.Millisecond)
	r := x.send("a", maxChunkSignals)
	judged := x.runBatch()
	other := x.send("b", maxChunkSignals)
	x.runBatch()
	if !r.cancel() {
		t.Fatal("cancel() of a requeued chunk = false, want true")
	}
	for len(x.chunks) > 0 {
		x.runBatch()
	}
	if _, waiting := x.queue.length(); r.next != judged || other.next != maxChunkSignals || waiting != 0 {
		t.Errorf("decided %d and %d signals, want %d and %d; %d remain queued, want 0", r.next, other.next, judged, maxChunkSignals, waiting)
	}
}

// TestRefilledBatchDecidesEachSignalOnce checks that refilling a batch after a log conflict neither
// loses a chunk nor decides a signal twice.
func TestRefilledBatchDecidesEachSignalOnce(t *testing.T) {
	x := newTimedSession(t, time.Millisecond)
	busy := x.send("busy", maxChunkSignals)
	judged := x.runBatch()
	quiet := x.send("quiet", 1)
	x.nextBatch() // discard this batch, as after a conflict
	if judged += x.runBatch(); quiet.next != 1 {
		t.Error("the quiet detector's signal is undecided, want it in the refilled batch")
	}
	for len(x.chunks) > 0 {
		judged += x.runBatch()
	}
	if busy.next != maxChunkSignals || judged != maxChunkSignals+1 {
		t.Errorf("decided %d signals, %d of them from the busy detector; want %d and %d", judged, busy.next, maxChunkSignals+1, maxChunkSignals)
	}
}
