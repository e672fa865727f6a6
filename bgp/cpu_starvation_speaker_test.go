//go:build slow

package bgp_test

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/receiver"
)

// TestCPUStarvationIsReportedAndResetsNoSession checks that a speaker that gets only a small share
// of one CPU reports that it is starved, and does not reset any session on the assumption that the
// router has stopped reading.
func TestCPUStarvationIsReportedAndResetsNoSession(t *testing.T) {
	var routers []*receiver.Router
	w := baseSet(1)
	w.Routes = hosts(100)
	for i := range 10 {
		routers = append(routers, startRouter(t))
		w.Routers = append(w.Routers, routerConfig(fmt.Sprint("r", i), routers[i]))
	}
	b := startSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.StuckAfter, c.ResetAfter = 2*time.Second, time.Second })
	b.set(w)
	for _, r := range routers {
		waitRoutes(t, r, "all rules", has(keysOf(w.Routes...)...))
	}

	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	over := time.Now().Add(20 * time.Second)
	for range 200 { // each goroutine holds the CPU for 10 ms at a time, whatever the machine's load
		go func() {
			for time.Now().Before(over) {
				for turn := time.Now(); time.Since(turn) < 10*time.Millisecond; {
				}
				runtime.Gosched()
			}
		}()
	}
	// Change the MED of every rule once a second, so that the speaker always has updates to send.
	change := time.NewTicker(time.Second)
	defer change.Stop()
	late := false
	for now := range change.C {
		w.Revision++
		w.Routes = hosts(100)
		for _, r := range w.Routes {
			r.MED -= uint32(w.Revision)
		}
		b.set(w)
		late = late || b.Status().Late != ""
		if now.After(over) {
			break
		}
	}
	if !late {
		t.Error("Status().Late was always empty, want a report of CPU starvation")
	}
	for i, r := range routers {
		waitRoutes(t, r, "the newest action", func(table receiver.Table) bool {
			best, _ := table.Best(w.Routes[99].Key)
			return best.MED == w.Routes[99].MED
		})
		if all := r.Sessions(); len(all) != 1 {
			t.Errorf("router %d had %d sessions, want 1; the first ended with %q", i, len(all), all[0].Why)
		}
	}
}
