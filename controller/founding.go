package controller

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// This file keeps a node that has lost its data from running a second cluster. There are two ways
// in which that can happen to the node that founded a cluster alone:
//
//   - It does not wait to join, and founds a cluster again before the others reach it.
//   - It waits, but loses the leader while it copies the log. The oldest entries say that it is the
//     only voter, so it elects itself.

// errSecondCluster is the reason why a node stops after it has founded a cluster by mistake.
var errSecondCluster = errors.New("this node started a second cluster, because its data directory was empty")

// These are keys in raft's stable store.
const (
	// secondClusterKey holds the name of the member that revealed the second cluster.
	secondClusterKey = "SecondCluster"
	// copyTargetKey holds the value of foundingGuard.copyTarget.
	copyTargetKey = "CopyTarget"
	// votedForKey is the key under which raft stores the address of the candidate that it votes for.
	votedForKey = "LastVoteCand"
)

// bootstrapIndex is the index of the entry that a node writes when it bootstraps a cluster. A log
// that ends there holds no decision yet.
const bootstrapIndex = 1

// foundingGuard is a Transport that inspects each incoming RPC before raft sees it.
type foundingGuard struct {
	Transport
	c *Controller
	// copyTarget is the commit index that a leader reported while this node's log was empty. It is
	// 0 if the node never copied a log from the beginning.
	copyTarget atomic.Uint64
}

func (c *Controller) newFoundingGuard(t Transport) *foundingGuard {
	g := &foundingGuard{Transport: t, c: c}
	target, _ := c.stores.Stable.GetUint64([]byte(copyTargetKey)) // A missing key is an error.
	g.copyTarget.Store(target)
	return g
}

// SetHeartbeatHandler implements raft.Transport. Heartbeats bypass the channel of RPCs, so they are
// inspected here.
func (g *foundingGuard) SetHeartbeatHandler(handle func(raft.RPC)) {
	g.Transport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if g.admit(rpc) {
			handle(rpc)
		}
	})
}

// admit reports whether raft may process rpc. If not, it answers rpc with an error.
func (g *foundingGuard) admit(rpc raft.RPC) bool {
	err := g.validateRPC(rpc)
	if err != nil {
		rpc.Respond(nil, err)
	}
	return err == nil
}

// validateRPC returns an error if rpc must be rejected. It stops this node if rpc shows that the node
// belongs to another cluster.
func (g *foundingGuard) validateRPC(rpc raft.RPC) error {
	r := g.c.runtime.Load()
	switch {
	case g.c.State().MemberCount() > 1:
		return nil
	case r == nil:
		return errors.New("the node is starting")
	}
	sender, senderIndex := describeSender(rpc)
	_, isAppend := rpc.Command.(*raft.AppendEntriesRequest)
	if isAppend && r.raft.LastIndex() <= bootstrapIndex && senderIndex > g.copyTarget.Load() {
		if err := g.c.stores.Stable.SetUint64([]byte(copyTargetKey), senderIndex); err != nil {
			return fmt.Errorf("cannot store the leader's commit index: %w", err)
		}
		g.copyTarget.Store(senderIndex)
	}
	if !g.isSoleFoundingMember(r) {
		return nil
	}
	// Raft must not see the request. The logs of two clusters can have equal indexes and terms with
	// different contents, and raft would merge them.
	s := g.c.State()
	_, wasMember := s.Member(sender)
	// The sender may itself be an empty node with a wrong config file, which must not stop a working
	// cluster. Its log is then the shorter one.
	senderHasMore := senderIndex > r.raft.LastIndex() || senderIndex > bootstrapIndex && s.CustomerCount() == 0
	if !wasMember && senderHasMore && g.c.fsm.stopReason() == nil {
		if err := g.c.stores.Stable.Set([]byte(secondClusterKey), []byte(sender)); err != nil {
			g.c.log.Error("cannot record the second cluster for the next start", "error", err)
		}
		g.c.haltSecondCluster(sender)
	}
	return fmt.Errorf("node %s is the only member of its own cluster", g.c.cfg.NodeID)
}

// isSoleFoundingMember reports whether this node runs a cluster that it founded and that has no other member.
func (g *foundingGuard) isSoleFoundingMember(r *raftRuntime) bool {
	if g.copyTarget.Load() > 0 || g.c.State().MemberCount() != 1 {
		return false
	}
	servers := r.raft.GetConfiguration().Configuration().Servers
	return len(servers) == 1 && string(servers[0].ID) == g.c.cfg.NodeID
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

// voteGuard is a raft.StableStore that keeps a node from voting for itself until it has copied the
// log. Raft has no other hook for this, because a sole voter wins without sending any request.
type voteGuard struct {
	raft.StableStore
	guard *foundingGuard
}

// Set implements raft.StableStore.
func (v voteGuard) Set(key, value []byte) error {
	g := v.guard
	isOwnVote := string(key) == votedForKey && string(value) == string(g.LocalAddr())
	if isOwnVote && g.copyTarget.Load() > 0 {
		if r := g.c.runtime.Load(); r == nil || r.raft.LastIndex() < g.copyTarget.Load() {
			return errors.New("this node cannot lead before it has copied the log of its cluster")
		}
	}
	return v.StableStore.Set(key, value)
}
