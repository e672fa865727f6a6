package controller

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestThousandSimultaneousAttacksAreMitigated checks that the leader mitigates all of 1,000 attacks
// in one report, without exceeding one detector's share of the router's rule budget.
func TestThousandSimultaneousAttacksAreMitigated(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(Command{By: operator, Reason: "test", RequestID: "a", Request: &decide.ApplyRequest{Documents: []inventory.Document{
			&inventory.Customer{ID: "campus", Name: "Campus", Official: []netip.Prefix{pfx("10.0.0.0/16")}},
			&inventory.Router{
				Name: "edge", Address: netip.MustParseAddr("127.0.0.11"), ASN: 65001, Group: "edge", Families: []flowspec.Family{flowspec.IPv4},
				Validation: inventory.ValidationDisabled, Profile: "frr", MaxPrefix: 3000,
			},
			&inventory.Policy{Name: "all", Action: attack.Action{Kind: attack.Discard}},
		}}})
		var sigs []attack.Signal
		for i := range 1000 {
			host := i * 7919 % (1 << 16) // all over the /16
			sigs = append(sigs, signal("flood", itoa(i), 1, fmt.Sprintf("10.0.%d.%d/32", host>>8, host&255)))
		}
		for i, v := range l.report(sigs...) {
			if v.Kind != record.Mitigated && v.Kind != record.Merged {
				t.Fatalf("attack %d: got %s (%s), want Mitigated or Merged", i, v.Reason.Code, v.Reason.Text)
			}
		}
		// With the default safeguards, one detector's share is 1080 of the router's 2400 rules. The
		// bound is stricter than that, and below one rule for each attack.
		if n := l.c.State().RulesActive(); n > 960 {
			t.Errorf("RulesActive() = %d, want at most 960", n)
		}
	})
}
