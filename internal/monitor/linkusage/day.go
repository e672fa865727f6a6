package linkusage

import (
	"cmp"
	"net/netip"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy/inventory"
	ledger "github.com/tidegate/tidegate/policy/links"
)

// hoursOfDay is how many times stores are asked about a day.
const hoursOfDay = 24

// day is what stores said about a day.
type day struct {
	volumes
	family    [families]volumes
	day       ledger.Day
	hours     uint32 // those that were added, a bit each
	told      uint32 // the hours that the ledger knows of
	links     map[netip.Prefix]*traffic
	cut       bool                  // an answer had more rows than were taken: what was not seen may have been there
	strays    map[netip.Addr]uint64 // octets that addresses of link blocks sent that belong to no link of the inventory
	missing   bool                  // the store does not have all of the day
	damage    error                 // a file of the day that cannot be read
	uncounted bart.Lite             // prefixes that the store did not count all day
}

// volumes is the evidence that traffic was recorded.
type volumes struct {
	routers  map[string]*reports
	entered  map[place]uint64                // bytes, by interface
	ofLinks  map[place]uint64                // bytes of entered that links sent
	received map[inventory.CustomerID]uint64 // bytes
}

func newVolumes() volumes {
	return volumes{make(map[string]*reports), make(map[place]uint64), make(map[place]uint64), make(map[inventory.CustomerID]uint64)}
}

func (v volumes) addVolume(n *network, hour int, rows []flow.Row) {
	for i := range rows {
		r := &rows[i]
		at := n.place(r.Exporter, r.Input)
		v.entered[at] += r.Bytes
		of := v.routers[at.Router]
		if of == nil {
			of = &reports{}
			v.routers[at.Router] = of
		}
		of.samples[hour] += r.Samples
		of.rate = max(of.rate, r.Rate)
		of.unrated = of.unrated || r.Rate == 0
	}
}

// other returns the bytes that entered by an interface from other sources than link addresses.
func (v volumes) other(at place) uint64 { return v.entered[at] - min(v.entered[at], v.ofLinks[at]) }

// reports is what a router reported.
type reports struct {
	samples [hoursOfDay]uint64
	rate    uint64 // the largest sampling rate
	unrated bool   // it did not always say at what rate it samples
}

// traffic is what a link sent and received.
type traffic struct {
	sent     map[place]*tally // by input interface
	exits    map[place]sum    // traffic to the link, by output interface
	arrived  uint64           // packets to the link, without ICMP
	answers  map[service]sum
	answered uint32 // hours with answers, a bit each
	flooded  uint32 // hours in which so much else came in that answers could not be told from it
}

type sum struct{ bytes, packets, samples uint64 }

func sumOf(r *flow.Row) sum { return sum{r.Bytes, r.Packets, r.Samples} }

func (s sum) plus(o sum) sum {
	return sum{s.bytes + o.bytes, s.packets + o.packets, s.samples + o.samples}
}

func newDay(of ledger.Day) *day {
	return &day{
		day: of, volumes: newVolumes(), family: [families]volumes{newVolumes(), newVolumes()},
		links: make(map[netip.Prefix]*traffic), strays: make(map[netip.Addr]uint64),
	}
}

// over reports whether all hours were added.
func (d *day) over() bool { return d.hours == 1<<hoursOfDay-1 }

// hourly is what a store answered about an hour.
type hourly struct {
	volume, sent, answers, arrived, received []flow.Row
	family                                   [families][]flow.Row
	missing                                  bool // it does not have all of it
	damage                                   error
	uncounted                                []netip.Prefix
}

// add adds an hour.
func (d *day) add(n *network, hour int, h *hourly) {
	d.hours |= 1 << hour
	d.missing = d.missing || h.missing
	d.damage = cmp.Or(d.damage, h.damage)
	// Scans reach every address. Rows come largest first, so a small last one shows that only such noise was left out.
	lostArrivals := len(h.arrived) >= maxRows && h.arrived[maxRows-1].Bytes >= inUse/hoursOfDay
	d.cut = d.cut || lostArrivals || max(len(h.volume), len(h.sent), len(h.answers)) >= maxRows
	for _, p := range h.uncounted {
		d.uncounted.Insert(p)
	}
	d.addVolume(n, hour, h.volume)
	for f := range families {
		d.family[f].addVolume(n, hour, h.family[f])
	}
	data := d.addAnswers(n, hour, h.answers)
	for i := range h.sent {
		d.addSent(n, &h.sent[i], data)
	}
	for i := range h.arrived {
		r := &h.arrived[i]
		if l := n.at(r.Destination); l != nil {
			t, at := d.of(l), n.place(r.Exporter, r.Output)
			t.exits[at] = t.exits[at].plus(sumOf(r))
			if r.Protocol != icmp && r.Protocol != icmp6 {
				t.arrived += r.Packets
			}
		}
	}
	for i := range h.received {
		r := &h.received[i]
		if c, ok := n.receiver(r.Destination); ok {
			d.received[c] += r.Bytes
			d.family[familyOf(r.Destination)].received[c] += r.Bytes
		}
	}
}

// conversation pairs the two directions of a service on an address.
type conversation struct {
	address netip.Addr
	service service
}

func (d *day) addSent(n *network, r *flow.Row, data map[conversation]sum) {
	l, s := n.at(r.Source), serviceOf(r.Protocol, r.SourcePort, r.DestinationPort)
	in := data[conversation{r.Source, s}]
	if l == nil {
		c := classify(r, s, in.packets > 0)
		heavy := s.purpose() != forLink && r.Bytes >= found/hoursOfDay
		isData := c == payload || c == acknowledgement
		if (s.purpose() == forCustomer || heavy) && isData {
			d.strays[r.Source] += r.Bytes
		}
		return
	}
	t, at := d.of(l), n.place(r.Exporter, r.Input)
	if t.sent[at] == nil {
		t.sent[at] = newTally()
	}
	t.sent[at].add(r, s, in)
	d.ofLinks[at] += r.Bytes
	d.family[familyOf(r.Source)].ofLinks[at] += r.Bytes
	if p := s.purpose(); (p == forLink || p == forManagement) && !l.customer.has(at) {
		n.joins.vote(l.prefix, at, r.Samples)
	}
}

// addAnswers adds what came to links in an hour, and returns it by conversation. While a link is flooded nothing is learned from what comes in:
// a flood has packets of all kinds.
func (d *day) addAnswers(n *network, hour int, rows []flow.Row) map[conversation]sum {
	data := make(map[conversation]sum)
	for i := range rows {
		r := &rows[i]
		c := conversation{r.Destination, serviceOf(r.Protocol, r.DestinationPort, r.SourcePort)}
		data[c] = data[c].plus(sumOf(r))
	}
	type hourOf struct{ telling, rest uint64 }
	came := make(map[*link]hourOf)
	each := func(do func(l *link, s service, r *flow.Row)) {
		for i := range rows {
			r := &rows[i]
			if l := n.at(r.Destination); l != nil {
				do(l, serviceOf(r.Protocol, r.DestinationPort, r.SourcePort), r)
			}
		}
	}
	each(func(l *link, s service, r *flow.Row) {
		h := came[l]
		if s.telling() {
			h.telling += r.Bytes
		} else {
			h.rest += r.Bytes
		}
		came[l] = h
	})
	each(func(l *link, s service, r *flow.Row) {
		switch h := came[l]; {
		case h.rest > floodFactor*max(h.telling, inUse/hoursOfDay):
			d.of(l).flooded |= 1 << hour
		case s.telling() && s.purpose() == forCustomer:
			t := d.of(l)
			t.answers[s] = t.answers[s].plus(sumOf(r))
			t.answered |= 1 << hour
		}
	})
	return data
}

func (d *day) of(l *link) *traffic {
	t := d.links[l.prefix]
	if t == nil {
		t = &traffic{sent: make(map[place]*tally), exits: make(map[place]sum), answers: make(map[service]sum)}
		d.links[l.prefix] = t
	}
	return t
}

// byRouter returns the traffic to the link that each router saw.
func (t *traffic) byRouter() map[string]sum {
	routers := make(map[string]sum)
	for at, s := range t.exits {
		routers[at.Router] = routers[at.Router].plus(s)
	}
	return routers
}

// inbound returns the bytes to the link on the router that saw the most.
func (t *traffic) inbound() (most uint64) {
	for _, s := range t.byRouter() {
		most = max(most, s.bytes)
	}
	return most
}

// exit returns the sampled interface through which the link's router forwards the most to it; zero: none is known. Unlike an input
// interface it follows from routing, and cannot be forged.
func (d *day) exit(l *link) (best place) {
	t := d.links[l.prefix]
	if t == nil {
		return best
	}
	most := uint64(0)
	for at, s := range t.exits {
		isNamedOnLinkRouter := at.Router == l.place.Router && at.Interface != "" && at.Interface != "0"
		if isNamedOnLinkRouter && d.entered[at] > 0 && s.bytes > most {
			best, most = at, s.bytes
		}
	}
	return best
}
