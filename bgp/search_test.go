package bgp

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// A rule that fails its trials together with new ones is quarantined after maxTrialFailures. A bad rule that another node finds among those clears it.
func TestFailuresInARow(t *testing.T) {
	for name, found := range map[string]bool{"new rules are good": false, "another node finds them bad": true} {
		t.Run(name, func(t *testing.T) {
			s := newSessions(t)
			s.want(1)
			s.up()
			s.write()
			s.wait(time.Minute)
			s.want(1, 2)
			s.write()
			s.end(complaint)
			for i := range byte(maxTrialFailures) {
				s.up()
				s.wait(2 * time.Second)
				for len(s.n.woken) > 0 {
					<-s.n.woken
				}
				if s.n.advanceTrial(s.now()); len(s.n.woken) == 0 {
					t.Error("no step follows the start of a trial")
				}
				s.want(1, 2, 10+i)
				s.write()
				s.end(complaint)
				if found {
					s.n.assigned.withheld = []wanted.Withheld{{Key: hostMatch(10 + i).Key(), Code: wanted.RefusedQuarantined}}
					s.n.rib.selectRoutes(s.now())
				}
				s.want(1, 2)
			}
			if _, is := s.n.suspects.quarantined[hostMatch(2).Key()]; is == found || len(s.n.suspects.quarantined) > 1 {
				t.Errorf("these are quarantined: %q", s.n.suspects.quarantined)
			}
			if old := s.n.rib.table[hostMatch(1).Key()]; s.n.suspects.isEntryProven(old) != found {
				t.Errorf("the old rule is beyond suspicion: %t", !found)
			}
		})
	}
}

// A router begins to reject a rule that it accepted before, and each session carries a new rule. An operator's release makes the old rule a suspect.
func TestReleaseForgetsProofs(t *testing.T) {
	s := newSessions(t)
	s.want(1)
	s.up()
	s.write()
	s.wait(time.Minute)
	suspectedWith := func(fresh byte) bool {
		s.want(1, fresh)
		s.write()
		s.end(complaint)
		return slices.Contains(s.n.suspects.keys(), hostMatch(1).Key())
	}
	if suspectedWith(2) {
		t.Error("an accepted rule is suspected")
	}
	s.n.releaseRequested.Store(true)
	s.n.applyReleaseRequest(s.now())
	if s.up(); !suspectedWith(3) {
		t.Error("the old rule is not suspected after a release")
	}
}
