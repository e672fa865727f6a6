package decode_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

var (
	router = netip.MustParseAddr("192.0.2.1")
	noon   = time.Date(2026, 12, 21, 12, 0, 0, 0, time.UTC)
	udp    = sim.Flow{
		Source: netip.MustParseAddr("198.51.100.1"), Destination: netip.MustParseAddr("203.0.113.7"), Protocol: 17,
		SourcePort: 53, DestinationPort: 40000, Input: 7, Output: 9, Packets: 2, Bytes: 3000,
	}
	tcp6 = sim.Flow{
		Source: netip.MustParseAddr("2001:db8:1::1"), Destination: netip.MustParseAddr("2001:db8:2::2"), Protocol: 6, TCPFlags: 0x12,
		SourcePort: 443, DestinationPort: 50000, Input: 1, Output: 2, Packets: 3, Bytes: 180,
	}
)

// expectedFlow returns the flow that the decoder should produce when router exports f at the given
// sampling rate.
func expectedFlow(f sim.Flow, rate uint64) decode.Flow {
	return decode.Flow{
		Exporter: router, Source: f.Source, Destination: f.Destination, Protocol: f.Protocol, TCPFlags: f.TCPFlags,
		SourcePort: f.SourcePort, DestinationPort: f.DestinationPort, Input: uint32(f.Input), Output: uint32(f.Output),
		Packets: uint64(f.Packets), Bytes: uint64(f.Bytes), Rate: rate,
	}
}

func withAge(f decode.Flow, age time.Duration) decode.Flow {
	f.Age = age
	return f
}

// An arrival is a datagram with its arrival time as an offset from noon.
type arrival struct {
	after time.Duration
	b     []byte
}

// TestDecodeNetFlowAndIPFIX checks the flows and the decoder's counters for sequences of NetFlow
// v5, NetFlow v9 and IPFIX datagrams, including late or changed templates and announced sampling
// rates.
func TestDecodeNetFlowAndIPFIX(t *testing.T) {
	// The templates 256 and 257 describe IPv4 and IPv6 flows. Templates are sent in set 0 in
	// NetFlow v9, and in set 2 in IPFIX. The set data holds one record of the flow udp.
	v4, v6 := sim.Template(256, sim.FlowFields(false)...), sim.Template(257, sim.FlowFields(true)...)
	data := sim.Set(256, sim.Record(udp))
	// These options templates announce sampling rates: per sampler in NetFlow v9, and as packet
	// interval and space in IPFIX.
	samplers := sim.Set(1, sim.OptionsV9(300, sim.Field{Element: 1, Length: 4}, sim.Field{Element: 48, Length: 2}, sim.Field{Element: 50, Length: 4}))
	selectors := sim.Set(3, sim.Options(300, sim.Field{Element: 302, Length: 4}, sim.Field{Element: 305, Length: 4}, sim.Field{Element: 306, Length: 4}))
	// sampler and selector return the options records that announce a rate. The function by returns
	// the flow udp as exported by the given sampler.
	sampler := func(id byte, rate uint16) []byte {
		return sim.Set(300, []byte{0, 0, 0, 0, 0, id, 0, 0, byte(rate >> 8), byte(rate)})
	}
	selector := func(taken, left byte) []byte {
		return sim.Set(300, []byte{0, 0, 0, 0, 0, 0, 0, taken, 0, 0, 0, left})
	}
	by := func(id uint16) []byte {
		f := udp
		f.Sampler = id
		return sim.Set(256, sim.Record(f))
	}
	for _, row := range []struct {
		name      string
		datagrams []arrival
		want      []decode.Flow
		counts    decode.Counts
	}{
		{"v5", []arrival{{0, sim.V5(noon, 100, udp)}}, []decode.Flow{expectedFlow(udp, 100)}, decode.Counts{Datagrams: 1, Flows: 1}},
		{"v5 without a rate", []arrival{{0, sim.V5(noon, 0, udp)}}, []decode.Flow{expectedFlow(udp, 0)}, decode.Counts{Datagrams: 1, Flows: 1, UnknownRate: 1}},
		{
			"v5 with fewer flows than it announces",
			[]arrival{{0, sim.V5(noon, 1, udp, udp, udp)[:24+48+20]}},
			[]decode.Flow{expectedFlow(udp, 1)},
			decode.Counts{Datagrams: 1, Flows: 1, Bad: 1},
		},
		{"v5 from a clock that is off", []arrival{{time.Hour, sim.V5(noon, 1, udp)}}, []decode.Flow{expectedFlow(udp, 1)}, decode.Counts{Datagrams: 1, Flows: 1, ClockOff: 1}},
		{
			"v9, both families",
			[]arrival{{0, sim.V9(noon, 1, sim.Set(0, v4, v6), data, sim.Set(257, sim.Record(tcp6)))}},
			[]decode.Flow{expectedFlow(udp, 0), expectedFlow(tcp6, 0)},
			decode.Counts{Datagrams: 1, Flows: 2, UnknownRate: 2},
		},
		{
			"the template follows in the datagram",
			[]arrival{{0, sim.V9(noon, 1, data, sim.Set(0, v4))}},
			[]decode.Flow{expectedFlow(udp, 0)},
			decode.Counts{Datagrams: 1, Flows: 1, UnknownRate: 1},
		},
		{
			"the template comes later",
			[]arrival{{0, sim.IPFIX(noon, 1, data)}, {time.Second, sim.IPFIX(noon, 1, sim.Set(2, v4))}},
			[]decode.Flow{withAge(expectedFlow(udp, 0), time.Second)},
			decode.Counts{Datagrams: 2, Flows: 1, UnknownRate: 1},
		},
		{
			"the template comes too late",
			[]arrival{{0, sim.IPFIX(noon, 1, data)}, {time.Minute, sim.IPFIX(noon, 1, sim.Set(2, v4))}},
			nil,
			decode.Counts{Datagrams: 2, WithoutTemplate: 1},
		},
		{
			"a template of another domain",
			[]arrival{{0, sim.IPFIX(noon, 2, sim.Set(2, v4))}, {0, sim.IPFIX(noon, 1, data)}},
			nil,
			decode.Counts{Datagrams: 2},
		},
		{"a template that changes", []arrival{
			{0, sim.V9(noon, 1, sim.Set(0, v4), data)},
			{0, sim.V9(noon, 1, sim.Set(0, sim.Template(256, sim.FlowFields(true)...)), sim.Set(256, sim.Record(tcp6)))},
		}, []decode.Flow{expectedFlow(udp, 0), expectedFlow(tcp6, 0)}, decode.Counts{Datagrams: 2, Flows: 2, UnknownRate: 2}},
		{
			"rates of samplers",
			[]arrival{{0, sim.V9(noon, 1, sim.Set(0, v4), samplers, sampler(1, 100), sampler(2, 2000), by(1), by(2))}},
			[]decode.Flow{expectedFlow(udp, 100), expectedFlow(udp, 2000)},
			decode.Counts{Datagrams: 1, Flows: 2},
		},
		{
			"a flow without a sampler ID and two different samplers",
			[]arrival{{0, sim.V9(noon, 1, sim.Set(0, v4), samplers, sampler(1, 100), sampler(2, 2000), data)}},
			[]decode.Flow{expectedFlow(udp, 0)},
			decode.Counts{Datagrams: 1, Flows: 1, UnknownRate: 1},
		},
		{
			"a flow without a sampler ID and one sampler",
			[]arrival{{0, sim.V9(noon, 1, sim.Set(0, v4), samplers, sampler(1, 100), data)}},
			[]decode.Flow{expectedFlow(udp, 100)},
			decode.Counts{Datagrams: 1, Flows: 1},
		},
		{
			"rates announced in another domain",
			[]arrival{{0, sim.V9(noon, 0, samplers, sampler(1, 100))}, {0, sim.V9(noon, 1, sim.Set(0, v4), by(1))}},
			[]decode.Flow{expectedFlow(udp, 100)},
			decode.Counts{Datagrams: 2, Flows: 1},
		},
		{"sampling that changes", []arrival{
			{0, sim.V9(noon, 1, sim.Set(0, v4), samplers, sampler(1, 100), by(1))}, {0, sim.V9(noon, 1, sampler(1, 500), by(1))},
		}, []decode.Flow{expectedFlow(udp, 100), expectedFlow(udp, 500)}, decode.Counts{Datagrams: 2, Flows: 2, SamplingChanged: 1}},
		{
			"packet interval and space",
			[]arrival{{0, sim.IPFIX(noon, 1, sim.Set(2, v4), selectors, selector(1, 99), data)}},
			[]decode.Flow{expectedFlow(udp, 100)},
			decode.Counts{Datagrams: 1, Flows: 1},
		},
		{"another protocol", []arrival{{0, []byte("GET / HTTP/1.1\r\n\r\n")}}, nil, decode.Counts{Datagrams: 1, Bad: 1}},
		{"nothing", []arrival{{0, nil}}, nil, decode.Counts{Datagrams: 1, Bad: 1}},
	} {
		t.Run(row.name, func(t *testing.T) {
			var got []decode.Flow
			d := decode.New(decode.Config{}, slog.New(slog.DiscardHandler), func(f *decode.Flow) { got = append(got, *f) })
			for _, a := range row.datagrams {
				_, err := d.Decode(router, noon.Add(a.after), a.b)
				if err != nil != (row.counts.Bad > 0) {
					t.Errorf("Decode error = %v, want error = %t", err, row.counts.Bad > 0)
				}
			}
			if diff := cmp.Diff(row.want, got, cmpopts.EquateComparable(netip.Addr{}), cmpopts.IgnoreFields(decode.Flow{}, "Domain", "ClockOff", "LengthSlack")); diff != "" {
				t.Errorf("flows (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(row.counts, d.Counts); diff != "" {
				t.Errorf("counts (-want +got):\n%s", diff)
			}
		})
	}
}

// TestDecodeSFlowPacketHeaders checks the flow that is decoded from sampled frames with VLAN tags,
// MPLS labels, extension headers, fragments or truncated headers. A frame without both IP addresses
// must yield no flow.
func TestDecodeSFlowPacketHeaders(t *testing.T) {
	// The MPLS stack has two labels, of which the second is the bottom of the stack.
	vlan, mpls := []byte{0x81, 0, 0, 5}, []byte{0x88, 0x47, 0, 0, 0x10, 0, 0, 0, 0x21, 0}
	// one returns the flow that a single sampled packet with the given IP length must yield.
	one := func(f sim.Flow, octets int) decode.Flow {
		w := expectedFlow(f, 1000)
		w.Packets, w.Bytes, w.Output, w.FragmentKnown = 1, uint64(octets), 0, true
		return w
	}
	labelled := sim.Frame(udp, 100, mpls...)
	labelled = append(labelled[:22], labelled[24:]...) // no EtherType follows MPLS labels
	behind := sim.Frame(tcp6, 100)
	// Insert a Hop-by-Hop Options header.
	behind = append(behind[:54:54], append([]byte{6, 0, 0, 0, 0, 0, 0, 0}, behind[54:]...)...)
	behind[20], behind[19] = 0, behind[19]+8
	fragment := sim.Frame(udp, 100)
	// Octet 21 of the frame is the low octet of the IPv4 fragment offset.
	fragment[21] = 100
	portless := one(udp, 128)
	portless.SourcePort, portless.DestinationPort = 0, 0
	cut := portless
	cut.Unknown = missingfields.Ports
	last := portless
	last.Fragment = flowspec.IsFragment | flowspec.LastFragment
	for _, row := range []struct {
		name  string
		frame []byte
		want  []decode.Flow
	}{
		{"IPv4", sim.Frame(udp, 100), []decode.Flow{one(udp, 128)}},
		{"IPv6", sim.Frame(tcp6, 100), []decode.Flow{one(tcp6, 160)}},
		{"two VLAN tags", sim.Frame(udp, 100, append(vlan, vlan...)...), []decode.Flow{one(udp, 128)}},
		{"MPLS labels", labelled, []decode.Flow{one(udp, 128)}},
		{"an extension header", behind, []decode.Flow{one(tcp6, 168)}},
		{"a later fragment", fragment, []decode.Flow{last}},
		{"cut off before the ports", sim.Frame(udp, 100)[:34], []decode.Flow{cut}},
		{"cut off in the addresses", sim.Frame(udp, 100)[:30], nil},
		{"ARP", append(make([]byte, 12), 8, 6, 0, 1, 8, 0), nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			var got []decode.Flow
			d := decode.New(decode.Config{}, slog.New(slog.DiscardHandler), func(f *decode.Flow) { got = append(got, *f) })
			input := 7
			if len(row.want) > 0 {
				input = int(row.want[0].Input)
			}
			g, err := d.Decode(netip.MustParseAddr("127.0.0.1"), noon, sim.SFlowDatagram(router, 1000, input, row.frame))
			if err != nil || g.Exporter != router || !g.Whole {
				t.Errorf("Decode = %+v, %v; want Whole and exporter %s", g, err, router)
			}
			if diff := cmp.Diff(row.want, got, cmpopts.EquateComparable(netip.Addr{})); diff != "" {
				t.Errorf("flows (-want +got):\n%s", diff)
			}
		})
	}
}

// TestSFlowRejectsExcessiveRecordCount checks that a sample that announces more records than it
// contains is rejected as truncated. The decoder must not allocate memory for the announced count.
func TestSFlowRejectsExcessiveRecordCount(t *testing.T) {
	b := sim.SFlowDatagram(router, 1000, 1, sim.Frame(udp, 100))
	// The record count follows the datagram's header (28 octets), the sample's type and length (8),
	// and the sample's other fields (28).
	copy(b[28+8+28:], []byte{0xff, 0xff, 0xff, 0xff})
	d := decode.New(decode.Config{}, slog.New(slog.DiscardHandler), func(f *decode.Flow) { t.Errorf("got flow %+v, want none", f) })
	if _, err := d.Decode(router, noon, b); err == nil || !strings.Contains(err.Error(), "truncated") {
		t.Errorf("Decode error = %v, want one containing \"truncated\"", err)
	}
}

// TestConfiguredSamplingUsesLongestPrefix checks that an exporter gets the rate of the longest
// matching prefix in Config.Sampling, and that exporters beyond Config.Exporters are rejected.
func TestConfiguredSamplingUsesLongestPrefix(t *testing.T) {
	cfg := decode.Config{Exporters: 2, Sampling: map[netip.Prefix]uint64{netip.MustParsePrefix("192.0.2.0/24"): 10, netip.MustParsePrefix("192.0.2.1/32"): 20}}
	got := map[string]uint64{}
	d := decode.New(cfg, slog.New(slog.DiscardHandler), func(f *decode.Flow) { got[f.Exporter.String()] = f.Rate })
	// The third exporter exceeds the limit of two.
	for _, from := range []string{"192.0.2.1", "::ffff:192.0.2.2", "192.0.2.3"} {
		if _, err := d.Decode(netip.MustParseAddr(from), noon, sim.V5(noon, 0, udp)); err != nil != (from == "192.0.2.3") {
			t.Errorf("Decode from %s: error = %v, want error = %t", from, err, from == "192.0.2.3")
		}
	}
	if diff := cmp.Diff(map[string]uint64{"192.0.2.1": 20, "192.0.2.2": 10}, got); diff != "" || d.Counts.TooMany != 1 {
		t.Errorf("rates (-want +got):\n%s\nCounts = %+v, want TooMany = 1", diff, d.Counts)
	}
}

// TestInterfaceNamesComeFromOptionsRecords checks that Decoder.Interface returns the name that an
// options record announces, the number of an unnamed interface, and "" for interface 0.
func TestInterfaceNamesComeFromOptionsRecords(t *testing.T) {
	d := decode.New(decode.Config{}, slog.New(slog.DiscardHandler), func(*decode.Flow) {})
	names := sim.OptionsV9(300, sim.Field{Element: 1, Length: 4}, sim.Field{Element: 10, Length: 4}, sim.Field{Element: 82, Length: 8})
	if _, err := d.Decode(router, noon, sim.V9(noon, 1, sim.Set(1, names), sim.Set(300, []byte("\x00\x00\x00\x00\x00\x00\x00\x07xe-0/0/1")))); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprintf("%q", []string{d.Interface(router, 7), d.Interface(router, 8), d.Interface(router, 0)}); got != `["xe-0/0/1" "8" ""]` {
		t.Errorf(`names of interfaces 7, 8 and 0 = %s, want ["xe-0/0/1" "8" ""]`, got)
	}
}

// FuzzDecode decodes two datagrams repeatedly, so that the second may use templates from the first.
// It checks that the flows are plausible and the counters consistent.
func FuzzDecode(f *testing.F) {
	v9 := sim.V9(noon, 1, sim.Set(0, sim.Template(256, sim.FlowFields(false)...)))
	f.Add(v9, sim.V9(noon, 1, sim.Set(256, sim.Record(udp))))
	f.Add(sim.V5(noon, 1, udp, udp), sim.IPFIX(noon, 1, sim.Set(2, sim.Template(257, sim.FlowFields(true)...))))
	f.Add(sim.SFlowDatagram(router, 1000, 1, sim.Frame(tcp6, 10), sim.Frame(udp, 9, 0x81, 0, 0, 1)), []byte{0, 10})
	f.Add(sim.IPFIX(noon, 1, sim.Set(2, sim.Template(256, sim.Field{Element: 315, Length: 0xffff}))),
		sim.IPFIX(noon, 1, sim.Set(256, append([]byte{60}, sim.Frame(udp, 100)...))))
	totals := newRouter(f, "8:4 12:4 4:1 6:1 7:2 11:2 10:4 85:8 86:8 29305/85:8 29305/86:8 152:8 153:8 136:1")
	f.Add(totals.message(7, totals.record(values{8: 1, 12: 2, 4: 6, 85: 9000, 86: 6, 153: 5000, reverseEnterprise + 85: 104, reverseEnterprise + 86: 2})),
		optionsDatagram(10, 7, "10:4 145:2 390:1 309:4 310:4 36:2 37:2 82:8", values{10: 5, 309: 1, 310: 100, 36: 10, 82: 0x6574}))
	f.Add(totals.message(7), optionsDatagram(9, 7, "2:4 48:1 305:4 306:4 311:8", values{2: 5, 305: 1, 306: 99}))
	f.Add(optionsDatagram(10, 7, "144:4 36:2", values{36: 30_000}), totals.message(7, totals.record(values{8: 1, 12: 2, 85: 99, 86: 1, 152: 1, 153: 1e9})))
	f.Add(sflowWithPool(1, 1, 1000, 0), sflowWithPool(2, 2, 9000, 7))
	f.Fuzz(func(t *testing.T, a, b []byte) {
		flows := uint64(0)
		d := decode.New(decode.Config{Memory: 64 << 10}, slog.New(slog.DiscardHandler), func(f *decode.Flow) {
			flows++
			if f.Rate > 1<<24 || f.Duration < 0 || f.Duration > time.Hour || f.LengthSlack > missingfields.MaxOverhead {
				t.Errorf("got flow %+v, want Rate, Duration and LengthSlack within their limits", f)
			}
			if !f.Source.IsValid() || f.Source.Is4() != f.Destination.Is4() || f.Destination.Is4In6() {
				t.Errorf("got flow %+v, want valid addresses of one family and an unmapped destination", f)
			}
		})
		before := bytes.Clone(a)
		for i := range 4 { // time passes, and the second sender's port changes
			at := noon.Add(time.Duration(i*i) * 4 * time.Second)
			_, _ = d.Decode(router, at, a)
			_, _ = d.Read(decode.Input{From: netip.AddrPortFrom(router, uint16(i)), At: at, Data: b})
		}
		if s := d.Status(router); s.Flows > flows || s.MinRate > s.MaxRate {
			t.Errorf("Status = %+v, want at most %d flows and MinRate <= MaxRate", s, flows)
		}
		if d.Counts.Flows != flows || d.Counts.Datagrams != 8 || !bytes.Equal(before, a) {
			t.Errorf("Counts = %+v, input unchanged = %t; want %d flows, 8 datagrams and unchanged input", d.Counts, bytes.Equal(before, a), flows)
		}
	})
}

// BenchmarkDecode measures the flows per second that one goroutine decodes from NetFlow v9
// datagrams of 25 flows.
func BenchmarkDecode(b *testing.B) {
	var records [][]byte
	for range 25 {
		records = append(records, sim.Record(udp))
	}
	n := 0
	d := decode.New(decode.Config{}, slog.New(slog.DiscardHandler), func(*decode.Flow) { n++ })
	_, _ = d.Decode(router, noon, sim.V9(noon, 1, sim.Set(0, sim.Template(256, sim.FlowFields(false)...))))
	v9 := sim.V9(noon, 1, sim.Set(256, records...))
	b.ReportAllocs()
	for b.Loop() {
		_, _ = d.Decode(router, noon, v9)
	}
	b.ReportMetric(float64(n)/b.Elapsed().Seconds(), "flows/s")
}
