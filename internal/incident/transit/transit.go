// Package transit finds the floods that fill a transit circuit, and the filters with which the
// provider can free it. It works from flow samples of the whole circuit, so it needs no signal from
// a detector, and covers every address whoever owns it. The package is pure. Its subpackage sampler
// queries the flow store and calls it.
//
// History.Analyze turns an Input into an Analysis, in these steps:
//  1. It estimates how much the full circuit thins all traffic (samples.go).
//  2. It derives matches with package signature, first for the whole circuit and then for single
//     owners. Floods that cannot be separated get a rate limit (analyze.go).
//  3. It remembers each flood and its targets (history.go).
//  4. It covers the targets with a few prefixes (cover.go), and excludes the traffic that must not
//     be filtered (spare.go).
//
// Analysis.RequestText and Analysis.Configuration write the filters for the provider (request.go).
// The filters may cover protected addresses, so tidegate never announces them.
package transit

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// OwnerKind classifies an address by who uses it.
type OwnerKind string

// The kinds of owner.
const (
	OwnerCustomer   OwnerKind = "customer"   // a customer's official prefix
	OwnerLink       OwnerKind = "link"       // a link, a link block or a customer-edge block
	OwnerBackbone   OwnerKind = "backbone"   // any other protected block
	OwnerUnassigned OwnerKind = "unassigned" // the rest of the network's aggregates
	OwnerUnknown    OwnerKind = "unknown"    // an address that is not in the inventory
)

// Input holds the samples of one transit circuit. The windows may mix address families.
type Input struct {
	State    *policy.State
	Upstream *inventory.Upstream
	// Full is true if the circuit's reported load shows that it is full.
	Full bool
	// Current is the inbound traffic of the period between the fields From and To.
	Current  signature.Window
	From, To time.Time
	// Baseline is the inbound traffic before the circuit filled. It is zero if that is unknown.
	Baseline signature.Window
	// BaselineOf returns the usual traffic toward the prefixes of one owner, in more detail than the
	// field Baseline has. It returns a zero Window if that is unavailable. The field may be nil.
	BaselineOf func(prefixes []netip.Prefix) signature.Window
}

// Analysis describes what fills a transit circuit, and how the provider can free it. All its rates
// are estimates from flow samples, in bits per second on the wire. They describe the traffic that
// passes the circuit, so the rates in the provider's network may be much higher. An Analysis is
// shared, and must not be modified.
type Analysis struct {
	Upstream string
	// Unknown is the reason why there is no result, as a clause. If it is set, an empty list of
	// floods says nothing about the circuit.
	Unknown string
	// From and To delimit the period of the samples.
	From, To time.Time
	// Attributed is true if the samples are those of this circuit's interfaces, and false if they are
	// those of all inbound traffic.
	Attributed bool
	// Notes describe the limitations of the result to the staff, as clauses.
	Notes []string
	// Floods lists what fills the circuit in that period, the largest flood first.
	Floods []Flood
	// Filters cover these floods, and all that have been seen after the time in the field Since. A
	// flood that the provider filters is invisible, so its filter must stay in the request.
	// Discards come before rate limits.
	Filters []Filter
	Since   time.Time
	// Received is the total rate. Unexplained is the part that is neither a flood nor usual
	// traffic.
	Received, Unexplained float64
	// Capacity is the capacity of the circuit at the time, or 0 if that is unknown.
	Capacity float64
	// Usual is the total rate before the circuit filled. It is meaningful only if HasBaseline is
	// true, and so are the filters' costs.
	Usual       float64
	HasBaseline bool
	// Overloaded lists the starts of the seconds in which floods displaced usual traffic, in
	// chronological order. The seconds may overlap. Package sampler sets this and the next two fields.
	Overloaded []time.Time
	// Timely is true if all collectors have answered, and receive their samples as the packets pass.
	Timely bool
	// Preliminary is true if the analysis only checks whether floods fill the circuit. It then has no
	// filters.
	Preliminary bool
	// Unchecked is the number of customers and protected blocks whose baseline was unavailable for a
	// discard. The filters cover only their attacked addresses.
	Unchecked int
	// Vectors lists the attack vectors of the floods that the filters cover, sorted.
	Vectors []attack.Vector
	// CauseUnknown is true if the circuit is full, although there are neither floods nor filters.
	CauseUnknown bool
	// Requester heads the request. It is zero unless the caller sets it in a copy of the analysis.
	Requester Requester
}

// Flood is the traffic that has one match and goes to addresses of one kind of owner.
type Flood struct {
	Owner OwnerKind
	// Customers lists the customers whose prefixes or links are attacked, sorted.
	Customers []inventory.CustomerID
	Targets   []netip.Prefix
	Match     flowspec.Match // without a destination
	Vector    attack.Vector
	Rate      float64
	// Unfiltered is the part of the rate that no filter matches, because a filter would harm
	// legitimate traffic.
	Unfiltered float64
	// Moving is true if the flood keeps changing its targets.
	Moving bool
}

// Filter is one line of the request to the provider.
type Filter struct {
	Destination netip.Prefix
	Match       flowspec.Match // without a destination
	// Limit is the rate of IP packets that passes, in bits per second. A limit of 0 means discard.
	Limit float64
	// InPackets is true if the limit is in packets per second instead.
	InPackets bool
	// Rate is the rate of the floods that the filter matches now. It is 0 if they have stopped, or
	// if the provider filters them.
	Rate float64
	// Cost is the rate of the usual traffic that the filter drops.
	Cost float64
}

// FilterOf converts a rule to a filter without a rate or a cost. It returns false unless the rule
// has a destination, and discards or limits its traffic.
func FilterOf(r flowspec.Rule) (Filter, bool) {
	destination, ok := r.Match.Destination()
	if !ok || len(r.Actions) == 0 {
		return Filter{}, false
	}
	action := r.Actions[0]
	f := Filter{Destination: destination, Match: flowspec.Match{Family: r.Match.Family, Components: r.Match.Components[1:]}}
	if action.Type == flowspec.TrafficRatePackets {
		f.Limit, f.InPackets = float64(action.Rate), true
		return f, true
	}
	f.Limit = 8 * float64(action.Rate)
	return f, action.Type == flowspec.TrafficRateBytes
}

// Rule returns the filter as a rule with a destination.
func (f *Filter) Rule() flowspec.Rule {
	action := flowspec.RateLimit(flowspec.BytesPerSecond(f.Limit / 8))
	if f.InPackets {
		action = flowspec.RatePackets(flowspec.PacketsPerSecond(f.Limit))
	}
	// The destination is the component with the lowest type, so it comes first.
	components := append([]flowspec.Component{flowspec.Destination(f.Destination)}, f.Match.Components...)
	return flowspec.Rule{Match: flowspec.Match{Family: f.Match.Family, Components: components}, Actions: []flowspec.Action{action}}
}
