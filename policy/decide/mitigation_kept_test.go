package decide_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestUpstreamBlackholeKeepsLocalFlowSpecRules checks that the FlowSpec rules on our own routers
// stay during an upstream blackhole and its probe, follow inventory changes, and end with the
// mitigation.
func TestUpstreamBlackholeKeepsLocalFlowSpecRules(t *testing.T) {
	const edgeRule = "dst 198.51.100.4/30 proto udp => discard"
	apply := func(w *world, c inventory.Customer) {
		c.ID, c.Official = "uni-a", pfxs("198.51.100.0/24")
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{&c}})
	}
	// Each case starts with four upstream routes, one per address of the /30, and with edgeRule.
	// The fields blackholes and want are the upstream routes and local rules expected afterwards.
	for _, row := range []struct {
		name       string
		then       func(w *world)
		blackholes int
		want       []string
	}{
		{"a restart", func(w *world) { w.s = restored(t, w.s) }, 4, []string{edgeRule}},
		{"the probe", func(w *world) { w.expireAt(w.now.Add(30 * time.Minute)) }, 0, []string{edgeRule}},
		{"a withdrawal", func(w *world) { w.decide(&decide.WithdrawRequest{ID: 1}) }, 0, nil},
		{"a new link", func(w *world) {
			apply(w, inventory.Customer{Links: []inventory.Link{{Prefix: pfx("198.51.100.4/31"), State: inventory.LinkInUse}}})
		}, 2, []string{"dst 198.51.100.6/31 proto udp => discard"}},
		// A blackhole would cut off the TCP service, but the UDP rule does not.
		{"a new service", func(w *world) {
			apply(w, inventory.Customer{Services: []attack.Service{{Protocol: 6, Ports: []flowspec.Range{flowspec.One(443)}}}})
		}, 0, []string{edgeRule}},
	} {
		t.Run(row.name, func(t *testing.T) {
			p := upstreamLastPolicy()
			p.Vectors = nil
			w := worldAt(t, policy.LevelMax, append(append(oneRouterDocs(100), transitDocs()...), p)...)
			w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorUDPFlood, pfxs("198.51.100.4/30"), withConfidence(1)))
			w.now = w.now.Add(time.Minute)
			w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 5*gbps))
			expectEqual(t, "blackholes", 4, len(w.blackholedUpstream()))
			w.expectTable(edgeRule)
			row.then(w)
			expectEqual(t, "blackholes", row.blackholes, len(w.blackholedUpstream()))
			w.expectTable(row.want...)
		})
	}
}

// TestBlackholingStopsIfCircuitStaysFull checks that after two upstream blackholes have left the
// circuit full, no third follows until the circuit has had free capacity again.
func TestBlackholingStopsIfCircuitStaysFull(t *testing.T) {
	w := transitWorld(t, upstreamLastPolicy())
	for host := range 3 {
		w.must(record.Mitigated, reason.Mitigated, signal(fmt.Sprint(host), 1, dns, pfxs(fmt.Sprintf("198.51.100.%d/32", 20+host)), withConfidence(0.9)))
	}
	// The function look lets a minute pass and reports a full circuit, with attack rates that fall
	// from M1 to M4. The argument is the last time at which the circuit was not full.
	look := func(relieved time.Time) {
		w.now = w.now.Add(time.Minute)
		load := w.transitLoad(10 * gbps)
		load.Relieved = relieved
		w.decide(w.escalateRequest(load, 5*gbps, 4*gbps, 3*gbps, 2*gbps))
	}
	for range 4 {
		look(noon())
	}
	expectEqual(t, "mitigations blackholed upstream while the circuit stays full", []record.MitigationID{1, 2}, w.blackholedUpstream())
	expectEqual(t, "Blocked.Code of M3", reason.NoRelief, w.mitigation(3).Blocked.Code)
	expectText(t, w.mitigation(3).Blocked, "M1, M2", "transit-a", "call")
	look(w.now)
	expectEqual(t, "mitigations blackholed upstream after the circuit had free capacity", []record.MitigationID{1, 2, 3}, w.blackholedUpstream())
}
