package main

import (
	"testing"
	"time"
)

// TestSimulatedProbesReflectLineLoad checks that the probes of an answering router show a clear
// line at half load and a queue at full load, and that a silent router gives no results.
func TestSimulatedProbesReflectLineLoad(t *testing.T) {
	for _, row := range []struct {
		name         string
		behavior     routerBehavior
		load         float64
		clean, queue bool
	}{
		{"half load", routerBehavior{}, 0.5, true, false},
		{"full load", routerBehavior{}, 1.05, false, true},
		{"full load behind an ICMP policer", routerBehavior{policed: true}, 1.05, false, true},
		{"a silent router", routerBehavior{silent: true}, 0.5, false, false},
	} {
		c := &customer{line: line{capacity: giga, offered: row.load * giga, lost: max(row.load-1, 0) * giga}}
		l := newProbedLink(1, c)
		l.routerBehavior = row.behavior
		for second := range 20 {
			l.query()
			l.step(second)
		}
		probes := l.query()
		if got := probes.RecentStats(10 * time.Second); got.Clean != row.clean || got.Queue != row.queue {
			t.Errorf("%s: statistics = %+v, want Clean %t and Queue %t", row.name, got, row.clean, row.queue)
		}
	}
}
