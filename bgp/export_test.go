package bgp

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TakeTurn acquires a turn, or queues for one behind the workers that are already waiting, and
// holds it until end is called. See LimitToOneTurn.
func (s *Speaker) TakeTurn() (end func()) {
	n := newIdleWorker(&routerEnv{woken: make(chan struct{}, 1)})
	if s.turns.acquireOrEnqueue(n) {
		return sync.OnceFunc(func() {
			s.turns.mu.Lock()
			defer s.turns.mu.Unlock()
			s.turns.grantTurnToNextWorker()
		})
	}
	return func() { s.turns.leave(n) }
}

// LimitToOneTurn allows only one turn at a time, regardless of the number of CPUs. It must be
// called before any turn is taken.
func (s *Speaker) LimitToOneTurn() {
	s.turns.mu.Lock()
	defer s.turns.mu.Unlock()
	s.turns.free = 1
}

// WorkersWaitingForTurn returns the number of workers that are waiting for a turn.
func (s *Speaker) WorkersWaitingForTurn() int {
	s.turns.mu.Lock()
	defer s.turns.mu.Unlock()
	return len(s.turns.waiting)
}

// WorkerRevision returns the revision of the plan that the router's worker has applied.
func (s *Speaker) WorkerRevision(router string) uint64 {
	n := s.workerSnapshot()[router]
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.assigned.plan.Revision
}

// Reminder returns a function that runs the planner's drain handling for a given instant, as Run
// does. onReminder is called for each drain reminder that is logged.
func Reminder(s *Speaker, onReminder func(string)) func(wanted.Instant) {
	s.log = slog.New(reminderHandler{onReminder})
	b := &planner{speaker: s}
	return func(now wanted.Instant) { b.applyDrainRequest(s.drainRequest(), now) }
}

// reminderHandler is a slog.Handler that passes drain reminders to onReminder and discards other
// records.
type reminderHandler struct{ onReminder func(string) }

func (reminderHandler) Enabled(context.Context, slog.Level) bool { return true }

func (h reminderHandler) Handle(_ context.Context, r slog.Record) error {
	if r.Level == slog.LevelWarn && strings.HasPrefix(r.Message, "this node is drained") {
		h.onReminder(r.Message)
	}
	return nil
}

func (h reminderHandler) WithAttrs([]slog.Attr) slog.Handler { return h }
func (h reminderHandler) WithGroup(string) slog.Handler      { return h }

// ProvenAfter sets how long a router must hold a rule before the rule is exempt from suspicion.
func (c *Config) ProvenAfter(d time.Duration) { c.provenAfter = d }

// SupersededWait sets the longest time that a withdrawal waits for the rule's replacements.
func (c *Config) SupersededWait(d time.Duration) { c.supersededWait = d }

// RouteCounts holds the numbers of routes at a router that are sent, queued, being withdrawn and
// over budget, in that order.
type RouteCounts [4]int

func routeCountsOf(st *wanted.SessionStatus) RouteCounts {
	return RouteCounts{st.Sent, st.Queued, st.Withdrawing, st.OverBudget}
}

// MetricCounts returns the route counts that the metrics report for a router, and the result of
// counting its routes one by one.
func (s *Speaker) MetricCounts(router string) (kept, counted RouteCounts) {
	n := s.workerSnapshot()[router]
	if n == nil {
		return kept, counted
	}
	st, _ := n.rib.metricsSnapshot()
	n.mu.Lock()
	defer n.mu.Unlock()
	var all wanted.SessionStatus
	n.rib.forEachRouteProgress(func(_ flowspec.Key, w routeProgress) { countRouteState(&all, w.state) })
	for _, j := range n.rib.toAnnounce.All() {
		if n.rib.table[j.Route.Key] == nil {
			all.Queued++
		}
	}
	pending := n.rib.transitionalRoutes()
	for _, j := range slices.Concat(n.rib.budget.Shares[0].Excluded.All(), n.rib.budget.Shares[1].Excluded.All()) {
		if _, told := pending[j.Route.Key]; !told {
			all.OverBudget++
		}
	}
	return routeCountsOf(&st), routeCountsOf(&all)
}

// ReportCounts returns the route counts of a router twice: as computed by countRoutesIncrementally,
// and as computed by countAllRoutes. The last result is false if countRoutesIncrementally cannot be
// used until the router's worker has caught up.
func (s *Speaker) ReportCounts(router string) (moving, all wanted.SessionStatus, ok bool) {
	s.mu.Lock()
	set, v := s.latestSet, plan.ReportView{CheckedRoutes: s.checkedRoutes, Plan: s.currentPlan, WallTime: func(wanted.Instant) time.Time { return time.Time{} }}
	s.mu.Unlock()
	for i := range set.Routers {
		if set.Routers[i].Name != router {
			continue
		}
		out := wanted.SessionStatus{Router: set.Routers[i], State: wanted.SessionIdle}
		withSessionReporter(&v, &out, s.workerSnapshot(), func(r *sessionReporter) {
			r.fillSessionState()
			start := out
			ok = r.countRoutesIncrementally()
			copyRouteCounts(&moving, &out)
			out, r.worker.countCache = start, nil
			r.countAllRoutes()
			copyRouteCounts(&all, &out)
		})
	}
	return moving, all, ok
}
