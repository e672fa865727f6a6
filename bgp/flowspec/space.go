package flowspec

import (
	"net/netip"
	"slices"
)

// Reaches reports whether m may match a packet whose destination is in one of the given prefixes.
// Safety checks use it for addresses that no rule may affect. It considers only the destination,
// and has no false negatives. A match without a destination reaches every address of its family,
// and a match with an IPv6 offset reaches every address that has the specified bits.
//
// It errs on the side of true if the other components exclude every packet (see Empty), if a prefix
// is invalid, or if an IPv4 match overlaps an IPv4-mapped prefix such as ::ffff:203.0.113.0/120.
func (m Match) Reaches(space ...netip.Prefix) bool {
	c := m.findComponent(DestinationPrefix)
	var dst addressPattern
	if c != nil {
		dst = addressPatternOf(c)
	}
	return slices.ContainsFunc(space, func(p netip.Prefix) bool {
		if !p.IsValid() {
			return true
		}
		if m.Family == IPv4 && p.Addr().Is4In6() {
			p = netip.PrefixFrom(p.Addr().Unmap(), max(p.Bits()-96, 0))
		}
		if p.Addr().Is4() != (m.Family == IPv4) {
			return false
		}
		return dst.overlaps(addressPattern{addressMask(0, p.Bits()), addressOf(p.Addr())})
	})
}

// Shadows reports whether r prevents every packet from reaching o on a router that has both rules.
// That is the case if r sorts first, ends the evaluation (RFC 8955 section 7.3), and matches every
// packet that o matches. The result is exact for these two rules, but several rules together may
// shadow a rule that none of them shadows alone.
func (r Rule) Shadows(o Rule) bool {
	return !r.continuesEvaluation() && Compare(r.Match, o.Match) < 0 && o.Match.Inside(r.Match)
}
