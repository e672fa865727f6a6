package decide

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// TokenRoles returns the roles that a token may have. The other roles require a certificate: a
// member acts on behalf of all users, an admin creates tokens, and an approver must be
// distinguishable from the requester.
func TokenRoles() []string { return []string{"viewer", "operator", "detector", "customer"} }

// maxCallsPerSecond is the highest rate limit that a token may specify.
const maxCallsPerSecond = 100_000

// CreateTokenRequest creates an API token that is valid for Lifetime.
type CreateTokenRequest struct {
	// Token supplies the fields Name, Role, Customer, Source, Person, PerSecond and Hash.
	Token    policy.Token
	Lifetime time.Duration
}

// RevokeTokenRequest revokes the named token immediately.
type RevokeTokenRequest struct{ Name string }

func (*CreateTokenRequest) isRequest() {}
func (*RevokeTokenRequest) isRequest() {}

// checkTokenScope validates that the token's customer and detector fields suit its role.
func (vs *violations) checkTokenScope(s *policy.State, t *policy.Token) {
	switch _, known := s.Customer(t.Customer); {
	case t.Role != "customer" && t.Customer != "":
		vs.add("customer", "omit the customer, or set the role to customer", "a token of role %s cannot belong to a customer", inventory.Clip(t.Role))
	case t.Role == "customer" && !known:
		vs.add("customer", "name a customer of the inventory", "there is no customer %q", inventory.Clip(string(t.Customer)))
	case t.Role == "customer" && !inventory.IsName(string(t.Customer)):
		vs.add("customer", "give the customer an id of letters, digits, dots, dashes and underscores", "%q is not valid as part of an identity",
			inventory.Clip(string(t.Customer)))
	}
	switch {
	case t.Source == "":
	case t.Role != "detector":
		vs.add("source", "omit the source, or set the role to detector", "a token of role %s cannot send signals", inventory.Clip(t.Role))
	case !inventory.IsName(t.Source):
		vs.add("source", "name a detector", "%q is not a valid name", inventory.Clip(t.Source))
	}
}

func (r *CreateTokenRequest) validate(s *policy.State) []reason.Violation {
	var vs violations
	t := &r.Token
	if !inventory.IsName(t.Name) {
		vs.add("name", "use only letters, digits, dots, dashes and underscores", "%q is not a valid name", inventory.Clip(t.Name))
	}
	if !slices.Contains(TokenRoles(), t.Role) {
		vs.add("role", "write "+strings.Join(TokenRoles(), ", ")+"; members, admins and approvers need a certificate",
			"%q is not a valid role for a token", inventory.Clip(t.Role))
	}
	vs.checkTokenScope(s, t)
	if r.Lifetime < inventory.ShortestLife || r.Lifetime > policy.MaxTokenLifetime {
		vs.add("lifetime", fmt.Sprintf("write a lifetime from %s to %s", reason.Span(inventory.ShortestLife), reason.Span(policy.MaxTokenLifetime)), "a token cannot be valid for %s", r.Lifetime)
	}
	if t.Person != "" && !inventory.IsName(t.Person) {
		vs.add("person", "write the name as it appears in that person's certificate, without the role", "%q is not a valid name",
			inventory.Clip(t.Person))
	}
	if t.PerSecond < 0 || t.PerSecond > maxCallsPerSecond {
		vs.add("per_second", fmt.Sprintf("write 1 to %d calls per second, or omit the rate limit", maxCallsPerSecond),
			"%d is not a valid rate limit", t.PerSecond)
	}
	if t.Hash == [32]byte{} {
		vs.add("hash", "send the SHA-256 of the token, in hexadecimal digits", "the hash is missing")
	}
	return vs
}

func decideCreateToken(s *policy.State, r *CreateTokenRequest, e policy.Entry) Decision {
	if vs := r.validate(s); len(vs) > 0 {
		return refuseMalformed(vs)
	}
	t := r.Token
	if old, ok := s.Token(t.Name); ok {
		return refusef(reason.TokenExists,
			"token %s exists or existed recently: created by %s at %s, its name is reserved until %s; choose another name",
			t.Name, old.By, old.Created.UTC().Format(time.RFC3339), policy.ForgottenAt(&old).UTC().Format(time.RFC3339))
	}
	for old := range s.Tokens() {
		if old.Hash == t.Hash {
			return refusef(reason.TokenExists, "token %s already has this hash: generate a new token", old.Name)
		}
	}
	if s.TokenCount() >= policy.MaxTokens {
		return refusef(reason.TokenLimit, "%d tokens are stored, and the maximum is %d: an expired or revoked token is deleted after %s",
			s.TokenCount(), policy.MaxTokens, reason.Span(policy.TokenMemory))
	}
	t.By = e.By
	t.Reason = e.Reason
	t.Created = e.At
	t.Expires = e.At.Add(r.Lifetime)
	t.Revoked = time.Time{}
	t.RevokedBy = ""
	return Decision{
		Verdict: policy.Verdict{Kind: policy.Mitigated, Reason: reason.TokenMade.Textf("token %s is valid until %s, for %s",
			t.Name, t.Expires.UTC().Format(time.RFC3339), t.Principal())},
		Changes: []policy.Change{&policy.PutToken{Token: t}},
	}
}

func decideRevokeToken(s *policy.State, r *RevokeTokenRequest) Decision {
	t, ok := s.Token(r.Name)
	switch {
	case !ok:
		return refusef(reason.UnknownToken, "there is no token %q", inventory.Clip(r.Name))
	case !t.Revoked.IsZero():
		return observef(reason.NothingToDo, 0, "token %s was revoked by %s at %s", t.Name, t.RevokedBy, t.Revoked.UTC().Format(time.RFC3339))
	}
	return Decision{
		Verdict: policy.Verdict{Kind: policy.Ended, Reason: reason.TokenRevoked.Textf("token %s of %s is revoked: calls with it are refused from now on", t.Name, t.Principal())},
		Changes: []policy.Change{&policy.RevokeToken{Name: t.Name}},
	}
}

// isTokenHolder reports whether the named token was issued for the staff member p.
func isTokenHolder(s *policy.State, token string, p policy.Principal) bool {
	t, ok := s.Token(token)
	name, isPerson := staffName(p)
	return ok && isPerson && strings.EqualFold(t.Person, name)
}

// tokenCreator returns the principal that created the token with which p authenticated, or p itself
// if it uses no token. It returns false if the token is no longer known.
func tokenCreator(s *policy.State, p policy.Principal) (policy.Principal, bool) {
	name := p.Token()
	if name == "" {
		return p, true
	}
	t, ok := s.Token(name)
	if !ok {
		return "", false
	}
	return t.By, true
}
