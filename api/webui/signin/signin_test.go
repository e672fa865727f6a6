package signin

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// memoryTransport serves requests in memory by host name, so that handlers run on synctest's clock.
type memoryTransport map[string]http.Handler

func (w memoryTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	h := w[r.URL.Host]
	if h == nil {
		return nil, fmt.Errorf("%s does not answer", r.URL.Host)
	}
	in := r.Clone(r.Context())
	in.Host, in.RequestURI = r.URL.Host, r.URL.RequestURI()
	if in.Body == nil {
		in.Body = http.NoBody
	}
	rec := httptest.NewRecorder()
	h.ServeHTTP(rec, in)
	out := rec.Result()
	out.Request = r
	return out, nil
}

// site is a minimal web UI behind SignIn, together with its dependencies. Each page prints its path
// and the user's identity.
type site struct {
	*SignIn
	t     *testing.T
	web   memoryTransport
	state *policy.State
	logs  strings.Builder
}

func newSite(t *testing.T, p *Provider) *site {
	t.Helper()
	s := &site{t: t, web: memoryTransport{}, state: policy.NewState()}
	s.apply(&policy.PutLevel{Level: policy.LevelMax})
	var err error
	s.SignIn, err = New(Config{Cluster: "lab", Node: "n1", URL: "https://desk.test/", Provider: p},
		Deps{State: func() *policy.State { return s.state }, Logger: slog.New(slog.NewTextHandler(&s.logs, nil))})
	if err != nil {
		t.Fatal(err)
	}
	if p != nil {
		s.provider.client.Transport = s.web
	}
	mux := http.NewServeMux()
	mux.Handle("/sign-in/", s.SignIn)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		u, ok := s.User(r)
		if !ok {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		fmt.Fprint(w, r.URL.Path, " ", u.Identity)
	})
	s.web["desk.test"] = mux
	return s
}

func (s *site) apply(changes ...policy.Change) {
	s.t.Helper()
	next, err := s.state.Apply(policy.Entry{Index: s.state.Index() + 1, At: time.Now(), By: "admin/root"}, changes)
	if err != nil {
		s.t.Fatal(err)
	}
	s.state = next
}

// browser is an HTTP client that keeps cookies and follows redirects.
type browser struct {
	http.Client
	t *testing.T
}

func (s *site) browser() *browser {
	jar, err := cookiejar.New(nil)
	if err != nil {
		s.t.Fatal(err)
	}
	return &browser{http.Client{Transport: s.web, Jar: jar}, s.t}
}

// do sends a request, and returns the status and body of the final response.
func (b *browser) do(method, address string, form url.Values, header ...string) (int, string) {
	b.t.Helper()
	r, err := http.NewRequestWithContext(b.t.Context(), method, address, strings.NewReader(form.Encode()))
	if err != nil {
		b.t.Fatal(err)
	}
	if form != nil {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	resp, err := b.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

// identity returns the identity as which the browser is signed in, or "nobody".
func (b *browser) identity() string {
	code, text := b.do(http.MethodGet, "https://desk.test/x", nil)
	if code != http.StatusOK {
		return "nobody"
	}
	return strings.TrimPrefix(text, "/x ")
}

func (b *browser) redeemLink(link string) (int, string) {
	return b.do(http.MethodPost, "https://desk.test/sign-in/link/", url.Values{"link": {link[strings.LastIndex(link, "/")+1:]}})
}

// TestSignInLinkWorksOnceAndExpires checks that a sign-in link works once and for a limited time,
// and that merely opening it does not consume it. The resulting session must end with the
// certificate or token that requested the link.
func TestSignInLinkWorksOnceAndExpires(t *testing.T) {
	alice := auth.Identity{Role: auth.Operator, Name: "alice"}
	for _, row := range []struct {
		name   string
		id     auth.Identity
		proof  time.Duration // the certificate's remaining lifetime, or 0 if there is none
		before func(s *site, link string)
		after  func(s *site)
		used   string // the browser's identity after it has used the link
		later  string // the browser's identity once the row's "after" function has run
	}{
		{name: "by a certificate", id: alice, proof: 24 * time.Hour, used: "operator/alice", later: "operator/alice"},
		{name: "of a customer", id: auth.Identity{Role: auth.Customer, Name: "uni-a/bob"}, used: "customer/uni-a/bob", later: "customer/uni-a/bob"},
		{name: "opened by a scanner before", id: alice, before: func(s *site, link string) {
			for range 3 {
				if code, text := s.browser().do(http.MethodGet, link, nil); code != http.StatusOK || !strings.Contains(text, "Sign in as alice") {
					s.t.Errorf("GET of the link: got %d %s, want 200 with \"Sign in as alice\"", code, text)
				}
			}
			if code, _ := s.browser().do(http.MethodHead, link, nil); code != http.StatusOK {
				s.t.Errorf("HEAD of the link: status %d, want 200", code)
			}
		}, used: "operator/alice", later: "operator/alice"},
		{name: "already used in another browser", id: alice, before: func(s *site, link string) { s.browser().redeemLink(link) }, used: "nobody", later: "nobody"},
		{name: "after five minutes", id: alice, before: func(*site, string) { time.Sleep(LinkTime) }, used: "nobody", later: "nobody"},
		{name: "revoked before", id: alice, before: func(s *site, _ string) { s.apply(&policy.RevokeSignIns{Name: "alice"}) }, used: "nobody", later: "nobody"},
		{name: "revoked after", id: alice, after: func(s *site) { s.apply(&policy.RevokeSignIns{Name: "alice"}) }, used: "operator/alice", later: "nobody"},
		{name: "another was revoked", id: alice, after: func(s *site) { s.apply(&policy.RevokeSignIns{Name: "bob"}) }, used: "operator/alice", later: "operator/alice"},
		{name: "the certificate ends", id: alice, proof: 30 * time.Minute, after: func(*site) { time.Sleep(30 * time.Minute) }, used: "operator/alice", later: "nobody"},
		{name: "the token ends", id: auth.Identity{Role: auth.Viewer, Name: "eyes", Token: "eyes"}, after: func(*site) { time.Sleep(20 * time.Minute) }, used: "viewer/eyes;token=eyes", later: "nobody"},
		{
			name: "the token is revoked", id: auth.Identity{Role: auth.Viewer, Name: "eyes", Token: "eyes"}, after: func(s *site) { s.apply(&policy.RevokeToken{Name: "eyes"}) },
			used: "viewer/eyes;token=eyes", later: "nobody",
		},
		{name: "an unknown token", id: auth.Identity{Role: auth.Viewer, Name: "x", Token: "x"}, used: "nobody", later: "nobody"},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				s := newSite(t, nil)
				s.apply(&policy.PutToken{Token: record.Token{Name: "eyes", Role: "viewer", Hash: [32]byte{1}, Expires: time.Now().Add(20 * time.Minute)}})
				var until time.Time
				if row.proof > 0 {
					until = time.Now().Add(row.proof)
				}
				link, expires := s.Link(row.id, auth.Certificate{Expires: until})
				if !expires.Equal(time.Now().Add(LinkTime)) || !strings.HasPrefix(link, "https://desk.test/sign-in/link/") {
					t.Errorf("Link() = %s, %s; want a URL below https://desk.test/sign-in/link/ that expires after LinkTime", link, expires)
				}
				if row.before != nil {
					row.before(s, link)
				}
				b := s.browser()
				code, text := b.redeemLink(link)
				if got := b.identity(); got != row.used || (got == "nobody") != (code == http.StatusGone && strings.Contains(text, "tidegate desk --open")) {
					t.Errorf("signed in as %s, want %s; got %d %s, want 410 with instructions only if the sign-in failed", got, row.used, code, text)
				}
				if row.after != nil {
					row.after(s)
				}
				if got := b.identity(); got != row.later {
					t.Errorf("later: signed in as %s, want %s", got, row.later)
				}
				if code, _ := s.browser().redeemLink(link); code != http.StatusGone {
					t.Errorf("second use of the link: status %d, want 410", code)
				}
				if secret := link[strings.LastIndex(link, "/")+1:]; strings.Contains(s.logs.String(), secret) {
					t.Errorf("the log contains the link's secret, want it omitted:\n%s", s.logs.String())
				}
			})
		})
	}
}

// TestSessionEndsWhenIdleOrAfter12Hours checks that page requests keep a session alive but live
// updates do not, and that every session ends after 12 hours.
func TestSessionEndsWhenIdleOrAfter12Hours(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s := newSite(t, nil)
		link, _ := s.Link(auth.Identity{Role: auth.Operator, Name: "alice"}, auth.Certificate{})
		b := s.browser()
		b.redeemLink(link)
		// IdleTime is an hour. Twelve requests 59 minutes apart leave 12 minutes of the 12 hours.
		for range 12 {
			time.Sleep(IdleTime - time.Minute)
			if got := b.identity(); got != "operator/alice" {
				t.Fatalf("within 12 hours: signed in as %s, want operator/alice", got)
			}
		}
		time.Sleep(12 * time.Minute)
		if got := b.identity(); got != "nobody" {
			t.Errorf("after 12 hours: signed in as %s, want no session", got)
		}
		// A second session receives only live updates.
		link, _ = s.Link(auth.Identity{Role: auth.Operator, Name: "alice"}, auth.Certificate{})
		b.redeemLink(link)
		for range 2 {
			time.Sleep(IdleTime / 2)
			b.do(http.MethodGet, "https://desk.test/live", nil)
		}
		if got := b.identity(); got != "nobody" {
			t.Errorf("after an hour of live updates only: signed in as %s, want no session", got)
		}
	})
}

// TestSignOut checks that signing out ends the session, that a cross-site request cannot sign out,
// and that a new sign-in invalidates the previous cookie.
func TestSignOut(t *testing.T) {
	s := newSite(t, nil)
	b := s.browser()
	link, _ := s.Link(auth.Identity{Role: auth.Operator, Name: "alice"}, auth.Certificate{})
	b.redeemLink(link)
	at, _ := url.Parse("https://desk.test/")
	old := b.Jar.Cookies(at)
	if len(old) != 1 || old[0].Name != "__Host-tidegate" {
		t.Fatalf("cookies = %v, want only __Host-tidegate", old)
	}
	if code, _ := b.do(http.MethodPost, "https://desk.test/sign-in/out", url.Values{}, "Sec-Fetch-Site", "cross-site"); code != http.StatusForbidden || b.identity() != "operator/alice" {
		t.Errorf("cross-site sign-out: status %d, signed in as %s; want 403 and operator/alice", code, b.identity())
	}
	link, _ = s.Link(auth.Identity{Role: auth.Viewer, Name: "bob"}, auth.Certificate{})
	b.redeemLink(link)
	if got := b.identity(); got != "viewer/bob" || b.Jar.Cookies(at)[0].Value == old[0].Value {
		t.Errorf("after a second sign-in: signed in as %s, want viewer/bob with a new cookie", got)
	}
	b.do(http.MethodPost, "https://desk.test/sign-in/out", url.Values{})
	if got := b.identity(); got != "nobody" {
		t.Errorf("after signing out: signed in as %s, want no session", got)
	}
	b.Jar.SetCookies(at, old)
	if got := b.identity(); got != "nobody" {
		t.Errorf("with the replaced cookie: signed in as %s, want no session", got)
	}
}

// TestSessionCookieHasSecureAttributes checks that the session cookie has the __Host- prefix, and
// is HttpOnly, Secure and SameSite=Lax.
func TestSessionCookieHasSecureAttributes(t *testing.T) {
	c := newSite(t, nil).newCookie(sessionCookie, "x", 0).String()
	if c != "__Host-tidegate=x; Path=/; HttpOnly; Secure; SameSite=Lax" {
		t.Errorf("cookie = %q, want %q", c, "__Host-tidegate=x; Path=/; HttpOnly; Secure; SameSite=Lax")
	}
}

// TestClientCertificateIdentifiesUser checks that a person's client certificate of this cluster
// suffices to identify a user, and that a session cookie takes precedence over it.
func TestClientCertificateIdentifiesUser(t *testing.T) {
	s := newSite(t, nil)
	for uri, want := range map[string]bool{
		"tidegate://lab/operator/alice": true, "tidegate://lab/customer/uni-a/bob": true, "tidegate://lab/detector/fnm": false, "tidegate://lab/member/n1": false,
		"tidegate://other/operator/alice": false,
	} {
		u, err := url.Parse(uri)
		if err != nil {
			t.Fatal(err)
		}
		r := httptest.NewRequest(http.MethodGet, "https://desk.test/", http.NoBody)
		r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{URIs: []*url.URL{u}}}}}
		if _, ok := s.User(r); ok != want {
			t.Errorf("User with certificate %s: ok = %t, want %t", uri, ok, want)
		}
		r.AddCookie(s.newCookie(sessionCookie, s.sessions.add(session{identity: auth.Identity{Role: auth.Viewer, Name: "carol"}}), 0))
		if got, _ := s.User(r); got.Identity.String() != "viewer/carol" {
			t.Errorf("User with certificate %s and carol's session = %s, want viewer/carol", uri, got.Identity)
		}
	}
}

// TestSessionStoreEvictsOldestSessions checks that repeated sign-ins of one user evict only that
// user's oldest session, and that a full store evicts the oldest session overall.
func TestSessionStoreEvictsOldestSessions(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		// The store has room for 12 sessions.
		b := newSessionStore(policy.NewState, 12, time.Hour, time.Hour)
		put := func(name string) string {
			time.Sleep(time.Second)
			return b.add(session{identity: auth.Identity{Role: auth.Viewer, Name: name}})
		}
		// Alice signs in once more often than maxPerIdentity (10) allows.
		bob, first, second := put("bob"), put("alice"), put("alice")
		for range maxPerIdentity - 1 {
			put("alice")
		}
		has := func(secret string) bool { _, ok := b.get(secret, false); return ok }
		if diff := cmp.Diff([]bool{true, false, true}, []bool{has(bob), has(first), has(second)}); diff != "" {
			t.Errorf("whether bob's, alice's first and alice's second session are kept (-want +got):\n%s", diff)
		}
		// The store holds 11 sessions, so the second of these evicts the oldest, which is bob's.
		carol, dave := put("carol"), put("dave")
		if diff := cmp.Diff([]bool{false, true, true}, []bool{has(bob), has(carol), has(dave)}); diff != "" || len(b.sessions) != 12 {
			t.Errorf("%d sessions are kept, want 12; whether bob's, carol's and dave's are kept (-want +got):\n%s", len(b.sessions), diff)
		}
	})
}

// TestSafeRedirectPath checks that a local path is kept as the target after sign-in, and that
// anything that could lead to another site, or is too long, is replaced by "/".
func TestSafeRedirectPath(t *testing.T) {
	for next, want := range map[string]string{
		"/": "/", "/attack/M17?x=1": "/attack/M17?x=1", "": "/", "//evil.test/": "/", "https://evil.test/": "/", `/\evil.test`: "/", "/\t/evil.test": "/",
		"javascript:alert(1)": "/", "x": "/", "/" + strings.Repeat("a", 1000): "/",
	} {
		if got := safeRedirectPath(next); got != want {
			t.Errorf("safeRedirectPath(%q) = %q, want %q", next, got, want)
		}
	}
}

// TestCookiesStayBelowBasePath checks that the cookies of a web UI below a path are limited to that
// path, and that the one-time link and the OIDC redirect URI contain it.
func TestCookiesStayBelowBasePath(t *testing.T) {
	s, err := New(Config{URL: "https://desk.test/ddos/", Provider: providerConfig()}, Deps{State: policy.NewState, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	const wantCookie = "__Secure-tidegate=x; Path=/ddos; HttpOnly; Secure; SameSite=Lax"
	if got := s.newCookie(sessionCookie, "x", 0).String(); got != wantCookie {
		t.Errorf("cookie = %q, want %q", got, wantCookie)
	}
	link, _ := s.Link(auth.Identity{Role: auth.Viewer, Name: "vera"}, auth.Certificate{})
	for _, got := range []string{link, s.provider.callbackURL} {
		if want := "https://desk.test/ddos/sign-in/"; !strings.HasPrefix(got, want) {
			t.Errorf("URL = %q, want the prefix %q", got, want)
		}
	}
}

// TestSignInLinkReturnsToOpenedPage checks that a sign-in with a link leads once to the page that
// asked for it, and only if that is a page of the web UI.
func TestSignInLinkReturnsToOpenedPage(t *testing.T) {
	for next, want := range map[string]string{
		"/incidents/I1?range=5m": "/incidents/I1",
		"https://login.test/":    "/",
		"//login.test/":          "/",
		"/%2e%2e/other":          "/",
	} {
		s := newSite(t, nil)
		b := s.browser()
		b.do(http.MethodGet, "https://desk.test/sign-in/?next="+url.QueryEscape(next), nil)
		for _, want := range []string{want, "/"} {
			link, _ := s.Link(auth.Identity{Role: auth.Operator, Name: "alice"}, auth.Certificate{})
			if _, got := b.redeemLink(link); got != want+" operator/alice" {
				t.Errorf("after opening %q, the sign-in led to %q, want %s", next, got, want)
			}
		}
	}
}
