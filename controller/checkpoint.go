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

// checkpointsKept is how many checkpoints a node remembers: the others may be some entries ahead or behind.
const checkpointsKept = 8

// Under load, the digests of a large State would keep a processor busy. So after a digest a node skips checkpoints for checkpointPause times
// as long as it took. No node skips every checkpointsAlways-th one, so that all have some in common.
const (
	checkpointPause   = 20
	checkpointsAlways = 8
)

// divergedKey is where a node notes for its next start that its state is not the cluster's.
const divergedKey = "diverged"

// ErrDiverged is why a node stops whose state is another one than that of the majority.
var ErrDiverged = errors.New(divergedText)

// Checkpoint is the digest of the State after the first entry from a multiple of 1,024 on.
type Checkpoint struct {
	Index  policy.Index
	Digest [32]byte
}

// checker finds out whether this node holds the same State as the others. All that they know comes from the same log, so a
// difference is a fault of a disk, of memory or of the program, and what such a node announces is nobody's decision.
type checker struct {
	log   *slog.Logger
	self  string
	every uint64
	halt  func(error)

	wake chan struct{} // there is a State to digest

	mu      sync.Mutex // guards the fields below
	next    *policy.State
	always  bool      // next waits, and is at a multiple of checkpointsAlways
	pause   time.Time // until when checkpoints are left out
	own     []Checkpoint
	others  map[string][]Checkpoint // what each other node said last
	differ  []string                // the nodes whose State differs from this one's
	members func() []Member
}

// applied is called by raft's FSM goroutine after each entry. A State never changes, so it can be digested later.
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

func (c *checker) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.wake:
		}
		c.mu.Lock()
		s := c.next
		c.next, c.always = nil, false // so that the State can be freed after its digest
		c.mu.Unlock()
		if s == nil { // the last round took it already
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

// digest stops resting when the node is behind.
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

// behind reports whether a checkpoint that no node skips is waiting.
func (c *checker) behind() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.always
}

// heard notes the checkpoints of another node.
func (c *checker) heard(node string, theirs []Checkpoint) {
	c.mu.Lock()
	c.others[node] = theirs
	err := c.judge()
	c.mu.Unlock()
	if err != nil {
		c.halt(err)
	}
}

// judge compares the checkpoints that another node has too. A node gives way to a majority that agrees on something else;
// without one nobody knows who is right, and all say so. The caller holds mu.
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

// differing returns the nodes whose State differs from this one's.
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

// HeardCheckpoints takes those of another node. A node that differs from a majority stops for good: see ErrDiverged.
func (c *Controller) HeardCheckpoints(node string, theirs []Checkpoint) {
	c.checker.heard(node, theirs)
}

// freeze stops this node, and its next process too: what is on its disk is no better.
func (c *Controller) freeze(why error) {
	if err := c.stores.Stable.Set([]byte(divergedKey), []byte(why.Error())); err != nil {
		c.log.Error("cannot record for the next start that this node stopped", "error", err)
	}
	c.fsm.halt(why)
}

// diverged says why an earlier process stopped whose State differed; empty if none did.
func (c *Controller) diverged() string {
	why, err := c.stores.Stable.Get([]byte(divergedKey))
	if err != nil {
		return "" // stores answer with an error for what they do not have
	}
	return string(why)
}

// stillDiverged halts the FSM of a node that stopped in an earlier process because its State differed.
func (c *Controller) stillDiverged() {
	if why := c.diverged(); why != "" {
		c.fsm.halt(fmt.Errorf("%s: remove this node, empty its data directory and have it join again", why))
	}
}
