package webui

import (
	"bytes"
	"html"
	"net/http"
	"net/url"
	"strings"
)

// withBasePath returns a handler that publishes next below a base path, such as "/ddos". It
// removes the base path from requests, and adds it to the redirects and the HTML that next writes.
// Handlers and templates therefore write all URLs as if the web UI were at the root.
//
// A request without the base path is served too, because many reverse proxies remove it.
func withBasePath(base string, next http.Handler) http.Handler {
	if base == "" {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rest, hasBase := strings.CutPrefix(r.URL.EscapedPath(), base)
		if hasBase && (rest == "" || rest[0] == '/') {
			r = r.Clone(r.Context())
			r.URL.RawPath = "/" + strings.TrimPrefix(rest, "/")
			// PathUnescape cannot fail, because EscapedPath returns a valid encoding.
			r.URL.Path, _ = url.PathUnescape(r.URL.RawPath)
		}
		rewriter := &basePathWriter{ResponseWriter: w, base: base}
		next.ServeHTTP(rewriter, r)
		_ = rewriter.writePending() // A write error means that the client has disconnected.
	})
}

// basePathWriter adds a base path to the Location header and the HTML of a response.
type basePathWriter struct {
	http.ResponseWriter
	base string
	// pending holds the HTML that was written since the last flush. It is rewritten as a whole,
	// because one write may end in the middle of an attribute.
	pending []byte
}

// WriteHeader adds the base path to a redirect within the site, and sends the header.
func (w *basePathWriter) WriteHeader(code int) {
	if to := w.Header().Get("Location"); strings.HasPrefix(to, "/") {
		w.Header().Set("Location", w.base+to)
	}
	w.ResponseWriter.WriteHeader(code)
}

// Write buffers pages and server-sent events, which contain HTML, and passes on all other content.
func (w *basePathWriter) Write(data []byte) (int, error) {
	mediaType, _, _ := strings.Cut(w.Header().Get("Content-Type"), ";")
	if mediaType != "text/html" && mediaType != "text/event-stream" {
		return w.ResponseWriter.Write(data)
	}
	w.pending = append(w.pending, data...)
	return len(data), nil
}

// FlushError sends the buffered HTML to the client. It is called by http.ResponseController.
func (w *basePathWriter) FlushError() error {
	if err := w.writePending(); err != nil {
		return err
	}
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Unwrap lets http.ResponseController set the deadlines of the connection.
func (w *basePathWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *basePathWriter) writePending() error {
	if len(w.pending) == 0 {
		return nil
	}
	_, err := w.ResponseWriter.Write(addBasePath(w.pending, w.base))
	w.pending = nil
	return err
}

// addBasePath returns page with base inserted before each absolute path in a URL attribute. It
// needs no HTML parser, because html/template escapes every quotation mark in users' text.
func addBasePath(page []byte, base string) []byte {
	base = html.EscapeString(base)
	out := make([]byte, 0, len(page))
	for {
		before, after, found := bytes.Cut(page, []byte(`="/`))
		out = append(out, before...)
		if !found {
			return out
		}
		out = append(out, `="`...)
		attribute := before[bytes.LastIndexAny(before, " \t\n")+1:]
		if isURLAttribute(string(attribute)) {
			out = append(out, base...)
		}
		out = append(out, '/')
		page = after
	}
}

// isURLAttribute reports whether a value of the HTML attribute that begins with a slash is a URL.
// That is true for all attributes of htmx.
func isURLAttribute(name string) bool {
	return name == "href" || name == "src" || name == "action" || name == "formaction" || strings.HasPrefix(name, "hx-")
}
