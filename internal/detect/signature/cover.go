package signature

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/policy/attack"
)

const (
	// noticeableShare is the share of the excess from which a candidate is worth a rule. A
	// candidate that uses more than floodShare of the line's capacity is also worth one.
	noticeableShare = 0.015
	// fringeShare is the share of the excess below which new traffic may be just a minor part of a
	// legitimate surge that the baseline has not seen.
	fringeShare = 0.2
)

// excessPartition divides the excess traffic into matches that spare the baseline, grouped by the
// action that they justify.
type cover struct {
	// signatures match traffic that there is a reason to discard.
	signatures []flowspec.Match
	// limitable holds the searches for traffic that overloads the line but may be legitimate.
	limitable []search
	// doubtful matches new traffic for which there is no reason to apply a rule.
	doubtful []flowspec.Match
}

// isOutsideLimitable reports whether none of the limitable candidates contains the sample.
func (c *cover) unlimited(p *point) bool {
	return !slices.ContainsFunc(c.limitable, func(s search) bool { return s.class == p.class() && s.contains(p) })
}

// adoptPooledSignatures returns the signatures in Input.Pooled that match the target's excess and
// spare its services. An attack on other customers does not justify dropping traffic that this
// customer declares or requests. While the baseline is still being learned, it adopts only
// signatures for suspect packets, because other signatures might hit a service.
func (d *derivation) adopt(excess []*point) (out []flowspec.Match) {
	for _, m := range d.Pooled {
		matched := filter(excess, func(p *point) bool { return p.MayMatch(&m) })
		if sum(matched).sampled < minPooledSamples {
			continue
		}
		declared := share(matched, func(p *point) bool { return matchesAny(d.Services, p) }) > 1-mostly
		suspect := share(matched, func(p *point) bool { return Suspect(&p.Sample) || p.laterFragment() }) > mostly
		wanted := suspect && (declared || d.requests(matched) == asked)
		sparesUnlearned := suspect || !d.Learning
		eligible := !wanted && sparesUnlearned
		if eligible && !d.demoted(m) && d.fits(out, m) {
			out = append(out, m)
		}
	}
	return out
}

// filterAcceptable returns the matches that canAddMatch accepts when they are added in order.
func (d *derivation) keep(matches []flowspec.Match) (kept []flowspec.Match) {
	for _, m := range matches {
		if d.fits(kept, m) {
			kept = append(kept, m)
		}
	}
	return kept
}

// canAddMatch reports whether m may be added to list. No single match in list may already cover m,
// and the extended list must stay within MaxSignatures, fit the routers and be safe to discard.
func (d *derivation) fits(list []flowspec.Match, m flowspec.Match) bool {
	all := append(slices.Clip(list), m)
	if len(list) >= MaxSignatures || slices.ContainsFunc(list, m.Inside) {
		return false
	}
	return d.affordable(all) && d.clean(all)
}

// isSafeToDiscard reports whether discarding the matches spares both the packets and the
// connections of every service.
func (d *derivation) clean(matches []flowspec.Match) bool {
	return d.baseline.spares(matches...) && d.baseline.sparesConnections(matches)
}

// overlapsDemoted reports whether m overlaps a signature that was demoted because discarding it
// harmed a service.
func (d *derivation) demoted(m flowspec.Match) bool {
	return slices.ContainsFunc(d.Demoted, func(other flowspec.Match) bool { return !m.Disjoint(other) })
}

// chooseSignatures partitions the excess, and changes the previous signatures as little as
// possible. It extends the previous and pooled signatures, unless a derivation from scratch matches
// about as much of the excess, or clearly more if the extension adds nothing.
func (d *derivation) choose(pooled []flowspec.Match) cover {
	const (
		// sameGain is the difference in gain below which two results differ only by sampling noise.
		sameGain = 0.005
		// renewGain is the extra gain that a derivation from scratch needs if the alternative is to
		// change nothing.
		renewGain = 0.03
		// sameMatch is the share of a new signature's traffic that an old signature must match to
		// be used in its place.
		sameMatch = 0.995
		// superseded is the share of an old signature's traffic that the new ones must match for it
		// to be dropped.
		superseded = 0.9
	)
	kept := d.keep(slices.Concat(d.Previous, pooled))
	extended := d.cover(kept)
	if len(kept) == 0 {
		return extended
	}
	excess := weigh(d.current, d.baseline.points)
	matched := func(matches ...flowspec.Match) []*point {
		return filter(excess, func(p *point) bool { return matchesAny(matches, p) })
	}
	needed := sum(matched(extended.signatures...)).gain - sameGain
	if len(extended.signatures) == len(kept) {
		needed += renewGain
	}
	if needed > 1 {
		return extended
	}
	fresh := d.cover(nil)
	excess = weigh(d.current, d.baseline.points)
	// A derivation from scratch sees the line as overloaded again, because it ignores the previous
	// signatures. That must not justify discarding traffic that is merely doubtful with them.
	widened := sum(filter(matched(fresh.signatures...), func(p *point) bool { return matchesAny(extended.doubtful, p) })).gain
	if sum(matched(fresh.signatures...)).gain-widened < needed || widened > renewGain {
		return extended
	}
	var out []flowspec.Match
	for _, m := range fresh.signatures {
		points := matched(m)
		i := slices.IndexFunc(kept, func(old flowspec.Match) bool {
			return share(points, func(p *point) bool { return p.MayMatch(&old) }) >= sameMatch
		})
		if i >= 0 {
			m = kept[i]
		}
		if d.fits(out, m) {
			out = append(out, m)
		}
	}
	for _, m := range kept {
		// Keep old signatures where possible, because attackers return to earlier vectors.
		if share(matched(m), func(p *point) bool { return matchesAny(out, p) }) < superseded && d.fits(out, m) {
			out = append(out, m)
		}
	}
	fresh.signatures = out
	return fresh
}

// partitionExcess extends the given signatures, and sorts the rest of the excess into limitable and
// doubtful traffic. It handles unwanted traffic first, so that the other traffic is evaluated
// against the load that remains after those discards.
func (d *derivation) cover(signatures []flowspec.Match) cover {
	c := cover{signatures: slices.Clip(signatures)}
	unwanted := filter(weigh(d.current, d.baseline.points), func(p *point) bool { return p.unwanted })
	if t := sum(unwanted); t.gain >= fringeShare || t.excess.Reaches(d.Threshold) {
		c.signatures = d.listAmplifiers(c.signatures, unwanted)
		d.eachBox(&c, true, func(_ search, found []flowspec.Match, _ totals) bool {
			clean := d.baseline.sparesConnections(found)
			if clean {
				c.signatures = slices.Concat(c.signatures, found)
			}
			return clean
		})
	}
	d.eachBox(&c, false, func(s search, found []flowspec.Match, load totals) bool {
		t := d.traitsOf(s.attack)
		t.novel = true
		switch d.judge(&s, &t, load) {
		case discard:
			c.signatures = slices.Concat(c.signatures, found)
			return true
		case limit:
			c.limitable = append(c.limitable, s)
		case leave:
			if d.worthListing(&t) {
				c.doubtful = append(c.doubtful, found...)
			}
		}
		return false
	})
	d.coverOrphans(&c)
	return c
}

// addOrphanFragmentSignatures adds signatures for non-initial UDP fragments if the existing
// signatures discard most of the first fragments. The receiver cannot reassemble such datagrams.
func (d *derivation) coverOrphans(c *cover) {
	excess := weigh(d.current, d.baseline.points)
	first := filter(excess, func(p *point) bool { return p.Protocol == protoUDP && p.startsFragments() })
	later := filter(excess, func(p *point) bool {
		return p.Protocol == protoUDP && p.laterFragment() && !matchesAny(c.signatures, p)
	})
	if !d.worthRule(later) || share(first, func(p *point) bool { return matchesAny(c.signatures, p) }) <= mostly {
		return
	}
	usual := filter(d.baseline.points, func(p *point) bool { return !matchesAny(c.signatures, p) })
	s, found := d.searchClass(later[0].class(), later, usual, c.signatures)
	if found == nil || len(c.signatures)+len(found) > MaxSignatures {
		return
	}
	c.signatures = slices.Concat(c.signatures, found)
	c.doubtful = slices.DeleteFunc(c.doubtful, func(m flowspec.Match) bool { return slices.ContainsFunc(found, m.Inside) })
	c.limitable = slices.DeleteFunc(c.limitable, func(other search) bool { return other.class == s.class })
}

// forEachCandidate repeatedly searches for a match for the largest class of the remaining excess,
// until the rest is not worth a rule. If unwanted is true, it considers only unwanted traffic. It
// calls visit for each candidate that spares the baseline, and passes the load that c neither
// discards nor limits so far. The visit function reports whether it has added the candidate to c's
// signatures.
func (d *derivation) eachBox(c *cover, unwanted bool, visit func(s search, found []flowspec.Match, load totals) bool) {
	// The responses of each amplifier get their own candidate, because one port range around all of
	// them would also match the ports in between.
	type kind struct {
		class
		amplifier attack.Vector
	}
	kindOf := func(p *point) kind {
		if p.dnsAnswer() || p.amplified() {
			return kind{p.class(), amplifiers()[p.SrcPort]}
		}
		return kind{class: p.class()}
	}
	exhausted := map[kind]bool{}
	var passed []flowspec.Match
	unmatched := func(p *point) bool { return !matchesAny(c.signatures, p) }
	for tries := 0; len(c.signatures) < MaxSignatures && tries < 2*MaxSignatures; tries++ {
		rest := filter(d.current, unmatched)
		usual := filter(d.baseline.points, unmatched)
		excess := filter(weigh(rest, usual), func(p *point) bool {
			inScope := p.unwanted || !unwanted
			return inScope && !exhausted[kindOf(p)] && !matchesAny(passed, p)
		})
		if !d.worthRule(excess) {
			return
		}
		largest, _ := mode(excess, kindOf)
		excess = filter(excess, func(p *point) bool { return kindOf(p) == largest })
		s, found := d.searchClass(largest.class, excess, usual, c.signatures)
		if found == nil {
			exhausted[largest] = true
		} else if !visit(s, found, sum(filter(rest, c.unlimited))) {
			passed = append(passed, found...)
		}
	}
}

// searchClass searches for the best candidate in packet class c, and returns the search and its
// FlowSpec matches. The matches are nil if no candidate spares the baseline, is worth a rule and
// fits the routers.
func (d *derivation) searchClass(c class, excess, usual []*point, signatures []flowspec.Match) (search, []flowspec.Match) {
	s := d.newSearch(c, excess, usual)
	s.lost = d.baseline.matchedBy(signatures...)
	s.room = MaxSignatures - len(signatures)
	s, clean := s.run()
	if !clean || !d.worthRule(s.attack) {
		return s, nil
	}
	s.box = d.prune(s.box, signatures)
	found := s.matches()
	all := slices.Concat(signatures, found)
	if !d.affordable(all) || !d.baseline.spares(all...) {
		return s, nil
	}
	return s, found
}

// isWorthRule reports whether the samples are a noticeable share of the excess or of the line's
// capacity, and numerous enough to derive a match from.
func (d *derivation) worthRule(points []*point) bool {
	t := sum(points)
	noticeable := t.excess.Reaches(d.excess.Times(noticeableShare)) || d.Line.Utilization(t.excess) > floodShare
	return t.sampled >= minSamples/2 && noticeable
}

// chooseAction returns the action for a candidate that spares the baseline. Traffic gets a rule
// only if it does harm: a first backup or a failover is also new, but legitimate.
func (d *derivation) judge(s *search, t *traits, load totals) action {
	if t.gain < fringeShare && !d.harmed && t.senders != Flowless {
		return leave
	}
	h := d.harmBy(t, load)
	if h == harmless {
		return leave
	}
	matches := s.matches()
	mayBeKnown := d.Learning || t.familiar
	expendable := !mayBeKnown && !slices.ContainsFunc(matches, d.demoted) && d.baseline.sparesConnections(matches)
	recurringTCP := t.recurring && t.tcp
	if d.NoLimits && expendable && !recurringTCP {
		return discard
	}
	unseenServices := d.baseline.thin && !s.narrow()
	return actionFor(h, t.senders, expendable && !unseenServices)
}

// isWorthListing reports whether harmless new traffic should be shown to operators. Transfers and
// traffic from known networks are routine, and are not listed.
func (d *derivation) worthListing(t *traits) bool {
	transferSenders := t.senders == FewNetworks || (t.senders == ManyNetworks && t.tcp)
	transfer := t.bulk && transferSenders && t.kind() != congestion.Bots
	routine := t.familiar || transfer
	return !d.Learning && !routine && t.gain >= fringeShare
}

// floodCandidates returns a search for each of the largest packet classes in the excess, up to
// maxLimitedClasses. Each candidate is fitted to its class's excess, and need not spare the
// baseline.
func (d *derivation) floods(c cover, excess []*point, load Rate) []search {
	usual := filter(d.baseline.points, func(p *point) bool { return !matchesAny(c.signatures, p) })
	var out []search
	for len(out) < maxLimitedClasses && len(excess) > 0 {
		largest, _ := mode(excess, (*point).class)
		s := d.newSearch(largest, excess, usual)
		t := sum(s.attack)
		if t.excess.worstShareOf(load) < floodShare || t.sampled < minSamples/2 {
			break
		}
		s.tighten()
		s.sidestep(filter(usual, func(p *point) bool { return p.class() == largest }))
		if len(s.attack) > 0 && s.matches() != nil {
			out = append(out, s)
		}
		excess = filter(excess, func(p *point) bool { return p.class() != largest })
	}
	return out
}
