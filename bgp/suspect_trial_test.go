package bgp

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestRuleIsQuarantinedAfterRepeatedFailedRetries resends a suspect rule maxTrialFailures times,
// each time together with a new rule, and the router rejects an UPDATE each time. The suspect must
// be quarantined, unless another node has quarantined the new rules, which then explain the
// rejections.
func TestRuleIsQuarantinedAfterRepeatedFailedRetries(t *testing.T) {
	for name, found := range map[string]bool{"new rules are good": false, "another node finds them bad": true} {
		t.Run(name, func(t *testing.T) {
			s := newSessionDriver(t)
			// The rule for host 1 becomes proven, and the rule for host 2 becomes the suspect.
			s.applyRules(1)
			s.establish()
			s.write()
			s.advance(time.Minute)
			s.applyRules(1, 2)
			s.write()
			s.end(updateRejected)
			for i := range byte(maxTrialFailures) {
				s.establish()
				s.advance(2 * time.Second)
				for len(s.n.woken) > 0 {
					<-s.n.woken
				}
				if s.n.advanceSuspectTrial(s.now()); len(s.n.woken) == 0 {
					t.Errorf("trial %d: advanceSuspectTrial did not wake the worker, want a wake-up when a trial starts", i+1)
				}
				s.applyRules(1, 2, 10+i)
				s.write()
				s.end(updateRejected)
				if found {
					s.n.assigned.withheld = []wanted.Withheld{{Key: hostMatch(10 + i).Key(), Code: wanted.RefusedQuarantined}}
					s.n.rib.selectRoutes(s.now())
				}
				s.applyRules(1, 2)
			}
			if _, is := s.n.suspects.quarantined[hostMatch(2).Key()]; is == found || len(s.n.suspects.quarantined) > 1 {
				t.Errorf("quarantined = %q, want at most one rule, and host 2 quarantined = %t", s.n.suspects.quarantined, !found)
			}
			// Quarantining host 2 also makes the worker forget that the router accepted host 1.
			if old := s.n.rib.table[hostMatch(1).Key()]; s.n.suspects.routerAcceptsEntry(old) != found {
				t.Errorf("routerAcceptsEntry(rule of host 1) = %t, want %t", !found, found)
			}
		})
	}
}

// TestAcceptedRuleCanBeSuspectedAfterReleaseRules covers a router that starts to reject a rule that
// it accepted before, while each session also carries a new rule. The old rule must become a
// suspect only after an operator's release has made the worker forget that it was accepted.
func TestAcceptedRuleCanBeSuspectedAfterReleaseRules(t *testing.T) {
	s := newSessionDriver(t)
	s.applyRules(1)
	s.establish()
	s.write()
	s.advance(time.Minute)
	suspectedWith := func(fresh byte) bool {
		s.applyRules(1, fresh)
		s.write()
		s.end(updateRejected)
		return slices.Contains(s.n.suspects.keys(), hostMatch(1).Key())
	}
	if suspectedWith(2) {
		t.Error("before the release: the proven rule is a suspect, want it exempt")
	}
	s.n.releaseRequested.Store(true)
	s.n.applyReleaseRequest(s.now())
	if s.establish(); !suspectedWith(3) {
		t.Error("after the release: the old rule is not a suspect, want it to be one")
	}
}
