// Package raftlog passes the log messages of hashicorp/raft to package slog, and throttles repeated
// warnings.
package raftlog

import (
	"context"
	"fmt"
	"io"
	"log"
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

// raftLogger adapts a slog.Logger to the hclog.Logger interface that raft uses. Warnings and errors
// keep their log level and are throttled. All other messages are logged at debug level.
type raftLogger struct {
	log      *slog.Logger
	name     string
	args     []any
	throttle *warningThrottle // shared with derived loggers
}

var _ hclog.Logger = raftLogger{}

// New returns a logger for raft that writes to l. The function elapsed is the clock for throttling
// warnings.
func New(l *slog.Logger, elapsed func() wanted.Instant) hclog.Logger {
	return raftLogger{log: l, name: "raft", throttle: &warningThrottle{elapsed: elapsed, warnings: make(map[string]*throttledWarning)}}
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

// Log implements hclog.Logger.
func (l raftLogger) Log(level hclog.Level, msg string, args ...any) {
	to := slog.LevelDebug
	switch level {
	case hclog.Warn:
		to = slog.LevelWarn
	case hclog.Error:
		to = slog.LevelError
	case hclog.NoLevel, hclog.Trace, hclog.Debug, hclog.Info, hclog.Off:
	}
	if to > slog.LevelDebug {
		suppress, suppressed := l.throttle.shouldSuppress(msg, args)
		if suppress {
			return
		}
		if suppressed > 0 {
			args = append(args[:len(args):len(args)], "repeated", suppressed)
		}
	}
	l.log.Log(context.Background(), to, "raft: "+msg, args...) //nolint:sloglint // the message is raft's own
}

// Trace implements hclog.Logger.
func (l raftLogger) Trace(msg string, args ...any) { l.Log(hclog.Trace, msg, args...) }

// Debug implements hclog.Logger.
func (l raftLogger) Debug(msg string, args ...any) { l.Log(hclog.Debug, msg, args...) }

// Info implements hclog.Logger.
func (l raftLogger) Info(msg string, args ...any) { l.Log(hclog.Info, msg, args...) }

// Warn implements hclog.Logger.
func (l raftLogger) Warn(msg string, args ...any) { l.Log(hclog.Warn, msg, args...) }

// Error implements hclog.Logger.
func (l raftLogger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }

// IsTrace implements hclog.Logger.
func (l raftLogger) IsTrace() bool { return false }

// IsDebug implements hclog.Logger.
func (l raftLogger) IsDebug() bool { return l.log.Enabled(context.Background(), slog.LevelDebug) }

// IsInfo implements hclog.Logger.
func (l raftLogger) IsInfo() bool { return l.IsDebug() }

// IsWarn implements hclog.Logger.
func (l raftLogger) IsWarn() bool { return true }

// IsError implements hclog.Logger.
func (l raftLogger) IsError() bool { return true }

// ImpliedArgs implements hclog.Logger.
func (l raftLogger) ImpliedArgs() []any { return l.args }

// With implements hclog.Logger.
func (l raftLogger) With(args ...any) hclog.Logger {
	return raftLogger{
		log: l.log.With(args...), name: l.name, args: append(l.args[:len(l.args):len(l.args)], args...), throttle: l.throttle,
	}
}

// Name implements hclog.Logger.
func (l raftLogger) Name() string { return l.name }

// Named implements hclog.Logger.
func (l raftLogger) Named(name string) hclog.Logger {
	l.name += "." + name
	return l
}

// ResetNamed implements hclog.Logger.
func (l raftLogger) ResetNamed(name string) hclog.Logger {
	l.name = name
	return l
}

// SetLevel implements hclog.Logger. It does nothing, because the slog handler controls the log
// level.
func (l raftLogger) SetLevel(hclog.Level) {}

// GetLevel implements hclog.Logger.
func (l raftLogger) GetLevel() hclog.Level {
	if l.IsDebug() {
		return hclog.Debug
	}
	return hclog.Warn
}

// StandardLogger implements hclog.Logger.
func (l raftLogger) StandardLogger(opts *hclog.StandardLoggerOptions) *log.Logger {
	return log.New(l.StandardWriter(opts), "", 0)
}

// StandardWriter implements hclog.Logger.
func (l raftLogger) StandardWriter(*hclog.StandardLoggerOptions) io.Writer { return raftLogWriter{l} }

type raftLogWriter struct{ log raftLogger }

// Write implements io.Writer.
func (w raftLogWriter) Write(b []byte) (int, error) {
	w.log.Warn(string(b))
	return len(b), nil
}
