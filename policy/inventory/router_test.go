package inventory

import (
	"testing"
	"time"
)

// TestHoldTimeChangeRequiresNewSession checks that NewSession reports a changed hold time, which
// BGP negotiates only when a session opens.
func TestHoldTimeChangeRequiresNewSession(t *testing.T) {
	was, now := &Router{ASN: 65010}, &Router{ASN: 65010, HoldTime: 90 * time.Second}
	if got, want := was.NewSession(now), "hold_time changes"; got != want {
		t.Errorf("NewSession with a changed hold time = %q, want %q", got, want)
	}
	if got := now.NewSession(now); got != "" {
		t.Errorf("NewSession with an unchanged document = %q, want \"\"", got)
	}
}
