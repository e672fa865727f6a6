// Package analyzer asks the flow store about incidents. One Scheduler runs all of its background queries: it measures and describes each
// victim, checks whether customers are harmed, and refines signals. The results go to the incident.Store, so no reader waits for the
// flow store. Every node describes attacks; only the leader judges and refines.
package analyzer

import (
	"context"
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident"
)

const (
	queryTimeout = 20 * time.Second
	// sameAttack is how far apart two first reports may be and still share a baseline.
	sameAttack = time.Minute
	// sessionKept is how long an unused baseline is kept. It is longer than the slowest interval between two queries.
	sessionKept = 2 * time.Minute
)

// job is one round of queries.
type job struct {
	// query runs in a goroutine of its own, and must touch nothing that the task uses meanwhile.
	query func(context.Context) error
	// record takes the result, in the scheduler's goroutine.
	record func(err error, now time.Time)
}

// task is a source of jobs. Each bounds how many of its own run at once, so a hung query of one never takes the turn of another.
type task interface {
	// tick is called once a second.
	tick(now time.Time)
	// next returns a job that is due, or nil.
	next(now time.Time) *job
}

// Scheduler runs the jobs of Watch and NewRefiner, which must be called before it runs. It also keeps their baselines.
type Scheduler struct {
	store flow.Sampler
	now   func() time.Time
	tasks []task
	wake  chan struct{}

	mu       sync.Mutex // guards sessions
	sessions map[string]*session
}

// session is the baseline of a victim.
type session struct {
	*impact.Session
	reported, used time.Time
}

// NewScheduler returns an inert scheduler for a flow store, which may be nil.
func NewScheduler(store flow.Sampler, now func() time.Time) *Scheduler {
	return &Scheduler{store: store, now: now, wake: make(chan struct{}, 1), sessions: map[string]*session{}}
}

// Run works until ctx ends.
func (s *Scheduler) Run(ctx context.Context) error {
	const poll = 100 * time.Millisecond // ends a task's rest between two ticks
	ticks := time.NewTicker(time.Second)
	defer ticks.Stop()
	polls := time.NewTicker(poll)
	defer polls.Stop()
	results := make(chan func())
	start := func(j *job) {
		go func() { // not awaited: a store on a hung disk may never return
			err := j.run(ctx)
			select {
			case results <- func() { j.record(err, s.now()) }:
			case <-ctx.Done():
			}
		}()
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticks.C:
			s.tick(s.now())
		case record := <-results:
			record()
		case <-polls.C:
		case <-s.wake:
		}
		s.dispatch(s.now(), start)
	}
}

// Step does the work of one second in the caller's goroutine. It takes the place of Run where time is simulated.
func (s *Scheduler) Step(ctx context.Context) {
	now := s.now()
	s.tick(now)
	s.dispatch(now, func(j *job) { j.record(j.run(ctx), now) })
}

func (j *job) run(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return j.query(ctx)
}

func (s *Scheduler) tick(now time.Time) {
	for _, t := range s.tasks {
		t.tick(now)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.sessions, func(_ string, one *session) bool { return now.Sub(one.used) > sessionKept })
}

func (s *Scheduler) dispatch(now time.Time, start func(*job)) {
	for _, t := range s.tasks {
		for j := t.next(now); j != nil; j = t.next(now) {
			start(j)
		}
	}
}

// notify has the tasks asked for jobs at once.
func (s *Scheduler) notify() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// live reports whether the store is in memory. One on disk is asked less often.
func (s *Scheduler) live() bool {
	_, live := s.store.(flow.Live)
	return live
}

// Session returns a session that shares its baseline with all others about the same attack. Reported is zero if there is no attack.
func (s *Scheduler) Session(targets []netip.Prefix, reported time.Time) *impact.Session {
	key := incident.VictimKey(targets)
	s.mu.Lock()
	defer s.mu.Unlock()
	one := s.sessions[key]
	if one == nil || one.reported.Sub(reported).Abs() > sameAttack {
		one = &session{Session: impact.NewSession(s.store), reported: reported}
		if !reported.IsZero() && len(s.sessions) < incident.MaxVictims {
			s.sessions[key] = one
		}
	}
	one.used = s.now()
	return one.Fork()
}

// keep keeps the baseline of a victim for others.
func (s *Scheduler) keep(key string, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if one := s.sessions[key]; one != nil {
		one.used = now
	}
}

const (
	// restFactor is how much longer than a job the pause after it is: detection needs the store more.
	restFactor = 3
	// maxRest bounds the sum of the pauses in one round over all victims.
	maxRest = 15 * time.Second
)

// turn runs one job at a time, and pauses after each.
type turn struct {
	busy   bool
	rested time.Time
}

func (t *turn) free(now time.Time) bool { return !t.busy && !now.Before(t.rested) }

// take returns a job that holds the turn. It is one of so many in a round.
func (t *turn) take(j job, began time.Time, of int) *job {
	t.busy = true
	return &job{query: j.query, record: func(err error, now time.Time) {
		t.busy = false
		t.rested = now.Add(min(restFactor*now.Sub(began), maxRest/time.Duration(max(of, 1))))
		j.record(err, now)
	}}
}
