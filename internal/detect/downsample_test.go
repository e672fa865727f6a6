package detect

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestCanDownsampleOnlySingleCustomerWithNormalTraffic checks that CanDownsample is true only for a
// network of a single customer that has been learned and has no anomaly.
func TestCanDownsampleOnlySingleCustomerWithNormalTraffic(t *testing.T) {
	w := newSimulation(t, "{}")
	// The tenant's prefix lies within 10.1.3.0/24, which it shares with the office.
	w.SetCustomers([]Customer{customers[0], {ID: "tenant", Prefixes: []netip.Prefix{prefix("10.1.3.8/29")}}})
	check := func(when, network string, want bool) {
		t.Helper()
		if got := w.CanDownsample(prefix(network)); got != want {
			t.Errorf("%s: CanDownsample(%s) = %t, want %t", when, network, got, want)
		}
	}
	w.play(5, host)
	check("while learning", "10.1.2.0/24", false)
	w.play(120, host)
	check("after learning", "10.1.2.0/24", true)
	check("with two customers", "10.1.3.0/24", false)
	check("without a customer", "198.51.100.0/24", false)
	w.play(1, host, sim.ReflectionFlood())
	check("beside an attack", "10.1.4.0/24", false)
}
