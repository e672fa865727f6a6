package impact_test

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/flowstest"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// transfer returns a stream of 1.2 Gbit/s from the given number of sources. If sources is 0, each
// packet has a new source.
func transfer(sources uint64) sim.Stream {
	return sim.Stream{PPS: 100e3, Protocol: 17, From: sim.Values{{10000, 30000}}, To: sim.Values{{33001}}, Size: sim.Values{{1500}}, Sources: sources}
}

// TestDescribeLoadNamesLargestTraffic starts a transfer of 1.2 Gbit/s. DescribeLoad must report the
// added load, list the transfer's host, service and source AS first, and show its start in the
// chart.
func TestDescribeLoadNamesLargestTraffic(t *testing.T) {
	s := attackedStore(-300, transfer(1))
	// The flows of the first 10 s are removed, which leaves a gap at the start of the chart.
	s.export = func(samples *flow.Samples) error {
		samples.Records = slices.DeleteFunc(samples.Records, func(r flow.Record) bool { return r.Time.Before(at(-290)) })
		for i := range samples.Records {
			samples.Records[i].SourceAS = 64500
		}
		return nil
	}
	got, err := impact.DescribeLoad(t.Context(), s, host, time.Hour, at(60))
	if err != nil {
		t.Fatal(err)
	}
	if added := got.GetBitsPerSecond() - got.GetUsualBitsPerSecond(); added < 1.1e9 || added > 1.35e9 {
		t.Errorf("the load is %g bit/s above the baseline, want about 1.23e9", added)
	}
	top := map[string]string{}
	for _, b := range got.GetComposition() {
		top[b.GetDimension()] = b.GetParts()[0].GetValue()
	}
	if top["host"] != "203.0.113.9" || top["service"] != "udp/33001" || top["source_as"] != "AS64500" {
		t.Errorf("largest parts = %v, want host 203.0.113.9, service udp/33001 and source_as AS64500", top)
	}
	points := got.GetTraffic().GetPoints()
	// The chart covers the 360 s of history in steps of 10 s, so second 0 has the index 30.
	if len(points) != 36 || points[0].Arrives != nil || points[29].GetArrives() > 1e9 || points[30].GetArrives() < 1e9 {
		t.Errorf("points = %v, want 36: a gap, the baseline traffic, and the transfer from index 30", points)
	}
}

// TestDescribeLoadFailsWhenExportersAreSilent checks that DescribeLoad returns flow.ErrNoFlows
// instead of a low load if the exporters have recently stopped sending flows.
func TestDescribeLoadFailsWhenExportersAreSilent(t *testing.T) {
	s := attackedStore(-300)
	s.export = func(samples *flow.Samples) error {
		if samples.From.After(at(0)) {
			return flow.ErrNoFlows
		}
		return nil
	}
	if got, err := impact.DescribeLoad(t.Context(), s, host, time.Hour, at(30)); !errors.Is(err, flow.ErrNoFlows) {
		t.Errorf("DescribeLoad() = %g bit/s, %v; want flow.ErrNoFlows", got.GetBitsPerSecond(), err)
	}
}

// externalStore is a store that is not live, and whose flows stop at the given end.
type externalStore struct {
	flow.Sampler
	end     time.Time
	overdue bool
}

func (e externalStore) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	if q.To.After(e.end) {
		q.To = e.end
	}
	s, err := e.Sampler.Sample(ctx, q)
	if err == nil {
		s.Overdue = q.WithGaps && e.overdue
	}
	return s, err
}

// TestDescribeLoadRejectsOldFlows checks that the last flows of a stopped export are not shown as the
// current load, while a short lag and the normal delay of a store are accepted.
func TestDescribeLoadRejectsOldFlows(t *testing.T) {
	for name, tc := range map[string]struct {
		age     int
		overdue bool
		want    error
	}{
		"stopped export":        {90, true, flow.ErrNoFlows},
		"short lag":             {30, true, nil},
		"file is being written": {240, false, nil},
	} {
		s := externalStore{attackedStore(-300), at(0), tc.overdue}
		if _, err := impact.DescribeLoad(t.Context(), s, host, time.Hour, at(tc.age)); !errors.Is(err, tc.want) {
			t.Errorf("%s: DescribeLoad() with flows %d s old returned error %v, want %v", name, tc.age, err, tc.want)
		}
	}
}

// TestMeasureMatchingCountsSourcesOnlyIfFew checks that MeasureMatching counts the senders of a
// transfer if there are three, and reports 0 if there are too many to count from the samples. The
// rate must be right in both cases.
func TestMeasureMatchingCountsSourcesOnlyIfFew(t *testing.T) {
	match, err := flowspec.ParseMatch("ipv4 proto udp dport 33001")
	if err != nil {
		t.Fatal(err)
	}
	for senders, want := range map[uint64]int{3: 3, 5000: 0, 0: 0} {
		got, err := impact.MeasureMatching(t.Context(), attackedStore(-10, transfer(senders)), host, []flowspec.Match{match}, at(60))
		if err != nil || got.Sources != want || math.Abs(got.Rate.Bits-1.2e9) > 0.15e9 {
			t.Errorf("%d senders: MeasureMatching() = %+v, %v; want Sources = %d and about 1.2 Gbit/s", senders, got, err, want)
		}
	}
}

// TestFullestLinesRanksLinesByUtilization checks the load and order of lines when a nested customer
// and its link lie in the outer customer's /24, and both customers share a circuit.
func TestFullestLinesRanksLinesByUtilization(t *testing.T) {
	circuit := inventory.Circuit{Name: "metro", Capacity: 2e9 / 8}
	outer := &inventory.Customer{ID: "uni", Official: official, Capacity: 10e9 / 8, Circuit: circuit}
	nested := &inventory.Customer{
		ID: "clinic", Within: "uni", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.128/25")}, Capacity: 0.5e9 / 8, Circuit: circuit,
		Links: []inventory.Link{{Prefix: netip.MustParsePrefix("203.0.113.0/31")}},
	}
	other := &inventory.Customer{ID: "school", Official: []netip.Prefix{netip.MustParsePrefix("2001:db8::/32")}}
	st, err := policy.NewState().Apply(policy.Entry{Index: 1, At: at(0)},
		[]policy.Change{&policy.PutDocument{Document: outer}, &policy.PutDocument{Document: nested}, &policy.PutDocument{Document: other}})
	if err != nil {
		t.Fatal(err)
	}
	// The /24 loses the nested /25 and the two addresses of the link.
	if size := space.SizeOf(impact.OwnPrefixes(st, outer)) * (1 << 32); size != 126 {
		t.Errorf("the outer customer has %g addresses of its own, want 126", size)
	}
	sums := &flowstest.Store{}
	for address, megabits := range map[string]uint64{"203.0.113.9": 900, "203.0.113.200": 400, "203.0.113.1": 200, "2001:db8:5::1": 5000, "198.18.0.1": 1} {
		to := netip.MustParseAddr(address)
		packets := megabits * 1000 // in 10 s, at 1,250 bytes on the wire each
		sums.Add(flow.Row{Time: at(55), Source: to, Destination: to, Packets: packets, Bytes: packets * 1212, Rate: 1000})
	}
	samples := attackedStore(0)
	got, err := impact.FullestLines(t.Context(), struct {
		flow.Store
		flow.Sampler
		flow.Live
	}{sums, samples, samples}, st, at(60))
	var lines []string
	for _, l := range got.GetLines() {
		lines = append(lines, cmp.Or(l.GetCircuit(), l.GetCustomer())+" "+format.Rate(l.GetBitsPerSecond()))
	}
	// The clinic's load includes its link (400 + 200), and the circuit carries both customers. The
	// utilizations are 120 %, 75 % and 9 %. The school has no stated capacity.
	if want := []string{"clinic 600Mbps", "metro 1.5Gbps", "uni 900Mbps", "school 5Gbps"}; err != nil || !slices.Equal(lines, want) {
		t.Errorf("FullestLines() = %q, %v; want %q", lines, err, want)
	}
}
