package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A node without data founds a cluster only if every other listed member reports that it is empty.
// The question is a pre-vote request on behalf of a log that holds only the first entry. Raft grants
// it only if the receiver has no leader, has seen no election and has no further entry, and a
// pre-vote changes nothing on the receiver. A member that has just founded the same cluster thus
// still counts as empty.

// bootstrapIndex and bootstrapTerm identify the entry that a node writes when it founds a cluster.
// A log that ends there holds no decision yet. Real elections have higher terms.
const (
	bootstrapIndex = 1
	bootstrapTerm  = 1
)

// foundingInterval is the pause between two rounds of asking the listed members.
const foundingInterval = 200 * time.Millisecond

// foundingPause leaves the other members time for two more rounds before the first election.
const foundingPause = 3 * foundingInterval

// foundsAlone reports whether a node without data founds a cluster without asking anybody.
func (c Config) foundsAlone() bool { return !c.Join && len(c.Members) == 1 }

func (c *Controller) bootstrapConfiguration() raft.Configuration {
	return votersConfiguration(c.cfg.Members)
}

// votersConfiguration returns the raft configuration in which all the members vote.
func votersConfiguration(members []Member) raft.Configuration {
	var conf raft.Configuration
	for _, m := range members {
		conf.Servers = append(conf.Servers, raft.Server{
			Suffrage: raft.Voter, ID: raft.ServerID(m.ID), Address: raft.ServerAddress(m.RaftAddress),
		})
	}
	return conf
}

// foundWhenAllAreEmpty founds the cluster once all listed members are empty. It returns without
// doing so when a leader has made contact, or when ctx ends.
func (c *Controller) foundWhenAllAreEmpty(ctx context.Context, r *raftRuntime) error {
	for !c.cfg.Join && c.admission.pending.Load() && r.raft.CurrentTerm() == 0 {
		answered := make(chan []string, 1)
		go func() { answered <- c.foundingObstacles(r) }() // Raft's transport cannot be interrupted.
		select {
		case <-ctx.Done():
			return nil
		case obstacles := <-answered:
			if len(obstacles) == 0 {
				return c.found(ctx, r)
			}
			text := strings.Join(obstacles, ", ")
			if old := c.obstacles.Swap(&text); old == nil || *old != text {
				c.log.Info("this node has no data, and cannot found a cluster", "why", text)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(foundingInterval):
		}
	}
	return nil
}

// foundingObstacles asks the other listed members whether they are empty, and describes those that
// do not confirm it.
func (c *Controller) foundingObstacles(r *raftRuntime) []string {
	obstacles := make([]string, len(c.cfg.Members))
	var all sync.WaitGroup
	for i, m := range c.cfg.Members {
		if m.ID == c.self.ID {
			continue
		}
		all.Go(func() {
			req := raft.RequestPreVoteRequest{
				RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(c.self.ID), Addr: []byte(c.self.RaftAddress)},
				Term:      bootstrapTerm, LastLogIndex: bootstrapIndex, LastLogTerm: bootstrapTerm,
			}
			var resp raft.RequestPreVoteResponse
			if err := r.network.RequestPreVote(raft.ServerID(m.ID), raft.ServerAddress(m.RaftAddress), &req, &resp); err != nil {
				obstacles[i] = fmt.Sprintf("%s does not confirm that it is empty (%v)", m.ID, err)
			} else if !resp.Granted {
				obstacles[i] = m.ID + " already has data"
			}
		})
	}
	all.Wait()
	return slices.DeleteFunc(obstacles, func(s string) bool { return s == "" })
}

// found writes the first entry, and then lets this node campaign. It pauses in between, because a
// member that has not finished asking by the first election must wait for its admission.
func (c *Controller) found(ctx context.Context, r *raftRuntime) error {
	if err := c.writeFirstEntry(r); err != nil {
		return fmt.Errorf("cannot found the cluster: %w", err)
	}
	c.log.Info("all listed members are empty, so they found a new cluster")
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(foundingPause):
		return c.admission.allowElections(r)
	}
}

// writeFirstEntry admits this node, and writes the entry that lists the members. Every member does so
// with the same list, so all agree on it.
func (c *Controller) writeFirstEntry(r *raftRuntime) error {
	c.admission.mu.Lock()
	defer c.admission.mu.Unlock()
	// If the process ends between these two steps, the node is still empty and asks again.
	if err := c.admission.admit(); err != nil {
		return err
	}
	err := r.raft.BootstrapCluster(c.bootstrapConfiguration()).Error()
	if errors.Is(err, raft.ErrCantBootstrap) || errors.Is(err, raft.ErrRaftShutdown) {
		return nil // The others were faster, and their leader sends the entry.
	}
	return err
}

// isFoundingQuestion reports whether a command asks if this node is empty.
func isFoundingQuestion(command any) bool {
	req, ok := command.(*raft.RequestPreVoteRequest)
	return ok && req.Term == bootstrapTerm
}

// refusalToFound returns the reason why this node founds no cluster with the sender, even if it is
// empty. It returns nil if raft may answer.
func (c *Controller) refusalToFound(sender string) error {
	switch {
	case c.cfg.Join:
		return errors.New("it waits for an existing cluster")
	case !slices.ContainsFunc(c.cfg.Members, func(m Member) bool { return m.ID == sender }):
		return fmt.Errorf("its config file does not list %s", sender)
	}
	return nil
}

// waitingReason explains what a node that is not admitted waits for. It returns "" on other nodes.
func (c *Controller) waitingReason(r *raftRuntime) string {
	const remedy = "a member is readmitted by a majority of the other nodes (if that is lost, see tidegate cluster recover), " +
		"and a new node needs tidegate cluster join"
	switch obstacles := c.obstacles.Load(); {
	case !c.admission.pending.Load():
		return ""
	case r.raft.CurrentTerm() > 0:
		return "started without data, and copies the log until a majority of the other nodes has admitted it"
	case obstacles != nil:
		return "waiting to join the cluster, because " + *obstacles + ": a new cluster needs all listed nodes, " + remedy
	}
	return "waiting to join the cluster: " + remedy
}
