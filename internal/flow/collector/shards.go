package collector

import (
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

const (
	// passOver is how long a collector that did not answer is asked last. One whose machine is down would use up each query's time.
	passOver = 30 * time.Second
	// learnedTimeout is how long a collector may take for a baseline, which it has in memory.
	learnedTimeout = 2 * time.Second
	// failedTimeout is the same for one that has just failed. A preview waits a second for all of its queries.
	failedTimeout = 200 * time.Millisecond
)

// Shards is the client of collectors that divide the customers. Each of them stores all flows, so the first that answers does so for all.
// A customer's baseline comes only from the collector that defends it.
type Shards struct {
	all []*Store

	mu     sync.Mutex // guards failed
	failed map[*Store]time.Time
}

// NewShards returns a client that prefers the first URL for flows, and asks all for baselines.
func NewShards(first string, others []string, keys func() *tls.Config) *Shards {
	s := &Shards{all: []*Store{NewStore(first, keys)}, failed: map[*Store]time.Time{}}
	for _, other := range others {
		if other != first {
			s.all = append(s.all, NewStore(other, keys))
		}
	}
	return s
}

// Sum implements flow.Store.
func (s *Shards) Sum(ctx context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	return askAny(ctx, s, func(store *Store) (*flow.SumResult, error) { return store.Sum(ctx, q) })
}

// Sample implements flow.Sampler.
func (s *Shards) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	return askAny(ctx, s, func(store *Store) (*flow.Samples, error) { return store.Sample(ctx, q) })
}

// Coverage implements flow.Live.
func (s *Shards) Coverage(ctx context.Context, targets []netip.Prefix) (flow.Coverage, error) {
	return askAny(ctx, s, func(store *Store) (flow.Coverage, error) { return store.Coverage(ctx, targets) })
}

// askAny returns the answer of the first collector that can be reached.
func askAny[A any](ctx context.Context, s *Shards, ask func(*Store) (A, error)) (answer A, err error) {
	for _, store := range s.inOrder() {
		answer, err = ask(store)
		if !s.noteFailure(store, err) || ctx.Err() != nil {
			break
		}
	}
	return answer, err
}

// noteFailure reports whether an error says that a collector does not answer, and remembers that.
func (s *Shards) noteFailure(store *Store, err error) bool {
	if !unreachable(err) || errors.Is(err, context.Canceled) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed[store] = time.Now()
	return true
}

// patience returns how long to wait for a collector's baseline.
func (s *Shards) patience(store *Store) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.failed[store]) < passOver {
		return failedTimeout
	}
	return learnedTimeout
}

func unreachable(err error) bool {
	var transport *url.Error
	return errors.As(err, &transport)
}

// inOrder returns the collectors with those last that have just failed.
func (s *Shards) inOrder() []*Store {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.failed, func(_ *Store, at time.Time) bool { return time.Since(at) > passOver })
	stores := slices.Clone(s.all)
	slices.SortStableFunc(stores, func(a, b *Store) int { return s.failed[a].Compare(s.failed[b]) })
	return stores
}

// Learned implements flow.Learner. It asks all at once, so that a dead collector delays no other's answer. Its own customers
// count as not learned, so that their estimates take the baseline from the stored flows.
func (s *Shards) Learned(ctx context.Context, targets []netip.Prefix) (*flow.Samples, error) {
	type answer struct {
		samples *flow.Samples
		err     error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer, len(s.all))
	for _, store := range s.all {
		go func() {
			limited, cancel := context.WithTimeout(ctx, s.patience(store))
			defer cancel()
			samples, err := store.Learned(limited, targets)
			s.noteFailure(store, err)
			answers <- answer{samples, err}
		}()
	}
	failure := flow.ErrNoFlows
	for range s.all {
		a := <-answers
		if a.err == nil {
			return a.samples, nil
		}
		if !errors.Is(a.err, flow.ErrNoFlows) && !unreachable(a.err) {
			failure = a.err
		}
	}
	return nil, failure
}
