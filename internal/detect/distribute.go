package detect

import (
	"net/netip"
	"slices"
)

// sampleRoute identifies the allocation and the zone to which a sample belongs.
type route struct {
	owner    *allocation // nil if no customer matches
	zone     *zone       // nil if outbound or not yet created
	outbound bool
}

// distributeSamples moves the queued samples from the inbox to their zones, or to the sending
// customer if they are outbound. It also updates the exporters' sample counts.
func (d *Detector) distribute() {
	d.buffer = d.inbox.take(d.buffer)
	d.routes = slices.Grow(d.routes[:0], len(d.buffer))[:len(d.buffer)]
	d.inParallel(besideReader(), len(d.buffer), samplesPerJob, func(_ *worker, first, end int) {
		for i := first; i < end; i++ {
			d.routes[i] = d.routeOf(&d.buffer[i])
		}
	})
	var usable []sampleCounts // indexed by exporter number
	for i, r := range d.routes {
		s := &d.buffer[i]
		for int(s.exporter) >= len(usable) {
			usable = append(usable, sampleCounts{})
		}
		counts := &usable[s.exporter]
		counts.all++
		if r.owner == nil {
			continue
		}
		counts.forCustomers++
		if r.outbound {
			r.owner.send(s)
			continue
		}
		counts.inbound++
		d.receive(r, s)
	}
	clear(d.routes)
	d.inbox.count(usable)
}

// routeOf looks up the customer and the zone of a sample. It modifies only the sample, so calls for
// different samples can run in parallel.
func (d *Detector) routeOf(s *sample) route {
	if owner := d.foreignOwner(s); owner != nil {
		s.link = owner.link
		return route{owner: owner, zone: owner.zones[0]}
	}
	if owner, known := d.allocations.Lookup(s.destination()); known {
		return route{owner: owner, zone: d.zoneIn(owner, s.destination())}
	}
	sender, _ := d.allocations.Lookup(s.source())
	return route{owner: sender, outbound: true}
}

// findZone returns the zone of address a in the allocation owner, or nil if the zone does not
// exist.
func (d *Detector) zoneIn(owner *allocation, a netip.Addr) *zone {
	if z := owner.lastZone; z != nil && z.prefix.Contains(a) {
		return z
	}
	return d.byPrefix[zoneOf(owner.prefix, a)]
}

// addInboundSample appends an inbound sample to its zone, creating the zone if necessary. If the
// zone limit has been reached, it counts the sample as ignored.
func (d *Detector) receive(r route, s *sample) {
	z := r.zone
	if z == nil {
		z = d.zoneFor(r.owner, s.destination())
	}
	if z == nil {
		d.metrics.ignored.WithLabelValues("overload").Inc()
		return
	}
	if len(z.fresh) == 0 {
		r.owner.lastSeen = d.now
	}
	z.exporters |= setOf(s.exporter)
	z.fresh = append(z.fresh, *s)
	z.fresh[len(z.fresh)-1].Learned = uint32(d.observed) + 1
}

// classifyFreshSamples sets the traffic class of the zone's fresh samples, and marks those from
// trusted sources as exempt.
func (z *zone) prepare() {
	for i := range z.fresh {
		s := &z.fresh[i]
		s.classify(z.owner.Services)
		s.passive = z.owner.trusts(s.source())
	}
}
