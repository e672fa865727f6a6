package policy

import (
	"fmt"
	"strings"
	"time"
)

// Sign-ins to the desk live in the memory of the node that made them. The log has only whose were revoked.

// Bounds of sign-ins.
const (
	MaxSignIn = 12 * time.Hour // how long somebody is signed in at most
	// SignInMemory is how long a revocation is remembered at least. It is longer than MaxSignIn, since clocks may be set.
	SignInMemory = 2 * MaxSignIn
	// MaxRevocations bounds the revocations that are remembered.
	MaxRevocations = 1000
)

// RevokeSignIns ends every sign-in that is older, of whoever has the name, in any role. State.Apply sets Index and At.
type RevokeSignIns struct {
	Name  string    `level:"3"` // in lower case; of somebody of a customer CUSTOMER/NAME
	Index Index     `level:"3"`
	At    time.Time `level:"3"`
}

func (*RevokeSignIns) isChange()             {}
func (*RevokeSignIns) isRecord()             {}
func (c *RevokeSignIns) auditObject() string { return "SignIns/" + c.Name }

// SignInsRevoked returns the index at which the sign-ins of p were revoked last; 0: they were not, as far as it matters. A sign-in
// that was made at an earlier index has ended. The index is compared and not the time, as clocks differ.
func (s *State) SignInsRevoked(p Principal) Index {
	_, name, _ := strings.Cut(p.Who(), "/")
	_, withoutCustomer, _ := strings.Cut(name, "/")
	var last Index
	for _, revoked := range []string{name, withoutCustomer} { // a bare name stands for customers' people too
		if r, ok := s.signIns.Get([]byte(strings.ToLower(revoked))); ok {
			last = max(last, r.Index)
		}
	}
	return last
}

// RecentSignInRevocations returns how many names were revoked within SignInMemory before now.
func (s *State) RecentSignInRevocations(now time.Time) int {
	recent := 0
	for old := range s.signIns.Values() {
		if now.Sub(old.At) <= SignInMemory {
			recent++
		}
	}
	return recent
}

func (s *State) putRevokedSignIns(r *RevokeSignIns) error {
	if r.Name == "" {
		return fmt.Errorf("cannot revoke the sign-ins of nobody: %w", ErrBadChange)
	}
	s.signIns.Set([]byte(r.Name), r)
	return nil
}

// revokeSignIns carries out a revocation, and forgets those that no sign-in is older than.
func (s *State) revokeSignIns(c *RevokeSignIns) error {
	if c == nil {
		return fmt.Errorf("cannot revoke sign-ins: %w", ErrBadChange)
	}
	var old []string
	for r := range s.signIns.Values() {
		if s.at.Sub(r.At) > SignInMemory {
			old = append(old, r.Name)
		}
	}
	for _, name := range old {
		s.signIns.Remove([]byte(name))
	}
	return s.putRevokedSignIns(&RevokeSignIns{Name: c.Name, Index: s.index, At: s.at})
}
