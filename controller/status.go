package controller

import (
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// Status describes the raft role and the health of a node.
type Status struct {
	NodeID string
	Term   uint64
	// Leader is true if this node is the leader and has applied all entries of earlier terms.
	Leader       bool
	Voter        bool
	Nonvoters    []string // members that do not vote yet
	AppliedIndex record.Index
	CommitIndex  record.Index
	// SinceLeaderContact is the time since the last contact with a leader. It is 0 on the leader,
	// and negative if there has been no contact.
	SinceLeaderContact time.Duration
	// LeaseRemaining is how long the node may keep announcing without a new lease. At 0, the
	// speaker announces nothing.
	LeaseRemaining time.Duration
	Serving        bool
	StoppedBecause string // the reason if Serving is false
	// Detail describes a problem that an operator should fix although the node is serving. It is
	// empty if there is none.
	Detail string
	// CaughtUp is true once this process has been in sync with a live leader. The speaker receives
	// routes from then on.
	CaughtUp bool
	Started  time.Time
	Starting bool // raft does not run yet, so the node's membership is unknown
	Joining  bool // waiting to be added as a member
	// Waiting explains why a node that started without data, or was restored, does not take part
	// yet. It is empty on other nodes.
	Waiting string
	// Removed states by whom, when and why the node was removed. It is empty if the node was not
	// removed.
	Removed string
	// Behind explains why the node has not applied committed entries. It is empty if the node is up
	// to date.
	Behind string
	// Differs is true if the node's State differs from another node's, but no majority of the
	// members agrees on a different State.
	Differs bool
	// RaftAddress is the node's configured raft address, which the cluster may not have stored yet.
	RaftAddress string
	// Warning is the text of SetWarning. It is less urgent than any other problem.
	Warning string
}

// SetWarning sets Status.Warning, and logs the text if it is new. An empty text removes it.
func (c *Controller) SetWarning(text string) {
	if old := c.warning.Swap(&text); text != "" && (old == nil || *old != text) {
		c.log.Warn("the configuration needs a change", "why", text)
	}
}

// SpeakerStatus returns the status of this node's speaker. The argument part selects which routes
// the status lists.
func (c *Controller) SpeakerStatus(part wanted.Part) wanted.Status {
	return c.deps.Speaker.Report(part)
}

// Status returns the current status of this node.
func (c *Controller) Status() Status {
	st := Status{
		NodeID: c.cfg.NodeID, Started: c.started, LeaseRemaining: c.leaseRemaining(), SinceLeaderContact: -1,
		CaughtUp: c.tracker.lastSync().caughtUp(), Serving: true, AppliedIndex: c.State().Index(), Voter: true,
		Removed: c.removalMessage(), Detail: c.membershipWarning(), RaftAddress: c.self.RaftAddress,
	}
	if err := c.fsm.stopReason(); err != nil {
		st.Serving, st.StoppedBecause = false, err.Error()
	}
	if warning := c.warning.Load(); warning != nil {
		st.Warning = *warning
	}
	if names := c.checker.differingNodeNames(); names != nil {
		st.Differs = true
		st.Detail = "its state differs from that of " + strings.Join(names, ", ") + ", and there is no majority to decide which is correct"
	}
	r := c.runtime.Load()
	if r == nil {
		st.Starting = true
		return st
	}
	st.Term, st.CommitIndex = r.raft.CurrentTerm(), record.Index(r.raft.CommitIndex())
	st.AppliedIndex = max(st.AppliedIndex, record.Index(r.raft.AppliedIndex()))
	st.Leader = r.decider.term.Load() != 0
	st.Behind = r.lagReason()
	c.fillMembershipStatus(r.raft, &st)
	st.Waiting = c.waitingReason(r)
	st.Voter = st.Voter && st.Waiting == ""
	switch contact := r.raft.LastContact(); {
	case r.raft.State() == raft.Leader:
		st.SinceLeaderContact = 0
	case !contact.IsZero():
		st.SinceLeaderContact = max(time.Since(contact), 0)
	}
	return st
}

// overdueAfter is how long a committed entry may remain unapplied, or a disk write unfinished,
// before the status reports it.
const overdueAfter = 3 * time.Second

// lagReason explains why this follower has not applied entries that were committed at least
// overdueAfter ago. It returns "" if the node is the leader or is not lagging.
func (r *raftRuntime) lagReason() string {
	late := r.transport.applyLag(r.raft.AppliedIndex())
	if late < overdueAfter || r.raft.State() == raft.Leader {
		return ""
	}
	text := fmt.Sprintf("has not applied log entries that were committed %s ago, and still announces its earlier routes",
		late.Round(time.Second))
	if why := r.disk.describeProblem(); why != "" {
		text += ": " + why
	}
	return text
}

func (c *Controller) leaseRemaining() time.Duration {
	return max(time.Duration(c.tracker.lastSync().leaseUntil-c.deps.Elapsed()), 0)
}

// GoneAtLatest returns the log time by which every node, including unreachable ones, has withdrawn
// the rules of m. A node withdraws them when m expires or, if it is partitioned now, when its lease
// ends. The result is the earlier of these times, plus the time for which routers retain the rules
// of a terminated speaker (Config.Restart).
func (c *Controller) GoneAtLatest(m *record.Mitigation) time.Time {
	return schedule.MinTime(m.Expires.Add(c.cfg.Restart), c.SilentAtLatest())
}

// SilentAtLatest returns the log time by which the routers have dropped all routes of a node that
// is partitioned now, because its lease has ended.
func (c *Controller) SilentAtLatest() time.Time {
	s := c.State()
	return maxTime(s.LeaseAt(), s.At()).Add(c.cfg.Lease + c.cfg.Restart)
}
