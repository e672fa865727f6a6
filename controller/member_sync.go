package controller

import (
	"context"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// memberSyncInterval is how often the leader compares the raft configuration with the members
	// in the State.
	memberSyncInterval = 500 * time.Millisecond
	// promotionDelay is how long a new member must keep up with the log before it becomes a voter.
	// A voter that dropped out immediately would weaken the quorum.
	promotionDelay = 10 * time.Second
	// contactTimeout is how long a member counts as responsive after its last response.
	contactTimeout = 3 * time.Second
	// removalGracePeriod is the maximum time for which a removed member is still sent the log, so
	// that it learns of its removal.
	removalGracePeriod = 10 * time.Second
)

// memberSync runs on the leader and updates the raft configuration to match the members in the
// State. The State is authoritative, so the work continues after a change of leader.
//
// It makes one change at a time, and each is safe by itself. A new member becomes a voter after it
// has kept up for a while. A removed member leaves after it has learned of its removal, and a
// removed leader first transfers its leadership.
type memberSync struct {
	log        *slog.Logger
	raft       *raft.Raft
	fsm        *fsm
	transport  *trackingTransport
	self       string
	elapsed    func() wanted.Instant
	leaderTerm func() uint64
	stalled    <-chan struct{}
	// Sending on resumed asks the decider to commit a lease entry. A new member announces nothing
	// until such an entry shows it that it is in sync.
	resumed chan<- raft.Observation

	// The fields below belong to the goroutine of run.
	commit uint64 // raft's commit index at the last poll
	// caughtUpSince holds the time since which each non-voter has kept up with the log.
	caughtUpSince map[raft.ServerID]wanted.Instant
	// leavingSince holds the start of the grace period of each removed member.
	leavingSince map[raft.ServerID]wanted.Instant
}

func (k *memberSync) run(ctx context.Context) {
	t := time.NewTicker(memberSyncInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.fsm.stopped:
			return
		case <-t.C:
		}
		if k.leaderTerm() == 0 {
			k.caughtUpSince, k.leavingSince = nil, nil
			continue
		}
		description, f := k.startNextChange()
		if f == nil {
			continue
		}
		if err := awaitFuture(f, ctx.Done(), k.stalled); err != nil {
			k.log.Warn("cannot change raft membership yet", "what", description, "error", err)
			continue
		}
		k.log.Info("raft membership changed", "what", description)
	}
}

// startNextChange starts the next necessary change of the raft configuration. It returns a
// description and the future, which is nil if no change is needed.
func (k *memberSync) startNextChange() (description string, f raft.Future) {
	commit := k.commit
	k.commit = k.raft.CommitIndex()
	s := k.fsm.state.Load()
	known, taken := map[raft.ServerID]raft.Server{}, map[raft.ServerAddress]raft.ServerID{}
	for _, srv := range k.raft.GetConfiguration().Configuration().Servers {
		known[srv.ID], taken[srv.Address] = srv, srv.ID
	}
	for m := range s.Members() {
		id, address := raft.ServerID(m.Name), raft.ServerAddress(m.RaftAddress)
		if by, ok := taken[address]; ok && by != id {
			// Raft addresses must be unique, so the current holder must leave or move first.
			continue
		}
		switch srv, ok := known[id]; {
		case !ok:
			k.transport.forgetFollower(id) // Forget any progress from an earlier membership.
			delete(k.caughtUpSince, id)
			return m.Name + " joins", k.raft.AddNonvoter(id, address, 0, enqueueTimeout)
		case srv.Address != address && srv.Suffrage == raft.Voter:
			return m.Name + " changes its address", k.raft.AddVoter(id, address, 0, enqueueTimeout)
		case srv.Address != address:
			return m.Name + " changes its address", k.raft.AddNonvoter(id, address, 0, enqueueTimeout)
		case srv.Suffrage != raft.Voter && k.isReadyToVote(id, commit):
			return m.Name + " becomes a voter", k.raft.AddVoter(id, address, 0, enqueueTimeout)
		}
	}
	return k.removeMember(s, known)
}

// removeMember starts to remove from raft a member that the State marks as removed. The future is
// nil if no member is ready for removal.
func (k *memberSync) removeMember(s *policy.State, known map[raft.ServerID]raft.Server) (description string, f raft.Future) {
	for id := range known {
		m, ok := s.Member(string(id))
		if !ok || m.Removed.IsZero() {
			delete(k.leavingSince, id)
			// A server is missing from the State only if the cluster has not recorded its members
			// yet.
			continue
		}
		if m.Name == k.self {
			return m.Name + " transfers leadership, because it was removed", k.raft.LeadershipTransfer()
		}
		if k.transport.followerProgress(id).knownCommit >= uint64(s.Index()) || k.gracePeriodExpired(id) {
			return m.Name + " leaves", k.raft.RemoveServer(id, 0, enqueueTimeout)
		}
	}
	return "", nil
}

// gracePeriodExpired reports whether a removed member has had removalGracePeriod to learn of its
// removal. The first call for a member starts the period.
func (k *memberSync) gracePeriodExpired(id raft.ServerID) bool {
	if k.leavingSince == nil {
		k.leavingSince = map[raft.ServerID]wanted.Instant{}
	}
	since, ok := k.leavingSince[id]
	if !ok {
		k.leavingSince[id] = k.elapsed()
		return false
	}
	return time.Duration(k.elapsed()-since) >= removalGracePeriod
}

// isReadyToVote reports whether a non-voter has kept up with the log for promotionDelay. Keeping up
// means that it responds and has learned the given commit index, which is that of the previous
// poll. When a member first catches up, isReadyToVote asks the decider to commit a lease entry.
func (k *memberSync) isReadyToVote(id raft.ServerID, commit uint64) bool {
	if k.caughtUpSince == nil {
		k.caughtUpSince = map[raft.ServerID]wanted.Instant{}
	}
	now := k.elapsed()
	if c := k.transport.followerProgress(id); commit == 0 || c.knownCommit < commit || time.Duration(now-c.at) > contactTimeout {
		delete(k.caughtUpSince, id)
		return false
	}
	since, ok := k.caughtUpSince[id]
	if !ok {
		k.caughtUpSince[id] = now
		select {
		case k.resumed <- raft.Observation{}:
		default: // Other lease requests are already pending.
		}
		return false
	}
	return time.Duration(now-since) >= promotionDelay
}

// followerContact holds the leader's view of a follower's replication progress.
type followerContact struct {
	at          wanted.Instant // time of the last successful response
	knownCommit uint64         // highest commit index that the follower has learned
	// awaitingAck is true if the follower has not accepted the entries that were last sent to it.
	awaitingAck bool
}

// followerProgress returns the replication progress of a follower, or the zero value if this process has
// no record of it.
func (w *trackingTransport) followerProgress(id raft.ServerID) followerContact {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.contacts[id]
}

// forgetFollower deletes the recorded replication progress of a follower.
func (w *trackingTransport) forgetFollower(id raft.ServerID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.contacts, id)
}

// recordEntriesSent marks a follower as having entries to acknowledge.
func (w *trackingTransport) recordEntriesSent(id raft.ServerID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.contacts[id]
	c.awaitingAck = true
	w.contacts[id] = c
}

// recordAppendSuccess records that a follower accepted req.
func (w *trackingTransport) recordAppendSuccess(id raft.ServerID, req *raft.AppendEntriesRequest) {
	now := w.elapsed()
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.contacts[id]
	c.at = now
	// A heartbeat, which has neither entries nor a previous index, proves nothing about the
	// follower's log. After any other request, the follower has all entries up to the last one
	// sent.
	c.awaitingAck = c.awaitingAck && req.PrevLogEntry+uint64(len(req.Entries)) == 0
	c.knownCommit = max(c.knownCommit, min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries))))
	w.contacts[id] = c
}

// voters returns the voting members of the raft configuration. Their fields Leads and Answers are
// meaningful only if this node is the leader.
func (c *Controller) voters() []record.Voter {
	r := c.runtime.Load()
	if r == nil {
		return nil
	}
	now := c.deps.Elapsed()
	var out []record.Voter
	for _, s := range r.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		self := string(s.ID) == c.cfg.NodeID
		last := r.transport.followerProgress(s.ID).at
		out = append(out, record.Voter{Name: string(s.ID), Leads: self, Answers: self || last != 0 && time.Duration(now-last) <= contactTimeout})
	}
	return out
}

// othersHaveQuorum reports whether a majority could commit without this node. It counts the other
// voters that respond and have no unacknowledged entries.
func (c *Controller) othersHaveQuorum() bool {
	all, able := 0, 0
	for _, v := range c.voters() {
		all++
		if !v.Leads && v.Answers && !c.runtime.Load().transport.followerProgress(raft.ServerID(v.Name)).awaitingAck {
			able++
		}
	}
	return able > all/2
}

// withVoterStatus adds the current voters and their responsiveness, which only the leader knows, to a
// copy of a request that removes a member or transfers leadership. It returns other requests
// unchanged.
func (c *Controller) withVoterStatus(r decide.Request) decide.Request {
	switch r := r.(type) {
	case *decide.RemoveRequest:
		cp := *r
		cp.Voters = c.voters()
		return &cp
	case *decide.MoveLeaderRequest:
		cp := *r
		cp.Voters = c.voters()
		return &cp
	}
	return r
}

// Transfer moves the leadership from this node to the member with the given name, or to the most
// up-to-date member if the name is empty. It returns nil once this node knows that another node
// leads.
func (c *Controller) Transfer(ctx context.Context, to string) error {
	r := c.runtime.Load()
	if r == nil || c.leaderTerm() == 0 {
		return c.notLeaderError()
	}
	f := r.raft.LeadershipTransfer
	if to != "" {
		f = func() raft.Future {
			m, _ := c.memberNamed(to)
			return r.raft.LeadershipTransferToServer(raft.ServerID(to), raft.ServerAddress(m.RaftAddress))
		}
	}
	if err := awaitFuture(f(), ctx.Done(), nil); err != nil {
		return err
	}
	t := time.NewTicker(20 * time.Millisecond)
	defer t.Stop()
	for {
		if _, self, known := c.Leader(); known && !self {
			return nil
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
