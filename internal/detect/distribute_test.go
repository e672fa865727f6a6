package detect

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/internal/detect/shard"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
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

// sendToHost sends the stream to host from random addresses among the first 64 of the prefix.
func (w *simulation) sendToHost(sources netip.Prefix, stream sim.Stream) {
	export := w.export
	w.export = func(f *decode.Flow) {
		address := sources.Addr().As4()
		address[3] = byte(w.random.IntN(64))
		f.Source = netip.AddrFrom4(address)
	}
	w.send(host, stream)
	w.export = export
}

// TestReflectionIsDiscardedDespiteForgedRequests checks that NTP reflection that fits the line is
// discarded although requests with the victim's address reach another customer, or the victim's own
// prefix.
func TestReflectionIsDiscardedDespiteForgedRequests(t *testing.T) {
	requests := sim.Stream{PPS: 20e3, Protocol: 17, To: sim.Values{{123}}, Size: sim.Values{{36}}}
	responses := sim.Stream{PPS: 60e3, Protocol: 17, From: sim.Values{{123}}, Size: sim.Values{{468}}}
	for _, reflectors := range []netip.Prefix{prefix("10.2.0.0/26"), prefix("10.1.7.0/26")} {
		w := newSimulation(t, "{}")
		withHoster(w)
		w.play(100, host)
		discarded := false
		for range 15 {
			w.sendFromHost(reflectors, requests)
			for _, r := range w.play(1, host, responses) {
				discarded = discarded || (r.Customer == "office" && r.Result.Confidence == signature.ConfidenceUnwanted)
			}
		}
		if !discarded {
			t.Errorf("with requests to %s: the responses get no discard as unwanted traffic, want one", reflectors)
		}
	}
}

// TestSolicitedResponsesFromAnotherCustomerGetNoRule checks that the SYN-ACKs from another
// customer's servers get no rule if the host has sent the SYNs, also if another shard has that
// customer.
func TestSolicitedResponsesFromAnotherCustomerGetNoRule(t *testing.T) {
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
			// Traffic to the Internet shows the detector that the outbound direction is sampled.
			// The SYN-ACKs begin after 100 s of learning.
			w.sendFromHost(prefix("198.51.100.0/24"), visitors())
			if second >= 100 {
				w.sendToHost(servers, synACKs)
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

// TestTrafficBetweenCustomersDoesNotProveOutboundSampling checks that samples of traffic to another
// customer are not taken as proof that the traffic to the Internet is sampled too.
func TestTrafficBetweenCustomersDoesNotProveOutboundSampling(t *testing.T) {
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
