package detect

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestRepeatedProtocolChangesExtendRulesToUnusedProtocols changes the protocol of a flood every 12
// s. After the second change, but not the first, the rules must cover unused protocols. They must
// spare the ICMP errors of path MTU discovery, small pings, DNS responses, and protocols that the
// target uses.
func TestRepeatedProtocolChangesExtendRulesToUnusedProtocols(t *testing.T) {
	// In a row, icmp is the protocol number of ICMP or ICMPv6. The fields ping and tooBig are the
	// types of an echo request and of the error for path MTU discovery.
	for name, tt := range map[string]struct {
		target             netip.Prefix
		icmp, ping, tooBig uint8
		sources            uint64 // 0 for spoofed sources
		usesUDP            bool
	}{
		"IPv4":              {target: host, icmp: 1, ping: 8, tooBig: 3},
		"IPv6":              {target: prefix("2001:db8::9/128"), icmp: 58, ping: 128, tooBig: 2},
		"bots":              {target: host, icmp: 1, ping: 8, tooBig: 3, sources: 2000},
		"a target with UDP": {target: host, icmp: 1, ping: 8, tooBig: 3, usesUDP: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newSimulation(t, "{}")
			w.usual = nil
			usual := []sim.Stream{downloads(), visitors()}
			if tt.usesUDP {
				usual = append(usual, sim.Stream{PPS: 2e3, Protocol: 17, To: sim.Values{{5004}}, Size: sim.Values{{200}}, Crowd: 9, Sources: 40, Flows: 40})
			}
			rules := map[string][]flowspec.Match{}
			w.onReport = func(r AttackUpdate) {
				if rules[r.ID] = allMatches(&r.Result); r.Ended {
					delete(rules, r.ID)
				}
			}
			// flood plays 12 s of 2.2 Gbps with the given IP protocol and packet length.
			flood := func(protocol uint8, length int) {
				stream := sim.Stream{PPS: 2.2e9 / 8 / float64(length), Protocol: protocol, Size: sim.Values{{length}}, Crowd: tt.sources, Sources: tt.sources, Flows: tt.sources}
				w.play(12, tt.target, append(usual, stream)...)
			}
			// check compares with want whether any current rule matches the packet p to the target.
			check := func(what string, p flowspec.Packet, want bool) {
				t.Helper()
				p.Src = tt.target.Addr().Next()
				p.Dst = tt.target.Addr()
				got := false
				for _, matches := range rules {
					for _, m := range matches {
						got = got || m.Matches(&p)
					}
				}
				if got != want {
					t.Errorf("rules %v match %s: %t, want %t", rules, what, got, want)
				}
			}
			udp := flowspec.Packet{Protocol: 17, HasPorts: true, SrcPort: 40000, DstPort: 5004, Length: 1005}
			w.play(100, tt.target, usual...)
			// The flood uses SCTP, then ESP, and then GRE.
			flood(132, 642)
			flood(50, 1337)
			check("UDP after one change", udp, false)
			flood(47, 1300)
			if len(rules) != 1 {
				t.Errorf("rules = %v, want either discards or a rate limit", rules)
			}
			check("UDP", udp, !tt.usesUDP)
			check("ESP of another length", flowspec.Packet{Protocol: 50, Length: 605}, true)
			check("a large ping", flowspec.Packet{Protocol: tt.icmp, HasPorts: true, ICMPType: tt.ping, Length: 818}, true)
			check("a small ping", flowspec.Packet{Protocol: tt.icmp, HasPorts: true, ICMPType: tt.ping, Length: 104}, false)
			check("an error of path MTU discovery", flowspec.Packet{Protocol: tt.icmp, HasPorts: true, ICMPType: tt.tooBig, ICMPCode: 4, Length: 576}, false)
			check("a DNS response", flowspec.Packet{Protocol: 17, HasPorts: true, SrcPort: 53, DstPort: 40000, Length: 1200}, false)
		})
	}
}

// TestRulesCoverUnusedProtocolsOnlyAfterHarmfulVectorChanges plays a series of floods for 12 s
// each, and checks whether the rules then also match GRE, which the attacker has not used.
func TestRulesCoverUnusedProtocolsOnlyAfterHarmfulVectorChanges(t *testing.T) {
	reflection := func(port, length int, bits float64) sim.Stream {
		return sim.Stream{PPS: bits / 8 / float64(length), Protocol: 17, From: sim.Values{{port}}, Size: sim.Values{{length}}}
	}
	rotation := func(bits float64) [][]sim.Stream {
		// The amplifiers are NTP, CLDAP and SSDP.
		return [][]sim.Stream{{reflection(123, 468, bits)}, {reflection(389, 1400, bits)}, {reflection(1900, 330, bits)}}
	}
	ntp := reflection(123, 468, 2e9)
	syns := sim.Stream{PPS: 500e3, Protocol: 6, To: sim.Values{{443}}, Size: sim.Values{{40}}, Flags: sim.Values{{2}}}
	for name, tt := range map[string]struct {
		floods            [][]sim.Stream
		quiet, late, want bool
	}{
		"three amplifiers":                  {floods: rotation(2e9), want: true},
		"floods that fit the line":          {floods: rotation(2e8)},
		"a target with a sparse baseline":   {floods: rotation(2e9), quiet: true},
		"a second vector with late records": {floods: [][]sim.Stream{{ntp}, {ntp}, {ntp, syns}, {ntp, syns}}, late: true},
	} {
		l := newClosedLoop(t, 1e9)
		if tt.late {
			l.export = func(f *decode.Flow) { f.Age = 10 * time.Second }
		}
		target := host
		if tt.quiet {
			target = prefix("10.1.7.7/32")
		}
		var matches []flowspec.Match
		l.onReport = func(r AttackUpdate) { matches = append(matches, allMatches(&r.Result)...) }
		for _, flood := range tt.floods {
			for range 12 {
				for _, stream := range flood {
					l.send(target, stream)
				}
				l.run(1)
			}
		}
		gre := sim.Stream{PPS: 1, Protocol: 47, Size: sim.Values{{900}}}
		packet := newSample(flowOf(gre.RandomPacket(l.random, target, 1)))
		if got := packet.matches(matches); got != tt.want || len(matches) == 0 {
			t.Errorf("%s: rules match GRE = %t, want %t and at least one rule; rules: %v", name, got, tt.want, matches)
		}
	}
}
