// Package apitest provides a fake controller without raft, for tests of the API and its clients. A
// Cluster holds one policy.State and makes real decisions with package decide. Each node is a
// Controller that shares this state. A test chooses the leader, and can simulate overload and
// failures. The package writes nothing to disk and starts no goroutines.
package apitest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// Lease is the lease duration that the fake nodes report: how long a node keeps announcing rules
// without contact with a leader.
const Lease = time.Hour

// Cluster is a fake cluster whose nodes share one state and one manual clock.
type Cluster struct {
	members []controller.Member

	// mu guards the fields below.
	mu      sync.Mutex
	state   *policy.State
	updated chan struct{}
	now     time.Time
	leader  string // empty if there is no leader
	term    uint64
	// err, if not nil, is returned by Preview, and by the leader's Report, Write, Barrier and
	// Transfer.
	err error
	// busy makes Report return the verdict Retry.
	busy   bool
	panics bool
	// level is the cluster level that the first log entry sets.
	level policy.Level
	loads []record.LinkLoad
}

// NewCluster returns a cluster with an empty State, whose leader is the first member. Its clock
// starts at now and moves only when Advance is called.
func NewCluster(now time.Time, members ...controller.Member) *Cluster {
	return &Cluster{members: members, state: policy.NewState(), updated: make(chan struct{}), now: now, leader: members[0].ID, term: 1, level: policy.LevelMax}
}

// Node returns a new Controller for the member with the given ID. It panics if there is no such
// member.
func (c *Cluster) Node(id string) *Controller {
	i := slices.IndexFunc(c.members, func(m controller.Member) bool { return m.ID == id })
	return &Controller{cluster: c, self: c.members[i]}
}

// Lead makes the given member the leader in a new term, and clears the reported loads. An empty id
// leaves the cluster without a leader.
func (c *Cluster) Lead(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leader = id
	c.loads = nil
	c.term++
}

// Advance moves the cluster's clock forward by d.
func (c *Cluster) Advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = c.now.Add(d)
}

// Fail makes Preview, and the leader's Report, Write, Barrier and Transfer, return err. Call it
// with nil to end the failure.
func (c *Cluster) Fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = err
}

// Overload sets whether Report returns the verdict Retry for every signal.
func (c *Cluster) Overload(busy bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.busy = busy
}

// Panic sets whether the leader's Report, Write, Barrier and Transfer panic.
func (c *Cluster) Panic(panics bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.panics = panics
}

// Old simulates an upgraded cluster that is still at policy.LevelMin. It must be called before the
// first write.
func (c *Cluster) Old() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.level = policy.LevelMin
}

// State returns the shared State.
func (c *Cluster) State() *policy.State {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

// Controller is one node of a Cluster. It implements api.Controller.
type Controller struct {
	cluster *Cluster
	self    controller.Member

	// Behind simulates a node that has not been contacted by a leader since it started. Its speaker
	// has no sessions.
	Behind atomic.Bool
	// Applied, if set, is the older State that this node returns, to simulate a node that lags
	// behind the log.
	Applied atomic.Pointer[policy.State]
	// Digests holds the checkpoints that Checkpoints returns.
	Digests []controller.Checkpoint
	// Heard holds the checkpoints that HeardCheckpoints has received, by node name.
	Heard sync.Map
	// Cut simulates a leader that is cut off from the other nodes, so that Barrier and Transfer
	// fail.
	Cut atomic.Bool
	// Joining simulates a node that is waiting to be added to the cluster.
	Joining atomic.Bool
	// StartingFor is the number of further calls of Status in which the node has not opened its log.
	StartingFor atomic.Int64
	// Unconfirmed simulates a restored node that waits for a leader.
	Unconfirmed atomic.Bool
	// RaftAddress, if set, overrides this node's own raft address in the result of Members.
	RaftAddress string
	// Believes, if set, is the ID of the member that this node considers the leader, as if it had
	// missed an election. Use SetBelievedLeader while a server is running.
	Believes string
	// Speaker, if set, provides the status of the node's speaker. Otherwise, SpeakerStatus reports
	// all routes of the State as sent.
	Speaker func() wanted.Status
}

// State returns the State in the field Applied if it is set, and otherwise the cluster's shared
// State.
func (n *Controller) State() *policy.State {
	if s := n.Applied.Load(); s != nil {
		return s
	}
	return n.cluster.State()
}

// Updated returns a channel that is closed when a newer State is published.
func (n *Controller) Updated() <-chan struct{} {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	return n.cluster.updated
}

// Leader returns the member that this node considers the leader, whether that is this node, and
// whether a leader is known.
func (n *Controller) Leader() (m controller.Member, self, known bool) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	return n.leaderLocked()
}

// SetBelievedLeader sets Believes. It is safe to call while a server uses the Controller.
func (n *Controller) SetBelievedLeader(id string) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	n.Believes = id
}

func (n *Controller) leaderLocked() (m controller.Member, self, known bool) {
	id := n.cluster.leader
	if n.Believes != "" {
		id = n.Believes
	}
	i := slices.IndexFunc(n.cluster.members, func(m controller.Member) bool { return m.ID == id })
	if i < 0 {
		return controller.Member{}, false, false
	}
	return n.cluster.members[i], id == n.self.ID, true
}

// SetRaftAddress sets RaftAddress under the cluster's lock, so it is safe while a server uses the
// controller.
func (n *Controller) SetRaftAddress(address string) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	n.RaftAddress = address
}

// Members returns a copy of the cluster's members. If the field RaftAddress is set, it replaces
// this node's raft address.
func (n *Controller) Members() []controller.Member {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	out := slices.Clone(n.cluster.members)
	for i := range out {
		if out[i].ID == n.self.ID && n.RaftAddress != "" {
			out[i].RaftAddress = n.RaftAddress
		}
	}
	return out
}

// Backup writes a placeholder text to w instead of a real backup.
func (n *Controller) Backup(w io.Writer) (controller.BackupHead, error) {
	_, err := io.WriteString(w, "a backup")
	return controller.BackupHead{}, err
}

// Restoring returns the value of the field Unconfirmed.
func (n *Controller) Restoring() bool { return n.Unconfirmed.Load() }

// Checkpoints returns the checkpoints that the test has stored in the field Digests.
func (n *Controller) Checkpoints() []controller.Checkpoint { return n.Digests }

// HeardCheckpoints stores another node's checkpoints in the field Heard.
func (n *Controller) HeardCheckpoints(node string, theirs []controller.Checkpoint) {
	n.Heard.Store(node, theirs)
}

// Barrier returns nil if this node is the leader, the field Cut is not set and no failure is
// simulated.
func (n *Controller) Barrier(ctx context.Context) error {
	if n.Cut.Load() {
		return &controller.NotLeaderError{}
	}
	unlock, err := n.lockAsLeader(ctx)
	if err == nil {
		unlock()
	}
	return err
}

// Belongs reports whether a member certificate with the given name is accepted. It returns false
// only if the State records that member as removed.
func (n *Controller) Belongs(name string) bool {
	m, ok := n.State().Member(name)
	return !ok || m.Removed.IsZero()
}

// Transfer makes the named member the leader. If the name is empty, it chooses the first other
// member.
func (n *Controller) Transfer(ctx context.Context, to string) error {
	unlock, err := n.lockAsLeader(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if n.Cut.Load() {
		return errors.New("cannot transfer leadership: no other member is reachable")
	}
	for _, m := range n.cluster.members {
		if m.ID != n.self.ID && (to == "" || to == m.ID) {
			n.cluster.leader = m.ID
			n.cluster.term++
			return nil
		}
	}
	return fmt.Errorf("cannot transfer leadership to %q: it is not another member", to)
}

// withVoters adds the list of raft voters to a request that removes a member or moves the leader,
// as a real leader does. In this fake, all members are voters and are reachable.
func (n *Controller) withVoters(r decide.Request) decide.Request {
	var voters []record.Voter
	for _, m := range n.cluster.members {
		voters = append(voters, record.Voter{Name: m.ID, Answers: true, Leads: m.ID == n.self.ID})
	}
	switch r := r.(type) {
	case *decide.RemoveRequest:
		return &decide.RemoveRequest{Name: r.Name, Voters: voters}
	case *decide.MoveLeaderRequest:
		return &decide.MoveLeaderRequest{To: r.To, Voters: voters}
	}
	return r
}

// ReportLoad stores l, replacing any earlier load for the same upstream and source.
func (n *Controller) ReportLoad(l record.LinkLoad) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	n.cluster.loads = append(slices.DeleteFunc(n.cluster.loads, func(o record.LinkLoad) bool { return o.Upstream == l.Upstream && o.Source == l.Source }), l)
}

// Loads returns the reported loads if this node is the leader, and nil otherwise.
func (n *Controller) Loads() []record.LinkLoad {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	if _, self, _ := n.leaderLocked(); !self {
		return nil
	}
	return slices.Clone(n.cluster.loads)
}

// Status returns a simulated raft status that reflects the current leader and the fields Behind,
// Joining and Applied.
func (n *Controller) Status() controller.Status {
	_, self, known := n.Leader()
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	st := controller.Status{
		NodeID: n.self.ID, Term: n.cluster.term, Leader: self, Voter: true, AppliedIndex: n.cluster.state.Index(),
		CommitIndex: n.cluster.state.Index(), LeaseRemaining: Lease, Serving: true, CaughtUp: true, Started: n.cluster.now,
	}
	if !self {
		st.SinceLeaderContact = 50 * time.Millisecond
	}
	if !known {
		st.SinceLeaderContact = 10 * time.Second
	}
	if n.Behind.Load() {
		st.CaughtUp = false
		st.SinceLeaderContact = -1
	}
	st.Starting = n.StartingFor.Add(-1) >= 0
	st.Joining = n.Joining.Load() && !st.Starting
	if s := n.Applied.Load(); s != nil {
		st.AppliedIndex = s.Index()
	}
	return st
}

// lockAsLeader locks the cluster and returns the function that unlocks it. If this node is not the
// leader, or a failure is simulated, it returns an error and leaves the cluster unlocked.
func (n *Controller) lockAsLeader(ctx context.Context) (unlock func(), err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	n.cluster.mu.Lock()
	m, self, known := n.leaderLocked()
	switch {
	case !self:
		err = &controller.NotLeaderError{Leader: m, Known: known}
	case n.cluster.panics:
		n.cluster.mu.Unlock()
		panic("told to panic: secret-7")
	default:
		err = n.cluster.err
	}
	if err != nil {
		n.cluster.mu.Unlock()
		return nil, err
	}
	return n.cluster.mu.Unlock, nil
}

// Report decides and applies each signal, and returns the verdicts. It fails unless this node is
// the leader.
func (n *Controller) Report(ctx context.Context, by record.Principal, signals []attack.Signal) ([]record.Verdict, error) {
	unlock, err := n.lockAsLeader(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	out := make([]record.Verdict, len(signals))
	for i, sig := range signals {
		if n.cluster.busy {
			out[i] = record.Verdict{Kind: record.Retry, Reason: reason.Reason{Code: "overloaded", Text: "too many signals are waiting"}, RetryAfter: 250 * time.Millisecond}
			continue
		}
		d, err := n.cluster.decideAndApply(controller.Command{By: by, Request: &decide.SignalRequest{Signal: sig}})
		if err != nil {
			return nil, err
		}
		out[i] = d.Verdict
	}
	return out, nil
}

// Write decides and applies a command. For a repeated request ID, it returns the stored result. It
// fails unless this node is the leader.
func (n *Controller) Write(ctx context.Context, cmd controller.Command) (controller.Outcome, error) {
	unlock, err := n.lockAsLeader(ctx)
	if err != nil {
		return controller.Outcome{}, err
	}
	defer unlock()
	if r, ok := n.cluster.state.Result(cmd.RequestID); ok {
		d := decide.Decision{Verdict: r.Verdict}
		for _, id := range r.Mitigations {
			if m, ok := n.cluster.state.Mitigation(id); ok {
				d.Mitigations = append(d.Mitigations, m)
			}
		}
		return controller.Outcome{Decision: d, Index: r.Index, Repeated: true}, nil
	}
	cmd.Request = n.withVoters(cmd.Request)
	d, err := n.cluster.decideAndApply(cmd)
	return controller.Outcome{Decision: d, Index: n.cluster.state.Index()}, err
}

// decideAndApply decides a command, applies the resulting changes as one log entry and publishes
// the new State. The caller must hold mu.
func (c *Cluster) decideAndApply(cmd controller.Command) (decide.Decision, error) {
	e := policy.Entry{Index: c.state.Index() + 1, At: c.now, By: cmd.By, Reason: cmd.Reason, RequestID: cmd.RequestID}
	d := c.decide(cmd.Request, e)
	changes := d.Changes
	if len(changes) == 0 {
		return d, nil
	}
	if cmd.RequestID != "" {
		r := policy.Result{RequestID: cmd.RequestID, By: cmd.By, Verdict: d.Verdict}
		for _, m := range d.Mitigations {
			r.Mitigations = append(r.Mitigations, m.ID)
		}
		changes = append(slices.Clone(changes), &policy.PutResult{Result: r})
	}
	if c.state.Index() == 0 {
		// A real controller also sets the level and starts the audit chain in a new cluster.
		changes = append([]policy.Change{&policy.PutLevel{Level: c.level}, &policy.BeginAudit{}}, changes...)
	}
	e.Digest = [32]byte{1, byte(e.Index >> 8), byte(e.Index)}
	next, err := c.state.Apply(e, changes)
	if err != nil {
		return d, fmt.Errorf("cannot apply decision: %w", err)
	}
	c.publish(next)
	return d, nil
}

// decide evaluates a request. A real leader sets the level of a new cluster before its first
// decision, so a request to an empty cluster is evaluated at that level. The caller must hold mu.
func (c *Cluster) decide(r decide.Request, e policy.Entry) decide.Decision {
	s := c.state
	if _, raises := r.(*decide.FinalizeRequest); s.Index() == 0 && !raises {
		s, _ = s.Apply(e, []policy.Change{&policy.PutLevel{Level: c.level}}) // The level is valid.
	}
	return decide.Decide(s, r, e)
}

// Put applies the changes as one log entry, without deciding them. Tests use it to build a State of
// any size quickly.
func (c *Cluster) Put(changes ...policy.Change) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state.Index() == 0 {
		changes = append([]policy.Change{&policy.PutLevel{Level: c.level}}, changes...)
	}
	next, err := c.state.Apply(policy.Entry{Index: c.state.Index() + 1, At: c.now}, changes)
	if err != nil {
		return fmt.Errorf("cannot apply: %w", err)
	}
	c.publish(next)
	return nil
}

// publish replaces the shared State with next, and closes the channel that the method Updated has
// returned. The caller must hold mu.
func (c *Cluster) publish(next *policy.State) {
	c.state = next
	close(c.updated)
	c.updated = make(chan struct{})
}

// Preview decides a command without applying it, and returns the decision and the index of the
// State that it used. It works on any node.
func (n *Controller) Preview(ctx context.Context, cmd controller.Command) (decide.Decision, record.Index, error) {
	if err := ctx.Err(); err != nil {
		return decide.Decision{}, 0, err
	}
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	if n.cluster.err != nil {
		return decide.Decision{}, 0, n.cluster.err
	}
	s := n.cluster.state
	return n.cluster.decide(cmd.Request, policy.Entry{Index: s.Index() + 1, At: n.cluster.now, By: cmd.By, Reason: cmd.Reason}), s.Index(), nil
}

// SilentAtLatest returns the latest time at which a node that is partitioned now will have
// withdrawn all its rules.
func (n *Controller) SilentAtLatest() time.Time {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	return n.cluster.now.Add(Lease)
}

// GoneAtLatest returns the latest time at which a partitioned node will have withdrawn the rules of
// m: the end of the lease or the expiry of m, whichever comes first.
func (n *Controller) GoneAtLatest(m *record.Mitigation) time.Time {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	if t := n.cluster.now.Add(Lease); t.Before(m.Expires) {
		return t
	}
	return m.Expires
}

// SpeakerStatus returns the result of the function in the field Speaker. If that is nil, it returns
// a status in which all routes of the State were sent. The result lists the routes that p selects.
// It is empty if the field Behind is set.
func (n *Controller) SpeakerStatus(p wanted.Part) wanted.Status {
	if n.Behind.Load() {
		return wanted.Status{}
	}
	if n.Speaker != nil {
		st := n.Speaker()
		for i := range st.Sessions {
			st.Sessions[i].Routes = slices.Clone(st.Sessions[i].Routes)
		}
		st.Narrow(p)
		return st
	}
	s := n.State()
	set := s.Wanted(policy.WantedInput{
		Deadline: func(*record.Mitigation) wanted.Instant { return 1 },
		Secret:   func(string) (string, bool) { return "secret", true },
	}).Set
	out := wanted.Status{Revision: uint64(s.Index()), Settled: uint64(s.Index())}
	for _, r := range set.Routers {
		session := wanted.SessionStatus{Router: r, State: wanted.SessionEstablished, Since: s.At(), Families: r.Families()}
		for _, route := range set.Routes {
			if len(route.Groups) > 0 && !slices.Contains(route.Groups, r.Group) {
				continue
			}
			session.Wanted++
			if p.Has(route.Key) {
				session.Routes = append(session.Routes, wanted.RouteStatus{Key: route.Key, State: wanted.RouteSent, Since: s.At()})
			}
		}
		session.Sent = session.Wanted
		out.Sessions = append(out.Sessions, session)
	}
	out.Narrow(p)
	return out
}
