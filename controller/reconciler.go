package controller

import (
	"context"
	"log/slog"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// setRetryDelay is how long the reconciler waits before it retries after Speaker.Set fails.
const setRetryDelay = time.Second

// handoverLead applies when several mitigations need the same route. It is how long before the
// current owner's deadline the route passes to the next mitigation. The speaker withdraws a route
// exactly at its NotAfter, so a Set that arrived only then would leave a gap in the announcement.
// If all mitigations that share the route expire within handoverLead, the route is withdrawn that
// much early.
const handoverLead = wanted.Instant(100 * time.Millisecond)

// restPerRoute is how long the reconciler pauses after a call to Speaker.Set, for each route that
// it passed. The cost of the call grows with the routes, so without the pause a node would do
// little else while attacks start and end constantly. Changes during the pause are combined into
// the next call.
const restPerRoute = time.Microsecond

const (
	// routersPerRest scales the reconciler's pause with the number of routers: for every
	// routersPerRest routers, it pauses another restPerRoute per route.
	routersPerRest    = 12
	maxReconcilerRest = 100 * time.Millisecond
)

// reconciler keeps this node's speaker in sync with the newest State. It runs as a single
// goroutine, and skips the States that are published while the speaker processes a Set.
type reconciler struct {
	log       *slog.Logger
	fsm       *fsm
	tracker   *syncTracker
	speaker   Speaker
	self      string
	elapsed   func() wanted.Instant
	isCurrent func(index uint64) bool // see Controller.Current
	secret    func(string) (string, bool)

	// The fields below are used only by the reconciler's goroutine. The field last is nil before
	// the first Set.
	deadlines map[record.MitigationID]mitigationDeadline
	last      *policy.Wanted
	// lastLogged is the State of the last call to logFreezeAndQuarantines. It is nil before the
	// first call.
	lastLogged *policy.State
}

// mitigationDeadline is the time at which this node's speaker withdraws a mitigation's rules, even
// if no controller is running. It is fixed when this process first sees the mitigation with this
// expiry time, so later clock steps do not move it.
type mitigationDeadline struct {
	expires  time.Time
	notAfter wanted.Instant
}

// pollCurrent is the interval at which the reconciler checks again whether the State is current
// (see Controller.Current) and may thus be announced.
const pollCurrent = 20 * time.Millisecond

// pinger is implemented by a Speaker that runs in another process. Ping shows whether that process
// responds, since it may be paused.
type pinger interface {
	Ping(ctx context.Context) error
}

// run updates the speaker whenever the State changes or a deadline changes the desired routes,
// until ctx ends.
func (r *reconciler) run(ctx context.Context) {
	var sent *policy.State  // the State last sent to the speaker
	var next wanted.Instant // next update for that State; 0 if none
	for ctx.Err() == nil {
		updated := r.fsm.updateChannel()
		var poll, again <-chan time.Time
		// Send nothing until this process has been in sync with a live leader. Before that, the
		// State may lack rules, and a BGP session that opens without them makes the router remove
		// them. A removed node need not wait, because it announces nothing. If the FSM has halted,
		// the speaker keeps its last Set, unless its State is not the cluster's.
		if s := r.fsm.state.Load(); (r.tracker.lastSync().caughtUp() || r.isSelfRemoved(s)) && r.fsm.stopReason() == nil {
			if s != sent {
				s = r.currentState(ctx)
				if s == nil {
					s, poll = sent, time.After(pollCurrent)
				}
			}
			if s != sent || next != 0 && r.elapsed() >= next {
				sent, next = s, r.updateSpeaker(ctx, s)
			}
			if next != 0 {
				again = time.After(max(time.Duration(next-r.elapsed()), 0))
			}
		}
		select {
		case <-updated:
		case <-poll:
		case <-again:
		case <-r.fsm.stopped:
			if isForeignState(r.fsm.stopReason()) {
				r.withdrawAll(ctx)
			}
			return
		case <-ctx.Done():
		}
	}
}

// withdrawAll sends the speaker a Set without routes, and repeats that until it succeeds or ctx
// ends. The Set keeps the routers, because they may retain the routes of a session that is closed.
func (r *reconciler) withdrawAll(ctx context.Context) {
	for ctx.Err() == nil && r.updateSpeaker(ctx, r.fsm.state.Load()) != 0 {
		select {
		case <-time.After(setRetryDelay):
		case <-ctx.Done():
		}
	}
}

// currentState returns the newest State. It returns nil if that State is not current, or if the
// speaker does not respond and so might receive it only when it is stale.
func (r *reconciler) currentState(ctx context.Context) *policy.State {
	if p, remote := r.speaker.(pinger); remote && p.Ping(ctx) != nil {
		return nil
	}
	if s := r.fsm.state.Load(); r.isCurrent(uint64(s.Index())) {
		return s
	}
	return nil
}

// updateSpeaker sends the routes of s to the speaker and then pauses (see restPerRoute). It returns
// the time at which it must be called again even without a newer State, or 0 if there is no such
// time.
func (r *reconciler) updateSpeaker(ctx context.Context, s *policy.State) wanted.Instant {
	set, next := r.desiredSet(s, r.tracker.lastSync())
	if err := r.speaker.Set(ctx, set); err != nil && ctx.Err() == nil {
		r.log.Error("cannot send the desired routes to the speaker", "index", s.Index(), "error", err)
		next = r.elapsed() + wanted.Instant(setRetryDelay)
	}
	r.logFreezeAndQuarantines(s)
	rest := wanted.Instant(min(maxReconcilerRest, time.Duration(len(set.Routes)*(1+len(set.Routers)/routersPerRest))*restPerRoute))
	if next != 0 {
		rest = min(rest, next-r.elapsed())
	}
	select {
	case <-time.After(time.Duration(rest)):
	case <-ctx.Done():
	}
	return next
}

// desiredSet returns the Set that the speaker must announce for s. It also returns the time at
// which the Set must be recomputed even without a newer State, or 0 if there is no such time.
func (r *reconciler) desiredSet(s *policy.State, last syncPoint) (wanted.Set, wanted.Instant) {
	if len(r.deadlines) > 2*s.ActiveCount()+64 {
		r.pruneDeadlines(s)
	}
	e := r.elapsed()
	input := policy.WantedInput{Now: e + handoverLead, LeaseUntil: last.leaseUntil, Secret: r.secret, Last: r.last}
	now := last.logTimeAt(s, e)
	if s.Index() == last.index {
		// s is the State of the last sync point, so use the log time that was recorded when its
		// entry was applied, however long ago that was.
		now, e = last.at, last.elapsed
	}
	input.Deadline = func(m *record.Mitigation) wanted.Instant { return r.deadlineFor(m, now, e) }
	r.last = s.Wanted(input)
	if r.isSelfRemoved(s) || isForeignState(r.fsm.stopReason()) {
		set := r.last.Set
		set.Routes = nil
		return set, 0
	}
	next := r.last.Next
	if next != 0 {
		next -= handoverLead
	}
	return r.last.Set, next
}

// isSelfRemoved reports whether s marks this node as removed from the cluster. A removed node
// leaves all announcements to the other nodes.
func (r *reconciler) isSelfRemoved(s *policy.State) bool {
	m, ok := s.Member(r.self)
	return ok && !m.Removed.IsZero()
}

// deadlineFor returns the monotonic clock reading at which the rules of the mitigation must be
// withdrawn. The arguments now and e are simultaneous readings of the log time and the monotonic
// clock. The result is cached until m.Expires changes.
func (r *reconciler) deadlineFor(m *record.Mitigation, now time.Time, e wanted.Instant) wanted.Instant {
	if d, ok := r.deadlines[m.ID]; ok && d.expires.Equal(m.Expires) {
		return d.notAfter
	}
	left := max(m.Left(now), 0)
	d := mitigationDeadline{expires: m.Expires, notAfter: e + wanted.Instant(left)}
	r.deadlines[m.ID] = d
	return d.notAfter
}

// pruneDeadlines deletes the cached deadlines of mitigations that are no longer announced.
func (r *reconciler) pruneDeadlines(s *policy.State) {
	for id := range r.deadlines {
		if m, ok := s.Mitigation(id); !ok || !m.Announced() {
			delete(r.deadlines, id)
		}
	}
}
