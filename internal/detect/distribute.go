package detect

import (
	"net/netip"
	"slices"
)

// sampleRoute identifies the allocation and the zone to which a sample belongs.
type sampleRoute struct {
	owner    *allocation // nil if no customer matches
	zone     *zone       // nil if outbound or not yet created
	outbound bool
	// sender is the allocation that contains the source of an inbound sample. It is nil unless the
	// traffic comes from a customer of this shard.
	sender *allocation
}

// distributeSamples moves the queued samples from the inbox to their zones, or to the sending
// customer if they are outbound. Traffic between customers goes to both. It also updates the
// exporters' sample counts.
func (d *Detector) distributeSamples() {
	d.buffer = d.inbox.swapSamples(d.buffer)
	d.routes = slices.Grow(d.routes[:0], len(d.buffer))[:len(d.buffer)]
	d.inParallel(tickProcessors(), len(d.buffer), samplesPerJob, func(_ *worker, first, end int) {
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
			r.owner.addOutboundSample(s)
			continue
		}
		counts.inbound++
		d.addInboundSample(r, s)
		// Traffic within one prefix does not pass our routers, so such a source is forged.
		if r.sender != nil && r.sender != r.owner {
			r.sender.addSampleToCustomer(s)
		}
	}
	clear(d.routes)
	d.inbox.addCounts(usable)
}

// routeOf looks up the customer and the zone of a sample. It modifies only the sample, so calls for
// different samples can run in parallel.
func (d *Detector) routeOf(s *sample) sampleRoute {
	sender, _ := d.allocations.Lookup(s.source())
	if owner := d.foreignOwner(s); owner != nil {
		s.link = owner.link
		return sampleRoute{owner: owner, zone: owner.zones[0], sender: sender}
	}
	if cached := d.zoneCache.find(&s.Dst); cached != nil {
		return sampleRoute{owner: cached.owner, zone: cached.zone, sender: sender}
	}
	if owner, known := d.allocations.Lookup(s.destination()); known {
		return sampleRoute{owner: owner, zone: d.findZone(owner, s.destination()), sender: sender}
	}
	if owner := d.unassignedOwner(s.destination()); owner != nil {
		return sampleRoute{owner: owner, zone: d.findZone(owner, s.destination()), sender: sender}
	}
	return sampleRoute{owner: sender, outbound: true}
}

// findZone returns the zone of address a in the allocation owner, or nil if the zone does not
// exist.
func (n *networkState) findZone(owner *allocation, a netip.Addr) *zone {
	if z := owner.lastZone; z != nil && z.prefix.Contains(a) {
		return z
	}
	return n.zonesByPrefix[owner.zonePrefix(a)]
}

// addInboundSample appends an inbound sample to its zone, creating the zone if necessary. If the
// zone limit has been reached, it counts the sample as ignored.
func (d *Detector) addInboundSample(r sampleRoute, s *sample) {
	z := r.zone
	if z == nil {
		z = d.findOrCreateZone(r.owner, s.destination())
	}
	if z == nil {
		d.metrics.ignored.WithLabelValues("overload").Inc()
		return
	}
	if len(z.fresh) == 0 {
		r.owner.lastSeen = d.now
		d.cacheZone(z, &s.Dst)
	}
	z.exporters.add(s.exporter)
	z.fresh = append(z.fresh, *s)
	z.fresh[len(z.fresh)-1].Learned = uint32(d.observedSeconds) + 1
}

// classifyFreshSamples sets the traffic class of the zone's fresh samples, and marks those from
// trusted sources as exempt.
func (z *zone) classifyFreshSamples() {
	for i := range z.fresh {
		s := &z.fresh[i]
		s.classify(z.owner.Services)
		s.exempt = z.owner.trusts(s.source())
	}
}
