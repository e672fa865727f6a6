package detect

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestRotatingVectorsWidenTheRules changes the protocol of a flood every 12 s. After the second
// change, but not the first, the rules must cover unused protocols. They must spare the ICMP errors
// of path MTU discovery, small pings, DNS responses, and protocols that the target uses.
func TestRotatingVectorsWidenTheRules(t *testing.T) {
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
			flood := func(protocol uint8, length int) {
				stream := sim.Stream{PPS: 2.2e9 / 8 / float64(length), Protocol: protocol, Size: sim.Values{{length}}, Crowd: tt.sources, Sources: tt.sources, Flows: tt.sources}
				w.play(12, tt.target, append(usual, stream)...)
			}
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
