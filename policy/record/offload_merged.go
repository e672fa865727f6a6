package record

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sort"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// MergedRule asks a provider to discard one match toward prefixes that may span several customers.
// It takes the place of the victims' own rules in the provider's quota, and is never sent to our
// own routers. It also carries a match that had to be widened for the provider's profile, because
// that needs the same checks of the baselines. It is stored in the mitigation of one of the
// victims, called its holder, and is in force only while that mitigation is offloaded to the
// provider.
type MergedRule struct {
	Upstream string         `level:"8"`
	Match    flowspec.Match `level:"8"` // has no destination
	// Destinations are the sorted destination prefixes. Each becomes one FlowSpec rule.
	Destinations []netip.Prefix `level:"8"`
	// Customers divides the addresses of the destinations by customer, in the order of their IDs.
	Customers []Coverage `level:"8"`
	// Moving is true if the flood keeps changing its targets, so that the rule also covers the
	// addresses between them.
	Moving bool `level:"8"`
	// Excluded lists the customers for which a person has withdrawn the rule.
	Excluded []inventory.CustomerID `level:"8"`
	// Suspended is true once the rule has been withdrawn from the provider. The other fields then
	// record what it covered last.
	Suspended bool `level:"8"`
	// ArrivingSince is the time from which floods that the rule should stop have kept arriving over
	// the full circuit. It is zero if none do.
	ArrivingSince time.Time `level:"9"`
	// Ineffective lists the former destinations that brought no relief. The rule does not cover
	// them again, so that their victims' own rules are sent.
	Ineffective []netip.Prefix `level:"9"`
}

// Coverage describes the addresses of one customer that a match covers or could cover.
type Coverage struct {
	Customer inventory.CustomerID `level:"8"`
	Prefixes []netip.Prefix       `level:"8"`
	Baseline BaselineEffect       `level:"8"`
	// Attacked is true if the customer is a victim of the flood. It is unused in a BaselineCheck.
	Attacked bool `level:"8"`
}

// BaselineEffect is the effect that discarding a match would have on a customer's learned baseline.
type BaselineEffect uint8

// The values of BaselineEffect.
const (
	// BaselineUnknown means that the customer is not live, or has no usable baseline.
	BaselineUnknown BaselineEffect = 0
	BaselineSpared  BaselineEffect = 1
	BaselineHarmed  BaselineEffect = 2
)

// BaselineCheck holds the effect of one match on the baselines of several customers, and the
// circuits on which the match is seen. The leader obtains it from the flow store.
type BaselineCheck struct {
	Match     flowspec.Match `level:"8"`
	Customers []Coverage     `level:"8"`
	// SeenAt lists the upstreams whose circuits carry the flood, according to their own samples.
	// AbsentAt lists those whose samples account for the load without it. Nothing is known about the
	// other upstreams.
	SeenAt   []string `level:"8"`
	AbsentAt []string `level:"8"`
	// Arrivals has an element for each upstream whose full load the flow samples account for.
	Arrivals []Arrival `level:"9"`
}

// Arrival lists the official prefixes toward which a flood may still arrive from an upstream,
// according to the flow samples.
type Arrival struct {
	Upstream string         `level:"9"`
	Targets  []netip.Prefix `level:"9"`
}

// Bystanders returns the customers that r covers although they are not attacked.
func (r *MergedRule) Bystanders() []inventory.CustomerID {
	var ids []inventory.CustomerID
	for _, c := range r.Customers {
		if !c.Attacked {
			ids = append(ids, c.Customer)
		}
	}
	return ids
}

// String describes r for operators. The text names customers, so customers must not see it.
func (r *MergedRule) String() string {
	text := fmt.Sprintf("the merged rule %q at %s covers %s of %s", r.Match.String(), r.Upstream,
		space.List(r.Destinations), format.Plural(len(r.Customers), "customer"))
	if ids := r.Bystanders(); len(ids) > 0 {
		text += "; not attacked: " + reason.List(ids, func(id inventory.CustomerID) string { return string(id) })
	}
	return text
}

// MergedInForce yields the merged rules of m that providers are currently asked to enforce.
func (m *Mitigation) MergedInForce(yield func(*MergedRule) bool) {
	for i := range m.Merged {
		r := &m.Merged[i]
		o, offloaded := m.OffloadTo(r.Upstream)
		inForce := m.Announced() && offloaded && !o.Lifted && !r.Suspended
		if inForce && !yield(r) {
			return
		}
	}
}

const (
	// minCoveredShare is the share of a match's ports and lengths that another match must include
	// to count as a match for the same flood. A detector fits the ranges to each victim's samples
	// and baseline, so they differ between the victims of one flood.
	minCoveredShare = 0.5
	// longestUsualPacket is the Ethernet MTU. Open-ended length ranges are measured up to it.
	longestUsualPacket = 1500
)

// MostlyCovers reports whether the match outer selects the same flood as the match inner: it must
// contain inner, except that it may lack the lesser part of its ports and packet lengths.
// Destinations are ignored.
func MostlyCovers(outer, inner flowspec.Match) bool {
	share := 1.0
	ranged := []flowspec.ComponentType{flowspec.DestinationPort, flowspec.SourcePort, flowspec.PacketLength}
	for _, t := range ranged {
		values := inner.Takes(t)
		if usual := flowspec.CommonRanges(values, []flowspec.Range{{Hi: longestUsualPacket}}); t == flowspec.PacketLength && len(usual) > 0 {
			values = usual
		}
		share *= countValues(flowspec.CommonRanges(values, outer.Takes(t))) / max(countValues(values), 1)
	}
	outer.Components = slices.DeleteFunc(slices.Clone(outer.Components), func(c flowspec.Component) bool {
		return c.Type == flowspec.DestinationPrefix || slices.Contains(ranged, c.Type)
	})
	return outer.Family == inner.Family && share > minCoveredShare && inner.Inside(outer)
}

func countValues(ranges []flowspec.Range) (n float64) {
	for _, r := range ranges {
		n += float64(r.Hi-r.Lo) + 1
	}
	return n
}

// ReplacesRule reports whether r, a part of a merged rule, stops the flood that the rule own discards.
func (r *ProviderRule) ReplacesRule(own *ProviderRule) bool {
	outer, _ := r.Rule.Match.Destination()
	inner, _ := own.Rule.Match.Destination()
	discards := own.Merged == nil && RateOf(&own.Rule) == 0
	return discards && space.Inside(inner, outer) && MostlyCovers(r.Rule.Match, own.Rule.Match)
}

// maxThinningChange is the factor by which the measured rate of an attack rises when the provider
// filters three quarters of the other traffic on a full circuit.
const maxThinningChange = 4

// LevelWeights makes the weights of the rules for the victims of r comparable. A full circuit thins
// each attack, less so the more the provider filters, and a filtered attack is not measured again.
// Each victim therefore weighs as much as the largest one within maxThinningChange. Otherwise single
// victims that were measured late would displace the parts that stop several.
func (r *MergedRule) LevelWeights(own []ProviderRule) {
	rateOf := map[int]flowspec.BytesPerSecond{} // the victim's rate, by index in own
	for i := range own {
		o, _ := own[i].Mitigation.OffloadTo(r.Upstream)
		if o.Relief > 0 && MostlyCovers(r.Match, own[i].Rule.Match) {
			rateOf[i] = o.Relief
		}
	}
	rates := slices.Sorted(maps.Values(rateOf))
	for i, rate := range rateOf {
		tooLarge := sort.Search(len(rates), func(k int) bool { return rates[k] > maxThinningChange*rate })
		own[i].weight = max(own[i].weight, own[i].Relief/rate*rates[tooLarge-1])
	}
}

// MergedProviderRules returns the FlowSpec rules of the merged rule r, which the mitigation holder
// stores. The relief of each is the sum over the rules in the argument own that it replaces.
func MergedProviderRules(holder *Mitigation, r *MergedRule, own []ProviderRule, prof *profile.Profile) []ProviderRule {
	var rules []flowspec.Rule
	for _, destination := range r.Destinations {
		if match, err := r.Match.WithDestination(destination); err == nil {
			rules = append(rules, flowspec.Rule{Match: match, Actions: []flowspec.Action{flowspec.Discard()}})
		}
	}
	out := FitRulesToProfile(holder, rules, Offload{}, prof)
	for i := range out {
		out[i].Merged = r
		for j := range own {
			if out[i].ReplacesRule(&own[j]) {
				out[i].Relief += own[j].Relief
				out[i].weight += own[j].weight
				if own[j].episode.After(out[i].episode) {
					out[i].episode = own[j].episode
				}
			}
		}
	}
	return out
}
