package flowspec

import (
	"net/netip"
	"testing"
)

// TestConflictExplainsUnsatisfiableMatch checks that Conflict names the contradicting conditions of
// a match that no packet can satisfy, and returns "" for other matches.
func TestConflictExplainsUnsatisfiableMatch(t *testing.T) {
	for _, tt := range []struct{ name, match, want string }{
		{"nothing but a protocol", "ipv4 proto icmp", ""},
		{"ports without a protocol", "ipv4 sport 53", ""},
		{"ports and one protocol that has them", "ipv4 proto icmp|udp sport 53", ""},
		{"ports of ICMP", "ipv4 proto icmp sport 53", `no packet matches: "sport 53" requires protocol tcp or udp, but the match specifies "proto icmp"`},
		{"ports of GRE by comparison", "ipv4 proto >=18 port 53", `no packet matches: "port 53" requires protocol tcp or udp, but the match specifies "proto >=18"`},
		{"flags of UDP", "ipv4 proto udp tcp-flags syn", `no packet matches: "tcp-flags syn" requires protocol tcp, but the match specifies "proto udp"`},
		{"flags and a port of UDP", "ipv4 proto udp dport 80 tcp-flags syn", `no packet matches: "tcp-flags syn" requires protocol tcp, but the match specifies "proto udp"`},
		{"ICMP type of TCP", "ipv4 proto tcp icmp-type 8", `no packet matches: "icmp-type 8" requires protocol icmp, but the match specifies "proto tcp"`},
		{"ICMP of the other family", "ipv6 proto icmp icmp-type 128", `no packet matches: "icmp-type 128" requires protocol icmpv6, but the match specifies "proto icmp"`},
		{"ICMPv6", "ipv6 proto icmpv6 icmp-type 128", ""},
		{"ports and ICMP", "ipv4 dport 80 icmp-type 8", `no packet matches: "dport 80" requires protocol tcp or udp, but "icmp-type 8" requires icmp`},
		{
			"ports of later fragments", "ipv4 proto udp sport 53 frag is-fragment",
			`no packet matches: "frag is-fragment" selects only non-initial fragments, which lack the header that "sport 53" needs`,
		},
		{"ports of first fragments", "ipv4 proto udp sport 53 frag first-fragment", ""},
		{"ports without later fragments", "ipv4 proto udp sport 53 frag !is-fragment", ""},
		{"later fragments", "ipv4 proto udp frag is-fragment", ""},
		{"bits that no fragment has", "ipv4 frag is-fragment+first-fragment", `no packet matches: no value satisfies "frag is-fragment+first-fragment"`},
		{"an empty range", "ipv4 dport >100&<50", `no packet matches: no value satisfies "dport >100&<50"`},
		{"no value between the bounds", "ipv4 len >5&<6", `no packet matches: no value satisfies "len >5&<6"`},
		{"one value between the bounds", "ipv4 len >5&<7", ""},
		{"no protocol at all", "ipv4 proto >5&<5", `no packet matches: no value satisfies "proto >5&<5"`},
		{"a flag that is set and not set", "ipv4 tcp-flags syn&!syn", `no packet matches: no value satisfies "tcp-flags syn&!syn"`},
		{"the usual flags", "ipv4 tcp-flags syn&!ack", ""},
		{"port agrees with sport", "ipv4 port 53 sport 53 dport 80", ""},
		{"port agrees with neither sport nor dport", "ipv4 port 53 sport 54 dport 80", "no packet matches: no pair of source and destination ports satisfies all port conditions"},
		{"prefixes alone", "dst 203.0.113.0/24 src 192.0.2.0/24", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m, err := ParseMatch(tt.match)
			if err != nil {
				t.Fatal(err)
			}
			if got := m.Conflict(); got != tt.want {
				t.Errorf("Conflict() = %q\nwant %q", got, tt.want)
			}
		})
	}
}

// TestConflictReportedIffNoPacketMatches checks on random combinations of simple conditions that
// Conflict returns a reason if and only if none of conflictTestPackets matches.
func TestConflictReportedIffNoPacketMatches(t *testing.T) {
	world := conflictTestPackets()
	parts := map[ComponentType][]string{
		IPProtocol: {"proto icmp", "proto tcp|udp", "proto gre", "proto >=7", "proto <6", "proto >6&<17"},
		Port:       {"port 1", "port <1", "port 1&2"}, DestinationPort: {"dport 2", "dport >1", "dport <1&>0"}, SourcePort: {"sport 0", "sport 1-2"},
		ICMPType: {"icmp-type 1", "icmp-type >1&<2"}, TCPFlags: {"tcp-flags syn&!fin", "tcp-flags syn&!syn", "tcp-flags any:syn+fin"},
		Fragment: {"frag is-fragment", "frag !is-fragment", "frag is-fragment+first-fragment", "frag last-fragment", "frag any:is-fragment+first-fragment"},
	}
	r := newRand(12)
	matched, conflicts := 0, 0
	for range 2000 {
		text := "ipv4"
		for ct := IPProtocol; ct <= Fragment; ct++ {
			if p := parts[ct]; len(p) > 0 && r.IntN(3) == 0 {
				text += " " + p[r.IntN(len(p))]
			}
		}
		m, err := ParseMatch(text)
		if err != nil {
			continue // no condition was chosen
		}
		hit := false
		for i := range world {
			if hit = m.Matches(&world[i]); hit {
				break
			}
		}
		conflict := m.Conflict()
		if hit != (conflict == "") {
			t.Fatalf("%s: some packet matches = %t, Conflict() = %q; want a conflict exactly if no packet matches", text, hit, conflict)
		}
		if hit {
			matched++
		} else {
			conflicts++
		}
	}
	if matched < 100 || conflicts < 100 {
		t.Errorf("got %d satisfiable and %d conflicting matches, want at least 100 of each", matched, conflicts)
	}
}

// conflictTestPackets returns packets with all combinations of the field values that the conditions
// in TestConflictReportedIffNoPacketMatches distinguish.
func conflictTestPackets() []Packet {
	a := netip.MustParseAddr("203.0.113.1")
	var out []Packet
	for _, protocol := range []uint8{1, 2, 6, 7, 17, 47} {
		for _, bits := range fragmentStates() {
			base := Packet{Src: a, Dst: a, Protocol: protocol, HasPorts: true, Fragment: bits}
			switch protocol {
			case protoICMP:
				for kind := range uint8(4) {
					p := base
					p.ICMPType = kind
					out = append(out, p)
				}
			case protoTCP, protoUDP:
				for n := range uint16(64) {
					p := base
					p.SrcPort, p.DstPort, p.TCPFlags = n&3, n>>2&3, n>>4
					out = append(out, p)
				}
			default:
				out = append(out, base)
			}
		}
	}
	return out
}
