// Package ident names who calls: principals, customers and bearer tokens. It imports nothing of ours, so that api/auth and
// api/client can use these types without linking the policy engine.
package ident

import (
	"strings"
	"time"
)

// CustomerID is the stable name of a customer.
type CustomerID string

// Principal is who asks: the name from the certificate, in the form role/name, e.g. "operator/alice", or of a customer
// customer/CUSTOMER/NAME.
type Principal string

// CustomerPrefix is how the principal of a customer begins.
const CustomerPrefix = "customer/"

// What follows in a principal says by what it is known, if that is no certificate: the name of a token, or the account at the
// provider of OpenID Connect.
const (
	byToken   = ";token="
	byAccount = ";account="
)

// Token returns the name of the token by which p is known; empty for a certificate.
func (p Principal) Token() string {
	_, name, _ := strings.Cut(string(p), byToken)
	return name
}

// Account returns the account at the provider by which p is known; empty for others.
func (p Principal) Account() string {
	_, account, _ := strings.Cut(string(p), byAccount)
	return account
}

// Who returns p as role/name, without what it is known by: for sentences that people read in a hurry.
func (p Principal) Who() string {
	who, _, _ := strings.Cut(string(p), ";")
	return who
}

// Scope returns the customer that p speaks for, and whether it speaks for one at all: then nothing but what is that
// customer's own may be shown to it or done for it. The id is empty if p names none, and no customer has that.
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

// Token is a bearer token: what stands in place of a certificate for those who cannot hold one. The State has its hash, and
// never the token.
type Token struct {
	Name     string
	Role     string     // one of policy.TokenRoles
	Customer CustomerID // whose, of role customer
	Source   string     // the detector that it reports as, of role detector; empty: its name
	// PerSecond bounds its calls on each node; 0: what its role has.
	PerSecond int
	Hash      [32]byte // SHA-256 of the token
	By        Principal
	Reason    string
	Created   time.Time
	Expires   time.Time
	Revoked   time.Time // zero: it is not
	RevokedBy Principal
	// Person is the name of whoever uses it, if that is not who made it: neither approves what was asked with it.
	Person string `level:"3"`
}

// Principal is who calls with the token.
func (t *Token) Principal() Principal {
	who := t.Name
	switch {
	case t.Customer != "":
		who = string(t.Customer) + "/" + t.Name
	case t.Source != "":
		who = t.Source
	}
	return Principal(t.Role + "/" + who + byToken + t.Name)
}

// Good reports whether the token may be used at now.
func (t *Token) Good(now time.Time) bool { return t.Revoked.IsZero() && now.Before(t.Expires) }
