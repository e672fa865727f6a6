package profile

import (
	"math/bits"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// A Feature names a capability that rules use and that a router may lack. It is a match such as
// "fragment", a form of a match such as "source-port:range", an action such as "rate-packets", or
// one of the constants below.
type Feature string

// The features that are neither a whole match nor an action.
const (
	// Lists is shorthand for the list form of every match.
	Lists Feature = "lists"
	// Overlaps is the use of rules that have different actions and match the same packet. Such
	// rules rely on the order of RFC 8955 section 5.1.
	Overlaps Feature = "overlaps"
	// ImpliedProtocol is the use of a port, TCP flag or ICMP match in a rule that does not restrict
	// the protocol to those that have such a header field.
	ImpliedProtocol Feature = "implied-protocol"
	// PortZero is a port match that includes 0, which some routers also apply to packets without
	// ports.
	PortZero Feature = "port-zero"
	// ShortLengths is a length match that includes some, but not all, lengths from 20 to 46 octets.
	// Ethernet pads all such packets to the same size.
	ShortLengths Feature = "packet-length:short"
)

const (
	// paddedLength is the smallest payload of an Ethernet frame (RFC 894).
	paddedLength = 46
	// shortestPacket is the length of an IPv4 header without options.
	shortestPacket = 20
)

// MatchFeature returns the feature for a whole component type, such as "source-port".
func MatchFeature(t flowspec.ComponentType) Feature {
	return Feature(strings.ReplaceAll(strings.ToLower(t.String()), " ", "-"))
}

// List returns the feature for the list form of the match f, which has several alternative values,
// as in "sport 53|123".
func (f Feature) List() Feature { return f + ":list" }

// Range returns the feature for the range form of the numeric match f, as in "dport 1024-2047" or
// "len >=1000".
func (f Feature) Range() Feature { return f + ":range" }

// Negation returns the feature for the form of the bitmask match f that requires a bit to be clear,
// as in "flags syn&!ack".
func (f Feature) Negation() Feature { return f + ":negation" }

// Feature returns the name under which a Profile document removes the ability.
func (a Ability) Feature() Feature {
	switch a {
	case Discards:
		return "discard"
	case PolicesBytes:
		return "rate-bytes"
	case PolicesPackets:
		return "rate-packets"
	case Continues:
		return "continue"
	case Samples:
		return "sample"
	case RedirectsAS2, RedirectsIPv4RT, RedirectsAS4, RedirectsIPv6RT:
		return "redirect"
	case Marks:
		return "mark"
	case RedirectsToIPv4, RedirectsToIPv6:
		return "redirect-ip"
	case CopiesToIP:
		return "copy"
	}
	return ""
}

// Features returns every feature that a Profile document can remove.
func Features() []Feature {
	var all []Feature
	for t := flowspec.SourcePrefix; t <= flowspec.FlowLabel; t++ {
		match := MatchFeature(t)
		switch {
		case t.IsPrefix():
			all = append(all, match)
		case t.IsBitmask():
			all = append(all, match, match.List(), match.Negation())
		default:
			all = append(all, match, match.List(), match.Range())
		}
	}
	all = append(all, ShortLengths, PortZero, ImpliedProtocol, Lists, Overlaps)
	for _, a := range allAbilities() {
		all = append(all, a.Feature())
	}
	return slices.Compact(all)
}

// operatorFormFeatures returns the features that c uses in addition to its MatchFeature, such as lists and
// ranges.
func operatorFormFeatures(c flowspec.Component) []Feature {
	if c.Type.IsPrefix() {
		return nil
	}
	if c.Type.IsBitmask() {
		return bitmaskFormFeatures(c)
	}
	var forms []Feature
	if len(splitAtOr(c.Ops)) > 1 {
		forms = append(forms, MatchFeature(c.Type).List())
	}
	if slices.ContainsFunc(c.Ops, func(op flowspec.Op) bool { return op.Flags&(flowspec.LT|flowspec.GT) != 0 }) {
		forms = append(forms, MatchFeature(c.Type).Range())
	}
	values := matchedIntervals(c)
	if isPort(c.Type) && len(values) > 0 && values[0].lo == 0 {
		forms = append(forms, PortZero)
	}
	if c.Type == flowspec.PacketLength {
		padded := []interval{{shortestPacket, paddedLength}}
		matched := intersectIntervals(values, padded)
		if len(matched) > 0 && !slices.Equal(matched, padded) {
			forms = append(forms, ShortLengths)
		}
	}
	return forms
}

func bitmaskFormFeatures(c flowspec.Component) []Feature {
	var forms []Feature
	entries := maskEntries(c)
	// Routers treat fragment bits as an enumeration, so a mask with several bits counts as a list.
	severalKinds := c.Type == flowspec.Fragment && len(entries) == 1 && bits.OnesCount64(entries[0].mask) > 1
	if len(entries) > 1 || severalKinds {
		forms = append(forms, MatchFeature(c.Type).List())
	}
	if slices.ContainsFunc(entries, func(e ternaryEntry) bool { return e.value != e.mask }) {
		forms = append(forms, MatchFeature(c.Type).Negation())
	}
	return forms
}

func isPort(t flowspec.ComponentType) bool {
	return t == flowspec.Port || t == flowspec.SourcePort || t == flowspec.DestinationPort
}

// impliedProtocols returns the IP protocols that m allows and that have all the transport header
// fields that m tests. The result admitsOthers is true if m also allows other protocols, because
// its protocol condition is wider or missing.
func impliedProtocols(m flowspec.Match) (protocols []interval, admitsOthers bool) {
	const icmp, tcp, udp, icmpv6 = 1, 6, 17, 58
	stated := []interval{{0, maxFieldValue(flowspec.IPProtocol)}}
	if c, ok := m.Component(flowspec.IPProtocol); ok {
		stated = matchedIntervals(c)
	}
	protocols = stated
	for _, c := range m.Components {
		isICMP := c.Type == flowspec.ICMPType || c.Type == flowspec.ICMPCode
		switch {
		case isPort(c.Type):
			protocols = intersectIntervals(protocols, []interval{{tcp, tcp}, {udp, udp}})
		case c.Type == flowspec.TCPFlags:
			protocols = intersectIntervals(protocols, []interval{{tcp, tcp}})
		case isICMP && m.Family == flowspec.IPv4:
			protocols = intersectIntervals(protocols, []interval{{icmp, icmp}})
		case isICMP:
			protocols = intersectIntervals(protocols, []interval{{icmpv6, icmpv6}})
		}
	}
	return protocols, !slices.Equal(protocols, stated)
}

// RuleOctets returns the encoded length of a match, without the length field. It counts the
// destination as a full-length prefix, so that a rule stays within a limit when its destination is
// split into longer prefixes.
func RuleOctets(m flowspec.Match) int {
	encoded, err := flowspec.AppendComponents(nil, m)
	if err != nil {
		return flowspec.MaxNLRILength
	}
	dst, ok := m.Destination()
	if !ok {
		return len(encoded)
	}
	return len(encoded) + (dst.Addr().BitLen()-dst.Bits())/8
}

// NeedOrder reports whether the treatment of some packet depends on which of the two rules a router
// evaluates first.
func NeedOrder(a, b flowspec.Rule) bool {
	return !slices.Equal(a.Actions, b.Actions) && !a.Match.Equal(b.Match) && !a.Match.Disjoint(b.Match)
}
