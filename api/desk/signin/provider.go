package signin

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
	"golang.org/x/text/unicode/norm"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// Provider is a provider of OpenID Connect.
type Provider struct {
	Issuer           string // its address
	ClientID, Secret string
	Scopes           []string // besides openid
	Name, Groups     string   // claims
	Roles            map[string]auth.Role
	// Customer is the claim that says which customer an account without a role belongs to; empty: customers do not sign in here.
	Customer string
	// Customers maps values of that claim to customer IDs; empty: the values are the IDs.
	Customers map[string]string
}

// The claims that most providers have.
const (
	DefaultName   = "preferred_username"
	DefaultGroups = "groups"
)

// patience is how long the provider may take for an answer.
const patience = 5 * time.Second

// provider talks to a Provider.
type provider struct {
	cfg      Provider
	callback string
	client   *http.Client
	found    atomic.Pointer[oidc.Provider] // nil: what it is like has to be asked, for the first time or after a failure
}

func newProvider(cfg Provider, callback string) *provider {
	cfg.Name, cfg.Groups = cmp.Or(cfg.Name, DefaultName), cmp.Or(cfg.Groups, DefaultGroups)
	scopes := []string{oidc.ScopeOpenID}
	if cfg.Name == "email" {
		scopes = append(scopes, "email")
	}
	if cfg.Name == DefaultName || len(cfg.Scopes) == 0 { // OpenID Connect Core, section 5.4
		scopes = append(scopes, "profile")
	}
	for _, scope := range cfg.Scopes {
		if !slices.Contains(scopes, scope) {
			scopes = append(scopes, scope)
		}
	}
	cfg.Scopes = scopes
	return &provider{cfg: cfg, callback: callback, client: &http.Client{Timeout: patience}}
}

// flow is one sign-in on its way to the provider and back. The browser keeps it in a cookie.
type flow struct{ state, nonce, verifier, next string }

// oauth returns what is needed to talk to the provider, which is asked what it is like if that is not known.
func (p *provider) oauth(ctx context.Context) (*oauth2.Config, *oidc.Provider, error) {
	found := p.found.Load()
	if found == nil {
		var err error
		if found, err = oidc.NewProvider(oidc.ClientContext(ctx, p.client), p.cfg.Issuer); err != nil {
			return nil, nil, fmt.Errorf("cannot read the provider's discovery document: %w", err)
		}
		p.found.Store(found)
	}
	return &oauth2.Config{
		ClientID: p.cfg.ClientID, ClientSecret: p.cfg.Secret, Endpoint: found.Endpoint(), RedirectURL: p.callback,
		Scopes: p.cfg.Scopes,
	}, found, nil
}

// begin returns the address at the provider where somebody signs in.
func (p *provider) begin(ctx context.Context, f flow) (string, error) {
	cfg, _, err := p.oauth(ctx)
	if err != nil {
		return "", err
	}
	return cfg.AuthCodeURL(f.state, oidc.Nonce(f.nonce), oauth2.S256ChallengeOption(f.verifier)), nil
}

// errClaim is an answer of the provider that does not say who somebody is.
var errClaim = errors.New("the provider does not say who this is")

// finish returns whom the provider means by a code, without a role, and the claims.
func (p *provider) finish(ctx context.Context, f flow, code string, level policy.Level) (id auth.Identity, claims map[string]any, err error) {
	defer func() {
		if err != nil {
			p.found.Store(nil) // it may have other keys and addresses by now
		}
	}()
	cfg, found, err := p.oauth(ctx)
	if err != nil {
		return id, nil, err
	}
	ctx = oidc.ClientContext(ctx, p.client)
	token, err := cfg.Exchange(ctx, code, oauth2.VerifierOption(f.verifier))
	if err != nil {
		return id, nil, fmt.Errorf("cannot exchange the code: %w", err)
	}
	raw, _ := token.Extra("id_token").(string)
	said, err := found.Verifier(&oidc.Config{ClientID: p.cfg.ClientID}).Verify(ctx, raw)
	if err != nil {
		return id, nil, fmt.Errorf("cannot verify the ID token: %w", err)
	}
	if said.Nonce != f.nonce {
		return id, nil, fmt.Errorf("cannot use the ID token: %w: it is for another sign-in", errClaim)
	}
	if err := said.Claims(&claims); err != nil {
		return id, nil, fmt.Errorf("cannot read the ID token: %w", err)
	}
	account := p.account(said, claims, level)
	// Some providers keep the token short, and tell the rest when they are asked.
	if p.incomplete(claims) && found.UserInfoEndpoint() != "" {
		more, err := found.UserInfo(ctx, oauth2.StaticTokenSource(token))
		if err != nil {
			return id, nil, fmt.Errorf("cannot ask for the groups: %w", err)
		}
		if more.Subject != said.Subject {
			return id, nil, fmt.Errorf("cannot use the user's details: %w: they are of another account", errClaim)
		}
		if err := more.Claims(&claims); err != nil {
			return id, nil, fmt.Errorf("cannot read the user's details: %w", err)
		}
	}
	name, _ := claims[p.cfg.Name].(string)
	if id = (auth.Identity{Name: nameOf(name), Account: account}); id.Name == "" {
		return id, nil, fmt.Errorf("cannot use claim %q: %w: it holds no name; add its scope, or set oidc.name to one of %s",
			p.cfg.Name, errClaim, strings.Join(slices.Sorted(maps.Keys(claims)), ", "))
	}
	return id, claims, nil
}

// incomplete reports whether a claim is missing that may decide who somebody is.
func (p *provider) incomplete(claims map[string]any) bool {
	nameMissing := claims[p.cfg.Name] == nil
	groupsMissing := claims[p.cfg.Groups] == nil && !p.overage(claims)
	customerMissing := p.cfg.Customer != "" && claims[p.cfg.Customer] == nil && len(p.rolesOf(claims[p.cfg.Groups])) == 0
	return nameMissing || groupsMissing || customerMissing
}

// valuesOf returns the strings of a claim that holds one or a list.
func valuesOf(claim any) []string {
	list, ok := claim.([]any)
	if !ok {
		list = []any{claim}
	}
	var out []string
	for _, v := range list {
		if text, ok := v.(string); ok {
			out = append(out, text)
		}
	}
	return out
}

// customersOf returns the IDs of the existing customers that the claims name, sorted.
func (p *provider) customersOf(claims map[string]any, st *policy.State) []string {
	if p.cfg.Customer == "" {
		return nil
	}
	var out []string
	for _, value := range valuesOf(claims[p.cfg.Customer]) {
		id := strings.TrimPrefix(value, "/") // Keycloak sends a top-level group as /NAME
		if len(p.cfg.Customers) > 0 {
			id = cmp.Or(p.cfg.Customers[value], p.cfg.Customers[id])
		}
		if _, ok := st.Customer(inventory.CustomerID(id)); ok && auth.CheckName(id) == nil {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// rolesOf returns the roles to choose from. Who may do more has no use for the lesser role: an admin does what all others do, and a
// viewer what operators and approvers do as well.
func (p *provider) rolesOf(claim any) []auth.Role {
	has := make(map[auth.Role]bool)
	for _, name := range valuesOf(claim) {
		// Keycloak sends a top-level group as /NAME.
		has[cmp.Or(p.cfg.Roles[name], p.cfg.Roles[strings.TrimPrefix(name, "/")])] = true
	}
	for _, equal := range [][]auth.Role{{auth.Admin}, {auth.Operator, auth.Approver}, {auth.Viewer}} {
		if roles := slices.DeleteFunc(equal, func(r auth.Role) bool { return !has[r] }); len(roles) > 0 {
			return roles
		}
	}
	return nil
}

// overage reports whether the provider left the groups out of the token, as Entra ID does above 200.
func (p *provider) overage(claims map[string]any) bool {
	elsewhere, _ := claims["_claim_names"].(map[string]any)
	return elsewhere[p.cfg.Groups] != nil || p.cfg.Groups == DefaultGroups && claims["hasgroups"] != nil
}

// whyNoRole explains why the claims give no role, and what to do.
func (p *provider) whyNoRole(claims map[string]any) string {
	need := "You need one of these: " + strings.Join(slices.Sorted(maps.Keys(p.cfg.Roles)), ", ") + "."
	switch groups := claims[p.cfg.Groups]; {
	case p.cfg.Customer != "" && !p.overage(claims): // outsiders read this, so it names no staff groups
		return fmt.Sprintf("Your groups give no role, and your claim %q names no customer: %.200q. Ask the network operator.", p.cfg.Customer, valuesOf(claims[p.cfg.Customer]))
	case groups != nil:
		return fmt.Sprintf("Your groups are %.1000s. %s", fmt.Sprint(groups), need)
	case p.overage(claims):
		return "You are in too many groups for the ID token (groups overage). An admin must have the provider send only the groups " +
			"assigned to this application, or use app roles with oidc.groups: roles."
	}
	return fmt.Sprintf("It sent no claim %q: you are in no group, or an admin must add that claim to the ID token. %s", p.cfg.Groups, need)
}

// account returns SUBJECT.CLIENT. The subject may differ for each client (OpenID Connect Core, section 8), so approvals must know
// which subjects are comparable. Entra ID's object ID is the same for all clients.
func (p *provider) account(token *oidc.IDToken, claims map[string]any, level policy.Level) string {
	subject := accountOf(token.Issuer, token.Subject)
	tenant, _ := claims["tid"].(string)
	object, _ := claims["oid"].(string)
	switch {
	case level < policy.LevelDefence: // an older leader would take two spellings of one account for two people
		return subject
	case tenant != "" && object != "":
		return accountOf(tenant, object) + ".oid"
	}
	return subject + "." + accountOf(token.Issuer, p.cfg.ClientID)[:6]
}

// accountOf is the account as principals name it: the same for ever, and of no other account, whatever its name is.
func accountOf(issuer, subject string) string {
	sum := sha256.Sum256([]byte(issuer + "\n" + subject))
	return strings.ToLower(base32.StdEncoding.EncodeToString(sum[:10]))
}

// nameOf makes what a provider calls somebody a name: alice of alice@example.net, Zoe-Muller of Zoë Müller; empty if nothing is left.
func nameOf(claim string) string {
	claim, _, _ = strings.Cut(claim, "@")
	var b strings.Builder
	for _, r := range norm.NFD.String(claim) {
		switch {
		case r < 0x80 && auth.CheckName("a"+string(r)) == nil:
			b.WriteRune(r)
		case r == ' ' || r == '\\' || r == '/':
			b.WriteByte('-')
		}
	}
	name := strings.TrimLeft(b.String(), ".-_")
	return name[:min(len(name), auth.MaxName)]
}
