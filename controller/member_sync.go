package controller

import (
	"context"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
)

const (
	// keepEvery is how often a leader compares raft's members with those of the State.
	keepEvery = 500 * time.Millisecond
	// steadyFor is how long a new member must have kept up before it votes: one that drops out again at once would cost the
	// quorum a vote.
	steadyFor = 10 * time.Second
	// answersFor is how long a member that was heard is taken to answer.
	answersFor = 3 * time.Second
	// farewell is how long a removed member is sent the log, so that it learns that it was removed.
	farewell = 10 * time.Second
)

// memberSync makes raft's members those of the State, on the leader: the State is what was ordered, and raft follows, whoever leads
// meanwhile. It makes one step at a time, and each is safe by itself: a new member votes when it has kept up for a while, one
// that was removed leaves after it was told, and a leader that was removed gives way first.
type memberSync struct {
	log       *slog.Logger
	raft      *raft.Raft
	fsm       *fsm
	transport *trackingTransport
	self      string
	elapsed   func() wanted.Instant
	leading   func() uint64
	stalled   <-chan struct{}
	// resumed asks the decider for a lease: it tells a new member that it is level, without which it announces nothing.
	resumed chan<- raft.Observation

	// The fields below belong to the goroutine of run.
	commit  uint64                           // raft's commit index at the last look
	steady  map[raft.ServerID]wanted.Instant // since when a member that does not vote has kept up
	leaving map[raft.ServerID]wanted.Instant // since when one that was removed is told so
}

func (k *memberSync) run(ctx context.Context) {
	t := time.NewTicker(keepEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.fsm.stopped:
			return
		case <-t.C:
		}
		if k.leading() == 0 {
			k.steady, k.leaving = nil, nil
			continue
		}
		what, f := k.step()
		if f == nil {
			continue
		}
		if err := await(f, ctx.Done(), k.stalled); err != nil {
			k.log.Warn("cannot change the members of raft yet", "what", what, "error", err)
			continue
		}
		k.log.Info("the members of raft changed", "what", what)
	}
}

// step begins the next change that raft needs; nil: none.
func (k *memberSync) step() (what string, f raft.Future) {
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
			continue // raft has each address once: whoever has this one goes first, or moves
		}
		switch srv, ok := known[id]; {
		case !ok:
			k.transport.forget(id) // it may have been a member before, with another disk
			delete(k.steady, id)
			return m.Name + " joins", k.raft.AddNonvoter(id, address, 0, enqueueTimeout)
		case srv.Address != address && srv.Suffrage == raft.Voter:
			return m.Name + " has another address", k.raft.AddVoter(id, address, 0, enqueueTimeout)
		case srv.Address != address:
			return m.Name + " has another address", k.raft.AddNonvoter(id, address, 0, enqueueTimeout)
		case srv.Suffrage != raft.Voter && k.caughtUp(id, commit):
			return m.Name + " votes", k.raft.AddVoter(id, address, 0, enqueueTimeout)
		}
	}
	return k.removeMember(s, known)
}

// removeMember begins to take out of raft a member that the State has no more; nil: none.
func (k *memberSync) removeMember(s *policy.State, known map[raft.ServerID]raft.Server) (what string, f raft.Future) {
	for id := range known {
		m, ok := s.Member(string(id))
		if !ok || m.Removed.IsZero() {
			delete(k.leaving, id)
			continue // raft knows more than the State only in a cluster that has not written its members down yet
		}
		if m.Name == k.self {
			return m.Name + " hands over, since it was removed", k.raft.LeadershipTransfer()
		}
		if k.transport.contact(id).told >= uint64(s.Index()) || k.gone(id) {
			return m.Name + " leaves", k.raft.RemoveServer(id, 0, enqueueTimeout)
		}
	}
	return "", nil
}

// gone reports whether a removed member had its time to learn of it.
func (k *memberSync) gone(id raft.ServerID) bool {
	if k.leaving == nil {
		k.leaving = map[raft.ServerID]wanted.Instant{}
	}
	since, ok := k.leaving[id]
	if !ok {
		k.leaving[id] = k.elapsed()
		return false
	}
	return time.Duration(k.elapsed()-since) >= farewell
}

// caughtUp reports whether a member has known all that was committed, up to one look ago, for long enough.
func (k *memberSync) caughtUp(id raft.ServerID, commit uint64) bool {
	if k.steady == nil {
		k.steady = map[raft.ServerID]wanted.Instant{}
	}
	now := k.elapsed()
	if c := k.transport.contact(id); commit == 0 || c.told < commit || time.Duration(now-c.at) > answersFor {
		delete(k.steady, id)
		return false
	}
	since, ok := k.steady[id]
	if !ok {
		k.steady[id] = now
		select {
		case k.resumed <- raft.Observation{}:
		default: // somebody else asks already
		}
		return false
	}
	return time.Duration(now-since) >= steadyFor
}

// contact is what a leader knows of a follower.
type contact struct {
	at   wanted.Instant // when it last answered
	told uint64         // what it knows to be committed
	owes bool           // it has not taken the entries that it was sent last
}

// contact returns what is known of a follower since this process began; zero: nothing.
func (w *trackingTransport) contact(id raft.ServerID) contact {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.contacts[id]
}

// forget forgets what is known of a follower.
func (w *trackingTransport) forget(id raft.ServerID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.contacts, id)
}

// sends notes that a follower is sent entries.
func (w *trackingTransport) sends(id raft.ServerID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.contacts[id]
	c.owes = true
	w.contacts[id] = c
}

// answered notes that a follower took what it was sent.
func (w *trackingTransport) answered(id raft.ServerID, req *raft.AppendEntriesRequest) {
	now := w.elapsed()
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.contacts[id]
	c.at = now
	// A heartbeat says nothing of the log. After anything else the follower has all up to the last entry that it was sent.
	c.owes = c.owes && req.PrevLogEntry+uint64(len(req.Entries)) == 0
	c.told = max(c.told, min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries))))
	w.contacts[id] = c
}

// voters returns the members that vote, as this node sees them when it leads.
func (c *Controller) voters() []policy.Voter {
	r := c.running.Load()
	if r == nil {
		return nil
	}
	now := c.deps.Elapsed()
	var out []policy.Voter
	for _, s := range r.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		self := string(s.ID) == c.cfg.NodeID
		last := r.transport.contact(s.ID).at
		out = append(out, policy.Voter{Name: string(s.ID), Leads: self, Answers: self || last != 0 && time.Duration(now-last) <= answersFor})
	}
	return out
}

// spare reports whether a majority could decide without this node: others that answer, and take what they are sent.
func (c *Controller) spare() bool {
	all, able := 0, 0
	for _, v := range c.voters() {
		if all++; !v.Leads && v.Answers && !c.running.Load().transport.contact(raft.ServerID(v.Name)).owes {
			able++
		}
	}
	return able > all/2
}

// informed adds to a request what only the leader knows.
func (c *Controller) informed(r decide.Request) decide.Request {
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

// Transfer has this node, which leads, give way to the member of that name; empty: to whoever is level. It returns when
// another one leads as far as this node knows, or with an error.
func (c *Controller) Transfer(ctx context.Context, to string) error {
	r := c.running.Load()
	if r == nil || c.leading() == 0 {
		return c.notLeader()
	}
	f := r.raft.LeadershipTransfer
	if to != "" {
		f = func() raft.Future {
			m, _ := c.memberNamed(to)
			return r.raft.LeadershipTransferToServer(raft.ServerID(to), raft.ServerAddress(m.RaftAddress))
		}
	}
	if err := await(f(), ctx.Done(), nil); err != nil {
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
