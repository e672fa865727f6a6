package policy

import (
	"fmt"
	"iter"

	"github.com/tidegate/tidegate/policy/record"
)

// PutMember adds a member, or changes its addresses. State.Apply sets Since and By.
type PutMember struct{ Member record.Member }

// RemoveMember marks a member as removed. It has no effect if the member is unknown.
type RemoveMember struct{ Name string }

// MoveLeader records that a leadership transfer was requested. It affects only the audit chain. The
// field To names the next leader, and is empty if any member may take over.
type MoveLeader struct{ To string }

func (c *PutMember) applyTo(s *State, e Entry) error {
	if c.Member.Name == "" {
		return fmt.Errorf("cannot store a member without a name: %w", ErrBadChange)
	}
	m := c.Member
	m.Since, m.By = s.at, e.By
	s.members.Set([]byte(m.Name), &m)
	return nil
}

func (c *PutMember) restoreTo(b *restorer) error {
	if c.Member.Name == "" {
		return fmt.Errorf("member without a name: %w", ErrBadChange)
	}
	m := c.Member
	b.s.members.Set([]byte(m.Name), &m)
	return nil
}

func (c *RemoveMember) applyTo(s *State, e Entry) error {
	old, ok := s.members.Get([]byte(c.Name))
	if !ok || !old.Removed.IsZero() {
		return nil
	}
	m := *old
	m.Removed = s.at
	m.RemovedBy = e.By
	m.Why = e.Reason
	s.members.Set([]byte(m.Name), &m)
	s.pruneRemovedMembers()
	return nil
}

func (*MoveLeader) applyTo(*State, Entry) error { return nil }

func (c *PutMember) auditObject() string    { return "Member/" + c.Member.Name }
func (c *RemoveMember) auditObject() string { return "Member/" + c.Name }
func (c *MoveLeader) auditObject() string {
	if c.To == "" {
		return ""
	}
	return "Member/" + c.To
}

// Member returns the member with the given name, including a removed member that is still stored.
func (s *State) Member(name string) (record.Member, bool) {
	m, ok := s.members.Get([]byte(name))
	if !ok {
		return record.Member{}, false
	}
	return *m, true
}

// Members yields the current members in name order. It yields nothing if the membership has not
// been recorded in the State yet.
func (s *State) Members() iter.Seq[record.Member] {
	return func(yield func(record.Member) bool) {
		for m := range s.members.Values() {
			if m.Removed.IsZero() && !yield(*m) {
				return
			}
		}
	}
}

// Removed yields the removed members that are still stored, in name order.
func (s *State) Removed() iter.Seq[record.Member] {
	return func(yield func(record.Member) bool) {
		for m := range s.members.Values() {
			if !m.Removed.IsZero() && !yield(*m) {
				return
			}
		}
	}
}

// MemberCount returns the number of current members, or 0 if the membership has not been recorded
// in the State yet.
func (s *State) MemberCount() int {
	n := 0
	for range s.Members() {
		n++
	}
	return n
}

// pruneRemovedMembers drops the earliest removed member if more than MaxRemovedMembers are stored.
func (s *State) pruneRemovedMembers() {
	var first *record.Member
	n := 0
	for m := range s.members.Values() {
		if m.Removed.IsZero() {
			continue
		}
		n++
		if first == nil || m.Removed.Before(first.Removed) {
			first = m
		}
	}
	if n > record.MaxRemovedMembers {
		s.members.Remove([]byte(first.Name))
	}
}

// Moved reports whether m is the only member of the cluster and its addresses differ from the
// stored ones. With a single member, no other node needs to learn the new addresses.
func (s *State) Moved(m record.Member) bool {
	old, ok := s.Member(m.Name)
	if !ok || !old.Removed.IsZero() {
		return false
	}
	addressChanged := old.RaftAddress != m.RaftAddress || old.APIAddress != m.APIAddress
	return addressChanged && s.MemberCount() == 1
}
