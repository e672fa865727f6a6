package policy

import (
	"cmp"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
)

// Claim represents one mitigation's use of a route. Several mitigations can claim the same route
// key; their claims are called the owners of the route.
type Claim struct {
	Mitigation *Mitigation
	Rule       *flowspec.Rule
	Extra      bool // the rule was added for an overlap
}

// Rate returns the rate that the claim's rule lets through. See RateOf.
func (o Claim) Rate() float64 { return RateOf(o.Rule) }

// ForGroup reports whether the claiming mitigation is meant for the given router group.
func (o Claim) ForGroup(group string) bool {
	return len(o.Mitigation.Groups) == 0 && o.Mitigation.Action.RouteKind() != wanted.Upstream || slices.Contains(o.Mitigation.Reach(), group)
}

// urgency returns the announcement priority of the claim. Operators' mitigations rank above those
// of policies, and within each origin the more severe action ranks higher. An extra rule for an
// overlap ranks highest, so that a router with an announcement rate limit receives it before the
// weaker rule.
func (o Claim) urgency() uint32 {
	rank := uint32(o.Mitigation.Precedence())
	if o.Extra {
		rank = uint32(FromOperator) + 1
	}
	return rank<<8 | uint32(o.Mitigation.Action.Severity())
}

// Claims returns the claims to the route with key k, in order of precedence. It returns nil if
// there is no such route.
func (s *State) Claims(k flowspec.Key) []Claim {
	if r, ok := s.routes.Get([]byte(k)); ok {
		return r.owners
	}
	return nil
}

// sortClaims sorts the claims to one route key by precedence, so that the claim whose rule is
// announced comes first. Mitigations that have the field Uncomposed set keep their old order
// (compareClaimsByOrigin) relative to each other.
func (s *State) sortClaims(owners []Claim) {
	slices.SortFunc(owners, s.compareClaims)
	var uncomposed []Claim
	for _, o := range owners {
		if o.Mitigation.Uncomposed {
			uncomposed = append(uncomposed, o)
		}
	}
	if len(uncomposed) < 2 {
		return
	}
	// No single comparison function can produce both orders, so two sorted lists are merged.
	slices.SortFunc(uncomposed, compareClaimsByOrigin)
	later := slices.DeleteFunc(slices.Clone(owners), func(o Claim) bool { return o.Mitigation.Uncomposed })
	for i := range owners {
		next := &uncomposed
		if len(uncomposed) == 0 || (len(later) > 0 && s.compareClaims(later[0], uncomposed[0]) < 0) {
			next = &later
		}
		owners[i] = (*next)[0]
		*next = (*next)[1:]
	}
}

// compareClaimsByOrigin orders claims as they are ordered without composition: operators before
// policies, then the more severe action, then the lower advertised rate, then the lower mitigation
// ID.
func compareClaimsByOrigin(a, b Claim) int {
	return cmp.Or(
		cmp.Compare(b.Mitigation.Precedence(), a.Mitigation.Precedence()),
		cmp.Compare(b.Mitigation.Action.Severity(), a.Mitigation.Action.Severity()),
		cmp.Compare(a.Rate(), b.Rate()),
		cmp.Compare(a.Mitigation.ID, b.Mitigation.ID),
	)
}

// These packet sizes, in bytes, are the bounds used to compare a packet rate with a byte rate.
const (
	smallestPacket = 40
	largestPacket  = 1500
)

// scrubberPassRate is the nominal rate, in bytes per second, by which a diversion to a scrubber is
// ranked against overlapping rules. A discard (rate 0) wins over a diversion, which spares the
// scrubber that load. A diversion wins over the lowest possible rate limit of 1 byte/s.
const scrubberPassRate = 0.5

// PassRange returns the minimum and maximum rate, in bytes per second, that the claim's rule lets
// through.
func (o Claim) PassRange() (least, most float64) {
	switch {
	case o.Mitigation.Action.Scrubber != "":
		return scrubberPassRate, scrubberPassRate
	case o.Mitigation.Action.Holds() == attack.HoldAll:
		return 0, 0
	case o.Mitigation.Action.Holds() == attack.HoldNothing:
		return math.Inf(1), math.Inf(1)
	case o.Mitigation.Action.Kind == attack.RateLimitPackets:
		return o.Rate() * smallestPacket, o.Rate() * largestPacket
	}
	return o.Rate(), o.Rate()
}

// Weakness returns the rate, in bytes per second, by which overlapping rules are ranked. The lowest
// value wins. A packet rate limit is converted with the largest packet size if a customer started
// the mitigation, and with the smallest otherwise. A customer's limit thus wins only if it is
// stricter at every packet size.
func (o Claim) Weakness() float64 {
	least, most := o.PassRange()
	if IsCustomerSource(o.Mitigation.Source) {
		return most
	}
	return least
}

// RateOf returns the rate that r lets through, in bytes or packets per second. It returns +Inf if r
// has no traffic-rate action.
func RateOf(r *flowspec.Rule) float64 {
	for _, a := range r.Actions {
		if a.Type == flowspec.TrafficRateBytes || a.Type == flowspec.TrafficRatePackets {
			return float64(a.Rate)
		}
	}
	return math.Inf(1)
}

// compareClaims orders two claims to the same key. The stronger action comes first, and
// compareClaimsByOrigin decides ties.
func (s *State) compareClaims(a, b Claim) int {
	if c := cmp.Compare(a.Weakness(), b.Weakness()); c != 0 && s.strongerClaimWins() {
		return c
	}
	return compareClaimsByOrigin(a, b)
}
