package offload

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// This file groups the victims of running mitigations into floods, which are the candidates for
// merged rules. The result depends only on the State, so that the leader can check baselines for a
// flood before it decides on a merged rule.

const (
	// maxFloodMatches limits the distinct matches that are tried as the match of a flood, which
	// bounds the run time when many unrelated attacks are mitigated.
	maxFloodMatches = 32
	// maxMatchChoices limits the matches of one flood that are checked against baselines.
	maxMatchChoices = 4
	// maxBlocks limits the prefixes from which the destinations of a merged rule are chosen, which
	// bounds the run time and the number of baseline checks in scattered address space.
	maxBlocks = 256
	// minWaves is the number of successive sets of victims from which a flood counts as moving. Two
	// may be a coincidence, or one attack that was detected in two steps.
	minWaves = 3
	// waveLength is the period within which newly detected victims belong to the same wave. It
	// allows for sampling, which reveals the victims of one wave at slightly different times.
	waveLength = 5 * time.Second
)

// victim is one discard rule of an automatic mitigation.
type victim struct {
	mitigation  *record.Mitigation
	destination netip.Prefix
	match       flowspec.Match // has no destination
	key         flowspec.Key   // key of match
	// share is the fraction of the mitigation's attack that the rule is assumed to discard.
	share float64
	// unfit is true if the provider's profile lacks a component of the match.
	unfit bool
}

// flood is a set of victims whose rules have the same or nearly the same match.
type flood struct {
	// matches holds the choices for the match of a merged rule. Each is the match of some victim's
	// rule, without the components that the provider's profile lacks.
	matches []flowspec.Match
	victims []victim // never empty
	unfit   bool     // true if one of the victims is unfit
	// previous is the flood's existing merged rule, which may be suspended. It is zero if holder,
	// the mitigation that stores it, is nil.
	previous record.MergedRule
	holder   *record.Mitigation
}

// latestAttackStart returns the time at which the newest attack of m was first reported.
func latestAttackStart(m *record.Mitigation) time.Time {
	began := m.Created
	for _, c := range m.Causes {
		if c.Since.After(began) {
			began = c.Since
		}
	}
	return began
}

// offloadableVictims returns the discard rules of the mitigations that are offloaded to the upstream or
// could be, ordered by the start of their attacks. It omits mitigations that a person started or
// had to approve, because that person's decision concerned only their targets.
func offloadableVictims(s *policy.State, upstream string) []victim {
	u, known := s.Upstream(upstream)
	if !known {
		return nil
	}
	profiles := providerProfiles(s, u)
	var victims []victim
	for m := range s.Active() {
		if m.Customer == record.UnassignedID { // Merged rules cover only official prefixes.
			continue
		}
		step := m.OffloadableStep()
		automatic := m.Origin == record.FromPolicy && m.ApprovedBy == "" && !m.BreakGlass()
		current := m.Phase == record.Active || slices.Contains(m.OffloadedTo(), upstream)
		if !automatic || !current || step == nil || step.Action.Kind != attack.Discard {
			continue
		}
		first, addresses := len(victims), 0.0
		for _, rule := range step.Rules {
			destination, _ := rule.Match.Destination()
			match := draft.WithoutDestination(rule.Match)
			size := space.SizeOf([]netip.Prefix{destination})
			unfit := !withSupportedComponents(profiles, match).Equal(match)
			victims = append(victims, victim{m, destination, match, match.Key(), size, unfit})
			addresses += size
		}
		for i := first; i < len(victims); i++ {
			victims[i].share /= addresses
		}
	}
	slices.SortStableFunc(victims, func(a, b victim) int { return latestAttackStart(a.mitigation).Compare(latestAttackStart(b.mitigation)) })
	return victims
}

// providerProfiles returns the profiles of the upstream's FlowSpec peers.
func providerProfiles(s *policy.State, u *inventory.Upstream) []*profile.Profile {
	var profiles []*profile.Profile
	for _, r := range s.ProviderRouters(u) {
		if p := s.Profile(r); p != nil {
			profiles = append(profiles, p)
		}
	}
	return profiles
}

// withSupportedComponents returns the match without the components that one of the profiles lacks.
// It returns the match unchanged if no more than a protocol would be left, because no baseline is
// complete enough to justify discarding that.
func withSupportedComponents(profiles []*profile.Profile, match flowspec.Match) flowspec.Match {
	wider := match
	wider.Components = slices.DeleteFunc(slices.Clone(match.Components), func(c flowspec.Component) bool {
		lacks := func(p *profile.Profile) bool {
			return p.HasFamily(match.Family) && !p.Component(match.Family, c.Type).OK
		}
		// Profile.Split replaces the component for either port without widening the match.
		return c.Type != flowspec.Port && slices.ContainsFunc(profiles, lacks)
	})
	if len(wider.Components) <= 1 {
		return match
	}
	return wider
}

// splitVictims divides victims into those whose flood the match selects, and the others.
func splitVictims(victims []victim, match flowspec.Match) (selected, others []victim) {
	covers := map[flowspec.Key]bool{} // Thousands of victims may share a few matches.
	for _, v := range victims {
		if _, known := covers[v.key]; !known {
			covers[v.key] = record.MostlyCovers(match, v.match)
		}
		if covers[v.key] {
			selected = append(selected, v)
		} else {
			others = append(others, v)
		}
	}
	return selected, others
}

// commonestMatches returns the distinct matches of the victims, the most frequent first. Among
// equally frequent matches, that of the oldest victim comes first, so that a new victim does not
// outdate the baseline checks.
func commonestMatches(victims []victim) []flowspec.Match {
	counts := map[flowspec.Key]int{}
	var matches []flowspec.Match
	for _, v := range victims {
		if counts[v.key] == 0 {
			matches = append(matches, v.match)
		}
		counts[v.key]++
	}
	slices.SortStableFunc(matches, func(a, b flowspec.Match) int { return cmp.Compare(counts[b.Key()], counts[a.Key()]) })
	return matches[:min(len(matches), maxFloodMatches)]
}

// mergeableFloods returns the floods that have a merged rule at the upstream, followed by the other
// floods that could get one. Those have an unfit victim, or at least two victims at an upstream that
// permits merging.
func mergeableFloods(s *policy.State, u *inventory.Upstream) []*flood {
	if len(u.FlowSpec) == 0 && !u.MergeRules {
		return nil
	}
	var inForce, suspended, unmerged []*flood
	for m := range s.Offloaded() {
		for _, r := range m.Merged {
			f := &flood{matches: []flowspec.Match{r.Match}, previous: r, holder: m}
			switch {
			case r.Upstream != u.Name:
			case r.Suspended:
				suspended = append(suspended, f)
			default:
				inForce = append(inForce, f)
			}
		}
	}
	rest := offloadableVictims(s, u.Name)
	for _, match := range commonestMatches(rest) {
		unmerged = append(unmerged, &flood{matches: []flowspec.Match{match}})
	}
	profiles := providerProfiles(s, u)
	var floods []*flood
	for _, f := range slices.Concat(inForce, suspended, unmerged) {
		first := f.matches[0]
		victims, others := splitVictims(rest, first)
		f.unfit = slices.ContainsFunc(victims, func(v victim) bool { return v.unfit })
		joinable := u.MergeRules && (len(victims) > 1 || (len(victims) == 1 && f.holder != nil))
		if !joinable && !f.unfit {
			continue
		}
		f.victims = victims
		rest = others
		f.matches[0] = withSupportedComponents(profiles, first)
		for _, match := range commonestMatches(victims) {
			match = withSupportedComponents(profiles, match)
			if len(f.matches) < maxMatchChoices && !slices.ContainsFunc(f.matches, match.Equal) && record.MostlyCovers(match, first) {
				f.matches = append(f.matches, match)
			}
		}
		floods = append(floods, f)
	}
	return floods
}

// groupVictimsByStartTime divides the victims into sets whose attacks began at about the same time.
func (f *flood) groupVictimsByStartTime() [][]victim {
	var waves [][]victim
	var waveEnd time.Time
	for _, v := range f.victims {
		if began := latestAttackStart(v.mitigation); began.After(waveEnd) {
			waves = append(waves, nil)
			waveEnd = began.Add(waveLength)
		}
		waves[len(waves)-1] = append(waves[len(waves)-1], v)
	}
	return waves
}

// targets returns the destinations of the victims, and those of the previous merged rule that have
// not proved ineffective.
func (f *flood) targets() []netip.Prefix {
	targets := slices.DeleteFunc(slices.Clone(f.previous.Destinations), func(p netip.Prefix) bool {
		return slices.ContainsFunc(f.previous.Ineffective, p.Overlaps)
	})
	for _, v := range f.victims {
		targets = append(targets, v.destination)
	}
	return targets
}

// minPermittedLength returns the shortest prefix length that the safeguards permit in a merged rule.
// The default limit for the targets of one mitigation does not apply, because every customer in a
// merged rule is checked. A limit that the operator has tightened does.
func minPermittedLength(sg *inventory.Safeguards, f flowspec.Family) int {
	widest := func(sg *inventory.Safeguards) int {
		return inventory.Widths{IPv4: sg.WidestIPv4, IPv6: sg.WidestIPv6}.Bits(f)
	}
	if widest(sg) > widest(inventory.DefaultSafeguards()) {
		return max(widest(sg), sg.Widest.Discard.Bits(f))
	}
	return sg.Widest.Discard.Bits(f)
}

// minMergedPrefixLength returns the length of the widest destination within the prefix span that a
// merged rule may have without approval.
func minMergedPrefixLength(sg *inventory.Safeguards, span netip.Prefix) int {
	needsApproval := func(bits int) bool {
		block := []netip.Prefix{netip.PrefixFrom(span.Addr(), bits)}
		return draft.ExcessBlastRadiusText(sg, block, attack.Action{Kind: attack.Discard}) != ""
	}
	bits := max(minPermittedLength(sg, space.FamilyOf(span)), span.Bits())
	for bits < span.Addr().BitLen() && needsApproval(bits) {
		bits++
	}
	return bits
}

// candidatePrefixes returns the prefixes within which the flood's merged rule may have destinations.
// They are the widest official prefixes, adjacent ones joined, that contain the targets. If the
// argument between is true, the others that lie between the targets are added.
func (f *flood) candidatePrefixes(s *policy.State, between bool) []netip.Prefix {
	targets := f.targets()
	span := draft.CommonPrefix(space.Outermost(targets))
	official := space.Subtract([]netip.Prefix{span}, s.BeyondOfficial([]netip.Prefix{span}))
	bits := minMergedPrefixLength(s.Safeguards(), span)
	var blocks []netip.Prefix
	var add func(netip.Prefix)
	add = func(p netip.Prefix) {
		switch {
		case len(blocks) >= maxBlocks:
		case p.Bits() < bits:
			low, high := space.Halves(p)
			add(low)
			add(high)
		case !slices.Contains(blocks, p):
			blocks = append(blocks, p)
		}
	}
	for _, target := range targets {
		around := netip.PrefixFrom(target.Addr(), min(bits, target.Bits())).Masked()
		for _, p := range space.Intersect([]netip.Prefix{around}, official) {
			if p.Overlaps(target) {
				add(p)
			}
		}
	}
	if between {
		for _, p := range official {
			add(p)
		}
	}
	slices.SortFunc(blocks, space.Compare)
	return blocks
}

// customersIn returns the sorted IDs of the customers that own addresses in the blocks.
func customersIn(s *policy.State, blocks []netip.Prefix) []inventory.CustomerID {
	var ids []inventory.CustomerID
	for _, block := range blocks {
		if _, owner, ok := s.Owner(block); ok {
			ids = append(ids, owner.ID)
		}
		for _, id := range s.OfficialInside(block) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// WantedBaselineChecks returns the matches and customers whose baselines the leader must check
// before it can start or widen a merged rule. Only the field Customer is set in each Coverage. The
// results belong in Request.Baselines. The checks take seconds, so they are requested early:
// before the circuit is full if the victims exceed a quota or are unfit, and one wave before a flood
// counts as moving. They then include the customers between the victims, so that a further victim
// does not outdate them.
func WantedBaselineChecks(s *policy.State) []record.BaselineCheck {
	var checks []record.BaselineCheck
	for u := range s.Upstreams() {
		for _, f := range mergeableFloods(s, u) {
			offloaded := slices.ContainsFunc(f.victims, func(v victim) bool { return slices.Contains(v.mitigation.OffloadedTo(), u.Name) })
			ongoing := slices.ContainsFunc(f.victims, func(v victim) bool { return v.mitigation.Phase == record.Active })
			exceedsQuota := slices.ContainsFunc(s.ProviderRouters(u), func(r *inventory.Router) bool { return len(f.victims) > s.Room(r).RoutesStop })
			if !ongoing || (!offloaded && !exceedsQuota && !f.unfit) {
				continue
			}
			var customers []record.Coverage
			mayBeMoving := f.previous.Moving || len(f.groupVictimsByStartTime()) >= minWaves-1
			blocks := f.targets()
			if u.MergeRules {
				blocks = f.candidatePrefixes(s, mayBeMoving || exceedsQuota)
			}
			for _, id := range customersIn(s, blocks) {
				customers = append(customers, record.Coverage{Customer: id})
			}
			for _, match := range f.matches {
				checks = append(checks, record.BaselineCheck{Match: match, Customers: slices.Clone(customers)})
			}
		}
	}
	return checks
}
