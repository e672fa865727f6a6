package policy

import (
	"fmt"
	"iter"
	"time"
)

// Bounds of membership.
const (
	// MaxMembers bounds the members: each more makes a decision slower, and beyond five none makes the cluster safer.
	MaxMembers = 9
	// removedKept is how many removed members are remembered; those removed first are forgotten first.
	removedKept = 64
)

// Member is a node of the cluster, or one that was. The State says who belongs to the cluster; the leader makes raft follow.
type Member struct {
	Name        string // as in its certificate
	RaftAddress string // host:port, as the others reach it
	APIAddress  string // the same, for gRPC
	Since       time.Time
	By          Principal // who had it join
	Removed     time.Time // zero: it is a member
	RemovedBy   Principal
	Why         string // it was removed
}

// PutMember adds a member, or changes its addresses. State.Apply sets Since and By.
type PutMember struct{ Member Member }

// RemoveMember ends a membership; one that is not known is no error.
type RemoveMember struct{ Name string }

// MoveLeader records that somebody had the leader give way. It changes nothing else.
type MoveLeader struct{ To string } // empty: to whom did not matter

func (*PutMember) isChange()    {}
func (*PutMember) isRecord()    {}
func (*RemoveMember) isChange() {}
func (*MoveLeader) isChange()   {}

func (c *PutMember) auditObject() string    { return "Member/" + c.Member.Name }
func (c *RemoveMember) auditObject() string { return "Member/" + c.Name }
func (c *MoveLeader) auditObject() string {
	if c.To == "" {
		return ""
	}
	return "Member/" + c.To
}

// Voter is a member that votes, as the leader sees it.
type Voter struct {
	Name    string
	Answers bool
	Leads   bool
}

// Member returns a member by name, also one that was removed and is remembered.
func (s *State) Member(name string) (Member, bool) {
	m, ok := s.members.Get([]byte(name))
	if !ok {
		return Member{}, false
	}
	return *m, true
}

// Members yields the members, by name. There are none in a State that does not say who they are.
func (s *State) Members() iter.Seq[Member] {
	return func(yield func(Member) bool) {
		for m := range s.members.Values() {
			if m.Removed.IsZero() && !yield(*m) {
				return
			}
		}
	}
}

// Removed yields those that were members and are remembered, by name.
func (s *State) Removed() iter.Seq[Member] {
	return func(yield func(Member) bool) {
		for m := range s.members.Values() {
			if !m.Removed.IsZero() && !yield(*m) {
				return
			}
		}
	}
}

// MemberCount returns how many members there are; 0: the State does not say.
func (s *State) MemberCount() int {
	n := 0
	for range s.Members() {
		n++
	}
	return n
}

// changeMember carries out a change of who belongs to the cluster, or of what it understands.
func (s *State) changeMember(c Change, e Entry) error {
	switch c := c.(type) {
	case *PutLevel:
		return s.putLevel(c)
	case *PutMember:
		if c == nil || c.Member.Name == "" {
			return fmt.Errorf("cannot put member without a name: %w", ErrBadChange)
		}
		m := c.Member
		m.Since, m.By = s.at, e.By
		s.members.Set([]byte(m.Name), &m)
		return nil
	case *RemoveMember:
		if c == nil {
			return fmt.Errorf("cannot remove member: %w", ErrBadChange)
		}
		old, ok := s.members.Get([]byte(c.Name))
		if !ok || !old.Removed.IsZero() {
			return nil
		}
		m := *old
		m.Removed = s.at
		m.RemovedBy = e.By
		m.Why = e.Reason
		s.members.Set([]byte(m.Name), &m)
		s.forgetRemoved()
		return nil
	case *MoveLeader:
		return nil
	}
	return s.changeToken(c, e)
}

// forgetRemoved forgets the member that was removed first when there are too many.
func (s *State) forgetRemoved() {
	var first *Member
	n := 0
	for m := range s.members.Values() {
		if m.Removed.IsZero() {
			continue
		}
		if n++; first == nil || m.Removed.Before(first.Removed) {
			first = m
		}
	}
	if n > removedKept {
		s.members.Remove([]byte(first.Name))
	}
}

// Moved reports whether m is the only member and has other addresses now than the State has. Nobody else has to learn of them.
func (s *State) Moved(m Member) bool {
	old, ok := s.Member(m.Name)
	if !ok || !old.Removed.IsZero() {
		return false
	}
	addressChanged := old.RaftAddress != m.RaftAddress || old.APIAddress != m.APIAddress
	return addressChanged && s.MemberCount() == 1
}
