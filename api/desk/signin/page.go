package signin

import (
	"bytes"
	_ "embed" // the template
	"fmt"
	"html/template"
	"net/http"
	"net/url"

	"github.com/tidegate/tidegate/api/auth"
)

//go:embed page.tmpl
var pageText string

// page is what somebody sees who is not signed in. It has not the frame of the other pages, whose links would lead back here.
type page struct {
	code        int // 0: 200
	Title, Text string
	Href, Link  string // what to do next; empty: nothing
	Forms       []form
	ByLink      bool // explain how to sign in by a link

	Node, Cluster string
}

// form is a button that posts a value.
type form struct{ Action, Name, Value, Button, Note, Next string }

// show answers with a page.
func (s *SignIn) show(w http.ResponseWriter, p page) {
	p.Node, p.Cluster = s.cfg.Node, s.cfg.Cluster
	t, err := template.New("page").Parse(pageText)
	var b bytes.Buffer
	if err == nil {
		err = t.Execute(&b, p)
	}
	if err != nil {
		s.deps.Logger.Error("cannot make page", "error", err)
		http.Error(w, p.Title+". "+p.Text, http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	if p.code != 0 {
		w.WriteHeader(p.code)
	}
	_, _ = w.Write(b.Bytes()) // who went away does not read
}

// showSignIn offers the ways to sign in; to somebody who is signed in the other roles, and the way out.
func (s *SignIn) showSignIn(w http.ResponseWriter, r *http.Request) {
	next := ownPage(r.FormValue("next"))
	e, ok := s.signedIn(r, true)
	if !ok {
		if u, ok := s.User(r); ok {
			s.show(w, page{Title: "You are " + u.Name, Text: "This browser has a certificate for role " + string(u.Role) + ".", Href: next, Link: "Go on"})
			return
		}
		p := page{Title: "Sign in", Text: "This node knows you by a URL from tidegate desk, or by a certificate in your browser.", ByLink: true}
		if s.provider != nil {
			p.Text = ""
			p.Href = providerPath + "?next=" + url.QueryEscape(next)
			p.Link = "Sign in with " + hostOf(s.provider.cfg.Issuer)
		}
		s.show(w, p)
		return
	}
	p := page{Title: "Which role do you need?", Text: "You can change it here at any time."}
	if e.who.Role != "" {
		p = page{Title: "You are " + e.who.Name, Text: "You have role " + string(e.who.Role) + ".", Href: next, Link: "Go on"}
	}
	for _, id := range e.choices {
		if name := choiceName(id); id != e.who {
			p.Forms = append(p.Forms, form{Action: rolePath, Name: "role", Value: name, Button: "Go on as " + name, Note: does(id.Role), Next: next})
		}
	}
	p.Forms = append(p.Forms, form{Action: outPath, Button: "Sign out"})
	s.show(w, p)
}

// does says what a role is for that is one of several.
func does(r auth.Role) string {
	switch r {
	case auth.Approver:
		return "approves what others ask for"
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

func linkOver() page {
	return page{
		code: http.StatusGone, Title: "This link is used up or too old", ByLink: true,
		Text: fmt.Sprintf("It signs in once, within %d minutes. If you did not use it yourself, somebody else did: tell an admin.", int(LinkTime.Minutes())),
	}
}

// noRole tells somebody whom the provider knows which groups would help.
func noRole(name, why string) page {
	return page{
		code: http.StatusForbidden, Title: "You have no role here", Href: Path, Link: "Sign in again",
		Text: "The provider knows you as " + name + ". " + why,
	}
}
