package controller

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// Each node restores the backup together with what its own old data shows, so the restored States
// may differ. Raft removes the difference. A node stores its State as a snapshot whose term grows
// with the index of its old data, and asks for votes only once every other member has confirmed
// that it has nothing newer. The leader then sends its snapshot to the others. Until a node has
// applied an entry of that leader, it knows no leader, and neither serves, announces nor audits.

// restoredFromKey is the key in raft's stable store that marks a restored State which no leader has
// confirmed yet. Its value is 1 plus the index of the old data, or 0 on other nodes.
const restoredFromKey = "RestoredFrom"

// restoreIndexGap is the number of log indexes that a restore skips. The restored log must continue
// above any index that a speaker has seen since the backup, or the speaker would treat new updates
// as stale. A route's MED encodes a log index in 32 bits, and the gap uses up 0.4 % of that range.
const restoreIndexGap = 1 << 24

// restoreQuestionTerm is the term of the pre-vote request that asks a member whether it has restored
// newer data. No election reaches it.
const restoreQuestionTerm = math.MaxUint64

// ErrMembersUnclear means that the operator must choose between the members in a backup and those in
// the config file.
var ErrMembersUnclear = errors.New("cannot tell which members the restored cluster has")

// MemberSource says where a restore takes the members from.
type MemberSource string

// The values of MemberSource. With the empty value, a restore takes the members from the backup,
// unless the config file moves the cluster to other machines.
const (
	MembersFromBackup MemberSource = "backup"
	MembersFromConfig MemberSource = "config"
)

// RestoreOptions holds the inputs of a restore other than the backup.
type RestoreOptions struct {
	Members MemberSource
	Old     OldData // zero if the node has none
	// Joined is true if the config file is that of a node that joins a cluster. Such a file need
	// not list the other members.
	Joined bool
}

// Restored describes the result of Controller.Restore.
type Restored struct {
	Members []Member
	Kept    Kept
}

// Empty reports whether the data directory contains no raft state yet.
func (c *Controller) Empty() (bool, error) {
	has, err := raft.HasExistingState(c.stores.Log, c.stores.Stable, c.stores.Snapshots)
	return !has, err
}

// Restore initialises the empty data directory of this node from a backup. The restored cluster
// elects a leader once all its members run.
func (c *Controller) Restore(b *Backup, opts RestoreOptions) (Restored, error) {
	if b.Cluster != c.cfg.Cluster {
		return Restored{}, fmt.Errorf("cannot restore the backup of cluster %q into %q: %w", b.Cluster, c.cfg.Cluster, ErrForeign)
	}
	if empty, err := c.Empty(); err != nil || !empty {
		return Restored{}, errors.Join(fmt.Errorf("cannot restore: %w", ErrNotEmpty), err)
	}
	members, err := c.restoredMembers(b.State, opts)
	if err != nil {
		return Restored{}, err
	}
	s, kept, err := restoredState(b, opts.Old, members, c.deps.Now())
	if err != nil {
		return Restored{}, fmt.Errorf("cannot restore: %w", err)
	}
	// The position makes the term unique, because raft takes snapshots with the same index and term
	// to be equal. The backup's index puts it above the terms of a node that was not restored.
	position := slices.IndexFunc(members, func(m Member) bool { return m.ID == c.self.ID })
	term := uint64(b.State.Index()+opts.Old.Index+1)*record.MaxMembers + uint64(len(members)-1-position)
	// The snapshot store needs a transport only to encode the members' addresses.
	_, t := raft.NewInmemTransport(raft.ServerAddress(c.self.RaftAddress))
	defer func() { _ = t.Close() }() // An in-memory transport holds no resources.
	sink, err := c.stores.Snapshots.Create(raft.SnapshotVersionMax, uint64(s.Index()), term, votersConfiguration(members), uint64(s.Index()), t)
	if err != nil {
		return Restored{}, fmt.Errorf("cannot create snapshot: %w", err)
	}
	if err := errors.Join(
		(&snapshot{state: s}).Persist(sink),
		c.stores.Stable.SetUint64([]byte("CurrentTerm"), term),
		c.stores.Stable.SetUint64([]byte(restoredFromKey), uint64(opts.Old.Index)+1),
		storeAdmitted(c.stores.Stable),
	); err != nil {
		return Restored{}, fmt.Errorf("cannot restore: %w", err)
	}
	return Restored{Members: members, Kept: kept}, nil
}

// restoredMembers returns the members of the restored cluster in the order of their names. They
// include this node.
func (c *Controller) restoredMembers(backup *policy.State, opts RestoreOptions) ([]Member, error) {
	configured := slices.SortedFunc(slices.Values(c.cfg.Members), func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
	saved := membersOf(backup)
	isSaved := func(m Member) bool {
		return slices.ContainsFunc(saved, func(o Member) bool { return o.ID == m.ID && o.RaftAddress == m.RaftAddress })
	}
	// The file of a founding node may still list members that were removed long ago.
	isNew := func(m Member) bool { return !isSaved(m) && !wasRemoved(backup, m.ID) }
	isSameSingleNode := len(saved) == 1 && len(configured) == 1 && saved[0].ID == c.self.ID
	unclear := func(why string) ([]Member, error) {
		return nil, fmt.Errorf("%w: %s; the backup lists %s, and the config file %s", ErrMembersUnclear, why, DescribeMembers(saved), DescribeMembers(configured))
	}
	members := saved
	switch {
	case opts.Members == MembersFromConfig && opts.Joined && len(configured) == 1:
		return unclear("the config file has join: true and lists only this node, which would then run alone " +
			"(list all members, or remove join: true)")
	case opts.Members == MembersFromConfig || len(saved) == 0 || isSameSingleNode:
		members = configured
	case opts.Members == MembersFromBackup && isSaved(c.self):
	case opts.Members == "" && isNew(c.self) && len(configured) > 1:
		members = configured
	case !isSaved(c.self):
		return unclear("the backup does not have this node at its address")
	case slices.ContainsFunc(configured, isNew):
		return unclear("the config file has other names or addresses")
	}
	old := opts.Old.since(backup)
	if opts.Members != "" || old == nil {
		return members, nil
	}
	for _, m := range members {
		if wasRemoved(old, m.ID) {
			return unclear(m.ID + " was removed after the backup")
		}
	}
	for _, later := range membersOf(old) {
		// Members that the restore leaves out could go on as a second cluster.
		if !slices.ContainsFunc(slices.Concat(saved, members), func(m Member) bool { return m.ID == later.ID }) {
			return unclear(later.ID + " joined after the backup")
		}
	}
	return members, nil
}

func wasRemoved(s *policy.State, name string) bool {
	m, ok := s.Member(name)
	return ok && !m.Removed.IsZero()
}

// DescribeMembers returns the names and raft addresses of the members.
func DescribeMembers(members []Member) string {
	return strings.Join(mapSlice(members, func(m Member) string {
		if m.RaftAddress == m.ID { // A standalone node has no address.
			return m.ID
		}
		return m.ID + " at " + m.RaftAddress
	}), ", ")
}

// Restoring reports whether the State comes from a restore that no leader has confirmed. It may then
// lack revocations that another node has kept.
func (c *Controller) Restoring() bool { return c.unconfirmed.Load() }

// ConfirmedState is like State, but returns the empty State after a restore, until a leader has
// confirmed or replaced the restored one.
func (c *Controller) ConfirmedState() *policy.State {
	if c.unconfirmed.Load() {
		return policy.NewState()
	}
	return c.State()
}

// confirmRestore records that this node has applied an entry, and so has the leader's State.
func (c *Controller) confirmRestore() {
	if !c.unconfirmed.Load() {
		return
	}
	if err := c.stores.Stable.SetUint64([]byte(restoredFromKey), 0); err != nil {
		c.log.Error("cannot record the end of the restore", "error", err)
	}
	c.unconfirmed.Store(false)
}

// mayCampaign reports whether this node may ask for votes. A node with a restored State may not
// until it has a leader's entries, or knows that no member has restored newer data.
func (c *Controller) mayCampaign() bool {
	if !c.unconfirmed.Load() || c.hasNewestRestore.Load() {
		return true
	}
	last, err := c.stores.Log.LastIndex()
	return err == nil && last > 0
}

// compareRestores asks the other members whether they have restored newer data, until this node may
// campaign or ctx ends.
func (c *Controller) compareRestores(ctx context.Context, r *raftRuntime) error {
	for !c.mayCampaign() {
		// A leader may have replaced the snapshot since the last round.
		snapshots, err := c.stores.Snapshots.List()
		if err != nil || len(snapshots) == 0 {
			return errors.Join(errors.New("cannot find the restored snapshot"), err)
		}
		own := raft.RequestPreVoteRequest{Term: restoreQuestionTerm, LastLogIndex: snapshots[0].Index, LastLogTerm: snapshots[0].Term}
		c.hasNewestRestore.Store(c.allGrant(ctx, r, c.Members(), own, "ranks first or is not restored"))
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(askInterval):
		}
	}
	return nil
}
