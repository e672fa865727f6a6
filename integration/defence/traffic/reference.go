package traffic

import (
	"errors"
	"net/netip"
	"slices"

	"go4.org/netipx"
)

// The shortest destination prefix lengths that the default safeguards allow.
const (
	widestIPv4 = 20
	widestIPv6 = 40
)

// Reference is a rule that an operator with full knowledge of the traffic would announce.
type Reference struct {
	Destination netip.Prefix
	Source      netip.Prefix // invalid to match any source
	// Match holds the remaining conditions, such as "proto tcp len 40|100-200 tcp-flags syn&!ack".
	Match string
	Mbps  float64 // rate limit, or 0 to discard
}

type referenceSpec struct {
	To, Match    string
	Mbps         float64
	EachSource   bool `json:"each_source"`
	EachStranger bool `json:"each_stranger"`
}

// expandReference returns a reference rule for each combination of a destination prefix, which
// excludes the link, and a source prefix that spec selects.
func (c *Customer) expandReference(spec referenceSpec) (rules []Reference, err error) {
	target, err := c.resolveTarget(spec.To)
	if err != nil {
		return nil, err
	}
	sources := []netip.Prefix{{}}
	switch {
	case spec.EachSource:
		first := slices.IndexFunc(c.Streams, func(s *Stream) bool { return s.Kind == Attack })
		if first < 0 {
			return nil, errors.New("each_source requires an attack stream for the customer")
		}
		sources = c.Streams[first].sourcePrefixes()
	case spec.EachStranger:
		sources, err = c.unknownSourcePrefixes()
	}
	for _, piece := range c.splitAroundLink(target) {
		for _, source := range sources {
			rules = append(rules, Reference{Destination: piece, Source: source, Match: spec.Match, Mbps: spec.Mbps})
		}
	}
	return rules, err
}

// splitAroundLink splits prefix into parts that exclude the customer's link and are no wider than
// the default safeguards allow.
func (c *Customer) splitAroundLink(prefix netip.Prefix) []netip.Prefix {
	widest := widestIPv4
	if prefix.Addr().Is6() {
		widest = widestIPv6
	}
	touchesLink := prefix.Overlaps(c.Link)
	switch {
	case touchesLink && prefix.Bits() >= c.Link.Bits():
		return nil
	case !touchesLink && prefix.Bits() >= widest:
		return []netip.Prefix{prefix}
	}
	lower := netip.PrefixFrom(prefix.Addr(), prefix.Bits()+1)
	upper := netip.PrefixFrom(netipx.PrefixLastIP(lower).Next(), lower.Bits())
	return append(c.splitAroundLink(lower), c.splitAroundLink(upper)...)
}

// unknownSourcePrefixes returns the IPv4 /8s in which simulated peers may have addresses, except
// those that contain source networks of the customer's normal traffic.
func (c *Customer) unknownSourcePrefixes() ([]netip.Prefix, error) {
	var builder netipx.IPSetBuilder
	for octet := range byte(255) {
		if isPublicFirstOctet(octet) {
			builder.AddPrefix(netip.PrefixFrom(netip.AddrFrom4([4]byte{octet}), 8))
		}
	}
	for _, stream := range c.Streams {
		if stream.Kind != Usual {
			continue
		}
		for number := range stream.spec.Nets {
			builder.RemovePrefix(netip.PrefixFrom(stream.sourceNetwork(number).Addr(), 8).Masked())
		}
	}
	set, err := builder.IPSet()
	return set.Prefixes(), err
}
