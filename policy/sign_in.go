package policy

import (
	"fmt"
	"strings"
	"time"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// Sign-ins to the desk live in the memory of the node that made them. The log has only whose were revoked.

// Bounds of sign-ins.
const (
	MaxSignIn = 12 * time.Hour // how long somebody is signed in at most
	// signInMemory is how long a revocation is remembered at least. It is longer than MaxSignIn, since clocks may be set.
	signInMemory = 2 * MaxSignIn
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

// RevokeSignInsRequest ends all sign-ins of a name.
type RevokeSignInsRequest struct {
	Name string `level:"3"`
}

func (*RevokeSignInsRequest) isRequest() {}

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
		if s.at.Sub(r.At) > signInMemory {
			old = append(old, r.Name)
		}
	}
	for _, name := range old {
		s.signIns.Remove([]byte(name))
	}
	return s.putRevokedSignIns(&RevokeSignIns{Name: c.Name, Index: s.index, At: s.at})
}

func decideRevokeSignIns(s *State, r *RevokeSignInsRequest, e Entry) Decision {
	var vs violations
	customer, name, ofCustomer := strings.Cut(r.Name, "/")
	if !ofCustomer {
		name = r.Name
	}
	if !inventory.IsName(name) || ofCustomer && !inventory.IsName(customer) {
		vs.add("name", "write the name without role, or CUSTOMER/NAME for somebody of a customer", "%q is not a name", inventory.Clip(r.Name))
		return malformed(vs)
	}
	recent := 0
	for old := range s.signIns.Values() {
		if e.At.Sub(old.At) <= signInMemory {
			recent++
		}
	}
	if recent >= MaxRevocations {
		return refusef(reason.SignInLimit, "%d names were revoked in the last %s, at most %d can be: restart the nodes one by one, which ends their sign-ins",
			recent, reason.Span(signInMemory), MaxRevocations)
	}
	return Decision{
		Verdict: Verdict{Kind: Ended, Reason: reason.SignInsRevoked.Textf("%s is signed out of the web UI on every node, and can sign in again", r.Name)},
		Changes: []Change{&RevokeSignIns{Name: strings.ToLower(r.Name)}},
	}
}
