package detect

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/space"
)

// victimGroup is a set of victims that are examined together: the hosts of one zone, a link, or the
// prefixes that enclose a carpet-bombing attack.
type victimGroup struct {
	targets []netip.Prefix
	link    bool
	packets float64 // excess in packets per second
}

// findVictims returns the groups of victims that receive excess traffic which no rule matches.
// Groups of hosts come first, in order of decreasing excess, and carpet-bombed prefixes last. If
// there are at least minScatteredZones groups of hosts, the groups that combine several zones come
// before them, and otherwise after them.
func (a *analysis) findVictims() []victimGroup {
	var byClass [classCount][]*sample
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		if _, covered := a.customer.matchingAttack(s, s.link); covered == nil && !s.exempt {
			byClass[s.class] = append(byClass[s.class], s)
		}
	}
	hosts := map[netip.Addr]float64{}
	var carpet []netip.Prefix
	for c, samples := range byClass {
		named, around := a.locateExcess(samples, trafficClass(c))
		for host, packets := range named {
			hosts[host] += packets
		}
		carpet = append(carpet, around...)
	}
	groups := a.groupHosts(hosts)
	joint := a.combineGroups(groups)
	groups = groups[:min(len(groups), maxGroups)]
	if len(groups) >= minScatteredZones {
		groups = slices.Concat(joint, groups)
	} else {
		groups = append(groups, joint...)
	}
	for _, link := range []bool{false, true} {
		for _, ipv4 := range []bool{true, false} {
			part := slices.DeleteFunc(slices.Clone(carpet), func(p netip.Prefix) bool { return p.Addr().Is4() != ipv4 || a.isLink(p) != link })
			if len(part) > 0 {
				groups = append(groups, victimGroup{targets: space.Fewest(part), link: link})
			}
		}
	}
	return groups
}

// combineGroups returns one combined group for each address family that has victims in several
// zones. It ignores links.
func (a *analysis) combineGroups(groups []victimGroup) (joint []victimGroup) {
	for _, ipv4 := range []bool{true, false} {
		var targets []netip.Prefix
		zones := 0
		for _, g := range groups {
			if !g.link && g.targets[0].Addr().Is4() == ipv4 {
				targets = append(targets, g.targets...)
				zones++
			}
		}
		if len(targets) > maxHosts {
			targets = a.widenToBlocks(targets)
		}
		if zones > 1 {
			joint = append(joint, victimGroup{targets: space.Fewest(targets)})
		}
	}
	return joint
}

func (a *analysis) isLink(p netip.Prefix) bool {
	owner, ok := a.network.allocations.LookupPrefix(p)
	return ok && owner.link
}

// locateExcess finds the victims of the excess traffic in class c. It returns the individual hosts
// with their excess in packets per second and, if the excess is spread over many hosts, the
// prefixes that enclose it.
func (a *analysis) locateExcess(samples []*sample, c trafficClass) (map[netip.Addr]float64, []netip.Prefix) {
	now := rateOf(samples, a.current.Seconds)
	meter := a.customer.anomaly.meters[c]
	unexplained := c == classUnwanted || a.customer.anomaly.lineFull
	if unexplained {
		meter.usual = signature.Rate{}
	}
	meter.recent = now
	excess := meter.growth()
	least := a.customer.threshold.Times(minClassShare)
	if len(a.campaignSignatures) > 0 {
		least = a.customer.threshold.Times(campaignMemberShare)
	}

	named := a.heavyHosts(samples, excess.Packets, func(host netip.Addr) float64 {
		if c == classUnwanted {
			return 0
		}
		return a.usualPackets(host, c)
	})
	total := 0.0
	for _, host := range sortedHosts(named) {
		total += named[host]
	}
	grown := now.Packets > excessFactor*meter.usual.Packets && excess.Reaches(least)
	spread := grown && total < dominantShare*excess.Packets && countHosts(samples) >= minCarpetHosts
	tooSmall := now.Packets == 0 || !now.Times(total/now.Packets).Reaches(least)
	if tooSmall || (spread && total < negligibleShare*excess.Packets) {
		named = nil
	}
	if !spread {
		return named, nil
	}
	return named, a.enclosingPrefixes(samples)
}

// heavyHosts returns the hosts that receive at least minHostShare of the excess and clearly more
// than their usual rate. It maps each host to its rate above the usual one. All rates are in
// packets per second.
func (a *analysis) heavyHosts(samples []*sample, excess float64, usual func(netip.Addr) float64) map[netip.Addr]float64 {
	packets := map[netip.Addr]float64{}
	sampled := map[netip.Addr]int{}
	for _, s := range samples {
		packets[s.destination()] += float64(s.Weight) / a.current.Seconds
		sampled[s.destination()] += int(s.Count)
	}
	heavy := map[netip.Addr]float64{}
	for host, now := range packets {
		if sampled[host] < minHostSamples || now < minHostShare*excess {
			continue
		}
		if before := usual(host); now > excessFactor*before {
			heavy[host] = now - before
		}
	}
	return heavy
}

// usualPackets returns a host's baseline rate for traffic class c, in packets per second.
func (a *analysis) usualPackets(host netip.Addr, c trafficClass) (packets float64) {
	z := a.zoneAt(host)
	if z == nil {
		return 0
	}
	address := host.As16()
	for i := range z.baseline.Samples {
		if s := &z.baseline.Samples[i]; s.class == c && s.Dst == address {
			packets += float64(s.Weight) / z.baseline.Seconds
		}
	}
	return packets
}

// zoneAt returns the zone of a host, or nil if the host does not belong to the analyzed customer or
// has no zone.
func (a *analysis) zoneAt(host netip.Addr) *zone {
	owner, ok := a.network.allocationsOf(a.customer).Lookup(host)
	if !ok || owner.customerState != a.customer {
		return nil
	}
	return a.network.findZone(owner, host)
}

// groupHosts groups hosts by zone, and sorts the groups by decreasing excess. A group of more than
// maxHosts hosts targets their common prefix instead.
func (a *analysis) groupHosts(hosts map[netip.Addr]float64) (groups []victimGroup) {
	index := map[*zone]int{}
	for _, host := range sortedHosts(hosts) {
		z := a.zoneAt(host)
		if z == nil {
			continue
		}
		if _, known := index[z]; !known {
			index[z] = len(groups)
			groups = append(groups, victimGroup{link: z.owner.link})
		}
		g := &groups[index[z]]
		g.targets = append(g.targets, netip.PrefixFrom(host, host.BitLen()))
		g.packets += hosts[host]
	}
	for i := range groups {
		g := &groups[i]
		if len(g.targets) > maxHosts {
			g.targets = []netip.Prefix{commonPrefix(g.targets[0].Addr(), g.targets[len(g.targets)-1].Addr())}
		}
		g.targets = space.Fewest(g.targets)
	}
	slices.SortStableFunc(groups, func(x, y victimGroup) int { return cmp.Compare(y.packets, x.packets) })
	return groups
}

// enclosingPrefixes returns, for each allocation that receives a noticeable share of the samples,
// the longest prefix that contains nearly all of that allocation's samples.
func (a *analysis) enclosingPrefixes(samples []*sample) (out []netip.Prefix) {
	hosts := map[*allocation][]netip.Addr{}
	for _, s := range samples {
		if owner, ok := a.network.allocationsOf(a.customer).Lookup(s.destination()); ok && owner.customerState == a.customer {
			hosts[owner] = append(hosts[owner], s.destination())
		}
	}
	for owner, all := range hosts {
		least := minAllocationShare
		if owner.link {
			// A link receives a few samples of any carpet-bombing attack around it, so it needs a
			// larger share.
			least = negligibleShare
		}
		if float64(len(all)) < least*float64(len(samples)) {
			continue
		}
		slices.SortFunc(all, netip.Addr.Compare)
		strays := int(strayShare / 2 * float64(len(all)))
		out = append(out, commonPrefix(all[strays], all[len(all)-1-strays]))
	}
	slices.SortFunc(out, space.Compare)
	return out
}

// narrowTargets returns the part of the targets that receives the samples for which the function
// matched returns true. It returns nil if the rate of those samples is below the argument least.
func (a *analysis) narrowTargets(targets []netip.Prefix, link bool, least signature.Rate, matched func(*sample) bool) []netip.Prefix {
	var samples []*sample
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		toTargets := s.link == link && !s.exempt && anyContains(targets, s.destination())
		if toTargets && matched(s) {
			samples = append(samples, s)
		}
	}
	if !rateOf(samples, a.current.Seconds).Reaches(least) {
		return nil
	}
	all := rateOf(samples, a.current.Seconds).Packets
	heavy := a.heavyHosts(samples, all, func(netip.Addr) float64 { return 0 })
	var hosts []netip.Prefix
	total := 0.0
	for _, host := range sortedHosts(heavy) {
		hosts = append(hosts, netip.PrefixFrom(host, host.BitLen()))
		total += heavy[host]
	}
	if len(hosts) > maxHosts || (total < dominantShare*all && countHosts(samples) >= minCarpetHosts) {
		hosts = a.enclosingPrefixes(samples)
	}
	return space.Fewest(space.Intersect(targets, space.Fewest(hosts)))
}

// widenToBlocks returns the address blocks around the targets, within the customer's prefixes, so
// that the rules already cover an attack that moves to nearby hosts.
func (a *analysis) widenToBlocks(targets []netip.Prefix) (out []netip.Prefix) {
	blocks := map[*allocation][]netip.Prefix{}
	for _, t := range targets {
		owner, ok := a.network.allocationsOf(a.customer).LookupPrefix(t)
		if !ok {
			out = append(out, t)
			continue
		}
		bits := blockIPv4
		if t.Addr().Is6() {
			bits = blockIPv6
		}
		block := netip.PrefixFrom(t.Addr(), min(max(bits, owner.prefix.Bits()), t.Bits())).Masked()
		if !slices.Contains(blocks[owner], block) {
			blocks[owner] = append(blocks[owner], block)
		}
	}
	for _, hit := range blocks {
		if len(hit) >= roamingBlocks {
			slices.SortFunc(hit, space.Compare)
			hit = append(hit, commonPrefix(hit[0].Addr(), hit[len(hit)-1].Addr()))
		}
		out = append(out, hit...)
	}
	return space.Fewest(out)
}

func commonPrefix(first, last netip.Addr) netip.Prefix {
	return netip.PrefixFrom(first, space.CommonBits(first, last)).Masked()
}

func sortedHosts(hosts map[netip.Addr]float64) (out []netip.Addr) {
	for host := range hosts {
		out = append(out, host)
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}

func countHosts(samples []*sample) int {
	hosts := map[[16]byte]bool{}
	for _, s := range samples {
		hosts[s.Dst] = true
	}
	return len(hosts)
}

func rateOf(samples []*sample, seconds float64) (r signature.Rate) {
	for _, s := range samples {
		r = r.Plus(s.volume().Times(1 / seconds))
	}
	return r
}
