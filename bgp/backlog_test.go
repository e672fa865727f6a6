package bgp_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestOnlyUrgentUpdatesBypassBulkWorkQueue uses a rate-limited router with thousands of queued
// rules. They must be sent only while its worker holds a turn for bulk work (see turnQueue), but an
// urgent rule and a withdrawal must be sent without a turn.
func TestOnlyUrgentUpdatesBypassBulkWorkQueue(t *testing.T) {
	const pace, all = 1500, 6000
	r := startRouter(t)
	b := startParallelSpeaker(t)
	b.LimitToOneTurn()
	w := baseSet(1, routerConfig("r1", r, func(w *wanted.Router) { w.RulesPerSecond, w.MaxRoutes = pace, 2*all }))
	w.Routes = hosts(all)
	// The test holds the only turn until it calls first. It queues for a second turn behind the
	// worker, so the worker gets exactly one turn, in which it sends one second's worth of rules.
	first := b.TakeTurn()
	b.set(w)
	waitStatus(t, b, "a router that waits", func() bool { return b.WorkersWaitingForTurn() == 1 })
	second := b.TakeTurn()
	first()
	defer second()
	waitStatus(t, b, "the backlog to wait for a turn", func() bool { return r.Table().Len() >= pace && b.WorkersWaitingForTurn() == 1 })
	before := r.Table().Keys()

	// While the test holds the second turn, add an urgent rule and remove an announced one.
	urgent := discard(t, "203.0.113.9/32")
	urgent.Urgency = 1
	w.Revision, w.Routes = 2, append(slices.DeleteFunc(slices.Clone(w.Routes), func(r *wanted.Route) bool { return r.Key == before[0] }), urgent)
	b.set(w)
	waitRoutes(t, r, "the urgent rule and the withdrawal", func(t receiver.Table) bool { return t.Has(urgent.Key) && !t.Has(before[0]) })
	if now, queued := r.Table().Len(), b.session("r1").Queued; len(before) != pace || now != pace || queued < all-pace {
		t.Errorf("without a turn: router had %d rules and now has %d, %d are queued; want %d, %d and at least %d", len(before), now, queued, pace, pace, all-pace)
	}
	second()
	waitRoutes(t, r, "all rules", has(keysOf(w.Routes...)...))
}

// TestRedialWaitsForAnalysisOfRejectedRules checks that a router that rejected a rule is not
// dialled again until its worker has determined which rules may be the cause. That analysis waits
// for a turn (see turnQueue). An earlier redial would send the bad rule again.
func TestRedialWaitsForAnalysisOfRejectedRules(t *testing.T) {
	bad := discard(t, "203.0.113.9/32")
	// The router rejects the bad rule, and heard counts how often it has received it.
	var heard atomic.Int32
	r := startRouter(t, func(c *receiver.Config) {
		c.Rejects = func(k flowspec.Key) bool { return k == bad.Key && heard.Add(1) > 0 }
	})
	b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.TrialAfter = func() time.Duration { return time.Hour } })
	b.LimitToOneTurn()
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = hosts(1100)
	b.set(w)
	waitRoutes(t, r, "all rules", has(keysOf(w.Routes...)...))
	// The test holds the only turn until it calls end, so the analysis has to wait.
	end := b.TakeTurn()
	defer end()
	waitStatus(t, b, "the turn", func() bool { return b.WorkersWaitingForTurn() == 0 })
	w.Revision, w.Routes = 2, append(w.Routes, bad)
	b.set(w)
	waitStatus(t, b, "the session's end to be queued for a turn", func() bool { return b.WorkersWaitingForTurn() == 1 })
	if s := b.session("r1"); s.State.Up() || s.Heard > 0 || s.Refused > 0 || s.LastError == "" || len(r.Sessions()) > 1 {
		t.Errorf("while waiting for a turn: %d sessions, state %s, Heard = %d, Refused = %d, LastError = %q; want 1 session that is down, 0, 0 and an error", len(r.Sessions()), s.State, s.Heard, s.Refused, s.LastError)
	}
	end()
	waitStatus(t, b, "a session without the suspects", func() bool { s := b.session("r1"); return s.State.Up() && s.Refused > 0 })
	if n := heard.Load(); n != 1 {
		t.Errorf("router received the bad rule %d times, want 1", n)
	}
}
