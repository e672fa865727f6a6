package flowspec

import (
	"encoding/binary"
	"fmt"
	mathbits "math/bits"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
)

// forEachDistinctPacket calls f with at least one packet from each class of packets that the
// components of ms can distinguish, so a property that holds for these packets holds for all
// packets of the family. It stops early if f returns false. If there would be more than
// maxDistinctPackets, it returns false without calling f.
func forEachDistinctPacket(ms []Match, f func(*Packet) bool) bool {
	family := ms[0].Family
	dst, src := distinctAddresses(ms, DestinationPrefix), distinctAddresses(ms, SourcePrefix)
	protocols := append(distinctValues(ms, IPProtocol), 1, 6, 17, 58)
	slices.Sort(protocols)
	protocols = slices.Compact(protocols)
	ports := distinctValues(ms, Port, DestinationPort, SourcePort)
	types, codes := distinctValues(ms, ICMPType), distinctValues(ms, ICMPCode)
	flags := distinctTCPFlags(ms)
	lengths, dscps, labels := distinctValues(ms, PacketLength), distinctValues(ms, DSCP), distinctValues(ms, FlowLabel)
	var frags []uint8
	for _, more := range []bool{false, true} {
		for offset := range uint16(2) {
			frags = append(frags, FragmentBits(false, more, offset))
			if family == IPv4 {
				frags = append(frags, FragmentBits(true, more, offset))
			}
		}
	}
	outer := len(dst) * len(src) * len(lengths) * len(dscps) * len(labels) * len(frags)
	if outer*(len(protocols)+len(ports)*len(ports)*(1+len(flags))+len(types)*len(codes)) > maxDistinctPackets {
		return false
	}
	// inner varies the transport header fields that exist for the packet's protocol.
	inner := func(p Packet) bool {
		for _, p.HasPorts = range []bool{false, true} {
			a, b, c, d, e := []uint64{0}, []uint64{0}, []uint64{0}, []uint64{0}, []uint64{0}
			if p.HasPorts && (p.Protocol == 6 || p.Protocol == 17) {
				a, b = ports, ports
			}
			if p.HasPorts && p.Protocol == 6 {
				c = flags
			}
			if p.HasPorts && (p.Protocol == 1 || p.Protocol == 58) {
				d, e = types, codes
			}
			for _, i := range a {
				for _, j := range b {
					for _, k := range c {
						for _, l := range d {
							for _, m := range e {
								p.SrcPort, p.DstPort, p.TCPFlags, p.ICMPType, p.ICMPCode = uint16(i), uint16(j), uint16(k), uint8(l), uint8(m)
								if !f(&p) {
									return false
								}
							}
						}
					}
				}
			}
		}
		return true
	}
	p := Packet{}
	for _, p.Dst = range dst {
		for _, p.Src = range src {
			for _, length := range lengths {
				for _, dscp := range dscps {
					for _, label := range labels {
						for _, p.Fragment = range frags {
							for _, protocol := range protocols {
								p.Length, p.DSCP, p.FlowLabel, p.Protocol = uint32(length), uint8(dscp), uint32(label), uint8(protocol)
								if !inner(p) {
									return true
								}
							}
						}
					}
				}
			}
		}
	}
	return true
}

// distinctValues returns one value for each combination of results that the components of the given
// types in ms can produce.
func distinctValues(ms []Match, types ...ComponentType) []uint64 {
	top := types[0].maxValue(ms[0].Family)
	if types[0] == PacketLength && ms[0].Family == IPv6 {
		top = 70_000
	}
	var all []Component
	values := []uint64{0, top}
	for _, m := range ms {
		for _, t := range types {
			if c, ok := m.Component(t); ok {
				all = append(all, c)
				for _, op := range c.Ops {
					values = append(values, min(op.Value, op.Value-1), op.Value, min(op.Value+1, top))
				}
			}
		}
	}
	return uniqueByKey(values, func(v uint64) (s string) {
		for _, c := range all {
			s += fmt.Sprint(c.numeric(v))
		}
		return s
	})
}

// uniqueByKey returns the first value for each distinct key, in the original order.
func uniqueByKey[T any](values []T, key func(T) string) (out []T) {
	seen := make(map[string]bool)
	for _, v := range values {
		if s := key(v); !seen[s] {
			seen[s] = true
			out = append(out, v)
		}
	}
	return out
}

func distinctTCPFlags(ms []Match) []uint64 {
	var all []Component
	for _, m := range ms {
		if c, ok := m.Component(TCPFlags); ok {
			all = append(all, c)
		}
	}
	if len(all) == 0 {
		return []uint64{0}
	}
	var values []uint64
	for v := range uint64(4096) {
		values = append(values, v)
	}
	return uniqueByKey(values, func(v uint64) string {
		var s [8]byte
		for i, c := range all {
			if c.mask(v) {
				s[i] = 1
			}
		}
		return string(s[:])
	})
}

// distinctAddresses returns addresses that each lie in a different subset of the prefixes of type t
// in ms.
func distinctAddresses(ms []Match, t ComponentType) []netip.Addr {
	zero := netip.IPv4Unspecified()
	if ms[0].Family == IPv6 {
		zero = netip.IPv6Unspecified()
	}
	var all []Component
	var bits []int // positions of the address bits that distinguish the prefixes
	for _, m := range ms {
		if c, ok := m.Component(t); ok {
			all = append(all, c)
			bits = append(bits, int(c.Offset), c.Prefix.Bits()-1, int(c.Offset)-1, c.Prefix.Bits())
		}
	}
	slices.Sort(bits)
	bits = slices.DeleteFunc(slices.Compact(bits), func(b int) bool { return b < 0 || b >= zero.BitLen() })
	values := []netip.Addr{zero}
	// Overlay the prefixes in every order, and then flip combinations of the distinguishing bits.
	for range all {
		for _, a := range slices.Clone(values) {
			for _, c := range all {
				b, v := a.AsSlice(), c.Prefix.Addr().AsSlice()
				for i := int(c.Offset); i < c.Prefix.Bits(); i++ {
					b[i/8] = b[i/8]&^(0x80>>(i%8)) | v[i/8]&(0x80>>(i%8))
				}
				x, _ := netip.AddrFromSlice(b)
				values = append(values, x)
			}
		}
		slices.SortFunc(values, netip.Addr.Compare)
		values = slices.Compact(values)
	}
	for _, a := range slices.Clone(values) {
		for n := range 1 << len(bits) {
			if len(bits) > 8 && mathbits.OnesCount(uint(n)) > 2 {
				// With many prefixes, flip at most two bits to save time.
				continue
			}
			b := a.AsSlice()
			for k, bit := range bits {
				b[bit/8] ^= byte(n>>k&1) << (7 - bit%8)
			}
			x, _ := netip.AddrFromSlice(b)
			values = append(values, x)
		}
	}
	return uniqueByKey(values, func(a netip.Addr) (s string) {
		for _, c := range all {
			s += fmt.Sprint(c.contains(a))
		}
		return s
	})
}

// randomMatchPair returns two matches of the same family with at most three components each. They
// often have the same component types, and are often nearly equal.
func randomMatchPair(r *rand.Rand) (a, b Match) {
	f := Family(1 + r.IntN(2))
	var types []ComponentType
	for range 1 + r.IntN(3) {
		for {
			t := DestinationPrefix + ComponentType(r.IntN(13))
			if r.IntN(3) == 0 {
				t = []ComponentType{IPProtocol, Port, DestinationPort, SourcePort, TCPFlags, Fragment}[r.IntN(6)]
			}
			if t.In(f) {
				types = append(types, t)
				break
			}
		}
	}
	slices.Sort(types)
	types = slices.Compact(types)
	a, b = Match{Family: f}, Match{Family: f}
	for _, t := range types {
		c := smallComponent(r, f, t)
		if r.IntN(5) > 0 {
			a.Components = append(a.Components, c)
		}
		switch r.IntN(6) {
		case 0:
		case 1, 2:
			b.Components = append(b.Components, c)
		default:
			b.Components = append(b.Components, smallComponent(r, f, t))
		}
	}
	for _, m := range []*Match{&a, &b} {
		if len(m.Components) == 0 {
			m.Components = []Component{smallComponent(r, f, types[0])}
		}
	}
	return a, b
}

// smallComponent returns a random component with at most three operators. Its values are mostly
// near zero or near the maximum, so that two such components often overlap.
func smallComponent(r *rand.Rand, f Family, t ComponentType) Component {
	c := randomComponent(r, f, t)
	if t.IsPrefix() {
		return c
	}
	c.Ops = c.Ops[:1+r.IntN(min(3, len(c.Ops)))]
	for i := range c.Ops {
		switch v := r.Uint64N(6); {
		case t == IPProtocol && r.IntN(2) == 0:
			c.Ops[i].Value = []uint64{1, 6, 17, 58}[r.IntN(4)]
		case t == Fragment:
		case t == TCPFlags:
			c.Ops[i].Value &= []uint64{7, 0x812, 0xfff}[r.IntN(3)]
		case r.IntN(5) == 0:
			c.Ops[i].Value = t.maxValue(f) - v
		default:
			c.Ops[i].Value = v
		}
	}
	return c
}

// maxDistinctPackets limits the run time of one test case to a few milliseconds.
const maxDistinctPackets = 20_000

// TestPropertySetRelationsAgreeWithBruteForce compares Inside, Disjoint, Empty and Conflict with
// the result of matching every distinguishable packet. The methods must have neither false
// positives nor false negatives.
func TestPropertySetRelationsAgreeWithBruteForce(t *testing.T) {
	r := newRand(31)
	var seen [2][2]int // counts of false and true results, for Inside and for Disjoint
	count := func(n *[2]int, is bool) {
		if is {
			n[1]++
		} else {
			n[0]++
		}
	}
	for want, cases := casesOf(40_000), 0; cases < want; {
		a, b := randomMatchPair(r)
		isInside, isDisjoint, isEmpty := true, true, true
		if !forEachDistinctPacket([]Match{a, b}, func(p *Packet) bool {
			inA, inB := a.Matches(p), b.Matches(p)
			isInside = isInside && (!inA || inB)
			isDisjoint = isDisjoint && !(inA && inB)
			isEmpty = isEmpty && !inA
			return isInside || isDisjoint || isEmpty
		}) {
			continue
		}
		cases++
		if got := a.Inside(b); got != isInside {
			t.Fatalf("%v inside %v: %t, want %t", a, b, got, isInside)
		}
		if got := a.Disjoint(b); got != isDisjoint || b.Disjoint(a) != isDisjoint {
			t.Fatalf("%v disjoint from %v: %t, want %t", a, b, got, isDisjoint)
		}
		if p, ok := findCommonPacket([]Match{a, b}); ok && !(a.Matches(&p) && b.Matches(&p)) {
			t.Fatalf("findCommonPacket = %+v, want a packet that matches both %v and %v", p, a, b)
		}
		if got := a.Empty(); got != isEmpty {
			t.Fatalf("%v empty: %t, want %t", a, got, isEmpty)
		}
		if conflict := a.Conflict(); isEmpty != (conflict != "") && !hasIPv6Length(a) {
			t.Fatalf("%v: empty = %t, Conflict() = %q; want a conflict exactly if the match is empty", a, isEmpty, conflict)
		}
		if isEmpty {
			continue
		}
		count(&seen[0], isInside)
		count(&seen[1], isDisjoint)
	}
	for i, n := range seen {
		if min(n[0], n[1]) < 2_000 {
			t.Errorf("%s: counts of false and true results = %v, want at least 2000 each", []string{"Inside", "Disjoint"}[i], n)
		}
	}
}

// hasIPv6Length reports whether m is an IPv6 match with a packet length component. Such a match may
// select packets above 65,535 octets, which Conflict does not consider.
func hasIPv6Length(m Match) bool { return m.Family == IPv6 && m.findComponent(PacketLength) != nil }

// TestInsideAndDisjoint checks, for pairs of matches, whether Inside reports the first as a subset
// of the second, and whether Disjoint reports that they share no packet.
func TestInsideAndDisjoint(t *testing.T) {
	for _, tt := range []struct {
		name, a, b       string
		inside, disjoint bool
	}{
		{"the same", "dst 203.0.113.0/24 proto udp", "dst 203.0.113.0/24 proto udp", true, false},
		{"narrower", "dst 203.0.113.7/32 proto udp sport 53", "dst 203.0.113.0/24 proto udp", true, false},
		{"wider", "dst 203.0.113.0/24", "dst 203.0.113.0/28", false, false},
		{"other destination", "dst 203.0.113.0/24", "dst 203.0.112.0/24", false, true},
		{"other family", "ipv4 proto tcp", "ipv6 proto tcp", false, true},
		{"ports touch", "ipv4 dport 1-10", "ipv4 dport 11-20", false, true},
		{"ports overlap", "ipv4 dport 1-10", "ipv4 dport 10-20", false, false},
		{"not equal", "ipv4 dport !=80", "ipv4 dport 80", false, true},
		{"ports imply the protocol", "ipv4 sport 53", "ipv4 proto tcp|udp", true, false},
		{"ports and another protocol", "ipv4 sport 53", "ipv4 proto icmp", false, true},
		{"ports and later fragments", "ipv4 sport 53", "ipv4 frag is-fragment", false, true},
		{"ports and first fragments", "ipv4 sport 53", "ipv4 frag first-fragment", false, false},
		{"all ports need a header", "ipv4 proto udp", "ipv4 dport 0-65535", false, false},
		{"all ports of packets that have some", "ipv4 tcp-flags syn", "ipv4 dport 0-65535", true, false},
		{"sport is inside port", "ipv4 sport 53", "ipv4 port 53", true, false},
		{"port is not inside sport", "ipv4 port 53", "ipv4 sport 53", false, false},
		{"port with sport and dport", "ipv4 port 53 sport 53 dport 80", "ipv4 sport 50-60", true, false},
		{"port matches the dport", "ipv4 sport 53 dport 80", "ipv4 port 80", true, false},
		{"port matches neither sport nor dport", "ipv4 sport 53 dport 80", "ipv4 port 443", false, true},
		{"flags", "ipv4 tcp-flags syn&!ack", "ipv4 tcp-flags syn", true, false},
		{"flags exclude", "ipv4 tcp-flags syn&!ack", "ipv4 tcp-flags ack", false, true},
		{"fragments", "ipv4 frag last-fragment", "ipv4 frag is-fragment", true, false},
		{"fragments exclude", "ipv4 frag first-fragment", "ipv4 frag is-fragment", false, true},
		{"an empty match is inside any match", "ipv4 dport >5&<6", "ipv4 proto gre", true, true},
		{"all lengths of IPv4", "ipv4 len >=1000", "ipv4 len 1000-65535", true, false},
		{"IPv6 lengths can exceed 65535", "ipv6 len >=1000", "ipv6 len 1000-65535", false, false},
		{"lengths of IPv6 above", "ipv6 len >65535", "ipv6 len 0-65535", false, true},
		{"offset", "dst ::7/64-128", "dst ::/64-120", true, false},
		{"offset, other end", "dst ::7/64-128", "dst ::8/64-128", false, true},
		{"offset and none", "dst 2001:db8::/32", "dst ::7/64-128", false, false},
		{"offset inside none", "dst 2001:db8::7/128", "dst ::7/64-128", true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a, b := ruleOf(t, tt.a).Match, ruleOf(t, tt.b).Match
			if got := a.Inside(b); got != tt.inside {
				t.Errorf("(%s).Inside(%s) = %t, want %t", tt.a, tt.b, got, tt.inside)
			}
			if got := a.Disjoint(b); got != tt.disjoint {
				t.Errorf("(%s).Disjoint(%s) = %t, want %t", tt.a, tt.b, got, tt.disjoint)
			}
		})
	}
}

// BenchmarkDisjoint measures Match.Disjoint for matches that overlap, that differ in their ports,
// and that differ in their protocol.
func BenchmarkDisjoint(b *testing.B) {
	x := ruleOf(b, "dst 203.0.113.0/24 proto udp sport 53|123 len 1000-1500").Match
	for _, bb := range []struct{ name, other string }{
		{"meet", "dst 203.0.113.0/28 proto udp sport 123"},
		{"ports", "dst 203.0.113.0/28 proto udp sport 124"},
		{"flags", "dst 203.0.113.0/28 proto tcp tcp-flags syn&!ack"},
	} {
		b.Run(bb.name, func(b *testing.B) {
			y := ruleOf(b, bb.other).Match
			b.ReportAllocs()
			for b.Loop() {
				x.Disjoint(y)
			}
		})
	}
}

// FuzzSets checks that Empty, Disjoint, Inside, Reaches, Simplify, SafeSplit and findCommonPacket
// are consistent with Matches for two matches and one packet.
func FuzzSets(f *testing.F) {
	f.Fuzz(func(t *testing.T, family byte, first, second, packet []byte) {
		a, _, err := DecodeNLRI(Family(family), first)
		b, _, errB := DecodeNLRI(Family(family), second)
		p, ok := decodeFuzzPacket(packet)
		if err != nil || errB != nil || !ok {
			return
		}
		if a.Family == IPv4 {
			p.Length &= 0xffff
		}
		inA, inB := a.Matches(&p), b.Matches(&p)
		switch {
		case inA && a.Empty():
			t.Fatalf("(%v).Empty() = true, want false because it matches %+v", a, p)
		case inA && inB && a.Disjoint(b):
			t.Fatalf("(%v).Disjoint(%v) = true, want false because both match %+v", a, b, p)
		case inA && !inB && a.Inside(b):
			t.Fatalf("(%v).Inside(%v) = true, want false because only the first matches %+v", a, b, p)
		case inA && !a.Reaches(netip.PrefixFrom(p.Dst, p.Dst.BitLen())):
			t.Fatalf("(%v).Reaches(%v) = false, want true", a, p.Dst)
		}
		if simple, err := a.Simplify(); err == nil && simple.Matches(&p) != inA {
			t.Fatalf("Simplify(%v) = %v, want the same result for packet %+v", a, simple, p)
		}
		if split, err := a.SafeSplit(); err == nil && slices.ContainsFunc(split, func(m Match) bool { return m.Matches(&p) }) != inA {
			t.Fatalf("SafeSplit(%v) = %v, want the same result for packet %+v", a, split, p)
		}
		if p, ok := findCommonPacket([]Match{a, b}); ok && !(a.Matches(&p) && b.Matches(&p)) {
			t.Fatalf("findCommonPacket = %+v, want a packet that matches both %v and %v", p, a, b)
		}
	})
}

// decodeFuzzPacket decodes a packet from 48 octets of fuzzer input.
func decodeFuzzPacket(b []byte) (p Packet, ok bool) {
	if len(b) != 48 {
		return p, false
	}
	p.Src, p.Dst = netip.AddrFrom16([16]byte(b[:16])), netip.AddrFrom16([16]byte(b[16:32]))
	if b[32]&1 != 0 {
		p.Src, p.Dst = netip.AddrFrom4([4]byte(b[:4])), netip.AddrFrom4([4]byte(b[16:20]))
	}
	p.HasPorts = b[32]&2 == 0
	p.Fragment = FragmentBits(b[32]&4 != 0 && b[32]&1 != 0, b[32]&8 != 0, uint16(b[32]&16))
	p.Protocol, p.ICMPType, p.ICMPCode, p.DSCP = b[33], b[34], b[35], b[36]&63
	p.SrcPort, p.DstPort = binary.BigEndian.Uint16(b[37:]), binary.BigEndian.Uint16(b[39:])
	p.TCPFlags = binary.BigEndian.Uint16(b[41:]) & 0xfff
	p.Length = binary.BigEndian.Uint32(b[42:]) & 0x1ffff
	p.FlowLabel = binary.BigEndian.Uint32(b[44:]) & 0xfffff
	return p, true
}
