package signin

import (
	"cmp"
	"net/http"
	"net/url"
	"path"
	"strings"
)

// sessionCookie is the name, without its prefix, of the cookie that holds the session's secret.
const sessionCookie = "tidegate"

// BasePath returns the path below which browsers reach the web UI, such as "/ddos", in its escaped
// form. It returns "" if the web UI is at the root of its host.
func (s *SignIn) BasePath() string { return s.basePath }

// basePathOf returns the path of a URL in the form that SignIn.BasePath returns.
func basePathOf(address string) (string, error) {
	u, err := url.Parse(address)
	if err != nil {
		return "", err
	}
	return strings.TrimSuffix(path.Clean("/"+u.EscapedPath()), "/"), nil
}

// cookieName returns the full name of a cookie. The prefix __Host- makes browsers reject the cookie
// if another host sets it, but requires the path "/". Below a base path, the prefix is __Secure-,
// so that the cookie is not sent to the other applications and nodes that share the host.
func (s *SignIn) cookieName(name string) string {
	if s.basePath == "" {
		return "__Host-" + name
	}
	return "__Secure-" + name
}

// newCookie returns a cookie that browsers send only to this web UI and over TLS, and hide from
// scripts. It is SameSite=Lax, so it is also sent when the user follows a link from another site.
func (s *SignIn) newCookie(name, value string, maxAge int) *http.Cookie {
	return &http.Cookie{
		Name: s.cookieName(name), Value: value, Path: cmp.Or(s.basePath, "/"), MaxAge: maxAge,
		Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode,
	}
}
