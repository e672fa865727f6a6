package policy

import (
	"fmt"
	"strings"
	"time"
)

// Web UI sign-ins are kept in the memory of the node that created them. The raft log records only
// their revocations.

// Limits of web UI sign-ins.
const (
	MaxSignIn = 12 * time.Hour // maximum duration of a sign-in
	// SignInMemory is the minimum time for which a revocation is kept. It is longer than MaxSignIn
	// because clocks may be adjusted.
	SignInMemory = 2 * MaxSignIn
	// MaxRevocations limits the number of sign-in revocations within SignInMemory.
	MaxRevocations = 1000
)

// RevokeSignIns ends all earlier sign-ins of the user with the given name, in any role. State.Apply
// sets Index and At.
type RevokeSignIns struct {
	// Name is the user name in lower case. For a customer's user, it has the form CUSTOMER/NAME.
	Name  string    `level:"3"`
	Index Index     `level:"3"`
	At    time.Time `level:"3"`
}

func (*RevokeSignIns) isChange()             {}
func (*RevokeSignIns) isRecord()             {}
func (c *RevokeSignIns) auditObject() string { return "SignIns/" + c.Name }

// SignInsRevoked returns the log index at which the sign-ins of p were last revoked, or 0 if no
// revocation is stored. A sign-in that was created at an earlier index is invalid. Indexes are
// compared instead of times because clocks differ between nodes.
func (s *State) SignInsRevoked(p Principal) Index {
	_, name, _ := strings.Cut(p.Who(), "/")
	_, withoutCustomer, _ := strings.Cut(name, "/")
	var last Index
	for _, revoked := range []string{name, withoutCustomer} {
		// A revoked name without a customer part also matches the users of that name at all
		// customers.
		if r, ok := s.signInRevocations.Get([]byte(strings.ToLower(revoked))); ok {
			last = max(last, r.Index)
		}
	}
	return last
}

// RecentSignInRevocations returns the number of users whose sign-ins were revoked within
// SignInMemory before the given time.
func (s *State) RecentSignInRevocations(now time.Time) int {
	recent := 0
	for old := range s.signInRevocations.Values() {
		if now.Sub(old.At) <= SignInMemory {
			recent++
		}
	}
	return recent
}

func (s *State) putRevokedSignIns(r *RevokeSignIns) error {
	if r.Name == "" {
		return fmt.Errorf("cannot revoke sign-ins without a user name: %w", ErrBadChange)
	}
	s.signInRevocations.Set([]byte(r.Name), r)
	return nil
}

// revokeSignIns stores a revocation, and removes those that are too old to affect any remaining
// sign-in.
func (s *State) revokeSignIns(c *RevokeSignIns) error {
	if c == nil {
		return fmt.Errorf("cannot revoke sign-ins: %w", ErrBadChange)
	}
	var old []string
	for r := range s.signInRevocations.Values() {
		if s.at.Sub(r.At) > SignInMemory {
			old = append(old, r.Name)
		}
	}
	for _, name := range old {
		s.signInRevocations.Remove([]byte(name))
	}
	return s.putRevokedSignIns(&RevokeSignIns{Name: c.Name, Index: s.index, At: s.at})
}
