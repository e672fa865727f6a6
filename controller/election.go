package controller

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// Raft checks a follower's heartbeat timeout at random intervals, so it detects a dead leader after
// one to three timeouts. A failed election costs up to two more. This file makes the first election
// predictable: each follower detects the loss after one timeout, and the followers request
// pre-votes one after the other. Only the timing changes; raft still decides who may lead. If that
// election fails, raft's random timeouts apply.

// watchLeader makes raft check for a lost leader as soon as the heartbeat timeout expires, instead
// of at raft's next random check. It returns when ctx ends.
func (r *raftRuntime) watchLeader(ctx context.Context, log *slog.Logger, timeout time.Duration) {
	for wait := timeout; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
		last := r.raft.LastContact()
		wait = time.Until(last.Add(timeout))
		if wait > 0 {
			continue
		}
		wait = timeout
		if _, leader := r.raft.LeaderWithID(); leader == "" || r.raft.State() != raft.Follower {
			continue
		}
		if err := r.checkHeartbeat(); err != nil {
			log.Warn("cannot check the heartbeat timeout, so the election may start late", "error", err)
		}
	}
}

// checkHeartbeat makes a follower check its heartbeat timeout now. Raft has no API for that, but
// performs the check when the timeout is lowered.
func (r *raftRuntime) checkHeartbeat() error {
	add := func(d time.Duration) error {
		return r.reloadConfig(func(c *raft.ReloadableConfig) {
			c.HeartbeatTimeout += d
			c.ElectionTimeout += d
		})
	}
	return errors.Join(add(time.Nanosecond), add(-time.Nanosecond))
}

// awaitElectionTurn waits until this node may request pre-votes, and reports whether it is still a
// candidate.
func (c *Controller) awaitElectionTurn() bool {
	r := c.runtime.Load()
	if r == nil {
		return c.mayCampaign()
	}
	voters := c.voters()
	if i := slices.IndexFunc(voters, func(v record.Voter) bool { return v.Name == c.cfg.NodeID }); i >= 0 {
		timedOut := schedule.MinTime(r.raft.LastContact().Add(c.cfg.Timing.Heartbeat), time.Now())
		// The wait is at most half an election timeout. A shutdown cannot interrupt it.
		<-time.After(time.Until(timedOut.Add(electionDelay(i, len(voters), c.cfg.Timing.Election))))
	}
	return r.raft.State() == raft.Candidate && c.mayCampaign()
}

// electionDelay returns how long the i'th of n voters waits after its heartbeat timeout before it
// requests pre-votes. The first half of the election timeout is divided into n equal turns, and
// each voter waits for the middle of its own. Even the first voter waits, because the other nodes
// deny their pre-votes until they have timed out too.
func electionDelay(i, n int, timeout time.Duration) time.Duration {
	turn := timeout / 2 / time.Duration(n)
	return time.Duration(i)*turn + turn/2
}

// pooledConnections is how many idle connections raft keeps to each member.
const pooledConnections = 4

// electionTransport is a Transport that delays pre-vote requests until it is this node's turn (see
// electionDelay), and retries vote and pre-vote requests that fail.
type electionTransport struct {
	Transport
	awaitTurn func() bool
	timeout   time.Duration // raft's election timeout
}

// RequestPreVote implements raft.WithPreVote.
func (t electionTransport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if !t.awaitTurn() {
		return nil // An empty response counts as a denial.
	}
	return t.sendWithRetry(func() error { return t.Transport.RequestPreVote(id, to, req, resp) })
}

// RequestVote implements raft.Transport.
func (t electionTransport) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.sendWithRetry(func() error { return t.Transport.RequestVote(id, to, req, resp) })
}

// sendWithRetry calls send, and retries it once per pooled connection until it succeeds or the
// election times out. The idle connections to a restarted member are dead, and raft would otherwise
// lose one election for each of them.
func (t electionTransport) sendWithRetry(send func() error) error {
	began := time.Now()
	for failed := 0; ; failed++ {
		if err := send(); err == nil || failed == pooledConnections || time.Since(began) >= t.timeout {
			return err
		}
	}
}
