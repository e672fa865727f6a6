package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

// diskFullTimeout is how long a node with a full disk may remain the leader. It can continue for a
// while, because its log can still use the space that its files have already allocated.
const diskFullTimeout = 2 * time.Minute

// fillDisk fills the leader's disk completely, and frees it after another node has led for a few
// seconds.
func fillDisk(ctx context.Context, w *World) error {
	return w.injectOnLeader(ctx, "disk full", func(leader *node) error {
		filler := filepath.Join(leader.site.Disk(), "filler")
		if err := leader.site.Do(func() error { return netns.FillDisk(filler) }); err != nil {
			return err
		}
		filled := time.Now()
		full, cancel := context.WithTimeout(ctx, diskFullTimeout)
		defer cancel()
		var stalled error
		err := routers.Until(full, pollInterval, func(context.Context) error {
			if time.Since(filled) > stepDownTimeout && w.history.firstWriteAfter(time.Now().Add(-stepDownTimeout)).IsZero() {
				stalled = fmt.Errorf("no write was answered for %v while the disk of %s was full", stepDownTimeout, leader.id)
			}
			if now, err := w.waitForLeader(ctx); err != nil || now == leader {
				return errors.Join(err, w.workload.addLinkToNewMitigation(ctx), fmt.Errorf("%s is still the leader although its disk is full", leader.id))
			}
			return nil
		})
		err = errors.Join(err, stalled, w.workload.addLinkToNewMitigation(ctx), sleep.For(ctx, 6*time.Second))
		_, writeErr := w.waitForWrite(ctx, time.Now())
		err = errors.Join(err, writeErr)
		if e := leader.site.Do(func() error { return os.Remove(filler) }); e != nil {
			err = errors.Join(err, e)
		}
		return errors.Join(err, w.restartIfExited(ctx, leader))
	})
}

// restartIfExited starts the node again if its process has exited, and waits until the cluster has
// recovered.
func (w *World) restartIfExited(ctx context.Context, n *node) error {
	if err := n.process.Check(); err != nil {
		w.cfg.Log("  the node's process exited: %v", err)
		return w.startAndRecover(ctx, n)
	}
	return w.waitForRecovery(ctx)
}

// stepDownTimeout is how long a leader whose disk hangs may block writes. tidegate promises 15 s,
// and the rest allows for slow machines.
const stepDownTimeout = 25 * time.Second

// hangDisk freezes the leader's file system, and checks that writes succeed again within
// stepDownTimeout.
func hangDisk(ctx context.Context, w *World) error {
	return w.injectOnLeader(ctx, "disk hangs", func(leader *node) error {
		if err := leader.site.Freeze(true); err != nil {
			return err
		}
		t := time.Now() // Measure from here, because writes still succeeded until the freeze.
		first, err := w.waitForWrite(ctx, t)
		if err == nil {
			gap := first.Sub(t)
			w.diskStalls = append(w.diskStalls, gap)
			if gap > stepDownTimeout {
				err = fmt.Errorf("%s was replaced as the leader only %v after its disk hung", leader.id, gap)
			}
		}
		err = errors.Join(err, leader.site.Freeze(false))
		select { // A leader that stepped down exits once its disk responds again.
		case <-leader.process.Ended():
		case <-time.After(stepDownTimeout):
		}
		return errors.Join(err, w.restartIfExited(ctx, leader))
	})
}

// tornLogSize is the size in bytes to which truncateRaftLog truncates the raft log. It is small
// because the end of the file is preallocated and unused.
const tornLogSize = 32 << 10

// truncateRaftLog kills a random node and truncates its raft log, as a disk that acknowledges
// unwritten data might. The node must report the damage and refuse to start. truncateRaftLog then
// restores the file and restarts the node.
func truncateRaftLog(ctx context.Context, w *World) error {
	n := w.randomNode()
	defer w.markImpaired("log torn "+n.id, n.address)()
	n.process.Kill()
	var whole []byte
	path := filepath.Join(n.site.Disk(), "data", "raft.db")
	err := n.site.Do(func() (err error) {
		if whole, err = os.ReadFile(path); err != nil {
			return err
		}
		return os.Truncate(path, tornLogSize)
	})
	if err != nil {
		return err
	}
	if err := w.startNode(n); err != nil {
		return err
	}
	waiting, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("the node is still running"))
	defer cancel()
	code, err := n.process.Wait(waiting)
	if err != nil || code == 0 {
		return fmt.Errorf("%s did not refuse to start with a truncated raft log: exit code %d, %w", n.id, code, err)
	}
	if logTail := strings.Join(n.process.Tail(5), " "); !strings.Contains(logTail, "corrupt") && !strings.Contains(logTail, "shorter") {
		return fmt.Errorf("%s does not report that its raft log is truncated: %s", n.id, logTail)
	}
	if err := n.site.Do(func() error { return os.WriteFile(path, whole, 0o600) }); err != nil {
		return err
	}
	return w.startAndRecover(ctx, n)
}

// clockVariable is the environment variable that names the file from which a binary with the build
// tag "faults" reads the offset of its wall clock.
const clockVariable = "TIDEGATE_FAULT_CLOCK"

func (w *World) clockFile() string { return filepath.Join(w.lab.Dir(), "clock") }

// stepClock steps the wall clocks of all nodes two hours ahead, then three hours behind, and then
// back to the true time. The host's clock is not changed. After each of the first two steps it
// kills all controllers, so that their successors can rely only on persisted state. The nodes keep
// the Faulty binary afterwards, because it behaves normally without an offset.
func stepClock(ctx context.Context, w *World) error {
	if w.nodes[0].binary != w.cfg.Faulty {
		if err := w.replaceBinary(ctx, w.cfg.Faulty); err != nil {
			return err
		}
	}
	for _, step := range []string{"2h", "-3h"} {
		if err := errors.Join(w.setClockOffset(step), killControllers(ctx, w)); err != nil {
			return fmt.Errorf("clocks off by %s: %w", step, err)
		}
	}
	return w.setClockOffset("0s")
}

// setClockOffset sets the offset of all nodes' wall clocks to a duration such as "2h".
func (w *World) setClockOffset(off string) error {
	next := w.clockFile() + ".new"
	if err := os.WriteFile(next, []byte(off), 0o600); err != nil {
		return fmt.Errorf("cannot set the clocks: %w", err)
	}
	return os.Rename(next, w.clockFile())
}

// rollingUpgrade performs a rolling upgrade from the previous build, with which the cluster
// started, to the binary under test.
func rollingUpgrade(ctx context.Context, w *World) error {
	err := w.replaceBinary(ctx, w.cfg.Binary)
	w.history.mu.Lock()
	defer w.history.mu.Unlock()
	w.history.upgradedAt = time.Now()
	return err
}

// replaceBinary restarts the nodes one at a time with the given binary, followers first.
func (w *World) replaceBinary(ctx context.Context, binary string) error {
	leader, err := w.waitForLeader(ctx)
	if err != nil {
		return err
	}
	for _, n := range append(w.otherNodes(leader), leader) {
		if err := w.restartNode(ctx, n, binary); err != nil {
			return err
		}
	}
	return nil
}

// restartNode stops a node gracefully, starts it with the given binary and waits until the cluster
// has recovered.
func (w *World) restartNode(ctx context.Context, n *node, binary string) error {
	defer w.markImpaired("restart "+n.id, n.address)()
	stopping, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("timed out waiting for the node to exit"))
	defer cancel()
	if code, err := n.process.Stop(stopping); err != nil || code != 0 {
		return fmt.Errorf("%s exited with code %d: %w", n.id, code, err)
	}
	n.binary = binary
	return w.startAndRecover(ctx, n)
}

// restartInEveryOrder restarts the nodes with the binary under test, in a sequence that contains
// all six permutations of the three nodes as consecutive restarts.
func restartInEveryOrder(ctx context.Context, w *World) error {
	for _, i := range []int{0, 1, 2, 0, 1, 0, 2, 1, 0} {
		if err := w.restartNode(ctx, w.nodes[i], w.cfg.Binary); err != nil {
			return err
		}
	}
	return nil
}
