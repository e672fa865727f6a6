// Package traffic defines the ground truth of the defence benchmark. Load reads each Scenario,
// whose Customers receive Streams of normal, surge or attack traffic. A Stream provides its rate
// and draws reproducible random packets. Package export samples those packets, and package judge
// scores rules against them.
package traffic

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"strconv"
)

// Goal specifies the expected response to a scenario.
type Goal string

// The goals.
const (
	Defend      Goal = "defend"
	Inseparable Goal = "inseparable" // no discard rule can isolate the attack
	Link        Goal = "link"        // the link's address is attacked
	Leave       Goal = "leave"       // there is no attack
)

// Options holds the settings that vary between runs of the same set of scenarios.
type Options struct {
	Seed int
	Calm int // seconds before the first event
	// Outbound is true if the customers' replies are sampled too.
	Outbound bool
	// ICMPTypes is true if the scenario key "icmp" is used. Otherwise all ICMP packets are echo
	// requests.
	ICMPTypes bool
	// Adaptive is true if senders with congestion control slow down when they lose packets.
	Adaptive bool

	// StrictBackOff is true if adaptive senders slow down at any loss above 1 %.
	StrictBackOff bool `json:",omitempty"`
	// Framing is true if Ethernet framing counts toward the load on a line.
	Framing bool `json:",omitempty"`
	// Filtered is true if all routers sample after they have applied the rules.
	Filtered bool `json:",omitempty"`
	// Daily is true if the daily traffic cycle continues after second 0.
	Daily bool `json:",omitempty"`
	// Night is the normal traffic at night as a fraction of that at noon. If it is 0, DefaultNight
	// applies.
	Night   float64  `json:",omitempty"`
	Ingress *Ingress `json:",omitempty"`
}

// DefaultNight is the assumed fraction of the normal traffic that remains at night.
const DefaultNight = 0.2

// Scenario describes one attack or legitimate event, and the customers that it affects.
type Scenario struct {
	Name     string
	Goal     Goal
	Start    int
	Sampling int
	// Filtered is true if the scenario's router samples only the packets that the rules let pass.
	Filtered bool
	// Edge holds keys for the Router document, and gives the scenario its own network. If it is
	// nil, the scenario uses the common network.
	Edge map[string]any
	// Document holds additional keys for the scenario's Customer documents.
	Document map[string]any
	LineMbps float64
	// SharedMbps is the capacity of a link that all the scenario's customers share.
	SharedMbps float64
	// FirewallFlows is the number of new flows per second that each customer's firewall admits.
	FirewallFlows float64
	Customers     []*Customer
	Reference     []Reference
	Options       Options
}

// Customer is a simulated customer with its official prefix, its link and its inbound streams.
type Customer struct {
	ID           string
	Prefix, Link netip.Prefix
	Streams      []*Stream

	hosts netip.Prefix
}

// Streams returns the streams of all customers.
func (s *Scenario) Streams() (streams []*Stream) {
	for _, customer := range s.Customers {
		streams = append(streams, customer.Streams...)
	}
	return streams
}

// scenarioSpec holds the contents of a scenario file. README.md explains the keys.
type scenarioSpec struct {
	Victim                    string
	Goal                      Goal
	IPv6, Filtered            bool
	Bits, Customers, Sampling int
	Start                     *int
	LineMbps                  float64 `json:"line_mbps"`
	SharedMbps                float64 `json:"shared_mbps"`
	FirewallFlows             float64 `json:"firewall_flows"`
	Edge, Customer, Vary      table
	Usual, Surge, Attack      []table
	Reference                 []referenceSpec
}

type victimSpec struct {
	LineMbps float64 `json:"line_mbps"`
	Hosts    int
	Usual    []table
}

// startSpread is the length, in seconds, of the window after Options.Calm in which each event
// starts at a random time.
const startSpread = 20

func newScenario(name string, spec scenarioSpec, victim victimSpec, number int, options Options) (*Scenario, error) {
	random := Seeded(options.Seed, name)
	s := &Scenario{
		Name: name, Goal: cmp.Or(spec.Goal, Defend), Start: options.Calm + random.Below(startSpread),
		Sampling: cmp.Or(spec.Sampling, []int{1000, 2048, 4096}[random.Below(3)]),
		Options:  options, Filtered: spec.Filtered || options.Filtered, Edge: spec.Edge, Document: spec.Customer,
		LineMbps: cmp.Or(spec.LineMbps, victim.LineMbps), SharedMbps: cmp.Or(spec.SharedMbps, math.Inf(1)),
		FirewallFlows: cmp.Or(spec.FirewallFlows, math.Inf(1)),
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
		c := &Customer{ID: "c" + strconv.Itoa(number), Prefix: spec.customerPrefix(number, index)}
		if index > 0 {
			c.ID += "-" + strconv.Itoa(index)
		}
		c.Link = c.subPrefix(hostsBelowLink, 2)
		c.hosts = c.subPrefix(8*(1+random.Below(29)), int(math.Log2(float64(max(victim.Hosts, 1)))))
		if s.Goal == Link {
			c.hosts = c.subPrefix(hostsBelowLink+2, 0)
		}
		for kind, some := range specs {
			for _, stream := range some {
				if err := s.addStreams(c, Kind(kind), stream, options, &random); err != nil {
					return nil, err
				}
			}
		}
		for _, reference := range spec.Reference {
			rules, err := c.expandReference(reference)
			if err != nil {
				return nil, err
			}
			s.Reference = append(s.Reference, rules...)
		}
		s.Customers = append(s.Customers, c)
	}
	return s, nil
}

// readStream decodes a stream's keys. Missing keys come from the service that the key "like" names,
// and then from the defaults.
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
	if keys["vector"] != nil {
		// An attack imitates the service's packets, but not its replies or back-off.
		delete(all, "out")
		delete(all, "adapts")
	}
	maps.Copy(all, keys)
	err = all.decodeInto(&spec)
	return spec, err
}

// addStreams adds the stream that spec describes to c. If the target moves, it adds one stream per
// target.
func (s *Scenario) addStreams(c *Customer, kind Kind, spec streamSpec, options Options, random *Random) error {
	target, err := c.resolveTarget(spec.To)
	if err != nil {
		return err
	}
	stay := spec.Moves[0]
	bits := spec.Moves[1]
	if stay > 0 && spec.Until > Day {
		return fmt.Errorf("%s sets the key moves, so it must also set the key until", spec.Vector)
	}
	for leg := spec; leg.After < spec.Until; leg.After = leg.Until {
		if stay > 0 {
			leg.Until = leg.After + stay
			target = netip.PrefixFrom(random.addressIn(c.Prefix), bits).Masked()
		}
		stream, err := s.newStream(kind, leg, target, options, random)
		if err != nil {
			return err
		}
		c.Streams = append(c.Streams, stream)
	}
	return nil
}

// customerPrefix returns the official prefix of a customer, given the scenario's number and the
// customer's index in it. If the scenario sets a prefix length or a number of customers, its
// prefixes come from a separate /16 or IPv6 /32.
func (spec *scenarioSpec) customerPrefix(number, index int) netip.Prefix {
	alone := spec.Bits == 0 && spec.Customers == 0
	switch {
	case alone && spec.IPv6:
		return netip.MustParsePrefix(fmt.Sprintf("2001:db8:%d::/48", number))
	case alone:
		return netip.MustParsePrefix(fmt.Sprintf("198.18.%d.0/24", number))
	case spec.IPv6:
		bits := cmp.Or(spec.Bits, 48)
		block := netip.MustParseAddr(fmt.Sprintf("3fff:%d::", number))
		return netip.PrefixFrom(withHostBits(block, uint64(index)<<(64-bits), 0), bits)
	}
	bits := cmp.Or(spec.Bits, 24)
	block := netip.AddrFrom4([4]byte{10, byte(number)})
	return netip.PrefixFrom(withHostBits(block, 0, uint64(index)<<(32-bits)), bits)
}

// subPrefix returns a part of the customer's prefix. The argument first is the offset of its first
// address, and hostBits is its number of host bits.
func (c *Customer) subPrefix(first, hostBits int) netip.Prefix {
	address := withHostBits(c.Prefix.Addr(), 0, uint64(first))
	return netip.PrefixFrom(address, address.BitLen()-hostBits)
}

// resolveTarget returns the prefix that the value of the key "to" selects: the customer's hosts,
// its whole network, or a part given relative to its first address.
func (c *Customer) resolveTarget(to string) (netip.Prefix, error) {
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
	return c.subPrefix(int(octets[2])<<8|int(octets[3]), 32-relative.Bits()), nil
}
