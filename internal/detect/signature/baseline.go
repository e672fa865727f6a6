package signature

import (
	"math"
	"math/bits"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

const (
	// maxLoss is the share of any one service that all signatures together may match, including two standard errors.
	maxLoss = 0.05
	// firstUserPort is the first port above the system ports (RFC 6335 section 6).
	firstUserPort = 1024
	// serviceFlows is how many flows must share a user port to make it a service port.
	serviceFlows = 3
)

// serviceKey tells services apart. New TCP connections are a service of their own: they are few packets, and nothing works without them.
type serviceKey struct {
	protocol  uint8
	side      field // which port names the service; noField for the rest of the protocol
	port      uint16
	handshake uint16
}

// service is legitimate traffic that must survive, however small it is.
type service struct {
	serviceKey
	rate     Rate
	evidence float64
	stray    bool // a few unrelated packets, such as scans and backscatter
}

// baseline is the legitimate traffic of a target, divided into services.
type baseline struct {
	points   []*point
	flows    map[serviceKey]int // distinct flows per port
	services map[serviceKey]*service
	thin     bool                  // it has too few samples to show which services there are
	sources  map[netip.Prefix]bool // see networks

	connections map[*service]*connections // see connectionsByService
}

// networks returns the networks (/22, IPv6 /48) that the legitimate traffic comes from.
func (b *baseline) networks() map[netip.Prefix]bool {
	if b.sources == nil {
		b.sources = map[netip.Prefix]bool{}
		for _, p := range b.points {
			if !p.assumed {
				b.sources[p.network(22, 48)] = true
			}
		}
	}
	return b.sources
}

// newBaseline models the points of a window. The current points, at least one, say what to assume about a quiet target.
func newBaseline(points []*point, w *Window, declared []flowspec.Match, current []*point) *baseline {
	b := &baseline{points: withoutUnwanted(points, declared, w.Seconds), flows: map[serviceKey]int{}, services: map[serviceKey]*service{}}
	seen := make(map[flowKey]bool, len(b.points))
	for _, p := range b.points {
		if p.ports() && !seen[p.flow()] {
			seen[p.flow()] = true
			b.flows[serviceKey{protocol: p.Protocol, side: sourcePort, port: p.SrcPort}]++
			b.flows[serviceKey{protocol: p.Protocol, side: destinationPort, port: p.DstPort}]++
		}
	}
	for _, p := range b.points {
		p.service = b.serviceOf(&p.Sample)
	}
	b.dropBursts(declared, w)
	b.assignServices()
	b.thin = len(b.points) < thinBaseline
	b.unpackRecords()
	b.smooth()
	b.assumeUnseen(current)
	return b
}

// serviceOf returns the service to which a packet belongs, or would belong.
func (b *baseline) serviceOf(s *Sample) *service {
	key := serviceKey{protocol: s.Protocol, side: noField}
	if s.ports() {
		src := serviceKey{protocol: s.Protocol, side: sourcePort, port: s.SrcPort}
		dst := serviceKey{protocol: s.Protocol, side: destinationPort, port: s.DstPort}
		switch from, to := b.popularity(src), b.popularity(dst); {
		case to >= max(from, serviceFlows), to > 0 && s.SrcPort == s.DstPort:
			key = dst
		case from >= serviceFlows:
			key = src
		}
		key.handshake = s.handshake()
	}
	if key.port >= firstUserPort && b.flows[serviceKey{protocol: key.protocol, side: key.side, port: key.port}] < 20 {
		key.port &^= 0xff // the sparsely sampled ports of a range, as for RTP, are one service
	}
	if b.services[key] == nil {
		b.services[key] = &service{serviceKey: key}
	}
	return b.services[key]
}

func (b *baseline) popularity(port serviceKey) int {
	n := b.flows[port]
	if n > 0 && port.port < firstUserPort {
		n += serviceFlows
	}
	return n
}

func (s *service) add(p *point) {
	p.service = s
	s.rate = s.rate.Plus(p.rate)
	s.evidence += p.evidence
}

// assignServices counts non-initial fragments, which have no ports, toward the service that sends initial ones, or else the largest.
func (b *baseline) assignServices() {
	var largest, fragmented [256]*service
	for _, p := range b.points {
		if p.laterFragment() {
			continue
		}
		p.service.add(p)
		if l := largest[p.Protocol]; l == nil || p.service.rate.Bits > l.rate.Bits {
			largest[p.Protocol] = p.service
		}
		if p.Fragment&flowspec.FirstFragment != 0 {
			fragmented[p.Protocol] = p.service
		}
	}
	for _, p := range b.points {
		switch {
		case !p.laterFragment():
		case fragmented[p.Protocol] != nil:
			fragmented[p.Protocol].add(p)
		case largest[p.Protocol] != nil:
			largest[p.Protocol].add(p)
		default:
			p.service.add(p)
		}
	}
	for _, p := range b.points {
		p.service.stray = p.ports() && p.service.side == noField && p.service.evidence < serviceFlows
	}
	for _, p := range b.points {
		p.service.stray = p.service.stray && p.Count < serviceFlows
	}
}

// unpackRecords replaces the mean length and merged flags of multi-packet records with those of the service's single-packet records.
// If these are too few or not representative, the lengths stay unknown.
func (b *baseline) unpackRecords() {
	type donors struct {
		points []*point
		rate   Rate
		next   int
	}
	singles := map[*service]*donors{}
	for _, p := range b.points {
		if singles[p.service] == nil {
			singles[p.service] = &donors{}
		}
		if d := singles[p.service]; p.Count == 1 && !p.laterFragment() {
			d.points = append(d.points, p)
			d.rate = d.rate.Plus(p.rate)
		}
	}
	out := make([]*point, 0, len(b.points))
	for _, p := range b.points {
		if p.Count == 1 || p.service.handshake != 0 || p.laterFragment() {
			out = append(out, p)
			continue
		}
		d, all := singles[p.service], p.service.rate
		representative := d.rate.Packets >= all.Packets/3 ||
			len(d.points) >= 10 && math.Abs(math.Log(d.rate.Bits/d.rate.Packets*all.Packets/all.Bits)) < 0.4
		copies := min(p.Count, 4)
		for i := range copies {
			c := *p
			c.rate = p.rate.Times(1 / float64(copies))
			c.evidence = 1 / float64(copies)
			if representative {
				donor := d.points[d.next%len(d.points)]
				d.next++
				c.Length, c.TCPFlags = donor.Length, donor.TCPFlags
				c.rate.Bits = c.rate.Packets * 8 * float64(c.Length)
			} else {
				c.Unknown |= missingfields.Length // only a mean is known, so no length condition is sure to spare it
				if c.TCPFlags&flowspec.ACK != 0 {
					c.TCPFlags &= flowspec.ACK | flowspec.PSH*uint16(i%2)
				}
			}
			out = append(out, &c)
		}
	}
	b.points = out
}

// matchedBy returns the baseline points that any of the matches may hit.
func (b *baseline) matchedBy(matches ...flowspec.Match) []*point {
	return filter(b.points, func(p *point) bool { return matchesAny(matches, p) })
}

func matchesAny(matches []flowspec.Match, p *point) bool {
	for i := range matches {
		if p.MayMatch(&matches[i]) {
			return true
		}
	}
	return false
}

// thinServices keeps at most 500 points of each service, with their sum of rates.
func thinServices(points []*point) (out []*point) {
	const perService = 500
	counts := map[*service]int{}
	for _, p := range points {
		counts[p.service]++
	}
	seen := map[*service]int{}
	for _, p := range points {
		stride := (counts[p.service] + perService - 1) / perService
		stride |= 1 // smoothing makes an even number of copies, and an even stride would always pick the same one
		seen[p.service]++
		if seen[p.service]%stride == 0 {
			kept := *p
			kept.rate = p.rate.Times(float64(stride))
			out = append(out, &kept)
		}
	}
	return out
}

// loss returns the largest share that the points have of any service, and whether every service can bear to lose them.
func loss(hit []*point) (worst float64, bearable bool) {
	type part struct {
		rate     Rate
		evidence float64
		points   int
		source   netip.Addr // of the last point
		several  bool       // the points are copies of different samples
	}
	lost := map[*service]part{}
	for _, p := range hit {
		l := lost[p.service]
		several := l.several || (l.points > 0 && l.source != p.Src)
		lost[p.service] = part{l.rate.Plus(p.rate), l.evidence + p.evidence, l.points + 1, p.Src, several}
	}
	bearable = true
	for s, l := range lost {
		if s.stray {
			continue
		}
		packets := l.rate.Packets / s.rate.Packets
		fraction := max(packets, l.rate.Bits/s.rate.Bits)
		// The copies of a handshake share its length. Copies of several are a range of client ports, of which every connection may get one.
		copiesOfOneHandshake := s.handshake != 0 && l.evidence < 1.5 && !l.several
		oneSample := l.points == 1 || copiesOfOneHandshake
		if oneSample && packets <= 1.0/8 {
			// Among many small services, even a rule that matches one packet in a thousand hits some sample by chance.
			continue
		}
		worst = max(worst, min(fraction, 1))
		// The error of one or two samples says little, and would bar a single length from any service of many sizes.
		const leastEvidence = 4
		bearable = bearable && fraction*(1+2/math.Sqrt(max(l.evidence, leastEvidence))) <= maxLoss
	}
	return worst, bearable
}

// spares reports whether discarding the matches leaves every service working, also on a small host next to a large one.
func (b *baseline) spares(matches ...flowspec.Match) bool {
	hit := b.matchedBy(matches...)
	if _, bearable := loss(hit); !bearable || len(hit) == 0 {
		return bearable
	}
	type instance struct {
		*service
		host netip.Addr
	}
	all, lost := map[instance]float64{}, map[instance]float64{}
	for _, p := range b.points {
		all[instance{p.service, p.Dst}] += p.evidence
	}
	for _, p := range hit {
		k := instance{p.service, p.Dst}
		if lost[k] += p.evidence; lost[k] >= max(4, all[k]/4) {
			return false
		}
	}
	return true
}

// weigh sets the excess and the gain of the current points, and returns those that have any. It compares both windows by service and
// size class, and takes growth for excess only beyond ordinary fluctuation and three standard errors.
func weigh(current, usual []*point) []*point {
	type key struct {
		*service
		size int // 0: all
	}
	type cell struct{ now, before, variance float64 }
	cells := map[key]*cell{}
	cellsOf := func(p *point) (out [2]*cell) {
		for i, k := range [2]key{{p.service, 0}, {p.service, bits.Len32(p.Length) + int(p.Length/384)}} {
			if out[i] = cells[k]; out[i] == nil {
				out[i] = &cell{}
				cells[k] = out[i]
			}
		}
		return out
	}
	for _, p := range usual {
		if !p.assumed {
			for _, c := range cellsOf(p) {
				c.before += p.rate.Packets
			}
		}
	}
	for _, p := range current {
		for _, c := range cellsOf(p) {
			c.now += p.rate.Packets
			c.variance += p.rate.Packets * p.rate.Packets / float64(p.Count)
		}
	}
	grew := func(c *cell, factor float64) bool { return c.now > factor*c.before+3*math.Sqrt(c.variance) }
	var total Rate
	out := filter(current, func(p *point) bool {
		c := cellsOf(p)
		whole, sized := c[0], c[1]
		p.excess = Rate{}
		p.gain = 0
		sizeClassGrew := grew(sized, 1.5) && grew(whole, 1)
		serviceSurged := grew(whole, 4) && sized.now > 3*sized.before
		if sizeClassGrew || serviceSurged {
			p.excess = p.rate.Times(1 - sized.before/sized.now)
			total = total.Plus(p.excess)
		}
		return p.excess.Packets > 0
	})
	for _, p := range out {
		p.gain = p.excess.shareOf(total)
	}
	return out
}
