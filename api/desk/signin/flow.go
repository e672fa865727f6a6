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

// flowCookie holds a flow while somebody signs in at the provider, for flowTime seconds. No node has to remember it.
const (
	flowCookie = "__Host-tidegate-flow"
	flowTime   = 600
)

func (f flow) String() string {
	return strings.Join([]string{f.state, f.nonce, f.verifier, url.QueryEscape(f.next)}, ".")
}

func flowOf(r *http.Request) (flow, bool) {
	c, err := r.Cookie(flowCookie)
	if err != nil {
		return flow{}, false
	}
	parts := strings.SplitN(c.Value, ".", 4)
	if len(parts) != 4 {
		return flow{}, false
	}
	next, err := url.QueryUnescape(parts[3])
	return flow{parts[0], parts[1], parts[2], ownPage(next)}, err == nil
}

// ownPage returns next if it is a page of the desk, else the first one: nobody is sent elsewhere by a link to the sign-in.
func ownPage(next string) string {
	u, err := url.Parse(next) // Parse rejects control characters.
	if err != nil || len(next) > 1000 {
		return "/"
	}
	namesHost := u.IsAbs() || u.Host != "" || strings.HasPrefix(next, "//")
	isPlainPath := strings.HasPrefix(next, "/") && !strings.Contains(next, `\`)
	if namesHost || !isPlainPath {
		return "/"
	}
	return next
}

// toProvider sends the browser to the provider. It is a link and no form: a form's answer may not lead to another site.
func (s *SignIn) toProvider(w http.ResponseWriter, r *http.Request) {
	if s.deps.State().Level() < policy.LevelRelease { // older nodes know no accounts, and no revocation
		s.show(w, page{
			code: http.StatusServiceUnavailable, Title: "The cluster is being upgraded",
			Text: "You can sign in with the provider once an admin has run tidegate cluster finalize.", ByLink: true,
		})
		return
	}
	f := flow{state: rand.Text(), nonce: rand.Text(), verifier: oauth2.GenerateVerifier(), next: ownPage(r.FormValue("next"))}
	to, err := s.provider.begin(r.Context(), f)
	if err != nil {
		s.providerFailed(w, err)
		return
	}
	http.SetCookie(w, newCookie(flowCookie, f.String(), flowTime))
	http.Redirect(w, r, to, http.StatusSeeOther)
}

// fromProvider signs in whom the provider sends back.
func (s *SignIn) fromProvider(w http.ResponseWriter, r *http.Request) {
	f, ok := flowOf(r)
	http.SetCookie(w, newCookie(flowCookie, "", -1))
	if state := r.FormValue("state"); !ok || subtle.ConstantTimeCompare([]byte(state), []byte(f.state)) != 1 {
		if _, already := s.User(r); already { // in another tab, or the page was loaded again
			http.Redirect(w, r, "/", http.StatusSeeOther)
			return
		}
		s.show(w, page{
			code: http.StatusBadRequest, Title: "This sign-in did not begin here",
			Text: "It was begun in another browser or more than 10 minutes ago, or was finished before.", Href: Path, Link: "Begin again",
		})
		return
	}
	if why := r.FormValue("error"); why != "" {
		s.deps.Logger.Warn("the provider refused a sign-in", "error", why, "description", r.FormValue("error_description"))
		s.show(w, page{
			code: http.StatusForbidden, Title: "The provider did not sign you in",
			Text: fmt.Sprintf("It says: %.100s. %.500s", why, r.FormValue("error_description")),
			Href: Path, Link: "Begin again", ByLink: true,
		})
		return
	}
	id, claims, err := s.provider.finish(r.Context(), f, r.FormValue("code"), s.deps.State().Level())
	choices := s.choices(id, claims)
	switch {
	case errors.Is(err, errClaim):
		s.deps.Logger.Error("cannot sign somebody in", "error", err)
		s.show(w, page{
			code: http.StatusInternalServerError, Title: "The provider does not say who you are",
			Text: "Tell an admin: " + err.Error() + ".", ByLink: true,
		})
		return
	case err != nil:
		s.providerFailed(w, err)
		return
	case len(choices) == 0:
		why := s.provider.whyNoRole(claims)
		s.deps.Logger.Warn("no group of an account has a role", "name", id.Name, "account", id.Account, "why", why)
		s.show(w, noRole(id.Name, why))
		return
	}
	e := entry{who: id, choices: choices}
	next := f.next
	if len(choices) == 1 {
		e.who = choices[0]
		s.deps.Logger.Info("signed in", "by", e.who.String())
	} else {
		next = Path + "?next=" + url.QueryEscape(next)
	}
	s.begin(w, r, e)
	http.Redirect(w, r, next, http.StatusSeeOther)
}

// choices returns the identities that an account may take: its staff roles, or else one for each of its customers.
func (s *SignIn) choices(account auth.Identity, claims map[string]any) []auth.Identity {
	var out []auth.Identity
	for _, role := range s.provider.rolesOf(claims[s.provider.cfg.Groups]) {
		out = append(out, auth.Identity{Role: role, Name: account.Name, Account: account.Account})
	}
	if len(out) > 0 {
		return out
	}
	for _, id := range s.provider.customersOf(claims, s.deps.State()) {
		out = append(out, auth.Identity{Role: auth.Customer, Name: id + "/" + account.Name, Account: account.Account})
	}
	return out
}

// choiceName is how forms and buttons name one of the choices: "operator", "customer uni-a".
func choiceName(id auth.Identity) string {
	return strings.TrimSpace(string(id.Role) + " " + string(id.CustomerID()))
}

// providerFailed answers when the provider does not do its part.
func (s *SignIn) providerFailed(w http.ResponseWriter, err error) {
	s.deps.Logger.Warn("OIDC sign-in failed", "error", err)
	p := page{
		code: http.StatusServiceUnavailable, Title: "The provider does not answer",
		Text: "Mitigations are not affected. The log of node " + s.cfg.Node + " has the cause.", Href: Path, Link: "Try again", ByLink: true,
	}
	if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		p.Title = "The provider did not confirm the sign-in"
		p.Text = fmt.Sprintf("It says: %.100s. %.500s", cmp.Or(refusal.ErrorCode, refusal.Response.Status), refusal.ErrorDescription)
	} else if _, unreachable := errors.AsType[*url.Error](err); !unreachable {
		p.Title = "The provider's answer cannot be used"
		p.Text = fmt.Sprintf("Tell an admin: %.300s.", err)
	}
	s.show(w, p)
}
