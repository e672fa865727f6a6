package policy

import (
	"fmt"
	"iter"
	"time"

	"github.com/tidegate/tidegate/policy/ident"
	"github.com/tidegate/tidegate/policy/table"
)

// Token describes a bearer token. The State stores only the token's hash.
type Token = ident.Token

// Limits of bearer tokens.
const (
	MaxTokens        = 1000                 // stored tokens, valid or not
	MaxTokenLifetime = 366 * 24 * time.Hour // counted from creation
	TokenMemory      = 30 * 24 * time.Hour  // retention after expiry or revocation
)

// ForgottenAt returns the time at which t is removed from the State: TokenMemory after its expiry
// or revocation, whichever comes first.
func ForgottenAt(t *Token) time.Time {
	if !t.Revoked.IsZero() && t.Revoked.Before(t.Expires) {
		return t.Revoked.Add(TokenMemory)
	}
	return t.Expires.Add(TokenMemory)
}

// PutToken adds a token. State.Apply sets Created and By.
type PutToken struct{ Token Token }

// RevokeToken revokes a token. It has no effect if the token is unknown.
type RevokeToken struct{ Name string }

func (*PutToken) isChange()             {}
func (*PutToken) isRecord()             {}
func (*RevokeToken) isChange()          {}
func (c *PutToken) auditObject() string { return "Token/" + c.Token.Name }

func (c *RevokeToken) auditObject() string { return "Token/" + c.Name }

// Token returns the token with the given name, even if it has expired or was revoked.
func (s *State) Token(name string) (Token, bool) {
	t, ok := s.tokens.Get([]byte(name))
	if !ok {
		return Token{}, false
	}
	return *t, true
}

// Tokens yields the stored tokens, including expired and revoked ones, in name order.
func (s *State) Tokens() iter.Seq[Token] {
	return func(yield func(Token) bool) {
		for t := range s.tokens.Values() {
			if !yield(*t) {
				return
			}
		}
	}
}

// TokenCount returns the number of stored tokens, including expired and revoked ones.
func (s *State) TokenCount() int { return s.tokens.N }

func tokenEndKey(t *Token) []byte { return append(table.AppendTime(nil, ForgottenAt(t)), t.Name...) }

func (s *State) putToken(t *Token) error {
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

// applyTokenChange applies a PutToken or a RevokeToken. It returns ErrUnknownChange for other
// changes.
func (s *State) applyTokenChange(c Change, e Entry) error {
	switch c := c.(type) {
	case *PutToken:
		if c == nil {
			return fmt.Errorf("cannot store token: %w", ErrBadChange)
		}
		t := c.Token
		t.Created, t.By = s.at, e.By
		return s.putToken(&t)
	case *RevokeToken:
		if c == nil {
			return fmt.Errorf("cannot revoke token: %w", ErrBadChange)
		}
		old, ok := s.tokens.Get([]byte(c.Name))
		if !ok || !old.Revoked.IsZero() {
			return nil
		}
		t := *old
		t.Revoked, t.RevokedBy = s.at, e.By
		return s.putToken(&t)
	}
	return fmt.Errorf("cannot apply change of type %T: %w", c, ErrUnknownChange)
}

func (s *State) pruneTokens() {
	for s.tokensByEnd.N > 0 {
		k, t, _ := s.tokensByEnd.Min()
		if s.at.Before(ForgottenAt(t)) {
			return
		}
		s.tokensByEnd.Remove(k)
		s.tokens.Remove([]byte(t.Name))
	}
}
