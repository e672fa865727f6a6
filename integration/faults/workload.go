package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// attemptTimeout is the timeout of one attempt at one node.
	attemptTimeout = 1500 * time.Millisecond
	// writeTimeout is how long a write may go without a definitive response, under any fault.
	writeTimeout         = 120 * time.Second
	permanentMitigations = 12
	churnClients         = 3
	contendingClients    = 3 // clients that share the contended slots
	contendedSlots       = 3
)

// workload runs the clients that write to and read from the cluster during the faults.
type workload struct {
	w    *World
	wg   sync.WaitGroup
	quit chan struct{} // closed to make the clients finish
	// calls is read-locked by each write in progress, so that killAllProcesses can wait for them.
	calls       sync.RWMutex
	lastSlot    atomic.Int64 // number of the last slot used
	lastRequest atomic.Int64

	mu             sync.Mutex // guards lastIDByTarget
	lastIDByTarget map[string]string

	// lastWidePrefix is the number of the last /28 that startWideMitigation used.
	lastWidePrefix atomic.Int64
	linksMu        sync.Mutex // guards links, and is held while they are applied
	links          string     // added links, as YAML list items
}

func newWorkload(w *World) *workload {
	return &workload{w: w, quit: make(chan struct{}), lastIDByTarget: make(map[string]string)}
}

// startClients starts the permanent mitigations, and then the client goroutines. The goroutines
// continue until the context run is cancelled or stopClients is called.
func (l *workload) startClients(ctx, run context.Context) error {
	for range permanentMitigations {
		if _, err := l.startMitigation(ctx, 0, l.newSlot(), 24*time.Hour); err != nil {
			return err
		}
	}
	client := 1
	launch := func(f func(ctx context.Context, client int, rng *rand.Rand)) {
		id := client
		client++
		rng := rand.New(rand.NewPCG(l.w.cfg.Seed, uint64(id)+100))
		l.wg.Go(func() { f(run, id, rng) })
	}
	for range churnClients {
		launch(l.runChurnClient)
	}
	for range contendingClients {
		launch(l.runContendingClient)
	}
	launch(l.runGapProbeClient)
	launch(l.runDetectorClient)
	launch(l.runReadClient)
	launch(l.runLinkClient)
	return nil
}

// stopClients stops the clients from starting new work, and waits until they have finished their
// current calls.
func (l *workload) stopClients() {
	close(l.quit)
	l.wg.Wait()
}

func (l *workload) wait() { l.wg.Wait() }

// sleep pauses a client for d. It returns false if the client must stop.
func (l *workload) sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-l.quit:
	case <-ctx.Done():
	}
	return false
}

// slot is the target and match of a mitigation. Different slots yield different rule keys.
type slot struct{ target, match string }

// newSlot returns a slot that has not been used before.
func (l *workload) newSlot() slot {
	n := l.lastSlot.Add(1)
	return slot{fmt.Sprintf("203.0.113.%d", 16+n%200), fmt.Sprintf("proto udp dport %d", 1024+n%64000)}
}

// runChurnClient repeatedly starts a mitigation on a new slot. It withdraws four in five of them,
// and lets the others expire.
func (l *workload) runChurnClient(ctx context.Context, client int, rng *rand.Rand) {
	for {
		lifetime := time.Duration(5+rng.IntN(20)) * time.Minute
		expires := rng.IntN(5) == 0
		if expires {
			lifetime = time.Duration(20+rng.IntN(20)) * time.Second
		}
		x, err := l.startMitigation(ctx, client, l.newSlot(), lifetime)
		if err != nil {
			return
		}
		more := l.sleep(ctx, time.Duration(200+rng.IntN(3000))*time.Millisecond)
		if !expires && x.refusalReason == "" {
			if err := l.withdrawMitigation(ctx, client, x.slot, x.id); err != nil {
				return
			}
		}
		if !more {
			return
		}
	}
}

// runContendingClient starts and withdraws mitigations on the slots that it shares with the other
// contending clients.
func (l *workload) runContendingClient(ctx context.Context, client int, rng *rand.Rand) {
	for l.sleep(ctx, time.Duration(100+rng.IntN(600))*time.Millisecond) {
		s := slot{fmt.Sprintf("203.0.113.%d", 240+rng.IntN(contendedSlots)), "proto udp dport 53"}
		l.mu.Lock()
		id := l.lastIDByTarget[s.target]
		l.mu.Unlock()
		var err error
		if id == "" || rng.IntN(2) == 0 {
			var x *write
			if x, err = l.startMitigation(ctx, client, s, 24*time.Hour); err == nil && x.refusalReason == "" {
				l.mu.Lock()
				l.lastIDByTarget[s.target] = x.id
				l.mu.Unlock()
			}
		} else {
			err = l.withdrawMitigation(ctx, client, s.String(), id)
		}
		if err != nil {
			return
		}
	}
}

func (s slot) String() string { return s.target + " " + s.match }

// runGapProbeClient starts and withdraws a mitigation every 150 ms, so that the times of its
// responses reveal how long the cluster accepted no writes.
func (l *workload) runGapProbeClient(ctx context.Context, client int, _ *rand.Rand) {
	for l.sleep(ctx, 150*time.Millisecond) {
		x, err := l.startMitigation(ctx, client, l.newSlot(), 5*time.Minute)
		if err != nil {
			return
		}
		if x.refusalReason == "" {
			if err := l.withdrawMitigation(ctx, client, x.slot, x.id); err != nil {
				return
			}
		}
	}
}

// runDetectorClient acts as a detector that reports one attack every three seconds for the whole
// run.
func (l *workload) runDetectorClient(ctx context.Context, client int, _ *rand.Rand) {
	s := &pb.Signal{AttackId: "attack-1", Targets: []string{"203.0.113.250/32"}, Vector: "dns_amplification", Kind: pb.SignalKind_SIGNAL_KIND_START}
	var x *write
	for {
		s.Seq++
		var v *pb.Verdict
		y, err := l.callWithRetries(ctx, client, func(ctx context.Context, n *node) error {
			r, err := pb.NewSignalServiceClient(n.detector).Report(ctx, &pb.ReportRequest{Signals: []*pb.Signal{s}})
			if err != nil {
				return err
			}
			v = r.GetVerdicts()[0]
			if v.GetKind() == pb.VerdictKind_VERDICT_KIND_RETRY {
				return status.Error(codes.Unavailable, v.GetText())
			}
			return nil
		})
		if err != nil {
			return
		}
		if x == nil && v.GetMitigation() != "" {
			x = y
			x.id = v.GetMitigation()
			x.slot = "attack"
			x.lifetime = 24 * time.Hour
			x.renewed = true
			_, err := l.callWithRetries(ctx, client, func(ctx context.Context, n *node) error {
				r, err := pb.NewMitigationServiceClient(n.api).Get(ctx, &pb.GetRequest{Id: x.id})
				if err != nil || len(r.GetMitigation().GetRules()) == 0 {
					return status.Error(codes.Unavailable, "the mitigation has no rules on this node yet")
				}
				return x.recordMitigation(r.GetMitigation())
			})
			if err != nil {
				return
			}
			l.w.history.recordWrite(x)
		}
		s.Kind = pb.SignalKind_SIGNAL_KIND_UPDATE
		if !l.sleep(ctx, 3*time.Second) {
			return
		}
	}
}

// runReadClient lists the active mitigations at a random node every 200 ms.
func (l *workload) runReadClient(ctx context.Context, _ int, rng *rand.Rand) {
	for l.sleep(ctx, 200*time.Millisecond) {
		n := l.w.nodes[rng.IntN(len(l.w.nodes))]
		l.readActiveMitigations(ctx, n)
	}
}

// readActiveMitigations lists the active mitigations at node n and records the result. It reports
// whether the node answered.
func (l *workload) readActiveMitigations(ctx context.Context, n *node) bool {
	attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	r, err := pb.NewMitigationServiceClient(n.api).List(attempt, &pb.ListRequest{})
	if err != nil {
		return false // The node is down or unreachable.
	}
	out := readResult{node: n.id, index: r.GetRead().GetIndex(), at: time.Now(), active: make(map[string]bool)}
	for _, m := range r.GetMitigations() {
		out.active[m.GetId()] = true
	}
	l.w.history.mu.Lock()
	defer l.w.history.mu.Unlock()
	l.w.history.reads = append(l.w.history.reads, out)
	return true
}

func (l *workload) requestID() string { return fmt.Sprintf("faults-%d", l.lastRequest.Add(1)) }

// startMitigation starts a manual mitigation that discards the slot's traffic, and records the
// write.
func (l *workload) startMitigation(ctx context.Context, client int, s slot, lifetime time.Duration) (*write, error) {
	request := &pb.StartRequest{
		RequestId: l.requestID(), Reason: "fault test", Targets: []string{s.target}, Match: s.match,
		Action: &pb.Action{Discard: true}, Lifetime: durationpb.New(lifetime),
	}
	var answer *pb.StartResponse
	x, err := l.callWithRetries(ctx, client, func(ctx context.Context, n *node) (err error) {
		answer, err = pb.NewMitigationServiceClient(n.api).Start(ctx, request)
		return err
	})
	if err != nil {
		return nil, err
	}
	x.slot, x.lifetime = s.String(), lifetime
	if x.refusalReason == "" {
		if err := x.recordMitigation(answer.GetMitigation()); err != nil {
			l.w.history.recordProblem("%v", err)
		}
		x.index = answer.GetWrite().GetIndex()
	}
	l.w.history.recordWrite(x)
	return x, nil
}

// recordMitigation stores the ID and the rule keys of m in the write.
func (x *write) recordMitigation(m *pb.Mitigation) error {
	x.id = m.GetId()
	for _, r := range m.GetRules() {
		k, err := flowspecKey(r)
		if err != nil {
			return err
		}
		x.keys = append(x.keys, k)
	}
	return nil
}

// withdrawMitigation withdraws a mitigation as an operator, and records the write.
func (l *workload) withdrawMitigation(ctx context.Context, client int, slot, id string) error {
	request := &pb.WithdrawRequest{RequestId: l.requestID(), Reason: "fault test", Id: id}
	var answer *pb.WithdrawResponse
	x, err := l.callWithRetries(ctx, client, func(ctx context.Context, n *node) (err error) {
		answer, err = pb.NewMitigationServiceClient(n.api).Withdraw(ctx, request)
		return err
	})
	if err != nil {
		return err
	}
	x.isWithdrawal = true
	x.slot = slot
	x.id = id
	x.carriers = answer.GetStillCarried()
	if x.refusalReason == "" {
		x.index = answer.GetWrite().GetIndex()
	}
	l.w.history.recordWrite(x)
	return nil
}

// errUnanswered stops a client whose write got no definitive response within writeTimeout. This
// fails the run. The write's effect is unknown, so the rest of the history can no longer be checked
// reliably.
var errUnanswered = errors.New("a write got no definitive response")

// callWithRetries calls f at one node after another until it gets a definitive response, and
// returns the timing and the result as a write. As with real clients, the attempts must share one
// request ID.
func (l *workload) callWithRetries(ctx context.Context, client int, f func(context.Context, *node) error) (*write, error) {
	l.calls.RLock()
	defer l.calls.RUnlock()
	x := &write{client: client, calledAt: time.Now()}
	for {
		n := l.w.nodes[(client+x.attempts)%len(l.w.nodes)]
		x.attempts++
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		err := f(attempt, n)
		cancel()
		x.respondedAt = time.Now()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if refused, settled := classifyResponse(err); settled {
			x.refusalReason = refused
			return x, nil
		}
		if x.respondedAt.Sub(x.calledAt) > writeTimeout {
			l.w.history.recordProblem("client %d: %v within %v; last: %v", client, errUnanswered, writeTimeout, err)
			return nil, errUnanswered
		}
		if sleep.For(ctx, 50*time.Millisecond) != nil {
			return nil, ctx.Err()
		}
	}
}

// classifyResponse reports whether err is a definitive response, which needs no retry, and returns
// the reason if the call was refused.
func classifyResponse(err error) (refused string, settled bool) {
	if err == nil {
		return "", true
	}
	s := status.Convert(err)
	switch s.Code() {
	case codes.FailedPrecondition, codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.AlreadyExists:
		for _, d := range s.Details() {
			if info, ok := d.(*errdetails.ErrorInfo); ok {
				return info.GetReason(), true
			}
		}
		return s.Code().String() + ": " + s.Message(), true
	default:
		return "", false
	}
}
