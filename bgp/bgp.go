// Package bgp is tidegate's BGP speaker. It announces the FlowSpec rules and blackhole routes of a
// wanted.Set (the desired state) to the routers listed in that Set, and withdraws them on time.
// Package internal/node creates the Speaker, and the controller's reconciler supplies the Sets, in
// the same process or through package remote. Package bgp/internal/session runs the sessions and
// encodes the messages.
//
// The Speaker owns the sessions, the order in which routes are sent, and the final safety check on
// each route (the guard). It makes no policy decisions: the Set specifies which routes are
// announced, to which routers and until when. The Speaker itself enforces the limits that must hold
// even if the controller is down: each route's NotAfter, the lease, the guard and each router's
// route budget.
//
// Internally, a planner checks the routes of each Set and turns it into an immutable routePlan. One
// peerWorker per router compares that plan with the router's Adj-RIB-Out (ribOut) and queues the
// UPDATEs in an outbox. Each router has its own goroutines and its own GoBGP server, so that a slow
// router does not delay the others. A router that has stopped reading is reported after
// Config.StuckAfter, and its session is reset after a further Config.ResetAfter.
//
// An operator can drain a Speaker, even if the controller is down: StayOut withdraws all routes,
// and nothing is announced until Resume is called.
//
// A session carries FlowSpec, RTBH (RFC 7999) or Upstream routes. An RTBH route is a unicast route
// to one prefix with the router's discard next hop and the communities BLACKHOLE and NO_EXPORT. An
// Upstream route has one tag per provider instead of BLACKHOLE, which the router uses to select the
// providers that it advertises the route to. It is a host route, unless it diverts a listed prefix
// to a scrubbing centre. The same guard and the same expiry rules apply to all three kinds.
//
// Source-based RTBH (RFC 5635 section 4) is not supported. A router that discards by source address
// does so for every destination, including protected links, so a guard on the destination could not
// protect them. Moreover, attackers spoof source addresses.
//
// Routes received from a router are not used, but GoBGP keeps them for the duration of the session,
// at about 560 octets per route. Routers should therefore send no routes: a full table costs half a
// gigabyte on every node.
package bgp

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Speaker announces the routes of a wanted.Set to the routers of that Set. Create one with New.
type Speaker struct {
	cfg  Config
	deps Deps
	log  *slog.Logger

	ran   atomic.Bool
	woken chan struct{}
	// refusalCount is the total number of times that the safety checks have refused a route.
	refusalCount atomic.Uint64
	starvation   starvationMonitor
	turns        *turnQueue
	updateCache  session.UpdateCache

	// drainMu serialises StayOut and Resume. It is acquired before mu.
	drainMu sync.Mutex
	setMu   sync.Mutex // setMu serialises calls of Set. It is acquired before mu.
	mu      sync.Mutex // guards the fields below
	// latestSet is the most recently accepted Set, or nil before the first one.
	latestSet *wanted.Set
	// latestDiff describes how latestSet differs from the previous Set. It is nil before the first
	// Set.
	latestDiff *plan.SetDiff
	stopped    bool // true once Run has returned
	// checkedRoutes holds the routes of the last Set that the planner has checked, sorted by key.
	// It may lag behind latestSet.
	checkedRoutes []*guard.CheckedRoute
	workers       map[string]*runningWorker // keyed by router name
	currentPlan   *plan.Plan                // the plan last assigned to the workers
	// drain is the active drain request, or nil if there is none. The value that it points to is
	// immutable.
	drain *wanted.Out
}

// runningWorker is a started peerWorker, together with the function that stops it.
type runningWorker struct {
	*peerWorker
	// cancel stops the worker. It is called when the router is removed from the Set.
	cancel func()
}

// New validates cfg and returns a Speaker, which does nothing until Run is called. Errors wrap
// ErrConfig. The Speaker starts drained if cfg.OutFile holds a drain request, or exists but cannot
// be read.
func New(cfg Config, deps Deps) (*Speaker, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if deps.Elapsed == nil {
		return nil, fmt.Errorf("%w: Deps.Elapsed is nil", guard.ErrConfig)
	}
	if deps.Now == nil {
		deps.Now = time.Now
	}
	log := deps.Logger
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	return &Speaker{
		cfg: cfg, deps: deps, log: log, drain: readDrainFile(cfg.OutFile), starvation: starvationMonitor{log: log},
		woken: make(chan struct{}, 1), turns: newTurnQueue(), workers: make(map[string]*runningWorker),
	}, nil
}

// Set makes w the desired state, replacing the previous Set. It validates and stores w, and returns
// without waiting for any router. The caller must not modify w afterwards.
//
// Set returns ErrUnset if w.Revision is 0, ErrStale if it is lower than the current revision,
// ErrStopped if Run has returned, and ErrInvalidSet if w is inconsistent, for example if it has the
// same key twice for one group. The current Set then remains in effect. The same Revision is
// accepted again, so that a lease can be extended. A single route that must not be announced is not
// an error: the route is not sent, and Status shows it as refused.
//
// A router receives the routes that list its group, so a route without groups is sent to no router.
// A key may appear several times for disjoint groups, which lets each group receive its own action.
// A router with MaxRoutes 0 receives no routes. A route is not announced after its NotAfter or
// after the Set's LeaseUntil.
func (s *Speaker) Set(ctx context.Context, w wanted.Set) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("cannot set revision %d: %w", w.Revision, err)
	}
	if w.Revision == 0 {
		return fmt.Errorf("cannot set the desired routes: %w", ErrUnset)
	}
	s.setMu.Lock() // setMu serialises callers, so that mu need not be held while w is validated.
	defer s.setMu.Unlock()
	s.mu.Lock()
	last := s.latestDiff
	s.mu.Unlock()
	change, err := plan.ValidateAndDiffSet(last, &w)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.stopped:
		return fmt.Errorf("cannot set revision %d: %w", w.Revision, ErrStopped)
	case s.latestSet != nil && w.Revision < s.latestSet.Revision:
		return fmt.Errorf("cannot set revision %d after %d: %w", w.Revision, s.latestSet.Revision, ErrStale)
	}
	s.latestSet, s.latestDiff = &w, change
	s.wake()
	return nil
}

// wake signals Run to update the plan. It does not block.
func (s *Speaker) wake() {
	select {
	case s.woken <- struct{}{}:
	default:
	}
}

// clockCheckInterval is the longest time that the speaker sleeps before it reads the boot-time
// clock (Deps.Elapsed) again. Go's timers stop while the machine is suspended, but the boot-time
// clock keeps running.
const clockCheckInterval = time.Second

// Run runs the speaker until ctx is done. It then ends every session with a Cease NOTIFICATION,
// which makes the routers drop our routes, and returns nil once all sessions are down. It fails
// immediately if the guard does not pass its self-test (ErrGuardToothless) or if Run was called
// before (ErrAlreadyRan). Sessions are opened after the first call of Set, and start with the
// routes of that Set.
func (s *Speaker) Run(ctx context.Context) error { return s.run(ctx, (*guard.Guard).Check) }

func (s *Speaker) run(ctx context.Context, check guard.CheckFunc) error {
	if s.ran.Swap(true) {
		return fmt.Errorf("cannot run: %w", ErrAlreadyRan)
	}
	defer s.markStopped()
	if err := guard.SelfTest(check); err != nil {
		return err
	}
	unregister, err := s.registerMetrics()
	if err != nil {
		return err
	}
	defer unregister()
	var wg sync.WaitGroup
	defer wg.Wait() // The workers stop because their contexts are children of ctx.

	wg.Go(func() { s.starvation.run(ctx) })
	b := &planner{speaker: s, wg: &wg, attrs: session.NewAttributes(s.cfg.ASN)}
	timer := time.NewTimer(clockCheckInterval)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.woken:
		case <-timer.C:
		}
		timer.Reset(b.update(ctx))
	}
}

func (s *Speaker) markStopped() {
	s.mu.Lock()
	s.stopped = true
	s.mu.Unlock()
}
