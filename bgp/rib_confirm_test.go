package bgp

import (
	"testing"
	"time"
)

// TestRevisionIsUnconfirmedWhileOldRuleMayRemain checks that the status reports a revision as
// unconfirmed for as long as the router may hold a rule that the revision withdrew or replaced.
func TestRevisionIsUnconfirmedWhileOldRuleMayRemain(t *testing.T) {
	// Each row starts with the rules for hosts 1 and 2 at the router. A router may retain them for
	// 90 s after a lost connection: the hold time of 30 s plus the restart time of a minute.
	for name, row := range map[string]struct {
		then  func(s *sessionDriver)
		holds bool
	}{
		"a withdrawal is queued":        {func(s *sessionDriver) { s.applyRules(1) }, true},
		"a replacement is queued":       {func(s *sessionDriver) { s.med++; s.applyRules(1, 2) }, true},
		"a replacement is acknowledged": {func(s *sessionDriver) { s.med++; s.applyRules(1, 2); s.write() }, false},
		"a replacement is in the TCP buffer": {func(s *sessionDriver) {
			s.med++
			s.applyRules(1, 2)
			s.write()
			s.n.peer.acks.known, s.n.peer.acks.ackedUntil = true, s.at-1
		}, true},
		"a withdrawal is lost with the session": {func(s *sessionDriver) { s.applyRules(1); s.end(connectionLost) }, true},
		"a withdrawal follows the session":      {func(s *sessionDriver) { s.end(connectionLost); s.applyRules(1) }, true},
		"the router's timers have expired":      {func(s *sessionDriver) { s.end(connectionLost); s.applyRules(1); s.advance(91 * time.Second) }, false},
		"the router sent a NOTIFICATION":        {func(s *sessionDriver) { s.end(updateRejected); s.applyRules(1) }, false},
		"the router never had the rule":         {func(s *sessionDriver) { s.end(connectionLost); s.applyRules(1, 2, 3); s.applyRules(1, 2) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSessionDriver(t)
			s.applyRules(1, 2)
			s.establish()
			s.n.peer.holdTime, s.n.cfg.RestartTime = 30*time.Second, time.Minute
			s.write()
			s.n.rib.updateSettledRevision()
			s.advance(time.Second)
			row.then(s)
			s.n.rib.updateSettledRevision()
			s.advance(time.Duration(confirmationGracePeriod))
			u, is := s.n.rib.unconfirmedStatus(s.revision, s.at)
			if holds := is && u.Revision < s.revision; holds != row.holds || u.Overdue != holds || holds && u.Remaining < 88*time.Second {
				t.Errorf("unconfirmedStatus(%d) = %+v, %t; want unconfirmed and Overdue to be %t, and at least 88s remaining if unconfirmed", s.revision, u, is, row.holds)
			}
		})
	}
}
