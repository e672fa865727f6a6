package signature

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/policy/attack"
)

const (
	// noticeableShare is the part of the excess from which a box is worth a rule; so is a tenth of the capacity.
	noticeableShare = 0.015
	// fringeShare is the part of the excess below which new traffic may be the fringe of a surge that the baseline has not seen.
	fringeShare = 0.2
)

// cover is the excess, divided into boxes that spare the baseline.
type cover struct {
	signatures []flowspec.Match // there is a reason to discard them
	limitable  []search         // they overload the line, but someone may want them
	doubtful   []flowspec.Match // there is no reason
}

// unlimited reports whether a point is outside the limitable boxes.
func (c *cover) unlimited(p *point) bool {
	return !slices.ContainsFunc(c.limitable, func(s search) bool { return s.class == p.class() && s.contains(p) })
}

// adopt returns the pooled signatures that match the target's excess and spare its services. What others suffer does not outweigh what
// this customer declares or asks for, and without a baseline only unwanted shapes are sure to spare it.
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

// keep returns those of the matches that still fit.
func (d *derivation) keep(matches []flowspec.Match) (kept []flowspec.Match) {
	for _, m := range matches {
		if d.fits(kept, m) {
			kept = append(kept, m)
		}
	}
	return kept
}

// fits reports whether a match adds something to a list, within the limits on rules and on legitimate traffic.
func (d *derivation) fits(list []flowspec.Match, m flowspec.Match) bool {
	all := append(slices.Clip(list), m)
	if len(list) >= MaxSignatures || slices.ContainsFunc(list, m.Inside) {
		return false
	}
	return d.affordable(all) && d.clean(all)
}

// clean reports whether discarding the matches spares the packets and the connections of every service.
func (d *derivation) clean(matches []flowspec.Match) bool {
	return d.baseline.spares(matches...) && d.baseline.sparesConnections(matches)
}

// demoted reports whether a match overlaps a discard that has done harm.
func (d *derivation) demoted(m flowspec.Match) bool {
	return slices.ContainsFunc(d.Demoted, func(other flowspec.Match) bool { return !m.Disjoint(other) })
}

// choose keeps the previous signatures if nothing worth a rule escapes them, and otherwise changes as few of them as it can.
func (d *derivation) choose(pooled []flowspec.Match) cover {
	const (
		sameGain   = 0.005 // differences below it are sampling noise
		renewGain  = 0.03  // starting afresh must gain more if the alternative is no change at all
		sameMatch  = 0.995 // an old signature that matches this share of a new one's traffic stands in for it
		superseded = 0.9   // an old signature goes if the new ones match this share of its traffic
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
	// Without the previous signatures the line is overloaded again, which is no reason against traffic that has come since.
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
	for _, m := range kept { // attackers return to earlier vectors
		if share(matched(m), func(p *point) bool { return matchesAny(out, p) }) < superseded && d.fits(out, m) {
			out = append(out, m)
		}
	}
	fresh.signatures = out
	return fresh
}

// cover adds signatures for the unwanted excess first, so that the rest is judged by the load that these leave.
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

// coverOrphans adds the later fragments of datagrams whose first fragments the signatures discard. Nobody can use them.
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

// eachBox searches the largest part of the remaining excess, unwanted or not, until none is worth a rule. It calls visit for each box
// that spares the baseline, with the load that the cover leaves so far. Visit reports whether it has made the box a signature.
func (d *derivation) eachBox(c *cover, unwanted bool, visit func(s search, found []flowspec.Match, load totals) bool) {
	// The answers of each amplifier get a box of their own: one around all of them would take the ports in between.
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

// searchClass returns the best box of a class and its matches, or no matches if none spares the baseline and suits the routers.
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

// worthRule reports whether points are a noticeable part of the excess or of the capacity, and enough to tell their shape.
func (d *derivation) worthRule(points []*point) bool {
	t := sum(points)
	noticeable := t.excess.Reaches(d.excess.Times(noticeableShare)) || d.Line.Utilization(t.excess) > floodShare
	return t.sampled >= minSamples/2 && noticeable
}

// judge decides on a box that spares the baseline. Being new is no reason for a rule: so is a first backup, or a failover.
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

// worthListing reports whether a person may want to see harmless new traffic. Transfers and known peers are everyday events.
func (d *derivation) worthListing(t *traits) bool {
	transferSenders := t.senders == FewNetworks || (t.senders == ManyNetworks && t.tcp)
	transfer := t.bulk && transferSenders && t.kind() != congestion.Bots
	routine := t.familiar || transfer
	return !d.Learning && !routine && t.gain >= fringeShare
}

// floods returns a box around each large class of the excess.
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
