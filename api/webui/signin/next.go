package signin

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// nextCookie is the name of the cookie that holds the page for which the browser was sent to the
// sign-in page. A sign-in link is made on the command line, so it cannot carry that page itself.
// The cookie expires after nextCookieMaxAge seconds, which leaves time to fetch a link.
const (
	nextCookie       = "tidegate-next"
	nextCookieMaxAge = 900
)

// rememberNextPage stores the path of the page to show after a sign-in with a link.
func (s *SignIn) rememberNextPage(w http.ResponseWriter, next string) {
	http.SetCookie(w, s.newCookie(nextCookie, url.QueryEscape(next), nextCookieMaxAge))
}

// takeNextPage returns the path that rememberNextPage stored, or "/", and deletes it.
func (s *SignIn) takeNextPage(w http.ResponseWriter, r *http.Request) string {
	c, err := r.Cookie(s.cookieName(nextCookie))
	if err != nil {
		return "/"
	}
	http.SetCookie(w, s.newCookie(nextCookie, "", -1))
	next, _ := url.QueryUnescape(c.Value) // A damaged value yields the home page.
	return safeRedirectPath(next)
}

// safeRedirectPath returns its argument if that is a path of the web UI, and "/" otherwise. This
// prevents open redirects through links to the sign-in page.
func safeRedirectPath(next string) string {
	u, err := url.Parse(next) // Parse rejects control characters.
	if err != nil || len(next) > 1000 {
		return "/"
	}
	namesHost := u.IsAbs() || u.Host != "" || strings.HasPrefix(next, "//")
	isPlainPath := strings.HasPrefix(next, "/") && !strings.Contains(next, `\`)
	// Browsers resolve ".." even if it is escaped, which could lead out of the base path.
	ascends := slices.Contains(strings.Split(u.Path, "/"), "..")
	if namesHost || !isPlainPath || ascends {
		return "/"
	}
	return next
}
