package analyzer

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident"
)

const (
	// maxConcurrentQueries limits the number of queries that one Limiter runs at the same time.
	maxAsked = 4
	// failureBackoff is how long no queries are sent to a flow store after it has failed. A web
	// page with twenty requests then waits for the timeout only once.
	silenceRest = 10 * time.Second

	// NoAnswer is the explanation given when the flow store does not respond in time.
	NoAnswer = incident.NoAnswer
)

// unmeasurableError explains why a victim cannot be measured. Its text is shown to users.
type unfitError string

func (e unfitError) Error() string { return string(e) }

// describeQueryError returns a user-facing explanation of a failed query, and whether the flow
// store is at fault. The text names no store or exporter, because customers read it.
func explain(err error) (why string, broken bool) {
	_, unfit := errors.AsType[unfitError](err)
	switch {
	case unfit, errors.Is(err, impact.ErrUnknownRate):
		return err.Error(), false
	case errors.Is(err, context.Canceled):
		// The caller has given up, which is not the store's fault.
		return NoAnswer, false
	case errors.Is(err, context.DeadlineExceeded):
		return NoAnswer, true
	case errors.Is(err, flow.ErrNoFlows):
		return "the flow store has no flows of that time", false
	case errors.Is(err, errors.ErrUnsupported):
		return "the collector is older than this node: upgrade it", false
	case errors.Is(err, flow.ErrTooLarge):
		return "the flow store has too many flows of this traffic", false
	default:
		return "the flow store failed: its collector may be down, and the log of the node says more", true
	}
}

// classifyQueryError returns StoreSilent for a cancelled or timed-out query, and otherwise
// OtherCause.
func causeOf(err error) incident.MissingCause {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return incident.StoreSilent
	}
	return incident.OtherCause
}

// failureLog logs failures of the flow store at most once a minute.
type failureLog struct {
	log    *slog.Logger
	warned time.Time
}

// logAndDescribe returns the user-facing explanation of a failed query. If the flow store is at
// fault, it also logs a warning, at most once a minute.
func (f *failureLog) explain(err error, purpose string, now time.Time) string {
	why, broken := explain(err)
	if broken && now.Sub(f.warned) > time.Minute {
		f.warned = now
		f.log.Warn("a query of the flow store failed", "purpose", purpose, "error", err)
	}
	return why
}

// Limiter limits the concurrency of one kind of flow query for which a caller is waiting. Each kind
// has its own Limiter, so that neither other kinds nor the Scheduler's jobs delay it.
type Limiter struct {
	turns chan struct{}
	now   func() time.Time
	log   *slog.Logger

	mu     sync.Mutex // guards backoffUntil
	rested time.Time  // no query starts before this time
}

// NewLimiter returns a Limiter that reads the time from now and logs failures to log.
func NewLimiter(now func() time.Time, log *slog.Logger) *Limiter {
	return &Limiter{turns: make(chan struct{}, maxAsked), now: now, log: log}
}

// RunQuery runs query in one of the Limiter's slots, and returns its result or an explanation of
// the failure. It returns as soon as ctx is done, but the slot stays occupied until query returns.
// A store on a hung disk may never return, so this limits the leaked goroutines to the number of
// slots.
func Ask[T any](ctx context.Context, l *Limiter, query func() (*T, error)) (value *T, unknown string) {
	value, _, unknown = AskWithCause(ctx, l, query)
	return value, unknown
}

// RunQueryWithCause is like RunQuery, but also classifies the failure.
func AskWithCause[T any](ctx context.Context, l *Limiter, query func() (*T, error)) (value *T, cause incident.MissingCause, unknown string) {
	if l.resting() {
		return nil, incident.StoreSilent, NoAnswer
	}
	select {
	case l.turns <- struct{}{}:
	case <-ctx.Done():
		return nil, incident.StoreSilent, NoAnswer
	}
	type answer struct {
		value *T
		err   error
	}
	done := make(chan answer, 1)
	go func() {
		defer func() { <-l.turns }()
		got, err := query()
		done <- answer{got, err}
	}()
	var got answer
	select {
	case got = <-done:
	case <-ctx.Done():
		got.err = ctx.Err()
	}
	if got.err == nil {
		return got.value, incident.OtherCause, ""
	}
	why, broken := explain(got.err)
	if broken {
		l.rest()
		l.log.Warn("a query of the flow store failed", "error", got.err)
	}
	return nil, causeOf(got.err), why
}

func (l *Limiter) resting() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now().Before(l.rested)
}

func (l *Limiter) rest() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rested = l.now().Add(silenceRest)
}
