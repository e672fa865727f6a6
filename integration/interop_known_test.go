package integration_test

import (
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// knownDeviation describes a set of cells that a router is known to handle incorrectly, and why.
type knownDeviation struct {
	mark    string // the footnote letter in the generated page
	router  string
	outcome outcome
	cells   func(c *cell) bool
	why     string
}

// hasAction returns a predicate that reports whether a cell's rule has an action of type t.
func hasAction(t flowspec.ActionType) func(*cell) bool {
	return func(c *cell) bool {
		for _, a := range c.rule.Actions {
			if a.Type == t {
				return true
			}
		}
		return false
	}
}

// interopKnown returns all known deviations of the router versions that
// docs/contributing/interop.md names.
func interopKnown() []knownDeviation {
	ipv6Community := func(c *cell) bool {
		return slices.ContainsFunc(c.rule.Actions, func(a flowspec.Action) bool { return a.Attribute() == flowspec.AttrIPv6ExtendedCommunities })
	}
	return []knownDeviation{
		{
			mark: "a", router: "frr", outcome: changed, cells: hasAction(flowspec.TrafficRatePackets),
			why: "FRR does not know community 0x800c (RFC 8955 section 7.2) and shows it as unknown.",
		},
		{
			mark: "b", router: "frr", outcome: changed, cells: hasAction(flowspec.TrafficAction),
			why: "FRR reads the bits S and T from the sixth octet of the community, not the eighth (RFC 8955 section 7.3), and always says \"eval stops\".",
		},
		{
			mark: "c", router: "frr", outcome: changed, cells: ipv6Community,
			why: "FRR does not know the FlowSpec communities of attribute 25 and shows their types.",
		},
		{
			mark: "d", router: "exabgp", outcome: lost, cells: func(c *cell) bool {
				return slices.ContainsFunc(c.rule.Actions, func(a flowspec.Action) bool { return a.Target.Form == flowspec.RTFormAS4 })
			},
			why: "ExaBGP closes the connection, without a NOTIFICATION, over a route target of a four-octet AS.",
		},
	}
}

// expectedOf returns the known deviation of the named router for the cell c. If there is none, it
// returns a value whose outcome is "equal".
func expectedOf(router string, c *cell) knownDeviation {
	for _, k := range interopKnown() {
		if k.router == router && k.cells(c) {
			return k
		}
	}
	return knownDeviation{outcome: equal}
}

// checkKnown checks that each cell has its expected outcome at the named router, and that each
// known deviation of that router applies to at least one cell.
func checkKnown(t *testing.T, router string, all []*cell, results map[*cell]result) {
	t.Helper()
	used := map[string]bool{}
	for _, c := range all {
		want, got := expectedOf(router, c), results[c]
		used[want.mark] = true
		switch {
		case got.outcome == want.outcome:
		case want.outcome == equal:
			t.Errorf("%s: cell %s has the outcome %s, want equal (no known deviation applies)\n  announced %s\n  shown     %s", router, c.id(), got.outcome, c.rule, got.detail)
		default:
			t.Errorf("%s: cell %s has the outcome %s, want %s (%s); correct interopKnown if the router has changed\n  shown %s", router, c.id(), got.outcome, want.outcome, want.why, got.detail)
		}
	}
	for _, k := range interopKnown() {
		if k.router == router && !used[k.mark] {
			t.Errorf("%s: known deviation %q applies to no cell; remove it from interopKnown", router, k.mark)
		}
	}
}
