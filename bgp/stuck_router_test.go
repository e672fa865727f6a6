package bgp_test

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestWithdrawalIsPendingUntilRouterAcknowledges checks that a router that stops reading is
// reported as stuck, even though all writes fit into our socket buffer. Its routes count as being
// withdrawn until its TCP stack has acknowledged the withdrawals.
func TestWithdrawalIsPendingUntilRouterAcknowledges(t *testing.T) {
	r := startRouter(t, func(c *receiver.Config) { c.ReadBuffer = 2048 })
	b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.StuckAfter, c.ResetAfter = time.Second, time.Hour })
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = hosts(2)
	b.set(w)
	waitRoutes(t, r, "two rules", has(keysOf(w.Routes...)...))
	waitStatus(t, b, "both acknowledged", func() bool { return b.session("r1").Sent == 2 })
	r.StopReading()
	const more = 3000 // about 50 kB, which overflows the router's socket buffer but not ours
	w.Revision, w.Routes = 2, hosts(more)
	b.set(w)
	waitStatus(t, b, "stuck", func() bool { return b.session("r1").State == wanted.SessionStuck })
	b.StayOut(wanted.Out{Reason: "drill"})
	waitStatus(t, b, "all routes being withdrawn", func() bool { s := b.session("r1"); return s.Sent == 0 && s.Withdrawing == more })
	r.StartReading()
	waitStatus(t, b, "nothing announced", func() bool { s := b.session("r1"); return s.Withdrawing == 0 && s.State == wanted.SessionEstablished })
	if n := r.Table().Len(); n != 0 {
		t.Errorf("router has %d rules after the withdrawals were acknowledged, want 0", n)
	}
}
