package webui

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
		// The checksums are those of the npm package htmx.org 4.0.2 (directories dist and
		// dist/ext).
		"htmx.min.js":   "fd25ba3fe5e44768756f23862a6daa4f928192199a121e825e882e719bc8aabd",
		"hx-sse.min.js": "650d88a96a017a50ca0e16ffcf8663ca9ebd12a7e2e73ab22086540e5924ce5f",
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
