package flowspec

import (
	"cmp"
	"math/bits"
	"net/netip"
	"slices"
)

// This file supports callers that translate a RuleSet for another packet filter, such as the
// kernel's. It exposes matches as sets of values instead of operator lists, and groups rules by
// destination.

// Takes returns the values of the numeric component type t that m matches, as sorted ranges that
// neither overlap nor touch. The result is empty if m matches no value, and is the field's whole
// range if m has no such component. For the length of an IPv6 packet, 65536 represents all greater
// lengths too. For a port type, only the component of exactly that type is considered.
func (m Match) Takes(t ComponentType) []Range { return commonSpans(nil, []Match{m}, t) }

// TakesFragments returns the combinations of fragment bits (see FragmentBits) that m matches. It
// returns all possible combinations if m has no fragment component.
func (m Match) TakesFragments() []uint8 {
	var out []uint8
	for set := m.matchedFragments(m.Family); set != 0; set &= set - 1 {
		out = append(out, uint8(bits.TrailingZeros16(set)))
	}
	return out
}

// TakesFlags returns the mask of the TCP flags that m tests, and the combinations of those flags
// that m matches, in ascending order.
func (m Match) TakesFlags() (named uint16, values []uint16) {
	ms := []Match{m}
	all := referencedFlags(ms)
	for v := all; ; v = (v - 1) & all { // every subset of the flags
		if allMatchFlags(ms, v) {
			values = append(values, uint16(v))
		}
		if v == 0 {
			slices.Reverse(values)
			return uint16(all), values
		}
	}
}

// A Zone is a run of rules in a RuleSet that have the same destination. A packet is tested against
// the rules of the most specific zone that contains its destination, and then against those of each
// enclosing zone. This is the order of RFC 8955 section 5.1.
type Zone struct {
	// Prefix is the destination of the zone's rules. It is the zero Prefix for the zone of the
	// rules that have no destination or one with an offset. That zone comes last.
	Prefix netip.Prefix
	// Begin and End delimit the zone's rules in the RuleSet; End is exclusive.
	Begin, End int
	// Around is the index of the enclosing zone, which is evaluated next, or -1 if there is none.
	Around int
	// Spans holds the address ranges for which this zone is evaluated first, in ascending order.
	Spans []AddressRange
}

// AddressRange is the inclusive range of addresses from First to Last.
type AddressRange struct{ First, Last netip.Addr }

// Zones groups the rules of family f by destination, and returns the groups in the order of the
// set.
func (s RuleSet) Zones(f Family) []Zone {
	begin, _ := slices.BinarySearchFunc(s.rules, f, func(r Rule, f Family) int { return cmp.Compare(r.Match.Family, f) })
	end, _ := slices.BinarySearchFunc(s.rules, f+1, func(r Rule, f Family) int { return cmp.Compare(r.Match.Family, f) })
	var out []Zone
	var prefixes []netip.Prefix
	for i := begin; i < end; i++ {
		p, ok := s.rules[i].Match.Destination()
		if !ok {
			p = netip.Prefix{}
		}
		if n := len(out); n == 0 || out[n-1].Prefix != p {
			out = append(out, Zone{Prefix: p, Begin: i, End: i, Around: -1})
			if ok {
				prefixes = append(prefixes, p)
			}
		}
		out[len(out)-1].End++
	}
	spans, owner, parent := partitionByPrefix(prefixes)
	rest := -1
	if len(out) > len(prefixes) {
		rest = len(prefixes)
	}
	for i, p := range parent {
		out[i].Around = p
		if p < 0 {
			out[i].Around = rest
		}
	}
	last := address{^uint64(0), ^uint64(0)}
	for i := len(owner) - 1; i >= 0; i-- {
		from, zone := spans.start(i), owner[i]
		if zone < 0 {
			zone = rest
		}
		if zone >= 0 {
			out[zone].Spans = append(out[zone].Spans, AddressRange{from.addr(f), last.addr(f)})
		}
		_, borrow := bits.Sub64(from.lo, 1, 0)
		last = address{from.hi - borrow, from.lo - 1}
	}
	for i := range out {
		slices.Reverse(out[i].Spans)
	}
	return out
}
