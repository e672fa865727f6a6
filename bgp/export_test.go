package bgp

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TakeTurn takes a turn after the routers that wait for one now, and keeps it until end is called. See OneTurn.
func (s *Speaker) TakeTurn() (end func()) {
	n := newIdleWorker(&routerEnv{woken: make(chan struct{}, 1)})
	if s.turns.acquireOrEnqueue(n) {
		return sync.OnceFunc(func() {
			s.turns.mu.Lock()
			defer s.turns.mu.Unlock()
			s.turns.grantNext()
		})
	}
	return func() { s.turns.leave(n) }
}

// OneTurn makes a speaker that has not begun to work one that has a single turn, however many processors there are.
func (s *Speaker) OneTurn() {
	s.turns.mu.Lock()
	defer s.turns.mu.Unlock()
	s.turns.free = 1
}

// WaitForTurns is how many routers wait for a turn.
func (s *Speaker) WaitForTurns() int {
	s.turns.mu.Lock()
	defer s.turns.mu.Unlock()
	return len(s.turns.waiting)
}

// Follows is the revision that a router's goroutine has taken over.
func (s *Speaker) Follows(router string) uint64 {
	n := s.workerSnapshot()[router]
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.assigned.plan.revision
}

// Reminder makes a function that does what Run does at that instant for the reminders in the log, and tells said.
func Reminder(s *Speaker, said func(string)) func(wanted.Instant) {
	s.log = slog.New(tellingHandler{said})
	b := &planner{speaker: s}
	return func(now wanted.Instant) { b.applyDrainRequest(s.drainRequest(), now) }
}

// tellingHandler passes on messages that begin like a reminder.
type tellingHandler struct{ said func(string) }

func (tellingHandler) Enabled(context.Context, slog.Level) bool { return true }

func (h tellingHandler) Handle(_ context.Context, r slog.Record) error {
	if r.Level == slog.LevelWarn && strings.HasPrefix(r.Message, "this node is out") {
		h.said(r.Message)
	}
	return nil
}

func (h tellingHandler) WithAttrs([]slog.Attr) slog.Handler { return h }
func (h tellingHandler) WithGroup(string) slog.Handler      { return h }

// ProvenAfter is how long a router must accept a rule for the rule to be beyond suspicion.
func (c *Config) ProvenAfter(d time.Duration) { c.provenAfter = d }

// SupersededWait is how long a withdrawal waits at most for what replaces the rule.
func (c *Config) SupersededWait(d time.Duration) { c.supersededWait = d }

// Numbers are those of the routes at a router: sent, queued, withdrawing, over budget.
type Numbers [4]int

func numbers(st *wanted.SessionStatus) Numbers {
	return Numbers{st.Sent, st.Queued, st.Withdrawing, st.OverBudget}
}

// Tally is what the metrics say of the routes at a router, and what they come to when they are counted one by one.
func (s *Speaker) Tally(router string) (kept, counted Numbers) {
	n := s.workerSnapshot()[router]
	if n == nil {
		return kept, counted
	}
	st, _ := n.rib.metricsSnapshot()
	n.mu.Lock()
	defer n.mu.Unlock()
	var all wanted.SessionStatus
	n.rib.forEachRouteProgress(func(_ flowspec.Key, w routeProgress) { countRouteState(&all, w.state) })
	for _, j := range n.rib.toAnnounce.all() {
		if n.rib.table[j.route.Key] == nil {
			all.Queued++
		}
	}
	pending := n.rib.transitionalRoutes()
	for _, j := range slices.Concat(n.rib.budget.shares[0].excluded.all(), n.rib.budget.shares[1].excluded.all()) {
		if _, told := pending[j.route.Key]; !told {
			all.OverBudget++
		}
	}
	return numbers(&st), numbers(&all)
}

// Counted are the numbers of the routes at a router, without those at rest being looked at, and of all one by one. Not ok: the first way
// has to wait for the router's goroutine.
func (s *Speaker) Counted(router string) (moving, all wanted.SessionStatus, ok bool) {
	s.mu.Lock()
	set, v := s.latestSet, reportView{checkedRoutes: s.checkedRoutes, plan: s.currentPlan, wallTime: func(wanted.Instant) time.Time { return time.Time{} }}
	s.mu.Unlock()
	for i := range set.Routers {
		if set.Routers[i].Name != router {
			continue
		}
		out := wanted.SessionStatus{Router: set.Routers[i], State: wanted.SessionIdle}
		v.withSessionReporter(&out, s.workerSnapshot(), func(r *sessionReporter) {
			r.fillSessionState()
			start := out
			ok = r.countIncrementally()
			copyRouteCounts(&moving, &out)
			out, r.worker.countCache = start, nil
			r.countAll()
			copyRouteCounts(&all, &out)
		})
	}
	return moving, all, ok
}
