package node

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/webui/signin"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// OIDC configures the OpenID Connect provider of the web UI.
type OIDC struct {
	signin.Provider
	// SecretName is the key of the client secret in Config.Secrets. It is empty if the client needs
	// no secret.
	SecretName string `yaml:"secret" parse:"secret"`
}

// CheckSection implements strict.Checker.
func (o *OIDC) CheckSection(s *strict.Section) {
	if !isHTTPURL(o.Issuer) || !strings.HasPrefix(o.Issuer, "https://") {
		s.AddProblem("issuer", "is not an HTTPS URL such as https://login.example.net/realms/ops")
	}
	if o.Customers != nil && len(o.Customers) == 0 {
		s.AddProblem("customers", "is empty; map values of the claim to customer IDs, or leave it out if the values are the IDs")
	}
	if o.Customers != nil && o.Customer == "" {
		s.AddProblem("customer", "is missing; write the claim whose values are mapped under customers, e.g. customer: groups")
	}
	if len(o.Roles) == 0 && o.Customer == "" {
		s.AddProblem("roles", "is missing; map the provider's groups to roles, e.g. roles: {noc: operator}")
	}
}

func parseStaffRole(text string) (any, error) {
	role := auth.Role(text)
	if !slices.Contains([]auth.Role{auth.Viewer, auth.Operator, auth.Approver, auth.OperatorApprover, auth.Admin}, role) {
		return role, fmt.Errorf("%q is not one of viewer, operator, approver, operator+approver, admin; for customers, name a claim under customer", role)
	}
	return role, nil
}

func parseCustomerID(text string) (any, error) {
	if err := auth.CheckName(text); err != nil {
		return text, fmt.Errorf("is not a valid customer ID: %w", err)
	}
	return text, nil
}

// oidcProvider returns the OpenID Connect provider with its client secret filled in, or nil if none
// is configured.
func (n *Node) oidcProvider() *signin.Provider {
	if n.cfg.Desk.OIDC == nil {
		return nil
	}
	p := n.cfg.Desk.OIDC.Provider
	p.Secret, _ = n.secret(n.cfg.Desk.OIDC.SecretName)
	return &p
}

// isWildcardAddress reports whether the host of a listen address is empty or unspecified, such as
// 0.0.0.0.
func isWildcardAddress(listen string) bool {
	host, _, err := net.SplitHostPort(listen)
	if err != nil {
		return false
	}
	a, parseErr := netip.ParseAddr(host)
	return host == "" || parseErr == nil && a.IsUnspecified()
}

// deskURL returns the URL at which browsers reach the web UI.
func (w *wiring) deskURL() string {
	own := w.n.cfg.Desk
	host, _, err := net.SplitHostPort(own.Listen)
	_, port, bad := net.SplitHostPort(addressOf(w.deskListener)) // The configured port may be 0.
	if own.URL != "" || err != nil || bad != nil {
		return own.URL
	}
	return "https://" + net.JoinHostPort(host, port)
}
