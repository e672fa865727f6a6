package flowspec_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/testing/flowspectest"
)

// TestTakesReturnsFieldValuesThatMatchAccepts checks that Takes, TakesFlags and TakesFragments
// return the field values that a match accepts, and that Takes returns the full range for a field
// without a condition.
func TestTakesReturnsFieldValuesThatMatchAccepts(t *testing.T) {
	m, err := flowspec.ParseMatch("dst 203.0.113.0/24 proto tcp dport 80|443-445 tcp-flags syn&!ack frag !is-fragment")
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]flowspec.Range{flowspec.One(80), {Lo: 443, Hi: 445}}, m.Takes(flowspec.DestinationPort)); diff != "" {
		t.Errorf("destination ports (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]flowspec.Range{{Hi: 63}}, m.Takes(flowspec.DSCP)); diff != "" {
		t.Errorf("DSCP, which has no condition (-want +got):\n%s", diff)
	}
	// The match tests SYN and ACK, and accepts only SYN without ACK.
	named, flags := m.TakesFlags()
	if diff := cmp.Diff([]uint16{flowspec.SYN}, flags); diff != "" || named != flowspec.SYN|flowspec.ACK {
		t.Errorf("TakesFlags(): mask = 0x%x, want SYN|ACK; values (-want +got):\n%s", named, diff)
	}
	whole, first := []uint8{0, flowspec.DontFragment}, []uint8{flowspec.FirstFragment, flowspec.FirstFragment | flowspec.DontFragment}
	if diff := cmp.Diff(slices.Concat(whole, first), m.TakesFragments()); diff != "" {
		t.Errorf("fragments (-want +got):\n%s", diff)
	}
}

// TestDestinationIndexListsCoveringRulesInOrder checks that walking from the first zone that
// contains an address through its enclosing zones visits exactly the rules whose destination
// contains the address, in the order of the set.
func TestDestinationIndexListsCoveringRulesInOrder(t *testing.T) {
	r := flowspectest.New(7)
	for range 300 {
		seen := map[flowspec.Key]bool{}
		var rules []flowspec.Rule
		for range 1 + r.IntN(20) {
			if m := flowspectest.Match(r); !seen[m.Key()] {
				seen[m.Key()] = true
				rules = append(rules, flowspec.Rule{Match: m})
			}
		}
		set, err := flowspec.NewRuleSet(rules)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
			zones := set.Zones(f)
			for range 50 {
				checkZones(t, set, zones, flowspectest.Prefix(r, f, flowspec.DestinationPrefix).Prefix.Addr(), f)
			}
		}
	}
}

// checkZones checks that the zones around address a list exactly the rules of family f whose
// destination contains a. A rule without a destination contains every address.
func checkZones(t *testing.T, set flowspec.RuleSet, zones []flowspec.Zone, a netip.Addr, f flowspec.Family) {
	t.Helper()
	var want, got []int
	for i, r := range set.All() {
		if p, ok := r.Match.Destination(); r.Match.Family == f && (!ok || p.Contains(a)) {
			want = append(want, i)
		}
	}
	at := slices.IndexFunc(zones, func(z flowspec.Zone) bool {
		return slices.ContainsFunc(z.Spans, func(s flowspec.AddressRange) bool { return s.First.Compare(a) <= 0 && a.Compare(s.Last) <= 0 })
	})
	for ; at >= 0; at = zones[at].Around {
		for i := zones[at].Begin; i < zones[at].End; i++ {
			got = append(got, i)
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("zones of %s list rules %d, want %d", a, got, want)
	}
}
