package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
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

// askInterval is the pause between two rounds of asking the other members.
const askInterval = 200 * time.Millisecond

// foundingPause leaves the other members time for two more rounds before the first election.
const foundingPause = 3 * askInterval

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
		first := raft.RequestPreVoteRequest{Term: bootstrapTerm, LastLogIndex: bootstrapIndex, LastLogTerm: bootstrapTerm}
		if c.allGrant(ctx, r, c.cfg.Members, first, "already has data") {
			return c.found(ctx, r)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(askInterval):
		}
	}
	return nil
}

// allGrant sends a pre-vote request to the other members, and reports whether all grant it before
// ctx ends. It records those that do not for the status, using the text denial for a negative answer.
func (c *Controller) allGrant(ctx context.Context, r *raftRuntime, members []Member, req raft.RequestPreVoteRequest, denial string) bool {
	req.RPCHeader = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(c.self.ID), Addr: []byte(c.self.RaftAddress)}
	answers := make(chan string, len(members)) // Raft's transport cannot be interrupted.
	for _, m := range members {
		go func() { answers <- c.objection(r, m, req, denial) }()
	}
	var obstacles []string
	for range members {
		select {
		case <-ctx.Done():
			return false
		case text := <-answers:
			if text != "" {
				obstacles = append(obstacles, text)
			}
		}
	}
	slices.Sort(obstacles)
	text := strings.Join(obstacles, ", ")
	if old := c.obstacles.Swap(&text); text != "" && (old == nil || *old != text) {
		c.log.Info("this node waits for the other members", "why", text)
	}
	return text == ""
}

// objection sends req to m, and describes the result unless m grants it.
func (c *Controller) objection(r *raftRuntime, m Member, req raft.RequestPreVoteRequest, denial string) string {
	if m.ID == c.self.ID {
		return ""
	}
	var resp raft.RequestPreVoteResponse
	switch err := r.network.RequestPreVote(raft.ServerID(m.ID), raft.ServerAddress(m.RaftAddress), &req, &resp); {
	case err != nil:
		return fmt.Sprintf("%s does not confirm (%v)", m.ID, err)
	case !resp.Granted:
		return m.ID + " " + denial
	}
	return ""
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

// isQuestion reports whether a command is a pre-vote request for the given term.
func isQuestion(command any, term uint64) bool {
	req, ok := command.(*raft.RequestPreVoteRequest)
	return ok && req.Term == term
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

// waitingReason explains what a node without data or with a restored State waits for.
// It returns "" on other nodes.
func (c *Controller) waitingReason(r *raftRuntime) string {
	const remedy = "a member is readmitted by a majority of the other nodes (if that is lost, see tidegate cluster recover), " +
		"and a new node needs tidegate cluster join"
	switch obstacles := c.obstacles.Load(); {
	case !c.mayCampaign() && obstacles != nil:
		return "restored, and waiting for all members to be restored and started: " + *obstacles +
			"; if one is lost for good, list the others in their config files, and restore them again with --members config"
	case !c.admission.pending.Load():
		return ""
	case r.raft.CurrentTerm() > 0:
		return "started without data, and copies the log until a majority of the other nodes has admitted it"
	case obstacles != nil:
		return "waiting to join the cluster, because " + *obstacles + ": a new cluster needs all listed nodes, " + remedy
	}
	return "waiting to join the cluster: " + remedy
}
