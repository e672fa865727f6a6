package admin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/ident"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// maxSerials limits the number of certificates that one request may revoke.
const maxSerials = 1000

// RevokeCertificatesRequest revokes certificates of one identity. The caller must validate the
// identity.
type RevokeCertificatesRequest struct {
	Identity record.Principal `level:"4"`
	Serials  []string         `level:"4"`
}

// IsRequest marks the type as a request.
func (*RevokeCertificatesRequest) IsRequest() {}

// DecideRevokeCertificates evaluates a RevokeCertificatesRequest.
func DecideRevokeCertificates(s *policy.State, r *RevokeCertificatesRequest, e policy.Entry) decision.Decision {
	var vs decision.Violations
	if n := len(r.Serials); n == 0 || n > maxSerials {
		vs.Add("serials", fmt.Sprintf("specify 1 to %d serial numbers", maxSerials), "there are %d serial numbers", n)
		return decision.RefuseMalformed(vs)
	}
	var d decision.Decision
	var added []string
	for _, text := range r.Serials {
		serial, ok := record.ParseSerial(text)
		if !ok {
			vs.Add("serials", "write the serial number in hexadecimal, as tidegate pki list shows it", "%q is not a serial number", inventory.Clip(text))
			return decision.RefuseMalformed(vs)
		}
		if !s.CertificateRevoked(r.Identity, serial) && !slices.Contains(added, serial) {
			added = append(added, serial)
			d.Changes = append(d.Changes, &policy.RevokeCertificate{Identity: r.Identity, Serial: serial, By: e.By, At: e.At})
		}
	}
	if len(added) == 0 {
		return decision.Decision{Verdict: record.Verdict{Kind: record.Merged, Reason: reason.Unchanged.Textf("these certificates of %s are already revoked", r.Identity)}}
	}
	d.Verdict = record.Verdict{Kind: record.Ended, Reason: reason.CertificateRevoked.Textf("revoked %s of %s (serial %s)",
		format.Plural(len(added), "certificate"), r.Identity, reason.List(added, strings.Clone))}
	return d
}

// RevokeSignInsRequest ends all web UI sessions of the user Name.
type RevokeSignInsRequest struct {
	Name string `level:"3"`
}

// IsRequest marks the type as a request.
func (*RevokeSignInsRequest) IsRequest() {}

// DecideRevokeSignIns evaluates a RevokeSignInsRequest.
func DecideRevokeSignIns(s *policy.State, r *RevokeSignInsRequest, e policy.Entry) decision.Decision {
	var vs decision.Violations
	customer, name, ofCustomer := strings.Cut(r.Name, "/")
	if !ofCustomer {
		name = r.Name
	}
	if !inventory.IsName(name) || ofCustomer && !inventory.IsName(customer) {
		vs.Add("name", "write the name without the role, or CUSTOMER/NAME for a customer's user", "%q is not a valid name",
			inventory.Clip(r.Name))
		return decision.RefuseMalformed(vs)
	}
	recent := s.RecentSignInRevocations(e.At)
	if recent >= record.MaxRevocations {
		return decision.Refusef(reason.SignInLimit,
			"%d users were signed out in the last %s, and the maximum is %d: restart the nodes one by one, which ends all sign-ins",
			recent, reason.Span(record.SignInMemory), record.MaxRevocations)
	}
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Ended, Reason: reason.SignInsRevoked.Textf("%s is signed out of the web UI on every node, and can sign in again", r.Name)},
		Changes: []policy.Change{&policy.RevokeSignIns{Name: strings.ToLower(r.Name)}},
	}
}

// TokenRoles returns the roles that a token may have. Members and admins require a certificate,
// because a member acts on behalf of all users, and an admin creates tokens. Only a person's token
// may approve, so there is no token for an approver alone.
func TokenRoles() []string {
	return []string{"viewer", "operator", ident.OperatorApprover, "detector", "customer"}
}

// maxCallsPerSecond is the highest rate limit that a token may specify.
const maxCallsPerSecond = 100_000

// CreateTokenRequest creates an API token that is valid for Lifetime.
type CreateTokenRequest struct {
	// Token supplies the fields Name, Role, Customer, Source, Person, PerSecond and Hash.
	Token    record.Token
	Lifetime time.Duration
}

// RevokeTokenRequest revokes the named token immediately.
type RevokeTokenRequest struct{ Name string }

// IsRequest marks the type as a request.
func (*CreateTokenRequest) IsRequest() {}

// IsRequest marks the type as a request.
func (*RevokeTokenRequest) IsRequest() {}

// checkTokenScope validates that the token's customer and detector fields suit its role.
func checkTokenScope(vs *decision.Violations, s *policy.State, t *record.Token) {
	switch _, known := s.Customer(t.Customer); {
	case t.Role != "customer" && t.Customer != "":
		vs.Add("customer", "omit the customer, or set the role to customer", "a token of role %s cannot belong to a customer", inventory.Clip(t.Role))
	case t.Role == "customer" && !known:
		vs.Add("customer", "name a customer of the inventory", "there is no customer %q", inventory.Clip(string(t.Customer)))
	case t.Role == "customer" && !inventory.IsName(string(t.Customer)):
		vs.Add("customer", "give the customer an id of letters, digits, dots, dashes and underscores", "%q is not valid as part of an identity",
			inventory.Clip(string(t.Customer)))
	}
	switch {
	case t.Source == "":
	case t.Role != "detector":
		vs.Add("source", "omit the source, or set the role to detector", "a token of role %s cannot send signals", inventory.Clip(t.Role))
	case !inventory.IsName(t.Source):
		vs.Add("source", "name a detector", "%q is not a valid name", inventory.Clip(t.Source))
	}
}

func (r *CreateTokenRequest) validate(s *policy.State) []reason.Violation {
	var vs decision.Violations
	t := &r.Token
	if !inventory.IsName(t.Name) {
		vs.Add("name", "use only letters, digits, dots, dashes and underscores", "%q is not a valid name", inventory.Clip(t.Name))
	}
	if !slices.Contains(TokenRoles(), t.Role) {
		vs.Add("role", "write "+strings.Join(TokenRoles(), ", ")+"; members, admins and approvers need a certificate",
			"%q is not a valid role for a token", inventory.Clip(t.Role))
	}
	checkTokenScope(&vs, s, t)
	if r.Lifetime < inventory.ShortestLife || r.Lifetime > record.MaxTokenLifetime {
		vs.Add("lifetime", fmt.Sprintf("write a lifetime from %s to %s", reason.Span(inventory.ShortestLife), reason.Span(record.MaxTokenLifetime)), "a token cannot be valid for %s", r.Lifetime)
	}
	if t.Person != "" && !inventory.IsName(t.Person) {
		vs.Add("person", "write the name as it appears in that person's certificate, without the role", "%q is not a valid name",
			inventory.Clip(t.Person))
	}
	if t.Role == ident.OperatorApprover && t.Person == "" {
		vs.Add("person", "name the token's user as in their certificate or account, so that they cannot approve their own requests",
			"a token that may approve must belong to a person")
	}
	if t.PerSecond < 0 || t.PerSecond > maxCallsPerSecond {
		vs.Add("per_second", fmt.Sprintf("write 1 to %d calls per second, or omit the rate limit", maxCallsPerSecond),
			"%d is not a valid rate limit", t.PerSecond)
	}
	if t.Hash == [32]byte{} {
		vs.Add("hash", "send the SHA-256 of the token, in hexadecimal digits", "the hash is missing")
	}
	return vs
}

// DecideCreateToken evaluates a CreateTokenRequest.
func DecideCreateToken(s *policy.State, r *CreateTokenRequest, e policy.Entry) decision.Decision {
	if vs := r.validate(s); len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	t := r.Token
	if old, ok := s.Token(t.Name); ok {
		return decision.Refusef(reason.TokenExists,
			"token %s exists or existed recently: created by %s at %s, its name is reserved until %s; choose another name",
			t.Name, old.By, old.Created.UTC().Format(time.RFC3339), record.ForgottenAt(&old).UTC().Format(time.RFC3339))
	}
	for old := range s.Tokens() {
		if old.Hash == t.Hash {
			return decision.Refusef(reason.TokenExists, "token %s already has this hash: generate a new token", old.Name)
		}
	}
	if s.TokenCount() >= record.MaxTokens {
		return decision.Refusef(reason.TokenLimit, "%d tokens are stored, and the maximum is %d: an expired or revoked token is deleted after %s",
			s.TokenCount(), record.MaxTokens, reason.Span(record.TokenMemory))
	}
	t.By = e.By
	t.Reason = e.Reason
	t.Created = e.At
	t.Expires = e.At.Add(r.Lifetime)
	t.Revoked = time.Time{}
	t.RevokedBy = ""
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Mitigated, Reason: reason.TokenMade.Textf("token %s is valid until %s, for %s",
			t.Name, t.Expires.UTC().Format(time.RFC3339), t.Principal())},
		Changes: []policy.Change{&policy.PutToken{Token: t}},
	}
}

// DecideRevokeToken evaluates a RevokeTokenRequest.
func DecideRevokeToken(s *policy.State, r *RevokeTokenRequest) decision.Decision {
	t, ok := s.Token(r.Name)
	switch {
	case !ok:
		return decision.Refusef(reason.UnknownToken, "there is no token %q", inventory.Clip(r.Name))
	case !t.Revoked.IsZero():
		return decision.Observef(reason.NothingToDo, 0, "token %s was revoked by %s at %s", t.Name, t.RevokedBy, t.Revoked.UTC().Format(time.RFC3339))
	}
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Ended, Reason: reason.TokenRevoked.Textf("token %s of %s is revoked: calls with it are refused from now on", t.Name, t.Principal())},
		Changes: []policy.Change{&policy.RevokeToken{Name: t.Name}},
	}
}

// TokenCreator returns the principal that created the token with which p authenticated, or p itself
// if it uses no token. It returns false if the token is no longer known.
func TokenCreator(s *policy.State, p record.Principal) (record.Principal, bool) {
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
