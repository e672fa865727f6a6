package linkusage

import (
	"cmp"
	"net/netip"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy/inventory"
	ledger "github.com/tidegate/tidegate/policy/links"
)

// hoursOfDay is the number of hours in a day. Each is queried separately.
const hoursOfDay = 24

// dayStats accumulates the query results of one day.
type dayStats struct {
	volumes
	family [families]volumes
	day    ledger.Day
	hours  uint32 // bit mask of the hours added so far
	// recordedHours is the bit mask of the hours that were already reported to the ledger.
	recordedHours uint32
	links         map[netip.Prefix]*linkTraffic
	// truncated is true if a result reached maxRows, so that traffic that was not seen may still
	// have existed.
	truncated bool
	// strays holds the bytes sent by each address that lies in a link block but belongs to no link
	// of the inventory.
	strays map[netip.Addr]uint64
	// missing is true if the store lacks some of the day's flows.
	missing bool
	damage  error // error of an unreadable flow file
	// uncounted holds the prefixes that the store did not count for the whole day.
	uncounted bart.Lite
}

// volumes holds total traffic volumes, which serve as evidence that flows were recorded.
type volumes struct {
	routers map[string]*routerSamples
	entered map[routerInterface]uint64 // bytes, by input interface
	// Bytes with a link's source address, by input interface.
	fromLinks map[routerInterface]uint64
	received  map[inventory.CustomerID]uint64 // bytes to official prefixes
}

func newVolumes() volumes {
	return volumes{make(map[string]*routerSamples), make(map[routerInterface]uint64), make(map[routerInterface]uint64), make(map[inventory.CustomerID]uint64)}
}

func (v volumes) addVolume(n *network, hour int, rows []flow.Row) {
	for i := range rows {
		r := &rows[i]
		at := n.interfaceOf(r.Exporter, r.Input)
		v.entered[at] += r.Bytes
		of := v.routers[at.Router]
		if of == nil {
			of = &routerSamples{}
			v.routers[at.Router] = of
		}
		of.samples[hour] += r.Samples
		of.rate = max(of.rate, r.Rate)
		of.unrated = of.unrated || r.Rate == 0
	}
}

// nonLinkBytes returns the bytes that entered through an interface from sources other than link
// addresses.
func (v volumes) nonLinkBytes(at routerInterface) uint64 {
	return v.entered[at] - min(v.entered[at], v.fromLinks[at])
}

// routerSamples summarises the flow samples that one router exported during a day.
type routerSamples struct {
	samples [hoursOfDay]uint64
	rate    uint64 // the largest sampling rate
	// unrated is true if the sampling rate of some flows is unknown.
	unrated bool
}

// linkTraffic holds the traffic that a link sent and received during a day.
type linkTraffic struct {
	sent     map[routerInterface]*tally     // keyed by input interface
	exits    map[routerInterface]trafficSum // traffic to the link, by output interface
	arrived  uint64                         // packets to the link, without ICMP
	answers  map[service]trafficSum
	answered uint32 // bit mask of the hours with answers
	// flooded is the bit mask of the hours in which so much other traffic arrived that answers
	// could not be distinguished from it.
	flooded uint32
}

type trafficSum struct{ bytes, packets, samples uint64 }

func trafficSumOf(r *flow.Row) trafficSum { return trafficSum{r.Bytes, r.Packets, r.Samples} }

func (s trafficSum) plus(o trafficSum) trafficSum {
	return trafficSum{s.bytes + o.bytes, s.packets + o.packets, s.samples + o.samples}
}

func newDayStats(of ledger.Day) *dayStats {
	return &dayStats{
		day: of, volumes: newVolumes(), family: [families]volumes{newVolumes(), newVolumes()},
		links: make(map[netip.Prefix]*linkTraffic), strays: make(map[netip.Addr]uint64),
	}
}

// isComplete reports whether all hours of the day were added.
func (d *dayStats) isComplete() bool { return d.hours == 1<<hoursOfDay-1 }

// hourResults holds the rows that the store returned for the queries of one hour.
type hourResults struct {
	volume, sent, answers, arrived, received []flow.Row
	family                                   [families][]flow.Row
	missing                                  bool // true if the store lacks some flows
	damage                                   error
	uncounted                                []netip.Prefix
}

// addHour adds the query results of one hour to the day.
func (d *dayStats) addHour(n *network, hour int, h *hourResults) {
	d.hours |= 1 << hour
	d.missing = d.missing || h.missing
	d.damage = cmp.Or(d.damage, h.damage)
	// Scans reach every address, so the query for all traffic to the links can return maxRows rows.
	// Rows are sorted largest first, so a small last row shows that only such noise was omitted.
	lostArrivals := len(h.arrived) >= maxRows && h.arrived[maxRows-1].Bytes >= inUseBytes/hoursOfDay
	d.truncated = d.truncated || lostArrivals || max(len(h.volume), len(h.sent), len(h.answers)) >= maxRows
	for _, p := range h.uncounted {
		d.uncounted.Insert(p)
	}
	d.addVolume(n, hour, h.volume)
	for f := range families {
		d.family[f].addVolume(n, hour, h.family[f])
	}
	data := d.addAnswers(n, hour, h.answers)
	for i := range h.sent {
		d.addSentTraffic(n, &h.sent[i], data)
	}
	for i := range h.arrived {
		r := &h.arrived[i]
		if l := n.linkAt(r.Destination); l != nil {
			t, at := d.trafficFor(l), n.interfaceOf(r.Exporter, r.Output)
			t.exits[at] = t.exits[at].plus(trafficSumOf(r))
			if r.Protocol != icmp && r.Protocol != icmp6 {
				t.arrived += r.Packets
			}
		}
	}
	for i := range h.received {
		r := &h.received[i]
		if c, ok := n.customerOfNet(r.Destination); ok {
			d.received[c] += r.Bytes
			d.family[familyOf(r.Destination)].received[c] += r.Bytes
		}
	}
}

// conversation identifies a service on a link address. It pairs the two directions of the service's
// traffic.
type conversation struct {
	address netip.Addr
	service service
}

// addSentTraffic adds a row of traffic from an address in the link address space. If the source
// belongs to no link of the inventory, the row may be counted in d.strays. The argument data holds
// the inbound traffic of the same hour.
func (d *dayStats) addSentTraffic(n *network, r *flow.Row, data map[conversation]trafficSum) {
	l, s := n.linkAt(r.Source), serviceOf(r.Protocol, r.SourcePort, r.DestinationPort)
	in := data[conversation{r.Source, s}]
	if l == nil {
		c := classifyPackets(r, s, in.packets > 0)
		heavy := s.purpose() != forLink && r.Bytes >= detectableBytes/hoursOfDay
		isData := c == payload || c == acknowledgement
		if (s.purpose() == forCustomer || heavy) && isData {
			d.strays[r.Source] += r.Bytes
		}
		return
	}
	t, at := d.trafficFor(l), n.interfaceOf(r.Exporter, r.Input)
	if t.sent[at] == nil {
		t.sent[at] = newTally()
	}
	t.sent[at].add(r, s, in)
	d.fromLinks[at] += r.Bytes
	d.family[familyOf(r.Source)].fromLinks[at] += r.Bytes
	if p := s.purpose(); (p == forLink || p == forManagement) && !l.customer.hasInterface(at) {
		n.votes.vote(l.prefix, at, r.Samples)
	}
}

// addAnswers adds the inbound traffic of one hour to the links, and returns it by conversation. The
// inbound traffic of a flooded link does not count as answers, because a flood contains packets of
// all kinds.
func (d *dayStats) addAnswers(n *network, hour int, rows []flow.Row) map[conversation]trafficSum {
	data := make(map[conversation]trafficSum)
	for i := range rows {
		r := &rows[i]
		c := conversation{r.Destination, serviceOf(r.Protocol, r.DestinationPort, r.SourcePort)}
		data[c] = data[c].plus(trafficSumOf(r))
	}
	type hourOf struct{ telling, rest uint64 }
	came := make(map[*link]hourOf)
	each := func(do func(l *link, s service, r *flow.Row)) {
		for i := range rows {
			r := &rows[i]
			if l := n.linkAt(r.Destination); l != nil {
				do(l, serviceOf(r.Protocol, r.DestinationPort, r.SourcePort), r)
			}
		}
	}
	each(func(l *link, s service, r *flow.Row) {
		h := came[l]
		if s.indicatesUse() {
			h.telling += r.Bytes
		} else {
			h.rest += r.Bytes
		}
		came[l] = h
	})
	each(func(l *link, s service, r *flow.Row) {
		switch h := came[l]; {
		case h.rest > floodFactor*max(h.telling, inUseBytes/hoursOfDay):
			d.trafficFor(l).flooded |= 1 << hour
		case s.indicatesUse() && s.purpose() == forCustomer:
			t := d.trafficFor(l)
			t.answers[s] = t.answers[s].plus(trafficSumOf(r))
			t.answered |= 1 << hour
		}
	})
	return data
}

func (d *dayStats) trafficFor(l *link) *linkTraffic {
	t := d.links[l.prefix]
	if t == nil {
		t = &linkTraffic{sent: make(map[routerInterface]*tally), exits: make(map[routerInterface]trafficSum), answers: make(map[service]trafficSum)}
		d.links[l.prefix] = t
	}
	return t
}

// byRouter returns the traffic to the link as seen by each router.
func (t *linkTraffic) byRouter() map[string]trafficSum {
	routers := make(map[string]trafficSum)
	for at, s := range t.exits {
		routers[at.Router] = routers[at.Router].plus(s)
	}
	return routers
}

// inboundBytes returns the bytes sent to the link, as counted by the router that saw the most.
func (t *linkTraffic) inboundBytes() (most uint64) {
	for _, s := range t.byRouter() {
		most = max(most, s.bytes)
	}
	return most
}

// exitInterface returns the sampled interface through which the link's router forwards the most
// traffic to the link, or the zero value if none is known. Unlike an input interface, it is
// determined by routing, so spoofed packets cannot influence it.
func (d *dayStats) exitInterface(l *link) (best routerInterface) {
	t := d.links[l.prefix]
	if t == nil {
		return best
	}
	most := uint64(0)
	for at, s := range t.exits {
		isNamedOnLinkRouter := at.Router == l.iface.Router && at.Interface != "" && at.Interface != "0"
		if isNamedOnLinkRouter && d.entered[at] > 0 && s.bytes > most {
			best, most = at, s.bytes
		}
	}
	return best
}
