package bgp

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestPacedSessionStartsWithMostUrgentRules checks that a paced session starts with one second's
// worth of the most urgent rules, regardless of the previous session's rules, and that the others
// follow in batches.
func TestPacedSessionStartsWithMostUrgentRules(t *testing.T) {
	hosts := func(from, to byte) (out []byte) {
		for h := from; h <= to; h++ {
			out = append(out, h)
		}
		return out
	}
	s := newSessionDriver(t)
	// The first session is not paced and has hosts 11 to 35. The second is limited to 20 rules per
	// second, and starts with hosts 1 to 10 added. All rules are equally urgent, so they are sent
	// in key order.
	s.applyRules(hosts(11, 35)...)
	s.establish()
	s.write()
	s.pace = 20
	s.applyRules(hosts(11, 35)...)
	s.end(connectionLost)
	s.applyRules(hosts(1, 35)...)
	has := func(when string, last byte) {
		t.Helper()
		var want []flowspec.Key
		for _, h := range hosts(1, last) {
			want = append(want, hostMatch(h).Key())
		}
		if got := slices.Sorted(maps.Keys(s.n.rib.table)); !slices.Equal(got, want) {
			t.Errorf("%s: table = %s, want the first %d hosts", when, got, last)
		}
	}
	after := func(d time.Duration) {
		s.advance(d)
		s.n.rib.queueUpdates(s.now())
	}
	s.establish()
	has("at the start", 20)
	after(time.Second / 10)
	has("after a tenth of a second", 22)
}

// TestPacerReleasesRulesInBatches checks that an exhausted pacer releases the next rules as one
// batch after pacedBatchInterval, rather than one by one. If the accrued tokens cover all waiting
// rules, it releases them at once.
func TestPacerReleasesRulesInBatches(t *testing.T) {
	var p pacer
	now := time.Unix(1000, 0)
	// At 1,000 rules per second, a batch interval of 20 ms yields 20 tokens. The bucket is emptied
	// first, so it holds 5 tokens after a quarter of the interval.
	p.setRate(1000, now)
	p.consumeTokens(p.sendableCount(5000, now))
	now = now.Add(pacedBatchInterval / 4)
	if many, few, wait := p.sendableCount(4000, now), p.sendableCount(2, now), p.delayUntilAvailable(1, now); many != 0 || few != 2 || wait != pacedBatchInterval*3/4 {
		t.Errorf("sendableCount(4000) = %d, sendableCount(2) = %d, delayUntilAvailable(1) = %v; want 0, 2, %v", many, few, wait, pacedBatchInterval*3/4)
	}
	if got := p.sendableCount(4000, now.Add(pacedBatchInterval*3/4)); got != 20 {
		t.Errorf("sendableCount(4000) after a full batch interval = %d, want 20", got)
	}
}

// TestRenewedRouteStaysInPacedBacklog checks that a queued route that is merely renewed stays in
// the backlog, which is sent only during turns (see turnQueue). A new route, or one that has become
// more urgent, must not count as backlog.
func TestRenewedRouteStaysInPacedBacklog(t *testing.T) {
	route := func(key flowspec.Key, urgency uint32) *guard.CheckedRoute {
		return &guard.CheckedRoute{Route: wanted.Route{Key: key, Urgency: urgency}}
	}
	a, b, c := route("a", 0), route("b", 0), route("c", 0)
	n := newIdleWorker(&routerEnv{})
	n.rib.toAnnounce, n.rib.backlog = urgencyQueueOf(a, b, c), 3
	// Route a is renewed, b is removed, c becomes more urgent and d is new. Only a remains backlog.
	n.rib.updateAnnounceQueue([]*guard.CheckedRoute{a, b, c}, []*guard.CheckedRoute{route("a", 0), route("c", 1), route("d", 0)})
	if n.rib.toAnnounce.Size != 3 || n.rib.backlog != 1 || n.rib.toAnnounce.First().Route.Key != "c" {
		t.Errorf("after updateAnnounceQueue: backlog = %d, queue size = %d, first key = %q; want 1, 3, \"c\"", n.rib.backlog, n.rib.toAnnounce.Size, string(n.rib.toAnnounce.First().Route.Key))
	}
}
