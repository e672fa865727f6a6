package policy

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/policy/record"
)

// TestBulkApplyKeepsOldDestinationIndex checks that an Apply with thousands of changes does not
// modify the destination index of the previous State.
func TestBulkApplyKeepsOldDestinationIndex(t *testing.T) {
	t.Parallel()
	put := func(from, to int) (cs []Change) {
		for i := from; i < to; i++ {
			p := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), 32)
			cs = append(cs, &PutMitigation{&record.Mitigation{ID: record.MitigationID(i + 1), Customer: "c", Phase: record.Active, Cut: record.Cut{Pieces: []netip.Prefix{p}}}})
		}
		return cs
	}
	all := []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	const n, more = 5000, 3000
	a := apply(t, NewState(), 1, put(0, n)...)
	b := apply(t, a, 2, put(n, n+more)...)
	var ends []Change
	for i := range n {
		ends = append(ends, &EndMitigation{ID: record.MitigationID(i + 1), Cause: record.EndWithdrawn})
	}
	c := apply(t, b, 3, ends...)
	assertEqual(t, "mitigations found in the first State", len(a.byDestination.mitigationIDsFor(all, true)), n)
	assertEqual(t, "mitigations found after adding more", len(b.byDestination.mitigationIDsFor(all, true)), n+more)
	assertEqual(t, "mitigations found after ending the first ones", len(c.byDestination.mitigationIDsFor(all, true)), more)
}
