package policy

import (
	"cmp"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
)

// Claim is one mitigation's claim to a route. The claims to a route are its owners.
type Claim struct {
	Mitigation *Mitigation
	Rule       *flowspec.Rule
	Extra      bool // the rule was added for an overlap
}

// Rate is what the rule lets pass: see RateOf.
func (o Claim) Rate() float64 { return RateOf(o.Rule) }

// ForGroup reports whether the owner's mitigation is meant for group.
func (o Claim) ForGroup(group string) bool {
	return len(o.Mitigation.Groups) == 0 && o.Mitigation.Action.RouteKind() != wanted.Upstream || slices.Contains(o.Mitigation.Reach(), group)
}

// urgency puts an operator's order before a policy's answer, and among those the more severe action first.
// A rule for an overlap goes before all, so that a paced router has it before the weaker rule.
func (o Claim) urgency() uint32 {
	rank := uint32(o.Mitigation.Precedence())
	if o.Extra {
		rank = uint32(FromOperator) + 1
	}
	return rank<<8 | uint32(o.Mitigation.Action.Severity())
}

// Claims returns the claims to the route with a key, in order of precedence; none if it is not announced.
func (s *State) Claims(k flowspec.Key) []Claim {
	if r, ok := s.routes.Get([]byte(k)); ok {
		return r.owners
	}
	return nil
}

// sortOwners puts the owners of a key in order, the one whose rule is announced first.
func (s *State) sortOwners(owners []Claim) {
	slices.SortFunc(owners, s.precedes)
	var uncomposed []Claim
	for _, o := range owners {
		if o.Mitigation.Uncomposed {
			uncomposed = append(uncomposed, o)
		}
	}
	if len(uncomposed) < 2 {
		return
	}
	// No comparison could give both orders, so the two sorted lists are merged.
	slices.SortFunc(uncomposed, precedesByOrigin)
	later := slices.DeleteFunc(slices.Clone(owners), func(o Claim) bool { return o.Mitigation.Uncomposed })
	for i := range owners {
		next := &uncomposed
		if len(uncomposed) == 0 || (len(later) > 0 && s.precedes(later[0], uncomposed[0]) < 0) {
			next = &later
		}
		owners[i] = (*next)[0]
		*next = (*next)[1:]
	}
}

// precedesByOrigin is the order without composition: operator before policy, then the more severe action, then the lower id. Of two rate
// limits the lower rate on the wire is more severe.
func precedesByOrigin(a, b Claim) int {
	return cmp.Or(
		cmp.Compare(b.Mitigation.Precedence(), a.Mitigation.Precedence()),
		cmp.Compare(b.Mitigation.Action.Severity(), a.Mitigation.Action.Severity()),
		cmp.Compare(a.Rate(), b.Rate()),
		cmp.Compare(a.Mitigation.ID, b.Mitigation.ID),
	)
}

// The packet sizes, in bytes, between which a packet rate is compared with a byte rate.
const (
	smallestPacket = 40
	largestPacket  = 1500
)

// scrubbed ranks a scrubber between a discard, which spares it load, and the lowest rate limit of 1 byte/s.
const scrubbed = 0.5

// PassRange returns how many bytes per second the rule lets through at least and at most.
func (o Claim) PassRange() (least, most float64) {
	switch {
	case o.Mitigation.Action.Scrubber != "":
		return scrubbed, scrubbed
	case o.Mitigation.Action.Holds() == attack.HoldAll:
		return 0, 0
	case o.Mitigation.Action.Holds() == attack.HoldNothing:
		return math.Inf(1), math.Inf(1)
	case o.Mitigation.Action.Kind == attack.RateLimitPackets:
		return o.Rate() * smallestPacket, o.Rate() * largestPacket
	}
	return o.Rate(), o.Rate()
}

// Weakness orders rules by what they let through; the lowest wins an overlap. A customer's packet rate counts with the largest
// packets and all others with the smallest, so that a customer's limit wins only if it is stricter at every packet size.
func (o Claim) Weakness() float64 {
	least, most := o.PassRange()
	if IsCustomerSource(o.Mitigation.Source) {
		return most
	}
	return least
}

// RateOf is what a rule lets pass, in bytes or packets per second; infinite if the rule does not limit it.
func RateOf(r *flowspec.Rule) float64 {
	for _, a := range r.Actions {
		if a.Type == flowspec.TrafficRateBytes || a.Type == flowspec.TrafficRatePackets {
			return float64(a.Rate)
		}
	}
	return math.Inf(1)
}

// precedes orders two owners of a key: the stronger action first, then by origin.
func (s *State) precedes(a, b Claim) int {
	if c := cmp.Compare(a.Weakness(), b.Weakness()); c != 0 && s.Composes() {
		return c
	}
	return precedesByOrigin(a, b)
}
