package controller

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// Members returns the members of the cluster from the State, or the configured members if the State
// has none yet.
func (c *Controller) Members() []Member {
	if members := membersOf(c.State()); members != nil {
		return members
	}
	return slices.Clone(c.cfg.Members)
}

// membersOf returns the current members in s, in the order of their names.
func membersOf(s *policy.State) []Member {
	var out []Member
	for m := range s.Members() {
		out = append(out, Member{ID: m.Name, RaftAddress: m.RaftAddress, APIAddress: m.APIAddress})
	}
	return out
}

// memberNamed returns the member with the given name. It also finds removed members, and configured
// members that are not in the State yet.
func (c *Controller) memberNamed(id string) (Member, bool) {
	if m, ok := c.State().Member(id); ok {
		return Member{ID: m.Name, RaftAddress: m.RaftAddress, APIAddress: m.APIAddress}, true
	}
	i := slices.IndexFunc(c.cfg.Members, func(m Member) bool { return m.ID == id })
	if i < 0 {
		return Member{}, false
	}
	return c.cfg.Members[i], true
}

// memberAt returns the member with the given raft address. It prefers the raft configuration, so
// that a removed member can still be reached to learn of its removal, even if its address has been
// reassigned.
func (c *Controller) memberAt(address string) (Member, bool) {
	if r := c.runtime.Load(); r != nil {
		for _, s := range r.raft.GetConfiguration().Configuration().Servers {
			if string(s.Address) == address {
				return Member{ID: string(s.ID), RaftAddress: address}, true
			}
		}
	}
	at := func(m Member) bool { return m.RaftAddress == address }
	all := c.Members()
	i := slices.IndexFunc(all, at)
	if i < 0 { // The member may be configured but not in the State yet.
		all = c.cfg.Members
		i = slices.IndexFunc(all, at)
		if i < 0 {
			return Member{}, false
		}
	}
	return all[i], true
}

// Belongs reports whether the holder of a member certificate with the given name is a current
// member. While the State has no members, it accepts any name.
func (c *Controller) Belongs(name string) bool { return isMember(c.State(), name) }

// Hears reports whether raft should accept traffic from the holder of a member certificate with the
// given name. It accepts any non-member while no leader is known, because this node's member list
// may then be outdated. It also accepts an unknown name that leads, or while this node is alone.
func (c *Controller) Hears(name string) bool {
	r := c.runtime.Load()
	if r == nil || c.admission.pending.Load() || c.Belongs(name) {
		return true
	}
	for _, s := range r.raft.GetConfiguration().Configuration().Servers {
		if string(s.ID) == name {
			return true // The member is being removed and may still be the leader.
		}
	}
	_, leader := r.raft.LeaderWithID()
	if _, wasMember := c.State().Member(name); !wasMember {
		// A node that lags may have yet to reach the entry that added the leader. A node that is
		// alone must notice that another cluster calls it; see rpcGuard.
		return leader == "" || string(leader) == name || c.isSoleFoundingMember(r)
	}
	return leader == ""
}

func isMember(s *policy.State, name string) bool {
	m, ok := s.Member(name)
	return ok && m.Removed.IsZero() || s.MemberCount() == 0
}

// membersToRecord returns the members that the leader must write to the State. If the State has
// none yet, these are the servers of the raft configuration, with their configured API addresses.
// Otherwise it returns the result of selfIfAddressChanged.
func (c *Controller) membersToRecord() []record.Member {
	r := c.runtime.Load()
	if r == nil {
		return nil
	}
	if c.State().MemberCount() > 0 {
		return c.selfIfAddressChanged()
	}
	var out []record.Member
	for _, s := range r.raft.GetConfiguration().Configuration().Servers {
		m, _ := c.memberNamed(string(s.ID))
		out = append(out, record.Member{Name: string(s.ID), RaftAddress: string(s.Address), APIAddress: m.APIAddress})
	}
	return out
}

// selfIfAddressChanged returns this node with its configured addresses if it is the only member and
// the State has different addresses for it. Otherwise it returns nil. A single node can thus change
// from an address that others cannot reach to one that lets a second node join.
func (c *Controller) selfIfAddressChanged() []record.Member {
	m := record.Member{Name: c.self.ID, RaftAddress: c.self.RaftAddress, APIAddress: c.self.APIAddress}
	if !c.State().Moved(m) {
		return nil
	}
	return []record.Member{m}
}

// removalMessage describes when, why and by whom this node was removed from the cluster. It returns
// "" if the node was not removed.
func (c *Controller) removalMessage() string {
	m, ok := c.State().Member(c.cfg.NodeID)
	if !ok || m.Removed.IsZero() {
		return ""
	}
	return fmt.Sprintf("removed from the cluster by %s at %s: %s", m.RemovedBy, m.Removed.UTC().Format(time.RFC3339), m.Why)
}

// fillMembershipStatus sets the fields Joining, Voter and Nonvoters of st from the raft
// configuration.
func (c *Controller) fillMembershipStatus(r *raft.Raft, st *Status) {
	servers := r.GetConfiguration().Configuration().Servers
	st.Joining, st.Voter = len(servers) == 0, false
	for _, s := range servers {
		switch {
		case s.Suffrage != raft.Voter:
			st.Nonvoters = append(st.Nonvoters, string(s.ID))
		case string(s.ID) == c.cfg.NodeID:
			st.Voter = true
		}
	}
}

// warnOnMemberMismatch logs a warning if the configured members differ from the stored raft
// configuration, and makes Status.Detail report the differences for as long as they last. The
// config file lists only the initial members. Once the cluster exists, the log defines the members
// and raft silently ignores the file.
func (c *Controller) warnOnMemberMismatch(r *raft.Raft) error {
	f := r.GetConfiguration()
	if err := f.Error(); err != nil {
		return fmt.Errorf("cannot read stored members: %w", err)
	}
	if diff := c.unexplainedMemberDifferences(f.Configuration().Servers); len(diff) > 0 {
		c.mismatch.Store(true)
		c.log.Warn("the configured members differ from the cluster's; using the stored members", "differences", diff)
	}
	return nil
}

// unexplainedMemberDifferences describes how the configured members differ from the servers of the
// raft configuration. It omits members that an operator added, removed or gave a new address.
func (c *Controller) unexplainedMemberDifferences(servers []raft.Server) []string {
	if c.selfIfAddressChanged() != nil {
		return nil
	}
	changedOnPurpose := func(name string) bool {
		m, ok := c.State().Member(name)
		if name == c.cfg.NodeID && (ok || len(c.cfg.Members) == 1) {
			return true // See membershipWarning and selfIfAddressChanged.
		}
		isListed := slices.ContainsFunc(c.cfg.Members, func(m Member) bool { return m.ID == name })
		if c.cfg.Join && !(ok && isListed) {
			return true // The node founds no cluster, so its list need not be complete.
		}
		return ok && (!m.Removed.IsZero() || !strings.HasPrefix(string(m.By), "member/"))
	}
	configured := slices.DeleteFunc(slices.Clone(c.cfg.Members), func(m Member) bool { return changedOnPurpose(m.ID) })
	stored := slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return changedOnPurpose(string(s.ID)) })
	return memberDifferences(configured, stored)
}

// memberDifferences describes how the configured members differ from the stored ones. It lists the
// configured members first, and then those that are only stored.
func memberDifferences(configured []Member, stored []raft.Server) (out []string) {
	rest := make(map[string]string, len(stored))
	for _, s := range stored {
		rest[string(s.ID)] = string(s.Address)
	}
	for _, m := range configured {
		switch addr, ok := rest[m.ID]; {
		case !ok:
			out = append(out, fmt.Sprintf("%q is configured but not stored", m.ID))
		case addr != m.RaftAddress:
			out = append(out, fmt.Sprintf("%q has raft address %q in the configuration, but %q is stored", m.ID, m.RaftAddress, addr))
		}
		delete(rest, m.ID)
	}
	for _, s := range stored {
		if _, left := rest[string(s.ID)]; left {
			out = append(out, fmt.Sprintf("%q at %q is stored but not configured", s.ID, s.Address))
		}
	}
	return out
}

// membershipWarning describes how the config file differs from the cluster's members. It returns ""
// if there is nothing to correct.
func (c *Controller) membershipWarning() string {
	stored, isStored := c.State().Member(c.self.ID)
	isRenumbered := isStored && stored.Removed.IsZero() && stored.RaftAddress != c.self.RaftAddress
	if isRenumbered && c.State().MemberCount() > 1 {
		return fmt.Sprintf("its config file has the raft address %s, but the other nodes connect to %s: to change the address, "+
			"run tidegate cluster join %s %s", c.self.RaftAddress, stored.RaftAddress, c.self.ID, c.self.APIAddress)
	}
	r := c.runtime.Load()
	if r == nil || !c.mismatch.Load() {
		return ""
	}
	diff := c.unexplainedMemberDifferences(r.raft.GetConfiguration().Configuration().Servers)
	if len(diff) == 0 {
		return ""
	}
	return "the configured members differ from those stored in the data directory, which take precedence: " + strings.Join(diff, "; ")
}
