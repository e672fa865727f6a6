package desk

import (
	"net/http/httptest"
	"testing"
)

// A line of a region must not end the event or be a field of its own, whatever ends it.
func TestEventHasChangedRegions(t *testing.T) {
	s := &liveView{changed: make(chan struct{})}
	s.publish([]region{newRegion("<a>"), newRegion("<same>"), newRegion("<b>")})
	s.publish([]region{newRegion("<c>\n\n1\r\n2\rid: 3</c>"), newRegion("<same>"), newRegion("<d>")})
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
