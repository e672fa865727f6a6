package policy

import (
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// RevokeCertificate adds a certificate to the revocation list, permanently. The identity is part of
// the key, because two certificate authorities may use the same serial number.
type RevokeCertificate struct {
	Identity record.Principal `level:"4"`
	Serial   string           `level:"4"` // see ParseSerial
	By       record.Principal `level:"4"`
	At       time.Time        `level:"4"`
}

func (c *RevokeCertificate) applyTo(s *State, _ Entry) error {
	if c.Identity == "" || c.Serial == "" {
		return fmt.Errorf("cannot revoke a certificate without identity and serial number: %w", ErrBadChange)
	}
	s.revokedCertificates.Set(certificateKey(c.Identity, c.Serial), c)
	return nil
}

func (c *RevokeCertificate) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

func (c *RevokeCertificate) auditObject() string {
	return "Certificate/" + string(c.Identity) + "/" + c.Serial
}

func certificateKey(identity record.Principal, serial string) []byte {
	return []byte(string(identity) + " " + serial)
}

// CertificateRevoked reports whether a certificate is on the revocation list.
func (s *State) CertificateRevoked(identity record.Principal, serial string) bool {
	_, ok := s.revokedCertificates.Get(certificateKey(identity, serial))
	return ok
}

// RevokedCertificates yields the revocation list, by identity.
func (s *State) RevokedCertificates() iter.Seq[*RevokeCertificate] {
	return s.revokedCertificates.Values()
}

// RevokedCertificateCount returns the length of the revocation list, which only grows.
func (s *State) RevokedCertificateCount() int { return s.revokedCertificates.N }

// RevokeSignIns ends all earlier sign-ins of the user with the given name, in any role. State.Apply
// sets Index and At.
type RevokeSignIns struct {
	// Name is the user name in lower case. For a customer's user, it has the form CUSTOMER/NAME.
	Name  string       `level:"3"`
	Index record.Index `level:"3"`
	At    time.Time    `level:"3"`
}

// applyTo stores a revocation, and removes those that are too old to affect any remaining
// sign-in.
func (c *RevokeSignIns) applyTo(s *State, _ Entry) error {
	var old []string
	for r := range s.signInRevocations.Values() {
		if s.at.Sub(r.At) > record.SignInMemory {
			old = append(old, r.Name)
		}
	}
	for _, name := range old {
		s.signInRevocations.Remove([]byte(name))
	}
	return s.putRevokedSignIns(&RevokeSignIns{Name: c.Name, Index: s.index, At: s.at})
}

func (c *RevokeSignIns) restoreTo(b *restorer) error {
	return b.s.putRevokedSignIns(c)
}

func (c *RevokeSignIns) auditObject() string { return "SignIns/" + c.Name }

// SignInsRevoked returns the log index at which the sign-ins of p were last revoked, or 0 if no
// revocation is stored. A sign-in that was created at an earlier index is invalid. Indexes are
// compared instead of times because clocks differ between nodes.
func (s *State) SignInsRevoked(p record.Principal) record.Index {
	_, name, _ := strings.Cut(p.Who(), "/")
	_, withoutCustomer, _ := strings.Cut(name, "/")
	var last record.Index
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
		if now.Sub(old.At) <= record.SignInMemory {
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

// PutToken adds a token. State.Apply sets Created and By.
type PutToken struct{ Token record.Token }

// RevokeToken revokes a token. It has no effect if the token is unknown.
type RevokeToken struct{ Name string }

func (c *PutToken) applyTo(s *State, e Entry) error {
	t := c.Token
	t.Created, t.By = s.at, e.By
	return s.putToken(&t)
}

func (c *PutToken) restoreTo(b *restorer) error {
	t := c.Token
	return b.s.putToken(&t)
}

func (c *RevokeToken) applyTo(s *State, e Entry) error {
	old, ok := s.tokens.Get([]byte(c.Name))
	if !ok || !old.Revoked.IsZero() {
		return nil
	}
	t := *old
	t.Revoked, t.RevokedBy = s.at, e.By
	return s.putToken(&t)
}

func (c *PutToken) auditObject() string { return "Token/" + c.Token.Name }

func (c *RevokeToken) auditObject() string { return "Token/" + c.Name }

// Token returns the token with the given name, even if it has expired or was revoked.
func (s *State) Token(name string) (record.Token, bool) {
	t, ok := s.tokens.Get([]byte(name))
	if !ok {
		return record.Token{}, false
	}
	return *t, true
}

// Tokens yields the stored tokens, including expired and revoked ones, in name order.
func (s *State) Tokens() iter.Seq[record.Token] {
	return func(yield func(record.Token) bool) {
		for t := range s.tokens.Values() {
			if !yield(*t) {
				return
			}
		}
	}
}

// TokenCount returns the number of stored tokens, including expired and revoked ones.
func (s *State) TokenCount() int { return s.tokens.N }

func tokenEndKey(t *record.Token) []byte {
	return append(table.AppendTime(nil, record.ForgottenAt(t)), t.Name...)
}

func (s *State) putToken(t *record.Token) error {
	if t.Name == "" || t.Hash == [32]byte{} {
		return fmt.Errorf("cannot store a token without a name and a hash: %w", ErrBadChange)
	}
	if old, ok := s.tokens.Get([]byte(t.Name)); ok {
		s.tokensByEnd.Remove(tokenEndKey(old))
	}
	s.tokens.Set([]byte(t.Name), t)
	s.tokensByEnd.Set(tokenEndKey(t), t)
	return nil
}

func (s *State) pruneTokens() {
	for s.tokensByEnd.N > 0 {
		k, t, _ := s.tokensByEnd.Min()
		if s.at.Before(record.ForgottenAt(t)) {
			return
		}
		s.tokensByEnd.Remove(k)
		s.tokens.Remove([]byte(t.Name))
	}
}
