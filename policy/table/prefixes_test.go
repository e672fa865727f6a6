package table

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
)

// anyPrefix returns a random prefix from a few addresses, so that many prefixes are nested. Some
// have host bits, and some are invalid.
func anyPrefix(r *rand.Rand) netip.Prefix {
	octets := make([]byte, []int{4, 16}[r.IntN(2)])
	for _, i := range []int{0, len(octets) / 2, len(octets) - 1} {
		octets[i] = []byte{0, 1, 0x80, 0xff}[r.IntN(4)]
	}
	a, _ := netip.AddrFromSlice(octets)
	return netip.PrefixFrom(a, r.IntN(a.BitLen()+2))
}

// TestPrefixesTableBehavesLikeMap applies the same random changes to a Prefixes table and a map,
// and compares their queries. A change must not modify the previous version of the table.
func TestPrefixesTableBehavesLikeMap(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var table Prefixes[netip.Prefix]
	entries := map[netip.Prefix]bool{}
	for range 2000 {
		before, p := table, anyPrefix(r)
		had := entries[p.Masked()]
		if r.IntN(3) == 0 {
			table.Remove(p)
			delete(entries, p.Masked())
		} else if table.Set(p, p.Masked()); p.IsValid() {
			entries[p.Masked()] = true
		}
		table.Commit()
		_, was := before.Get(p)
		if _, is := table.Get(p); was != had || is != entries[p.Masked()] || table.Len() != len(entries) {
			t.Fatalf("%v: present in the old version = %v, want %v; present in the new version = %v, want %v; Len() = %d, want %d", p, was, had, is, entries[p.Masked()], table.Len(), len(entries))
		}

		// Supernets must yield the longest prefix first, and Subnets must yield sorted prefixes.
		q := anyPrefix(r)
		var around, inside []netip.Prefix
		for e := range entries {
			if e.Overlaps(q) && e.Bits() <= q.Bits() {
				around = append(around, e)
			}
			if e.Overlaps(q) && e.Bits() >= q.Bits() {
				inside = append(inside, e)
			}
		}
		slices.SortFunc(around, func(a, b netip.Prefix) int { return b.Bits() - a.Bits() })
		slices.SortFunc(inside, netip.Prefix.Compare)
		if got := slices.Collect(table.Supernets(q)); !slices.Equal(got, around) {
			t.Fatalf("Supernets(%v) = %v, want %v", q, got, around)
		}
		if got := slices.Collect(table.Subnets(q)); !slices.Equal(got, inside) {
			t.Fatalf("Subnets(%v) = %v, want %v", q, got, inside)
		}
	}
}
