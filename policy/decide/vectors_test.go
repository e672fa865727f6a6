package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// catchAllWorld returns a world whose only policy discards every vector.
func catchAllWorld(t testing.TB) *world {
	t.Helper()
	return newWorld(t, baseDocsWithout([]string{"amplification", "floods"}, &inventory.Policy{Name: "all", Action: attack.Action{Kind: attack.Discard}, Groups: []string{"edge"}})...)
}

// TestEachVectorHasExpectedMatchesAndDescription checks the matches of every vector in IPv4 and
// IPv6, and that each vector has a description.
func TestEachVectorHasExpectedMatchesAndDescription(t *testing.T) {
	amplification := func(port string) []string {
		return []string{"proto udp sport " + port, "proto udp frag any:is-fragment"}
	}
	both := func(text string) [2][]string { return [2][]string{{text}, {text}} }
	// Each value holds the matches for IPv4 and for IPv6. The unknown vector matches ESP because
	// its signal names protocol 50.
	want := map[attack.Vector][2][]string{
		attack.VectorDNSAmplification:          {amplification("53"), amplification("53")},
		attack.VectorNTPAmplification:          {amplification("123"), amplification("123")},
		attack.VectorMemcachedAmplification:    {amplification("11211"), amplification("11211")},
		attack.VectorSSDPAmplification:         {amplification("1900"), amplification("1900")},
		attack.VectorCLDAPAmplification:        {amplification("389"), amplification("389")},
		attack.VectorCharGenAmplification:      {amplification("19"), amplification("19")},
		attack.VectorSNMPAmplification:         {amplification("161"), amplification("161")},
		attack.VectorQOTDAmplification:         {amplification("17"), amplification("17")},
		attack.VectorTFTPAmplification:         {amplification("69"), amplification("69")},
		attack.VectorPortmapAmplification:      {amplification("111"), amplification("111")},
		attack.VectorNetBIOSAmplification:      {amplification("137"), amplification("137")},
		attack.VectorSLPAmplification:          {amplification("427"), amplification("427")},
		attack.VectorRIPv1Amplification:        {amplification("520"), amplification("520")},
		attack.VectorMSSQLAmplification:        {amplification("1434"), amplification("1434")},
		attack.VectorARMSAmplification:         {amplification("3283"), amplification("3283")},
		attack.VectorRDPAmplification:          {amplification("3389"), amplification("3389")},
		attack.VectorWSDiscoveryAmplification:  {amplification("3702"), amplification("3702")},
		attack.VectorMDNSAmplification:         {amplification("5353"), amplification("5353")},
		attack.VectorCoAPAmplification:         {amplification("5683"), amplification("5683")},
		attack.VectorUbiquitiAmplification:     {amplification("10001"), amplification("10001")},
		attack.VectorPlexAmplification:         {amplification("32410|32414"), amplification("32410|32414")},
		attack.VectorDHCPDiscoverAmplification: {amplification("37810"), amplification("37810")},
		attack.VectorTCPAmplification:          both("proto tcp tcp-flags syn+ack"),
		attack.VectorUDPFlood:                  both("proto udp"),
		attack.VectorSYNFlood:                  both("proto tcp tcp-flags syn&!any:ack"),
		attack.VectorACKFlood:                  both("proto tcp tcp-flags ack&!any:syn+rst"),
		attack.VectorRSTFlood:                  both("proto tcp tcp-flags rst"),
		attack.VectorTCPFlood:                  both("proto tcp"),
		attack.VectorICMPFlood: {
			{"proto icmp icmp-type <=2|>=4", "proto icmp frag any:is-fragment"},
			{"proto icmpv6 icmp-type 0|5-132|>=138", "proto icmpv6 frag any:is-fragment"},
		},
		attack.VectorFragmentFlood: both("frag any:is-fragment+first-fragment"),
		attack.VectorGREFlood:      both("proto gre"),
		attack.VectorESPFlood:      both("proto esp"),
		attack.VectorCarpetBombing: both(""),
		attack.VectorUnknown:       both("proto esp"),
	}
	for _, info := range attack.Vectors() {
		for i, target := range []string{"198.51.100.7/32", "2001:db8:100::7/128"} {
			t.Run(fmt.Sprint(info.Name, " ", target), func(t *testing.T) {
				w := catchAllWorld(t)
				m := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, info.Name, pfxs(target), func(s *attack.Signal) {
					if info.NeedsProtocol {
						s.Protocols = []uint8{50}
					}
				})).Mitigations[0]
				var texts []string
				for _, v := range want[info.Name][i] {
					text := "dst " + target
					if v != "" {
						text += " " + v
					}
					match, err := flowspec.ParseMatch(text)
					if err != nil {
						t.Fatal(err)
					}
					texts = append(texts, match.String())
				}
				var got []string
				for _, r := range m.Rules {
					if err := flowspec.CheckSafe(r.Match); err != nil {
						t.Error(err)
					}
					got = append(got, r.Match.String())
				}
				if diff := cmp.Diff(texts, got); diff != "" {
					t.Errorf("matches (-want +got):\n%s", diff)
				}
				if info.Description == "" {
					t.Error("Description is empty, want a text")
				}
			})
		}
	}
	if len(want) != len(attack.Vectors()) {
		t.Errorf("attack.Vectors() has %d vectors, want %d, one for each row of this test", len(attack.Vectors()), len(want))
	}
}

// TestVectorRulesMatchOnlyAttackPackets checks that the rules of several vectors, after encoding
// and decoding, match the packets of the attack and no similar ones.
func TestVectorRulesMatchOnlyAttackPackets(t *testing.T) {
	const fin, syn, rst, psh, ack = flowspec.FIN, flowspec.SYN, flowspec.RST, flowspec.PSH, flowspec.ACK
	tcp := func(flags uint16) flowspec.Packet {
		return flowspec.Packet{Protocol: 6, HasPorts: true, SrcPort: 443, DstPort: 50000, TCPFlags: flags}
	}
	udp := func(port uint16) flowspec.Packet {
		return flowspec.Packet{Protocol: 17, HasPorts: true, SrcPort: port, DstPort: 50000}
	}
	// The function part returns a packet with the given More Fragments flag and fragment offset.
	part := func(proto uint8, more bool, offset uint16) flowspec.Packet {
		return flowspec.Packet{Protocol: proto, HasPorts: offset == 0, SrcPort: 4444, Fragment: flowspec.FragmentBits(false, more, offset)}
	}
	// The rules must match the packets in taken, and must not match those in left.
	rows := []struct {
		vector      attack.Vector
		taken, left []flowspec.Packet
	}{
		{
			attack.VectorACKFlood,
			[]flowspec.Packet{tcp(ack), tcp(psh | ack), tcp(fin | ack)},
			[]flowspec.Packet{tcp(syn), tcp(syn | ack), tcp(rst), tcp(rst | ack), tcp(0), udp(443), part(6, true, 185)},
		},
		{
			attack.VectorRSTFlood,
			[]flowspec.Packet{tcp(rst), tcp(rst | ack)},
			[]flowspec.Packet{tcp(ack), tcp(syn), tcp(syn | ack), tcp(fin | ack), udp(443)},
		},
		{
			attack.VectorSYNFlood,
			[]flowspec.Packet{tcp(syn), tcp(syn | psh)},
			[]flowspec.Packet{tcp(syn | ack), tcp(ack), tcp(rst)},
		},
		{
			attack.VectorTCPAmplification,
			[]flowspec.Packet{tcp(syn | ack)},
			[]flowspec.Packet{tcp(syn), tcp(ack), tcp(rst | ack), tcp(psh | ack)},
		},
		{
			attack.VectorFragmentFlood,
			[]flowspec.Packet{part(17, true, 0), part(17, true, 185), part(17, false, 370), part(6, true, 0), part(50, false, 1)},
			[]flowspec.Packet{part(17, false, 0), tcp(ack), udp(53)},
		},
		{
			attack.VectorDNSAmplification,
			[]flowspec.Packet{udp(53), part(17, true, 185), part(17, false, 370)},
			[]flowspec.Packet{udp(123), part(17, true, 0), part(6, true, 185), tcp(ack)},
		},
		{
			attack.VectorPlexAmplification,
			[]flowspec.Packet{udp(32410), udp(32414)},
			[]flowspec.Packet{udp(32411), udp(32413), udp(32415)},
		},
		{attack.VectorESPFlood, []flowspec.Packet{{Protocol: 50}}, []flowspec.Packet{{Protocol: 51}, {Protocol: 47}, udp(4500)}},
	}
	for _, row := range rows {
		for _, ends := range [][2]string{{"192.0.2.9/32", "198.51.100.7/32"}, {"2001:db8:ffff::9/128", "2001:db8:100::7/128"}} {
			t.Run(fmt.Sprint(row.vector, " ", ends[1]), func(t *testing.T) {
				w := catchAllWorld(t)
				m := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, row.vector, pfxs(ends[1]))).Mitigations[0]
				wire := overTheWire(t, m.Rules)
				acts := func(p flowspec.Packet) bool {
					p.Src, p.Dst, p.Length = pfx(ends[0]).Addr(), pfx(ends[1]).Addr(), 100
					return slices.ContainsFunc(wire, func(m flowspec.Match) bool { return m.Matches(&p) })
				}
				for _, p := range row.taken {
					if !acts(p) {
						t.Errorf("attack packet %+v is not matched, want a match", p)
					}
				}
				for _, p := range row.left {
					if acts(p) {
						t.Errorf("other packet %+v is matched, want no match", p)
					}
				}
			})
		}
	}
}

// TestVectorNotesWarnAboutSideEffects checks that a mitigation's notes warn about legitimate
// traffic that its vector's rules match, and about attack traffic that they miss.
func TestVectorNotesWarnAboutSideEffects(t *testing.T) {
	rows := []struct {
		vector attack.Vector
		change func(*attack.Signal)
		want   string
	}{
		{attack.VectorACKFlood, nil, "limit the rate, a discard cuts all connections"},
		{attack.VectorRSTFlood, nil, "real resets look the same"},
		{attack.VectorTCPAmplification, nil, "keeps it from opening any"},
		{attack.VectorFragmentFlood, nil, "whatever is fragmented on its way"},
		{attack.VectorFragmentFlood, func(s *attack.Signal) { s.DestinationPorts = []flowspec.Range{flowspec.One(80)} }, "those that the signal names are not matched"},
		{attack.VectorESPFlood, nil, "own IPsec tunnels"},
		{attack.VectorGREFlood, nil, "own GRE tunnels"},
		{attack.VectorTFTPAmplification, nil, "RFC 1350 section 4"},
		{attack.VectorDNSAmplification, nil, "whatever their ports were"},
	}
	for _, row := range rows {
		t.Run(fmt.Sprint(row.vector, " ", row.want), func(t *testing.T) {
			w := catchAllWorld(t)
			change := row.change
			if change == nil {
				change = func(*attack.Signal) {}
			}
			m := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, row.vector, pfxs("198.51.100.7/32"), change)).Mitigations[0]
			if notes := strings.Join(m.Notes, "\n"); !strings.Contains(notes, row.want) {
				t.Errorf("notes = %q, want substring %q", notes, row.want)
			}
		})
	}
}

// TestVectorFixSuggestsIntendedVector checks that VectorFix suggests the intended vector for a
// misspelled name, and lists all vectors otherwise.
func TestVectorFixSuggestsIntendedVector(t *testing.T) {
	all := "write one of dns_amplification, ntp_amplification, "
	rows := []struct{ wrong, want string }{
		{"dns_amplificaton", "write dns_amplification; "},
		{"DNS_Amplification", "write dns_amplification; "},
		{"syn-flood", "write syn_flood; "},
		{"ackflood", "write ack_flood; "},
		{"unknow", "write unknown; "},
		{"teardrop", all},
		{"", all},
		{"x", all},
		{strings.Repeat("udp_flood", 100), all},
	}
	for _, row := range rows {
		t.Run(row.wrong, func(t *testing.T) {
			if got := attack.VectorFix("write", attack.Vector(row.wrong)); !strings.HasPrefix(got, row.want) {
				t.Errorf("VectorFix(%q) = %q, want prefix %q", row.wrong, got, row.want)
			}
		})
	}
}

// TestICMPRulesExemptPMTUAndNeighbourDiscovery checks that a signal's ICMP rules never match the
// types needed for path MTU discovery and neighbour discovery, even if the signal names other
// protocols too.
func TestICMPRulesExemptPMTUAndNeighbourDiscovery(t *testing.T) {
	rows := []struct {
		target, src string
		proto       uint8
		spared      []uint8
		taken       []uint8
	}{
		{"198.51.100.7/32", "192.0.2.9/32", 1, []uint8{3}, []uint8{0, 5, 8, 11, 13}},
		{"2001:db8:100::7/128", "2001:db8:ffff::9/128", 58, []uint8{1, 2, 3, 4, 133, 134, 135, 136, 137}, []uint8{128, 129, 130, 200}},
	}
	for _, row := range rows {
		for _, v := range []attack.Vector{attack.VectorICMPFlood, attack.VectorUnknown, attack.VectorCarpetBombing} {
			t.Run(fmt.Sprint(v, row.target), func(t *testing.T) {
				w := catchAllWorld(t)
				m := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, v, pfxs(row.target), func(s *attack.Signal) {
					if v != attack.VectorICMPFlood {
						s.Protocols = []uint8{17, row.proto, 6}
					}
				})).Mitigations[0]
				acts := func(p flowspec.Packet) bool {
					p.Src, p.Dst, p.HasPorts, p.Length = pfx(row.src).Addr(), pfx(row.target).Addr(), true, 100
					return slices.ContainsFunc(overTheWire(t, m.Rules), func(m flowspec.Match) bool { return m.Matches(&p) })
				}
				for _, n := range row.spared {
					if acts(flowspec.Packet{Protocol: row.proto, ICMPType: n}) {
						t.Errorf("ICMP type %d is matched, want it exempt", n)
					}
				}
				for _, n := range row.taken {
					if !acts(flowspec.Packet{Protocol: row.proto, ICMPType: n}) {
						t.Errorf("ICMP type %d is exempt, want it matched", n)
					}
				}
				if !acts(flowspec.Packet{Protocol: row.proto, ICMPType: 3, Fragment: flowspec.FragmentBits(false, true, 1480)}) {
					t.Error("a non-initial ICMP fragment is not matched, want a match")
				}
			})
		}
	}
}

// TestSignalHintsNarrowMatch checks that the protocols, ports, lengths and sources in a signal are
// intersected with the matches of its vector. Ports do not apply to rules for fragments, and long
// lists are split over several rules.
func TestSignalHintsNarrowMatch(t *testing.T) {
	one := flowspec.One
	rows := []struct {
		name   string
		vector attack.Vector
		change func(*attack.Signal)
		want   []string
	}{
		{"protocol of the vector", dns, func(s *attack.Signal) { s.Protocols = []uint8{6, 17} }, []string{"proto udp sport 53", "proto udp frag any:is-fragment"}},
		{
			"ports around the vector's", dns, func(s *attack.Signal) { s.SourcePorts = []flowspec.Range{{Lo: 0, Hi: 65535}} },
			[]string{"proto udp sport 53", "proto udp frag any:is-fragment"},
		},
		{
			"destination port", dns, func(s *attack.Signal) { s.DestinationPorts = []flowspec.Range{one(443)} },
			[]string{"proto udp dport 443 sport 53", "proto udp frag any:is-fragment"},
		},
		{
			"lengths narrow the fragments, too", dns, func(s *attack.Signal) { s.PacketLengths = []flowspec.Range{{Lo: 500, Hi: 1500}} },
			[]string{"proto udp sport 53 len 500-1500", "proto udp len 500-1500 frag any:is-fragment"},
		},
		{
			"sources", dns, func(s *attack.Signal) { s.SourcePrefixes = pfxs("192.88.99.0/24", "8.8.8.0/24", "8.8.8.8/32") },
			[]string{
				"src 8.8.8.0/24 proto udp sport 53", "src 8.8.8.0/24 proto udp frag any:is-fragment",
				"src 192.88.99.0/24 proto udp sport 53", "src 192.88.99.0/24 proto udp frag any:is-fragment",
			},
		},
		{"touching ranges are joined", attack.VectorUDPFlood, func(s *attack.Signal) {
			s.DestinationPorts = []flowspec.Range{{Lo: 10, Hi: 20}, {Lo: 21, Hi: 30}, {Lo: 15, Hi: 16}}
		}, []string{"proto udp dport 10-30"}},
		{"long lists are split", attack.VectorUDPFlood, func(s *attack.Signal) {
			s.SourcePorts = []flowspec.Range{{Lo: 10, Hi: 20}, {Lo: 30, Hi: 40}, one(50), {Lo: 60, Hi: 70}, one(80)}
		}, []string{"proto udp sport 10-20|30-40|50", "proto udp sport 60-70|80"}},
		{"ports without a protocol", attack.VectorCarpetBombing, func(s *attack.Signal) { s.DestinationPorts = []flowspec.Range{one(80)} }, []string{"proto tcp|udp dport 80"}},
		{"ports with a protocol that has none", attack.VectorCarpetBombing, func(s *attack.Signal) {
			s.Protocols, s.DestinationPorts = []uint8{47, 17}, []flowspec.Range{one(80)}
		}, []string{"proto udp dport 80"}},
		{"protocol of fragments", attack.VectorFragmentFlood, func(s *attack.Signal) {
			s.Protocols, s.SourcePorts = []uint8{17}, []flowspec.Range{one(53)}
		}, []string{"proto udp frag any:is-fragment+first-fragment"}},
		{"fragments of ICMP", attack.VectorFragmentFlood, func(s *attack.Signal) {
			s.Protocols = []uint8{1, 17}
		}, []string{"proto icmp|udp frag any:is-fragment+first-fragment"}},
		{"ports of a flood of ACKs", attack.VectorACKFlood, func(s *attack.Signal) {
			s.DestinationPorts = []flowspec.Range{one(443)}
		}, []string{"proto tcp dport 443 tcp-flags ack&!any:syn+rst"}},
		{"ports of handshakes", attack.VectorTCPAmplification, func(s *attack.Signal) {
			s.SourcePorts = []flowspec.Range{one(80), one(443)}
		}, []string{"proto tcp sport 80|443 tcp-flags syn+ack"}},
		{
			"many protocols", attack.VectorUnknown, func(s *attack.Signal) { s.Protocols = []uint8{50, 51, 52, 53, 54, 55, 56} },
			[]string{"proto esp|51|52|53|54", "proto 55|56"},
		},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := catchAllWorld(t)
			m := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, row.vector, pfxs("198.51.100.7/32"), row.change)).Mitigations[0]
			var want, got []string
			for _, text := range row.want {
				match, err := flowspec.ParseMatch("dst 198.51.100.7/32 " + text)
				if err != nil {
					t.Fatal(err)
				}
				want = append(want, match.String())
			}
			for _, r := range m.Rules {
				got = append(got, r.Match.String())
			}
			slices.Sort(want)
			slices.Sort(got)
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("matches (-want +got):\n%s", diff)
			}
		})
	}
}
