package detect

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/internal/detect/shard"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// withHoster adds a customer to the simulation that belongs to another shard than the office if
// there are two shards. It returns the prefix of that customer's servers.
func withHoster(w *simulation) netip.Prefix {
	id := "hoster"
	for shard.Of(id, "", 2) == shard.Of("office", "", 2) {
		id += "x"
	}
	w.SetCustomers([]Customer{customers[0], {ID: id, Prefixes: []netip.Prefix{prefix("10.2.0.0/24")}, Capacity: 10e9}})
	return prefix("10.2.0.0/26")
}

// sendFromHost sends the stream from host to the destinations.
func (w *simulation) sendFromHost(destinations netip.Prefix, stream sim.Stream) {
	export := w.export
	w.export = func(f *decode.Flow) { f.Source = host.Addr() }
	w.send(destinations, stream)
	w.export = export
}

// TestResponsesFromAnotherCustomerAreRequested checks that the SYN-ACKs from another customer's
// servers get no rule if the host has sent the SYNs, also if another shard has that customer.
func TestResponsesFromAnotherCustomerAreRequested(t *testing.T) {
	syns := sim.Stream{PPS: 60e3, Protocol: 6, To: sim.Values{{8080}}, Size: sim.Values{{60}}, Flags: sim.Values{{2}}}
	synACKs := sim.Stream{PPS: 60e3, Protocol: 6, From: sim.Values{{8080}}, Size: sim.Values{{60}}, Flags: sim.Values{{18}}}
	for name, tt := range map[string]struct {
		shard     shard.Shard
		requested bool
	}{
		"one collector": {requested: true},
		"two shards":    {shard: shard.Of("office", "", 2), requested: true},
		"no requests":   {},
	} {
		w := newSimulation(t, "{}")
		w.shard = tt.shard
		servers := withHoster(w)
		hasRule := false
		for second := range 130 {
			w.sendFromHost(prefix("198.51.100.0/24"), visitors())
			if second >= 100 {
				w.send(host, synACKs)
			}
			if second >= 100 && tt.requested {
				w.sendFromHost(servers, syns)
			}
			for _, r := range w.play(1, host) {
				hasRule = hasRule || (r.Customer == "office" && len(r.Result.Signatures) > 0)
			}
		}
		if hasRule == tt.requested {
			t.Errorf("%s: the SYN-ACKs get a rule: %t, want %t", name, hasRule, !tt.requested)
		}
	}
}

// TestTrafficBetweenCustomersDoesNotShowBothDirections checks that samples of traffic to another
// customer are not taken as proof that the traffic to the Internet is sampled too.
func TestTrafficBetweenCustomersDoesNotShowBothDirections(t *testing.T) {
	w := newSimulation(t, "{}")
	servers := withHoster(w)
	for range 60 {
		w.sendFromHost(servers, visitors())
		w.play(1, host)
	}
	if office, _ := w.allocations.Lookup(host.Addr()); office.seesBothDirections() {
		t.Error("seesBothDirections() = true with samples only of traffic to customers, want false")
	}
}
