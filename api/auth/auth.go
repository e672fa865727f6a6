// Package auth authenticates callers and authorizes their RPCs. It defines identities, the table of
// the roles that may call each RPC, the rules for trusting forwarded calls, and the TLS
// configurations that verify certificates. Package api/auth/pki issues the certificates.
//
// A certificate states its Identity in a single subject alternative name URI of the form
// tidegate://CLUSTER/ROLE/NAME, or tidegate://CLUSTER/customer/CUSTOMER/NAME for a customer. The
// common name, DNS names and IP addresses do not affect the identity. A caller may present a bearer
// token instead of a certificate.
//
// The interceptors in package api use an Authenticator to turn each call into a Caller and check it
// against Table, which denies any method that it does not list. Package node uses Keys to reload
// its TLS files, and clients use ClientFrom. The REST gateway, the web UI and the webhooks reach
// the gRPC server in-process through Inside.
package auth

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/ident"
)

// Scheme is the URI scheme of an identity in a certificate.
const Scheme = "tidegate"

// MaxName is the maximum length in bytes of a cluster name or a principal name.
const MaxName = 64

// Role is the kind of a caller. It determines which RPCs the caller may use.
type Role string

// These are the roles that a caller can have.
const (
	Member Role = "member" // a node of the cluster
	// Admin manages the inventory and the cluster, and has all rights of an operator.
	Admin    Role = "admin"
	Operator Role = "operator" // starts and ends mitigations
	Viewer   Role = "viewer"   // has read-only access
	Detector Role = "detector" // reports signals
	// Approver has read access, and approves or rejects the requests of other users.
	Approver Role = "approver"
	// Customer can view and control only its own resources.
	Customer Role = "customer"
	// Router reports how a router handled the rules that it received.
	Router Role = "router"
	// OperatorApprover has the rights of both Operator and Approver.
	OperatorApprover Role = ident.OperatorApprover
)

// AllRoles returns the roles, in a fixed order.
func AllRoles() []Role {
	return []Role{Member, Admin, Operator, Viewer, Detector, Approver, Customer, Router, OperatorApprover}
}

// Valid reports whether r is one of AllRoles.
func (r Role) Valid() bool { return slices.Contains(AllRoles(), r) }

// IsPerson reports whether r is a role for human users, who can use the web UI.
func (r Role) IsPerson() bool {
	return slices.Contains([]Role{Admin, Operator, Viewer, Approver, OperatorApprover, Customer}, r)
}

// Identity identifies a principal within one cluster.
type Identity struct {
	Role Role
	// Name is the principal's name. For the role Customer it has the form CUSTOMER/NAME.
	Name string
	// Token is the name of the bearer token that authenticated the principal. It is empty if no
	// token was used.
	Token string
	// Account is the OpenID Connect account that authenticated the principal, if any. It stays the
	// same when the user's name changes.
	Account string
}

// CustomerID returns the customer to which the identity belongs. It is empty unless the role is
// Customer.
func (i Identity) CustomerID() ident.CustomerID {
	id, _ := i.Principal().Scope()
	return id
}

// Principal returns the identity as an ident.Principal, which has the same format as String.
func (i Identity) Principal() ident.Principal { return ident.Principal(i.String()) }

// String formats the identity as "role/name". It appends ";token=TOKEN" for a bearer token, or
// ";account=ACCOUNT" for an OpenID Connect account.
func (i Identity) String() string {
	s := string(i.Role) + "/" + i.Name
	switch {
	case i.Token != "":
		s += ";" + tokenParam + "=" + i.Token
	case i.Account != "":
		s += ";" + accountParam + "=" + i.Account
	}
	return s
}

// These parameter names appear in the string form of an identity that was not authenticated by a
// certificate.
const (
	tokenParam   = "token"
	accountParam = "account"
)

// URI returns the URI that represents the identity in a certificate of the given cluster.
func (i Identity) URI(cluster string) *url.URL {
	return &url.URL{Scheme: Scheme, Host: cluster, Path: "/" + i.String()}
}

// ErrIdentity is wrapped by the errors that report a certificate, token or string without a valid
// identity.
var ErrIdentity = errors.New("no usable identity")

// ParseIdentity parses the format of Identity.String, such as "role/name" or
// "customer/CUSTOMER/name". Forwarded calls carry this format in their metadata.
func ParseIdentity(s string) (Identity, error) {
	principal, proof, proven := strings.Cut(s, ";")
	kind, by, _ := strings.Cut(proof, "=")
	role, name, ok := strings.Cut(principal, "/")
	if !ok {
		return Identity{}, fmt.Errorf("cannot read identity %q: %w: want role/name", spelling.Short(s), ErrIdentity)
	}
	id := Identity{Role: Role(role), Name: name}
	switch {
	case !proven:
	case kind == tokenParam:
		id.Token = by
	case kind == accountParam:
		id.Account = by
	default:
		return Identity{}, fmt.Errorf("cannot read identity %q: %w: %q is neither %s nor %s", spelling.Short(s), ErrIdentity, spelling.Short(kind), tokenParam, accountParam)
	}
	if err := CheckName(by); proven && err != nil {
		return Identity{}, fmt.Errorf("cannot read identity %q: %w: %s: %w", spelling.Short(s), ErrIdentity, kind, err)
	}
	if !id.Role.Valid() {
		return Identity{}, fmt.Errorf("cannot read identity %q: %w: %q is not a role (%s)", spelling.Short(s), ErrIdentity, spelling.Short(role), roleNamesText())
	}
	if id.Role == Customer {
		var customer string
		if customer, name, ok = strings.Cut(name, "/"); !ok {
			return Identity{}, fmt.Errorf("cannot read identity %q: %w: want customer/CUSTOMER/NAME", spelling.Short(s), ErrIdentity)
		}
		if err := CheckName(customer); err != nil {
			return Identity{}, fmt.Errorf("cannot read identity %q: %w: %w", spelling.Short(s), ErrIdentity, err)
		}
	}
	if err := CheckName(name); err != nil {
		return Identity{}, fmt.Errorf("cannot read identity %q: %w: %w", spelling.Short(s), ErrIdentity, err)
	}
	return id, nil
}

// CheckName returns an error unless s is a valid cluster name or principal name. A valid name has 1
// to MaxName letters, digits, dots, hyphens and underscores, and starts with a letter or a digit.
// It therefore needs no escaping in a URI, a log line, a file name or a metric.
func CheckName(s string) error {
	if s == "" {
		return errors.New("the name is empty")
	}
	if len(s) > MaxName {
		return fmt.Errorf("the name has %d characters; the maximum is %d", len(s), MaxName)
	}
	for i, c := range []byte(s) {
		letter := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
		alnum := letter || c >= '0' && c <= '9'
		if !alnum && (i == 0 || !strings.ContainsRune(".-_", rune(c))) {
			return fmt.Errorf("invalid character %q at position %d of the name; use letters, digits and, "+
				"except at the start, . - _", c, i+1)
		}
	}
	return nil
}

// FromCertificate returns the identity in cert, which must contain exactly one tidegate URI and
// belong to the given cluster. It does not verify the certificate, so the TLS handshake must
// already have done that.
func FromCertificate(cert *x509.Certificate, cluster string) (Identity, error) {
	id, in, err := certificateIdentity(cert)
	if err != nil {
		return Identity{}, err
	}
	if in != cluster {
		return Identity{}, fmt.Errorf("cannot use certificate: %w: it belongs to cluster %q, but this cluster is %q", ErrIdentity,
			spelling.Short(in), cluster)
	}
	return id, nil
}

// certificateIdentity returns the identity and the cluster name from the tidegate URI in cert.
func certificateIdentity(cert *x509.Certificate) (Identity, string, error) {
	if cert == nil {
		return Identity{}, "", fmt.Errorf("cannot use certificate: %w: no certificate was presented", ErrIdentity)
	}
	var found *url.URL
	for _, u := range cert.URIs {
		if !strings.EqualFold(u.Scheme, Scheme) {
			continue
		}
		if found != nil {
			return Identity{}, "", fmt.Errorf("cannot use certificate: %w: it has more than one %s:// URI", ErrIdentity, Scheme)
		}
		found = u
	}
	if found == nil {
		return Identity{}, "", fmt.Errorf("cannot use certificate: %w: it has no %s://CLUSTER/ROLE/NAME URI", ErrIdentity, Scheme)
	}
	id, err := ParseIdentity(strings.TrimPrefix(found.Path, "/"))
	if err != nil {
		return Identity{}, "", fmt.Errorf("cannot use certificate: %w", err)
	}
	// Accept only the canonical URI. A variant with an escape or a differently spelled scheme would
	// be a second way to write the same identity, and a port, user or query would go unchecked.
	if id.Token != "" || id.Account != "" {
		return Identity{}, "", fmt.Errorf("cannot use certificate: %w: its URI contains a token name or an account ID", ErrIdentity)
	}
	if err := CheckName(found.Host); err != nil || found.String() != id.URI(found.Host).String() || found.Scheme != Scheme {
		return Identity{}, "", fmt.Errorf("cannot use certificate: %w: URI %q is not of the form %s://CLUSTER/ROLE/NAME", ErrIdentity, spelling.Short(found.String()), Scheme)
	}
	return id, found.Host, nil
}

// Caller describes the originator of a call: its effective identity and, for a forwarded call, the
// node that forwarded it.
type Caller struct {
	Identity
	// Via is the name of the member that forwarded the call. It is empty for a direct call.
	Via string
	// PerSecond is the rate limit of the caller's token, in calls per second. If it is 0, the
	// role's limit applies.
	PerSecond int
}

type callerKey struct{}

// WithCaller returns a context that carries c.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerFrom returns the Caller that the interceptors stored in ctx, and reports whether there is
// one.
func CallerFrom(ctx context.Context) (Caller, bool) {
	c, ok := ctx.Value(callerKey{}).(Caller)
	return c, ok
}

func roleNamesText() string {
	var names []string
	for _, r := range AllRoles() {
		names = append(names, string(r))
	}
	return strings.Join(names, ", ")
}
