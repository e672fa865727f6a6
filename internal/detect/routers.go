package detect

import (
	"cmp"
	"math"
	"net/netip"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/bgp/flowspec"
	routerprofile "github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/config/profiledoc"
	"github.com/tidegate/tidegate/internal/detect/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// outcomeLevel is the log level from which all nodes know doubtful signals, proposals and renewals.
	outcomeLevel = 5
	// plannedVictims is how many attacks at once a router's table should take before conditions must go that spare observed traffic.
	plannedVictims = 64
	// reserveShare is the part of the free entries that one attack should take at most.
	reserveShare = 8
)

// clusterLimits is what the cluster and its routers can do with a signal.
type clusterLimits struct {
	legacy      bool // some node may not know the signals of outcomeLevel
	routers     []routerKind
	unsupported map[flowspec.Family][]flowspec.ComponentType
	protected   *bart.Lite

	legacyConfidence bool // policies may depend on the constant of that name
}

// routerKind is the routers of one profile.
type routerKind struct {
	profile                *routerprofile.Profile
	ipv4, ipv6             bool
	rules, entries         int // that this detector may hold; math.MaxInt if no limit is known
	usedRules, usedEntries int // what the attacks ask for, which may be more
	attacks                int // that ask for any
}

func newClusterLimits(inventory *pb.ListTargetsResponse, customers []Customer) clusterLimits {
	c := clusterLimits{legacy: inventory.GetLevel() < outcomeLevel, protected: &bart.Lite{}}
	c.legacyConfidence = c.legacy || inventory.GetLegacyConfidence()
	c.unsupported = map[flowspec.Family][]flowspec.ComponentType{
		flowspec.IPv4: componentTypes(inventory.GetUnsupportedIpv4()),
		flowspec.IPv6: componentTypes(inventory.GetUnsupportedIpv6()),
	}
	for _, r := range inventory.GetRouters() {
		p, known := profiledoc.Lookup(cmp.Or(r.GetRestrictions().GetName(), r.GetProfile()), r.GetRestrictions())
		if !known {
			continue
		}
		kind := routerKind{ipv4: r.GetIpv4(), ipv6: r.GetIpv6(), rules: math.MaxInt, entries: math.MaxInt}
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

func (k *routerKind) takes(f flowspec.Family) bool {
	if f == flowspec.IPv4 {
		return k.ipv4
	}
	return k.ipv6
}

// cost returns what an attack's rules take on the routers.
func (k *routerKind) cost(a *incident) (rules, entries int) {
	if a == nil || a.link || !k.takes(a.family()) {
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

// countRules adds up what the attacks hold of the routers' tables.
func (d *Detector) countRules(active []*site) {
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

// room returns the routers of a family, and what each destination of an attack may take of their tables. The attack may be nil.
func (c *clusterLimits) room(f flowspec.Family, destinations int, a *incident) (out []signature.Router) {
	// With a full table the smallest rule is still worth a try: the policy engine can join victims.
	const leastRoom = signature.MaxSignatures
	for i := range c.routers {
		k := &c.routers[i]
		if !k.takes(f) {
			continue
		}
		ownRules, ownEntries := k.cost(a)
		r := signature.Router{Profile: k.profile}
		if k.rules != math.MaxInt {
			r.Rules = max(allowance(k.rules, k.usedRules, ownRules, k.attacks)/destinations, leastRoom)
		}
		if k.entries != math.MaxInt {
			free := k.entries - k.usedEntries + ownEntries
			r.Entries = max(allowance(k.entries, k.usedEntries, ownEntries, k.attacks)/destinations, leastRoom)
			r.Thrifty = max(min(k.entries/plannedVictims, free/reserveShare)/destinations, 1)
		}
		out = append(out, r)
	}
	return out
}

// allowance returns how much of a table one attack may take, where all attacks together ask for used, and this one for own.
func allowance(size, used, own, attacks int) int {
	equalShare := size / max(attacks, 1)
	switch {
	case used > size: // some victim has no rule, so the costly rules give way
		return min(own, equalShare)
	case own == 0:
		return own + size - used
	default: // if each took all that is free, the table would overflow again and rules would flap
		return own + (size-used)/max(attacks, 1)
	}
}
