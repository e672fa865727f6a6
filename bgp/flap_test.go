package bgp_test

import (
	"bytes"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestManyFlappingRoutersRecoverTheirRules checks that twelve routers that lose their sessions
// together all get their rules back, and that the session of another router is not affected.
func TestManyFlappingRoutersRecoverTheirRules(t *testing.T) {
	calm := startRouter(t)
	var flapping []*receiver.Router
	w := baseSet(1, routerConfig("calm", calm))
	w.Routes = hosts(1100) // enough routes that the workers need turns
	for i := range 12 {
		r := startRouter(t)
		flapping = append(flapping, r)
		w.Routers = append(w.Routers, routerConfig(fmt.Sprint("r", i), r))
	}
	b := startParallelSpeaker(t)
	b.set(w)
	all := has(keysOf(w.Routes...)...)
	waitRoutes(t, calm, "all rules", all)
	// In each of two rounds, drop the current session of every flapping router (session IDs start
	// at 1) and add one rule.
	for id := range receiver.SessionID(2) {
		for _, r := range flapping {
			waitRoutes(t, r, "all rules", all)
			if err := r.DropConnection(id + 1); err != nil {
				t.Fatal(err)
			}
		}
		w.Revision++
		w.Routes = append(w.Routes, discard(t, fmt.Sprintf("203.0.113.%d/32", id)))
		all = has(keysOf(w.Routes...)...)
		b.set(w)
		waitRoutes(t, calm, "one more rule", all)
	}
	for _, r := range flapping {
		waitRoutes(t, r, "all rules in the end", all)
	}
	if n := len(calm.Sessions()); n != 1 {
		t.Errorf("the stable router had %d sessions, want 1", n)
	}
	for _, s := range b.Status().Sessions {
		if s.Resets > 0 || s.State != wanted.SessionEstablished {
			t.Errorf("router %s: state %s, Resets = %d; want established, 0", s.Router.Name, s.State, s.Resets)
		}
	}
}

// TestRulesWithdrawnBeforeInitialTableAreNotSent withdraws rules while a new session waits for its
// turn to send the initial table (see turnQueue). The router must not receive those rules, and the
// worker must need no turn once no rules are left.
func TestRulesWithdrawnBeforeInitialTableAreNotSent(t *testing.T) {
	for name, left := range map[string]int{"some rules are withdrawn": 1500, "all rules are withdrawn": 0} {
		t.Run(name, func(t *testing.T) {
			r := startRouter(t, func(c *receiver.Config) { c.Restart, c.KeepUpdates = time.Minute, true })
			b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.RestartTime = time.Minute })
			// The test holds the only turn, so the worker cannot send the initial table until end
			// is called.
			b.LimitToOneTurn()
			end := b.TakeTurn()
			defer end()
			w := baseSet(1, routerConfig("r1", r))
			w.Routes = hosts(2000)
			b.set(w)
			if _, err := r.WaitSession(timeoutContext(t, waitTimeout), netip.MustParseAddr("192.0.2.101")); err != nil {
				t.Fatal(err)
			}
			w.Revision, w.Routes = 2, w.Routes[:left]
			b.set(w)
			waitStatus(t, b, "the new plan", func() bool { return b.WorkerRevision("r1") == 2 })
			if left > 0 {
				end()
			}
			waitStatus(t, b, "End-of-RIB", func() bool {
				return slices.ContainsFunc(r.Updates(), func(u receiver.Update) bool { return u.EndOfRIB != 0 })
			})
			if announced, withdrawn := r.UpdateCounts(); announced != uint64(left) || withdrawn != 0 {
				t.Errorf("%d announcements and %d withdrawals, want %d and 0", announced, withdrawn, left)
			}
		})
	}
}

// TestEndOfRIBIsDeferredWhileSetIsIncomplete checks that a speaker whose Set may be incomplete
// sends End-of-RIB only after the routes of the next Set, or once IncompleteUntil has passed.
func TestEndOfRIBIsDeferredWhileSetIsIncomplete(t *testing.T) {
	for name, next := range map[string]bool{"the next Set arrives": true, "IncompleteUntil passes": false} {
		t.Run(name, func(t *testing.T) {
			var clock func() wanted.Instant
			r := startRouter(t, func(c *receiver.Config) { c.Restart, c.KeepUpdates = time.Minute, true })
			b := startParallelSpeaker(t, func(c *bgp.Config, d *bgp.Deps) { c.RestartTime, clock = time.Minute, d.Elapsed })
			w, all := baseSet(1, routerConfig("r1", r)), hosts(3)
			w.Routes, w.IncompleteUntil = all[:2], clock()+wanted.Instant(time.Second)
			if next {
				w.IncompleteUntil += wanted.Instant(time.Hour)
			}
			b.set(w)
			waitRoutes(t, r, "the first rules", has(keysOf(w.Routes...)...))
			if next {
				w.Revision, w.Routes, w.IncompleteUntil = 2, all, 0
				b.set(w)
			}
			isEnd := func(u receiver.Update) bool { return u.EndOfRIB != 0 }
			waitStatus(t, b, "End-of-RIB", func() bool { return slices.ContainsFunc(r.Updates(), isEnd) })
			before, updates := 0, r.Updates()
			for _, u := range updates[:slices.IndexFunc(updates, isEnd)] {
				before += len(u.Announced)
			}
			if before != len(w.Routes) || clock() < w.IncompleteUntil {
				t.Errorf("End-of-RIB came after %d of %d rules, with %s left until IncompleteUntil; want all rules first and no time left", before, len(w.Routes), time.Duration(w.IncompleteUntil-clock()))
			}
		})
	}
}

// TestBrokenSessionIsReportedWhileWorkerIsBlocked checks that the status shows a broken session
// even while the router's worker cannot get a turn for bulk work (see turnQueue).
func TestBrokenSessionIsReportedWhileWorkerIsBlocked(t *testing.T) {
	r := startRouter(t)
	b := startParallelSpeaker(t)
	// With a single turn, the test can block the worker by taking that turn itself.
	b.LimitToOneTurn()
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = hosts(2000)
	b.set(w)
	waitStatus(t, b, "all rules sent", func() bool { s := b.Report(wanted.Part{}).Sessions; return len(s) == 1 && s[0].Sent == 2000 })
	waitRoutes(t, r, "all rules", has(keysOf(w.Routes...)...))
	end := b.TakeTurn()
	defer end()
	if err := r.DropConnection(1); err != nil {
		t.Fatal(err)
	}
	waitStatus(t, b, "no session", func() bool { s := b.session("r1"); return !s.State.Up() && s.Sent == 0 && s.LastError != "" })
	end()
	waitRoutes(t, r, "all rules again", has(keysOf(w.Routes...)...))
}

// TestStuckRouterDoesNotBlockOtherRouters checks that routers that never read their initial table
// do not keep all turns for bulk work (see turnQueue), so that another router still gets its rules.
func TestStuckRouterDoesNotBlockOtherRouters(t *testing.T) {
	b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.ResetAfter = time.Hour })
	w := baseSet(1)
	w.Routes = hosts(60_000) // at one UPDATE each, they overflow the kernel's socket buffers
	for i, r := range w.Routes {
		r.MED = uint32(i)
	}
	for i := range max(1, runtime.GOMAXPROCS(0)/2) { // one router for each concurrent turn
		at, _ := silentRouter(t, slices.Concat(openWithFlowSpec(), keepalive()))
		w.Routers = append(w.Routers, wanted.Router{
			Name: fmt.Sprint("deaf", i), Address: at.Addr(), Port: at.Port(), ASN: 65010, Group: "edge", Carries: wanted.FlowSpec, IPv4: true,
			MaxRoutes: len(w.Routes), HoldTime: time.Hour,
		})
	}
	b.set(w)
	waitStatus(t, b, "sessions with the routers that do not read", func() bool {
		sessions := b.Report(wanted.Part{}).Sessions
		return !slices.ContainsFunc(sessions, func(s wanted.SessionStatus) bool { return !s.State.Up() })
	})
	r := startRouter(t)
	w.Revision, w.Routers = 2, append(slices.Clone(w.Routers), routerConfig("reads", r, func(r *wanted.Router) { r.MaxRoutes = 2000 }))
	b.set(w)
	waitRoutes(t, r, "its rules", func(t receiver.Table) bool { return t.Len() == 2000 })
}

// openWithFlowSpec returns an OPEN from AS 65010 that has a hold time of one hour and offers IPv4
// FlowSpec (RFC 4271 section 4.2, RFC 4760 section 8).
func openWithFlowSpec() []byte {
	return append(bytes.Repeat([]byte{0xff}, 16), 0, 37, 1, 4, 0xfd, 0xf2, 0x0e, 0x10, 192, 0, 2, 9, 8, 2, 6, 1, 4, 0, 1, 0, 133)
}

func keepalive() []byte { return append(bytes.Repeat([]byte{0xff}, 16), 0, 19, 4) }
