package raftlog

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/go-hclog"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestRaftLoggerThrottlesRepeatedWarnings checks that a repeated raft warning is logged once a
// minute with the number of suppressed repetitions, so that an isolated node does not fill its log.
func TestRaftLoggerThrottlesRepeatedWarnings(t *testing.T) {
	var out bytes.Buffer
	now := wanted.Instant(0)
	text := slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelInfo, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey || a.Key == slog.LevelKey {
			return slog.Attr{}
		}
		return a
	}})
	l := New(slog.New(text), func() wanted.Instant { return now })
	for i := range 130 { // one a second
		now = wanted.Instant(i) * wanted.Instant(time.Second)
		l.Named("x").Warn("failed to contact", "peer", "n2", "term", i)
		if i < 2 {
			l.With("a", 1).Error("failed to contact", "peer", "n3", "term", i)
		}
		l.Info("never mind", "term", i)
	}
	var got []string
	for line := range strings.Lines(out.String()) {
		if strings.Contains(line, "contact") {
			got = append(got, strings.TrimSpace(line))
		}
	}
	want := []string{
		`msg="raft: failed to contact" peer=n2 term=0`,
		`msg="raft: failed to contact" a=1 peer=n3 term=0`,
		`msg="raft: failed to contact" peer=n2 term=60 repeated=59`,
		`msg="raft: failed to contact" peer=n2 term=120 repeated=59`,
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("logged warnings (-want +got):\n%s", d)
	}
}

// TestThrottleStaysBounded checks that distinct warnings do not make the throttle grow without
// bound.
func TestThrottleStaysBounded(t *testing.T) {
	s := newSink(slog.New(slog.DiscardHandler), func() wanted.Instant { return 0 })
	for i := range 2 * maxTrackedWarnings {
		s.Accept("raft", hclog.Warn, "something", "peer", i)
	}
	if n := len(s.throttle.warnings); n > maxTrackedWarnings {
		t.Errorf("%d warnings are remembered, want at most %d", n, maxTrackedWarnings)
	}
}
