package faults

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

// Fault is a kind of failure that World.Inject can cause.
type Fault struct {
	// Name identifies the fault in the scoreboard and in the test's name.
	Name string
	// Times is how many times `make faults` injects the fault.
	Times int
	// once is true if the fault can be injected only once in a World.
	once   bool
	inject func(ctx context.Context, w *World) error
}

// Upgrade is the name of the rolling upgrade fault, for which the cluster starts with the previous
// build.
const Upgrade = "rolling upgrade"

// Faults returns all faults, in the order in which `make faults` injects them.
func Faults() []Fault {
	return []Fault{
		{Name: Upgrade, Times: 1, once: true, inject: rollingUpgrade},
		{Name: "leader killed", Times: 17, inject: killLeader},
		{Name: "leader's machine killed", Times: 3, inject: killLeadersMachine},
		{Name: "follower killed", Times: 1, inject: killFollower},
		{Name: "all controllers killed", Times: 1, inject: killControllers},
		{Name: "all processes killed", Times: 1, inject: killAllProcesses},
		{Name: "speaker killed", Times: 2, inject: killSpeaker},
		{Name: "leader stopped", Times: 1, inject: suspendLeader},
		{Name: "leader isolated", Times: 1, inject: isolateLeader},
		{Name: "leader unheard", Times: 1, inject: dropPacketsFromLeader},
		{Name: "leader deaf", Times: 1, inject: dropPacketsToLeader},
		{Name: "bridge", Times: 1, inject: partitionLeaderFromOneFollower},
		{Name: "follower isolated", Times: 1, inject: addLinksWhileImpaired(isolateNode)},
		{Name: "follower stopped", Times: 1, inject: addLinksWhileImpaired(pauseMachine)},
		{Name: "speaker stopped", Times: 1, inject: addLinksWhileImpaired(pauseSpeaker)},
		{Name: "routers cut off", Times: 1, inject: addLinksWhileImpaired(restartSpeakerWithoutRouters)},
		{Name: "speaker restarts alone", Times: 1, inject: addLinksWhileImpaired(restartSpeakerIsolated(false))},
		{Name: "speaker restarts, disk full", Times: 1, inject: addLinksWhileImpaired(restartSpeakerIsolated(true))},
		{Name: "packet loss", Times: 1, inject: dropTenPercentOfPackets},
		{Name: "disk full", Times: 1, inject: fillDisk},
		{Name: "disk hangs", Times: 1, inject: hangDisk},
		{Name: "log torn", Times: 1, inject: truncateRaftLog},
		{Name: "clock steps", Times: 1, inject: stepClock},
		{Name: "restarts in every order", Times: 1, inject: restartInEveryOrder},
		{Name: "sessions reset", Times: 2, inject: resetSessions},
		{Name: "malformed updates", Times: 1, inject: sendMalformedUpdates},
	}
}

// Repeatable reports whether the fault can be injected more than once in a World.
func (f Fault) Repeatable() bool { return !f.once }

// Inject causes a fault, repairs it and waits until the cluster has recovered. An error is also
// recorded as a finding of the run.
func (w *World) Inject(ctx context.Context, f Fault) error {
	began := time.Now()
	w.faultCounts[f.Name]++
	err := f.inject(ctx, w)
	if err == nil {
		err = w.waitForRecovery(ctx)
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", f.Name, err)
		w.history.recordProblem("%v", err)
		return err
	}
	w.cfg.Log("%-24s recovered after %.1fs", f.Name, time.Since(began).Seconds())
	return nil
}

// allNodes is the zero address, which marks a faultPeriod as affecting every node.
var allNodes netip.Addr //nolint:gochecknoglobals // The zero address, by name; nobody writes to it.

// markImpaired records that the node with the given address is impaired, until the returned
// function is called.
func (w *World) markImpaired(description string, at netip.Addr) func() {
	return w.history.beginPeriod(&w.history.impaired, description, at)
}

// measureWriteGap waits for the first successful write after the leader was lost at time t, and
// records the gap.
func (w *World) measureWriteGap(ctx context.Context, t time.Time) error {
	first, err := w.waitForWrite(ctx, t)
	if err == nil {
		w.writeGaps = append(w.writeGaps, first.Sub(t))
	}
	return err
}

// waitForWrite waits until a write that was called after t has produced a log entry, and returns
// the time of its response.
func (w *World) waitForWrite(ctx context.Context, t time.Time) (first time.Time, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, writeTimeout, errors.New("timed out waiting for a successful write"))
	defer cancel()
	err = routers.Until(ctx, pollInterval, func(context.Context) error {
		first = w.history.firstWriteAfter(t)
		if first.IsZero() {
			return errors.New("none yet")
		}
		return nil
	})
	return first, err
}

// signalMachine sends a signal to every process on the node's machine.
func signalMachine(n *node, s syscall.Signal) error {
	pids, err := n.site.Processes()
	for _, pid := range pids {
		_ = syscall.Kill(pid, s) // The process may have exited already.
	}
	return err
}

// startAndRecover starts the given nodes again and waits until the cluster has recovered.
func (w *World) startAndRecover(ctx context.Context, nodes ...*node) error {
	for _, n := range nodes {
		if err := w.startNode(n); err != nil {
			return err
		}
	}
	return w.waitForRecovery(ctx)
}

// injectOnLeader calls f with the current leader, and marks that node as impaired during the call.
// It returns an error if the raft term is unchanged afterwards, because the fault then had no
// effect on the leader.
func (w *World) injectOnLeader(ctx context.Context, description string, f func(leader *node) error) error {
	before, err := w.currentTerm(ctx)
	if err != nil {
		return err
	}
	leader, err := w.waitForLeader(ctx)
	if err != nil {
		return err
	}
	defer w.markImpaired(description+" "+leader.id, leader.address)()
	if err := f(leader); err != nil {
		return err
	}
	if after, err := w.currentTerm(ctx); err != nil || after == before {
		return fmt.Errorf("%s remained the leader throughout the fault, in term %d: %w", leader.id, before, errors.Join(err, errNoEffect))
	}
	return nil
}

var errNoEffect = errors.New("the fault had no effect")

// killLeader kills the leader's controller and restarts it after the next successful write. The
// node's speaker keeps running.
func killLeader(ctx context.Context, w *World) error {
	return w.injectOnLeader(ctx, "killed", func(leader *node) error {
		leader.process.Kill()
		return errors.Join(w.measureWriteGap(ctx, time.Now()), w.startAndRecover(ctx, leader))
	})
}

// killLeadersMachine kills all processes on the leader's machine, and restarts the node after the
// next successful write.
func killLeadersMachine(ctx context.Context, w *World) error {
	return w.injectOnLeader(ctx, "machine killed", func(leader *node) error {
		err := signalMachine(leader, syscall.SIGKILL)
		t := time.Now()
		<-leader.process.Ended()
		return errors.Join(err, w.measureWriteGap(ctx, t), w.startAndRecover(ctx, leader))
	})
}

// killFollower kills all processes on a random follower's machine, and restarts the node after the
// next successful write.
func killFollower(ctx context.Context, w *World) error {
	leader, err := w.waitForLeader(ctx)
	if err != nil {
		return err
	}
	n := w.otherNodes(leader)[w.rng.IntN(len(w.nodes)-1)]
	defer w.markImpaired("machine killed "+n.id, n.address)()
	if err := signalMachine(n, syscall.SIGKILL); err != nil {
		return err
	}
	<-n.process.Ended()
	// Wait for a write without the follower, so that it has to catch up.
	_, err = w.waitForWrite(ctx, time.Now())
	return errors.Join(err, w.startAndRecover(ctx, n))
}

// killControllers kills all controllers and restarts them in random order after three seconds. The
// speakers keep running.
func killControllers(ctx context.Context, w *World) error {
	defer w.markImpaired("all controllers killed", allNodes)()
	for _, n := range w.nodes {
		n.process.Kill()
	}
	if err := sleep.For(ctx, 3*time.Second); err != nil {
		return err
	}
	order := w.rng.Perm(len(w.nodes))
	return w.startAndRecover(ctx, w.nodes[order[0]], w.nodes[order[1]], w.nodes[order[2]])
}

// speakerPersistDelay is how long killAllProcesses waits after the last write before it kills the
// speakers. A speaker saves the rules that it announces to disk within 100 ms.
const speakerPersistDelay = 500 * time.Millisecond

// killAllProcesses kills the processes on all machines and restarts the nodes. It records an
// outage, because routers without graceful restart inevitably lose their rules. It first waits for
// the writes in progress, because speakers that all crash at once forget the rules that they
// announced in their last milliseconds (see docs/reference/failure-modes.md).
func killAllProcesses(ctx context.Context, w *World) error {
	defer w.markImpaired("all processes killed", allNodes)()
	w.workload.calls.Lock()
	err := sleep.For(ctx, speakerPersistDelay)
	defer w.history.beginPeriod(&w.history.outages, "all processes killed", allNodes)()
	for _, n := range w.nodes {
		err = errors.Join(err, signalMachine(n, syscall.SIGKILL))
	}
	w.workload.calls.Unlock()
	if err != nil {
		return err
	}
	for _, n := range w.nodes {
		<-n.process.Ended()
	}
	return w.startAndRecover(ctx, w.nodes...)
}

// killSpeaker kills the speaker of a random node. The node's controller must restart it.
func killSpeaker(ctx context.Context, w *World) error {
	n := w.randomNode()
	defer w.markImpaired("speaker killed "+n.id, n.address)()
	t := time.Now()
	if err := signalSpeaker(n, syscall.SIGKILL); err != nil {
		return err
	}
	return errors.Join(w.waitForSessionDown(ctx, n.address, t), w.waitForRecovery(ctx))
}

// signalSpeaker sends a signal to a node's speaker.
func signalSpeaker(n *node, s syscall.Signal) error {
	pids, err := n.site.Processes()
	if err != nil {
		return err
	}
	found := false
	for _, pid := range pids {
		line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		if err == nil && slices.Contains(strings.Split(string(line), "\x00"), "speaker") {
			found = true
			_ = syscall.Kill(pid, s) // The process may have exited already.
		}
	}
	if !found {
		return fmt.Errorf("%s has no speaker", n.id)
	}
	return nil
}

// waitForSessionDown waits until the in-process router has recorded, after time t, the end of its
// session with the given address.
func (w *World) waitForSessionDown(ctx context.Context, at netip.Addr, t time.Time) error {
	ctx, cancel := context.WithTimeoutCause(ctx, recoveryTimeout, errors.New("timed out waiting for the BGP session to end"))
	defer cancel()
	return routers.Until(ctx, pollInterval/5, func(context.Context) error {
		w.history.mu.Lock()
		defer w.history.mu.Unlock()
		recorder := w.history.routerLogs[len(w.history.routerLogs)-1]
		for _, h := range slices.Backward(recorder.events) {
			if h.At.Before(t) {
				break
			}
			if h.Kind == routers.SessionDown && h.From == at {
				return nil
			}
		}
		return errors.New("the BGP session is still up")
	})
}

// suspendLeader suspends the processes on the leader's machine with SIGSTOP, adds a link through
// the new leader, and then resumes them.
func suspendLeader(ctx context.Context, w *World) error {
	return w.injectOnLeader(ctx, "stopped", func(leader *node) error {
		err := signalMachine(leader, syscall.SIGSTOP)
		err = errors.Join(err, w.measureWriteGap(ctx, time.Now()), w.workload.addLinkToNewMitigation(ctx), sleep.For(ctx, 2*time.Second))
		return errors.Join(err, signalMachine(leader, syscall.SIGCONT), w.waitForRecovery(ctx))
	})
}
