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

	"github.com/tidegate/tidegate/policy"
)

// checkpointsKept is the number of checkpoints that a node keeps. It needs several because other
// nodes may be ahead or behind.
const checkpointsKept = 8

// Under load, computing the digests of a large State would keep a CPU busy. After each digest, a
// node therefore skips checkpoints for checkpointPauseFactor times as long as the digest took. One
// in every mandatoryCheckpointEvery checkpoints is not skipped, so that all nodes have some in
// common.
const (
	checkpointPause   = 20
	checkpointsAlways = 8
)

// divergedKey is the stable-store key under which a node records that its State has diverged from
// the cluster's, so that the next start finds it.
const divergedKey = "diverged"

// ErrDiverged means that this node stopped because its State differs from that of the majority.
var ErrDiverged = errors.New(divergedText)

// Checkpoint is the digest of the State after the first entry whose index reaches a multiple of
// Config.CheckEvery (1,024 by default).
type Checkpoint struct {
	Index  policy.Index
	Digest [32]byte
}

// divergenceChecker compares this node's State with those of the other nodes by their digests. All
// nodes apply the same log, so a difference indicates a fault of a disk, of memory or of the
// program. A diverged node would announce routes that the cluster never decided.
type checker struct {
	log   *slog.Logger
	self  string
	every uint64
	halt  func(error)

	wake chan struct{} // signalled when next is set

	mu      sync.Mutex // guards the fields below
	next    *policy.State
	always  bool      // next is a mandatory checkpoint
	pause   time.Time // end of the pause after a digest
	own     []Checkpoint
	others  map[string][]Checkpoint // latest checkpoints of each other node
	differ  []string                // nodes with a different State
	members func() []Member
}

// onApplied schedules a digest of now if it is a checkpoint. Raft's FSM goroutine calls it after
// each entry. A State is immutable, so the digest can be computed later.
func (c *checker) applied(before, now *policy.State) {
	passes := func(every uint64) bool { return uint64(before.Index())/every != uint64(now.Index())/every }
	if !passes(c.every) || before.Index() == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !passes(checkpointsAlways*c.every) && (c.always || time.Now().Before(c.pause)) {
		return
	}
	c.next, c.always = now, passes(checkpointsAlways*c.every)
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// run computes the digests of scheduled checkpoints and compares them with those of the other
// nodes, until ctx ends.
func (c *checker) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.wake:
		}
		c.mu.Lock()
		s := c.next
		c.next, c.always = nil, false // This lets the State be freed after its digest.
		c.mu.Unlock()
		if s == nil { // The previous iteration already processed it.
			continue
		}
		began := time.Now()
		digest := c.digest(ctx, s)
		c.mu.Lock()
		c.pause = time.Now().Add(checkpointPause * time.Since(began))
		c.own = append(c.own, Checkpoint{s.Index(), digest})
		c.own = c.own[max(0, len(c.own)-checkpointsKept):]
		err := c.judge()
		c.mu.Unlock()
		if err != nil {
			c.halt(err)
		}
	}
}

// digest computes the digest of s, pausing regularly to leave CPU time for decisions. It skips the
// pauses while a mandatory checkpoint is waiting.
func (c *checker) digest(ctx context.Context, s *policy.State) [32]byte {
	var p pace
	return s.DigestPaced(func() {
		if rest := p.after(); rest > 0 && !c.behind() {
			select {
			case <-time.After(rest):
			case <-ctx.Done():
			}
		}
	})
}

// hasMandatoryPending reports whether a mandatory checkpoint is waiting for its digest.
func (c *checker) behind() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.always
}

// recordPeerCheckpoints stores the checkpoints of another node, and halts this node if it differs
// from a majority.
func (c *checker) heard(node string, theirs []Checkpoint) {
	c.mu.Lock()
	c.others[node] = theirs
	err := c.judge()
	c.mu.Unlock()
	if err != nil {
		c.halt(err)
	}
}

// compareCheckpoints compares this node's checkpoints with those of other nodes at the same
// indexes. It returns ErrDiverged if a majority agrees on a different digest. Without such a
// majority, the correct State is unknown, and it only logs and records the differing nodes. The
// caller must hold c.mu.
func (c *checker) judge() error {
	members := c.members()
	differ := map[string]bool{}
	for _, mine := range slices.Backward(c.own) {
		votes := map[[32]byte][]string{}
		for _, m := range members {
			j := slices.IndexFunc(c.others[m.ID], func(o Checkpoint) bool { return o.Index == mine.Index })
			if m.ID == c.self || j < 0 {
				continue
			}
			if d := c.others[m.ID][j].Digest; d != mine.Digest {
				votes[d] = append(votes[d], m.ID)
				differ[m.ID] = true
			}
		}
		for _, names := range votes {
			if len(names) > len(members)/2 {
				return fmt.Errorf("%w: after entry %d it differs from that of %s, which agree", ErrDiverged, mine.Index, strings.Join(names, ", "))
			}
		}
	}
	var names []string
	for name := range differ {
		names = append(names, name)
	}
	slices.Sort(names)
	if len(names) > 0 && !slices.Equal(names, c.differ) {
		c.log.Error("the state of another node is not that of this one, though both have the same log", "nodes", names)
	}
	c.differ = names
	return nil
}

// differingNodeNames returns the names of the nodes whose State differs from this node's.
func (c *checker) differing() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.differ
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
	c.checker.heard(node, theirs)
}

// haltDiverged halts the FSM and stores the cause, so that the node also stops after a restart. The
// data on its disk is no more trustworthy than its State.
func (c *Controller) freeze(why error) {
	if err := c.stores.Stable.Set([]byte(divergedKey), []byte(why.Error())); err != nil {
		c.log.Error("cannot record for the next start that this node stopped", "error", err)
	}
	c.fsm.halt(why)
}

// storedDivergence returns the error text that an earlier process stored when its State diverged,
// or "" if there is none.
func (c *Controller) diverged() string {
	why, err := c.stores.Stable.Get([]byte(divergedKey))
	if err != nil {
		return "" // Stores return an error for a missing key.
	}
	return string(why)
}

// haltIfDivergedBefore halts the FSM if an earlier process of this node stopped because its State
// diverged.
func (c *Controller) stillDiverged() {
	if why := c.diverged(); why != "" {
		c.fsm.halt(fmt.Errorf("%s: remove this node, empty its data directory and have it join again", why))
	}
}
