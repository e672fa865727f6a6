package webui

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"unicode/utf8"

	"github.com/tidegate/tidegate/api/webui/signin"
)

// form is a submitted HTML form, together with the user who submitted it.
type form struct {
	*http.Request
	user signin.User
}

// requestID returns the idempotency key for the form's API call. It is derived from the user, the
// form's path and the "state" field, so that a form that is submitted twice takes effect once.
func (f *form) requestID() string {
	return "desk-" + hashOf(f.user.String(), f.URL.Path, f.PostFormValue("state"))
}

// hashOf returns a short hash of the given lines.
func hashOf(lines ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(lines, "\n")))
	return hex.EncodeToString(sum[:12])
}

// noReason is recorded for a form that is a single button, because the API requires a reason.
const noReason = "(no reason given)"

// reason returns the reason that the user gave. If it is empty, the API refuses the request.
func (f *form) reason() string {
	if !f.PostForm.Has("reason") {
		return noReason
	}
	return strings.TrimSpace(f.PostFormValue("reason"))
}

// returnURL returns the URL of the page that contained the form, from the "back" field. It returns
// byDefault unless the field holds a local path.
func (f *form) returnURL(byDefault string) string {
	u, err := url.ParseRequestURI(f.PostFormValue("back"))
	if err != nil {
		return byDefault
	}
	isLocal := u.Host == "" && strings.HasPrefix(u.Path, "/") && !strings.HasPrefix(u.Path, "//")
	if isLocal {
		return u.RequestURI()
	}
	return byDefault
}

// readForm parses a posted form. If the form is too large or malformed, readForm writes an error
// response and returns false.
func readForm(w http.ResponseWriter, r *http.Request) bool {
	err := r.ParseForm()
	_, tooLarge := errors.AsType[*http.MaxBytesError](err)
	switch {
	case tooLarge || r.ContentLength > maxFormBytes:
		http.Error(w, fmt.Sprintf("Nothing was done: the form is larger than %d KiB. Go back and shorten it.", maxFormBytes>>10), http.StatusRequestEntityTooLarge)
	case err != nil || !isValidUTF8(r.PostForm):
		http.Error(w, "Nothing was done: the form is incomplete or not URL-encoded UTF-8. Go back and send it again.", http.StatusBadRequest)
	default:
		return true
	}
	return false
}

func isValidUTF8(form url.Values) bool {
	for _, values := range form {
		if !utf8.ValidString(strings.Join(values, " ")) {
			return false
		}
	}
	return true
}
