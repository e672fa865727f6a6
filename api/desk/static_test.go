package desk

import (
	"crypto/sha256"
	"encoding/hex"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestStaticFilesMatchChecksumsAndSizeLimits checks that the vendored files and their licence match
// the upstream release, and that scripts and styles are served compressed and are small enough for
// a slow mobile connection.
func TestStaticFilesMatchChecksumsAndSizeLimits(t *testing.T) {
	for name, want := range map[string]string{
		// The checksums are those of the npm package htmx.org 4.0.1 (directories dist and
		// dist/ext).
		"htmx.min.js":   "a0abb04f2f45a1f89d1d4844023245537e5e6014c87b144553e0607b4cc32130",
		"hx-sse.min.js": "18ef2761356ec1fe0bb6d92612315b37517a7c1e9856b661c5ae81fef239d103",
		"LICENSE.htmx":  "d3d2456f76414f2456104660ebd65aff1c04cd7966b942bdabd63f3cdb316a38", // 0BSD
	} {
		data, err := fs.ReadFile(staticFS, "static/"+name)
		if sum := sha256.Sum256(data); err != nil || hex.EncodeToString(sum[:]) != want {
			t.Errorf("%s has the checksum %x, want %s (%v)", name, sum, want, err)
		}
	}
	h, err := newStaticHandler()
	if err != nil {
		t.Fatal(err)
	}
	files, err := fs.Glob(staticFS, "static/*")
	if err != nil {
		t.Fatal(err)
	}
	all := 0
	for _, name := range files {
		if name = strings.TrimPrefix(name, "static/"); !strings.HasSuffix(name, ".js") && !strings.HasSuffix(name, ".css") {
			continue
		}
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/x", nil)
		r.URL.Path = name
		r.Header.Set("Accept-Encoding", "gzip, br")
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != http.StatusOK || w.Header().Get("Content-Encoding") != "gzip" || !strings.HasPrefix(w.Header().Get("Content-Type"), "text/") {
			t.Errorf("GET %s = %d with headers %v, want 200, gzip and a text content type", name, w.Code, w.Header())
		}
		all += w.Body.Len()
	}
	if all > 25_000 {
		t.Errorf("scripts and styles have %d bytes compressed, want at most 25,000", all)
	}
}
