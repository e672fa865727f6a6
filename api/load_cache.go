package api

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
)

const (
	// loadTimeout is the timeout for the queries of one cache refresh.
	loadTimeout = 20 * time.Second
	// liveLoadTTL is how long a result from a collector is reused. It equals the period that the
	// result describes.
	liveLoadTTL = 10 * time.Second
	// diskLoadTTL replaces liveLoadTTL for a flow store on disk, whose queries are more expensive.
	diskLoadTTL = 30 * time.Second
	// maxCachedLoads limits the number of entries in a loadCache, which bounds both its memory and
	// the number of waiting queries.
	maxCachedLoads = 64
)

// loadCache shares flow store results between callers and refreshes them in the background, so that
// live pages of the web UI neither multiply the queries nor wait for them. It runs one refresh at a
// time, to leave the flow store's capacity to attack detection.
type loadCache[T any] struct {
	limiter  *analyzer.Limiter
	querying sync.Mutex

	mu      sync.Mutex // guards entries, and their fields
	entries map[string]*cachedLoad[T]
}

type cachedLoad[T any] struct {
	value   *T
	unknown string // why value is nil
	at      time.Time
	// refreshed is closed when the running refresh ends. It is nil if no refresh is running.
	refreshed chan struct{}
}

func newLoadCache[T any](deps *Deps) *loadCache[T] {
	return &loadCache[T]{limiter: analyzer.NewLimiter(deps.Now, deps.Logger), entries: map[string]*cachedLoad[T]{}}
}

// get returns the cached result for key, or nil and the reason why there is none. It starts a
// background refresh if the result is older than its TTL. If the result is missing or older than
// twice the TTL, get waits for the refresh until ctx ends. The caller must not modify the result.
func (c *loadCache[T]) get(ctx context.Context, s *Server, key string, query func(context.Context) (*T, error)) (*T, string) {
	fresh := diskLoadTTL
	if _, live := s.deps.Flows.(flow.Live); live {
		fresh = liveLoadTTL
	}
	now := s.deps.Now()
	outdated := func(e *cachedLoad[T]) bool { return now.Sub(e.at).Abs() > 2*fresh }

	c.mu.Lock()
	defer c.mu.Unlock()
	full := len(c.entries) >= maxCachedLoads
	maps.DeleteFunc(c.entries, func(_ string, e *cachedLoad[T]) bool { return e.refreshed == nil && (full || outdated(e)) })
	e := c.entries[key]
	if e == nil {
		if len(c.entries) >= maxCachedLoads {
			return nil, "too many queries are waiting for the flow store"
		}
		e = &cachedLoad[T]{}
		c.entries[key] = e
	}
	if e.refreshed == nil && now.Sub(e.at) > fresh {
		e.refreshed = make(chan struct{})
		go c.refreshEntry(context.WithoutCancel(ctx), s, e, query)
	}
	if !outdated(e) {
		return e.value, e.unknown
	}
	refreshed := e.refreshed
	c.mu.Unlock()
	select {
	case <-refreshed:
	case <-ctx.Done():
	}
	c.mu.Lock()
	if outdated(e) {
		return nil, "the flow store has not answered yet"
	}
	return e.value, e.unknown
}

func (c *loadCache[T]) refreshEntry(ctx context.Context, s *Server, e *cachedLoad[T], query func(context.Context) (*T, error)) {
	c.querying.Lock()
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	value, unknown := analyzer.RunQuery(ctx, c.limiter, func() (*T, error) { return query(ctx) })
	c.querying.Unlock()

	c.mu.Lock()
	defer c.mu.Unlock()
	close(e.refreshed)
	*e = cachedLoad[T]{value: value, unknown: unknown, at: s.deps.Now()}
}
