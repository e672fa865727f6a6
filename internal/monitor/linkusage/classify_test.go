package linkusage

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy/inventory"
	ledger "github.com/tidegate/tidegate/policy/links"
)

// TestClassifyDay checks how classifyDay classifies a customer's link as sending, clean or unknown.
// Unless a case changes it, the customer sends 1 Mbit/s from its official prefix, as on the five
// preceding days.
func TestClassifyDay(t *testing.T) {
	const mbit = 1e6 / 8 * 3600 // bytes per hour at 1 Mbit/s
	prefix, other := netip.MustParsePrefix("198.18.0.0/31"), netip.MustParsePrefix("198.18.0.2/31")
	address := netip.MustParseAddr("198.18.0.1")
	// row returns an hour of traffic on the link's interface, with the given protocol, source and
	// destination port, volume in bytes, and packet length.
	row := func(protocol uint8, from, to uint16, bytes, length uint64) flow.Row {
		return flow.Row{
			Source: address, Destination: address, Protocol: protocol, SourcePort: from, DestinationPort: to, Exporter: "PE1.example.net", Input: "GigabitEthernet0/0/1",
			Bytes: bytes, Packets: bytes / length, Samples: max(1, bytes/length/1000), Rate: 1000,
		}
	}
	// forged makes a row enter through the border router instead of the link's interface.
	forged := func(r flow.Row) flow.Row {
		r.Exporter, r.Input = "border", "ae0"
		return r
	}
	sends := func(bytes uint64, services ...string) ledger.Report {
		return ledger.Report{Sending: []ledger.Use{{Prefix: prefix, Bytes: bytes, Services: services}}}
	}
	unknown := func(why string) ledger.Report {
		return ledger.Report{Unknown: []ledger.Unknown{{Prefix: prefix, Why: why}}}
	}
	clean := ledger.Report{}
	tests := []struct {
		name      string
		links     []inventory.Link               // further links of the customer
		hour      func(hour int, h *hourResults) // modifies the query results of each hour
		blind     bool                           // only the border router is sampled
		elsewhere bool                           // the link's traffic recently entered through another interface
		seen      int                            // number of preceding days on which no use was seen
		want      ledger.Report
	}{
		{name: "nothing from the link", want: clean},
		{
			name: "web and DNS clients behind the link address",
			hour: func(_ int, h *hourResults) {
				h.sent = []flow.Row{row(tcp, 0, 443, mbit, 150), row(udp, 0, 53, mbit/10, 80), row(tcp, 0, 179, mbit, 80)}
			},
			want: sends(24*(mbit+mbit/10), "tcp/443", "udp/53"),
		},
		{
			name: "a mail server, and IPsec to other sites",
			hour: func(_ int, h *hourResults) {
				h.sent = []flow.Row{row(tcp, 25, 0, mbit/100, 400), row(esp, 0, 0, mbit/10, 800), row(udp, 500, 500, 10000, 100)}
			},
			want: sends(24*(mbit/10+mbit/100), "esp", "from tcp/25"),
		},
		{
			name: "BGP, BFD, ICMP, SNMP, and the router's own NTP, DNS and IKE",
			hour: func(_ int, h *hourResults) {
				h.sent = []flow.Row{
					row(tcp, 179, 0, mbit/100, 80), row(udp, 0, 3784, mbit/50, 66), row(icmp, 0, 0, mbit/100, 70), row(udp, 161, 0, mbit/200, 300),
					row(udp, 123, 123, 30000, 90), row(udp, 0, 53, 30000, 80), row(udp, 500, 500, 30000, 100),
				}
			},
			want: clean,
		},
		{
			name: "answers to scans",
			hour: func(_ int, h *hourResults) {
				h.sent = []flow.Row{row(tcp, 443, 0, mbit/4000, 54), row(tcp, 0, 0, mbit/4000, 54)}
			},
			want: clean,
		},
		{
			name: "too little traffic to count as use",
			hour: func(hour int, h *hourResults) {
				if hour == 3 {
					h.sent = []flow.Row{row(tcp, 0, 443, 500_000, 500)}
				}
			},
			want: unknown(LittleTraffic),
		},
		{
			name: "spoofed link address that receives replies",
			hour: func(_ int, h *hourResults) {
				h.sent = []flow.Row{forged(row(tcp, 0, 443, 100*mbit, 60)), forged(row(udp, 0, 53, 100*mbit, 60))}
				h.answers = []flow.Row{forged(row(udp, 53, 0, 1000*mbit, 1300))}
			},
			want: unknown(OtherInterface + ": interface ae0 of border"),
		},
		{
			name: "traffic enters through another interface",
			hour: func(_ int, h *hourResults) {
				h.sent = []flow.Row{forged(row(tcp, 0, 443, mbit, 150))}
			},
			want: unknown(OtherInterface + ": interface ae0 of border"),
		},
		{name: "recently on another interface, and no traffic now", elsewhere: true, want: unknown(WrongInterface)},
		{
			name: "recently on another interface, but BFD confirms the interface", elsewhere: true,
			hour: func(_ int, h *hourResults) { h.sent = []flow.Row{row(udp, 0, 3784, mbit/100, 66)} },
			want: clean,
		},
		{
			name: "sender in the link block that belongs to no link",
			hour: func(_ int, h *hourResults) {
				stray := forged(row(tcp, 0, 443, mbit, 150))
				stray.Source = netip.MustParseAddr("198.18.0.9")
				h.sent = []flow.Row{stray}
			},
			want: ledger.Report{Strays: []netip.Prefix{netip.MustParsePrefix("198.18.0.9/32")}},
		},
		{
			name: "the link address is flooded",
			hour: func(_ int, h *hourResults) {
				h.sent = []flow.Row{row(icmp, 0, 0, mbit/100, 70)}
				h.answers = []flow.Row{forged(row(udp, 0, 0, 1000*mbit, 800)), forged(row(udp, 4500, 0, mbit, 800)), forged(row(tcp, 0, 443, mbit, 800))}
			},
			want: unknown(ledger.Receiving),
		},
		{
			name: "a third of the baseline traffic",
			hour: func(_ int, h *hourResults) { h.volume[0].Bytes /= 3 },
			want: unknown(QuietCustomer),
		},
		{
			name: "an idle backup, with BFD",
			hour: func(_ int, h *hourResults) {
				h.volume[0].Bytes /= 10
				h.sent = []flow.Row{row(udp, 0, 3784, mbit/100, 66)}
			},
			want: unknown(QuietCustomer),
		},
		{
			name: "the router exported no flows for an hour",
			hour: func(hour int, h *hourResults) {
				if hour == 12 {
					h.volume = h.volume[1:]
				}
			},
			want: unknown(ExporterSilent),
		},
		{
			name: "sampling 1:50000",
			hour: func(_ int, h *hourResults) { h.volume[0].Rate = 50_000 },
			want: unknown(LowSampling),
		},
		{
			name: "sampling 1:50000 after two days without use",
			hour: func(_ int, h *hourResults) { h.volume[0].Rate = 50_000 }, seen: 2,
			want: clean,
		},
		{
			name: "an unknown sampling rate",
			hour: func(_ int, h *hourResults) { h.volume[0].Rate = 0 },
			want: unknown(UnknownSampling),
		},
		{
			name: "query result is truncated",
			hour: func(_ int, h *hourResults) { h.answers = make([]flow.Row, maxRows) },
			want: unknown(TooManyFlows),
		},
		{name: "border only: no traffic", blind: true, want: clean},
		{
			name: "border only: inbound replies", blind: true,
			hour: func(_ int, h *hourResults) { h.answers = []flow.Row{forged(row(tcp, 443, 0, mbit, 1000))} },
			want: ledger.Report{Sending: []ledger.Use{{Prefix: prefix, Bytes: 24 * mbit, Services: []string{"tcp/443"}, Basis: ledger.Inbound}}},
		},
		{
			name: "border only: acknowledgements of an upload", blind: true,
			hour: func(_ int, h *hourResults) { h.arrived = []flow.Row{forged(row(tcp, 0, 0, mbit, 52))} },
			want: unknown(OneWay),
		},
		{
			name: "border only: a short attack that looks like replies", blind: true,
			hour: func(hour int, h *hourResults) {
				if hour == 20 {
					h.answers = []flow.Row{forged(row(tcp, 80, 0, 1000*mbit, 1000))}
				}
			},
			want: unknown(OneWay),
		},
		{
			name: "border only: a flood that may hide replies", blind: true,
			hour: func(_ int, h *hourResults) {
				h.answers = []flow.Row{forged(row(udp, 0, 0, 1000*mbit, 800)), forged(row(tcp, 443, 0, mbit, 1000))}
			},
			want: unknown(OneWay),
		},
		{
			name: "border only: several links", blind: true, links: []inventory.Link{{Prefix: other, PE: "pe2", Interface: "Gi0/0/1"}},
			want: ledger.Report{Unknown: []ledger.Unknown{{Prefix: prefix, Why: SeveralLinks}, {Prefix: other, Why: SeveralLinks}}},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inv := inventory.New()
			if err := inv.Put(&inventory.Customer{
				ID: "uni", Name: "University", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")},
				Links: append([]inventory.Link{{Prefix: prefix, PE: "pe1", Interface: "Gi0/0/1"}}, tt.links...),
			}); err != nil {
				t.Fatal(err)
			}
			n, u := networkOf(&inv), newTrafficHistory()
			hours := func(d *dayStats, change func(int, *hourResults)) {
				for hour := range hoursOfDay {
					h := &hourResults{volume: []flow.Row{row(0, 0, 0, mbit, 500), forged(row(0, 0, 0, 1000*mbit, 800))}}
					if tt.blind {
						received := flow.Row{Destination: netip.MustParseAddr("203.0.113.0"), Bytes: mbit}
						h.volume, h.received = h.volume[1:], []flow.Row{received}
					}
					if change != nil {
						change(hour, h)
					}
					for _, r := range h.sent { // The total volume includes these flows.
						h.volume = append(h.volume, flow.Row{Exporter: r.Exporter, Input: r.Input, Bytes: r.Bytes, Samples: r.Samples, Rate: r.Rate})
					}
					h.family[ipv4], h.arrived = h.volume, append(h.arrived, h.answers...)
					d.addHour(n, hour, h)
				}
			}
			for back := 5; back > 0; back-- {
				d := newDayStats(firstDay - ledger.Day(back))
				hours(d, nil)
				u.add(d)
			}
			d := newDayStats(firstDay)
			hours(d, tt.hour)
			got := classifyDay(n, d, u, func(*link) linkHistory { return linkHistory{unseen: tt.seen, elsewhere: tt.elsewhere} })
			tt.want.Day, tt.want.Over, got.Note = firstDay, true, ""
			if diff := cmp.Diff(tt.want, got, cmpopts.EquateComparable(netip.Prefix{})); diff != "" {
				t.Errorf("classifyDay() (-want +got):\n%s", diff)
			}
		})
	}
}

// TestInterfaceOfNormalizesNames checks that the different spellings of router and interface names
// in the inventory and in flows identify the same interface.
func TestInterfaceOfNormalizesNames(t *testing.T) {
	inv := inventory.New()
	n := networkOf(&inv)
	for inventoried, flow := range map[string]string{
		"GigabitEthernet0/0/1": "Gi0/0/1", "Bundle-Ether10": "BE10", "FourHundredGigE0/0/0/1": "FH0/0/0/1", "TwentyFiveGigE0/0/0/1": "TF0/0/0/1",
		"TwoHundredGigE0/0/0/1": "TH0/0/0/1", "HundredGigE0/0/0/1.20": "Hu0/0/0/1.20", "et-0/0/3": "et-0/0/3.0",
	} {
		if a, b := n.interfaceOf("pe1", inventoried), n.interfaceOf("PE1.example.net", flow); a != b {
			t.Errorf("interfaceOf(%q) = %v and interfaceOf(%q) = %v, want them equal", inventoried, a, flow, b)
		}
	}
}
