package analyzer

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/traffic/impact"
)

const (
	// maxConcurrentQueries limits the number of queries that one Limiter runs at the same time.
	maxConcurrentQueries = 4
	// failureBackoff is how long no queries are sent to a flow store after it has failed. A web
	// page with twenty requests then waits for the timeout only once.
	failureBackoff = 10 * time.Second

	// NoAnswer is the explanation given when the flow store does not respond in time.
	NoAnswer = incident.NoAnswer
)

// unmeasurableError explains why a victim cannot be measured. Its text is shown to users.
type unmeasurableError string

func (e unmeasurableError) Error() string { return string(e) }

// describeQueryError returns a user-facing explanation of a failed query, and whether the flow
// store is at fault. The text names no store or exporter, because customers read it.
func describeQueryError(err error) (why string, broken bool) {
	_, unfit := errors.AsType[unmeasurableError](err)
	switch {
	case unfit, errors.Is(err, impact.ErrUnknownRate):
		return err.Error(), false
	case errors.Is(err, context.Canceled):
		// The caller has given up, which is not the store's fault.
		return NoAnswer, false
	case errors.Is(err, context.DeadlineExceeded):
		return NoAnswer, true
	case errors.Is(err, flow.ErrNoFlows):
		return "the flow store has no flows for that period", false
	case errors.Is(err, errors.ErrUnsupported):
		return "the collector is older than this node: upgrade it", false
	case errors.Is(err, flow.ErrTooLarge):
		return "the flow store has too many flows to analyse this traffic", false
	default:
		return "the flow store failed: its collector may be down; see the node's log", true
	}
}

// classifyQueryError returns StoreSilent for a cancelled or timed-out query, and otherwise
// OtherCause.
func classifyQueryError(err error) incident.MissingCause {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return incident.StoreSilent
	}
	return incident.OtherCause
}

// failureLog logs failures of the flow store at most once a minute.
type failureLog struct {
	log         *slog.Logger
	lastWarning time.Time
}

// logAndDescribe returns the user-facing explanation of a failed query. If the flow store is at
// fault, it also logs a warning, at most once a minute.
func (f *failureLog) logAndDescribe(err error, purpose string, now time.Time) string {
	why, broken := describeQueryError(err)
	if broken && now.Sub(f.lastWarning) > time.Minute {
		f.lastWarning = now
		f.log.Warn("flow store query failed", "purpose", purpose, "error", err)
	}
	return why
}

// Limiter limits the concurrency of one kind of flow query for which a caller is waiting. Each kind
// has its own Limiter, so that neither other kinds nor the Scheduler's jobs delay it.
type Limiter struct {
	slots chan struct{}
	now   func() time.Time
	log   *slog.Logger

	mu           sync.Mutex // guards backoffUntil
	backoffUntil time.Time  // no query starts before this time
}

// NewLimiter returns a Limiter that uses the given clock function and logs failures to the given
// logger.
func NewLimiter(now func() time.Time, log *slog.Logger) *Limiter {
	return &Limiter{slots: make(chan struct{}, maxConcurrentQueries), now: now, log: log}
}

// RunQuery runs the query in one of the Limiter's slots, and returns its result or an explanation
// of the failure. RunQuery returns as soon as ctx is done, but the slot stays occupied until the
// query returns. A store on a hung disk may never respond, and the slots then limit the number of
// leaked goroutines.
func RunQuery[T any](ctx context.Context, l *Limiter, query func() (*T, error)) (value *T, unknown string) {
	value, _, unknown = RunQueryWithCause(ctx, l, query)
	return value, unknown
}

// RunQueryWithCause is like RunQuery, but also classifies the failure.
func RunQueryWithCause[T any](ctx context.Context, l *Limiter, query func() (*T, error)) (value *T, cause incident.MissingCause, unknown string) {
	if l.isBackingOff() {
		return nil, incident.StoreSilent, NoAnswer
	}
	select {
	case l.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, incident.StoreSilent, NoAnswer
	}
	type answer struct {
		value *T
		err   error
	}
	done := make(chan answer, 1)
	go func() {
		defer func() { <-l.slots }()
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
	why, broken := describeQueryError(got.err)
	if broken {
		l.startBackoff()
		l.log.Warn("flow store query failed", "error", got.err)
	}
	return nil, classifyQueryError(got.err), why
}

func (l *Limiter) isBackingOff() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now().Before(l.backoffUntil)
}

func (l *Limiter) startBackoff() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.backoffUntil = l.now().Add(failureBackoff)
}
