package linkusage

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy/inventory"
	ledger "github.com/tidegate/tidegate/policy/links"
)

// simulatedNetwork is a random network in which the real use of each link is known. It generates
// the flows that its routers sample.
type simulatedNetwork struct {
	*rand.Rand
	rate    uint64 // packets are sampled 1:rate
	net     *network
	links   []*simulatedLink
	holiday map[inventory.CustomerID]bool
	silent  map[string]func(day, hour int) bool // reports when a router exports no flows
}

// simulatedLink describes how a link is really used.
type simulatedLink struct {
	*link
	address  netip.Addr
	official netip.Addr      // first address of the customer's official prefix
	enters   routerInterface // real ingress interface, which may differ from the inventory
	outside  bool            // its router samples only traffic that enters from outside
	other    float64         // mean bit/s sent over the link from the official prefix
	speed    float64         // weekly mean bit/s sent from the link address; 0 if unused
	port     uint16          // port of a server on the link address; 0 for a client
	protocol uint8
	until    int // day on which the use stops; 0 if it never does
}

const (
	routersInside, routersOutside = 15, 5
	borders                       = 4
	firstDay                      = ledger.Day(20_801) // a Monday
	week                          = 7
)

// generate returns a network with the given number of customers, which have 2.5 links on average.
func generate(seed uint64, customers int) *simulatedNetwork {
	g := &simulatedNetwork{Rand: rand.New(rand.NewPCG(seed, 16)), rate: 1000, holiday: map[inventory.CustomerID]bool{}, silent: map[string]func(int, int) bool{}}
	inv := inventory.New()
	used := map[netip.Prefix]*simulatedLink{}
	interfaces := 0
	for i := range customers {
		c := &inventory.Customer{ID: inventory.CustomerID(fmt.Sprintf("c%04d", i)), Name: "x", Official: []netip.Prefix{
			netip.PrefixFrom(netip.AddrFrom4([4]byte{100, 64 + byte(i>>8), byte(i), 0}), 24),
		}}
		pe := g.IntN(routersInside + routersOutside)
		other := g.logUniform(5e4, 5e7)
		for range 1 + g.IntN(4) {
			n := len(used)
			t := &simulatedLink{official: c.Official[0].Addr(), address: netip.AddrFrom4([4]byte{198, 18 + byte(n>>15), byte(n >> 7), byte(n<<1) | 1}), outside: pe >= routersInside}
			l := inventory.Link{Prefix: netip.PrefixFrom(t.address, 31).Masked(), PE: fmt.Sprintf("pe%d", pe), Interface: fmt.Sprintf("et-0/0/%d", interfaces)}
			interfaces++
			if len(c.Links) == 0 || g.IntN(3) > 0 { // Otherwise the link is an idle backup.
				t.other = other
				g.assignUse(t)
			} else if g.IntN(4) == 0 {
				t.speed = math.SmallestNonzeroFloat64 // It will be used when the other link fails.
			}
			c.Links = append(c.Links, l)
			used[l.Prefix] = t
		}
		if g.IntN(10) == 0 {
			g.holiday[c.ID] = true
		}
		if err := inv.Put(c); err != nil {
			panic(err)
		}
	}
	g.net = networkOf(&inv)
	for _, l := range g.net.links {
		t := used[l.prefix]
		t.link, t.enters = l, l.iface
		g.links = append(g.links, t)
	}
	for i, t := range g.links[1:] { // Swap some links' real interfaces.
		if other := g.links[i]; !t.outside && !other.outside && t.other > 0 && other.other > 0 && t.customer != other.customer && g.IntN(20) == 0 {
			t.enters, other.enters = other.enters, t.enters
		}
	}
	g.silent["pe3"] = func(day, hour int) bool { return day == 2 && hour >= 9 && hour < 13 }
	g.silent["pe4"] = func(day, _ int) bool { return day == 3 }
	g.silent["border1"] = func(day, hour int) bool { return day == 5 && hour == 11 }
	return g
}

// assignUse randomly decides whether and how the address of an active link is used.
func (g *simulatedNetwork) assignUse(t *simulatedLink) {
	t.protocol = tcp
	switch k := g.IntN(100); {
	case k < 10: // All traffic of the customer leaves from the link address.
		t.speed = g.logUniform(1e4, 1e7)
	case k < 13:
		t.speed = g.logUniform(1.5e3, 1e4)
	case k < 16:
		t.speed, t.port = g.logUniform(1e4, 1e6), []uint16{25, 443, 8443, 4500}[g.IntN(4)]
		if t.port == 4500 {
			t.protocol = udp
		}
	case k < 17:
		t.speed, t.protocol = g.logUniform(1e4, 1e6), esp
	case k < 19:
		t.speed, t.until = g.logUniform(1e4, 1e7), 1+g.IntN(3)
	}
}

func (g *simulatedNetwork) logUniform(low, high float64) float64 {
	return low * math.Pow(high/low, g.Float64())
}

// poisson returns a random number of sampled packets with the given mean.
func (g *simulatedNetwork) poisson(mean float64) uint64 {
	if mean > 50 {
		return uint64(max(0, math.Round(mean+math.Sqrt(mean)*g.NormFloat64())))
	}
	n, p, limit := uint64(0), g.Float64(), math.Exp(-mean)
	for p > limit {
		n++
		p *= g.Float64()
	}
	return n
}

// sample fills row with one hour of sampled traffic, given its rate in bit/s and its mean packet
// length. It returns false if no packet is sampled.
func (g *simulatedNetwork) sample(row flow.Row, speed, length float64) (flow.Row, bool) {
	row.Samples = g.poisson(speed / 8 * 3600 / length / float64(g.rate))
	if row.Samples == 0 {
		return row, false
	}
	spread := 1 + 0.5*g.NormFloat64()/math.Sqrt(float64(row.Samples))
	row.Rate, row.Packets = g.rate, row.Samples*g.rate
	row.Bytes = uint64(float64(row.Packets) * length * min(max(spread, 0.3), 2))
	return row, true
}

// activityFactor returns the ratio of a customer's traffic in an hour to its average. It is low at
// night and at weekends, and close to zero on holidays.
func (g *simulatedNetwork) activityFactor(c *customer, day, hour int) float64 {
	f := 0.2
	if hour >= 7 && hour < 19 {
		f = 2.4
	}
	if (day+2*week)%week >= 5 {
		f *= 0.25
	}
	if day >= 3 && g.holiday[c.id] {
		f *= 0.02
	}
	return f
}

// inUse reports whether the link is in use on a day of the simulated week. This includes links that
// are idle because of a holiday or because another link is preferred.
func (t *simulatedLink) inUse(day int) bool { return t.speed > 0 && (t.until == 0 || day < t.until) }

// resultsForHour returns the results that a flow store's queries would give for an hour.
func (g *simulatedNetwork) resultsForHour(day, hour int) *hourResults {
	h := &hourResults{}
	add := func(to *[]flow.Row, row flow.Row, speed, length float64) {
		silent := g.silent[row.Exporter]
		if silent != nil && silent(day, hour) {
			return
		}
		if r, some := g.sample(row, speed, length); some {
			*to = append(*to, r)
		}
	}
	for _, t := range g.links {
		busy := g.activityFactor(t.customer, day, hour)
		own := flow.Row{Exporter: t.enters.Router, Input: t.enters.Interface}
		border := flow.Row{Exporter: fmt.Sprintf("border%d", g.IntN(borders)), Input: "ae0"}
		speed := 0.0
		if t.inUse(day) {
			speed = t.speed * busy
		}
		sent := func(protocol uint8, here, there uint16, speed, length float64) {
			row := own
			row.Source, row.Protocol, row.SourcePort, row.DestinationPort = t.address, protocol, here, there
			n := len(h.sent)
			if add(&h.sent, row, speed, length); len(h.sent) > n {
				// The volume query sees the same packets.
				row = h.sent[n]
				row.Source, row.Protocol, row.SourcePort, row.DestinationPort = netip.Addr{}, 0, 0, 0
				h.volume = append(h.volume, row)
			}
		}
		answer := func(protocol uint8, there, here uint16, speed, length float64) {
			row := border
			row.Destination, row.Protocol, row.SourcePort, row.DestinationPort = t.address, protocol, there, here
			add(&h.answers, row, speed, length)
		}
		if !t.outside {
			g.addRouterTraffic(sent)
			if speed > 0 {
				if t.port == 0 && t.protocol == tcp {
					sent(tcp, 0, 443, speed*0.7, 150)
					sent(udp, 0, 443, speed*0.2, 300)
					sent(udp, 0, 53, speed*0.1, 80)
				} else {
					sent(t.protocol, t.port, 0, speed, 400)
				}
			}
			add(&h.volume, own, t.other*busy, 500)
		} else {
			row := border
			row.Destination = t.official
			add(&h.received, row, 3*t.other*busy, 900)
		}
		if speed > 0 {
			if t.port == 0 && t.protocol == tcp {
				answer(tcp, 443, 0, speed*5, 1000)
			} else {
				answer(t.protocol, 0, t.port, speed, 300)
			}
		}
		g.addAttacks(t, day, hour, sent, answer, func(protocol uint8, there uint16, speed, length float64) {
			row := border
			row.Source, row.Protocol, row.DestinationPort = t.address, protocol, there
			add(&h.sent, row, speed, length)
		})
	}
	for i := range borders {
		add(&h.volume, flow.Row{Exporter: fmt.Sprintf("border%d", i), Input: "ae0"}, 5e9, 900)
	}
	h.family[ipv4] = h.volume
	return h
}

// addRouterTraffic generates the traffic that the customer's router on any link sends for itself.
func (g *simulatedNetwork) addRouterTraffic(sent func(protocol uint8, here, there uint16, speed, length float64)) {
	sent(tcp, 0, 179, 20, 70)
	sent(udp, 0, 3784, 2000, 66)
	sent(icmp, 0, 0, 200, 70)
	sent(udp, 123, 123, 40, 90)
	sent(udp, 0, 53, 30, 80)
	sent(udp, 161, 0, 1500, 300)
	sent(tcp, 23, 0, 40, 54) // RSTs in reply to scans
	sent(tcp, 0, 0, 60, 54)
}

// addAttacks generates floods against some link addresses, and traffic that spoofs others.
func (g *simulatedNetwork) addAttacks(t *simulatedLink, day, hour int, sent func(uint8, uint16, uint16, float64, float64), answer func(uint8, uint16, uint16, float64, float64),
	forged func(protocol uint8, there uint16, speed, length float64),
) {
	address := t.address.As4()
	switch victim := (int(address[3]) + int(address[2])*7 + day) % 100; {
	case victim == 0 && hour >= 10 && hour < 15: // Random ports, some of them service ports.
		answer(udp, 0, 0, 1e9, 800)
		answer(udp, 4500, 0, 1e6, 800)
		answer(udp, 0, 443, 1e6, 800)
		if !t.outside {
			sent(icmp, 0, 0, 1e4, 70)
		}
	case victim == 1 && hour >= 1 && hour < 20: // amplification
		answer(udp, 53, 0, 1e8, 1300)
		answer(udp, 123, 0, 1e8, 480)
	case victim == 2 && hour >= 20 && hour < 22: // Reflection by web-filtering middleboxes.
		forged(tcp, 80, 1e7, 60)
		answer(tcp, 80, 0, 1e8, 1000)
	case victim < 10: // The link address is spoofed in floods against other hosts.
		forged(tcp, 443, 1e6, 60)
		forged(udp, 53, 1e5, 70)
	}
}

// history returns the baseline traffic of the queriedHistoryDays days before firstDay.
func (g *simulatedNetwork) history() *trafficHistory {
	u := newTrafficHistory()
	for back := queriedHistoryDays; back > 0; back-- {
		d := newDayStats(firstDay - ledger.Day(back))
		for _, t := range g.links {
			octets := 0.0
			for hour := range hoursOfDay {
				octets += g.activityFactor(t.customer, -back, hour) * 3600 / 8
			}
			if t.outside {
				d.received[t.customer.id] += uint64(3 * t.other * octets)
			} else {
				d.entered[t.iface] = uint64((t.other + t.speed + 4000) * octets)
			}
		}
		u.add(d)
	}
	return u
}
