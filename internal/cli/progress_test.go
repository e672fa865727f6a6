package cli

import (
	"bytes"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// TestProgressTickerShowsOnlySlowOperations checks that the ticker prints nothing in the first
// second, and erases its line when it stops.
func TestProgressTickerShowsOnlySlowOperations(t *testing.T) {
	for _, c := range []struct {
		name string
		took time.Duration
		want string
	}{
		{"quick", 900 * time.Millisecond, ""},
		// Each tick returns to the start of the line and erases it with ESC [ K.
		{"slow", 2500 * time.Millisecond, "\r\x1b[Kwaiting for n1, 1s\r\x1b[Kwaiting for n1, 2s\r\x1b[K"},
	} {
		t.Run(c.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				var out bytes.Buffer
				done := startProgressTicker(&out, "waiting for n1")
				time.Sleep(c.took)
				done()
				if out.String() != c.want {
					t.Errorf("startProgressTicker wrote %q, want %q", out.String(), c.want)
				}
			})
		})
	}
}
