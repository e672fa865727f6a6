package traffic

import (
	"errors"
	"net/netip"
	"slices"

	"go4.org/netipx"
)

// The widest destinations that the default safeguards allow.
const (
	widestIPv4 = 20
	widestIPv6 = 40
)

// Reference is a rule that somebody who knows the truth would announce.
type Reference struct {
	Destination netip.Prefix
	Source      netip.Prefix // invalid: any
	Match       string       // such as "proto tcp len 40|100-200 tcp-flags syn&!ack"
	Mbps        float64      // 0: discard
}

type referenceSpec struct {
	To, Match    string
	Mbps         float64
	EachSource   bool `json:"each_source"`
	EachStranger bool `json:"each_stranger"`
}

// expand repeats a reference rule for each piece around the link and each named source.
func (c *Customer) expand(spec referenceSpec) (rules []Reference, err error) {
	target, err := c.place(spec.To)
	if err != nil {
		return nil, err
	}
	sources := []netip.Prefix{{}}
	switch {
	case spec.EachSource:
		first := slices.IndexFunc(c.Streams, func(s *Stream) bool { return s.Kind == Attack })
		if first < 0 {
			return nil, errors.New("each_source needs an attack")
		}
		sources = c.Streams[first].sources()
	case spec.EachStranger:
		sources, err = c.strangers()
	}
	for _, piece := range c.pieces(target) {
		for _, source := range sources {
			rules = append(rules, Reference{Destination: piece, Source: source, Match: spec.Match, Mbps: spec.Mbps})
		}
	}
	return rules, err
}

// pieces halves a prefix until no part is too wide or has the link in it.
func (c *Customer) pieces(prefix netip.Prefix) []netip.Prefix {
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
	return append(c.pieces(lower), c.pieces(upper)...)
}

// strangers returns the IPv4 Internet without the /8s in which the usual streams have their networks.
func (c *Customer) strangers() ([]netip.Prefix, error) {
	var builder netipx.IPSetBuilder
	for octet := range byte(255) {
		if public(octet) {
			builder.AddPrefix(netip.PrefixFrom(netip.AddrFrom4([4]byte{octet}), 8))
		}
	}
	for _, stream := range c.Streams {
		if stream.Kind != Usual {
			continue
		}
		for number := range stream.spec.Nets {
			builder.RemovePrefix(netip.PrefixFrom(stream.network(number).Addr(), 8).Masked())
		}
	}
	set, err := builder.IPSet()
	return set.Prefixes(), err
}
