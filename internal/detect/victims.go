package detect

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// maxHosts is how many hosts one attack targets one by one. More make a carpet.
	maxHosts = 16
	// hostSamples and hostShare are the samples and the share of the excess that single out a host.
	hostSamples = 5
	hostShare   = 1.0 / 64
	// carpetHosts is how many hosts must be hit for the excess to count as spread.
	carpetHosts = 6
	// concentrated is the share of the excess from which the named hosts explain it.
	concentrated = 0.8
	// negligible is the share of the excess below which they do not count.
	negligible = 0.2
	// strayShare is the part of a carpet's samples that may lie outside its prefix.
	strayShare = 0.02
	// scatteredZones is from how many zones with victims these are examined together first: alone, none may be large enough.
	scatteredZones = 4
	// maxGroups bounds the victims that one analysis examines; the others follow when these have rules.
	maxGroups = 16
)

// group is victims that are examined together: the hosts of one zone, a link, or the prefixes around a carpet.
type group struct {
	targets []netip.Prefix
	link    bool
	packets float64 // of their excess
}

// victims returns the groups that get excess which no rule matches: the hosts first, the largest first.
func (a *analysis) victims() []group {
	var byClass [classes][]*sample
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		if _, covered := a.site.covering(s, s.link); covered == nil && !s.passive {
			byClass[s.class] = append(byClass[s.class], s)
		}
	}
	hosts := map[netip.Addr]float64{}
	var carpet []netip.Prefix
	for c, samples := range byClass {
		named, around := a.locate(samples, class(c))
		for host, packets := range named {
			hosts[host] += packets
		}
		carpet = append(carpet, around...)
	}
	groups := a.groupHosts(hosts)
	joint := a.join(groups)
	groups = groups[:min(len(groups), maxGroups)]
	if len(groups) >= scatteredZones {
		groups = slices.Concat(joint, groups)
	} else {
		groups = append(groups, joint...)
	}
	for _, link := range []bool{false, true} {
		for _, ipv4 := range []bool{true, false} {
			part := slices.DeleteFunc(slices.Clone(carpet), func(p netip.Prefix) bool { return p.Addr().Is4() != ipv4 || a.isLink(p) != link })
			if len(part) > 0 {
				groups = append(groups, group{targets: space.Fewest(part), link: link})
			}
		}
	}
	return groups
}

// join returns, for each family with victims in several zones, a group of all of them.
func (a *analysis) join(groups []group) (joint []group) {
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
			targets = a.widen(targets)
		}
		if zones > 1 {
			joint = append(joint, group{targets: space.Fewest(targets)})
		}
	}
	return joint
}

func (a *analysis) isLink(p netip.Prefix) bool {
	owner, ok := a.allocations.LookupPrefix(p)
	return ok && owner.link
}

// locate returns the hosts that get the excess of one class, with their packets per second, and the prefixes around it if it is spread.
func (a *analysis) locate(samples []*sample, c class) (map[netip.Addr]float64, []netip.Prefix) {
	now := rateOf(samples, a.current.Seconds)
	meter := a.site.episode.meters[c]
	unexplained := c == classUnwanted || a.site.episode.full
	if unexplained {
		meter.usual = signature.Rate{}
	}
	meter.recent = now
	excess := meter.growth()
	// A quarter, since the classes divide a flood of mixed sizes.
	least := a.site.threshold.Times(0.25)
	if len(a.pooled) > 0 {
		least = a.site.threshold.Times(memberShare)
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
	grown := now.Packets > 1.5*meter.usual.Packets && excess.Reaches(least)
	spread := grown && total < concentrated*excess.Packets && countHosts(samples) >= carpetHosts
	tooSmall := now.Packets == 0 || !now.Times(total/now.Packets).Reaches(least)
	if tooSmall || (spread && total < negligible*excess.Packets) {
		named = nil
	}
	if !spread {
		return named, nil
	}
	return named, a.around(samples)
}

// heavyHosts returns the hosts that get a noticeable part of some excess, with the packets per second above their usual ones.
func (a *analysis) heavyHosts(samples []*sample, excess float64, usual func(netip.Addr) float64) map[netip.Addr]float64 {
	packets := map[netip.Addr]float64{}
	sampled := map[netip.Addr]int{}
	for _, s := range samples {
		packets[s.destination()] += float64(s.Weight) / a.current.Seconds
		sampled[s.destination()] += int(s.Count)
	}
	heavy := map[netip.Addr]float64{}
	for host, now := range packets {
		if sampled[host] < hostSamples || now < hostShare*excess {
			continue
		}
		if before := usual(host); now > 1.5*before {
			heavy[host] = now - before
		}
	}
	return heavy
}

// usualPackets returns the packets per second of one class in a host's baseline.
func (a *analysis) usualPackets(host netip.Addr, c class) (packets float64) {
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

func (a *analysis) zoneAt(host netip.Addr) *zone {
	owner, ok := a.allocations.Lookup(host)
	if !ok || owner.site != a.site {
		return nil
	}
	return a.zoneIn(owner, host)
}

// groupHosts groups hosts by their zones.
func (a *analysis) groupHosts(hosts map[netip.Addr]float64) (groups []group) {
	index := map[*zone]int{}
	for _, host := range sortedHosts(hosts) {
		z := a.zoneAt(host)
		if z == nil {
			continue
		}
		if _, known := index[z]; !known {
			index[z] = len(groups)
			groups = append(groups, group{link: z.owner.link})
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
	slices.SortStableFunc(groups, func(x, y group) int { return cmp.Compare(y.packets, x.packets) })
	return groups
}

// around returns, for each allocation that gets a noticeable part of the samples, the longest prefix that holds nearly all of them.
func (a *analysis) around(samples []*sample) (out []netip.Prefix) {
	hosts := map[*allocation][]netip.Addr{}
	for _, s := range samples {
		if owner, ok := a.allocations.Lookup(s.destination()); ok && owner.site == a.site {
			hosts[owner] = append(hosts[owner], s.destination())
		}
	}
	for owner, all := range hosts {
		least := strayShare / 4
		if owner.link { // a link gets its few samples of every carpet around it
			least = negligible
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

// hit returns the part of the targets that gets the traffic which some rules match, and nothing if that is below a rate.
func (a *analysis) hit(targets []netip.Prefix, link bool, least signature.Rate, matched func(*sample) bool) []netip.Prefix {
	var samples []*sample
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		toTargets := s.link == link && !s.passive && contains(targets, s.destination())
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
	if len(hosts) > maxHosts || (total < concentrated*all && countHosts(samples) >= carpetHosts) {
		hosts = a.around(samples)
	}
	return space.Fewest(space.Intersect(targets, space.Fewest(hosts)))
}

// widen returns the blocks around some targets, within the site's prefixes, so that an attack that moves on finds its rules there.
func (a *analysis) widen(targets []netip.Prefix) (out []netip.Prefix) {
	// The widest destinations that the default safeguards permit.
	const (
		blockIPv4 = 20
		blockIPv6 = 40
	)
	// With so many blocks of an allocation hit, the attack roams all over it.
	const roamingBlocks = 3
	blocks := map[*allocation][]netip.Prefix{}
	for _, t := range targets {
		owner, ok := a.allocations.LookupPrefix(t)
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
