// Package raftlog passes the log messages of hashicorp/raft to package slog, and throttles repeated
// warnings.
package raftlog

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/tidegate/tidegate/bgp/wanted"
)

const (
	// warningRepeatInterval is how long repetitions of a raft warning are counted instead of
	// logged. An isolated node attempts an election every second, and would otherwise flood its
	// log.
	warningRepeatInterval = time.Minute
	// maxTrackedWarnings limits the number of distinct warnings that are tracked. At the limit, all
	// are forgotten, so each is logged again when it next occurs.
	maxTrackedWarnings = 256
)

// New returns a logger for raft that writes to l. The function elapsed is the clock for throttling
// warnings.
func New(l *slog.Logger, elapsed func() wanted.Instant) hclog.Logger {
	// The logger's own output is turned off. A sink receives every message regardless.
	logger := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off, Output: io.Discard})
	logger.RegisterSink(newSink(l, elapsed))
	return logger
}

// sink writes raft's messages to a slog.Logger. Warnings and errors keep their log level and are
// throttled. All other messages are logged at debug level.
type sink struct {
	log      *slog.Logger
	throttle warningThrottle
}

func newSink(l *slog.Logger, elapsed func() wanted.Instant) *sink {
	return &sink{log: l, throttle: warningThrottle{elapsed: elapsed, warnings: make(map[string]*throttledWarning)}}
}

// warningThrottle tracks recently logged warnings in order to suppress repetitions.
type warningThrottle struct {
	elapsed func() wanted.Instant

	mu       sync.Mutex // guards warnings
	warnings map[string]*throttledWarning
}

// throttledWarning records when a warning was last logged, and how often it has been suppressed
// since.
type throttledWarning struct {
	at         wanted.Instant
	suppressed int
}

// shouldSuppress reports whether the same warning was logged within warningRepeatInterval. If not,
// it returns the number of repetitions that were suppressed since the warning was last logged.
// Warnings are the same if they have the same text, peer and error. Other arguments, such as terms
// and times, are ignored because they differ each time.
func (s *warningThrottle) shouldSuppress(msg string, args []any) (suppress bool, suppressed int) {
	key := msg
	for i := 0; i+1 < len(args); i += 2 {
		switch args[i] {
		case "peer", "target", "from", "error":
			key += fmt.Sprintf(" %v=%v", args[i], args[i+1])
		}
	}
	now := s.elapsed()
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.warnings[key]
	if l == nil {
		if len(s.warnings) >= maxTrackedWarnings {
			clear(s.warnings)
		}
		s.warnings[key] = &throttledWarning{at: now}
		return false, 0
	}
	if now-l.at < wanted.Instant(warningRepeatInterval) {
		l.suppressed++
		return true, 0
	}
	suppressed = l.suppressed
	l.at = now
	l.suppressed = 0
	return false, suppressed
}

// Accept implements hclog.SinkAdapter.
func (s *sink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	to := slog.LevelDebug
	switch level {
	case hclog.Warn:
		to = slog.LevelWarn
	case hclog.Error:
		to = slog.LevelError
	case hclog.NoLevel, hclog.Trace, hclog.Debug, hclog.Info, hclog.Off:
	}
	if to > slog.LevelDebug {
		suppress, suppressed := s.throttle.shouldSuppress(msg, args)
		if suppress {
			return
		}
		if suppressed > 0 {
			args = append(args[:len(args):len(args)], "repeated", suppressed)
		}
	}
	s.log.Log(context.Background(), to, "raft: "+msg, args...) //nolint:sloglint // the message is raft's own
}
