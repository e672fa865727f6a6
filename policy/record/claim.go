package record

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// OnTrial reports whether the claiming mitigation is in a canary trial.
func (o Claim) OnTrial() bool { return o.Mitigation.Canary.Router != "" }

// AtRouter reports whether the claim's rule may be sent to the given router now. During a canary
// trial, this is true only for the canary. Otherwise it is true for each router for which the
// mitigation is meant.
func (o Claim) AtRouter(to *inventory.Router) bool {
	if o.OnTrial() {
		return o.Mitigation.Canary.Router == to.Name
	}
	return o.Mitigation.Reaches(to)
}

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

// Urgency returns the announcement priority of the claim. Operators' mitigations rank above those
// of policies, and within each origin the more severe action ranks higher. An extra rule for an
// overlap ranks highest, so that a router with an announcement rate limit receives it before the
// weaker rule.
func (o Claim) Urgency() uint32 {
	rank := uint32(o.Mitigation.Precedence())
	if o.Extra {
		rank = uint32(FromOperator) + 1
	}
	return rank<<8 | uint32(o.Mitigation.Action.Severity())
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
