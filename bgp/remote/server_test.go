package remote

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestLostSessionDetailShowsRetentionTime checks that the detail of a lost session states how long
// the router may still hold our routes. The time comes from the speaker's status, because graceful
// restart can outlast the hold time.
func TestLostSessionDetailShowsRetentionTime(t *testing.T) {
	got := new(Server).speakerProto(&wanted.Status{
		Sessions:    []wanted.SessionStatus{{Router: wanted.Router{Name: "edge1"}, State: wanted.SessionConnecting, LastError: "no answer"}},
		Unconfirmed: []wanted.Unconfirmed{{Router: "edge1", State: wanted.SessionConnecting, Remaining: 85 * time.Second}},
	}).GetSessions()[0].GetDetail()
	if want := "the router may hold this node's routes for another 1m25s; no answer"; got != want {
		t.Errorf("session detail = %q, want %q", got, want)
	}
}
