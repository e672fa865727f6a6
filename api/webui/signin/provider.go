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
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
	"golang.org/x/text/unicode/norm"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/lib/plaintext"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// Provider is the configuration of an OpenID Connect (OIDC) provider. The tags declare the keys in a
// node's config file.
type Provider struct {
	Issuer   string `yaml:"issuer"` // issuer URL
	ClientID string `yaml:"client_id" required:"write the client ID that the provider assigned to this web UI"`
	Secret   string
	Scopes   []string `yaml:"scopes"` // scopes in addition to "openid"
	// Name and Groups are the names of the claims that hold the user's name and groups. Dots
	// separate the levels of a nested claim, as in "realm_access.roles".
	Name   string               `yaml:"name"`
	Groups string               `yaml:"groups"`
	Roles  map[string]auth.Role `yaml:"roles" parse:"staffRole"`
	// Customer is the name of the claim that lists the customers for which an account may act. It
	// applies only to accounts without a staff role. If it is empty, customers cannot sign in
	// through the provider.
	Customer string `yaml:"customer"`
	// Customers maps values of the Customer claim to customer IDs. If it is empty, the values are
	// used as IDs.
	Customers map[string]string `yaml:"customers" parse:"customerID"`
}

// The defaults of Provider.Name and Provider.Groups. Most providers send these claims.
const (
	DefaultName   = "preferred_username"
	DefaultGroups = "groups"
)

// providerTimeout is the timeout of an HTTP request to the OIDC provider.
const providerTimeout = 5 * time.Second

// oidcClient performs the OIDC authorization code flow with a Provider, and maps the claims to
// identities.
type oidcClient struct {
	cfg         Provider
	callbackURL string
	client      *http.Client
	// discovered caches the provider's discovery document. It is nil before the first use and after
	// a failed code exchange.
	discovered atomic.Pointer[oidc.Provider]
}

func newOIDCClient(cfg Provider, callback string) *oidcClient {
	cfg.Name, cfg.Groups = cmp.Or(cfg.Name, DefaultName), cmp.Or(cfg.Groups, DefaultGroups)
	scopes := []string{oidc.ScopeOpenID}
	if cfg.Name == "email" {
		scopes = append(scopes, "email")
	}
	if cfg.Name == DefaultName || len(cfg.Scopes) == 0 {
		// The scope "profile" requests the default name claim (OpenID Connect Core, section 5.4).
		scopes = append(scopes, "profile")
	}
	for _, scope := range cfg.Scopes {
		if !slices.Contains(scopes, scope) {
			scopes = append(scopes, scope)
		}
	}
	cfg.Scopes = scopes
	return &oidcClient{cfg: cfg, callbackURL: callback, client: &http.Client{Timeout: providerTimeout, Transport: plaintext.Transport{}}}
}

// authFlow holds the state of an OIDC sign-in in progress: the state parameter, the nonce, the PKCE
// verifier and the page to return to. The browser keeps it in a cookie.
type authFlow struct{ state, nonce, verifier, next string }

// oauthConfig returns the OAuth 2.0 client configuration and the provider's metadata. It fetches
// the discovery document unless that is cached.
func (p *oidcClient) oauthConfig(ctx context.Context) (*oauth2.Config, *oidc.Provider, error) {
	found := p.discovered.Load()
	if found == nil {
		var err error
		if found, err = oidc.NewProvider(oidc.ClientContext(ctx, p.client), p.cfg.Issuer); err != nil {
			return nil, nil, fmt.Errorf("cannot read the provider's discovery document: %w", err)
		}
		// Users type their passwords into the provider's page.
		page, err := url.Parse(found.Endpoint().AuthURL)
		if err == nil {
			err = plaintext.CheckURL(page, true, "configure the provider to name only https URLs")
		}
		if err != nil {
			return nil, nil, fmt.Errorf("cannot use the provider's sign-in page: %w", err)
		}
		p.discovered.Store(found)
	}
	return &oauth2.Config{
		ClientID: p.cfg.ClientID, ClientSecret: p.cfg.Secret, Endpoint: found.Endpoint(), RedirectURL: p.callbackURL,
		Scopes: p.cfg.Scopes,
	}, found, nil
}

// authorizationURL returns the URL of the provider's sign-in page for flow f.
func (p *oidcClient) authorizationURL(ctx context.Context, f authFlow) (string, error) {
	cfg, _, err := p.oauthConfig(ctx)
	if err != nil {
		return "", err
	}
	return cfg.AuthCodeURL(f.state, oidc.Nonce(f.nonce), oauth2.S256ChallengeOption(f.verifier)), nil
}

// errClaim means that the provider's response does not identify the user.
var errClaim = errors.New("the OIDC provider did not identify the user")

// exchangeCode exchanges an authorization code for an ID token, verifies the token, and returns the
// user's identity, without a role, and the claims.
func (p *oidcClient) exchangeCode(ctx context.Context, f authFlow, code string) (id auth.Identity, claims map[string]any, err error) {
	defer func() {
		if err != nil {
			// Repeat the discovery next time, because the provider's keys or endpoints may have
			// changed.
			p.discovered.Store(nil)
		}
	}()
	cfg, found, err := p.oauthConfig(ctx)
	if err != nil {
		return id, nil, err
	}
	ctx = oidc.ClientContext(ctx, p.client)
	token, err := cfg.Exchange(ctx, code, oauth2.VerifierOption(f.verifier))
	if err != nil {
		return id, nil, fmt.Errorf("cannot exchange the authorization code: %w", err)
	}
	raw, _ := token.Extra("id_token").(string)
	idToken, err := found.Verifier(&oidc.Config{ClientID: p.cfg.ClientID}).Verify(ctx, raw)
	if err != nil {
		return id, nil, fmt.Errorf("cannot verify the ID token: %w", err)
	}
	if idToken.Nonce != f.nonce {
		return id, nil, fmt.Errorf("cannot use the ID token: %w: the nonce belongs to another sign-in", errClaim)
	}
	if err := idToken.Claims(&claims); err != nil {
		return id, nil, fmt.Errorf("cannot read the ID token: %w", err)
	}
	account := p.accountID(idToken, claims)
	// Some providers keep the ID token short, and return the other claims from the UserInfo
	// endpoint.
	if p.needsUserInfo(claims) && found.UserInfoEndpoint() != "" {
		userInfo, err := found.UserInfo(ctx, oauth2.StaticTokenSource(token))
		if err != nil {
			return id, nil, fmt.Errorf("cannot fetch the groups from the UserInfo endpoint: %w", err)
		}
		if userInfo.Subject != idToken.Subject {
			return id, nil, fmt.Errorf("cannot use the UserInfo response: %w: its subject differs from the ID token's", errClaim)
		}
		if err := userInfo.Claims(&claims); err != nil {
			return id, nil, fmt.Errorf("cannot parse the UserInfo response: %w", err)
		}
	}
	name, _ := lookupClaim(claims, p.cfg.Name).(string)
	id = (auth.Identity{Name: sanitizeName(name), Account: account})
	if id.Name == "" {
		return id, nil, fmt.Errorf("cannot use claim %q: %w: the claim contains no name; add its scope, or set oidc.name to one of %s",
			p.cfg.Name, errClaim, strings.Join(slices.Sorted(maps.Keys(claims)), ", "))
	}
	return id, claims, nil
}

// needsUserInfo reports whether the UserInfo endpoint must be queried, because a claim that may
// determine the user's name, role or customer is missing.
func (p *oidcClient) needsUserInfo(claims map[string]any) bool {
	nameMissing := lookupClaim(claims, p.cfg.Name) == nil
	groupsMissing := lookupClaim(claims, p.cfg.Groups) == nil && !p.hasGroupsOverage(claims)
	isStaff := len(p.rolesFromGroups(lookupClaim(claims, p.cfg.Groups))) > 0
	customerMissing := p.cfg.Customer != "" && lookupClaim(claims, p.cfg.Customer) == nil && !isStaff
	return nameMissing || groupsMissing || customerMissing
}

// lookupClaim returns the claim with the given name, or nil if there is none. A dot in the name
// selects a member of an object. Names may also contain dots themselves, as URLs and client IDs do,
// so the longest name that exists is preferred at each level.
func lookupClaim(claims map[string]any, name string) any {
	if value, ok := claims[name]; ok {
		return value
	}
	for dot := strings.LastIndex(name, "."); dot >= 0; dot = strings.LastIndex(name[:dot], ".") {
		if object, ok := claims[name[:dot]].(map[string]any); ok {
			return lookupClaim(object, name[dot+1:])
		}
	}
	return nil
}

// claimStrings returns the strings in a claim, which may be a single value, a list or an object.
// For an object, such as Zitadel's roles, it returns the sorted keys, except those whose value is
// false or null.
func claimStrings(claim any) []string {
	if object, ok := claim.(map[string]any); ok {
		isDenied := func(key string) bool { return object[key] == nil || object[key] == false }
		return slices.DeleteFunc(slices.Sorted(maps.Keys(object)), isDenied)
	}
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

// customersFromClaims returns the sorted IDs of the existing customers that the claims name.
func (p *oidcClient) customersFromClaims(claims map[string]any, st *policy.State) []string {
	if p.cfg.Customer == "" {
		return nil
	}
	var out []string
	for _, value := range claimStrings(lookupClaim(claims, p.cfg.Customer)) {
		id := strings.TrimPrefix(value, "/") // Keycloak sends a top-level group as /NAME.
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

// rolesFromGroups returns the roles that the given groups claim grants. It omits roles that a higher
// one includes, so it returns several only for a user who is both an operator and an approver.
func (p *oidcClient) rolesFromGroups(claim any) []auth.Role {
	has := make(map[auth.Role]bool)
	for _, name := range claimStrings(claim) {
		// Keycloak sends a top-level group as /NAME.
		has[cmp.Or(p.cfg.Roles[name], p.cfg.Roles[strings.TrimPrefix(name, "/")])] = true
	}
	for _, equal := range [][]auth.Role{{auth.Admin}, {auth.OperatorApprover}, {auth.Operator, auth.Approver}, {auth.Viewer}} {
		if roles := slices.DeleteFunc(equal, func(r auth.Role) bool { return !has[r] }); len(roles) > 0 {
			return roles
		}
	}
	return nil
}

// hasGroupsOverage reports whether the provider omitted the groups from the token because there are
// too many, as Entra ID does above 200.
func (p *oidcClient) hasGroupsOverage(claims map[string]any) bool {
	elsewhere, _ := claims["_claim_names"].(map[string]any)
	return elsewhere[p.cfg.Groups] != nil || p.cfg.Groups == DefaultGroups && claims["hasgroups"] != nil
}

// explainMissingRole returns a text for the user that explains why the claims grant no role, and
// how to fix that.
func (p *oidcClient) explainMissingRole(claims map[string]any) string {
	need := "You must be in one of these groups: " + strings.Join(slices.Sorted(maps.Keys(p.cfg.Roles)), ", ") + "."
	switch groups := lookupClaim(claims, p.cfg.Groups); {
	case p.cfg.Customer != "" && !p.hasGroupsOverage(claims):
		// Outsiders may read this text, so it does not name the staff groups.
		return fmt.Sprintf("Your groups grant no role, and your claim %q matches no customer: %.200q. Contact the network operator.",
			p.cfg.Customer, claimStrings(lookupClaim(claims, p.cfg.Customer)))
	case groups != nil:
		if _, isObject := groups.(map[string]any); isObject {
			groups = claimStrings(groups)
		}
		return fmt.Sprintf("Your groups are %.1000s. %s", fmt.Sprint(groups), need)
	case p.hasGroupsOverage(claims):
		return "You are in too many groups for the ID token (groups overage). An admin must have the provider send only the groups " +
			"assigned to this application, or use app roles with oidc.groups: roles."
	}
	return fmt.Sprintf("The provider sent no claim %q: you are in no group, or an admin must add that claim to the ID token. %s",
		p.cfg.Groups, need)
}

// accountID returns the account's ID in the form SUBJECT.CLIENT, where both parts are hashes.
//
// A provider may give one person different subjects for different clients (OpenID Connect Core,
// section 8). The CLIENT part tells the approval check which subjects it can compare. Entra ID's
// object ID is the same for all clients, so its hash is used instead, with the suffix ".oid".
func (p *oidcClient) accountID(token *oidc.IDToken, claims map[string]any) string {
	subject := hashAccount(token.Issuer, token.Subject)
	tenant, _ := claims["tid"].(string)
	object, _ := claims["oid"].(string)
	if tenant != "" && object != "" {
		return hashAccount(tenant, object) + ".oid"
	}
	return subject + "." + hashAccount(token.Issuer, p.cfg.ClientID)[:6]
}

// hashAccount returns a stable identifier for an issuer and a subject. It becomes part of the
// user's principal (the identity that the cluster records), and does not depend on the user's name.
func hashAccount(issuer, subject string) string {
	sum := sha256.Sum256([]byte(issuer + "\n" + subject))
	return strings.ToLower(base32.StdEncoding.EncodeToString(sum[:10]))
}

// sanitizeName converts the provider's name for a user to a valid principal name, such as "alice"
// for "alice@example.net" and "Zoe-Muller" for "Zoë Müller". It returns "" if no valid characters
// remain.
func sanitizeName(claim string) string {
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
