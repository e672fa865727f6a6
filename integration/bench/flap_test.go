package bench_test

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// BenchmarkFlap makes 49 routers of a full-size cluster lose their sessions at once, while 50
// attacks a second start and end. No change may arrive late at the 50th router. BenchmarkChurn ends
// with the same check for routers without a rate limit.
func BenchmarkFlap(b *testing.B) {
	// The field pace limits the rules per second that each flapping router is sent; 0 means no
	// limit.
	for _, row := range []struct {
		name string
		pace int
		run  func(c *churn, pace int)
	}{
		{"paced-2000", 2000, flapPaced}, {"paced-250", 250, flapPaced}, {"full", 0, flapFull}, {"full-paced", 2000, flapFull}, {"rejecting", 0, flapRejecting},
	} {
		b.Run(row.name, func(b *testing.B) {
			defer debug.SetGCPercent(debug.SetGCPercent(routersGC))
			c := newChurn(b, &suite{ctx: b.Context(), binary: binary(b)}, 3, row.pace)
			row.run(c, row.pace)
			if _, resets := c.sessions(); resets != 0 || len(c.router.Sessions()) != len(c.l.nodes) {
				b.Errorf("%.0f sessions were reset and the stable router had %d sessions, want 0 and %d", resets, len(c.router.Sessions()), len(c.l.nodes))
			}
			c.checkSpeakerMemory()
		})
	}
}

// flapPaced checks that the routers get all rules again, but no faster than their limit of pace
// rules per second.
func flapPaced(c *churn, pace int) {
	least := time.Duration(len(c.base)/pace-1) * time.Second
	if took := c.flap(least+2*time.Minute, c.base); took < least {
		c.b.Errorf("the routers had their rules after %v, want at least %v at their pace", took, least)
	}
	c.endAll()
}

// flapFull makes the routers reconnect with a prefix limit that their documents do not state. After
// the routers have the most urgent rules, the speakers search for that limit for another minute.
func flapFull(c *churn, _ int) {
	// Above three quarters of the rules, the routers send Cease, Maximum Number of Prefixes
	// Reached.
	c.rejectUpdates(receiver.Notification{Code: 6, Subcode: 1}, func(_ receiver.Update, rules int) bool { return rules > len(c.base)*3/4 })
	c.flap(3*time.Minute, slices.Sorted(slices.Values(c.base))[:len(c.base)/3])
	c.checkLatency("the speakers tried more rules", quantile(c.runMinute().took, 1))
	if err := c.checkRouteCounts("over_budget", len(c.base)/4, len(c.base)*2/3); err != nil {
		c.b.Error(err)
	}
}

// flapRejecting makes the routers reconnect and reject the rule of a new attack. It checks that
// they get all other rules, and that the rejected one is eventually quarantined.
func flapRejecting(c *churn, _ int) {
	c.checkLatency("the routers accepted their rules", quantile(c.runMinute().took, 1))
	to := target(0, 20) // No other attack has this target.
	bad := floodRule(c.b, to).Match.Key()
	// The notification is UPDATE Message Error, Invalid Network Field.
	c.rejectUpdates(receiver.Notification{Code: 3, Subcode: 10}, func(u receiver.Update, _ int) bool { return slices.Contains(u.Keys, bad) })
	c.signal(c.starts, floodSignal("rejected", 1, pb.SignalKind_SIGNAL_KIND_START, to))
	c.flap(5*time.Minute, c.base)
	for minutes := 0; c.checkRouteCounts("quarantined", 1, 1) != nil && minutes < 10; minutes++ {
		c.checkLatency("the speakers looked for the rule", quantile(c.runMinute().took, 1))
	}
	if err := c.checkRouteCounts("quarantined", 1, 1); err != nil {
		c.b.Error(err)
	}
}

// flap ends the sessions of all routers except the first, and returns how long they take to have
// the given rules again. The attacks continue meanwhile, and the first router must not be delayed
// by the others.
func (c *churn) flap(within time.Duration, keys []flowspec.Key) time.Duration {
	c.b.Helper()
	ctx, cancel := context.WithTimeout(c.s.ctx, within)
	defer cancel()
	began := time.Now()
	for _, r := range c.others {
		for _, s := range r.Sessions() {
			if err := r.DropConnection(s.ID); err != nil && s.Down.IsZero() {
				c.b.Error(err)
			}
		}
	}
	back := make(chan time.Duration, 1)
	go func() {
		if err := c.awaitOthers(ctx, keys, len(c.base)); err != nil {
			c.b.Errorf("the routers do not have their rules again: %v", err)
		}
		back <- time.Since(began)
	}()
	late := quantile(c.runMinute().took, 1)
	for len(back) == 0 {
		late = max(late, quantile(c.runMinute().took, 1))
	}
	took := <-back
	c.checkLatency(fmt.Sprintf("%d routers had their rules again after %.1f s", len(c.others), took.Seconds()), late)
	return took
}

// checkLatency prints and checks the latency of the slowest change at the first router, which is
// the argument late. The argument happened describes what the other routers did in that time.
func (c *churn) checkLatency(happened string, late time.Duration) {
	c.b.Helper()
	sessions := 0
	for _, r := range c.others {
		sessions += len(r.Sessions())
	}
	fmt.Printf("%s, with %d sessions so far; meanwhile the longest change at the other router took %.1f ms\n", happened, sessions, milli(late))
	if late > maxChangeLatency {
		c.b.Errorf("while the other routers reconnected, a change took %v, want at most %v", late, maxChangeLatency)
	}
}

// rejectUpdates makes all routers except the first end their future sessions with the notification
// n when they receive an UPDATE that satisfies the given predicate.
func (c *churn) rejectUpdates(n receiver.Notification, to func(u receiver.Update, rules int) bool) {
	for _, r := range c.others {
		r.setRejection(rejectionRule{n, to, receiver.SessionID(len(r.Sessions()))})
	}
}

// checkRouteCounts checks that each node's metrics show, for each router except the first, a number
// of routes in the given state that is within the given bounds.
func (c *churn) checkRouteCounts(state string, least, most int) error {
	for i, n := range c.l.nodes {
		m, err := n.metrics()
		if err != nil {
			return err
		}
		routers := 0
		for name, v := range m {
			if strings.HasPrefix(name, "tidegate_bgp_routes{") && strings.Contains(name, state) && int(v) >= least && int(v) <= most {
				routers++
			}
		}
		if routers != len(c.others) {
			return fmt.Errorf("node %d shows %d to %d routes that are %s at %d routers, want %d", i+1, least, most, state, routers, len(c.others))
		}
	}
	return nil
}
