// Package flows_test tests the flow stores and sources against real ClickHouse and nfdump.
package flows_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/flowstest"
	"github.com/tidegate/tidegate/internal/traffic/impact"
)

const rate = 100

// sourceAS is an AS number that needs four octets.
const sourceAS = 4_200_000_001

// traffic returns n random flows in the hour that begins at the given time. Each has one to three
// samples, at the sampling rate of the constant rate.
func traffic(r *rand.Rand, from time.Time, exporter string, n int) []flow.Row {
	pick := func(of ...string) netip.Addr { return netip.MustParseAddr(of[r.IntN(len(of))]) }
	out := make([]flow.Row, n)
	for i := range out {
		f := &out[i]
		f.Time = from.Add(time.Duration(r.IntN(3600)) * time.Second)
		f.Source, f.Destination = pick("198.18.0.1", "198.18.0.3", "198.18.4.9", "100.64.1.1"), pick("192.0.2.1", "192.0.2.200", "203.0.113.7", "198.18.0.1")
		if r.IntN(4) == 0 {
			f.Source, f.Destination = pick("2001:db8::1", "2001:db8:1::1"), pick("2001:db8:2::2", "2001:db8:3::3")
		}
		f.Protocol = []uint8{6, 17, 50}[r.IntN(3)]
		if f.Protocol != 50 {
			f.SourcePort, f.DestinationPort = []uint16{53, 443, 50_000, 50_001}[r.IntN(4)], []uint16{53, 443, 1000, 50_000}[r.IntN(4)]
		}
		if f.Protocol == 6 {
			f.TCPFlags = []uint8{0x02, 0x12, 0x10, 0x1b}[r.IntN(4)]
		}
		f.Exporter, f.Input, f.Output = exporter, []string{"1", "2"}[r.IntN(2)], "7"
		f.Samples, f.Rate = 1+uint64(r.IntN(3)), rate
		f.Packets = f.Samples * rate
		f.Bytes = f.Packets * (40 + uint64(r.IntN(1400)))
	}
	return out
}

// checkSums checks that store returns the same sums as the in-memory store in the argument simple,
// which holds the same flows.
func checkSums(t *testing.T, store flow.Store, simple *flowstest.Store, from time.Time) {
	t.Helper()
	links := []string{"src 198.18.0.0/31", "src 198.18.0.2/31", "src 198.18.4.8/31", "src 2001:db8::/64"}
	for _, row := range []struct {
		name  string
		where []string
		by    []flow.Column
	}{
		{"all", nil, nil},
		{"volume", nil, []flow.Column{flow.Exporter, flow.Input, flow.Output}},
		{"IPv4", []string{"src 0.0.0.0/0"}, []flow.Column{flow.Exporter, flow.Input}},
		{"IPv6", []string{"dst ::/0"}, []flow.Column{flow.Exporter, flow.Input}},
		{"by flags", links, []flow.Column{flow.TCPFlags}},
		{"by hour", nil, []flow.Column{flow.Time, flow.Exporter}},
		{"senders", links, []flow.Column{flow.Source, flow.Exporter, flow.Input, flow.Protocol, flow.SourceService, flow.DestinationService}},
		{"long packets", []string{"dst 198.18.0.0/24 len >500"}, []flow.Column{flow.Destination, flow.Protocol, flow.SourcePort}},
		{"networks", []string{"dst 192.0.2.0/24", "dst 203.0.113.0/24", "dst 2001:db8:2::/47"}, []flow.Column{flow.DestinationNet}},
		{"several lengths", []string{"dst 192.0.2.128/25", "dst 192.0.2.64/28", "dst 192.0.2.1/32", "dst 198.18.0.0/15"}, []flow.Column{flow.Destination}},
		{"a rule", []string{"dst 192.0.2.0/24 proto udp sport 53"}, []flow.Column{flow.DestinationPort}},
		{"several rules", []string{"dst 192.0.2.1/32 proto 17|50", "dst 192.0.2.0/24 port 400-500", "ipv6 sport !=53"}, []flow.Column{flow.Protocol}},
		{"flags", []string{"ipv4 tcp-flags syn"}, []flow.Column{flow.Source}},
		{"nothing", []string{"dst 233.252.0.0/24"}, []flow.Column{flow.Source}},
		{"none", []string{"dst 233.252.0.0/24"}, nil},
	} {
		q := flow.SumQuery{From: from, To: from.Add(time.Hour), By: row.by, Step: time.Hour}
		for _, text := range row.where {
			m, err := flowspec.ParseMatch(text)
			if err != nil {
				t.Fatal(err)
			}
			q.Where = append(q.Where, m)
		}
		want, err := simple.Sum(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		if len(row.by) == 0 && len(want.Rows) == 0 {
			want.Rows = []flow.Row{{}}
		}
		got, err := store.Sum(t.Context(), q)
		if err != nil {
			t.Errorf("%s: Sum failed: %v", row.name, err)
			continue
		}
		if !slices.IsSortedFunc(got.Rows, func(a, b flow.Row) int { return cmp.Compare(b.Bytes, a.Bytes) }) {
			t.Errorf("%s: rows are not sorted by bytes, want descending order", row.name)
		}
		for _, a := range []*flow.SumResult{want, got} {
			slices.SortFunc(a.Rows, func(a, b flow.Row) int {
				return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(fmt.Sprint(a), fmt.Sprint(b)))
			})
		}
		if diff := gocmp.Diff(want.Rows, got.Rows, gocmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" {
			t.Errorf("%s: Sum() rows (-want +got):\n%s", row.name, diff)
		}
		if len(got.Unknown) > 0 {
			t.Errorf("%s: Unknown = %v, want none", row.name, got.Unknown)
		}
	}
}

// checkSamples checks that a store's sample records add up to the traffic. Without downsampling
// their bytes must match exactly. With downsampling their weights must add up to the number of
// records.
func checkSamples(t *testing.T, store flow.Sampler, simple *flowstest.Store, from time.Time) {
	t.Helper()
	q := flow.SampleQuery{From: from, To: from.Add(time.Hour), Targets: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("2001:db8:2::2/128")}}
	want, err := simple.Sum(t.Context(), q.AsSumQuery())
	if err != nil {
		t.Fatal(err)
	}
	sample := func(limit int) (records int, weight float64, bytes uint64) {
		q.Limit = limit
		got, err := store.Sample(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range got.Records {
			weight, bytes = weight+r.Weight, bytes+r.Bytes*r.Rate
		}
		return len(got.Records), weight, bytes
	}
	all, _, bytes := sample(flow.MaxSamples)
	if bytes != want.Rows[0].Bytes {
		t.Errorf("the records have %d bytes, want %d", bytes, want.Rows[0].Bytes)
	}
	if some, weight, _ := sample(64); some != 64 || weight != float64(all) {
		t.Errorf("got %d records with a total weight of %v, want 64 with %d", some, weight, all)
	}
}

// forwardingStatuses are unknown, forwarded, forwarded unfragmented, dropped, dropped by an ACL,
// and dropped by a policer (RFC 7270 section 4.12).
var forwardingStatuses = map[uint16]flow.Status{0: 0, 64: flow.Forwarded, 66: flow.Forwarded, 128: flow.Dropped, 129: flow.Dropped, 138: flow.Dropped}

// checkStatuses checks the statuses that store returns. It must have one flow to 192.0.2.1 for each
// of forwardingStatuses, with the status code as its source port.
func checkStatuses(t *testing.T, store flow.Sampler, from time.Time) {
	t.Helper()
	samples, err := store.Sample(t.Context(), flow.SampleQuery{From: from, To: from.Add(time.Hour), Targets: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}, Limit: 100})
	if err != nil {
		t.Fatal(err)
	}
	got := map[uint16]flow.Status{}
	for _, r := range samples.Records {
		got[r.SourcePort] = r.Status
	}
	if diff := gocmp.Diff(forwardingStatuses, got); diff != "" {
		t.Errorf("forwarding statuses by status code (-want +got):\n%s", diff)
	}
}

// checkSourceAS checks that sourceAS is the top source AS of the current traffic to 192.0.2.1.
func checkSourceAS(t *testing.T, store flow.Sampler, now time.Time) {
	t.Helper()
	load, err := impact.DescribeLoad(t.Context(), store, []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}, time.Hour, now)
	mustSucceed(t, err)
	for _, b := range load.GetComposition() {
		if b.GetDimension() == "source_as" && b.GetParts()[0].GetValue() == fmt.Sprint("AS", uint32(sourceAS)) {
			return
		}
	}
	t.Errorf("composition = %v, want AS%d as the top source_as", load.GetComposition(), uint32(sourceAS))
}
