package bgp_test

import (
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// manyRouters is a speaker with several routers that all receive the same rules. Each rule has a
// different action.
type manyRouters struct {
	*testSpeaker
	routers []*receiver.Router
	set     wanted.Set
}

func newManyRouters(t *testing.T, routers, rules int) *manyRouters {
	t.Helper()
	c := &manyRouters{set: baseSet(0)}
	for i := range routers {
		r := startRouter(t, func(c *receiver.Config) { c.CountOnly = true })
		c.routers = append(c.routers, r)
		c.set.Routers = append(c.set.Routers, routerConfig(fmt.Sprint("r", i), r))
	}
	for i, r := range hosts(rules) {
		r.Rule.Actions = []flowspec.Action{flowspec.RateLimit(flowspec.BytesPerSecond(1000 + i))}
		c.set.Routes = append(c.set.Routes, r)
	}
	c.testSpeaker = startSpeaker(t)
	return c
}

// heap announces all rules to the first n routers, and returns the live heap in octets once they
// have them.
func (c *manyRouters) heap(n int) float64 {
	c.t.Helper()
	w := c.set
	w.Revision, w.Routers = uint64(n), w.Routers[:n]
	c.testSpeaker.set(w)
	for i, r := range c.routers[:n] {
		waitStatus(c.t, c.testSpeaker, fmt.Sprintf("%d rules at router %d", len(w.Routes), i), func() bool {
			heard, lost := r.UpdateCounts()
			return heard == uint64(len(w.Routes)) && lost == 0
		})
	}
	runtime.GC()
	runtime.GC() // sweeps the garbage that the first collection found
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// TestPropertyRouterWithoutRulesUsesLittleMemory checks that a router without rules uses at most
// 1.6 MB, since GoBGP creates tables only for the families in use. The prefix TestProperty excludes
// it from runs with the race detector, which uses memory itself.
func TestPropertyRouterWithoutRulesUsesLittleMemory(t *testing.T) {
	const more = 10
	c := newManyRouters(t, 1+more, 0)
	up := func(n int) float64 {
		c.heap(n)
		for _, r := range c.routers[:n] {
			if _, err := r.WaitSession(timeoutContext(t, 15*time.Second), netip.MustParseAddr("192.0.2.101")); err != nil {
				t.Fatal(err)
			}
		}
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	// The heap is measured with one established session and then with eleven.
	if each := (-up(1) + up(1+more)) / more; each > 1.6e6 {
		t.Errorf("a router without rules uses %.1f MB, want at most 1.6 MB", each/1e6)
	}
}

// TestPropertyWithdrawnRulesLeakNoMemory checks that the heap does not grow as rules are announced
// and withdrawn, which a speaker does for months. The prefix TestProperty excludes it from runs
// with the race detector, which uses memory itself.
func TestPropertyWithdrawnRulesLeakNoMemory(t *testing.T) {
	const routers, rules, warm, rounds = 2, 500, 4, 12
	c := newManyRouters(t, routers, 0)
	all, sent := hosts(rounds*rules), uint64(0)
	// churn announces 500 new rules, withdraws them again, and returns the live heap.
	churn := func(round int) float64 {
		for _, there := range []bool{true, false} {
			w := c.set
			w.Revision = uint64(2*round + 1)
			if there {
				w.Routes = slices.Clone(all[round*rules : (round+1)*rules])
				sent += rules
			} else {
				w.Revision++
			}
			c.testSpeaker.set(w)
			for i, r := range c.routers {
				waitStatus(t, c.testSpeaker, fmt.Sprintf("round %d at router %d", round, i), func() bool {
					heard, lost := r.UpdateCounts()
					return heard == sent && (there || lost == sent)
				})
			}
		}
		runtime.GC()
		runtime.GC() // sweeps the garbage that the first collection found
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	// The heap after the warm-up rounds is compared with the heap after the last round.
	var early, late float64
	for round := range rounds {
		if late = churn(round); round == warm {
			early = late
		}
	}
	if each := (late - early) / (rounds - 1 - warm) / rules / routers; each > 50 {
		t.Errorf("a withdrawn rule retains %.0f bytes at each router, want at most 50", each)
	}
}
