package netbox

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// fakeNetBox serves the NetBox lists that the importer reads. It paginates by offset, requires a
// token, and links to the next page under its configured host name, which differs from its real
// address.
type fakeNetBox struct {
	*httptest.Server
	token string // the expected value of the Authorization header

	mu      sync.Mutex
	objects map[string][]map[string]any // keyed by API path
	calls   int
	// before, if not nil, is called with the number of each request, starting at 1. It returns true
	// if it has written the response itself.
	before func(call int, w http.ResponseWriter, r *http.Request) bool
	// halfPages is the number of upcoming pages that lack their second half.
	halfPages int
}

func newFakeNetBox(t *testing.T, objects map[string][]map[string]any) *fakeNetBox {
	t.Helper()
	f := &fakeNetBox{token: "Token 0123456789abcdef", objects: map[string][]map[string]any{}}
	for path, list := range objects {
		for i, o := range list {
			o = maps.Clone(o)
			o["id"], o["tags"], o["custom_fields"] = i+1, orDefault(o["tags"], []any{}), orDefault(o["custom_fields"], map[string]any{})
			o["url"] = fmt.Sprintf("http://netbox.internal/api/%s/%d/", path, i+1)
			f.objects[path] = append(f.objects[path], o)
		}
	}
	f.Server = httptest.NewServer(f)
	t.Cleanup(f.Close)
	return f
}

func orDefault(v, otherwise any) any {
	if v == nil {
		return otherwise
	}
	return v
}

func (f *fakeNetBox) client(t *testing.T, token string) *Client {
	t.Helper()
	c, err := New(f.URL, token, false)
	if err != nil {
		t.Fatal(err)
	}
	c.Pause = 1 // ns
	return c
}

// ServeHTTP implements http.Handler.
func (f *fakeNetBox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls++
	if f.before != nil && f.before(f.calls, w, r) {
		return
	}
	answer := func(code int, v any) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(code)
		json.NewEncoder(w).Encode(v) //nolint:errcheck // the client may be gone
	}
	list, known := f.objects[strings.Trim(strings.TrimPrefix(r.URL.Path, "/api/"), "/")]
	q := r.URL.Query()
	limit, _ := strconv.Atoi(q.Get("limit"))
	offset, _ := strconv.Atoi(q.Get("offset"))
	switch {
	case r.Header.Get("Authorization") != f.token:
		answer(http.StatusForbidden, map[string]string{"detail": "Invalid v1 token"})
		return
	case !known || !strings.HasSuffix(r.URL.Path, "/"):
		answer(http.StatusNotFound, map[string]string{"detail": "Not found."})
		return
	case limit == 0 || limit > 2: // MAX_PAGE_SIZE
		limit = 2
	}
	count := len(list)
	page := list[min(offset, count):min(offset+limit, count)]
	var next any
	if offset+limit < count {
		q.Set("limit", strconv.Itoa(limit))
		q.Set("offset", strconv.Itoa(offset+limit))
		next = (&url.URL{Scheme: "http", Host: "netbox.internal:8000", Path: r.URL.Path, RawQuery: q.Encode()}).String()
	}
	if f.halfPages > 0 {
		f.halfPages--
		page = page[:len(page)/2]
	}
	answer(http.StatusOK, map[string]any{"count": count, "next": next, "previous": nil, "results": append([]map[string]any{}, page...)})
}

// changePrefix sets the given fields of a prefix, or removes the prefix if to is nil.
func (f *fakeNetBox) changePrefix(prefix string, to map[string]any) {
	const path = "ipam/prefixes"
	i := slices.IndexFunc(f.objects[path], func(o map[string]any) bool { return o["prefix"] == prefix })
	if to == nil {
		f.objects[path] = slices.Delete(slices.Clone(f.objects[path]), i, i+1)
		return
	}
	o := maps.Clone(f.objects[path][i])
	maps.Copy(o, to)
	f.objects[path][i] = o
}
