package signin

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// fakeProvider is an OpenID Connect provider at https://login.test.
type fakeProvider struct {
	t          *testing.T
	key        *ecdsa.PrivateKey
	claims     map[string]any // the ID token claims of the user who signs in
	info       map[string]any // the response of the userinfo endpoint; defaults to claims
	editClaims func(claims map[string]any)
	codes      map[string]url.Values // the parameters of each authorization request, by code
	error      string                // if not empty, the error to return instead of a code
}

func base64URL(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

func (l *fakeProvider) writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(v); err != nil {
		l.t.Error(err)
	}
}

// token returns a JWT with the claims, signed with ES256.
func (l *fakeProvider) token(claims map[string]any) string {
	body, err := json.Marshal(claims)
	if err != nil {
		l.t.Fatal(err)
	}
	signed := base64URL([]byte(`{"alg":"ES256","kid":"1"}`)) + "." + base64URL(body)
	sum := sha256.Sum256([]byte(signed))
	r, s, err := ecdsa.Sign(rand.Reader, l.key, sum[:])
	if err != nil {
		l.t.Fatal(err)
	}
	return signed + "." + base64URL(append(r.FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...))
}

func (l *fakeProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/.well-known/openid-configuration":
		l.writeJSON(w, map[string]any{
			"issuer": "https://login.test", "authorization_endpoint": "https://login.test/auth", "token_endpoint": "https://login.test/token",
			"jwks_uri": "https://login.test/keys", "userinfo_endpoint": "https://login.test/userinfo", "id_token_signing_alg_values_supported": []string{"ES256"},
		})
	case "/keys":
		point, err := l.key.PublicKey.Bytes()
		if err != nil {
			l.t.Error(err)
		}
		l.writeJSON(w, map[string]any{"keys": []any{map[string]string{
			"kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "kid": "1", "x": base64URL(point[1:33]), "y": base64URL(point[33:]),
		}}})
	case "/auth":
		q := r.URL.Query()
		back := url.Values{"state": q["state"]}
		if l.error != "" {
			back.Set("error", l.error)
		} else {
			code := rand.Text()
			l.codes[code] = q
			back.Set("code", code)
		}
		http.Redirect(w, r, q.Get("redirect_uri")+"?"+back.Encode(), http.StatusFound)
	case "/token":
		asked, ok := l.codes[r.PostFormValue("code")]
		delete(l.codes, r.PostFormValue("code"))
		sum := sha256.Sum256([]byte(r.PostFormValue("code_verifier")))
		client, secret, _ := r.BasicAuth()
		if !ok || asked.Get("code_challenge") != base64URL(sum[:]) || asked.Get("code_challenge_method") != "S256" || client != "desk" || secret != "hush" {
			w.WriteHeader(http.StatusBadRequest)
			l.writeJSON(w, map[string]string{"error": "invalid_grant"})
			return
		}
		claims := map[string]any{"iss": "https://login.test", "aud": "desk", "nonce": asked.Get("nonce"), "iat": time.Now().Unix(), "exp": time.Now().Add(time.Minute).Unix()}
		maps.Copy(claims, l.claims)
		if l.editClaims != nil {
			l.editClaims(claims)
		}
		l.writeJSON(w, map[string]any{"access_token": "access", "token_type": "Bearer", "id_token": l.token(claims)})
	case "/userinfo":
		if l.info == nil {
			l.info = l.claims
		}
		l.writeJSON(w, l.info)
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

func newFakeProvider(t *testing.T, s *site, claims map[string]any) *fakeProvider {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	l := &fakeProvider{t: t, key: key, claims: claims, codes: map[string]url.Values{}}
	s.web["login.test"] = l
	return l
}

func providerConfig() *Provider {
	return &Provider{
		Issuer: "https://login.test", ClientID: "desk", Secret: "hush", Scopes: []string{"groups"},
		Roles: map[string]auth.Role{"noc": auth.Operator, "leads": auth.Approver, "all": auth.Viewer, "roots": auth.Admin},
	}
}

const signInURL = "https://desk.test/sign-in/provider?next=/attack/M17"

// TestOIDCClaimsDetermineIdentityOrErrorPage checks which identity a user gets from the provider's
// claims, and which page is shown if the sign-in fails.
func TestOIDCClaimsDetermineIdentityOrErrorPage(t *testing.T) {
	// The account ID is derived from the issuer, the subject s1 and the client ID.
	account := ";account=" + hashAccount("https://login.test", "s1") + "." + hashAccount("https://login.test", "desk")[:6]
	said := func(name string, groups any) map[string]any {
		return map[string]any{"sub": "s1", "preferred_username": name, "groups": groups}
	}
	// The configuration maps the groups noc to operator, leads to approver, all to viewer and roots
	// to admin. The field who is the resulting identity, or "nobody" without a session.
	for _, row := range []struct {
		name   string
		claims map[string]any
		change func(l *fakeProvider, s *site)
		code   int
		says   string // text that the page must contain
		who    string
	}{
		{name: "operator", claims: said("alice", []string{"x", "noc"}), code: 200, says: "/attack/M17 operator/alice" + account, who: "operator/alice" + account},
		{name: "one group", claims: said("alice", "all"), code: 200, who: "viewer/alice" + account},
		{name: "the strongest", claims: said("alice", []string{"all", "noc", "leads", "roots"}), code: 200, who: "admin/alice" + account},
		{name: "operator and approver", claims: said("alice", []string{"all", "noc", "leads"}), code: 200, who: "operator+approver/alice" + account},
		{name: "a mail address", claims: said("alice@example.net", "noc"), code: 200, who: "operator/alice" + account},
		{name: "no group", claims: said("alice", nil), code: 403, says: "one of these groups: all, leads, noc, roots", who: "nobody"},
		{name: "other groups", claims: said("alice", []string{"sales"}), code: 403, says: "Your account has no tidegate role", who: "nobody"},
		{name: "a group path", claims: said("alice", "/noc"), code: 200, who: "operator/alice" + account},
		{name: "a subgroup", claims: said("alice", "/guests/noc"), code: 403, says: "Your groups are /guests/noc", who: "nobody"},
		{
			name: "groups overage", code: 403, says: "too many groups", who: "nobody",
			claims: map[string]any{
				"sub": "s1", "preferred_username": "alice",
				"_claim_names": map[string]any{"groups": "src1"}, "_claim_sources": map[string]any{"src1": map[string]any{"endpoint": "https://login.test/groups"}},
			},
		},
		{
			name: "an object ID", code: 200, who: "operator/alice;account=" + hashAccount("t", "o") + ".oid",
			claims: map[string]any{"sub": "s1", "preferred_username": "alice", "groups": "noc", "tid": "t", "oid": "o"},
		},
		{
			name: "nested roles, as Keycloak sends them", code: 200, who: "operator/alice" + account,
			claims: map[string]any{"sub": "s1", "preferred_username": "alice", "realm_access": map[string]any{"roles": []string{"x", "noc"}}},
			change: func(_ *fakeProvider, s *site) { s.provider.cfg.Groups = "realm_access.roles" },
		},
		{
			name: "nested roles of a client with dots in its name", code: 200, who: "operator/alice" + account,
			claims: map[string]any{
				"sub": "s1", "preferred_username": "alice",
				"resource_access": map[string]any{"desk": map[string]any{"roles": "roots"}, "desk.test": map[string]any{"roles": "noc"}},
			},
			change: func(_ *fakeProvider, s *site) { s.provider.cfg.Groups = "resource_access.desk.test.roles" },
		},
		{
			name: "a claim whose name is a URL", code: 200, who: "operator/alice" + account,
			claims: map[string]any{"sub": "s1", "preferred_username": "alice", "https://example.net/roles": "noc"},
			change: func(_ *fakeProvider, s *site) { s.provider.cfg.Groups = "https://example.net/roles" },
		},
		{
			name: "an object of roles, as Zitadel sends it", code: 200, who: "operator/alice" + account,
			claims: said("alice", map[string]any{"noc": map[string]any{"2310": "example.net"}}),
		},
		{
			name: "an object that denies roles", code: 403, says: "Your groups are [sales].", who: "nobody",
			claims: said("alice", map[string]any{"roots": false, "noc": nil, "sales": true}),
		},
		{name: "no name", claims: said("", "noc"), code: 500, says: "did not identify you", who: "nobody"},
		{
			name: "groups when asked", claims: map[string]any{"sub": "s1"}, code: 200, who: "operator/alice" + account,
			change: func(l *fakeProvider, _ *site) { l.info = said("alice", "noc") },
		},
		{
			name: "details of another", claims: map[string]any{"sub": "s1"}, code: 500, who: "nobody",
			change: func(l *fakeProvider, _ *site) {
				l.info = map[string]any{"sub": "s2", "preferred_username": "bob", "groups": "noc"}
			},
		},
		{
			name: "a token for another sign-in", claims: said("alice", "noc"), code: 500, who: "nobody",
			change: func(l *fakeProvider, _ *site) { l.editClaims = func(c map[string]any) { c["nonce"] = "x" } },
		},
		{
			name: "a token for another client", claims: said("alice", "noc"), code: 503, who: "nobody",
			change: func(l *fakeProvider, _ *site) { l.editClaims = func(c map[string]any) { c["aud"] = "x" } },
		},
		{
			name: "an expired token", claims: said("alice", "noc"), code: 503, who: "nobody",
			change: func(l *fakeProvider, _ *site) {
				l.editClaims = func(c map[string]any) { c["exp"] = time.Now().Unix() - 1 }
			},
		},
		{
			name: "a wrong secret", claims: said("alice", "noc"), code: 503, says: "did not confirm", who: "nobody",
			change: func(_ *fakeProvider, s *site) { s.provider.cfg.Secret = "x" },
		},
		{
			name: "refused", claims: said("alice", "noc"), code: 403, says: "The provider returned: access_denied.", who: "nobody",
			change: func(l *fakeProvider, _ *site) { l.error = "access_denied" },
		},
		{
			name: "down", claims: said("alice", "noc"), code: 503, says: "tidegate desk --open", who: "nobody",
			change: func(_ *fakeProvider, s *site) { delete(s.web, "login.test") },
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				s := newSite(t, providerConfig())
				l := newFakeProvider(t, s, row.claims)
				if row.change != nil {
					row.change(l, s)
				}
				b := s.browser()
				code, page := b.do(http.MethodGet, signInURL, nil)
				if code != row.code || !strings.Contains(page, row.says) {
					t.Errorf("GET %s = %d, want %d with %q; page: %s\nlog: %s", signInURL, code, row.code, row.says, page, s.logs.String())
				}
				if got := b.identity(); got != row.who {
					t.Errorf("signed in as %s, want %s", got, row.who)
				}
			})
		})
	}
}

// TestSignInRecoversFromProviderOutage checks that the provider's discovery document is fetched
// again after a failure, and that sign-in works after the provider has changed its key.
func TestSignInRecoversFromProviderOutage(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s := newSite(t, providerConfig())
		// The provider is down until newFakeProvider registers it.
		b := s.browser()
		if code, _ := b.do(http.MethodGet, signInURL, nil); code != http.StatusServiceUnavailable {
			t.Errorf("with the provider down: status %d, want 503", code)
		}
		claims := map[string]any{"sub": "s1", "preferred_username": "alice", "groups": "noc"}
		newFakeProvider(t, s, claims)
		if code, _ := b.do(http.MethodGet, signInURL, nil); code != http.StatusOK {
			t.Errorf("with the provider up: status %d, want 200", code)
		}
		newFakeProvider(t, s, claims) // The new provider has a different key with the same key ID.
		b.do(http.MethodGet, signInURL, nil)
		if code, page := b.do(http.MethodGet, signInURL, nil); code != http.StatusOK {
			t.Errorf("with a new key: got %d %s, want 200", code, page)
		}
	})
}

// TestUserWithTwoRolesChoosesOne checks that, until an upgrade is finalized, a user in two groups
// has one role at a time, and can choose only a role of those groups.
func TestUserWithTwoRolesChoosesOne(t *testing.T) {
	s := newSite(t, providerConfig())
	s.state = policy.NewState()
	s.apply(&policy.PutLevel{Level: policy.LevelNetwork})
	// The group noc grants the role operator, and leads grants approver.
	newFakeProvider(t, s, map[string]any{"sub": "s1", "preferred_username": "alice", "groups": []string{"noc", "leads"}})
	b := s.browser()
	b.do(http.MethodGet, signInURL, nil)
	account := ";account=" + hashAccount("https://login.test", "s1") + "." + hashAccount("https://login.test", "desk")[:6]
	// The choices are made in order. An invalid one leaves the identity unchanged.
	for _, row := range []struct{ role, who string }{{"admin", "nobody"}, {"approver", "approver/alice"}, {"operator", "operator/alice"}, {"", "operator/alice"}} {
		b.do(http.MethodPost, "https://desk.test/sign-in/role", url.Values{"role": {row.role}, "next": {"/attack/M17"}})
		if got := strings.TrimSuffix(b.identity(), account); got != row.who {
			t.Errorf("after choosing role %q: signed in as %s, want %s", row.role, got, row.who)
		}
	}
}

// TestOIDCCallbackValidatesBrowserStateAndCode checks that the OIDC callback signs in only the
// browser that started the sign-in, and only with the right state and code, within ten minutes.
// Reloading the callback URL keeps that browser signed in.
func TestOIDCCallbackValidatesBrowserStateAndCode(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s := newSite(t, providerConfig())
		newFakeProvider(t, s, map[string]any{"sub": "s1", "preferred_username": "alice", "groups": "noc"})
		// callback signs in at the provider, and returns the URL to which it redirects the browser.
		callback := func(b *browser) string {
			b.CheckRedirect = func(r *http.Request, _ []*http.Request) error {
				if r.URL.Path == callbackPath {
					return http.ErrUseLastResponse
				}
				return nil
			}
			defer func() { b.CheckRedirect = nil }()
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, signInURL, http.NoBody)
			if err != nil {
				t.Fatal(err)
			}
			resp, err := b.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			return resp.Header.Get("Location")
		}
		for _, row := range []struct {
			name string
			do   func(b *browser) (int, string)
			code int
		}{
			{"in another browser", func(b *browser) (int, string) { return b.do(http.MethodGet, callback(s.browser()), nil) }, http.StatusBadRequest},
			{"with another state", func(b *browser) (int, string) {
				return b.do(http.MethodGet, strings.Replace(callback(b), "state=", "state=x", 1), nil)
			}, http.StatusBadRequest},
			{"after ten minutes", func(b *browser) (int, string) {
				at := callback(b)
				time.Sleep(flowCookieMaxAge * time.Second)
				return b.do(http.MethodGet, at, nil)
			}, http.StatusBadRequest},
			{"with a made-up code", func(b *browser) (int, string) {
				at, err := url.Parse(callback(b))
				if err != nil {
					t.Fatal(err)
				}
				return b.do(http.MethodGet, "https://desk.test"+callbackPath+"?code=x&state="+at.Query().Get("state"), nil)
			}, http.StatusServiceUnavailable},
			{"loaded again", func(b *browser) (int, string) {
				at := callback(b)
				b.do(http.MethodGet, at, nil)
				return b.do(http.MethodGet, at, nil)
			}, http.StatusOK},
		} {
			b := s.browser()
			if code, page := row.do(b); code != row.code || (b.identity() == "nobody") == (code == http.StatusOK) {
				t.Errorf("%s: status %d, want %d; signed in as %s, want a session only with 200; page: %s", row.name, code, row.code, b.identity(), page)
			}
		}
	})
}

// TestSanitizeName checks that a user name from the provider becomes a valid principal name: the
// mail domain, accents and invalid characters are removed, and a long name is truncated.
func TestSanitizeName(t *testing.T) {
	for claim, want := range map[string]string{
		"alice": "alice", "alice@example.net": "alice", "Zoë Müller": "Zoe-Muller", `EXAMPLE\bob`: "EXAMPLE-bob", "-x": "x", "王": "", "a;account=b": "aaccountb",
		strings.Repeat("a", 70): strings.Repeat("a", 64),
	} {
		got := sanitizeName(claim)
		if got != want {
			t.Errorf("sanitizeName(%q) = %q, want %q", claim, got, want)
		}
		if got != "" && auth.CheckName(got) != nil {
			t.Errorf("auth.CheckName(%q) fails, want a valid name", got)
		}
	}
}

// TestOIDCScopesIncludeThoseForNameClaim checks that the client requests "openid", the scope that
// provides the name claim, and the configured scopes, without duplicates.
func TestOIDCScopesIncludeThoseForNameClaim(t *testing.T) {
	// Each key is the expected list of scopes. The field Name selects the claim with the user's
	// name.
	for want, cfg := range map[string]Provider{
		"openid profile":        {},
		"openid profile groups": {Scopes: []string{"groups", "openid", "profile"}},
		"openid email groups":   {Name: "email", Scopes: []string{"groups"}},
	} {
		if got := strings.Join(newOIDCClient(cfg, "").cfg.Scopes, " "); got != want {
			t.Errorf("requested OIDC scopes = %q, want %q", got, want)
		}
	}
}

// TestCustomerClaimGrantsOnlyNamedCustomers checks that an account without a staff role gets access
// to the customers that its claim names, and to no others.
func TestCustomerClaimGrantsOnlyNamedCustomers(t *testing.T) {
	account := ";account=" + hashAccount("https://login.test", "s1") + "." + hashAccount("https://login.test", "desk")[:6]
	// The fields claim and mapping configure which claim names customers and how its values map to
	// their IDs. The fields org and groups are bob's claims, choose is a role that he then
	// requests, and who is his identity, or empty without a session. Only uni-a and school exist.
	for _, row := range []struct {
		name, claim string
		mapping     map[string]string
		org, groups any
		choose, who string
	}{
		{name: "an ID", claim: "org", org: "uni-a", who: "customer/uni-a/bob"},
		{name: "a mapped value", claim: "org", mapping: map[string]string{"uni.example": "uni-a"}, org: "uni.example", who: "customer/uni-a/bob"},
		{name: "an ID beside a mapping", claim: "org", mapping: map[string]string{"uni.example": "uni-a"}, org: "school"},
		{name: "a group", claim: "groups", mapping: map[string]string{"uni": "uni-a"}, groups: []string{"x", "/uni"}, who: "customer/uni-a/bob"},
		{name: "a group named as the ID", claim: "groups", groups: []string{"/uni-a"}, who: "customer/uni-a/bob"},
		{name: "a subgroup", claim: "groups", groups: []string{"/guests/uni-a"}},
		{name: "a list with one customer", claim: "org", org: []any{7, "museum", "uni-a"}, who: "customer/uni-a/bob"},
		{name: "an operator stays one", claim: "org", org: "uni-a", groups: "noc", choose: "customer uni-a", who: "operator/bob"},
		{name: "staff first", claim: "org", org: "uni-a", groups: "all", who: "viewer/bob"},
		{name: "an unknown customer", claim: "org", org: "museum"},
		{name: "a path", claim: "org", org: "uni-a/../school"},
		{name: "no text", claim: "org", org: 7},
		{name: "no claim", claim: "org"},
		{name: "not configured", org: "uni-a"},
		{name: "one of two", claim: "org", org: []string{"uni-a", "school"}, choose: "customer school", who: "customer/school/bob"},
		{name: "another customer", claim: "org", org: "uni-a", choose: "customer school", who: "customer/uni-a/bob"},
		{name: "a staff role", claim: "org", org: []string{"uni-a", "school"}, choose: "admin"},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cfg := providerConfig()
				cfg.Customer, cfg.Customers = row.claim, row.mapping
				s := newSite(t, cfg)
				s.apply(&policy.PutDocument{Document: &inventory.Customer{ID: "uni-a"}}, &policy.PutDocument{Document: &inventory.Customer{ID: "school"}})
				newFakeProvider(t, s, map[string]any{"sub": "s1", "preferred_username": "bob", "org": row.org, "groups": row.groups})
				b := s.browser()
				_, page := b.do(http.MethodGet, signInURL, nil)
				if row.claim != "" && strings.Contains(page, "roots") {
					t.Errorf("the page names the staff group \"roots\", want it hidden from customers: %s", page)
				}
				if row.choose != "" {
					b.do(http.MethodPost, "https://desk.test"+rolePath, url.Values{"role": {row.choose}})
				}
				want := "nobody"
				if row.who != "" {
					want = row.who + account
				}
				if got := b.identity(); got != want {
					t.Errorf("signed in as %s, want %s: %s", got, want, page)
				}
			})
		})
	}
}

// TestCustomerSessionEndsOnRevocationOrDeletion checks that a customer's session ends when it is
// revoked or the customer is deleted.
func TestCustomerSessionEndsOnRevocationOrDeletion(t *testing.T) {
	for name, change := range map[string]policy.Change{
		"deleted": &policy.DeleteDocument{Ref: (&inventory.Customer{ID: "uni-a"}).Ref()},
		"revoked": &policy.RevokeSignIns{Name: "uni-a/bob"},
	} {
		cfg := providerConfig()
		cfg.Customer = "org"
		s := newSite(t, cfg)
		s.apply(&policy.PutDocument{Document: &inventory.Customer{ID: "uni-a"}})
		newFakeProvider(t, s, map[string]any{"sub": "s1", "preferred_username": "bob", "org": "uni-a"})
		b := s.browser()
		b.do(http.MethodGet, signInURL, nil)
		before := b.identity()
		if s.apply(change); !strings.HasPrefix(before, "customer/uni-a/bob") || b.identity() != "nobody" {
			t.Errorf("%s: signed in as %s before and %s after, want customer/uni-a/bob and then no session", name, before, b.identity())
		}
	}
}

// TestOIDCClientSendsNothingInClear checks an endpoint that a discovery document or a redirect might
// name. The context is cancelled, so no connection is opened in any case.
func TestOIDCClientSendsNothingInClear(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://login.test/token", nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := newOIDCClient(Provider{}, "").client.Do(r); err == nil || !strings.Contains(err.Error(), "in clear") {
		t.Errorf("Do(%s) = %v, want a refusal", r.URL, err)
	}
}
