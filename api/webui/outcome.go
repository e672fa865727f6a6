package webui

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"time"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// outcome is the result of a submitted form.
type outcome struct {
	next string // URL of the page to show
	// text tells the user on that page what was done. It is empty only if nothing was written.
	text string
}

// confirm returns the outcome of a write, whose text is formatted as by fmt.Sprintf.
func confirm(next, format string, args ...any) outcome {
	return outcome{next: next, text: fmt.Sprintf(format, args...)}
}

// awaitsApproval returns the outcome of a request whose verdict is pending. A customer's verdict names
// only the mitigation, not the approval request.
func (a *API) awaitsApproval(v *pb.Verdict) outcome {
	id := cmp.Or(v.GetApproval(), v.GetMitigation())
	return confirm(a.approvalURL(id), "Your request for %s awaits approval. It has no effect until then.", id)
}

// A cookie carries the text of an outcome across the redirects to its page. Unlike a query
// parameter, it is shown only once, and a link from someone else cannot set it.
const (
	outcomeCookie = "__Secure-tidegate-outcome"
	// maxOutcomeRunes keeps the escaped text within the 4096 bytes that browsers store.
	maxOutcomeRunes = 600
)

// setOutcomeCookie stores text for the next page. An empty text deletes the cookie.
func (d *Desk) setOutcomeCookie(w http.ResponseWriter, text string) {
	c := &http.Cookie{
		Name: outcomeCookie, Value: url.QueryEscape(fmt.Sprintf("%.*s", maxOutcomeRunes, text)), Path: cmp.Or(d.cfg.BasePath, "/"),
		MaxAge: int(2 * pageTimeout / time.Second), Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode,
	}
	if text == "" {
		c.MaxAge = -1
	}
	http.SetCookie(w, c)
}

// takeOutcome returns the text of the outcome that led to request r, or "", and deletes it.
func (d *Desk) takeOutcome(w http.ResponseWriter, r *http.Request) string {
	c, err := r.Cookie(outcomeCookie)
	if err != nil || isPreviewUpdate(r) {
		return ""
	}
	d.setOutcomeCookie(w, "")
	text, _ := url.QueryUnescape(c.Value) // A damaged value yields no text.
	return text
}
