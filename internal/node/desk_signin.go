package node

import (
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
	SecretName string
}

// readOIDC reads and validates the oidc section. It returns nil if there is none.
func readOIDC(s *strict.Section, secrets map[string]string) *OIDC {
	sub, ok := s.Subsection("oidc")
	if !ok {
		return nil
	}
	o := &OIDC{SecretName: readSecretName(sub, "secret", secrets), Provider: signin.Provider{
		Issuer: sub.Text("issuer"), ClientID: sub.Text("client_id"), Name: sub.Text("name"), Groups: sub.Text("groups"), Roles: map[string]auth.Role{},
	}}
	if !isHTTPURL(o.Issuer) || !strings.HasPrefix(o.Issuer, "https://") {
		sub.AddProblem("issuer", "is not an HTTPS URL such as https://login.example.net/realms/ops")
	}
	if o.ClientID == "" {
		sub.AddProblem("client_id", "is missing; write the client ID that the provider assigned to this web UI")
	}
	for _, scope := range sub.Texts("scopes") {
		o.Scopes = append(o.Scopes, scope.Value)
	}
	if roles, ok := sub.Subsection("roles"); ok {
		for _, group := range roles.UnreadKeys() {
			role := auth.Role(roles.Text(group))
			if !slices.Contains([]auth.Role{auth.Viewer, auth.Operator, auth.Approver, auth.OperatorApprover, auth.Admin}, role) {
				roles.AddProblem(group, "%q is not one of viewer, operator, approver, operator+approver, admin; for customers, name a claim under customer", role)
			}
			o.Roles[group] = role
		}
	}
	o.Customer = sub.Text("customer")
	if customers, ok := sub.Subsection("customers"); ok {
		o.Customers = map[string]string{}
		for _, value := range customers.UnreadKeys() {
			o.Customers[value] = customers.Text(value)
			if err := auth.CheckName(o.Customers[value]); err != nil {
				customers.AddProblem(value, "is not a valid customer ID: %v", err)
			}
		}
		if len(o.Customers) == 0 {
			sub.AddProblem("customers", "is empty; map values of the claim to customer IDs, or leave it out if the values are the IDs")
		}
		if o.Customer == "" {
			sub.AddProblem("customer", "is missing; write the claim whose values are mapped under customers, e.g. customer: groups")
		}
	}
	if len(o.Roles) == 0 && o.Customer == "" {
		sub.AddProblem("roles", "is missing; map the provider's groups to roles, e.g. roles: {noc: operator}")
	}
	sub.RejectUnknownKeys()
	return o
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
