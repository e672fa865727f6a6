// Package bystander checks whether a merged provider rule would harm the customers that it covers,
// including the bystanders: those that are not attacked.
//
// Package node runs a Checker. While the node is the leader, the Checker compares the matches that
// package decide asks about with the baselines that the collectors have learned, and reports the
// results to the controller, together with the circuits on which each match is seen. Package decide
// determines what a merged rule then covers.
package bystander

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// pollInterval is half the interval of the leader's decisions, so that a check adds little
	// delay while a circuit is full.
	pollInterval = 500 * time.Millisecond
	// resultLifetime is how long a result is reused. Baselines change over hours.
	resultLifetime = 2 * time.Minute
	// retryAfter is how long the lack of a baseline is remembered. Collectors publish what they have
	// learned at this interval.
	retryAfter = 5 * time.Second
	// queryTimeout limits one query. A collector that fails is not asked again in the same round.
	queryTimeout = 5 * time.Second
	// parallelQueries limits the load on collectors, which are busy during an attack.
	parallelQueries = 4
	// shortestBaseline rejects the remnant of a baseline that a collector may hold for a customer
	// which it has watched for long enough, but which was under attack for most of that time.
	shortestBaseline = 10 * time.Second
	// minSamples is the number of samples from which a baseline shows that a match spares a
	// customer. Ten samples include a service with a quarter of the packets in 19 of 20 cases. For
	// baselines this thin, signature.Spares also assumes the common services.
	minSamples = 10
	// minSampledLoad is the share of a circuit's capacity from which its samples account for a full
	// circuit. Below it, they may predate the flood, or the routers may sample after their filters.
	minSampledLoad = 0.8
)

// Cluster provides the replicated state to a Checker and receives its results. It is implemented by
// *controller.Controller.
type Cluster interface {
	State() *policy.State
	Leader() (m controller.Member, self, known bool)
	ReportBaselines([]record.BaselineCheck)
}

// Deps holds the dependencies of a Checker.
type Deps struct {
	Cluster Cluster
	// Collectors returns the current sources of baselines, or none if the flow store has none.
	Collectors func() []flow.Learner
	// Detection returns the detection state of the named customer, or of all if the name is empty.
	Detection func(s *policy.State, customer string) *pb.GetDetectionResponse
	// Analysis returns the latest analysis of the named upstream's circuit. It may be nil.
	Analysis func(upstream string) *transit.Analysis
	Logger   *slog.Logger
}

// Checker checks matches against the baselines of customers. Create it with NewChecker.
type Checker struct {
	deps      Deps
	documents policy.DocumentsVersion // the documents to which the results apply

	mu      sync.Mutex // guards results during a round of queries
	results map[resultKey]result
}

type resultKey struct {
	match    flowspec.Key
	customer inventory.CustomerID
}

type result struct {
	coverage record.Coverage
	expires  time.Time
}

// subject is the address space of one customer in one address family.
type subject struct {
	customer inventory.CustomerID
	family   flowspec.Family
}

// source is a collector during one round of queries.
type source struct {
	flow.Learner
	failed atomic.Bool
}

// NewChecker returns a Checker. It does nothing until Run is called.
func NewChecker(deps Deps) *Checker { return &Checker{deps: deps, results: map[resultKey]result{}} }

// Run checks baselines until ctx is done.
func (c *Checker) Run(ctx context.Context) error {
	t := time.NewTicker(pollInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
			if _, leads, _ := c.deps.Cluster.Leader(); leads {
				c.deps.Cluster.ReportBaselines(c.check(ctx, c.deps.Cluster.State(), time.Now()))
			}
		}
	}
}

// check returns the results of the checks that the state s calls for.
func (c *Checker) check(ctx context.Context, s *policy.State, now time.Time) []record.BaselineCheck {
	documentsChanged := c.documents != s.DocumentsVersion()
	c.documents = s.DocumentsVersion()
	maps.DeleteFunc(c.results, func(_ resultKey, r result) bool { return documentsChanged || now.After(r.expires) })
	checks := decide.WantedBaselineChecks(s)
	missing := map[subject][]flowspec.Match{}
	for _, check := range checks {
		key := check.Match.Key()
		for _, wanted := range check.Customers {
			if _, known := c.results[resultKey{key, wanted.Customer}]; !known {
				who := subject{wanted.Customer, check.Match.Family}
				missing[who] = append(missing[who], check.Match)
			}
		}
	}
	if len(missing) > 0 {
		c.computeResults(ctx, s, missing, now)
	}
	for i, check := range checks {
		key := check.Match.Key()
		checks[i].Customers = nil
		for _, wanted := range check.Customers {
			checks[i].Customers = append(checks[i].Customers, c.results[resultKey{key, wanted.Customer}].coverage)
		}
		c.locateFlood(s, &checks[i])
	}
	return checks
}

// locateFlood records in the check which circuits carry a flood of its match toward its customers,
// which do not, and toward which official prefixes it still arrives. A network with one circuit needs
// only the last.
func (c *Checker) locateFlood(s *policy.State, check *record.BaselineCheck) {
	if c.deps.Analysis == nil {
		return
	}
	isSameFlood := func(f transit.Flood) bool {
		isTarget := func(one record.Coverage) bool { return slices.Contains(f.Customers, one.Customer) }
		return !f.Match.Disjoint(check.Match) && slices.ContainsFunc(check.Customers, isTarget)
	}
	upstreams := slices.Collect(s.Upstreams())
	for _, u := range upstreams {
		a := c.deps.Analysis(u.Name)
		explainsLoad := a.HasBaseline && a.Received >= minSampledLoad*cmp.Or(a.Capacity, 8*float64(u.Capacity))
		if explainsLoad {
			arrival := record.Arrival{Upstream: u.Name}
			for _, f := range a.Floods {
				if f.Owner == transit.OwnerCustomer && isSameFlood(f) {
					arrival.Targets = append(arrival.Targets, f.Targets...)
				}
			}
			check.Arrivals = append(check.Arrivals, arrival)
		}
		switch {
		case !a.Attributed || len(upstreams) < 2:
		case slices.ContainsFunc(a.Floods, isSameFlood):
			check.SeenAt = append(check.SeenAt, u.Name)
		case explainsLoad:
			check.AbsentAt = append(check.AbsentAt, u.Name)
		}
	}
}

// computeResults stores a result for each of the given subjects and matches. Each customer is
// queried separately, because a collector thins out the combined baseline of many prefixes.
func (c *Checker) computeResults(ctx context.Context, s *policy.State, missing map[subject][]flowspec.Match, now time.Time) {
	live := map[inventory.CustomerID]bool{}
	for _, d := range c.deps.Detection(s, "").GetCustomers() {
		live[inventory.CustomerID(d.GetCustomer())] = d.GetState() == "watched" && !d.GetObserve()
	}
	var sources []*source
	for _, collector := range c.deps.Collectors() {
		sources = append(sources, &source{Learner: collector})
	}
	var queries errgroup.Group
	queries.SetLimit(parallelQueries)
	for who, matches := range missing {
		queries.Go(func() error {
			customer, _ := s.Customer(who.customer)
			prefixes := slices.DeleteFunc(slices.Clone(customer.Official), func(p netip.Prefix) bool { return space.FamilyOf(p) != who.family })
			prefixes = space.Fewest(prefixes)
			var baselines []signature.Window
			if live[who.customer] {
				baselines = c.baselinesOf(ctx, s, who.customer, prefixes, sources)
			}
			for _, match := range matches {
				r := result{record.Coverage{Customer: who.customer, Prefixes: prefixes, Baseline: effectOn(baselines, match)}, now.Add(resultLifetime)}
				if !live[who.customer] {
					r.expires = now // Checking this again takes no query.
				} else if r.coverage.Baseline == record.BaselineUnknown {
					r.expires = now.Add(retryAfter)
				}
				c.mu.Lock()
				c.results[resultKey{match.Key(), who.customer}] = r
				c.mu.Unlock()
			}
			return nil
		})
	}
	_ = queries.Wait() // No query returns an error.
}

// baselinesOf returns the usable baselines of the customer's prefixes from all collectors, since
// each may see other routers. It skips the sources that have failed, and marks those that fail.
func (c *Checker) baselinesOf(ctx context.Context, s *policy.State, customer inventory.CustomerID, prefixes []netip.Prefix, sources []*source) []signature.Window {
	// The prefixes may contain links and other customers, whose traffic says nothing about the
	// addresses that a merged rule would cover.
	isForeign := func(r flow.Record) bool {
		host := netip.PrefixFrom(r.Destination, r.Destination.BitLen())
		_, owner, owned := s.Owner(host)
		return !owned || owner.ID != customer || len(s.ProtectedOverlapping(host)) > 0
	}
	var baselines []signature.Window
	for _, collector := range sources {
		if collector.failed.Load() {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, queryTimeout)
		samples, err := collector.Learned(limited, prefixes)
		cancel()
		if err != nil {
			if !errors.Is(err, flow.ErrNoFlows) && !collector.failed.Swap(true) {
				c.deps.Logger.Warn("cannot get baselines from a collector, so merged rules may cover fewer customers", "error", err)
			}
			continue
		}
		period := samples.To.Sub(samples.From)
		baseline, err := new(impact.Victim).Window(slices.DeleteFunc(samples.Records, isForeign), period)
		if err == nil && period >= shortestBaseline && len(baseline.Samples) > 0 {
			baselines = append(baselines, baseline)
		}
	}
	return baselines
}

// effectOn returns the effect of discarding the match on a customer with the given baselines.
func effectOn(baselines []signature.Window, match flowspec.Match) record.BaselineEffect {
	harms := func(w signature.Window) bool { return len(signature.HarmedSamples(w, match)) > 0 }
	switch {
	case slices.ContainsFunc(baselines, harms):
		return record.BaselineHarmed
	case slices.ContainsFunc(baselines, func(w signature.Window) bool { return len(w.Samples) >= minSamples }):
		return record.BaselineSpared
	}
	return record.BaselineUnknown
}
