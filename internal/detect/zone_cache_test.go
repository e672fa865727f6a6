package detect

import (
	"math/rand/v2"
	"net/netip"
	"testing"
)

// TestZoneCacheAgreesWithAllocations routes samples with a warm cache, also after the inventory has
// changed, and compares their owners with those in the table of allocations.
func TestZoneCacheAgreesWithAllocations(t *testing.T) {
	w := newSimulation(t, "{}")
	random := rand.New(rand.NewPCG(1, 2))
	outer := Customer{ID: "outer", Prefixes: []netip.Prefix{prefix("10.1.0.0/22"), prefix("10.33.0.0/24")}}
	for _, inner := range []string{"10.1.1.252/31", "10.1.1.0/25", "10.1.2.0/24", "10.1.3.64/28"} {
		w.SetCustomers([]Customer{outer, {ID: "inner", Prefixes: []netip.Prefix{prefix(inner)}}})
		hits := 0
		for range 5000 {
			// The networks 10.1.0.0/24 and 10.33.0.0/24 share a slot.
			to := netip.AddrFrom4([4]byte{10, byte(1 + 32*random.IntN(2)), byte(random.IntN(5)), byte(random.IntN(256))})
			s := sample{Dst: to.As16()}
			if w.zoneCache.find(&s.Dst) != nil {
				hits++
			}
			got := w.routeOf(&s)
			want, _ := w.allocations.Lookup(to)
			if got.owner != want || (got.zone != nil && got.zone != w.zonesByPrefix[want.zonePrefix(to)]) {
				t.Fatalf("with %s inside: routeOf(%s) = %+v, want a zone of %+v", inner, to, got, want)
			}
			if want != nil {
				w.addInboundSample(got, &s)
			}
		}
		if hits == 0 {
			t.Errorf("with %s inside: the cache answered no lookup", inner)
		}
		for _, z := range w.zones {
			z.fresh = nil
		}
	}
}
