package skew

import (
	"net/http"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/wallclock"
)

func TestClockFollowsOnlyProvenDifferences(t *testing.T) {
	sent := time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC)
	var c Clock
	// The rows are consecutive responses. Each shows the time at which its request was sent, plus
	// the field ahead.
	for _, row := range []struct {
		name              string
		ahead, took, want time.Duration
	}{
		{"equal clocks", 0, 0, 0},
		{"a small difference", time.Second, 0, 0},
		{"a slow response", 40 * time.Second, time.Minute, 0},
		{"a clock that is behind", -time.Hour, 0, -time.Hour},
		{"jitter", -time.Hour + time.Second, 0, -time.Hour},
		{"an absurd time", 200 * 365 * 24 * time.Hour, 0, -time.Hour},
		{"a corrected clock", time.Second, 0, 0},
	} {
		c.Observe(sent.Add(row.ahead), sent, sent.Add(row.took))
		if got := c.Offset(); got != row.want {
			t.Errorf("after %s: Offset() = %v, want %v", row.name, got, row.want)
		}
	}
	c.ObserveDate(sent.Add(time.Hour).Format(http.TimeFormat), sent, sent)
	c.ObserveDate("", sent, sent)
	if got, want := c.Offset(), time.Hour+time.Second/2; got != want {
		t.Errorf("after a date that is an hour ahead, and a missing one: Offset() = %v, want %v", got, want)
	}
}

func TestRebaseKeepsAge(t *testing.T) {
	now := time.Now()
	past := now.Add(-time.Minute)
	for _, row := range []struct {
		name     string
		in, want time.Time
	}{
		{"no step", past, past},
		{"read while the clock was ahead", wallclock.Shift(past, time.Hour), past},
		{"read while the clock was behind", wallclock.Shift(past, -time.Hour), past},
		{"stored while the clock was ahead", past.Add(time.Hour).UTC(), now},
		{"zero", time.Time{}, time.Time{}},
	} {
		if got := Rebase(row.in, now); !got.UTC().Equal(row.want.UTC()) {
			t.Errorf("%s: Rebase(%v, %v) = %v, want %v", row.name, row.in, now, got, row.want)
		}
	}
}
