// Package sampler keeps the analyses of full transit circuits up to date. It samples the circuits'
// traffic from the flow store, and passes it to package transit.
//
// Package node runs one Sampler. On the leader, which alone knows the circuits' loads, it analyses
// each full or suspected circuit every few seconds. Any node analyses a circuit while it is watched,
// and on demand.
package sampler

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/monitor/upstream"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// interval is the time between two analyses of a circuit. The samples cover 10 seconds, so a
	// flood that has stopped leaves the analysis within 15.
	interval = 3 * time.Second
	// analysisTimeout limits the queries of one analysis. It is shorter than the time for which a
	// node waits for the leader.
	analysisTimeout = 8 * time.Second
	// maxAge is the age from which an analysis no longer describes the present.
	maxAge = 15 * time.Second
	// watchPeriod is how long a circuit is analysed after it was last full or watched. A moving
	// flood fills a circuit only some of the time.
	watchPeriod = 2 * time.Minute
)

// Cluster provides the replicated state and, on the leader, the circuits' loads. It is implemented
// by *controller.Controller.
type Cluster interface {
	State() *policy.State
	Loads() []record.LinkLoad
}

// Deps holds the dependencies of a Sampler.
type Deps struct {
	Cluster Cluster
	Store   flow.Store // nil if there is no flow store
	// Collectors holds the collectors behind the field Store. It may be empty if there is only one.
	Collectors []flow.Store
	// InterfaceIndex returns the ifIndex of an upstream's interface, or "" if it is unknown. The field
	// may be nil.
	InterfaceIndex func(inventory.UpstreamRouter) string
	Now            func() time.Time
	Logger         *slog.Logger
}

// Sampler analyses transit circuits. Create it with New. It is safe for concurrent use.
type Sampler struct {
	deps Deps

	mu       sync.Mutex // guards the fields below, and the circuits' fields that say so
	circuits map[string]*circuit
	fallback Fallback
}

// Fallback returns another node's analysis of the named upstream's circuit, or nil if it gets none.
type Fallback func(ctx context.Context, upstream string) *transit.Analysis

// circuit holds a Sampler's state for one upstream.
type circuit struct {
	// Sampler.mu guards these fields.
	latest       *transit.Analysis
	analysedAt   time.Time
	watchedUntil time.Time
	suspected    bool
	running      chan struct{} // closed when the running analysis ends; nil if none runs

	// Only the running analysis uses this field.
	session session
}

// New returns a Sampler. Until Run is called, it analyses circuits only on demand.
func New(deps Deps) *Sampler {
	return &Sampler{deps: deps, circuits: map[string]*circuit{}}
}

// SetFallback sets the source of analyses for when this node's flow store fails or has no samples.
func (s *Sampler) SetFallback(fallback Fallback) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fallback = fallback
}

// Run analyses the circuits that are full, watched or suspected until ctx is done.
func (s *Sampler) Run(ctx context.Context) error {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		st := s.deps.Cluster.State()
		for u := range st.Upstreams() {
			if s.isFull(st, u) {
				s.Watch(u.Name)
			}
			s.mu.Lock()
			c := s.circuit(u.Name)
			watched := s.deps.Now().Before(c.watchedUntil)
			if watched || c.suspected {
				s.start(ctx, c, st, u, !watched)
			}
			c.suspected = false
			s.mu.Unlock()
		}
	}
}

// Watch makes Run analyse the upstream's circuit for the next two minutes, even if it is not full.
// The owner of an open incident calls it repeatedly.
func (s *Sampler) Watch(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.circuit(name).watchedUntil = s.deps.Now().Add(watchPeriod)
}

// Suspect makes Run check once whether floods fill the upstream's circuit, although its load does
// not show that. It has no effect if the flow store is not live, because its samples are too late.
func (s *Sampler) Suspect(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, live := s.deps.Store.(flow.Live)
	s.circuit(name).suspected = live
}

// Latest returns the most recent analysis of the upstream's circuit, without waiting. If there is
// no recent one, the result's field Unknown says so.
func (s *Sampler) Latest(name string) *transit.Analysis {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.circuits[name]; c != nil && s.deps.Now().Sub(c.analysedAt) < maxAge {
		return c.latest
	}
	return &transit.Analysis{Upstream: name, Unknown: "the flow samples of the last seconds have not been analysed yet"}
}

// Analyze returns a current analysis of the upstream's circuit. It waits for a new one if the
// latest is preliminary, or more than a few seconds old.
func (s *Sampler) Analyze(ctx context.Context, u *inventory.Upstream) *transit.Analysis {
	for ctx.Err() == nil {
		s.mu.Lock()
		c := s.circuit(u.Name)
		if s.deps.Now().Sub(c.analysedAt) < interval && !c.latest.Preliminary {
			latest := c.latest
			s.mu.Unlock()
			return latest
		}
		// Other callers may wait for the same analysis, so it must outlive this call.
		done := s.start(context.WithoutCancel(ctx), c, s.deps.Cluster.State(), u, false)
		s.mu.Unlock()
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	return s.Latest(u.Name)
}

// circuit returns the state of the named upstream, and creates it if needed. The caller must hold
// s.mu.
func (s *Sampler) circuit(name string) *circuit {
	if s.circuits[name] == nil {
		s.circuits[name] = &circuit{}
	}
	return s.circuits[name]
}

// start begins an analysis unless one is running, and returns a channel that is closed when that
// analysis ends. The caller must hold s.mu.
func (s *Sampler) start(ctx context.Context, c *circuit, st *policy.State, u *inventory.Upstream, preliminary bool) <-chan struct{} {
	if c.running != nil {
		return c.running
	}
	c.running = make(chan struct{})
	fallback := s.fallback
	go func() {
		limited, cancel := context.WithTimeout(ctx, analysisTimeout)
		defer cancel()
		load, _ := upstream.LoadOf(u, s.deps.Cluster.Loads(), s.deps.Now())
		analysis := c.session.analyze(limited, &s.deps, st, load.Present(u), s.isFull(st, u), preliminary)
		// A preliminary check stays local, because the other node would remember its floods.
		if analysis.Unknown != "" && fallback != nil && !preliminary {
			if other := fallback(ctx, u.Name); other != nil {
				other.Notes = append(other.Notes, "the leader has no analysis of its own, because "+analysis.Unknown)
				analysis = other
			}
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		c.latest = analysis
		c.analysedAt = s.deps.Now()
		close(c.running)
		c.running = nil
	}()
	return c.running
}

// isFull reports whether a recent load report shows that the upstream's circuit is full.
func (s *Sampler) isFull(st *policy.State, u *inventory.Upstream) bool {
	load, known := upstream.LoadOf(u, s.deps.Cluster.Loads(), s.deps.Now())
	return known && st.Fills(load)
}
