package signin

import (
	"bytes"
	_ "embed" // for the page template
	"fmt"
	"html/template"
	"net/http"
	"net/url"

	"github.com/tidegate/tidegate/api/auth"
)

//go:embed page.tmpl
var pageText string

// page holds the template data of a sign-in page. These pages lack the web UI's navigation, whose
// links would only redirect back to the sign-in.
type page struct {
	status      int // HTTP status; 0 means 200
	Title, Text string
	// Href and Link are the target and the text of the link to the next step. There is no link if
	// Link is empty.
	Href, Link string
	Forms      []form
	// ByLink is true if the page explains how to sign in with a link from `tidegate desk`.
	ByLink bool

	Node, Cluster string
}

// form is an HTML form with one button. It posts one field, given by Name and Value, to the URL in
// Action.
type form struct{ Action, Name, Value, Button, Note, Next string }

// renderPage writes p to w as an HTML response that must not be cached.
func (s *SignIn) renderPage(w http.ResponseWriter, p page) {
	p.Node, p.Cluster = s.cfg.Node, s.cfg.Cluster
	t, err := template.New("page").Parse(pageText)
	var b bytes.Buffer
	if err == nil {
		err = t.Execute(&b, p)
	}
	if err != nil {
		s.deps.Logger.Error("cannot render page", "error", err)
		http.Error(w, p.Title+". "+p.Text, http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	if p.status != 0 {
		w.WriteHeader(p.status)
	}
	_, _ = w.Write(b.Bytes()) // A write error means that the client has disconnected.
}

// showSignIn renders the available sign-in methods. For a user who is signed in, it renders the
// other available roles and a sign-out button.
func (s *SignIn) showSignIn(w http.ResponseWriter, r *http.Request) {
	next := safeRedirectPath(r.FormValue("next"))
	e, ok := s.currentSession(r, true)
	if !ok {
		if u, ok := s.User(r); ok {
			s.renderPage(w, page{
				Title: "You are " + u.Name, Text: "This browser has a certificate for role " + string(u.Role) + ".",
				Href: next, Link: "Continue",
			})
			return
		}
		if next != "/" {
			s.rememberNextPage(w, next)
		}
		p := page{Title: "Sign in", Text: "Sign in with a link from tidegate desk, or with a client certificate in your browser.", ByLink: true}
		if s.provider != nil {
			p.Text = ""
			p.Href = providerPath + "?next=" + url.QueryEscape(next)
			p.Link = "Sign in with " + hostOf(s.provider.cfg.Issuer)
		}
		s.renderPage(w, p)
		return
	}
	p := page{Title: "Which role do you need?", Text: "You can change it here at any time."}
	if e.identity.Role != "" {
		p = page{Title: "You are " + e.identity.Name, Text: "You have role " + string(e.identity.Role) + ".", Href: next, Link: "Continue"}
	}
	for _, id := range e.choices {
		if name := roleChoiceName(id); id != e.identity {
			p.Forms = append(p.Forms, form{Action: rolePath, Name: "role", Value: name, Button: "Continue as " + name, Note: roleDescription(id.Role), Next: next})
		}
	}
	p.Forms = append(p.Forms, form{Action: signOutPath, Button: "Sign out"})
	s.renderPage(w, p)
}

// roleDescription returns a short explanation of a role, for users who can choose between several.
func roleDescription(r auth.Role) string {
	switch r {
	case auth.Approver:
		return "approves or rejects other users' requests"
	case auth.Customer:
		return "sees this customer's attacks and reports"
	default:
		return "starts, changes and withdraws mitigations"
	}
}

func hostOf(address string) string {
	if u, err := url.Parse(address); err == nil {
		return u.Host
	}
	return address
}

func linkExpiredPage() page {
	return page{
		status: http.StatusGone, Title: "This sign-in link has expired or was already used", ByLink: true,
		Text: fmt.Sprintf("A link works once, within %d minutes. If you did not use it, another person may have: notify an admin.",
			int(LinkTime.Minutes())),
	}
}

// noRolePage returns the error page for a user whom the provider authenticated, but whose claims
// grant no role.
func noRolePage(name, explanation string) page {
	return page{
		status: http.StatusForbidden, Title: "Your account has no tidegate role", Href: Path, Link: "Sign in again",
		Text: "The identity provider authenticated you as " + name + ". " + explanation,
	}
}
