package counters

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/router/telemetry"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// TimeoutIntervals is the timeout of one poll, in poll intervals.
	TimeoutIntervals = 3
	// maxPolls limits the number of concurrent polls. Routers whose last poll failed share
	// maxRetries separate slots, so they cannot starve the others.
	maxPolls   = 64
	maxRetries = 16
	// backoffAfter is the number of consecutive failures after which a router is polled a third as
	// often.
	backoffAfter = 3
	// leaderCheckInterval is how often the Poller checks whether its node is the leader.
	leaderCheckInterval = 500 * time.Millisecond
	// minIndexAge is how long a ruleIndex is reused even if the state has changed.
	minIndexAge = time.Second
)

// Target is a router to poll.
type Target struct {
	Router string
	// Via names the Router document of the router's route reflector. It is empty if the router has
	// its own document.
	Via     string
	Kind    string // kind of Reader
	Address string
	Reader  telemetry.Reader
}

// Deps holds the dependencies of a Poller. The Poller shares no lock with decision making, because
// State returns an immutable snapshot.
type Deps struct {
	Store   *Store
	State   func() *policy.State
	Leads   func() bool
	Elapsed func() time.Duration // the Store's monotonic clock
	Logger  *slog.Logger
}

// Poller polls the routers' counters while its node is the leader, so that each router is polled
// and counted only once in the cluster.
type Poller struct {
	targets        []Target
	interval       time.Duration
	deps           Deps
	polls, retries chan struct{}

	// matchMu limits the matching of router tables to one CPU, and guards the fields below.
	matchMu   sync.Mutex
	index     *ruleIndex
	indexedAt time.Duration
}

// NewPoller returns a Poller, and adds its routers to the Store in the state Waiting.
func NewPoller(targets []Target, interval time.Duration, deps Deps) *Poller {
	p := &Poller{targets: targets, interval: interval, deps: deps, polls: make(chan struct{}, maxPolls), retries: make(chan struct{}, maxRetries)}
	p.markStandby()
	return p
}

const notLeaderProblem = "only the leader polls counters: there is no leader, or its config file lacks this router"

func (t *Target) counterSource(state, problem string) *pb.CounterSource {
	return &pb.CounterSource{Router: t.Router, Via: t.Via, Reader: t.Kind, Address: t.Address, State: state, Problem: problem}
}

// markWaiting discards the counters of all targets, and marks them as waiting for their first poll.
func (p *Poller) markWaiting() {
	for i := range p.targets {
		p.deps.Store.setRouterCounters(&routerCounters{source: p.targets[i].counterSource(Waiting, "")})
	}
}

// markStandby discards the counters of all targets, and records that this node does not poll them
// because it is not the leader.
func (p *Poller) markStandby() {
	for i := range p.targets {
		p.deps.Store.setRouterCounters(&routerCounters{source: p.targets[i].counterSource(Waiting, notLeaderProblem), standby: true})
	}
}

// Run polls the routers whenever this node is the leader, until ctx is done.
func (p *Poller) Run(ctx context.Context) error {
	for p.waitForLeadership(ctx, true) {
		p.markWaiting()
		term, stop := context.WithCancel(ctx)
		var all sync.WaitGroup
		for i := range p.targets {
			all.Go(func() { p.pollLoop(term, &p.targets[i], p.interval*time.Duration(i)/time.Duration(len(p.targets))) })
		}
		p.waitForLeadership(ctx, false)
		stop()
		all.Wait()
		p.markStandby()
	}
	return nil
}

// waitForLeadership waits until the node is the leader if the argument leads is true, or until it
// is not the leader otherwise. It returns false if ctx is done.
func (p *Poller) waitForLeadership(ctx context.Context, leads bool) bool {
	for p.deps.Leads() != leads {
		if sleep.For(ctx, leaderCheckInterval) != nil {
			return false
		}
	}
	return ctx.Err() == nil
}

// pollLoop polls one router until ctx is done. The argument pause delays the first poll, which
// spreads the routers' polls over the interval.
func (p *Poller) pollLoop(ctx context.Context, t *Target, pause time.Duration) {
	defer t.Reader.Close()
	var history tracker
	var answered *time.Duration
	for failures := 0; sleep.For(ctx, pause) == nil; {
		slots := p.polls
		if failures > 0 {
			slots = p.retries
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		r := p.poll(ctx, t, &history)
		<-slots
		if ctx.Err() != nil {
			return
		}
		if r.source.GetState() == Failing {
			failures++
			if failures == 1 {
				p.deps.Logger.WarnContext(ctx, "cannot poll counters", "router", t.Router, "error", r.source.GetProblem())
			}
		} else {
			if failures > 0 {
				p.deps.Logger.InfoContext(ctx, "counter polling recovered", "router", t.Router)
			}
			failures = 0
			answered = new(r.at)
		}
		r.answered = answered
		p.deps.Store.setRouterCounters(r)
		pause = max(p.interval-r.source.GetPollDuration().AsDuration(), p.interval/5)
		if failures >= backoffAfter {
			pause = 3 * p.interval
		}
	}
}

// poll reads a router's table once, and returns its counters. It holds no lock while it waits for
// the router.
func (p *Poller) poll(ctx context.Context, t *Target, history *tracker) *routerCounters {
	start := p.deps.Elapsed()
	router, err := routerOf(p.deps.State(), t)
	var table *telemetry.Table
	if err == nil {
		limited, cancel := context.WithTimeout(ctx, TimeoutIntervals*p.interval)
		table, err = t.Reader.Read(limited, nil)
		cancel()
	}
	// The result stays valid until the next poll has timed out, even after a backoff.
	r := &routerCounters{source: t.counterSource(OK, ""), at: p.deps.Elapsed(), maxAge: (TimeoutIntervals + 4) * p.interval, incomplete: "the last poll did not cover the rule"}
	r.source.PollDuration = durationpb.New(r.at - start)
	if err != nil {
		*history = tracker{}
		r.source.State = Failing
		r.source.Problem = err.Error()
		r.incomplete = err.Error()
		return r
	}
	p.matchMu.Lock()
	defer p.matchMu.Unlock()
	if st := p.deps.State(); p.index == nil || p.index.state != st && r.at-p.indexedAt >= minIndexAge {
		p.index = newRuleIndex(st, p.index)
		p.indexedAt = r.at
	}
	history.update(r, p.index, router, table, start)
	if r.source.GetProblem() != "" {
		r.source.State = Incomplete
	}
	return r
}

// routerOf returns the Router document that determines which rules a target receives.
func routerOf(st *policy.State, t *Target) (*inventory.Router, error) {
	name, fix := t.Router, "correct the name in the config file, or set the key via to the router's route reflector"
	if t.Via != "" {
		name, fix = t.Via, "correct the key via in the config file"
	}
	doc, _ := st.Document(inventory.DocumentRef{Kind: inventory.KindRouter, Name: name})
	router, ok := doc.(*inventory.Router)
	if !ok || router.Kind() != wanted.FlowSpec {
		return nil, fmt.Errorf("there is no Router document %q that carries FlowSpec: %s", name, fix)
	}
	return router, nil
}
