package linkusage

import (
	"cmp"
	"math"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/flowstest"
	"github.com/tidegate/tidegate/policy/inventory"
)

// stream is one direction of a conversation.
type stream struct {
	bps, length uint64
	flags       uint8
}

// scenario describes one day of traffic of a link on interface 7 of pe1, in addition to its
// customer's baseline traffic.
type scenario struct {
	protocol    uint8
	port, far   uint16
	out, in     stream
	hours       int           // duration of the traffic; 0 means all day
	ipv6        bool          // the link is IPv6
	otherFamily bool          // only the other family is exported
	named       bool          // the inventory has the interface's name, but flows have its number
	borderOnly  bool          // interface 7 is not sampled
	forged      bool          // packets from the link address enter from outside
	unrated     bool          // the sampling rate is unknown
	lacks       []flow.Column // fields that the store does not record
}

func (s scenario) rows(at time.Time, here netip.Addr) (rows []flow.Row) {
	far := netip.MustParseAddr([]string{"192.0.2.80", "2001:db8:ffff::80"}[familyOf(here)])
	out := flow.Row{Source: here, Destination: far, SourcePort: s.port, DestinationPort: s.far, Input: "7", Output: "1"}
	if s.forged {
		out.Input = "1"
	}
	in := flow.Row{Source: far, Destination: here, SourcePort: s.far, DestinationPort: s.port, Input: "1", Output: "7"}
	for r, of := range map[flow.Row]stream{out: s.out, in: s.in} {
		if of.bps == 0 || s.borderOnly && r.Input == "7" {
			continue
		}
		r.Time, r.Exporter, r.Protocol, r.TCPFlags, r.Rate = at, "pe1", s.protocol, of.flags, 1000
		r.Samples = max(1, of.bps*3600/8/of.length/r.Rate)
		r.Packets, r.Bytes = r.Samples*r.Rate, r.Samples*r.Rate*of.length
		if s.unrated {
			r.Rate = 0
		}
		rows = append(rows, r)
	}
	return rows
}

// verdict stores the scenario's flows and classifies the link's day. It returns "clean", "sending"
// followed by the basis if there is one, or the reason why the use is unknown.
func (s scenario) verdict(t *testing.T) string {
	t.Helper()
	official := []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24"), netip.MustParsePrefix("2001:db8:a::/48")}
	l := inventory.Link{Prefix: netip.MustParsePrefix("198.18.0.0/31"), PE: "pe1", Interface: "7"}
	if s.ipv6 {
		l.Prefix = netip.MustParsePrefix("2001:db8:f::/127")
	}
	if s.named {
		l.Interface = "xe-0/0/1"
	}
	inv := inventory.New()
	if err := inv.Put(&inventory.Customer{ID: "uni", Official: official, Links: []inventory.Link{l}}); err != nil {
		t.Fatal(err)
	}
	store := &flowstest.Store{}
	store.OmitColumns(s.lacks...)
	usual := scenario{protocol: tcp, port: 40000, far: 443, out: stream{5e7, 500, ack}, in: stream{2e8, 1400, ack}, borderOnly: s.borderOnly}
	for hour := -minHistoryDays * hoursOfDay; hour < hoursOfDay; hour++ {
		at := firstDay.Time().Add(time.Duration(hour) * time.Hour)
		for _, p := range official {
			if !s.otherFamily || p.Addr().Is6() != s.ipv6 {
				store.Add(usual.rows(at, p.Addr().Next())...)
			}
		}
		if hour >= 0 && hour < cmp.Or(s.hours, hoursOfDay) {
			store.Add(s.rows(at, l.Prefix.Addr().Next())...)
		}
	}
	n, a, d := networkOf(&inv), newHourlyQuerier(store), newDayStats(firstDay)
	if err := a.queryMissingHours(t.Context(), n, d, (firstDay + 1).Time().Add(exportDelay)); err != nil {
		t.Fatal(err)
	}
	n.inferInterfaces(n.votes, a.history, d)
	switch r := classifyDay(n, d, a.history, func(*link) linkHistory { return linkHistory{} }); {
	case len(r.Sending) > 0:
		return strings.TrimSpace("sending " + r.Sending[0].Basis)
	case len(r.Unknown) > 0:
		return r.Unknown[0].Why
	}
	return "clean"
}

// TestLinkUsageIsClassifiedFromStoredFlows stores one day of flows for a link, and checks whether
// the link is classified as sending, clean or unknown, and for which reason. The cases cover real
// use, router traffic, attacks and gaps in the flow data.
func TestLinkUsageIsClassifiedFromStoredFlows(t *testing.T) {
	noFlags, noOutput := []flow.Column{flow.TCPFlags}, []flow.Column{flow.Output}
	acks, data, flood := stream{5e4, 52, ack}, stream{1e6, 1400, psh | ack}, stream{2e8, 1200, ack}
	resets, synACKs := stream{64e3, 40, rst}, stream{1e6, 44, syn | ack}
	// Each stream is a rate in bit/s, a packet length and TCP flags. The field port is the port at
	// the link address, and far is that of the other host.
	for _, tt := range []struct {
		name, want string
		scenario
	}{
		{"mail server", "sending", scenario{protocol: tcp, port: 25, out: acks, in: data}},
		{"mail server without flags", "sending", scenario{protocol: tcp, port: 25, out: acks, in: data, lacks: noFlags}},
		{"mail server with unsampled inbound traffic", "sending", scenario{protocol: tcp, port: 25, out: acks}},
		{"one download from an unlisted port", "sending", scenario{protocol: tcp, far: 1094, out: acks, in: data, hours: 1}},
		{"IPv6 not exported", NoFamily, scenario{ipv6: true, otherFamily: true}},
		{"IPv4 not exported", NoFamily, scenario{otherFamily: true}},
		{"IPv6 not exported at the border", NoFamily, scenario{ipv6: true, otherFamily: true, borderOnly: true}},
		{"RADIUS through NAT", "sending", scenario{protocol: udp, far: 1812, out: stream{1e5, 400, 0}}},
		{"syslog through NAT", "sending", scenario{protocol: udp, far: 514, out: data}},
		{"the router's syslog", "clean", scenario{protocol: udp, far: 514, out: stream{2e3, 200, 0}}},
		{"ICMP tunnel", "over_limit", scenario{protocol: icmp, out: data, in: data}},
		{"inbound UDP stream", "receiving", scenario{protocol: udp, port: 5004, in: data}},
		{"scans", "clean", scenario{protocol: tcp, port: 23, out: stream{2e3, 40, rst | ack}, in: stream{2e3, 44, syn}}},
		{"backscatter", "receiving", scenario{protocol: tcp, far: 443, out: resets, in: synACKs, hours: 1}},
		{"backscatter without flags", "over_limit", scenario{protocol: tcp, far: 443, out: resets, in: synACKs, hours: 1, lacks: noFlags}},
		{"flood answered by resets", "receiving", scenario{protocol: tcp, port: 443, out: resets, in: data, hours: 2}},
		{"flood on a named interface", "receiving", scenario{protocol: tcp, port: 443, in: flood, named: true}},
		{"flood seen at the border", OneWay, scenario{protocol: tcp, far: 443, in: flood, hours: 5, borderOnly: true}},
		{"download seen at the border", "sending inbound", scenario{protocol: tcp, far: 443, in: data, borderOnly: true}},
		{"web server on a named interface", "sending", scenario{protocol: tcp, port: 443, out: data, in: acks, named: true}},
		{"VPN without output interfaces", "sending", scenario{protocol: udp, port: 13231, out: data, in: data, named: true, lacks: noOutput}},
		{"one direction on a named interface", "other_interface: interface 7 of pe1", scenario{protocol: udp, out: data, named: true}},
		{"one forged sample", "clean", scenario{protocol: udp, out: stream{1, 1400, 0}, hours: 1, named: true, forged: true}},
		{"unknown sampling rate", "sending unscaled", scenario{protocol: esp, out: data, unrated: true}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := tt.verdict(t); got != tt.want {
				t.Errorf("verdict = %q, want %q", got, tt.want)
			}
		})
	}
}

// TestPropertyLinkWithTrafficIsNeverClean checks that a link with sustained traffic of any
// protocol, port or direction is never classified as clean, which means unused. The same link
// without that traffic must be clean.
func TestPropertyLinkWithTrafficIsNeverClean(t *testing.T) {
	cases := 5000
	if testing.Short() {
		cases = 300
	}
	r := rand.New(rand.NewPCG(1, 2))
	coin := func() bool { return r.IntN(2) == 0 }
	port := func() uint16 {
		if all := flow.ServicePorts(); coin() {
			return all[r.IntN(len(all))]
		}
		return uint16(r.Uint32())
	}
	for range cases {
		s := scenario{ipv6: coin(), named: coin(), borderOnly: r.IntN(4) == 0, port: port(), far: port()}
		s.protocol = []uint8{tcp, tcp, tcp, udp, udp, icmp, icmp6, ospf, uint8(r.Uint32())}[r.IntN(9)]
		s.lacks = [][]flow.Column{nil, {flow.TCPFlags}, {flow.Output}}[r.IntN(3)]
		if got := s.verdict(t); got != "clean" {
			t.Fatalf("verdict of an idle link = %q, want \"clean\"; scenario %+v", got, s)
		}
		random := func() stream { // 65 kbit/s to 650 Mbit/s
			return stream{uint64(65e3 * math.Pow(1e4, r.Float64())), 40 + r.Uint64N([]uint64{60, 1460}[r.IntN(2)]), uint8(r.IntN(64))}
		}
		if s.borderOnly || coin() {
			s.in = random()
		}
		if s.in.bps == 0 || coin() {
			s.out = random()
		}
		if s.verdict(t) == "clean" {
			t.Errorf("verdict of a link with traffic = \"clean\", want any other; scenario %+v", s)
		}
	}
}
