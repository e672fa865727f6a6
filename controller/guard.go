package controller

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// errSecondCluster is the reason why a node stops after it has founded a cluster by mistake. That
// happens if it lists only itself, and has lost both its data and the knowledge that it has peers.
var errSecondCluster = errors.New("this node started a second cluster, because its data directory was empty")

// secondClusterKey is the key in raft's stable store that holds the name of the member that
// revealed the second cluster.
const secondClusterKey = "SecondCluster"

// rpcGuard is a Transport that inspects each incoming RPC before raft sees it. It covers the cases
// in which a node has lost data, which raft assumes cannot happen.
type rpcGuard struct {
	Transport
	c *Controller
	// agreed is the last entry that matched a leader's log. It spares reading that entry for each
	// request of an idle leader. Only the goroutine that relays RPCs uses it.
	agreed entryID
}

// entryID identifies a log entry.
type entryID struct{ index, term uint64 }

// SetHeartbeatHandler implements raft.Transport. Heartbeats bypass the channel of RPCs, so they are
// inspected here.
func (g *rpcGuard) SetHeartbeatHandler(handle func(raft.RPC)) {
	g.Transport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if g.passes(rpc) {
			handle(rpc)
		}
	})
}

// passes reports whether raft may process rpc. If not, it answers rpc with an error.
func (g *rpcGuard) passes(rpc raft.RPC) bool {
	err := g.validateRPC(rpc)
	if err == nil {
		return true
	}
	if rpc.Reader != nil {
		// The transport would otherwise decode the snapshot as the next request.
		_, _ = io.Copy(io.Discard, rpc.Reader) // A broken connection carries no further request.
	}
	rpc.Respond(nil, err)
	return false
}

// validateRPC returns an error if rpc must be rejected. It stops this node if rpc shows that the
// node's log is not the cluster's.
func (g *rpcGuard) validateRPC(rpc raft.RPC) error {
	c := g.c
	r := c.runtime.Load()
	sender, senderIndex := describeSender(rpc)
	switch pending := c.admission.pending.Load(); {
	case r == nil:
		return errors.New("the node is starting")
	case pending && isQuestion(rpc.Command, bootstrapTerm):
		return c.refusalToFound(sender)
	case pending && isQuestion(rpc.Command, restoreQuestionTerm):
		return nil
	case pending:
		return c.admission.screen(r, rpc.Command)
	case c.isSoleFoundingMember(r):
		// Raft must not see the request. The logs of two clusters can have equal indexes and terms
		// with different contents, and raft would merge them.
		c.haltIfCalledByOwnCluster(r, sender, senderIndex)
		return fmt.Errorf("node %s is the only member of its own cluster", c.cfg.NodeID)
	}
	if index, found := g.overwrittenEntry(r, rpc.Command); found {
		// The log stays as it is, so the next start finds the conflict again.
		c.fsm.halt(fmt.Errorf("%w: the leader %s lacks entry %d, which this node has applied, so the cluster has lost changes; "+
			"repeat those that only this node's audit log shows, and then %s", ErrDiverged, sender, index, divergenceRemedy))
		return c.fsm.stopReason()
	}
	return nil
}

// overwrittenEntry returns the index of an applied entry that the current leader's command
// contradicts. Raft would replace the entry without notice, while the State kept its effect.
func (g *rpcGuard) overwrittenEntry(r *raftRuntime, command any) (index uint64, found bool) {
	var term uint64
	var claimed []entryID
	switch req := command.(type) {
	case *raft.AppendEntriesRequest:
		term, claimed = req.Term, []entryID{{req.PrevLogEntry, req.PrevLogTerm}}
		for _, l := range req.Entries {
			claimed = append(claimed, entryID{l.Index, l.Term})
		}
	case *raft.InstallSnapshotRequest:
		term, claimed = req.Term, []entryID{{req.LastLogIndex, req.LastLogTerm}}
	}
	if term < r.raft.CurrentTerm() {
		return 0, false // A deposed leader may have entries that were never committed.
	}
	applied := uint64(g.c.State().Index())
	for _, e := range claimed {
		var own raft.Log
		if e.index == 0 || e.index > applied || e == g.agreed || g.c.stores.Log.GetLog(e.index, &own) != nil {
			continue
		}
		if own.Term != e.term {
			return e.index, true
		}
		g.agreed = e
	}
	return 0, false
}

// isSoleFoundingMember reports whether this node runs a cluster that has no other member.
func (c *Controller) isSoleFoundingMember(r *raftRuntime) bool {
	if c.admission.pending.Load() || c.State().MemberCount() > 1 {
		return false
	}
	servers := r.raft.GetConfiguration().Configuration().Servers
	return len(servers) == 1 && string(servers[0].ID) == c.cfg.NodeID
}

// haltIfCalledByOwnCluster stops a node that is the only member of its cluster if the sender, whose
// log has reached senderIndex, shows that the node belongs to an older cluster.
func (c *Controller) haltIfCalledByOwnCluster(r *raftRuntime, sender string, senderIndex uint64) {
	s := c.State()
	_, wasMember := s.Member(sender)
	// The sender may itself be an empty node with a wrong config file, which must not stop a working
	// cluster. Its log is then the shorter one.
	senderHasMore := senderIndex > r.raft.LastIndex() || senderIndex > bootstrapIndex && s.CustomerCount() == 0
	if wasMember || !senderHasMore || c.fsm.stopReason() != nil {
		return
	}
	if err := c.stores.Stable.Set([]byte(secondClusterKey), []byte(sender)); err != nil {
		c.log.Error("cannot record the second cluster for the next start", "error", err)
	}
	c.haltSecondCluster(sender)
}

// describeSender returns the name of the node that sent rpc, and an index that its log has reached.
// The index is 0 for a heartbeat.
func describeSender(rpc raft.RPC) (name string, index uint64) {
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		return string(req.ID), req.LeaderCommitIndex
	case *raft.InstallSnapshotRequest:
		return string(req.ID), req.LastLogIndex
	case *raft.RequestPreVoteRequest:
		return string(req.ID), req.LastLogIndex
	case *raft.RequestVoteRequest:
		return string(req.ID), req.LastLogIndex
	}
	return "", 0
}

// haltSecondCluster stops this node, and makes the reconciler withdraw its routes.
func (c *Controller) haltSecondCluster(sender string) {
	c.fsm.halt(fmt.Errorf("%w, but %s counts it as a member of an existing one: stop it, move its data directory away, "+
		"set join: true in the cluster section of its config file, and start it", errSecondCluster, sender))
}

// haltIfSecondClusterRecorded halts the FSM if an earlier process of this node found that it had
// started a second cluster.
func (c *Controller) haltIfSecondClusterRecorded() {
	if sender := c.storedSecondClusterSender(); sender != "" {
		c.haltSecondCluster(sender)
	}
}

// storedSecondClusterSender returns the member that revealed that this node had started a second
// cluster, or "" if none has.
func (c *Controller) storedSecondClusterSender() string {
	sender, _ := c.stores.Stable.Get([]byte(secondClusterKey)) // A missing key is an error.
	return string(sender)
}
