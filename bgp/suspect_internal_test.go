package bgp

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestOnlySuspectRuleIsRetriedBeforeQuarantine checks that the only rule suspected of ending a
// session is quarantined only after it was resent and rejected again. Several suspects must be
// split into two halves instead.
func TestOnlySuspectRuleIsRetriedBeforeQuarantine(t *testing.T) {
	var s suspectRules
	for i, want := range []bool{false, true} {
		if _, is := s.recordRejection([]flowspec.Key{"a"}, suspectReason{text: "code 3"}, time.Time{}); is != want {
			t.Fatalf("after rejection %d: quarantined = %t, want %t", i+1, is, want)
		}
		s.startNextTrial()
	}
	if s.recordRejection([]flowspec.Key{"b", "c", "d"}, suspectReason{text: "code 3"}, time.Time{}); len(s.queue) != 2 || len(s.queue[0]) != 2 {
		t.Errorf("queue for three suspects = %v, want 2 groups with 2 rules in the first", s.queue)
	}
}

// TestAcceptedRuleCanBeSuspectedAfterActionChange checks that a rule that the router accepted
// earlier stays exempt from suspicion only while it has the same actions.
func TestAcceptedRuleCanBeSuspectedAfterActionChange(t *testing.T) {
	n := newIdleWorker(&routerEnv{})
	had := &guard.CheckedRoute{Route: wanted.Route{Key: "a"}, Actions: session.Actions{Extended: "discard"}}
	n.suspects.rememberAcceptedRule(n.rib, &ribEntry{checked: had, proven: true})
	for actions, want := range map[string]bool{"discard": true, "rate": false} {
		if got := n.suspects.routerAcceptedBefore(&guard.CheckedRoute{Route: had.Route, Actions: session.Actions{Extended: actions}}); got != want {
			t.Errorf("routerAcceptedBefore(rule with action %s) = %t, want %t", actions, got, want)
		}
	}
}

// TestAcceptedRuleIsNotSuspectedWhenResent checks that a rule that the router has held for
// provenAfter is not a suspect, even if the next session ends just after the rule was sent again.
func TestAcceptedRuleIsNotSuspectedWhenResent(t *testing.T) {
	now := wanted.Instant(time.Minute)
	n := newIdleWorker(&routerEnv{cfg: Config{provenAfter: 5 * time.Second}, elapsed: func() wanted.Instant { return now }})
	// The clock is at 60 s, so the router has held the old rule for 10 s and the new one for 1 s.
	for key, at := range map[flowspec.Key]time.Duration{"old": 50 * time.Second, "new": 59 * time.Second} {
		e := &ribEntry{checked: &guard.CheckedRoute{Route: wanted.Route{Key: key}}}
		e.announcement.sentAt.Store(int64(at))
		n.rib.table[key] = e
	}
	for _, end := range []string{"the first end", "the second end"} {
		if got := n.suspects.possiblyRejectedKeys(n.rib, n.elapsed()); !slices.Equal(got, []flowspec.Key{"new"}) {
			t.Errorf("%s of the session: suspects are %q, want the new rule", end, got)
		}
		for _, e := range n.rib.table {
			e.announcement.sentAt.Store(int64(now)) // the next session
		}
		now += wanted.Instant(time.Second)
	}
}

// TestAcceptedRuleIsNotSuspectedAfterReannouncement checks that a rule that the router has accepted
// stays exempt from suspicion when it leaves the table and returns, until forgetAcceptedRules is called.
func TestAcceptedRuleIsNotSuspectedAfterReannouncement(t *testing.T) {
	now, j := wanted.Instant(time.Minute), &guard.CheckedRoute{Route: wanted.Route{Kind: wanted.FlowSpec, Key: "rule"}}
	n := newIdleWorker(&routerEnv{cfg: Config{provenAfter: 5 * time.Second}, assigned: &assignment{}})
	suspected := func(sent wanted.Instant) bool {
		n.rib.table["rule"].announcement.sentAt.Store(int64(sent))
		return len(n.suspects.possiblyRejectedKeys(n.rib, now)) > 0
	}
	for name, again := range map[string]func(){
		"withdrawn and announced": func() { n.rib.removeEntry(n.rib.table["rule"]); n.rib.addToTable(nil, j) },
		"replaced":                func() { n.rib.addToTable(n.rib.table["rule"], j) },
	} {
		n.rib.addToTable(nil, j)
		if suspected(1) {
			t.Errorf("%s: the rule is a suspect a minute after it was sent, want it proven", name)
		}
		if again(); suspected(now) {
			t.Errorf("%s: the rule is a suspect after it was sent again, want it still proven", name)
		}
		if n.suspects.forgetAcceptedRules(n.rib); !suspected(now) {
			t.Errorf("%s: the rule is still proven after forgetAcceptedRules, want it to be a suspect", name)
		}
	}
}

// TestAcceptanceRecordsArePrunedOnlyForRemovedRules checks that the record of a router having
// accepted a rule (a proof) is kept while the rule is in the Set, even if it is not in the table.
// The records of other rules must not accumulate.
func TestAcceptanceRecordsArePrunedOnlyForRemovedRules(t *testing.T) {
	const wants = 4 * proofPruneThreshold
	p := &plan.Plan{}
	n := newIdleWorker(&routerEnv{assigned: &assignment{plan: p}})
	// Each rule is accepted and then leaves the table. Only the first tenth remain in the Set.
	for i := range 10 * wants {
		j := &guard.CheckedRoute{Route: wanted.Route{Kind: wanted.FlowSpec, Key: flowspec.Key(fmt.Sprintf("%04d", i))}}
		if i < wants {
			p.CheckedRoutes = append(p.CheckedRoutes, j)
		}
		n.rib.addToTable(nil, j)
		n.rib.table[j.Route.Key].proven = true
		n.rib.removeEntry(n.rib.table[j.Route.Key])
	}
	if lost := slices.DeleteFunc(slices.Clone(p.CheckedRoutes), n.suspects.routerAcceptedBefore); len(lost) > 0 || len(n.suspects.proven) > 2*wants+1 {
		t.Errorf("%d desired rules lost their proofs and %d proofs are kept, want 0 and at most %d", len(lost), len(n.suspects.proven), 2*wants+1)
	}
}

// TestSearchFindsBadRuleWhileNewRulesArrive checks that the bisection quarantines the bad rule and
// no other, even if 250 new rules are sent during each failed trial.
func TestSearchFindsBadRuleWhileNewRulesArrive(t *testing.T) {
	var s suspectRules
	count := 0
	fresh := func(n int) (keys []flowspec.Key) {
		for range n {
			count++
			keys = append(keys, flowspec.Key(fmt.Sprint(count)))
		}
		return keys
	}
	first := fresh(256)
	bad, ends := first[99], 1
	s.recordRejection(first, suspectReason{text: "code 3"}, time.Time{})
	for ends < 100 && s.startNextTrial() {
		if s.trial[bad] {
			ends++
			s.recordRejection(append(fresh(250), slices.Collect(maps.Keys(s.trial))...), suspectReason{text: "code 3"}, time.Time{})
		}
	}
	// Halving 256 suspects down to one takes 8 session ends. That rule must then fail
	// maxTrialFailures trials.
	if want := 8 + maxTrialFailures; ends != want || len(s.quarantined) != 1 || s.quarantined[bad] == "" {
		t.Errorf("search took %d session ends and quarantined %q, want %d and only %q", ends, s.quarantined, want, string(bad))
	}
}

// TestGoodRuleIsNotQuarantinedForBadNewRules covers a suspected good rule that is resent on trial
// just as a new bad rule arrives, again and again. The bad rules must be quarantined, and the good
// one must not.
func TestGoodRuleIsNotQuarantinedForBadNewRules(t *testing.T) {
	var s suspectRules
	s.recordRejection([]flowspec.Key{"good"}, suspectReason{text: "code 3"}, time.Time{})
	for i := 0; i < 10*maxTrialFailures && s.startNextTrial(); i++ {
		keys := slices.Collect(maps.Keys(s.trial))
		if s.trial["good"] {
			keys = append(keys, flowspec.Key(fmt.Sprint("bad", i)))
		}
		s.recordRejection(keys, suspectReason{text: "code 3"}, time.Time{})
	}
	if s.quarantined["good"] != "" || len(s.quarantined) < maxTrialFailures {
		t.Errorf("quarantined = %q, want at least %d bad rules and not the good one", s.quarantined, maxTrialFailures)
	}
}
