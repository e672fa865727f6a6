package detect

import (
	"cmp"
	"math"
	"net/netip"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/bgp/flowspec"
	routerprofile "github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/config/profiledoc"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// clusterLimits describes which rules the cluster's routers can install, and which prefixes are
// protected.
type clusterLimits struct {
	routers     []routerGroup
	unsupported map[flowspec.Family][]flowspec.ComponentType
	protected   *bart.Lite

	// legacyConfidence is true if policies may depend on the value of the constant
	// legacyConfidence.
	legacyConfidence bool
}

// routerGroup describes the routers that share a profile, and how much of their tables the attacks
// use.
type routerGroup struct {
	profile    *routerprofile.Profile
	ipv4, ipv6 bool
	// rules and entries are the numbers of rules and table entries that this detector may use. Each
	// is math.MaxInt if no limit is known.
	rules, entries int
	// usedRules and usedEntries are the totals that the attacks request, which may exceed the
	// limits.
	usedRules, usedEntries int
	attacks                int // number of attacks that request rules
}

func newClusterLimits(inventory *pb.ListTargetsResponse, customers []Customer) clusterLimits {
	c := clusterLimits{legacyConfidence: inventory.GetLegacyConfidence(), protected: &bart.Lite{}}
	c.unsupported = map[flowspec.Family][]flowspec.ComponentType{
		flowspec.IPv4: componentTypes(inventory.GetUnsupportedIpv4()),
		flowspec.IPv6: componentTypes(inventory.GetUnsupportedIpv6()),
	}
	for _, r := range inventory.GetRouters() {
		p, known := profiledoc.Lookup(cmp.Or(r.GetRestrictions().GetName(), r.GetProfile()), r.GetRestrictions())
		if !known {
			continue
		}
		kind := routerGroup{ipv4: r.GetIpv4(), ipv6: r.GetIpv6(), rules: math.MaxInt, entries: math.MaxInt}
		kind.profile = p.With(componentTypes(r.GetExtraComponents())...)
		if r.GetRules() != nil {
			kind.rules = int(r.GetRules().GetValue())
		}
		if r.GetEntries() != nil {
			kind.entries = int(r.GetEntries().GetValue())
		}
		c.routers = append(c.routers, kind)
	}
	for _, p := range parsePrefixes(inventory.GetProtected()) {
		c.protected.Insert(p)
	}
	for i := range customers {
		for _, link := range customers[i].Links {
			c.protected.Insert(link)
		}
	}
	return c
}

func componentTypes(numbers []uint32) (out []flowspec.ComponentType) {
	for _, n := range numbers {
		out = append(out, flowspec.ComponentType(n))
	}
	return out
}

func (c *clusterLimits) isProtected(p netip.Prefix) bool {
	return c.protected != nil && c.protected.OverlapsPrefix(p)
}

func (k *routerGroup) supportsFamily(f flowspec.Family) bool {
	if f == flowspec.IPv4 {
		return k.ipv4
	}
	return k.ipv6
}

// cost returns the number of rules and table entries that an attack needs on these routers. It
// returns zeros if a is nil, targets links, or is in an address family that the routers do not
// support.
func (k *routerGroup) cost(a *attackState) (rules, entries int) {
	if a == nil || a.link || !k.supportsFamily(a.family()) {
		return 0, 0
	}
	if a.costs == nil {
		a.costs = map[string][2]int{}
	}
	cost, known := a.costs[k.profile.Name]
	if !known {
		router := signature.Router{Profile: k.profile}
		cost[0], cost[1] = router.Cost(a.matches())
		a.costs[k.profile.Name] = cost
	}
	return cost[0] * a.destinations, cost[1] * a.destinations
}

// countRules recomputes, for each router group, how many rules and table entries the attacks
// request in total.
func (d *Detector) countRules(active []*customerState) {
	for i := range d.cluster.routers {
		k := &d.cluster.routers[i]
		k.usedRules = 0
		k.usedEntries = 0
		k.attacks = 0
		for _, s := range active {
			for _, a := range s.attacks {
				rules, entries := k.cost(a)
				k.usedRules += rules
				k.usedEntries += entries
				if rules > 0 {
					k.attacks++
				}
			}
		}
	}
}

// routerBudgets returns the router groups that support family f, each with the number of rules and
// table entries that one destination of an attack may use. The attack may be nil.
func (c *clusterLimits) routerBudgets(f flowspec.Family, destinations int, a *attackState) (out []signature.Router) {
	// Even with a full table the smallest rules are worth requesting, because the policy engine can
	// merge victims.
	const leastRoom = signature.MaxSignatures
	for i := range c.routers {
		k := &c.routers[i]
		if !k.supportsFamily(f) {
			continue
		}
		ownRules, ownEntries := k.cost(a)
		r := signature.Router{Profile: k.profile}
		if k.rules != math.MaxInt {
			r.Rules = max(tableAllowance(k.rules, k.usedRules, ownRules, k.attacks)/destinations, leastRoom)
		}
		if k.entries != math.MaxInt {
			free := k.entries - k.usedEntries + ownEntries
			r.Entries = max(tableAllowance(k.entries, k.usedEntries, ownEntries, k.attacks)/destinations, leastRoom)
			r.EntryBudget = max(min(k.entries/plannedVictims, free/freeEntriesDivisor)/destinations, 1)
		}
		out = append(out, r)
	}
	return out
}

// tableAllowance returns how much of a table of the given size one attack may use. The argument
// used is the amount that all attacks together request, and own is the amount that this attack
// requests.
func tableAllowance(size, used, own, attacks int) int {
	equalShare := size / max(attacks, 1)
	switch {
	case used > size:
		// The table overflows and some victim has no rule, so large rule sets must shrink.
		return min(own, equalShare)
	case own == 0:
		return own + size - used
	default:
		// If each attack took all the free space, the table would overflow again and rules would
		// flap.
		return own + (size-used)/max(attacks, 1)
	}
}
