package desk

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"unicode/utf8"

	"github.com/tidegate/tidegate/api/desk/signin"
)

// form is what somebody sent with a button.
type form struct {
	*http.Request
	user signin.User
}

// once is the request id: the same for the same button on the same state of what it is about (its field "state"), so that what is
// pressed twice is done once.
func (f *form) once() string {
	sum := sha256.Sum256([]byte(strings.Join([]string{f.user.String(), f.URL.Path, f.PostFormValue("state")}, "\n")))
	return "desk-" + hex.EncodeToString(sum[:12])
}

// reason is why, as the person wrote it, or else byDefault.
func (f *form) reason(byDefault string) string {
	return cmp.Or(strings.TrimSpace(f.PostFormValue("reason")), byDefault)
}

// back is the page that the form stands on, or byDefault.
func (f *form) back(byDefault string) string {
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

// readForm parses a posted form. If it is too large or malformed, readForm answers the request and returns false.
func readForm(w http.ResponseWriter, r *http.Request) bool {
	err := r.ParseForm()
	_, tooLarge := errors.AsType[*http.MaxBytesError](err)
	switch {
	case tooLarge || r.ContentLength > maxForm:
		http.Error(w, fmt.Sprintf("Nothing was done: the form is larger than %d KiB. Go back and shorten it.", maxForm>>10), http.StatusRequestEntityTooLarge)
	case err != nil || !validText(r.PostForm):
		http.Error(w, "Nothing was done: the form is incomplete or not URL-encoded UTF-8. Go back and send it again.", http.StatusBadRequest)
	default:
		return true
	}
	return false
}

func validText(form url.Values) bool {
	for _, values := range form {
		if !utf8.ValidString(strings.Join(values, " ")) {
			return false
		}
	}
	return true
}
