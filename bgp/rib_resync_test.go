package bgp_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestEndOfRIBFollowsThePacedTable checks that End-of-RIB is sent only after the whole paced table.
// The withdrawal of a rule that the router may have retained from before a graceful restart is sent
// without waiting for End-of-RIB.
func TestEndOfRIBFollowsThePacedTable(t *testing.T) {
	r := startRouter(t, func(c *receiver.Config) { c.Restart, c.KeepUpdates = time.Minute, true })
	b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.RestartTime, c.Restarted = time.Minute, true })
	all := hosts(300)
	set := func(revision uint64, pace int, routes []*wanted.Route) {
		w := baseSet(revision, routerConfig("r1", r, func(w *wanted.Router) { w.RulesPerSecond = pace }))
		w.Routes = routes
		b.set(w)
	}
	// At one rule per second, the last rule has not been sent yet when it leaves the Set.
	set(1, 1, all)
	waitRoutes(t, r, "the first rule", func(t receiver.Table) bool { return t.Len() > 0 })
	set(2, 1, all[:299])
	waitStatus(t, b, "the withdrawal", func() bool {
		return slices.ContainsFunc(r.Updates(), func(u receiver.Update) bool { return slices.Contains(u.Withdrawn, all[299].Key) })
	})
	if got := b.Status().Unconfirmed; len(got) != 1 || got[0].Revision != 0 {
		t.Errorf("before End-of-RIB: Unconfirmed = %+v, want one session at revision 0", got)
	}
	// At 1,000 rules per second, the rest of the table and End-of-RIB follow quickly.
	set(3, 1000, all[:299])
	isEnd := func(u receiver.Update) bool { return u.EndOfRIB != 0 }
	waitStatus(t, b, "End-of-RIB", func() bool { return slices.ContainsFunc(r.Updates(), isEnd) && len(b.Status().Unconfirmed) == 0 })
	before, updates := 0, r.Updates()
	for _, u := range updates[:slices.IndexFunc(updates, isEnd)] {
		before += len(u.Announced)
	}
	if before != 299 {
		t.Errorf("End-of-RIB came after %d rules, want 299", before)
	}
}
