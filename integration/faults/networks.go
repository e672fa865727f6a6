package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

// dropPackets makes each node in blockedSenders drop the packets from the nodes listed for it. The
// argument match is an optional nftables expression that restricts the drop. The returned function
// removes the filters. It returns an error if a node dropped no packet, because such a fault would
// prove nothing.
func (w *World) dropPackets(blockedSenders map[*node][]*node, match string) (end func() error, err error) {
	for n, from := range blockedSenders {
		var drop []string
		for _, m := range from {
			drop = append(drop, "ip saddr "+m.address.String()+match)
		}
		if err := n.site.Filter(drop...); err != nil {
			return nil, err
		}
	}
	return func() error {
		var errs []error
		for n := range blockedSenders {
			dropped, err := n.site.Dropped()
			if err == nil && dropped == 0 {
				err = fmt.Errorf("the packet filter on %s dropped no packets", n.id)
			}
			errs = append(errs, err, n.site.Filter())
		}
		return errors.Join(errs...)
	}, nil
}

// partitionLeader drops packets as blockedSenders specifies, measures the write gap and adds a
// link. It then heals the partition and waits until the cluster has recovered.
func (w *World) partitionLeader(ctx context.Context, blockedSenders map[*node][]*node) error {
	end, err := w.dropPackets(blockedSenders, "")
	if err != nil {
		return err
	}
	return errors.Join(w.measureWriteGap(ctx, time.Now()), w.workload.addLinkToNewMitigation(ctx), sleep.For(ctx, 2*time.Second), end(), w.waitForRecovery(ctx))
}

// isolateLeader drops the packets between the leader and the other nodes in both directions.
// Clients and routers can still reach the leader.
func isolateLeader(ctx context.Context, w *World) error {
	return w.injectOnLeader(ctx, "isolated", func(leader *node) error {
		deaf := map[*node][]*node{leader: w.otherNodes(leader)}
		for _, n := range w.otherNodes(leader) {
			deaf[n] = []*node{leader}
		}
		return w.partitionLeader(ctx, deaf)
	})
}

// dropPacketsFromLeader makes the followers drop the leader's packets. The leader still receives
// theirs.
func dropPacketsFromLeader(ctx context.Context, w *World) error {
	return w.injectOnLeader(ctx, "unheard", func(leader *node) error {
		deaf := make(map[*node][]*node)
		for _, n := range w.otherNodes(leader) {
			deaf[n] = []*node{leader}
		}
		return w.partitionLeader(ctx, deaf)
	})
}

// dropPacketsToLeader makes the leader drop the followers' packets. The followers still receive the
// leader's.
func dropPacketsToLeader(ctx context.Context, w *World) error {
	return w.injectOnLeader(ctx, "deaf", func(leader *node) error {
		return w.partitionLeader(ctx, map[*node][]*node{leader: w.otherNodes(leader)})
	})
}

// partitionLeaderFromOneFollower drops the packets between the leader and one follower. The third node can reach
// both.
func partitionLeaderFromOneFollower(ctx context.Context, w *World) error {
	defer w.markImpaired("bridge", allNodes)()
	leader, err := w.waitForLeader(ctx)
	if err != nil {
		return err
	}
	n := w.otherNodes(leader)[w.rng.IntN(len(w.nodes)-1)]
	end, err := w.dropPackets(map[*node][]*node{leader: {n}, n: {leader}}, "")
	if err != nil {
		return err
	}
	_, err = w.waitForWrite(ctx, time.Now())
	return errors.Join(err, w.workload.addLinkToNewMitigation(ctx), sleep.For(ctx, 2*time.Second), end(), w.waitForRecovery(ctx))
}

// currentTerm waits for a leader and returns its raft term.
func (w *World) currentTerm(ctx context.Context) (uint64, error) {
	leader, err := w.waitForLeader(ctx)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, recoveryTimeout, errors.New("the leader does not answer"))
	defer cancel()
	var term uint64
	err = routers.Until(ctx, pollInterval, func(ctx context.Context) error {
		s, err := leader.status(ctx)
		term = s.GetTerm()
		return err
	})
	return term, err
}

// dropTenPercentOfPackets randomly drops 10 % of the packets between the nodes for at least eight
// seconds, and checks that writes still succeed.
func dropTenPercentOfPackets(ctx context.Context, w *World) error {
	defer w.markImpaired("packet loss", allNodes)()
	deaf := make(map[*node][]*node)
	for _, n := range w.nodes {
		deaf[n] = w.otherNodes(n)
	}
	before, err := w.currentTerm(ctx)
	if err != nil {
		return err
	}
	end, err := w.dropPackets(deaf, " numgen random mod 100 < 10")
	if err != nil {
		return err
	}
	err = sleep.For(ctx, 8*time.Second)
	after, e := w.currentTerm(ctx)
	w.cfg.Log("  new raft terms during 8 s of packet loss: %d", after-before)
	_, writeErr := w.waitForWrite(ctx, time.Now())
	return errors.Join(err, e, writeErr, end())
}

// activeSession returns the ID of the in-process router's established BGP session with a node.
func (w *World) activeSession(n *node) (receiver.SessionID, error) {
	for _, s := range slices.Backward(w.recorder.Sessions()) {
		if s.RouterID == n.address && s.Down.IsZero() {
			return s.ID, nil
		}
	}
	return 0, fmt.Errorf("the recorder has no session with %s", n.id)
}

// resetSessions makes the in-process router end two BGP sessions in turn: the first node's with a
// NOTIFICATION, and the second node's without one.
func resetSessions(ctx context.Context, w *World) error {
	for i, n := range w.nodes[:2] {
		err := func() error {
			defer w.markImpaired("session reset "+n.id, n.address)()
			id, err := w.activeSession(n)
			if err != nil {
				return err
			}
			t := time.Now()
			if i == 0 {
				err = w.recorder.Reset(id, receiver.Notification{Code: 6, Subcode: 4})
			} else {
				err = w.recorder.DropConnection(id)
			}
			return errors.Join(err, w.waitForSessionDown(ctx, n.address, t), w.waitForRecovery(ctx))
		}()
		if err != nil {
			return err
		}
	}
	return nil
}

// sendMalformedUpdates sends malformed UPDATEs to two nodes at a time, rotating through the nodes.
// Even if both sessions fail, the third node must keep the rules in place, and the other two must
// announce them again.
func sendMalformedUpdates(ctx context.Context, w *World) error {
	bodies := malformedUpdates()
	for i := 0; i < len(bodies); i += 2 {
		err := func() error {
			for j, body := range bodies[i:min(i+2, len(bodies))] {
				n := w.nodes[(i+j)%len(w.nodes)]
				defer w.markImpaired("malformed updates "+n.id, n.address)()
				id, err := w.activeSession(n)
				if err == nil {
					err = w.recorder.Send(id, body)
				}
				if err != nil {
					return fmt.Errorf("update %d: %w", i+j, err)
				}
			}
			return errors.Join(sleep.For(ctx, 200*time.Millisecond), w.waitForRecovery(ctx))
		}()
		if err != nil {
			return fmt.Errorf("after update %d: %w", i, err)
		}
	}
	return nil
}

// malformedUpdates returns invalid bodies of UPDATE messages (RFC 4271 section 4.3).
func malformedUpdates() [][]byte {
	attributes := func(b ...byte) []byte { return append([]byte{0, 0, 0, byte(len(b))}, b...) }
	return [][]byte{
		{},
		{0, 9, 0, 0},              // withdrawn routes length too large
		{0, 0, 0, 9},              // path attribute length too large
		attributes(0x40, 1, 0),    // ORIGIN of length zero
		attributes(0x40, 1, 1, 7), // ORIGIN with an undefined value
		// AS_PATH of 200 ASNs in one octet.
		attributes(0x40, 1, 1, 0, 0x40, 2, 3, 2, 200, 1),
		// FlowSpec NLRI without a rule.
		attributes(0x90, 14, 0, 5, 0, 1, 133, 0, 0),
		// Rule longer than the message.
		attributes(0x90, 14, 0, 7, 0, 1, 133, 0, 0, 9, 1),
		// No destination and no attributes.
		attributes(0x90, 14, 0, 9, 0, 1, 133, 0, 0, 3, 3, 0x81, 17),
		// Component of an unknown type.
		attributes(0x90, 14, 0, 8, 0, 1, 133, 0, 0, 2, 77, 1),
		// Destination prefix of 99 bits.
		attributes(0x90, 14, 0, 9, 0, 1, 133, 0, 0, 3, 1, 99, 10),
		// Truncated eight-octet port.
		attributes(0x90, 14, 0, 9, 0, 1, 133, 0, 0, 3, 5, 0xb1, 1),
		attributes(0x90, 15, 0, 6, 0, 1, 133, 2, 1, 32), // truncated withdrawal
		// Extended community of three octets.
		attributes(0xc0, 16, 3, 0x80, 6, 0),
		attributes(0x40, 3, 4, 127, 0, 0, 1, 0x40, 3, 4, 127, 0, 0, 1), // duplicate attribute
	}
}
