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
	// maxAsked bounds how many queries of one Limiter run at once.
	maxAsked = 4
	// silenceRest is how long a store that did not answer is left alone: a page with twenty requests waits for it once.
	silenceRest = 10 * time.Second

	// NoAnswer is said when the flow store does not answer in time.
	NoAnswer = incident.NoAnswer
)

// unfitError says why a victim cannot be measured.
type unfitError string

func (e unfitError) Error() string { return string(e) }

// explain says why a query failed, and whether the store is at fault. It names no store and no exporter, since customers read it.
func explain(err error) (why string, broken bool) {
	_, unfit := errors.AsType[unfitError](err)
	switch {
	case unfit, errors.Is(err, impact.ErrUnknownRate):
		return err.Error(), false
	case errors.Is(err, context.Canceled): // the caller has gone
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

// causeOf classifies the error of a failed query.
func causeOf(err error) incident.MissingCause {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return incident.StoreSilent
	}
	return incident.OtherCause
}

// failureLog warns of a broken store at most once a minute.
type failureLog struct {
	log    *slog.Logger
	warned time.Time
}

// explain returns why a query failed.
func (f *failureLog) explain(err error, purpose string, now time.Time) string {
	why, broken := explain(err)
	if broken && now.Sub(f.warned) > time.Minute {
		f.warned = now
		f.log.Warn("a query of the flow store failed", "purpose", purpose, "error", err)
	}
	return why
}

// Limiter has turns for one kind of query that a caller waits for, so that neither other kinds nor the Scheduler's jobs delay it.
type Limiter struct {
	turns chan struct{}
	now   func() time.Time
	log   *slog.Logger

	mu     sync.Mutex // guards rested
	rested time.Time  // when the store may be asked again
}

// NewLimiter returns a Limiter with all turns free.
func NewLimiter(now func() time.Time, log *slog.Logger) *Limiter {
	return &Limiter{turns: make(chan struct{}, maxAsked), now: now, log: log}
}

// Ask runs a query, and says why there is no answer. It returns when ctx ends. Its turn lasts until the query returns, which a store on
// a hung disk may never let it do, so no more goroutines than turns are ever lost.
func Ask[T any](ctx context.Context, l *Limiter, query func() (*T, error)) (value *T, unknown string) {
	value, _, unknown = AskWithCause(ctx, l, query)
	return value, unknown
}

// AskWithCause is like Ask, but also classifies why there is no answer.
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
