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
	// failureBackoff is how long a collector moves to the end of the query order after it was
	// unreachable. Otherwise a collector whose machine is down would use up the time limit of every
	// query.
	failureBackoff = 30 * time.Second
	// learnedTimeout is how long a collector may take to return a baseline. It can be short,
	// because the collector holds baselines in memory.
	learnedTimeout = 2 * time.Second
	// failedTimeout replaces learnedTimeout for a collector that was recently unreachable. It is
	// short because a preview waits only one second for all its queries.
	failedTimeout = 200 * time.Millisecond
)

// Shards is the client of several collectors that divide the customers among themselves. Each
// collector stores all flows, so any reachable one can answer a flow query. A customer's baseline
// is available only from the collector that is responsible for that customer.
type Shards struct {
	all []*Store

	mu     sync.Mutex // guards failed
	failed map[*Store]time.Time
}

// NewShards returns a client of several collectors, given by their URLs. It sends flow queries
// preferably to the collector in the argument first, and queries all collectors for baselines.
func NewShards(first string, others []string, keys func() *tls.Config) *Shards {
	s := &Shards{all: []*Store{NewStore(first, keys)}, failed: map[*Store]time.Time{}}
	for _, other := range others {
		if other != first {
			s.all = append(s.all, NewStore(other, keys))
		}
	}
	return s
}

// Learners returns the sources of baselines in a flow store: each collector of a *Shards, the store
// itself if it is a flow.Learner, and otherwise none.
func Learners(store flow.Store) []flow.Learner {
	var learners []flow.Learner
	switch store := store.(type) {
	case *Shards:
		for _, one := range store.all {
			learners = append(learners, one)
		}
	case flow.Learner:
		learners = append(learners, store)
	}
	return learners
}

// Stores returns each collector of a *Shards, any other store by itself, and nothing for nil.
func Stores(store flow.Store) []flow.Store {
	var stores []flow.Store
	if shards, ok := store.(*Shards); ok {
		for _, one := range shards.all {
			stores = append(stores, one)
		}
	} else if store != nil {
		stores = append(stores, store)
	}
	return stores
}

// Sum implements flow.Store.
func (s *Shards) Sum(ctx context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	return queryFirstReachable(ctx, s, func(store *Store) (*flow.SumResult, error) { return store.Sum(ctx, q) })
}

// Sample implements flow.Sampler.
func (s *Shards) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	return queryFirstReachable(ctx, s, func(store *Store) (*flow.Samples, error) { return store.Sample(ctx, q) })
}

// Coverage implements flow.Live.
func (s *Shards) Coverage(ctx context.Context, targets []netip.Prefix) (flow.Coverage, error) {
	return queryFirstReachable(ctx, s, func(store *Store) (flow.Coverage, error) { return store.Coverage(ctx, targets) })
}

// queryFirstReachable calls the function ask for each collector in order of preference, and returns
// the result from the first collector that is reachable.
func queryFirstReachable[A any](ctx context.Context, s *Shards, ask func(*Store) (A, error)) (answer A, err error) {
	for _, store := range s.storesByPreference() {
		answer, err = ask(store)
		if !s.recordIfUnreachable(store, err) || ctx.Err() != nil {
			break
		}
	}
	return answer, err
}

// recordIfUnreachable reports whether err means that a collector is unreachable, and if so records
// the time of the failure. A cancelled request does not count.
func (s *Shards) recordIfUnreachable(store *Store, err error) bool {
	if !isUnreachable(err) || errors.Is(err, context.Canceled) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed[store] = time.Now()
	return true
}

// baselineTimeout returns how long to wait for a collector's baseline.
func (s *Shards) baselineTimeout(store *Store) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.failed[store]) < failureBackoff {
		return failedTimeout
	}
	return learnedTimeout
}

func isUnreachable(err error) bool {
	var transport *url.Error
	return errors.As(err, &transport)
}

// storesByPreference returns the collectors in their configured order, except that those that
// recently failed come last.
func (s *Shards) storesByPreference() []*Store {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.failed, func(_ *Store, at time.Time) bool { return time.Since(at) > failureBackoff })
	stores := slices.Clone(s.all)
	slices.SortStableFunc(stores, func(a, b *Store) int { return s.failed[a].Compare(s.failed[b]) })
	return stores
}

// Learned implements flow.Learner. It queries all collectors concurrently, so that an unreachable
// one does not delay the others. If the collector responsible for the targets is unreachable,
// Learned returns flow.ErrNoFlows, so that the caller derives the baseline from the stored flows
// instead.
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
			limited, cancel := context.WithTimeout(ctx, s.baselineTimeout(store))
			defer cancel()
			samples, err := store.Learned(limited, targets)
			s.recordIfUnreachable(store, err)
			answers <- answer{samples, err}
		}()
	}
	failure := flow.ErrNoFlows
	for range s.all {
		a := <-answers
		if a.err == nil {
			return a.samples, nil
		}
		if !errors.Is(a.err, flow.ErrNoFlows) && !isUnreachable(a.err) {
			failure = a.err
		}
	}
	return nil, failure
}
