package webui

import (
	"bytes"
	"compress/gzip"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"mime"
	"net/http"
	"path"
	"strings"
)

//go:embed static
var staticFS embed.FS

// newStaticHandler returns a handler that serves the embedded scripts, style sheet and icon. It
// serves the scripts and the style sheet compressed if the browser accepts gzip.
func newStaticHandler() (http.Handler, error) {
	files, err := fs.Sub(staticFS, "static")
	if err != nil {
		return nil, fmt.Errorf("cannot read the files of the web UI: %w", err)
	}
	packed := make(map[string][]byte)
	for _, name := range []string{"desk.css", "forms.js", "htmx.min.js", "hx-sse.min.js"} {
		data, err := fs.ReadFile(files, name)
		if err != nil {
			return nil, fmt.Errorf("cannot read the files of the web UI: %w", err)
		}
		var b bytes.Buffer
		z := gzip.NewWriter(&b)
		_, err = z.Write(data)
		if err = errors.Join(err, z.Close()); err != nil {
			return nil, fmt.Errorf("cannot compress %s: %w", name, err)
		}
		packed[name] = b.Bytes()
	}
	plain := http.FileServerFS(files)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Vary", "Accept-Encoding")
		data, ok := packed[r.URL.Path]
		if !ok || !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
			plain.ServeHTTP(w, r)
			return
		}
		h.Set("Content-Encoding", "gzip")
		h.Set("Content-Type", mime.TypeByExtension(path.Ext(r.URL.Path)))
		_, _ = w.Write(data) // A write error means that the client has disconnected.
	}), nil
}
