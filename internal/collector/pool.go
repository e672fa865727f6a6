package collector

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

const (
	// failureBackoff is how long a collector moves to the end of the query order after it was
	// unreachable. Otherwise a collector whose machine is down would delay every query.
	failureBackoff = 30 * time.Second
	// hedgeDelay is how long a query waits for one collector before it also asks the next. A collector
	// normally answers in milliseconds, and one that hangs returns no error.
	hedgeDelay = time.Second
	// learnedTimeout is how long a collector may take to return a baseline. It can be short,
	// because the collector holds baselines in memory.
	learnedTimeout = 2 * time.Second
	// failedTimeout replaces learnedTimeout for a collector that was recently unreachable. It is
	// short because a preview waits only one second for all its queries.
	failedTimeout = 200 * time.Millisecond
	// tunnelTimeout limits the handshake on a connection from a collector, and the wait for the
	// answer to a ping. An idle connection is pinged at the same interval.
	tunnelTimeout = 5 * time.Second
)

// PoolConfig specifies the collectors of a Pool, and how it judges them.
type PoolConfig struct {
	// URLs lists the collectors in the node's config file, the preferred one first.
	URLs []string
	// Keys returns the TLS configuration with the node's certificate. See NewStore.
	Keys func() *tls.Config
	// Now reads the wall clock. The default is time.Now.
	Now func() time.Time
	// Trusts reports whether the collector with the given Config.ID may answer through a connection
	// that it has opened itself. If it is nil, none may.
	Trusts func(id string) bool
	// Assess compares a collector with others. It reports whether the collector has a fault, and which
	// of the others' routers it lacks. It may be nil.
	Assess func(id string, others []string) (impaired bool, lacks []string)
}

// Pool is the client of all collectors that a node can query: those in its config file, and those that
// have connected to it. Each collector stores all flows, so any of them can answer a flow query. A
// customer's baseline is available only from the collectors of its shard.
type Pool struct {
	cfg        PoolConfig
	configured []*Store

	mu       sync.Mutex // guards the fields below
	attached []*Store
	failed   map[*Store]time.Time
	// everAttached stays set when the collector leaves, so that its loss counts as a failure.
	everAttached bool
}

// NewPool returns a Pool of the collectors in cfg.URLs.
func NewPool(cfg PoolConfig) *Pool {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Assess == nil {
		cfg.Assess = func(string, []string) (bool, []string) { return false, nil }
	}
	p := &Pool{cfg: cfg, failed: map[*Store]time.Time{}}
	for i, address := range cfg.URLs {
		if slices.Index(cfg.URLs, address) == i {
			store := NewStore(address, cfg.Keys)
			store.now = cfg.Now
			p.configured = append(p.configured, store)
		}
	}
	return p
}

// Attach adds the collector at the other end of conn to the pool until ctx is done. The caller must
// have authenticated its ID. The collector's query API must use TLS with a member's certificate for
// tlsHost, so that a mere detector cannot forge flows. The pool never connects to that host.
func (p *Pool) Attach(ctx context.Context, id, tlsHost string, conn net.Conn) error {
	if tlsHost == "" {
		return errors.New("the node needs a member's certificate from a collector that its config file does not list: start the collector with --answer-tls")
	}
	transport := &http.Transport{
		Protocols:       onlyHTTP2(),
		HTTP2:           &http.HTTP2Config{SendPingTimeout: tunnelTimeout, PingTimeout: tunnelTimeout},
		DialContext:     func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		TLSClientConfig: p.cfg.Keys(),
	}
	address := net.JoinHostPort(tlsHost, "7490") // Nothing dials this address.
	handshake, cancel := context.WithTimeout(ctx, tunnelTimeout)
	defer cancel()
	client, err := transport.NewClientConn(handshake, "https", address)
	if err != nil {
		return fmt.Errorf("cannot connect to the collector's query API: %w", err)
	}
	store := &Store{url: "https://" + address, client: newHTTPClient(client), now: p.cfg.Now, offeredBy: id}
	p.mu.Lock()
	p.attached = append(p.attached, store)
	p.everAttached = true
	p.mu.Unlock()

	<-ctx.Done()
	p.mu.Lock()
	p.attached = slices.DeleteFunc(p.attached, func(other *Store) bool { return other == store })
	p.mu.Unlock()
	_ = client.Close() // The connection has ended anyway.
	return nil
}

// Learners returns the sources of baselines that a flow store has now, for callers that combine the
// baselines of all collectors.
func Learners(store flow.Store) (learners []flow.Learner) {
	switch store := store.(type) {
	case *Pool:
		all, _ := store.candidates(true)
		for _, one := range all {
			learners = append(learners, one.store)
		}
	case flow.Learner:
		learners = append(learners, store)
	}
	return learners
}

// Stores returns the parts of a flow store, for callers that need the flows of all of them. If the
// config file lists several collectors, these are the parts, because one that does not report may have
// flows that no other has. Otherwise the store is the only part, unless it is nil.
func Stores(store flow.Store) (stores []flow.Store) {
	if p, ok := store.(*Pool); ok && len(p.configured) > 1 {
		for _, one := range p.configured {
			stores = append(stores, one)
		}
	} else if store != nil {
		stores = append(stores, store)
	}
	return stores
}

// Absent reports whether the pool has never had a collector, neither from the config file nor attached.
func (p *Pool) Absent() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.configured) == 0 && !p.everAttached
}

// Sum implements flow.Store.
func (p *Pool) Sum(ctx context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	return queryAny(ctx, p, isHourly(&q), func(ctx context.Context, s *Store) (*flow.SumResult, error) { return s.Sum(ctx, q) })
}

// Sample implements flow.Sampler. It lists the routers that export only to other collectors as silent,
// so that no caller takes a part of the traffic for the whole.
func (p *Pool) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	return queryAny(ctx, p, false, func(ctx context.Context, s *Store) (*flow.Samples, error) {
		samples, err := s.Sample(ctx, q)
		if err == nil {
			samples.Silent = append(samples.Silent, p.routersMissingAt(s)...)
		}
		return samples, err
	})
}

// Coverage implements flow.Live.
func (p *Pool) Coverage(ctx context.Context, targets []netip.Prefix) (flow.Coverage, error) {
	return queryAny(ctx, p, false, func(ctx context.Context, s *Store) (flow.Coverage, error) { return s.Coverage(ctx, targets) })
}

// result is one collector's answer to a query.
type result[A any] struct {
	from   *Store
	answer A
	err    error
}

// queryAny calls ask for the collectors in order of preference, and returns the first answer. It
// turns to the next collector when one fails, is slow, or has no flows, as after its restart. Being
// slow is no reason to turn to one that lacks more routers.
//
// A query for whole hours goes only to the collectors in the config file, and waits for a slow one.
// A collector keeps hourly counters only for the queries that it gets regularly.
func queryAny[A any](ctx context.Context, p *Pool, hourly bool, ask func(context.Context, *Store) (A, error)) (A, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	queue, leftOut := p.candidates(!hourly)
	results := make(chan result[A], len(queue))
	if len(queue) == 0 {
		var none A
		return none, errors.New("no collector that the node may query is connected")
	}
	var waiting []*Store
	var unreachable, refusal error
	lacks := 0 // of the collector that was asked last
	for len(queue)+len(waiting) > 0 {
		if len(queue) > 0 {
			store := queue[0].store
			lacks = queue[0].lacks
			queue = queue[1:]
			waiting = append(waiting, store)
			go func() { results <- query(ctx, p, store, ask) }()
		}
		var slow <-chan time.Time
		if len(queue) > 0 && !hourly && queue[0].lacks <= lacks {
			slow = time.After(hedgeDelay)
		}
		select {
		case <-slow:
		case r := <-results:
			position := slices.Index(waiting, r.from)
			switch {
			case r.err == nil:
				p.recordFailure(waiting[:position]...) // They were asked earlier, and have not answered.
				return r.answer, nil
			case isUnreachable(r.err):
				unreachable = cmp.Or(unreachable, r.err)
			default:
				refusal = cmp.Or(refusal, r.err)
				queue = slices.DeleteFunc(queue, func(c candidate) bool { return p.failedRecently(c.store) })
			}
			waiting = slices.Delete(waiting, position, position+1)
			if ctx.Err() != nil || errors.Is(r.err, flow.ErrTooLarge) {
				queue = nil
			}
		}
	}
	var none A
	if refusal == nil && leftOut != nil {
		return none, fmt.Errorf("%w; %w", unreachable, leftOut)
	}
	return none, cmp.Or(refusal, unreachable)
}

// query asks one collector, and records whether it is unreachable.
func query[A any](ctx context.Context, p *Pool, store *Store, ask func(context.Context, *Store) (A, error)) result[A] {
	answer, err := ask(ctx, store)
	if isUnreachable(err) && !errors.Is(err, context.Canceled) {
		p.recordFailure(store)
	}
	return result[A]{store, answer, err}
}

func isUnreachable(err error) bool {
	_, is := errors.AsType[*url.Error](err)
	return is
}

func (p *Pool) recordFailure(stores ...*Store) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.failed, func(_ *Store, at time.Time) bool { return time.Since(at) >= failureBackoff })
	for _, store := range stores {
		p.failed[store] = time.Now()
	}
}

func (p *Pool) failedRecently(store *Store) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.failed[store]) < failureBackoff
}

// baselineTimeout returns how long to wait for a collector's baseline.
func (p *Pool) baselineTimeout(store *Store) time.Duration {
	if p.failedRecently(store) {
		return failedTimeout
	}
	return learnedTimeout
}

// Learned implements flow.Learner. It returns the baseline of the most preferred collector that has
// one. It queries all collectors concurrently, so that their timeouts do not add up. If the collectors
// responsible for the targets are unreachable, Learned returns flow.ErrNoFlows, so that the caller
// derives the baseline from the stored flows instead.
func (p *Pool) Learned(ctx context.Context, targets []netip.Prefix) (*flow.Samples, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	all, _ := p.candidates(true) // The query for stored flows will report why one was left out.
	results := make([]chan result[*flow.Samples], len(all))
	for i, one := range all {
		results[i] = make(chan result[*flow.Samples], 1)
		go func() {
			limited, cancel := context.WithTimeout(ctx, p.baselineTimeout(one.store))
			defer cancel()
			results[i] <- query(limited, p, one.store, func(ctx context.Context, s *Store) (*flow.Samples, error) { return s.Learned(ctx, targets) })
		}()
	}
	failure := flow.ErrNoFlows
	for _, next := range results {
		r := <-next
		if r.err == nil {
			return r.answer, nil
		}
		if !errors.Is(r.err, flow.ErrNoFlows) && !isUnreachable(r.err) {
			failure = r.err
		}
	}
	return nil, failure
}
