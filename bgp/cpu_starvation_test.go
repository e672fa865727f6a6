package bgp

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"
)

// TestStarvationMonitorLogsOnlyTransitions checks that CPU starvation is logged once when it begins
// and once when it ends, and that the longest wait is reported in between.
func TestStarvationMonitorLogsOnlyTransitions(t *testing.T) {
	var log bytes.Buffer
	l := &starvationMonitor{log: slog.New(slog.NewTextHandler(&log, nil))}
	start := time.Now()
	// Each row records a wait of length by at the time at. The field most is the expected longest
	// wait, and mentions is a text that the log must contain. Starvation ends a minute after the
	// last long wait.
	for _, c := range []struct {
		name     string
		at, by   time.Duration
		most     time.Duration
		said     int // log records so far
		mentions string
	}{
		{"in time", 0, 0, 0, 0, ""},
		{"a little late", 2 * time.Second, starvationThreshold, 0, 0, ""},
		{"late", 3 * time.Second, 2 * time.Second, 2 * time.Second, 1, "CPU-starved"},
		{"less late", 4 * time.Second, 3 * time.Second / 2, 2 * time.Second, 1, ""},
		{"in time again", 5 * time.Second, 0, 2 * time.Second, 1, ""},
		{"still within a minute", 63 * time.Second, 0, 2 * time.Second, 1, ""},
		{"for over a minute", 65 * time.Second, 0, 0, 2, "no longer CPU-starved"},
		{"late again", 70 * time.Second, 3 * time.Second / 2, 3 * time.Second / 2, 3, "late_by=1.5s"},
	} {
		now := start.Add(c.at)
		l.recordWait(c.by, now)
		if got := l.recentLongestWait(); got != c.most || (l.statusText() != "") != (c.most > 0) {
			t.Errorf("%s: recentLongestWait() = %s, want %s; statusText() = %q, want text only for a non-zero wait", c.name, got, c.most, l.statusText())
		}
		lines := strings.Split(log.String(), "\n")
		if n := len(lines) - 1; n != c.said || !strings.Contains(log.String(), c.mentions) {
			t.Errorf("%s: got %d log records, want %d and the text %q; log:\n%s", c.name, n, c.said, c.mentions, log.String())
		}
	}
}
