package sampler_test

import (
	"context"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/incident/transit/sampler"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// A stream is UDP traffic with packets of 1,000 bytes that enters through one interface.
type stream struct {
	from, to   string // The last two octets of the source are random.
	sourcePort uint16 // 0 means random
	gigabits   float64
	input      uint32
	// The stream runs between these times, counted from the start of the test.
	begins, ends time.Duration
}

// network is a cluster with two transit circuits of 10 Gbit/s, and its flow store.
type network struct {
	flow.Store
	state   *policy.State
	start   time.Time
	streams []stream
	// router is the exporter of the streams.
	router netip.Addr
	// packets is the number of sampled packets in each record, if it is more than one.
	packets uint64
}

func edge() netip.Addr { return netip.MustParseAddr("192.0.2.11") }

// newNetwork returns a network whose upstream transit-a names the given interface. newNetwork
// returns a network whose upstream transit-a names the given interface. The flow store knows the
// circuit's interface as index 1 and as "xe-0/0/0". The own address space is 198.18.0.0/16 and
// 10.1.0.0/16. Tests write a stream as {source, destination, source port, Gbit/s, input interface,
// start, end}, and use source port 389 (CLDAP) for amplification.
func newNetwork(t *testing.T, iface string, streams ...stream) *network {
	t.Helper()
	var changes []policy.Change
	for _, d := range []inventory.Document{
		&inventory.Customer{ID: "uni", Official: []netip.Prefix{netip.MustParsePrefix("198.18.0.0/16")}},
		&inventory.Network{Name: "own", Aggregates: []netip.Prefix{netip.MustParsePrefix("198.18.0.0/16"), netip.MustParsePrefix("10.1.0.0/16")}},
		&inventory.Router{Name: "edge1", Address: edge(), ASN: 65001, Group: "edge", Profile: "bird", MaxPrefix: 100},
		&inventory.Upstream{Name: "transit-a", Capacity: 10e9 / 8, Routers: []inventory.UpstreamRouter{{Router: "edge1", Interface: iface}}},
		&inventory.Upstream{Name: "transit-b", Capacity: 10e9 / 8},
	} {
		changes = append(changes, &policy.PutDocument{Document: d})
	}
	state, err := policy.NewState().Apply(policy.Entry{Index: 1, At: time.Now()}, changes)
	if err != nil {
		t.Fatal(err)
	}
	return &network{state: state, start: time.Now(), streams: streams, router: edge()}
}

// usualTraffic returns a stream of QUIC over transit-a that has run for a day.
func usualTraffic(gigabits float64) stream {
	return stream{"100.64.0.0", "198.18.0.20", 443, gigabits, 1, -24 * time.Hour, time.Hour}
}

func (n *network) State() *policy.State { return n.state }

func (n *network) Loads() []record.LinkLoad {
	return []record.LinkLoad{{Upstream: "transit-a", Rate: 10e9 / 8, At: time.Now()}}
}

func (*network) Coverage(context.Context, []netip.Prefix) (flow.Coverage, error) {
	return flow.Coverage{}, nil
}

// Sample returns about 300 records for each Gbit/s, spread evenly over the period.
func (n *network) Sample(_ context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	random := rand.New(rand.NewPCG(1, 1))
	out := &flow.Samples{From: q.From, To: q.To, Interfaces: []flow.Interface{{Exporter: n.router, Index: 1, Name: "xe-0/0/0"}, {Exporter: n.router, Index: 2}}}
	period := q.To.Sub(q.From)
	for _, s := range n.streams {
		count := int(300 * s.gigabits)
		for i := range count {
			at := q.From.Add(period / time.Duration(count) * time.Duration(i))
			if since := at.Sub(n.start); since < s.begins || since >= s.ends {
				continue
			}
			source := netip.MustParseAddr(s.from).As4()
			source[2], source[3] = byte(random.Uint32()), byte(random.Uint32())
			r := flow.Record{
				Time: at, Source: netip.AddrFrom4(source), Destination: netip.MustParseAddr(s.to), Protocol: 17, FragmentKnown: true,
				SourcePort: s.sourcePort, DestinationPort: uint16(1024 + random.IntN(64000)), Packets: 1, Bytes: 1000, Rate: 1000,
				Weight: s.gigabits * 1e9 * period.Seconds() / (8 * 1038 * 1000 * float64(count)), Exporter: n.router, Input: s.input,
			}
			if r.SourcePort == 0 {
				r.SourcePort = uint16(1024 + random.IntN(64000))
			}
			if n.packets > 1 {
				r.Packets = n.packets
				r.Bytes *= n.packets
				r.Weight /= float64(n.packets)
			}
			out.Records = append(out.Records, r)
		}
	}
	if len(out.Records) == 0 {
		return nil, flow.ErrNoFlows
	}
	return out, nil
}

func (n *network) newSampler(store flow.Store) *sampler.Sampler {
	return sampler.New(sampler.Deps{Cluster: n, Store: store, Now: time.Now, Logger: slog.New(slog.DiscardHandler)})
}

// analyze returns the analysis of transit-a by a new sampler.
func (n *network) analyze(t *testing.T) *transit.Analysis {
	t.Helper()
	u, _ := n.state.Upstream("transit-a")
	return n.newSampler(n).Analyze(t.Context(), u)
}

func targetsOf(a *transit.Analysis) (targets []string) {
	for _, f := range a.Floods {
		for _, target := range f.Targets {
			targets = append(targets, target.Addr().String())
		}
	}
	slices.Sort(targets)
	return targets
}

// TestSamplesAreAttributedByInterface checks that an analysis covers only the circuit's interface
// if the store knows it. Otherwise it covers all inbound traffic and says so. It always includes
// destinations outside the inventory, but no outbound traffic.
func TestSamplesAreAttributedByInterface(t *testing.T) {
	// The first flood enters on the circuit and goes to an address outside the inventory. The
	// second enters on another interface. The last two come from own addresses, so they are
	// outbound.
	own, all := []string{"198.19.128.1"}, []string{"198.18.0.2", "198.19.128.1"}
	for iface, want := range map[string][]string{"xe-0/0/0": own, "1": own, "xe-9/9/9": all, "": all} {
		a := newNetwork(t, iface, usualTraffic(2),
			stream{"100.65.0.0", "198.19.128.1", 389, 8, 1, -time.Minute, time.Hour},
			stream{"100.65.0.0", "198.18.0.2", 389, 4, 2, -time.Minute, time.Hour},
			stream{"10.1.0.0", "203.0.113.2", 389, 4, 3, -time.Minute, time.Hour},
			stream{"198.18.0.0", "203.0.113.1", 389, 4, 3, -time.Minute, time.Hour}).analyze(t)
		noted := strings.Contains(strings.Join(a.Notes, ";"), "all inbound traffic")
		if got := targetsOf(a); !slices.Equal(got, want) || noted != (len(want) == 2) {
			t.Errorf("interface %q: targets %v, notes %q; want targets %v, and a note only for all inbound traffic", iface, got, a.Notes, want)
		}
	}
}

// TestBaselineExcludesAttackAlreadyInProgress checks that a node which starts analysing in the
// middle of an attack does not take the flood for usual traffic, even if the total rate has not
// doubled.
func TestBaselineExcludesAttackAlreadyInProgress(t *testing.T) {
	// A UDP flood of 4 Gbit/s has run for 15 minutes on top of the usual 6 Gbit/s.
	a := newNetwork(t, "1", usualTraffic(6), stream{"100.65.0.0", "198.18.0.2", 0, 4, 1, -15 * time.Minute, time.Hour}).analyze(t)
	if a.Usual > 6.5e9 || len(a.Filters) == 0 {
		t.Errorf("Usual = %g, Filters = %v; want 6e9 and a filter", a.Usual, a.Filters)
	}
}

// TestAnalysisWithoutSamplesGivesReason checks that the analysis gives a reason if there is no
// flow store, no recent sample, or no analysis yet.
func TestAnalysisWithoutSamplesGivesReason(t *testing.T) {
	n := newNetwork(t, "1")
	u, _ := n.state.Upstream("transit-a")
	for want, a := range map[string]*transit.Analysis{
		"no flow store":     n.newSampler(nil).Analyze(t.Context(), u),
		"no recent samples": n.analyze(t),
		"not been analysed": n.newSampler(n).Latest(u.Name),
	} {
		if !strings.Contains(a.Unknown, want) {
			t.Errorf("Unknown = %q, want it to contain %q", a.Unknown, want)
		}
	}
}

// TestStoppedFloodIsUnlistedButKeepsItsFilter checks that Run analyses only the full circuit, and
// that a stopped flood leaves its list of floods but keeps its filter.
func TestStoppedFloodIsUnlistedButKeepsItsFilter(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		// The flood stops after four seconds. The fake cluster reports only transit-a as full.
		n := newNetwork(t, "1", usualTraffic(2), stream{"100.65.0.0", "198.18.0.2", 389, 8, 1, -time.Minute, 4 * time.Second})
		s := n.newSampler(n)
		go func() { _ = s.Run(t.Context()) }() // Run always returns nil.
		time.Sleep(4 * time.Second)
		if a, other := s.Latest("transit-a"), s.Latest("transit-b"); len(a.Floods) != 1 || other.Unknown == "" {
			t.Fatalf("during the flood: got %+v and %+v, want one flood on transit-a and no analysis of transit-b", a, other)
		}
		time.Sleep(15 * time.Second)
		if a := s.Latest("transit-a"); a.Unknown != "" || len(a.Floods) != 0 || len(a.Filters) != 1 {
			t.Errorf("15 seconds after the flood: got %+v, want no flood and one filter", a)
		}
	})
}

// unreachable is a collector on a machine that is down.
type unreachable struct{ flow.Store }

func (unreachable) Sample(ctx context.Context, _ flow.SampleQuery) (*flow.Samples, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// TestSamplesOfAllCollectorsCountOnce checks that an analysis includes the routers that export to
// other collectors, counts traffic once if several collectors or routers report it, and survives the
// failure of a collector.
func TestSamplesOfAllCollectorsCountOnce(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		// The first collector sees 6 Gbit/s, including one flood. The collector inSeries sees the
		// same traffic at another router, and second sees another flood of 3 Gbit/s.
		n := newNetwork(t, "", usualTraffic(2), stream{"100.65.0.0", "198.18.0.2", 389, 4, 1, -time.Minute, time.Hour})
		n.packets = 2
		inSeries := *n
		inSeries.router = netip.MustParseAddr("192.0.2.12")
		second := newNetwork(t, "", stream{"100.66.0.0", "198.19.128.1", 389, 3, 1, -time.Minute, time.Hour})
		second.router = inSeries.router
		u, _ := n.state.Upstream("transit-a")
		for _, row := range []struct {
			name             string
			other            flow.Store
			gigabits         float64
			floods           int
			mentionsAFailure bool
		}{
			{"another router", second, 9, 2, false},
			{"the same router", n, 6, 1, false},
			{"a router in series", &inSeries, 6, 1, false},
			{"a failed collector", unreachable{}, 6, 1, true},
		} {
			deps := sampler.Deps{Cluster: n, Store: n, Collectors: []flow.Store{n, row.other}, Now: time.Now, Logger: slog.New(slog.DiscardHandler)}
			a := sampler.New(deps).Analyze(t.Context(), u)
			mentioned := strings.Contains(strings.Join(a.Notes, ";"), "a collector did not answer")
			if math.Round(a.Received/1e9) != row.gigabits || len(a.Floods) != row.floods || mentioned != row.mentionsAFailure {
				t.Errorf("%s: analysis = %+v, want %g Gbit/s, %d floods, and a note on a failure = %v", row.name, a, row.gigabits, row.floods, row.mentionsAFailure)
			}
		}
	})
}

// TestStoredFlowsReplaceALearnedBaseline checks that a customer counts as checked if the store has
// no detector, but has flows from before the attack.
func TestStoredFlowsReplaceALearnedBaseline(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		a := newNetwork(t, "1", usualTraffic(2), stream{"100.65.0.0", "198.18.0.2", 389, 8, 1, -time.Minute, time.Hour}).analyze(t)
		if len(a.Filters) != 1 || a.Unchecked != 0 {
			t.Errorf("analysis = %+v, want one filter and no unchecked customer", a)
		}
	})
}

// withoutCustomers is a collector that returns no records when it is asked about a single customer.
type withoutCustomers struct{ *network }

func (c withoutCustomers) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	if q.Targets[0].Bits() > 0 {
		return &flow.Samples{From: q.From, To: q.To}, nil
	}
	return c.network.Sample(ctx, q)
}

// TestMissingCollectorDoesNotMakeACustomerIdle checks that an empty baseline counts as checked only
// if all collectors have answered, or if those that have answered know the circuit's interfaces.
func TestMissingCollectorDoesNotMakeACustomerIdle(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		for _, row := range []struct {
			iface     string
			failed    bool
			unchecked int
		}{{"", false, 0}, {"", true, 1}, {"1", true, 0}} {
			n := newNetwork(t, row.iface, usualTraffic(2), stream{"100.65.0.0", "198.18.0.2", 389, 8, 1, -time.Minute, time.Hour})
			store := withoutCustomers{n}
			deps := sampler.Deps{Cluster: n, Store: store, Collectors: []flow.Store{store, store}, Now: time.Now, Logger: slog.New(slog.DiscardHandler)}
			if row.failed {
				deps.Collectors[1] = unreachable{}
			}
			u, _ := n.state.Upstream("transit-a")
			if a := sampler.New(deps).Analyze(t.Context(), u); a.Unchecked != row.unchecked || len(a.Filters) != 1 {
				t.Errorf("%+v: got %+v, want one filter and %d unchecked customers", row, a, row.unchecked)
			}
		}
	})
}

// TestPulseCountsAsOverloadOnlyWithLoss checks that a pulse of three seconds is found although the
// mean load is low, but only if it is a flood and displaces usual traffic.
func TestPulseCountsAsOverloadOnlyWithLoss(t *testing.T) {
	const begins, ends = -6 * time.Second, -3 * time.Second
	// The usual traffic is 4 Gbit/s before and after the pulse. It counts as lost if it falls
	// during the pulse.
	for name, row := range map[string]struct {
		during []stream
		want   time.Duration
	}{
		"a flood with loss":    {[]stream{usualTraffic(1), {"100.65.0.0", "198.18.0.2", 389, 9, 1, 0, 0}}, 3 * time.Second},
		"a flood without loss": {[]stream{usualTraffic(4), {"100.65.0.0", "198.18.0.2", 389, 5.5, 1, 0, 0}}, 0},
		"a legitimate burst":   {[]stream{usualTraffic(10)}, 0},
	} {
		faketime.Test(t, func(t *testing.T) {
			before, after := usualTraffic(4), usualTraffic(4)
			before.ends = begins
			after.begins = ends
			for i := range row.during {
				row.during[i].begins = begins
				row.during[i].ends = ends
			}
			var got time.Duration
			if starts := newNetwork(t, "1", append(row.during, before, after)...).analyze(t).Overloaded; len(starts) > 0 {
				got = starts[len(starts)-1].Sub(starts[0]) + time.Second
			}
			if got != row.want {
				t.Errorf("%s: overloaded for %s, want %s", name, got, row.want)
			}
		})
	}
}

// delayed is a collector that fails while the field down is true, and that takes the given time to
// read the half hour in which a baseline is sought.
type delayed struct {
	*network
	down  bool
	delay time.Duration
}

func (c *delayed) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	if c.down {
		return unreachable{}.Sample(ctx, q)
	}
	if q.To.Sub(q.From) > 20*time.Minute {
		if err := sleep.For(ctx, c.delay); err != nil {
			return nil, err
		}
	}
	return c.network.Sample(ctx, q)
}

// TestBaselineIncludesEveryCollector checks the usual rate if the second of two collectors is slow,
// or is down when the attack begins. If it has no samples from before the attack, the rate is unknown.
func TestBaselineIncludesEveryCollector(t *testing.T) {
	// The first collector sees 2 Gbit/s of usual traffic, and the second sees 1 Gbit/s from
	// recordsSince on. The expected rate is their sum, or 0 for unknown.
	for name, row := range map[string]struct {
		second       delayed
		recordsSince time.Duration
		gigabits     float64
	}{
		"slow":                    {delayed{delay: 3 * time.Second}, -time.Hour, 3},
		"down":                    {delayed{down: true}, -time.Hour, 3},
		"down and without a past": {delayed{down: true}, time.Minute, 0},
	} {
		faketime.Test(t, func(t *testing.T) {
			n := newNetwork(t, "", usualTraffic(2), stream{"100.65.0.0", "198.18.0.2", 389, 7, 1, -time.Minute, time.Hour})
			row.second.network = newNetwork(t, "", stream{"100.66.0.0", "198.18.1.20", 443, 1, 1, row.recordsSince, time.Hour})
			row.second.router = netip.MustParseAddr("192.0.2.12")
			s := sampler.New(sampler.Deps{Cluster: n, Store: n, Collectors: []flow.Store{n, &row.second}, Now: time.Now, Logger: slog.New(slog.DiscardHandler)})
			u, _ := n.state.Upstream("transit-a")
			a := s.Analyze(t.Context(), u)
			if row.second.down {
				row.second.down = false
				time.Sleep(2 * time.Minute)
				a = s.Analyze(t.Context(), u)
			}
			if math.Round(a.Usual/1e9) != row.gigabits || !slices.Equal(targetsOf(a), []string{"198.18.0.2"}) || !a.Timely {
				t.Errorf("%s: analysis = %+v, want a usual rate of %g Gbit/s, one target, and timely samples", name, a, row.gigabits)
			}
		})
	}
}

// unmeasured is a cluster that knows no load.
type unmeasured struct{ *network }

func (unmeasured) Loads() []record.LinkLoad { return nil }

// TestSuspectedCircuitIsCheckedForPulses checks that a pulse is found although no load shows a full
// circuit, and that this check neither serves as a request nor adds to later ones.
func TestSuspectedCircuitIsCheckedForPulses(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		// For three seconds, a flood of 9 Gbit/s displaces three quarters of the usual traffic.
		const begins, ends = -6 * time.Second, -3 * time.Second
		before, during, after := usualTraffic(4), usualTraffic(1), usualTraffic(4)
		before.ends = begins
		during.begins = begins
		during.ends = ends
		after.begins = ends
		n := newNetwork(t, "1", before, during, after, stream{"100.65.0.0", "198.18.0.2", 389, 9, 1, begins, ends})
		s := sampler.New(sampler.Deps{Cluster: unmeasured{n}, Store: n, Now: time.Now, Logger: slog.New(slog.DiscardHandler)})
		go func() { _ = s.Run(t.Context()) }() // Run always returns nil.
		s.Suspect("transit-a")
		time.Sleep(5500 * time.Millisecond)
		if a := s.Latest("transit-a"); len(a.Overloaded) == 0 || len(a.Filters) != 0 {
			t.Errorf("Latest() = %+v, want overloaded seconds and no filter", a)
		}
		u, _ := n.state.Upstream("transit-a")
		if a := s.Analyze(t.Context(), u); a.Preliminary || a.Since.Before(n.start.Add(5*time.Second)) {
			t.Errorf("Analyze() = %+v, want a complete analysis without earlier floods", a)
		}
	})
}

// stoppedExport is a flow store that is not live, and whose export stopped two minutes before the
// start of the test.
type stoppedExport struct {
	flow.Store
	network *network
}

func (s stoppedExport) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	if end := s.network.start.Add(-2 * time.Minute); q.To.After(end) {
		q.To = end
	}
	out, err := s.network.Sample(ctx, q)
	if err == nil {
		out.Overdue = q.WithGaps
	}
	return out, err
}

// TestAnalysisIsUnknownAfterExportStops checks that the last flows of a stopped export are not
// analysed as the current traffic.
func TestAnalysisIsUnknownAfterExportStops(t *testing.T) {
	n := newNetwork(t, "1", usualTraffic(2))
	u, _ := n.state.Upstream("transit-a")
	const want = "no recent samples"
	if a := n.newSampler(stoppedExport{network: n}).Analyze(t.Context(), u); !strings.Contains(a.Unknown, want) {
		t.Errorf("Unknown = %q with flows that are two minutes old, want it to contain %q", a.Unknown, want)
	}
}
