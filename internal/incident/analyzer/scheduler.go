// Package analyzer queries the flow store about attacks and incidents.
//
// A [Scheduler] runs all background queries. [Watch] registers the tasks that measure and describe
// each victim and that check whether customers are harmed. A [Refiner] adds signatures to the
// signals of detectors that send none. The results are written to the incident.Store, so its
// readers never wait for the flow store. Only the leader describes attacks,
// estimates the effect of rules, checks for harm and refines signals.
//
// Packages node and replay set up the Scheduler and its tasks. Package api passes signals through
// the Refiner, and runs its own flow queries through a [Limiter].
package analyzer

import (
	"context"
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/traffic/impact"
)

const (
	queryTimeout = 20 * time.Second
	// maxSharedBaselineSkew is the largest difference between two first-report times for which
	// attacks on the same targets share a baseline.
	maxSharedBaselineSkew = time.Minute
	// sessionRetention is how long an unused baseline is kept. It is longer than the longest
	// interval between two queries.
	sessionRetention = 2 * time.Minute
)

// job is one round of flow queries, with the function that processes its result.
type job struct {
	// query runs in its own goroutine, and must not access any data that the task uses
	// concurrently.
	query func(context.Context) error
	// record processes the result of query. It runs in the scheduler's goroutine.
	record func(err error, now time.Time)
}

// task produces jobs for the Scheduler. Each task limits the concurrency of its own jobs, so a hung
// query of one task never blocks another task.
type task interface {
	// tick is called once a second.
	tick(now time.Time)
	// next returns a job that is due, or nil.
	next(now time.Time) *job
}

// Scheduler runs the background flow queries of the tasks that Watch and NewRefiner register. Both
// functions must be called before Run. The Scheduler also caches the traffic baselines that these
// queries share.
type Scheduler struct {
	store flow.Sampler
	now   func() time.Time
	tasks []task
	wake  chan struct{}

	mu       sync.Mutex // guards sessions
	sessions map[string]*cachedSession
}

// cachedSession is a cached query session, which holds the traffic baseline of a victim.
type cachedSession struct {
	*impact.Session
	reported, lastUsed time.Time
}

// NewScheduler returns a Scheduler for a flow store, which may be nil. No job runs until Run or
// Step is called.
func NewScheduler(store flow.Sampler, now func() time.Time) *Scheduler {
	return &Scheduler{store: store, now: now, wake: make(chan struct{}, 1), sessions: map[string]*cachedSession{}}
}

// Run calls the tasks once a second and runs their jobs concurrently, until ctx is done.
func (s *Scheduler) Run(ctx context.Context) error {
	// Polling notices when a task's pause ends between two ticks.
	const poll = 100 * time.Millisecond
	ticks := time.NewTicker(time.Second)
	defer ticks.Stop()
	polls := time.NewTicker(poll)
	defer polls.Stop()
	results := make(chan func())
	start := func(j *job) {
		// The goroutine is not awaited, because a store on a hung disk may never return.
		go func() {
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
		s.startDueJobs(s.now(), start)
	}
}

// Step runs one tick and all due jobs synchronously. It replaces Run when time is simulated.
func (s *Scheduler) Step(ctx context.Context) {
	now := s.now()
	s.tick(now)
	s.startDueJobs(now, func(j *job) { j.record(j.run(ctx), now) })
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
	maps.DeleteFunc(s.sessions, func(_ string, one *cachedSession) bool { return now.Sub(one.lastUsed) > sessionRetention })
}

func (s *Scheduler) startDueJobs(now time.Time, start func(*job)) {
	for _, t := range s.tasks {
		for j := t.next(now); j != nil; j = t.next(now) {
			start(j)
		}
	}
}

// wakeUp makes Run poll the tasks for jobs immediately.
func (s *Scheduler) wakeUp() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// hasStore reports whether there is a flow store. One that waits for its first collector does not
// count, because the network may have none.
func (s *Scheduler) hasStore() bool {
	if waiting, ok := s.store.(interface{ Absent() bool }); ok {
		return !waiting.Absent()
	}
	return s.store != nil
}

// isStoreInMemory reports whether the flow store is a live, in-memory store. A store on disk is
// queried less often.
func (s *Scheduler) isStoreInMemory() bool {
	_, live := s.store.(flow.Live)
	return live
}

// Session returns a query session that shares its baseline with the other sessions for the same
// attack. The argument reported is the time of the attack's first report, or zero if there is no
// attack.
func (s *Scheduler) Session(targets []netip.Prefix, reported time.Time) *impact.Session {
	key := incident.VictimKey(targets)
	s.mu.Lock()
	defer s.mu.Unlock()
	one := s.sessions[key]
	if one == nil || one.reported.Sub(reported).Abs() > maxSharedBaselineSkew {
		one = &cachedSession{Session: impact.NewSession(s.store), reported: reported}
		if !reported.IsZero() && len(s.sessions) < incident.MaxVictims {
			s.sessions[key] = one
		}
	}
	one.lastUsed = s.now()
	return one.Fork()
}

// touchSession marks a victim's cached session as used, so that it does not expire.
func (s *Scheduler) touchSession(key string, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if one := s.sessions[key]; one != nil {
		one.lastUsed = now
	}
}

const (
	// pauseFactor is the length of the pause after a job, as a multiple of the job's duration. The
	// pause keeps the flow store free for attack detection, which is more important.
	pauseFactor = 3
	// maxPausePerRound limits the sum of the pauses in one round over all victims.
	maxPausePerRound = 15 * time.Second
)

// jobThrottle allows one job at a time, and enforces a pause after each.
type jobThrottle struct {
	busy        bool
	pausedUntil time.Time
}

func (t *jobThrottle) isFree(now time.Time) bool { return !t.busy && !now.Before(t.pausedUntil) }

// acquire marks the throttle as busy, and returns a wrapped job that releases the throttle and
// starts the pause when it finishes. The argument jobsPerRound is the number of jobs that share
// maxPausePerRound.
func (t *jobThrottle) acquire(j job, began time.Time, jobsPerRound int) *job {
	t.busy = true
	return &job{query: j.query, record: func(err error, now time.Time) {
		t.busy = false
		t.pausedUntil = now.Add(min(pauseFactor*now.Sub(began), maxPausePerRound/time.Duration(max(jobsPerRound, 1))))
		j.record(err, now)
	}}
}
