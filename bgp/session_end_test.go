package bgp

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestLongHeldRuleIsNotSuspectedAfterSessionLoss checks which rules are suspected when a router
// rejects an UPDATE after its previous session broke. A rule that the router had held for a minute
// stays exempt from suspicion (proven), but one that it had held for a second does not.
func TestLongHeldRuleIsNotSuspectedAfterSessionLoss(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(s *sessionDriver)
		suspects  []byte
	}{
		"nothing else happens":                        {func(*sessionDriver) {}, []byte{2}},
		"the rules are withdrawn and announced again": {func(s *sessionDriver) { s.applyRules(); s.applyRules(1, 2) }, []byte{2}},
		"the rules are replaced":                      {func(s *sessionDriver) { s.med++; s.applyRules(1, 2) }, []byte{2}},
		"a session breaks before its turn":            {func(s *sessionDriver) { s.endBeforeTurn(connectionLost) }, []byte{2}},
		"a session breaks before any write":           {func(s *sessionDriver) { s.establish(); s.advance(time.Minute); s.end(connectionLost) }, []byte{2}},
		"a rejection before the session's turn":       {func(s *sessionDriver) { s.endBeforeTurn(updateRejected) }, []byte{1, 2}},
		"a session is reset": {func(s *sessionDriver) {
			s.establish()
			s.write()
			s.advance(time.Minute)
			s.n.resetStuckSession(s.now())
		}, []byte{2}},
		"proofs are forgotten": {func(s *sessionDriver) { s.n.suspects.forgetAcceptedRules(s.n.rib) }, []byte{1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			// The router has held the rule for host 1 for a minute, and that for host 2 for a
			// second, when the connection breaks.
			s := newSessionDriver(t)
			s.applyRules(1)
			s.establish()
			s.write()
			s.advance(time.Minute)
			s.applyRules(1, 2)
			s.write()
			s.advance(time.Second)
			s.end(connectionLost)
			s.advance(time.Minute)
			c.meanwhile(s)
			// The next session resends both rules, and the router rejects an UPDATE.
			s.establish()
			s.write()
			s.end(updateRejected)
			var want []flowspec.Key
			for _, h := range c.suspects {
				want = append(want, hostMatch(h).Key())
			}
			if got := slices.Concat(s.n.suspects.queue...); !slices.Equal(got, want) {
				t.Errorf("suspects are %s, want %s", got, want)
			}
		})
	}
}

// TestSessionThatSentNothingBlamesNoRuleOrLimit ends a session before its initial table was
// sent. It must count as having sent nothing, whatever the previous session sent, so the worker
// must neither learn a max-prefix limit nor suspect any rule.
func TestSessionThatSentNothingBlamesNoRuleOrLimit(t *testing.T) {
	s := newSessionDriver(t)
	s.applyRules(1, 2, 3)
	s.establish()
	s.write()
	s.end(connectionLost)
	if s.endBeforeTurn(maxPrefixExceeded); len(s.n.limits.byFamily) > 0 {
		t.Errorf("learned a limit of %d routes, want no limit", s.n.limits.byFamily[flowspec.IPv4].Allowed)
	}
	if s.endBeforeTurn(updateRejected); s.n.suspects.hasSuspects() {
		t.Errorf("suspects = %s, want none", s.n.suspects.queue)
	}
	// Without a session, a rule whose MED changes must be reported as having no session.
	s.med++
	s.assignRules(1, 2, 3)
	s.n.applyAssignment(s.now())
	if got, want := s.n.rib.transitionalRoutes()[hostMatch(1).Key()], (routeProgress{state: wanted.RouteNoSession}); got != want {
		t.Errorf("progress of a rule that waits to be replaced = %+v, want %+v", got, want)
	}
}

// TestQueuedCountIsResetForNextSession checks that updates that a broken session did not write do
// not count as queued in the next session. Otherwise the router would appear to have stopped
// reading.
func TestQueuedCountIsResetForNextSession(t *testing.T) {
	// The second session must queue the two IPv4 rules for hosts 1 and 4, or nothing if it
	// negotiates only IPv6. The first session ends with all its updates unwritten.
	for family, want := range map[flowspec.Family]int64{flowspec.IPv4: 2, flowspec.IPv6: 0} {
		s := newSessionDriver(t)
		s.applyRules(1, 2, 3)
		s.establish()
		s.applyRules(1, 2)
		s.end(connectionLost)
		s.applyRules(1, 4)
		s.establishFor(family)
		if owed := s.n.rib.progress.queued.Load(); owed != want {
			t.Errorf("%s session: %d updates are queued at the start, want %d", family, owed, want)
		}
		if s.write(); s.n.rib.progress.queued.Load() != 0 {
			t.Errorf("%s session: %d updates are queued after all were written, want 0", family, s.n.rib.progress.queued.Load())
		}
	}
}

// TestSessionLossAndNewPlanDoNotScanTable checks that a worker handles a lost connection and a new
// plan without visiting every table entry, even if pacing, a limit or suspects keep some rules from
// the router.
func TestSessionLossAndNewPlanDoNotScanTable(t *testing.T) {
	for name, prepare := range map[string]func(s *sessionDriver){
		"router has all rules":       func(*sessionDriver) {},
		"router is paced":            func(s *sessionDriver) { s.pace = 2 },
		"router is at MaxRoutes":     func(s *sessionDriver) { s.maxRoutes = 2 },
		"router has a learned limit": func(s *sessionDriver) { s.applyRules(1, 3, 4, 5); s.establish(); s.write(); s.end(maxPrefixExceeded) },
		"router has suspects":        func(s *sessionDriver) { s.applyRules(4, 5); s.establish(); s.write(); s.end(updateRejected) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSessionDriver(t)
			prepare(s)
			s.applyRules(1, 3, 4, 5)
			s.establish()
			s.write()
			s.advance(time.Second)
			// A scan would panic on this entry or load the rule again.
			s.n.rib.table[hostMatch(1).Key()] = nil
			s.assignRules(1, 2, 3, 4, 5)
			s.n.peer.conn = &fakeSession{events: []session.Event{connectionLost}}
			s.n.step(t.Context(), s.now())
			if s.n.peer.established || s.n.rib.table[hostMatch(2).Key()] == nil {
				t.Fatalf("after step: established = %t, new rule loaded = %t; want false, true", s.n.peer.established, s.n.rib.table[hostMatch(2).Key()] != nil)
			}
			if s.n.rib.table[hostMatch(1).Key()] != nil {
				t.Error("step reloaded the entry of an unchanged rule, want it untouched")
			}
		})
	}
}

// TestReleaseRulesClearsLimitOfJustEndedSession covers a router that ends its session at its
// max-prefix limit just before an operator calls ReleaseRules. The worker handles both in one step,
// and must be left without a learned limit.
func TestReleaseRulesClearsLimitOfJustEndedSession(t *testing.T) {
	s := newSessionDriver(t)
	s.applyRules(1, 2, 3)
	s.establish()
	s.write()
	s.n.handleSessionEnded(maxPrefixExceeded, s.now())
	s.n.releaseRequested.Store(true)
	s.n.step(t.Context(), s.now())
	if len(s.n.limits.byFamily) > 0 || s.n.rib.budget.ExcludedCount() > 0 {
		t.Errorf("after the release: %d learned limits and %d excluded routes, want 0 and 0", len(s.n.limits.byFamily), s.n.rib.budget.ExcludedCount())
	}
}

// TestPendingSessionEndIsAnalyzedWithLatestSet changes the router's settings or withheld rules
// after its session has ended, but before the worker has analyzed why. The suspect rules and
// learned limits that result must take the change into account.
func TestPendingSessionEndIsAnalyzedWithLatestSet(t *testing.T) {
	paced := func(a *assignment) { a.router.RulesPerSecond = 9 }
	old := hostMatch(1).Key()
	for name, c := range map[string]struct {
		end    session.Ended
		change func(*assignment)
		holds  func(*peerWorker) bool
	}{
		"suspects survive a configuration change":         {updateRejected, paced, func(n *peerWorker) bool { return n.suspects.hasSuspects() }},
		"a limit does not survive a configuration change": {maxPrefixExceeded, paced, func(n *peerWorker) bool { return len(n.limits.byFamily) == 0 }},
		"a new ASN discards suspects and proofs": {updateRejected, func(a *assignment) { a.router.ASN++ }, func(n *peerWorker) bool {
			return !n.suspects.hasSuspects() && !n.suspects.routerAcceptsEntry(n.rib.table[old])
		}},
		"a rule that another node found explains a failure": {updateRejected, func(a *assignment) {
			a.withheld = []wanted.Withheld{{Key: hostMatch(3).Key(), Code: wanted.RefusedQuarantined}}
		}, func(n *peerWorker) bool { return len(n.suspects.quarantined) == 0 }},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSessionDriver(t)
			s.applyRules(1)
			s.establish()
			s.write()
			s.advance(time.Minute)
			s.applyRules(1, 2, 3)
			s.write()
			// The rule for host 1 is proven. The rule for host 2 is on trial, and one more failure
			// would quarantine it.
			tried := hostMatch(2).Key()
			*s.n.suspects = suspectRules{trial: map[flowspec.Key]bool{tried: true}, lastFailedKey: tried, failures: maxTrialFailures - 1}
			s.n.handleSessionEnded(c.end, s.now())
			a := *s.n.assigned
			c.change(&a)
			s.n.assign(&a)
			s.n.applyAssignment(s.now())
			if s.n.learnFromSessionEnd(s.now()); !c.holds(s.n) {
				t.Errorf("suspects = %+v, %d learned limits; want the state that the subtest's name describes", s.n.suspects, len(s.n.limits.byFamily))
			}
		})
	}
}
