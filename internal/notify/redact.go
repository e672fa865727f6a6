package notify

import (
	"net/http"
	"strings"
)

// maxErrorBody is the number of bytes that are read of a receiver's error response. It is far more
// than is logged, so that no secret is cut before withoutSecrets can recognize it.
const maxErrorBody = 16 << 10

// withoutSecrets removes the credentials, path and query of a request from the text of its
// response. Error pages often repeat them.
func withoutSecrets(text string, r *http.Request) string {
	_, credentials, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	_, password, _ := r.BasicAuth()
	secrets := []string{credentials, password, r.URL.EscapedPath(), r.URL.Path}
	for _, secret := range append(secrets, strings.Split(r.URL.RawQuery, "&")...) {
		if secret != "" && secret != "/" {
			text = strings.ReplaceAll(text, secret, "…")
		}
	}
	return text
}
