package transit_test

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// spread returns a flood of 30 Gbit/s on n targets, which the function selects by number.
func spread(vector shape, n int, target func(int) netip.Prefix) []stream {
	var out []stream
	for i := range n {
		out = append(out, stream{vector, target((i*37 + 1) % customers), 30e9 / float64(n)})
	}
	return out
}

// sixFloods returns floods of 180 Gbit/s in total, with four vectors, on every kind of address.
func sixFloods(w *network) []stream {
	ntp, dns, cldap := reflection(123, 468, 468), reflection(53, 1200, 1460), reflection(389, 1300, 1460)
	links := spread(ntp, 20, w.link)
	for i := range links {
		links[i].shape = []shape{ntp, dns, cldap}[i%3]
	}
	return slices.Concat(links, spread(udpFlood, 60, w.official), spread(dns, 5, w.router),
		[]stream{{ntp, w.server(7), 30e9}, {cldap, w.server(90), 30e9}, {udpFlood, w.unassigned(), 30e9}})
}

// TestRequestedFiltersRelieveCircuitWithoutCollateral checks, for each vector and kind of target,
// that the analysis names the flood's owner, and that a few filters free the circuit without
// harming legitimate traffic.
func TestRequestedFiltersRelieveCircuitWithoutCollateral(t *testing.T) {
	ntp, dns := reflection(123, 468, 468), reflection(53, 1200, 1460)
	for _, tc := range []struct {
		name       string
		network    network
		floods     func(w *network) []stream
		owner      transit.OwnerKind
		vector     attack.Vector
		maxFilters int
	}{
		{"one server", network{}, func(w *network) []stream { return spread(ntp, 1, w.server) }, transit.OwnerCustomer, attack.VectorNTPAmplification, 1},
		{"carpet", network{}, func(w *network) []stream { return spread(udpFlood, 60, w.official) }, transit.OwnerCustomer, attack.VectorUDPFlood, 1},
		{"links with NAT", network{}, func(w *network) []stream { return spread(dns, 20, w.link) }, transit.OwnerLink, attack.VectorDNSAmplification, 1},
		{
			"links inside official prefixes",
			network{linksInside: true},
			func(w *network) []stream { return spread(udpFlood, 20, w.link) }, transit.OwnerLink, attack.VectorUDPFlood, 1,
		},
		{"backbone", network{}, func(w *network) []stream { return spread(udpFlood, 5, w.router) }, transit.OwnerBackbone, attack.VectorUDPFlood, 1},
		{"SYN flood", network{}, func(w *network) []stream { return spread(synFlood(443), 1, w.server) }, transit.OwnerCustomer, attack.VectorSYNFlood, 1},
		{"fragments", network{}, func(w *network) []stream { return spread(fragmentedDNS, 20, w.link) }, transit.OwnerLink, attack.VectorFragmentFlood, 2},
		{
			"unassigned IPv6 space",
			network{ipv6: true},
			func(w *network) []stream { return []stream{{ntp, w.unassigned(), 30e9}} }, transit.OwnerUnassigned, attack.VectorNTPAmplification, 1,
		},
		{
			"addresses outside the inventory",
			network{},
			func(*network) []stream { return []stream{{dns, netip.MustParsePrefix("100.64.4.0/22"), 30e9}} }, transit.OwnerUnknown, attack.VectorDNSAmplification, 1,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := tc.network.start(t)
			floods := tc.floods(w)
			a := w.analyze(floods...)
			if len(a.Floods) == 0 || a.Floods[0].Owner != tc.owner || a.Floods[0].Vector != tc.vector || a.Unexplained > 0.05*capacity {
				t.Errorf("Floods = %+v, Unexplained = %g; want %s on an owner of kind %s, and almost nothing unexplained", a.Floods, a.Unexplained, tc.vector, tc.owner)
			}
			w.checkFreed(a, tc.maxFilters, floods...)
			if request := a.RequestText(); strings.Contains(request, "school") || !strings.Contains(request, "Estimated cost: according") {
				t.Errorf("want a request with an estimated cost and without a customer's name, got:\n%s", request)
			}
		})
	}
}

// TestOneProviderRequestStopsSixSimultaneousFloods checks that one request removes simultaneous
// floods of 18 times the capacity, and that its filters stay inside the network's aggregate.
func TestOneProviderRequestStopsSixSimultaneousFloods(t *testing.T) {
	for name, w := range map[string]*network{"IPv4": {}, "IPv6": {ipv6: true}} {
		t.Run(name, func(t *testing.T) {
			floods := sixFloods(w.start(t))
			a := w.analyze(floods...)
			// At most ten filters must free the circuit and spare the legitimate traffic.
			w.checkFreed(a, 10, floods...)
			for _, f := range a.Filters {
				if !space.Covered([]netip.Prefix{f.Destination}, w.state.Aggregates()) {
					t.Errorf("the filter %v exceeds the aggregates %v", f.Rule(), w.state.Aggregates())
				}
			}
		})
	}
}

// TestMovingFloodGetsACoveringFilter checks that only the present victim of a moving flood is
// listed, and that after a few moves the filter also covers the victims that follow.
func TestMovingFloodGetsACoveringFilter(t *testing.T) {
	w := new(network).start(t)
	on := func(n int) stream { return stream{reflection(389, 1300, 1460), w.server(n), 30e9} }
	w.analyze(on(3))
	w.analyze(on(9))
	a := w.analyze(on(5))
	if len(a.Floods) != 1 || !a.Floods[0].Moving || !slices.Equal(a.Floods[0].Customers, []inventory.CustomerID{"school-5"}) {
		t.Errorf("Floods = %+v, want one moving flood on school-5", a.Floods)
	}
	// A single filter must free the circuit even from a flood on a customer not attacked so far.
	w.checkFreed(a, 1, on(199))
}

// TestSecondRequestKeepsEarlierFilters checks that a flood which the provider filters leaves the
// list of floods, but keeps its filter for an hour.
func TestSecondRequestKeepsEarlierFilters(t *testing.T) {
	w := new(network).start(t)
	first := spread(reflection(123, 468, 468), 5, w.router)
	w.apply(w.analyze(first...))
	both := slices.Concat(first, spread(udpFlood, 60, w.official))
	a := w.analyze(both...)
	if len(a.Floods) != 1 || a.Floods[0].Owner != transit.OwnerCustomer {
		t.Errorf("Floods = %+v, want only the carpet", a.Floods)
	}
	// The second request must free the circuit from both floods, with at most two filters.
	w.checkFreed(a, 2, both...)
	w.now = w.now.Add(time.Hour)
	if request := w.analyze().RequestText(); request != "" {
		t.Errorf("an hour after the floods, want no request, got:\n%s", request)
	}
}

// TestEveningPeakGetsNoFilter checks that legitimate traffic that fills the circuit is no flood,
// whether all services grow or only one.
func TestEveningPeakGetsNoFilter(t *testing.T) {
	w := new(network).start(t)
	// The factors give the additional downloads, QUIC, DNS and web requests, in the order of
	// w.usual.
	for name, growth := range map[string][4]float64{"all services": {2, 2, 2, 2}, "video": {0, 9, 0, 0}, "web servers": {0, 0, 0, 20}} {
		var peak []stream
		for i, s := range w.usual {
			peak = append(peak, stream{s.shape, s.target, s.rate * growth[i%4]})
		}
		if a := w.analyze(peak...); len(a.Floods)+len(a.Filters) > 0 || a.Unexplained < 0.4*capacity {
			t.Errorf("peak of %s: got %+v, want much unexplained traffic and neither floods nor filters", name, a)
		}
	}
}

// TestCoveringFilterSparesASmallCustomersService checks that a covering filter omits a customer
// whose learned baseline it would harm, although the service is too small for the circuit's
// samples.
func TestCoveringFilterSparesASmallCustomersService(t *testing.T) {
	w := new(network).start(t)
	tunnel := func(r *rand.Rand, to netip.Addr) flowspec.Packet { return packet(to, r.IntN(3), 17, 4500, 4500, 1028) }
	w.usual = append(w.usual, stream{tunnel, w.server(100), 1e6})
	floods := spread(udpFlood, 60, w.official)
	// At most eight filters must free the circuit and spare all usual streams, including the
	// tunnel.
	w.checkFreed(w.analyze(floods...), 8, floods...)
}

// TestFiltersSpareDeclaredServices checks that a declared port is excepted from the match, and that
// the addresses of a customer who declares the whole protocol are omitted.
func TestFiltersSpareDeclaredServices(t *testing.T) {
	// Customer 50 declares UDP port 5060, and customer 100 declares all of UDP.
	w := (&network{edit: func(n int, c *inventory.Customer) {
		c.Services = map[int][]attack.Service{50: {{Protocol: 17, Ports: []flowspec.Range{flowspec.One(5060)}}}, 100: {{Protocol: 17}}}[n]
	}}).start(t)
	floods := spread(reflection(389, 1300, 1460), 60, w.official)
	a := w.analyze(floods...)
	// Add packets that look like the flood but go to the declared services, so that checkFreed
	// requires the filters (at most eight) to spare them.
	for n, port := range map[int]int{50: 5060, 100: 2000} {
		declared := func(_ *rand.Rand, to netip.Addr) flowspec.Packet { return packet(to, 1, 17, 389, port, 1400) }
		w.usual = append(w.usual, stream{declared, w.server(n), 1e3})
	}
	w.checkFreed(a, 8, floods...)
}

// TestCoveringFilterSparesAnException checks that a covering filter omits the target of a planned
// transfer that is not in the baseline yet.
func TestCoveringFilterSparesAnException(t *testing.T) {
	w := new(network).start(t)
	udp := flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Proto(17)}}
	planned := &policy.PutException{Exception: record.Exception{
		Withdrawal: record.Withdrawal{Targets: []netip.Prefix{w.server(100)}, Matches: []flowspec.Match{udp}},
		Customer:   "school-100", Number: 1, Until: w.now.Add(time.Hour),
	}}
	var err error
	if w.state, err = w.state.Apply(policy.Entry{Index: 2, At: w.now}, []policy.Change{planned}); err != nil {
		t.Fatal(err)
	}
	floods := spread(udpFlood, 60, w.official)
	a := w.analyze(floods...)
	// The transfer looks like the flood, so that checkFreed requires the filters to spare it.
	w.usual = append(w.usual, stream{udpFlood, w.server(100), 1e3})
	w.checkFreed(a, 8, floods...)
}

// TestFloodResemblingOtherCustomersTrafficIsDiscardedAtTarget checks that a flood is discarded at
// its target if only other customers receive such traffic.
func TestFloodResemblingOtherCustomersTrafficIsDiscardedAtTarget(t *testing.T) {
	w := new(network).start(t)
	// Customers 0 to 49 normally receive traffic like the flood. The victim, 150, does not.
	for n := range 50 {
		w.usual = append(w.usual, stream{udpFlood, w.server(n), 5e6})
	}
	w.baseline = w.sample(w.usual, nil, 600, windowSamples)
	flood := stream{udpFlood, w.server(150), 30e9}
	a := w.analyze(flood)
	w.checkFreed(a, 1, flood)
	if len(a.Filters) != 1 || a.Filters[0].Limit != 0 || a.Filters[0].Destination != flood.target {
		t.Errorf("Filters = %+v, want a discard toward %s", a.Filters, flood.target)
	}
}

// TestInseparableFloodGetsARateLimit checks that a flood which imitates its victim's service is
// limited at that victim, with a cost, and is not discarded.
func TestInseparableFloodGetsARateLimit(t *testing.T) {
	w := new(network).start(t)
	flood := stream{spoofedCopy(quic), w.link(3), 30e9}
	a := w.analyze(flood)
	w.checkFreed(a, 2, flood)
	for _, f := range a.Filters {
		if f.Limit == 0 || f.Destination != flood.target {
			t.Errorf("got the filter %v, want only rate limits toward %s", f.Rule(), flood.target)
		}
	}
	if !strings.Contains(a.RequestText(), "the filters drop about") {
		t.Errorf("want a request that states a cost, got:\n%s", a.RequestText())
	}
}

// TestRequestTextMentionsUnfilterableFloodOnBGP checks that a flood which no filter may match is
// listed, and that the request says so.
func TestRequestTextMentionsUnfilterableFloodOnBGP(t *testing.T) {
	w := new(network).start(t)
	// The flood goes to the BGP port of a backbone router.
	a := w.analyze(stream{synFlood(179), w.router(1), 30e9})
	w.apply(a)
	w.checkSpared()
	if len(a.Floods) == 0 || a.Floods[0].Unfiltered < capacity/2 || !strings.Contains(a.RequestText(), "We have no filter to suggest") {
		t.Errorf("Floods = %+v, want an unfiltered flood and a request that says so:\n%s", a.Floods, a.RequestText())
	}
}

// TestAmplificationIsFoundWithoutABaseline checks that amplification gets a filter even if the
// usual traffic is unknown, and that the request then claims no cost.
func TestAmplificationIsFoundWithoutABaseline(t *testing.T) {
	w := new(network).start(t)
	w.baseline = signature.Window{}
	floods := spread(reflection(123, 468, 468), 20, w.link)
	a := w.analyze(floods...)
	w.checkFreed(a, 1, floods...)
	if !strings.Contains(a.RequestText(), "Estimated cost: unknown") {
		t.Errorf("want a request with an unknown cost, got:\n%s", a.RequestText())
	}
}

// TestCoveringFilterOmitsUncheckedCustomers checks that a customer without an available baseline is
// covered only if it is attacked, that the request says so, and that a later analysis checks it.
func TestCoveringFilterOmitsUncheckedCustomers(t *testing.T) {
	// The 60 targets that spread selects include customer 38, but not customer 100.
	const victim, bystander = 38, 100
	for customer, wantCovered := range map[int]bool{victim: true, bystander: false} {
		w := new(network).start(t)
		w.unlearned = w.official(customer)
		floods := spread(udpFlood, 60, w.official)
		covers := func(f transit.Filter) bool { return f.Destination.Overlaps(w.official(customer)) }
		a := w.analyze(floods...)
		if slices.ContainsFunc(a.Filters, covers) != wantCovered || !strings.Contains(a.RequestText(), "could not check the usual traffic of 1 network") {
			t.Errorf("customer %d: want covered = %v and a remark, got:\n%s", customer, wantCovered, a.RequestText())
		}
		w.unlearned = netip.Prefix{}
		if a = w.analyze(floods...); len(a.Filters) != 1 || a.Unchecked != 0 {
			t.Errorf("customer %d, with its baseline: want one filter and no remark, got:\n%s", customer, a.RequestText())
		}
	}
}

// TestRequestEitherAddsToOrReplacesEarlierFilters checks that the text asks to keep earlier filters,
// and that a configuration says only that it replaces them.
func TestRequestEitherAddsToOrReplacesEarlierFilters(t *testing.T) {
	const adds, replaces = "These filters add to", "It replaces the filter"
	w := (&network{}).start(t)
	a := w.analyze(stream{reflection(123, 468, 468), w.server(0), 30e9})
	configuration, err := a.Configuration(acl.Junos)
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct{ request, want, unwanted string }{
		{a.RequestText(), adds, replaces},
		{configuration, replaces, adds},
	} {
		if !strings.Contains(row.request, row.want) || strings.Contains(row.request, row.unwanted) {
			t.Errorf("want a request with %q and without %q, got:\n%s", row.want, row.unwanted, row.request)
		}
	}
}
