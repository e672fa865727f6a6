package signin

import (
	"cmp"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/oauth2"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
)

// flowCookie is the name of the cookie that holds the authFlow while a user signs in at the OIDC
// provider, so that the nodes need not store it. The cookie expires after flowCookieMaxAge seconds.
const (
	flowCookie       = "tidegate-flow"
	flowCookieMaxAge = 600
)

// String encodes the flow as the value of flowCookie.
func (f authFlow) String() string {
	return strings.Join([]string{f.state, f.nonce, f.verifier, url.QueryEscape(f.next)}, ".")
}

// flowFromCookie decodes the request's flowCookie, and reports whether it is present and
// well-formed.
func (s *SignIn) flowFromCookie(r *http.Request) (authFlow, bool) {
	c, err := r.Cookie(s.cookieName(flowCookie))
	if err != nil {
		return authFlow{}, false
	}
	parts := strings.SplitN(c.Value, ".", 4)
	if len(parts) != 4 {
		return authFlow{}, false
	}
	next, err := url.QueryUnescape(parts[3])
	return authFlow{parts[0], parts[1], parts[2], safeRedirectPath(next)}, err == nil
}

// redirectToProvider starts an OIDC sign-in by redirecting the browser to the provider. It is
// reached by a link instead of a form, because the Content-Security-Policy does not let a form's
// response redirect to another site.
func (s *SignIn) redirectToProvider(w http.ResponseWriter, r *http.Request) {
	f := authFlow{state: rand.Text(), nonce: rand.Text(), verifier: oauth2.GenerateVerifier(), next: safeRedirectPath(r.FormValue("next"))}
	to, err := s.provider.authorizationURL(r.Context(), f)
	if err != nil {
		s.showProviderError(w, err)
		return
	}
	http.SetCookie(w, s.newCookie(flowCookie, f.String(), flowCookieMaxAge))
	http.Redirect(w, r, to, http.StatusSeeOther)
}

// handleCallback completes an OIDC sign-in when the provider redirects the browser back. It starts
// a session, and sends a user with several possible identities to the page for choosing one.
func (s *SignIn) handleCallback(w http.ResponseWriter, r *http.Request) {
	f, ok := s.flowFromCookie(r)
	http.SetCookie(w, s.newCookie(flowCookie, "", -1))
	if state := r.FormValue("state"); !ok || subtle.ConstantTimeCompare([]byte(state), []byte(f.state)) != 1 {
		if _, already := s.User(r); already {
			// The user signed in from another tab, or reloaded this page.
			http.Redirect(w, r, "/", http.StatusSeeOther)
			return
		}
		s.renderPage(w, page{
			status: http.StatusBadRequest, Title: "This sign-in attempt is not valid",
			Text: "It was started in another browser or more than 10 minutes ago, or has already been completed.",
			Href: Path, Link: "Sign in again",
		})
		return
	}
	if why := r.FormValue("error"); why != "" {
		s.deps.Logger.Warn("OIDC provider refused a sign-in", "error", why, "description", r.FormValue("error_description"))
		s.renderPage(w, page{
			status: http.StatusForbidden, Title: "The identity provider refused the sign-in",
			Text: fmt.Sprintf("The provider returned: %.100s. %.500s", why, r.FormValue("error_description")),
			Href: Path, Link: "Sign in again", ByLink: true,
		})
		return
	}
	id, claims, err := s.provider.exchangeCode(r.Context(), f, r.FormValue("code"))
	choices := s.allowedIdentities(id, claims)
	switch {
	case errors.Is(err, errClaim):
		s.deps.Logger.Error("OIDC sign-in failed: cannot identify the user", "error", err)
		s.renderPage(w, page{
			status: http.StatusInternalServerError, Title: "The identity provider did not identify you",
			Text: "Report this error to an admin: " + err.Error() + ".", ByLink: true,
		})
		return
	case err != nil:
		s.showProviderError(w, err)
		return
	case len(choices) == 0:
		why := s.provider.explainMissingRole(claims)
		s.deps.Logger.Warn("OIDC sign-in refused: the account's groups grant no role", "name", id.Name, "account", id.Account, "why", why)
		s.renderPage(w, noRolePage(id.Name, why))
		return
	}
	e := session{identity: id, choices: choices}
	next := f.next
	if len(choices) == 1 {
		e.identity = choices[0]
		s.deps.Logger.Info("signed in", "by", e.identity.String())
	} else {
		next = Path + "?next=" + url.QueryEscape(next)
	}
	s.startSession(w, r, e)
	http.Redirect(w, r, next, http.StatusSeeOther)
}

// allowedIdentities returns the identities that an OIDC account may use: one for each of its staff
// roles or, if it has none, one for each of its customers.
func (s *SignIn) allowedIdentities(account auth.Identity, claims map[string]any) []auth.Identity {
	var out []auth.Identity
	roles := s.provider.rolesFromGroups(lookupClaim(claims, s.provider.cfg.Groups))
	// During a rolling upgrade, the leader may not know the combined role, and would refuse all of
	// the user's writes. Until the upgrade is finalized, the user therefore chooses one role.
	if len(roles) > 1 && s.deps.State().Level() >= policy.Level9 {
		roles = []auth.Role{auth.OperatorApprover}
	}
	for _, role := range roles {
		out = append(out, auth.Identity{Role: role, Name: account.Name, Account: account.Account})
	}
	if len(out) > 0 {
		return out
	}
	for _, id := range s.provider.customersFromClaims(claims, s.deps.State()) {
		out = append(out, auth.Identity{Role: auth.Customer, Name: id + "/" + account.Name, Account: account.Account})
	}
	return out
}

// roleChoiceName returns the name of an identity in the form for choosing a role, such as "operator" or
// "customer uni-a".
func roleChoiceName(id auth.Identity) string {
	return strings.TrimSpace(string(id.Role) + " " + string(id.CustomerID()))
}

// showProviderError logs err and renders an error page for a provider that is unreachable, rejected
// the request or sent an unusable response.
func (s *SignIn) showProviderError(w http.ResponseWriter, err error) {
	s.deps.Logger.Warn("OIDC sign-in failed", "error", err)
	p := page{
		status: http.StatusServiceUnavailable, Title: "The identity provider is unreachable",
		Text: "Mitigations are not affected. See the log of node " + s.cfg.Node + " for the cause.",
		Href: Path, Link: "Try again", ByLink: true,
	}
	if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		p.Title = "The identity provider did not confirm the sign-in"
		p.Text = fmt.Sprintf("The provider returned: %.100s. %.500s", cmp.Or(refusal.ErrorCode, refusal.Response.Status), refusal.ErrorDescription)
	} else if _, unreachable := errors.AsType[*url.Error](err); !unreachable {
		p.Title = "The identity provider's response is not valid"
		p.Text = fmt.Sprintf("Report this error to an admin: %.300s.", err)
	}
	s.renderPage(w, p)
}
