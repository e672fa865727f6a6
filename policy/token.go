package policy

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/policy/ident"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/table"
)

// Token is a bearer token, of which the State has the hash.
type Token = ident.Token

// TokenRoles are the roles that a token may have. A member shows a certificate, since it speaks for everybody; so do an
// admin, who makes tokens, and an approver, who must be somebody else than who asked.
func TokenRoles() []string { return []string{"viewer", "operator", "detector", "customer"} }

// Bounds of tokens.
const (
	MaxTokens        = 1000                 // remembered ones, good or not
	MaxTokenLifetime = 366 * 24 * time.Hour // from when it is made
	TokenMemory      = 30 * 24 * time.Hour  // how long a token is remembered that is not good any more
)

// maxCalls bounds what may be written as calls per second.
const maxCalls = 100_000

// forgottenAt is when the token is forgotten.
func forgottenAt(t *Token) time.Time {
	if !t.Revoked.IsZero() && t.Revoked.Before(t.Expires) {
		return t.Revoked.Add(TokenMemory)
	}
	return t.Expires.Add(TokenMemory)
}

// PutToken adds a token. State.Apply sets Created and By.
type PutToken struct{ Token Token }

// RevokeToken ends a token; one that is not known is no error.
type RevokeToken struct{ Name string }

func (*PutToken) isChange()             {}
func (*PutToken) isRecord()             {}
func (*RevokeToken) isChange()          {}
func (c *PutToken) auditObject() string { return "Token/" + c.Token.Name }

func (c *RevokeToken) auditObject() string { return "Token/" + c.Name }

// CreateTokenRequest makes a token that is good for Lifetime.
type CreateTokenRequest struct {
	Token    Token // Name, Role, Customer, Source, PerSecond and Hash
	Lifetime time.Duration
}

// RevokeTokenRequest ends a token at once.
type RevokeTokenRequest struct{ Name string }

func (*CreateTokenRequest) isRequest() {}
func (*RevokeTokenRequest) isRequest() {}

// Token returns a token by name, good or not.
func (s *State) Token(name string) (Token, bool) {
	t, ok := s.tokens.Get([]byte(name))
	if !ok {
		return Token{}, false
	}
	return *t, true
}

// Tokens yields the tokens that are remembered, by name.
func (s *State) Tokens() iter.Seq[Token] {
	return func(yield func(Token) bool) {
		for t := range s.tokens.Values() {
			if !yield(*t) {
				return
			}
		}
	}
}

// TokenCount returns how many tokens are remembered.
func (s *State) TokenCount() int { return s.tokens.N }

func tokenEndKey(t *Token) []byte { return append(table.AppendTime(nil, forgottenAt(t)), t.Name...) }

func (s *State) putToken(t *Token) error {
	if t.Name == "" || t.Hash == [32]byte{} {
		return fmt.Errorf("cannot put token without a name and a hash: %w", ErrBadChange)
	}
	if old, ok := s.tokens.Get([]byte(t.Name)); ok {
		s.tokensByEnd.Remove(tokenEndKey(old))
	}
	s.tokens.Set([]byte(t.Name), t)
	s.tokensByEnd.Set(tokenEndKey(t), t)
	return nil
}

// changeToken carries out a change of tokens.
func (s *State) changeToken(c Change, e Entry) error {
	switch c := c.(type) {
	case *PutToken:
		if c == nil {
			return fmt.Errorf("cannot put token: %w", ErrBadChange)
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
	return fmt.Errorf("cannot carry out change of type %T: %w", c, ErrUnknownChange)
}

func (s *State) pruneTokens() {
	for s.tokensByEnd.N > 0 {
		k, t, _ := s.tokensByEnd.Min()
		if s.at.Before(forgottenAt(t)) {
			return
		}
		s.tokensByEnd.Remove(k)
		s.tokens.Remove([]byte(t.Name))
	}
}

// tokenOf checks whom a token stands for: a customer, or a detector.
func (vs *violations) tokenOf(s *State, t *Token) {
	switch _, known := s.Customer(t.Customer); {
	case t.Role != "customer" && t.Customer != "":
		vs.add("customer", "leave it out, or write role customer", "a token of role %s belongs to no customer", inventory.Clip(t.Role))
	case t.Role == "customer" && !known:
		vs.add("customer", "name a customer of the inventory", "there is no customer %q", inventory.Clip(string(t.Customer)))
	case t.Role == "customer" && !inventory.IsName(string(t.Customer)):
		vs.add("customer", "give the customer an id of letters, digits, . - and _", "%q cannot stand in an identity", inventory.Clip(string(t.Customer)))
	}
	switch {
	case t.Source == "":
	case t.Role != "detector":
		vs.add("source", "leave it out, or write role detector", "a token of role %s reports nothing", inventory.Clip(t.Role))
	case !inventory.IsName(t.Source):
		vs.add("source", "name a detector", "%q is not a name", inventory.Clip(t.Source))
	}
}

func (r *CreateTokenRequest) validate(s *State) []reason.Violation {
	var vs violations
	t := &r.Token
	if !inventory.IsName(t.Name) {
		vs.add("name", "write letters, digits, . - and _", "%q is not a name", inventory.Clip(t.Name))
	}
	if !slices.Contains(TokenRoles(), t.Role) {
		vs.add("role", "write "+strings.Join(TokenRoles(), ", ")+"; members, admins and approvers show a certificate", "a token has no role %q", inventory.Clip(t.Role))
	}
	vs.tokenOf(s, t)
	if r.Lifetime < inventory.ShortestLife || r.Lifetime > MaxTokenLifetime {
		vs.add("lifetime", fmt.Sprintf("write %s to %s", reason.Span(inventory.ShortestLife), reason.Span(MaxTokenLifetime)), "a token cannot be valid for %s", r.Lifetime)
	}
	if t.Person != "" && !inventory.IsName(t.Person) {
		vs.add("person", "write the name as it stands in that person's certificate, without the role", "%q is not a name", inventory.Clip(t.Person))
	}
	if t.PerSecond < 0 || t.PerSecond > maxCalls {
		vs.add("per_second", fmt.Sprintf("write 1 to %d calls a second, or leave it out", maxCalls), "%d is no bound", t.PerSecond)
	}
	if t.Hash == [32]byte{} {
		vs.add("hash", "send the SHA-256 of the token, in hexadecimal digits", "it is missing")
	}
	return vs
}

func decideCreateToken(s *State, r *CreateTokenRequest, e Entry) Decision {
	if vs := r.validate(s); len(vs) > 0 {
		return malformed(vs)
	}
	t := r.Token
	if old, ok := s.tokens.Get([]byte(t.Name)); ok {
		return refusef(reason.TokenExists, "token %s exists, or did until lately: made by %s at %s, remembered until %s; choose another name",
			t.Name, old.By, old.Created.UTC().Format(time.RFC3339), forgottenAt(old).UTC().Format(time.RFC3339))
	}
	for old := range s.tokens.Values() {
		if old.Hash == t.Hash {
			return refusef(reason.TokenExists, "token %s has this hash: make a new token", old.Name)
		}
	}
	if s.tokens.N >= MaxTokens {
		return refusef(reason.TokenLimit, "%d tokens are remembered, at most %d are: one that expired or was revoked is forgotten after %s",
			s.tokens.N, MaxTokens, reason.Span(TokenMemory))
	}
	t.By, t.Reason, t.Created, t.Expires, t.Revoked, t.RevokedBy = e.By, e.Reason, e.At, e.At.Add(r.Lifetime), time.Time{}, ""
	return Decision{
		Verdict: Verdict{Kind: Mitigated, Reason: reason.TokenMade.Textf("token %s is valid until %s, for %s",
			t.Name, t.Expires.UTC().Format(time.RFC3339), t.Principal())},
		Changes: []Change{&PutToken{t}},
	}
}

func decideRevokeToken(s *State, r *RevokeTokenRequest) Decision {
	t, ok := s.tokens.Get([]byte(r.Name))
	switch {
	case !ok:
		return refusef(reason.UnknownToken, "there is no token %q", inventory.Clip(r.Name))
	case !t.Revoked.IsZero():
		return observe(reason.NothingToDo, 0, "token %s was revoked by %s at %s", t.Name, t.RevokedBy, t.Revoked.UTC().Format(time.RFC3339))
	}
	return Decision{
		Verdict: Verdict{Kind: Ended, Reason: reason.TokenRevoked.Textf("token %s of %s is revoked: calls with it are refused from now on", t.Name, t.Principal())},
		Changes: []Change{&RevokeToken{t.Name}},
	}
}

// uses reports whether a token was made for the person p.
func (s *State) uses(token string, p Principal) bool {
	t, ok := s.tokens.Get([]byte(token))
	name, isPerson := personOf(p)
	return ok && isPerson && strings.EqualFold(t.Person, name)
}

// behind returns who answers for p: who made the token by which it is known, else itself. It is false if the token is not
// known any more.
func (s *State) behind(p Principal) (Principal, bool) {
	name := p.Token()
	if name == "" {
		return p, true
	}
	t, ok := s.tokens.Get([]byte(name))
	if !ok {
		return "", false
	}
	return t.By, true
}
