// Package signin authenticates the users of the web UI (package webui). A user signs in through an
// OpenID Connect (OIDC) provider, with a one-time link from `tidegate desk`, or with a client
// certificate of the cluster in the browser.
//
// internal/node creates a SignIn with New, which does not contact the provider until a user signs
// in. Package webui passes the requests below Path to the SignIn, and calls its User method to
// authenticate other requests.
//
// Sessions are identified by a cookie and are kept only in this node's memory. A session ends when
// it times out, when the certificate or token on which it is based becomes invalid, or when it is
// revoked in the cluster's log.
package signin

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// Timeouts of sessions and sign-in links.
const (
	// IdleTime is how long a session lasts without a page request.
	IdleTime = time.Hour
	// LinkTime is how long an unused sign-in link is valid.
	LinkTime = 5 * time.Minute
)

// Limits on the sessions and sign-in links in memory.
const (
	maxSignIns     = 10_000
	maxLinks       = 1000
	maxPerIdentity = 10 // sessions per identity; the same limit applies to its sign-in links
)

// Config holds the sign-in settings from the node's configuration file.
type Config struct {
	Cluster, Node string
	// URL is the base URL under which browsers reach this node's web UI. If it has a path, the
	// caller must add that path to redirects and links, as package webui does.
	URL      string
	Provider *Provider // nil if OIDC is not configured
}

// Deps holds the dependencies of a SignIn. Both fields are required.
type Deps struct {
	// State returns the cluster's current state, for checking tokens, customers and revocations.
	State  func() *policy.State
	Logger *slog.Logger
}

// User is an authenticated user of the web UI.
type User struct {
	auth.Identity
	// Proof authenticates the user's API calls over the in-process connection auth.Inside.
	Proof credentials.AuthInfo
}

// SignIn serves the sign-in pages of one node's web UI, and holds its sessions and sign-in links.
type SignIn struct {
	cfg      Config
	deps     Deps
	basePath string
	provider *oidcClient // nil if OIDC is not configured
	sessions *sessionStore
	links    *sessionStore
	handler  http.Handler
}

// New returns a SignIn. It returns an error if a dependency is missing.
func New(cfg Config, deps Deps) (*SignIn, error) {
	if deps.State == nil || deps.Logger == nil {
		return nil, errors.New("cannot create the sign-in handler: Deps.State and Deps.Logger are required")
	}
	cfg.URL = strings.TrimSuffix(cfg.URL, "/")
	basePath, err := basePathOf(cfg.URL)
	if err != nil {
		return nil, fmt.Errorf("cannot use the URL of the web UI: %w", err)
	}
	s := &SignIn{
		cfg: cfg, deps: deps, basePath: basePath,
		sessions: newSessionStore(deps.State, maxSignIns, IdleTime, record.MaxSignIn), links: newSessionStore(deps.State, maxLinks, LinkTime, LinkTime),
	}
	mux := http.NewServeMux()
	if cfg.Provider != nil {
		s.provider = newOIDCClient(*cfg.Provider, cfg.URL+callbackPath)
		mux.HandleFunc("GET "+providerPath, s.redirectToProvider)
		mux.HandleFunc("GET "+callbackPath, s.handleCallback)
	}
	mux.HandleFunc("GET "+Path, s.showSignIn)
	mux.HandleFunc("POST "+rolePath, s.chooseRole)
	mux.HandleFunc("POST "+signOutPath, s.signOut)
	mux.HandleFunc("GET "+linkPath+"{secret}", s.showLinkConfirmation)
	mux.HandleFunc("POST "+linkPath, s.redeemLink)
	s.handler = http.NewCrossOriginProtection().Handler(mux)
	return s, nil
}

// Path is the URL path of the sign-in page. The query parameter "next" names the page to show after
// signing in.
const Path = "/sign-in/"

const (
	providerPath = Path + "provider"
	callbackPath = Path + "callback"
	rolePath     = Path + "role"
	signOutPath  = Path + "out"
	linkPath     = Path + "link/"
)

// ServeHTTP handles the requests for the paths below Path.
func (s *SignIn) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.handler.ServeHTTP(w, r) }

// User returns the user who sent r, and reports whether the request is authenticated. A session
// takes precedence over the browser's client certificate. Requests for /live, which update an open
// page, do not restart the session's idle timeout.
func (s *SignIn) User(r *http.Request) (User, bool) {
	if e, ok := s.currentSession(r, r.URL.Path != "/live"); ok && e.identity.Role != "" {
		proof, err := auth.VouchFor(e.identity)
		return User{Identity: e.identity, Proof: proof}, err == nil
	}
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return User{}, false
	}
	id, err := auth.FromCertificate(r.TLS.VerifiedChains[0][0], s.cfg.Cluster)
	return User{Identity: id, Proof: credentials.TLSInfo{State: *r.TLS}}, err == nil && id.Role.IsPerson()
}

// currentSession returns the valid session that the request's cookie identifies, and restarts its
// idle timeout if touch is true. The session's role is empty until a user with several roles has
// chosen one.
func (s *SignIn) currentSession(r *http.Request, touch bool) (session, bool) {
	c, err := r.Cookie(s.cookieName(sessionCookie))
	if err != nil {
		return session{}, false
	}
	return s.sessions.get(c.Value, touch)
}

// startSession replaces the browser's current session, if any, with e, and sets a cookie with a new
// secret.
func (s *SignIn) startSession(w http.ResponseWriter, r *http.Request, e session) {
	s.endSession(r)
	http.SetCookie(w, s.newCookie(sessionCookie, s.sessions.add(e), 0))
}

// endSession removes the session that the request's cookie identifies, if there is one.
func (s *SignIn) endSession(r *http.Request) {
	if c, err := r.Cookie(s.cookieName(sessionCookie)); err == nil {
		s.sessions.pop(c.Value)
	}
}

func (s *SignIn) signOut(w http.ResponseWriter, r *http.Request) {
	s.endSession(r)
	http.SetCookie(w, s.newCookie(sessionCookie, "", -1))
	http.Redirect(w, r, Path, http.StatusSeeOther)
}

// chooseRole switches the session to the posted identity, for a user whose claims grant several
// roles or customers.
func (s *SignIn) chooseRole(w http.ResponseWriter, r *http.Request) {
	e, ok := s.currentSession(r, true)
	i := slices.IndexFunc(e.choices, func(id auth.Identity) bool { return roleChoiceName(id) == r.PostFormValue("role") })
	if !ok || i < 0 || s.deps.State().SignInsRevoked(e.choices[i].Principal()) > e.index {
		http.Redirect(w, r, Path, http.StatusSeeOther)
		return
	}
	e.identity = e.choices[i]
	s.startSession(w, r, e)
	s.deps.Logger.Info("signed in", "by", e.identity.String())
	http.Redirect(w, r, safeRedirectPath(r.PostFormValue("next")), http.StatusSeeOther)
}

// Link implements api.Links. It returns a one-time URL that signs a browser in with the given
// identity, and the URL's expiry time. The argument cert is the client certificate of the
// requester, if any.
func (s *SignIn) Link(id auth.Identity, cert auth.Certificate) (url string, expires time.Time) {
	secret := s.links.add(session{identity: id, cert: cert})
	return s.cfg.URL + linkPath + secret, time.Now().Add(LinkTime)
}

// showLinkConfirmation renders a page that asks the user to confirm signing in with a link. It does
// not consume the link, because chat programs and mail scanners open links.
func (s *SignIn) showLinkConfirmation(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Referrer-Policy", "no-referrer") // The URL contains the secret.
	secret := r.PathValue("secret")
	e, ok := s.links.get(secret, false)
	if !ok {
		s.renderPage(w, linkExpiredPage())
		return
	}
	s.renderPage(w, page{
		Title: "Sign in as " + e.identity.Name, Text: "You will have role " + string(e.identity.Role) + " on this node. The link works only once.",
		Forms: []form{{Action: linkPath, Name: "link", Value: secret, Button: "Sign in as " + e.identity.Name}},
	})
}

// redeemLink consumes the posted sign-in link and starts a session for its identity. It returns the
// browser to the page that required the sign-in.
func (s *SignIn) redeemLink(w http.ResponseWriter, r *http.Request) {
	e, ok := s.links.pop(r.PostFormValue("link"))
	if !ok {
		s.renderPage(w, linkExpiredPage())
		return
	}
	// Clear the link's expiry time, so that the session gets its full lifetime.
	e.expires = time.Time{}
	s.startSession(w, r, e)
	s.deps.Logger.Info("signed in with a one-time link", "by", e.identity.String())
	http.Redirect(w, r, s.takeNextPage(w, r), http.StatusSeeOther)
}
