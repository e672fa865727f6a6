package signature

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// pruner removes the conditions of a box that spare nothing. Each would only cost table entries, miss a variation of the attack, or
// depend on a router's handling of it.
type pruner struct {
	box
	known   []*point // observed and assumed traffic of the box's class
	typical []*point // traffic that sampling may have missed
}

// prune returns the simplest box that spares the same traffic. If the routers are short of entries, it also gives up the conditions
// that spare typical traffic only, those that spare least first. Others are the matches that the attack has already.
func (d *derivation) prune(b box, others []flowspec.Match) box {
	inClass := func(p *point) bool { return p.class() == b.class }
	r := pruner{box: b, known: filter(d.baseline.points, inClass), typical: typicalTraffic(&b, d.current[0])}
	for simplified := true; simplified; {
		simplified = false
		for _, wider := range r.simplifications() {
			if r.sparesTheSame(&wider) {
				r.box = wider
				simplified = true
				break
			}
		}
	}
	if d.Evaded && r.sources == nil {
		r.widenEvaded(d.inForce())
	}
	return r.cheapen(d.thrifty, others)
}

// inForce returns the matches of the attack's present rules.
func (d *derivation) inForce() []flowspec.Match {
	matches := slices.Clone(d.Previous)
	for _, p := range d.Proposed {
		matches = append(matches, p.Matches...)
	}
	return matches
}

// widenEvaded removes the condition that an attacker keeps changing, if it spares no known traffic. That is the only one in which
// the box differs from an earlier rule.
func (r *pruner) widenEvaded(earlier []flowspec.Match) {
	narrow := r.matches()
	if len(narrow) != 1 {
		return
	}
	sameType := func(a, b flowspec.Component) bool { return a.Type == b.Type }
	earlier = slices.DeleteFunc(earlier, func(old flowspec.Match) bool {
		return !slices.EqualFunc(old.Components, narrow[0].Components, sameType)
	})
	if slices.ContainsFunc(earlier, narrow[0].Inside) {
		return
	}
	for _, f := range []field{length, destinationPort, sourcePort} {
		wider := r.box
		wider.ranges[f] = nil
		wide := wider.matches()
		if r.ranges[f] == nil || len(wide) != 1 || !r.sparesKnown(&wider) {
			continue
		}
		evaded := func(old flowspec.Match) bool { return r.hasMoved(f, old) && nestedOnCommonFields(old, wide[0]) }
		if slices.ContainsFunc(earlier, evaded) {
			r.box = wider
			return
		}
	}
}

// hasMoved reports whether at least half of a field's values lie outside an earlier match.
func (r *pruner) hasMoved(f field, old flowspec.Match) bool {
	outside := r.ranges[f]
	for _, taken := range old.Takes(r.component(f)) {
		outside = outside.minus(span{int32(taken.Lo), int32(taken.Hi)})
	}
	all, _ := r.ranges[f].size()
	moved, _ := outside.size()
	return 2*moved >= all
}

// nestedOnCommonFields reports whether one match contains the other, apart from the conditions that the second lacks.
// They need not be equal, since the ends of port ranges vary with the samples.
func nestedOnCommonFields(old, wide flowspec.Match) bool {
	old.Components = slices.DeleteFunc(slices.Clone(old.Components), func(c flowspec.Component) bool {
		return !slices.ContainsFunc(wide.Components, func(kept flowspec.Component) bool { return kept.Type == c.Type })
	})
	return old.Inside(wide) || wide.Inside(old)
}

// pruneLimit is prune for a rate limit. If the routers have no room for the box, it also gives up the conditions that spare assumed
// services only. These then share the limit with the flood, as they would share the full line without a rule.
func (d *derivation) pruneLimit(b box, others []flowspec.Match) box {
	r := pruner{box: d.prune(b, others)}
	r.known = filter(d.baseline.points, func(p *point) bool { return p.class() == b.class && !p.assumed })
	r.typical = filter(d.baseline.points, func(p *point) bool { return p.class() == b.class && p.assumed })
	return r.cheapen(d.affordable, others)
}

// cheapen widens the box until it fits beside the other matches, or until each cheaper box would hit known traffic.
func (r *pruner) cheapen(fits func([]flowspec.Match) bool, others []flowspec.Match) box {
	for !fits(slices.Concat(others, r.matches())) {
		options := slices.DeleteFunc(slices.Concat(r.roundings(), r.simplifications()), func(wider box) bool {
			return wider.entries() >= r.entries() || !r.sparesKnown(&wider)
		})
		if len(options) == 0 {
			break
		}
		r.box = slices.MinFunc(options, func(a, b box) int { return count(r.typical, &a) - count(r.typical, &b) })
	}
	return r.box
}

// sparesTheSame reports whether a wider box hits no more legitimate traffic. A cleared flag must spare more than a trace.
func (r *pruner) sparesTheSame(wider *box) bool {
	const trace = maxLoss / 10
	moreTypical := count(r.typical, wider) - count(r.typical, &r.box)
	if wider.unset == r.unset {
		return moreTypical == 0 && r.sparesKnown(wider)
	}
	worst, bearable := loss(filter(r.known, func(p *point) bool { return wider.contains(p) && !r.contains(p) }))
	return bearable && worst <= trace && float64(moreTypical) <= trace*float64(len(r.typical))
}

func (r *pruner) sparesKnown(wider *box) bool { return count(r.known, wider) == count(r.known, &r.box) }

func count(points []*point, b *box) (n int) {
	for _, p := range points {
		if b.contains(p) {
			n++
		}
	}
	return n
}

// simplifications returns the box without each of its conditions, those first that are least worth keeping: cleared flags, which
// not every router is known to match; lengths, which exporters often get wrong; then port ranges before single ports.
func (b *box) simplifications() []box {
	var out []box
	for flag := flowspec.URG; flag >= flowspec.FIN; flag >>= 1 {
		if b.unset&flag != 0 {
			wider := *b
			wider.unset &^= flag
			out = append(out, wider)
		}
	}
	fields := []field{length, destinationPort, sourcePort}
	slices.SortStableFunc(fields, func(f, g field) int { return b.ranges[g].entries() - b.ranges[f].entries() })
	for _, f := range fields {
		if b.ranges[f] != nil {
			wider := *b
			wider.ranges[f] = nil
			out = append(out, wider)
		}
	}
	for flag := flowspec.URG; flag >= flowspec.FIN; flag >>= 1 {
		if b.set&flag != 0 {
			wider := *b
			wider.set &^= flag
			out = append(out, wider)
		}
	}
	return out
}

// roundings returns the box with one range widened to rounder ends, which take fewer ternary entries: 540-750 takes nine, and 512-767 one.
func (b *box) roundings() []box {
	var out []box
	for f := range noField {
		for step := int32(8); step <= firstUserPort && b.ranges[f] != nil; step *= 2 {
			var rounded []span
			for _, s := range b.ranges[f] {
				if s.lo < s.hi {
					s = span{s.lo &^ (step - 1), min(s.hi|(step-1), math.MaxUint16)}
				}
				rounded = append(rounded, s)
			}
			wider := *b
			wider.ranges[f] = union(rounded)
			if wider.entries() < b.entries() {
				out = append(out, wider)
				break
			}
		}
	}
	return out
}

// entries returns the ternary entries that the ranges take together.
func (b *box) entries() int {
	n := 1
	for _, r := range b.ranges {
		n *= max(r.entries(), 1)
	}
	return n
}

// entries returns the number of aligned blocks that make up the spans.
func (s spans) entries() (n int) {
	for _, r := range s {
		for lo := r.lo; lo <= r.hi; n++ {
			size := int32(1)
			for lo%(2*size) == 0 && lo+2*size-1 <= r.hi {
				size *= 2
			}
			lo += size
		}
	}
	return n
}

// typicalTraffic returns packets of the box's class that any host may get without a sample showing it: the common services, calls and
// tunnels between user ports, and a service on each port that the attack aims at.
func typicalTraffic(b *box, like *point) []*point {
	const packetsOfEach = 40
	if b.fragment {
		return nil // their lengths tell no service from another
	}
	model := &baseline{}
	blank := Sample{Packet: flowspec.Packet{Dst: like.Dst, HasPorts: true}, Count: 1}
	model.assumeCommonServices(blank)
	model.assumeHandshakes(blank)
	points := filter(model.points, func(p *point) bool { return p.class() == b.class })

	if b.ports && b.protocol == protoTCP { // a few small stacks offer the maximum segment size only
		for _, flags := range []uint16{flowspec.SYN, flowspec.SYN | flowspec.ACK} {
			p := &point{Sample: blank}
			p.Protocol = protoTCP
			p.TCPFlags = flags
			p.Length = blank.ipHeader() + bareHandshake
			p.SrcPort = math.MaxUint16
			p.DstPort = math.MaxUint16
			points = append(points, p)
		}
	}

	flags := []uint16{
		flowspec.ACK, flowspec.ACK | flowspec.PSH, flowspec.ACK, flowspec.ACK | flowspec.FIN, flowspec.ACK | flowspec.PSH,
		flowspec.RST, flowspec.ACK | flowspec.RST,
	}
	ports := []uint16{0} // any user port
	for _, s := range b.ranges[destinationPort] {
		if s.lo == s.hi && b.ports {
			ports = append(ports, uint16(s.lo))
		}
	}
	for _, port := range ports {
		for i := range packetsOfEach {
			p := &point{Sample: blank}
			p.Protocol = b.protocol
			p.Length = scatter(i, blank.ipHeader()+20, 1500)
			p.SrcPort = uint16(scatter(i*i+1, firstUserPort, math.MaxUint16))
			p.DstPort = uint16(scatter(i*i*i+2, firstUserPort, math.MaxUint16))
			if port != 0 {
				p.DstPort = port
			}
			if b.protocol == protoTCP {
				p.TCPFlags = flags[i%len(flags)]
			}
			if b.icmp {
				p.ICMPType = typicalICMP(like.Dst.Is6(), i)
				p.Length = scatter(i, blank.ipHeader()+8, longestPing/4)
			}
			points = append(points, p)
		}
	}
	// Whoever shares a source network with the attackers keeps the services that are not attacked.
	for _, p := range points {
		if len(b.sources) > 0 {
			p.Src = b.sources[0].Addr()
		}
	}
	return points
}

// typicalICMP returns echo request, echo reply, time exceeded and destination unreachable in turn.
func typicalICMP(ipv6 bool, i int) uint8 {
	if ipv6 {
		return [...]uint8{128, 129, 3, 1}[i%4]
	}
	return [...]uint8{8, 0, 11, 3}[i%4]
}
