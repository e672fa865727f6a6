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

// ActsOn returns, in ascending order, the indexes of the rules that may match a packet whose
// destination is in one of the given prefixes. Like Match.Reaches, it has no false negatives. It
// includes rules that are shadowed by earlier rules, and rules that only accept.
func (s RuleSet) ActsOn(space ...netip.Prefix) []int {
	var out []int
	for i := range s.rules {
		if s.rules[i].Match.Reaches(space...) {
			out = append(out, i)
		}
	}
	return out
}

// Shadows reports whether r prevents every packet from reaching o on a router that has both rules.
// That is the case if r sorts first, ends the evaluation (RFC 8955 section 7.3), and matches every
// packet that o matches. The result is exact for these two rules, but several rules together may
// shadow a rule that none of them shadows alone.
func (r Rule) Shadows(o Rule) bool {
	return !r.continuesEvaluation() && Compare(r.Match, o.Match) < 0 && o.Match.Inside(r.Match)
}

// A Change describes the effect of adding a rule to a RuleSet. Its rule indexes refer to the set
// before the addition.
type Change struct {
	// At is the position of the new rule. The new rule is inserted before the rule with that index,
	// or replaces it if the field Replaces is true.
	At int
	// Replaces reports whether the rule with index At has the same match, so that the new rule and
	// its actions replace it.
	Replaces bool
	// ShadowedBy is the index of the first rule that shadows the new rule (see Rule.Shadows), or -1
	// if there is none.
	ShadowedBy int
	// Loses lists the rules that some packets no longer reach, because the new rule ends their
	// evaluation. No such rule is omitted. A rule may be listed wrongly if several earlier rules
	// together, but none alone, already stop those packets.
	Loses []int
	// Shadows lists those rules of the field Loses that no packet reaches any more.
	Shadows []int
	// Shares lists the rules that are applied to some packet in addition to the new rule, because
	// whichever of the two comes first has a TrafficAction with Continue. No such rule is omitted,
	// but extra rules may be listed.
	Shares []int
}

// Adding returns the effect that adding r would have on s. It does not modify s.
func (s RuleSet) Adding(r Rule) Change {
	c := Change{ShadowedBy: -1}
	c.At, c.Replaces = s.find(r.Match)
	stops := !r.continuesEvaluation()
	for i := range s.rules[:c.At] {
		if s.rules[i].Shadows(r) {
			c.ShadowedBy = i
			return c // no packet reaches r
		}
	}
	for i := range s.rules[:c.At] {
		if s.rules[i].continuesEvaluation() && s.packetCanReachBothRules(i, &r) {
			c.Shares = append(c.Shares, i)
		}
	}
	after := c.At
	if c.Replaces {
		after++
		if !s.rules[c.At].continuesEvaluation() && stops {
			return c // The replaced rule already ends the evaluation for the same packets.
		}
	}
	for i := after; i < len(s.rules); i++ {
		switch {
		case !s.packetCanReachBothRules(i, &r):
		case !stops:
			c.Shares = append(c.Shares, i)
		default:
			c.Loses = append(c.Loses, i)
			if s.rules[i].Match.Inside(r.Match) {
				c.Shadows = append(c.Shadows, i)
			}
		}
	}
	return c
}

// packetCanReachBothRules reports whether a packet that matches both rule i and r may reach both. It returns
// false if they have no packet in common, or if a single terminating rule before the later of the
// two matches all their common packets.
func (s RuleSet) packetCanReachBothRules(i int, r *Rule) bool {
	common := []Match{s.rules[i].Match, r.Match}
	one, ok := findCommonPacket(common)
	if !ok {
		return false
	}
	end := i
	if at, _ := s.find(r.Match); at > i {
		end = at
	}
	for k := range s.rules[:end] {
		e := &s.rules[k]
		if k == i || !e.Match.Matches(&one) { // cheap test before the exact one
			continue
		}
		if !e.continuesEvaluation() && Compare(e.Match, r.Match) != 0 && coversIntersection(e.Match, common) {
			return false
		}
	}
	return true
}
