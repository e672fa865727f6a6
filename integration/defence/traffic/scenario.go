// Package traffic is the truth of the defence benchmark: scenarios, their streams of packets, and draws from them.
package traffic

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"strconv"
)

// Goal says what should happen in a scenario.
type Goal string

// The goals.
const (
	Defend      Goal = "defend"
	Inseparable Goal = "inseparable" // no discard can defend it
	Link        Goal = "link"        // the victim has the link's address
	Leave       Goal = "leave"       // nobody attacks
)

// Options choose one of the runs that a set describes.
type Options struct {
	Seed      int
	Calm      int  // seconds before the first event
	Outbound  bool // customers' replies are sampled, too
	ICMPTypes bool // the key icmp counts; otherwise all ICMP is echo requests
	Adaptive  bool // senders with congestion control slow down

	StrictBackOff bool     `json:",omitempty"` // they yield to any loss above 1 %
	Framing       bool     `json:",omitempty"` // lines carry Ethernet framing, too
	Filtered      bool     `json:",omitempty"` // all routers sample behind their filter
	Daily         bool     `json:",omitempty"` // the daily rhythm goes on after second 0
	Night         float64  `json:",omitempty"` // the usual traffic at night, as a share of that at noon; 0: DefaultNight
	Ingress       *Ingress `json:",omitempty"`
}

// DefaultNight is the assumed share of the usual traffic that remains at night.
const DefaultNight = 0.2

// Scenario is one event, and the customers that it happens to.
type Scenario struct {
	Name       string
	Goal       Goal
	Start      int
	Sampling   int
	Filtered   bool           // its router samples only what the rules let pass
	Edge       map[string]any // keys of the Router document of a network of its own; nil: the common network
	Document   map[string]any // further keys of its Customer documents
	LineMbps   float64
	SharedMbps float64 // of a link that all its customers are behind
	Customers  []*Customer
	Reference  []Reference
	Options    Options
}

// Customer is a prefix and the traffic to it.
type Customer struct {
	ID           string
	Prefix, Link netip.Prefix
	Streams      []*Stream

	hosts netip.Prefix
}

// Streams returns those of all customers.
func (s *Scenario) Streams() (streams []*Stream) {
	for _, customer := range s.Customers {
		streams = append(streams, customer.Streams...)
	}
	return streams
}

// scenarioSpec is a scenario file. README.md explains the keys.
type scenarioSpec struct {
	Victim                    string
	Goal                      Goal
	IPv6, Filtered            bool
	Bits, Customers, Sampling int
	Start                     *int
	LineMbps                  float64 `json:"line_mbps"`
	SharedMbps                float64 `json:"shared_mbps"`
	Edge, Customer, Vary      table
	Usual, Surge, Attack      []table
	Reference                 []referenceSpec
}

type victimSpec struct {
	LineMbps float64 `json:"line_mbps"`
	Hosts    int
	Usual    []table
}

// startSpread is within how many seconds after the calm the events begin.
const startSpread = 20

func newScenario(name string, spec scenarioSpec, victim victimSpec, number int, options Options) (*Scenario, error) {
	random := Seeded(options.Seed, name)
	s := &Scenario{
		Name: name, Goal: cmp.Or(spec.Goal, Defend), Start: options.Calm + random.Below(startSpread),
		Sampling: cmp.Or(spec.Sampling, []int{1000, 2048, 4096}[random.Below(3)]),
		Options:  options, Filtered: spec.Filtered || options.Filtered, Edge: spec.Edge, Document: spec.Customer,
		LineMbps: cmp.Or(spec.LineMbps, victim.LineMbps), SharedMbps: cmp.Or(spec.SharedMbps, math.Inf(1)),
	}
	if len(spec.Attack) == 0 {
		s.Goal = Leave
	}
	if spec.Start != nil {
		s.Start = *spec.Start
	}
	tables := [...][]table{Usual: append(victim.Usual[:len(victim.Usual):len(victim.Usual)], spec.Usual...), Surge: spec.Surge, Attack: spec.Attack}
	var specs [len(tables)][]streamSpec
	for kind, some := range tables {
		for _, keys := range some {
			stream, err := readStream(keys, tables[Usual])
			if err != nil {
				return nil, err
			}
			specs[kind] = append(specs[kind], stream)
		}
	}
	for index := range max(spec.Customers, 1) {
		c := &Customer{ID: "c" + strconv.Itoa(number), Prefix: spec.allocate(number, index)}
		if index > 0 {
			c.ID += "-" + strconv.Itoa(index)
		}
		c.Link = c.part(hostsBelowLink, 2)
		c.hosts = c.part(8*(1+random.Below(29)), int(math.Log2(float64(max(victim.Hosts, 1)))))
		if s.Goal == Link {
			c.hosts = c.part(hostsBelowLink+2, 0)
		}
		for kind, some := range specs {
			for _, stream := range some {
				if err := s.addStreams(c, Kind(kind), stream, options, &random); err != nil {
					return nil, err
				}
			}
		}
		for _, reference := range spec.Reference {
			rules, err := c.expand(reference)
			if err != nil {
				return nil, err
			}
			s.Reference = append(s.Reference, rules...)
		}
		s.Customers = append(s.Customers, c)
	}
	return s, nil
}

// readStream completes a stream's keys with those of the service that it is like, and with the defaults.
func readStream(keys table, usual []table) (spec streamSpec, err error) {
	var shape table
	for _, service := range usual {
		if service["service"] == keys["like"] {
			shape = service
		}
	}
	all := defaultStream()
	maps.Copy(all, shape)
	delete(all, "pps")
	delete(all, "mbps")
	if keys["vector"] != nil { // an attack copies the packets, not the behaviour
		delete(all, "out")
		delete(all, "adapts")
	}
	maps.Copy(all, keys)
	err = all.into(&spec)
	return spec, err
}

// addStreams adds a stream; if it moves, one for each of its targets.
func (s *Scenario) addStreams(c *Customer, kind Kind, spec streamSpec, options Options, random *Random) error {
	target, err := c.place(spec.To)
	if err != nil {
		return err
	}
	stay := spec.Moves[0]
	bits := spec.Moves[1]
	if stay > 0 && spec.Until > Day {
		return fmt.Errorf("%s moves, so it needs until", spec.Vector)
	}
	for leg := spec; leg.After < spec.Until; leg.After = leg.Until {
		if stay > 0 {
			leg.Until = leg.After + stay
			target = netip.PrefixFrom(random.inside(c.Prefix), bits).Masked()
		}
		stream, err := s.newStream(kind, leg, target, options, random)
		if err != nil {
			return err
		}
		c.Streams = append(c.Streams, stream)
	}
	return nil
}

// allocate returns a customer's prefix. Large customers, and groups, share a /16 or an IPv6 /32.
func (spec *scenarioSpec) allocate(number, index int) netip.Prefix {
	alone := spec.Bits == 0 && spec.Customers == 0
	switch {
	case alone && spec.IPv6:
		return netip.MustParsePrefix(fmt.Sprintf("2001:db8:%d::/48", number))
	case alone:
		return netip.MustParsePrefix(fmt.Sprintf("198.18.%d.0/24", number))
	case spec.IPv6:
		bits := cmp.Or(spec.Bits, 48)
		block := netip.MustParseAddr(fmt.Sprintf("3fff:%d::", number))
		return netip.PrefixFrom(offset(block, uint64(index)<<(64-bits), 0), bits)
	}
	bits := cmp.Or(spec.Bits, 24)
	block := netip.AddrFrom4([4]byte{10, byte(number)})
	return netip.PrefixFrom(offset(block, 0, uint64(index)<<(32-bits)), bits)
}

// part returns a prefix that is counted from the customer's first address.
func (c *Customer) part(first, hostBits int) netip.Prefix {
	address := offset(c.Prefix.Addr(), 0, uint64(first))
	return netip.PrefixFrom(address, address.BitLen()-hostBits)
}

// place reads the key to.
func (c *Customer) place(to string) (netip.Prefix, error) {
	switch to {
	case "hosts", "":
		return c.hosts, nil
	case "net":
		return c.Prefix, nil
	}
	relative, err := netip.ParsePrefix(to)
	if err != nil || !relative.Addr().Is4() {
		return netip.Prefix{}, fmt.Errorf("to: %q is not hosts, net or a part such as 0.0.0.5/32", to)
	}
	octets := relative.Addr().As4()
	return c.part(int(octets[2])<<8|int(octets[3]), 32-relative.Bits()), nil
}
