// Package ident defines the identities of API callers: Principal, CustomerID and the bearer Token.
// It imports no other tidegate package, so that api/auth and api/client can use these types without
// linking the policy engine.
package ident

import (
	"strings"
	"time"
)

// CustomerID is the stable identifier of a customer.
type CustomerID string

// Principal identifies an authenticated caller, as ROLE/NAME (such as "operator/alice") or, for a
// customer, as customer/CUSTOMER/NAME. A suffix names the token or the account if the caller did
// not use a certificate.
type Principal string

// CustomerPrefix is the prefix of every principal that acts for a customer.
const CustomerPrefix = "customer/"

// OperatorApprover is the role of a principal that is both an operator and an approver.
const OperatorApprover = "operator+approver"

// These markers introduce the suffix of a principal that authenticated without a certificate. They
// are followed by the name of the bearer token or by the OpenID Connect account.
const (
	tokenMarker   = ";token="
	accountMarker = ";account="
)

// Token returns the name of the bearer token with which p authenticated, or an empty string if p
// used none.
func (p Principal) Token() string {
	_, name, _ := strings.Cut(string(p), tokenMarker)
	return name
}

// Account returns the OpenID Connect account with which p authenticated, or an empty string if p
// used none.
func (p Principal) Account() string {
	_, account, _ := strings.Cut(string(p), accountMarker)
	return account
}

// Who returns p without its token or account suffix, for short messages.
func (p Principal) Who() string {
	who, _, _ := strings.Cut(string(p), ";")
	return who
}

// IsStaff reports whether p has a role in which the operator's staff change or approve something:
// operator, approver, both of these, or admin.
func (p Principal) IsStaff() bool {
	role, _, _ := strings.Cut(string(p), "/")
	return role == "operator" || role == "approver" || role == OperatorApprover || role == "admin"
}

// Scope returns the customer that p acts for, and reports whether p is a customer principal. Such a
// principal may read and change only that customer's resources. For a malformed customer principal,
// id is empty and matches no customer.
func (p Principal) Scope() (id CustomerID, scoped bool) {
	rest, scoped := strings.CutPrefix(string(p), CustomerPrefix)
	if !scoped {
		return "", false
	}
	name, _, ok := strings.Cut(rest, "/")
	if !ok {
		return "", true
	}
	return CustomerID(name), true
}

// Token is the record of a bearer token, which authenticates a client that cannot use a
// certificate. The replicated state stores the token's hash, and never the token itself.
type Token struct {
	Name     string
	Role     string     // one of decide.TokenRoles
	Customer CustomerID // set if Role is customer
	// Source is the detector name under which a token with the role detector reports. If it is
	// empty, Name is used.
	Source string
	// PerSecond limits the token's calls per second on each node. If it is 0, the role's limit
	// applies.
	PerSecond int
	Hash      [32]byte // SHA-256 of the token
	By        Principal
	Reason    string
	Created   time.Time
	Expires   time.Time
	Revoked   time.Time // zero unless revoked
	RevokedBy Principal
	// Person is the name of the token's user, if that is not its creator. Neither the user nor the
	// creator may approve a request that was made with the token.
	Person string `level:"3"`
}

// Principal returns the identity of a caller that authenticates with the token.
func (t *Token) Principal() Principal {
	who := t.Name
	switch {
	case t.Customer != "":
		who = string(t.Customer) + "/" + t.Name
	case t.Source != "":
		who = t.Source
	}
	return Principal(t.Role + "/" + who + tokenMarker + t.Name)
}

// Good reports whether the token is neither revoked nor expired at the time now.
func (t *Token) Good(now time.Time) bool { return t.Revoked.IsZero() && now.Before(t.Expires) }
