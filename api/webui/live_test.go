package webui

import (
	"net/http/httptest"
	"testing"
)

// TestLiveUpdateContainsOnlyChangedRegions checks that a server-sent event contains only the
// regions that changed. No line break in a region (LF, CRLF or CR) may end the event or start
// another field.
func TestLiveUpdateContainsOnlyChangedRegions(t *testing.T) {
	s := &liveView{changed: make(chan struct{})}
	s.publish([]region{newRegion("<a>"), newRegion("<same>"), newRegion("<b>")})
	s.publish([]region{newRegion("<c>\n\n1\r\n2\rid: 3</c>"), newRegion("<same>"), newRegion("<d>")})
	// The client has seen the first of the two versions.
	data, _, _ := s.changesSince(1)
	w := httptest.NewRecorder()
	if err := writeEvent(w, data); err != nil {
		t.Fatal(err)
	}
	const want = "data: <c>\ndata: \ndata: 1\ndata: 2\ndata: id: 3</c><d>\n\n"
	if got := w.Body.String(); got != want {
		t.Errorf("event = %q, want %q", got, want)
	}
}
