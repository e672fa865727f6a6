package controller

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
	"weak"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// checkpointsKept is the number of checkpoints that a node keeps. It needs several because other
// nodes may be ahead or behind.
const checkpointsKept = 32

// divergenceRemedy tells the operator how to repair a node whose State differs.
const divergenceRemedy = "stop it and its speaker, move its data directory away, and start them again"

// Under load, computing the digests of a large State would keep a CPU busy. After each digest, a
// node therefore skips checkpoints for checkpointPauseFactor times as long as the digest took. One
// in every mandatoryCheckpointEvery checkpoints is mandatory and is computed even then, so that all
// nodes have some checkpoints in common.
const (
	checkpointPauseFactor    = 20
	mandatoryCheckpointEvery = 8
)

// divergedKey is the stable-store key under which a node records that its State has diverged from
// the cluster's, so that the next start finds it.
const divergedKey = "diverged"

// ErrDiverged means that this node stopped because its State differs from that of the majority.
var ErrDiverged = errors.New(divergedText)

// Checkpoint is a digest of the State that nodes compare to detect divergence. One is due each time
// the log index passes a multiple of Config.CheckEvery, or the log time one of Config.CheckInterval.
// A State that has not changed for that interval is a checkpoint too.
type Checkpoint struct {
	Index  record.Index
	Digest [32]byte
}

// divergenceChecker compares this node's State with those of the other nodes by their digests. All
// nodes apply the same log, so a difference indicates a fault of a disk, of memory or of the
// program. A diverged node would announce routes that the cluster never decided.
type divergenceChecker struct {
	log      *slog.Logger
	self     string
	every    uint64
	interval time.Duration
	halt     func(error)
	state    func() *policy.State // returns the newest State

	wake chan struct{} // signalled when next is set

	mu               sync.Mutex // guards the fields below
	next             *policy.State
	mandatoryPending bool      // next is a mandatory checkpoint
	skipUntil        time.Time // end of the pause after a digest
	own              []Checkpoint
	others           map[string][]Checkpoint // latest checkpoints of each other node
	differingNodes   []string                // nodes with a different State
	members          func() []Member
}

// onApplied schedules a digest of the new State if the entry that produced it is a checkpoint.
// Raft's FSM goroutine calls it after each entry. A State is immutable, so the digest can be
// computed later.
func (c *divergenceChecker) onApplied(before, now *policy.State) {
	crossesMultipleOf := func(every uint64) bool { return uint64(before.Index())/every != uint64(now.Index())/every }
	startsInterval := !before.At().Truncate(c.interval).Equal(now.At().Truncate(c.interval))
	if !crossesMultipleOf(c.every) && !startsInterval || before.Index() == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !crossesMultipleOf(mandatoryCheckpointEvery*c.every) && (c.mandatoryPending || time.Now().Before(c.skipUntil)) {
		return
	}
	c.next, c.mandatoryPending = now, crossesMultipleOf(mandatoryCheckpointEvery*c.every)
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// run computes the digests of scheduled checkpoints and compares them with those of the other
// nodes, until ctx ends.
func (c *divergenceChecker) run(ctx context.Context) {
	t := time.NewTicker(c.interval)
	defer t.Stop()
	var atLastTick, digested weak.Pointer[policy.State] // They must not keep an old State alive.
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.wake:
		case <-t.C:
			s := c.state()
			if newest := weak.Make(s); newest != atLastTick {
				atLastTick = newest
			} else if newest != digested && s.Index() != 0 {
				c.scheduleIdle(s)
			}
		}
		c.mu.Lock()
		s := c.next
		c.next, c.mandatoryPending = nil, false // This lets the State be freed after its digest.
		c.mu.Unlock()
		if s == nil {
			continue
		}
		digested = weak.Make(s)
		began := time.Now()
		digest := c.digest(ctx, s)
		c.mu.Lock()
		c.skipUntil = time.Now().Add(checkpointPauseFactor * time.Since(began))
		c.own = slices.DeleteFunc(c.own, func(p Checkpoint) bool { return p.Index == s.Index() })
		c.own = append(c.own, Checkpoint{s.Index(), digest})
		c.own = c.own[max(0, len(c.own)-checkpointsKept):]
		err := c.compareCheckpoints()
		c.mu.Unlock()
		if err != nil {
			c.halt(err)
		}
	}
}

// scheduleIdle schedules a digest of s, which has stayed the newest State for a while and is
// therefore that of the other nodes too.
func (c *divergenceChecker) scheduleIdle(s *policy.State) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.next == nil && !time.Now().Before(c.skipUntil) {
		c.next = s
	}
}

// digest computes the digest of s, pausing regularly to leave CPU time for decisions. It skips the
// pauses while a mandatory checkpoint is waiting.
func (c *divergenceChecker) digest(ctx context.Context, s *policy.State) [32]byte {
	var p pacer
	return s.DigestPaced(func() {
		if rest := p.pauseAfterRecord(); rest > 0 && !c.hasMandatoryPending() {
			select {
			case <-time.After(rest):
			case <-ctx.Done():
			}
		}
	})
}

// hasMandatoryPending reports whether a mandatory checkpoint is waiting for its digest.
func (c *divergenceChecker) hasMandatoryPending() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mandatoryPending
}

// recordPeerCheckpoints stores the checkpoints of another node, and halts this node if it differs
// from a majority.
func (c *divergenceChecker) recordPeerCheckpoints(node string, theirs []Checkpoint) {
	c.mu.Lock()
	c.others[node] = theirs
	err := c.compareCheckpoints()
	c.mu.Unlock()
	if err != nil {
		c.halt(err)
	}
}

// compareCheckpoints compares this node's checkpoints with those of other nodes at the same
// indexes. It returns ErrDiverged if a majority of the members agrees on a different digest.
// Without such a majority the correct State is unknown, so the differing nodes are only logged and
// recorded. The caller must hold c.mu.
func (c *divergenceChecker) compareCheckpoints() error {
	members := c.members()
	differ := map[string]bool{}
	for _, own := range slices.Backward(c.own) {
		votes := map[[32]byte][]string{}
		for _, m := range members {
			j := slices.IndexFunc(c.others[m.ID], func(o Checkpoint) bool { return o.Index == own.Index })
			if m.ID == c.self || j < 0 {
				continue
			}
			if d := c.others[m.ID][j].Digest; d != own.Digest {
				votes[d] = append(votes[d], m.ID)
				differ[m.ID] = true
			}
		}
		for _, names := range votes {
			if len(names) > len(members)/2 {
				return fmt.Errorf("%w: after entry %d it differs from that of %s, which agree", ErrDiverged, own.Index, strings.Join(names, ", "))
			}
		}
	}
	var names []string
	for name := range differ {
		names = append(names, name)
	}
	slices.Sort(names)
	if len(names) > 0 && !slices.Equal(names, c.differingNodes) {
		c.log.Error("state differs from another node's, although both have the same raft log", "nodes", names)
	}
	c.differingNodes = names
	return nil
}

// differingNodeNames returns the names of the nodes whose State differs from this node's.
func (c *divergenceChecker) differingNodeNames() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.differingNodes
}

// Checkpoints returns the digests of this node's State at its last checkpoints.
func (c *Controller) Checkpoints() []Checkpoint {
	c.checker.mu.Lock()
	defer c.checker.mu.Unlock()
	return slices.Clone(c.checker.own)
}

// HeardCheckpoints records the checkpoints received from another node. If this node's State differs
// from that of a majority, the node stops permanently; see ErrDiverged.
func (c *Controller) HeardCheckpoints(node string, theirs []Checkpoint) {
	c.checker.recordPeerCheckpoints(node, theirs)
}

// haltDiverged halts the FSM and stores the cause, so that the node also stops after a restart. The
// data on its disk is no more trustworthy than its State.
func (c *Controller) haltDiverged(cause error) {
	if err := c.stores.Stable.Set([]byte(divergedKey), []byte(cause.Error())); err != nil {
		c.log.Error("cannot record this node's state divergence for the next start", "error", err)
	}
	c.fsm.halt(fmt.Errorf("%w; %s", cause, divergenceRemedy))
}

// storedDivergence returns the error text that an earlier process stored when its State diverged,
// or "" if there is none.
func (c *Controller) storedDivergence() string {
	why, err := c.stores.Stable.Get([]byte(divergedKey))
	if err != nil {
		return "" // Stores return an error for a missing key.
	}
	return string(why)
}

// haltIfPreviouslyDiverged halts the FSM if an earlier process of this node stopped because its State
// diverged.
func (c *Controller) haltIfPreviouslyDiverged() {
	if why := c.storedDivergence(); why != "" {
		c.fsm.halt(fmt.Errorf("%w%s; %s", ErrDiverged, divergenceDetail(why), divergenceRemedy))
	}
}
