//go:build slow

package bgp_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
)

// TestRuleThatClosesConnectionIsQuarantined checks that a rule is found and quarantined if the
// router reacts to it by closing the connection without a NOTIFICATION.
func TestRuleThatClosesConnectionIsQuarantined(t *testing.T) {
	routes := hosts(4)
	bad := routes[0].Key
	r := startRouter(t, func(c *receiver.Config) {
		c.Rejects = func(k flowspec.Key) bool { return k == bad }
		c.RejectsSilently = true
	})
	b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.ProvenAfter(time.Second) })
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = routes
	b.set(w)
	if err := r.WaitRoutes(timeoutContext(t, searchTimeout), has(keysOf(routes[1:]...)...)); err != nil {
		t.Fatalf("router has %d rules, want exactly the 3 good ones: %v", r.Table().Len(), err)
	}
	waitStatus(t, b, "a rule in quarantine", func() bool { return len(b.OwnQuarantined()) > 0 })
	got := b.OwnQuarantined()
	if len(got) != 1 || got[0].Key != bad || !strings.Contains(got[0].Why, "without a NOTIFICATION") {
		t.Errorf("OwnQuarantined() = %+v, want only %s, for a close without a NOTIFICATION", got, bad)
	}
}

// TestUnrelatedClosesQuarantineNoRule closes every session regardless of its rules, as a router
// does if a second speaker uses our address. The rule is withheld for two sessions, and must then
// be released.
func TestUnrelatedClosesQuarantineNoRule(t *testing.T) {
	r := startRouter(t)
	b := startParallelSpeaker(t)
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = hosts(1)
	b.set(w)
	// The list has the number of rules in each session. Four closes (closesToSuspect) make the rule
	// a suspect, and two more without it (maxFailedControls) clear it.
	for i, rules := range []int{1, 1, 1, 1, 0, 0, 1} {
		id := receiver.SessionID(i + 1)
		err := r.Wait(timeoutContext(t, searchTimeout), func(table receiver.Table, all []receiver.Session) bool {
			return slices.ContainsFunc(all, func(s receiver.Session) bool { return s.ID == id }) && table.Len() == rules
		})
		if err != nil {
			t.Fatalf("waiting for session %d to carry %d rules: %v", id, rules, err)
		}
		waitStatus(t, b, "the session is up", func() bool {
			s := b.session("r1")
			return s.State == "established" && s.Sent == rules
		})
		if err := r.DropConnection(id); err != nil {
			t.Fatal(err)
		}
		waitSessionDown(t, r, i+1)
	}
	if refused := b.session("r1").Refused; refused > 0 || len(b.OwnQuarantined()) > 0 {
		t.Errorf("Refused = %d, OwnQuarantined() = %v; want 0 and none", refused, b.OwnQuarantined())
	}
}
