package judge

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// The component types of RFC 8955 and 8956.
const (
	destination = iota + 1
	source
	protocol
	port
	destinationPort
	sourcePort
	icmpType
	icmpCode
	tcpFlags
	length
	dscp
	fragment
	flowLabel
)

// The bits of a FlowSpec operator byte.
const (
	opEnd     = 0x80
	opAnd     = 0x40
	opLess    = 4 // numeric operators
	opGreater = 2
	opEqual   = 1
	opNot     = 2 // bitmask operators
	opAll     = 1
)

type term struct {
	op    byte
	value int
}

type component struct {
	kind  int
	terms []term
}

// Rule is a FlowSpec rule as a router applies it.
type Rule struct {
	Text string
	// Limit is the traffic that the rule lets pass per second. It is infinite if the rule has no
	// limit.
	Limit    Amount
	Continue bool // true if later rules also apply

	destination, source netip.Prefix
	components          []component
	order               []int // sort key, per RFC 8955 section 5.1
}

func newRule() *Rule { return &Rule{Limit: Amount{math.Inf(1), math.Inf(1)}} }

// Decode parses a FlowSpec NLRI without its length field. The returned rule lets all traffic pass
// until the caller sets its Limit.
func Decode(ipv6 bool, nlri []byte) (*Rule, error) {
	// afterAll terminates the parts of the sort key. It is larger than any octet, so of two rules
	// with the same beginning, the longer one sorts first.
	const afterAll = 256
	rule := newRule()
	rule.destination = netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	if ipv6 {
		rule.destination = netip.PrefixFrom(netip.IPv6Unspecified(), 0)
	}
	in := nlriReader{rest: nlri}
	for len(in.rest) > 0 {
		kind := in.readNumber(1)
		rule.order = append(rule.order, kind)
		if kind <= source {
			prefix := in.readPrefix(ipv6)
			// Only the length matters, because no packet matches two disjoint prefixes.
			rule.order = append(rule.order, -prefix.Bits())
			if kind == destination {
				rule.destination = prefix
			} else {
				rule.source = prefix
			}
			continue
		}
		before := in.rest
		rule.components = append(rule.components, component{kind, in.readTerms()})
		for _, octet := range before[:len(before)-len(in.rest)] {
			rule.order = append(rule.order, int(octet))
		}
		rule.order = append(rule.order, afterAll)
	}
	rule.order = append(rule.order, afterAll)
	if in.failed {
		return nil, fmt.Errorf("NLRI %x is truncated, or has a prefix with an offset", nlri)
	}
	return rule, nil
}

type nlriReader struct {
	rest   []byte
	failed bool
}

func (r *nlriReader) readNumber(octets int) (number int) {
	if octets > len(r.rest) {
		*r = nlriReader{failed: true}
		return 0
	}
	for _, octet := range r.rest[:octets] {
		number = number<<8 | int(octet)
	}
	r.rest = r.rest[octets:]
	return number
}

func (r *nlriReader) readPrefix(ipv6 bool) netip.Prefix {
	bits := r.readNumber(1)
	octets := make([]byte, 4)
	if ipv6 {
		octets = make([]byte, 16)
		if r.readNumber(1) != 0 {
			r.failed = true
		}
	}
	for i := range min((bits+7)/8, len(octets)) {
		octets[i] = byte(r.readNumber(1))
	}
	address, _ := netip.AddrFromSlice(octets)
	return netip.PrefixFrom(address, bits)
}

func (r *nlriReader) readTerms() (terms []term) {
	for op := byte(0); op&opEnd == 0 && !r.failed; {
		op = byte(r.readNumber(1))
		terms = append(terms, term{op, r.readNumber(1 << (op >> 4 & 3))})
	}
	return terms
}

// Parse converts a scenario's reference rule to a Rule. Such rules have no sort key, so the first
// matching one in a table applies.
func Parse(reference traffic.Reference) (*Rule, error) {
	kinds := map[string]int{
		"proto": protocol, "port": port, "dport": destinationPort, "sport": sourcePort,
		"icmp-type": icmpType, "tcp-flags": tcpFlags, "len": length, "frag": fragment,
	}
	rule := newRule()
	rule.Text = fmt.Sprint(reference)
	rule.destination = reference.Destination
	rule.source = reference.Source
	rule.Limit.Bytes = reference.Mbps * 1e6 / 8
	for pair := range slices.Chunk(strings.Fields(reference.Match), 2) {
		c := component{kind: kinds[pair[0]]}
		if c.kind == 0 || len(pair) < 2 {
			return nil, fmt.Errorf("%q is not a field and its values", pair)
		}
		for alternative := range strings.SplitSeq(pair[1], "|") {
			var and byte
			for item := range strings.SplitSeq(alternative, "&") {
				text, negated := strings.CutPrefix(item, "!")
				low, high, err := traffic.ParseRange(text)
				switch {
				case err != nil:
					return nil, err
				case negated:
					c.terms = append(c.terms, term{and | opNot, low})
				case c.isBitmask():
					c.terms = append(c.terms, term{and | opAll, low})
				default:
					c.terms = append(c.terms, term{and | opGreater | opEqual, low}, term{opAnd | opLess | opEqual, high})
				}
				and = opAnd
			}
		}
		rule.components = append(rule.components, c)
	}
	return rule, nil
}

func (c *component) isBitmask() bool { return c.kind == tcpFlags || c.kind == fragment }

// matchesValue reports whether value satisfies the component's terms. AND binds more tightly than
// OR.
func (c *component) matchesValue(value int) bool {
	alternative := false
	for i, t := range c.terms {
		continues := i > 0 && t.op&opAnd != 0
		if !continues && alternative {
			return true
		}
		if !continues || alternative {
			alternative = t.matchesValue(value, c.isBitmask())
		}
	}
	return alternative
}

func (t term) matchesValue(value int, bitmask bool) bool {
	switch {
	case bitmask && t.op&opAll != 0:
		return (value&t.value == t.value) != (t.op&opNot != 0)
	case bitmask:
		return (value&t.value != 0) != (t.op&opNot != 0)
	case value < t.value:
		return t.op&opLess != 0
	case value > t.value:
		return t.op&opGreater != 0
	}
	return t.op&opEqual != 0
}

// matchesPacket reports whether p matches the component. A component never matches a packet that
// lacks its field.
func (c *component) matchesPacket(p *traffic.Packet) bool {
	hasPorts := p.Has(traffic.TCP) || p.Has(traffic.UDP)
	switch c.kind {
	case protocol:
		return c.matchesValue(int(p.Protocol))
	case port:
		return hasPorts && (c.matchesValue(int(p.SourcePort)) || c.matchesValue(int(p.DestinationPort)))
	case destinationPort:
		return hasPorts && c.matchesValue(int(p.DestinationPort))
	case sourcePort:
		return hasPorts && c.matchesValue(int(p.SourcePort))
	case icmpType:
		return p.Has(traffic.ICMP) && c.matchesValue(int(p.ICMPType))
	case icmpCode:
		return p.Has(traffic.ICMP) && c.matchesValue(0)
	case tcpFlags:
		return p.Has(traffic.TCP) && c.matchesValue(int(p.Flags))
	case length:
		return c.matchesValue(int(p.Length))
	case fragment:
		return c.matchesValue(int(p.Fragment))
	case dscp, flowLabel:
		return c.matchesValue(0)
	}
	return false
}

func (r *Rule) matchesPacket(p *traffic.Packet) bool {
	if !r.destination.Contains(p.Destination) {
		return false
	}
	if r.source.IsValid() && !r.source.Contains(p.Source) {
		return false
	}
	for i := range r.components {
		if !r.components[i].matchesPacket(p) {
			return false
		}
	}
	return true
}
