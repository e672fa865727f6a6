package signature

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

const (
	// noticeableShare is the part of the excess from which a box is worth a rule; so is a tenth of the capacity.
	noticeableShare = 0.015
	// fringeShare is the part of the excess below which new traffic may be the fringe of a surge that the baseline has not seen.
	fringeShare = 0.2
	// causeShare is the part of the load from which recurring flows count as a cause of an overload, and not as its victims.
	causeShare = 1.0 / 3
	// nearlyFull is the utilization down to which further vectors are discarded, once an overload is certain.
	nearlyFull = 0.9
)

// cover is the excess, divided into boxes that spare the baseline.
type cover struct {
	signatures []flowspec.Match // there is a reason to discard them
	limitable  []search         // they overload the line, but a discard might hit what the baseline does not show
	doubtful   []flowspec.Match // there is no reason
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
		if !wanted && (suspect || !d.Learning) && d.fits(out, m) {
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
	return len(list) < MaxSignatures && !slices.ContainsFunc(list, m.Inside) && d.affordable(all) && d.baseline.spares(all...)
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
			c.signatures = slices.Concat(c.signatures, found)
			return true
		})
	}
	certain := false // of an overload
	d.eachBox(&c, false, func(s search, found []flowspec.Match, load totals) bool {
		t := d.traitsOf(s.attack)
		switch d.judge(&s, &t, load, certain) {
		case discard:
			c.signatures = slices.Concat(c.signatures, found)
			certain = true
			return true
		case limit:
			c.limitable = append(c.limitable, s)
		case list:
			c.doubtful = append(c.doubtful, found...)
		case leave:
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
// that spares the baseline, with the load that the signatures leave. Visit reports whether it has made the box a signature.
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
			return (p.unwanted || !unwanted) && !exhausted[kindOf(p)] && !matchesAny(passed, p)
		})
		if !d.worthRule(excess) {
			return
		}
		largest, _ := mode(excess, kindOf)
		excess = filter(excess, func(p *point) bool { return kindOf(p) == largest })
		s, found := d.searchClass(largest.class, excess, usual, c.signatures)
		if found == nil {
			exhausted[largest] = true
		} else if !visit(s, found, sum(rest)) {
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
	noticeable := t.excess.Reaches(d.excess.Times(noticeableShare)) || d.Line.utilization(t.excess) > floodShare
	return t.sampled >= minSamples/2 && noticeable
}

// action is what becomes of a box of traffic that someone may want.
type action uint8

const (
	leave action = iota
	list
	limit
	discard
)

// judge decides on a box that spares the baseline. Being new is no reason: so is a first backup, or a failover. The more the traffic
// behaves like those, the more harm it must do. Load is what the signatures leave; certain says that it has been an overload.
func (d *derivation) judge(s *search, t *traits, load totals, certain bool) action {
	overload := d.overloadBy(t, load)
	cause := d.causes(t, load.rate)
	fringe := t.gain < fringeShare && !certain
	overloads := cause && (overload > t.provenOverload(fringe) || (certain && d.keepsLineFull(t, load.rate)))
	switch {
	case overloads && d.baselineVouches(s, t):
		return discard
	case overloads && (!d.Learning || !t.adaptive()):
		return limit
	case d.Learning || t.familiar:
		return leave
	case t.flowless && d.exceedsAssumedCapacity(t.totals) && d.requests(s.attack) != asked:
		return discard
	case fringe:
		return leave
	case cause && overload > plainOverload && !t.tcp:
		return limit // a transfer still gets all that is free
	case t.adaptive() && t.bulk && overload <= plainOverload:
		return leave // transfers, and there is room for them
	}
	return list
}

// provenOverload returns the load, in multiples of the capacity, that legitimate senders with these traits do not reach.
func (t *traits) provenOverload(fringe bool) float64 {
	switch {
	case t.adaptive() || t.familiar || fringe:
		return severeOverload
	case t.flowless:
		return flowlessOverload
	}
	return plainOverload
}

// keepsLineFull reports whether a further vector of an attack would leave no room on the line.
func (d *derivation) keepsLineFull(t *traits, load Rate) bool {
	line := d.bottleneck(load)
	return !t.adaptive() && !t.familiar && line.utilization(load.Plus(line.Elsewhere)) > nearlyFull
}

// baselineVouches reports whether a box that spares the baseline is also likely to spare what the baseline does not show.
func (d *derivation) baselineVouches(s *search, t *traits) bool {
	// Connections cannot overload a line for long. If a download seems to, the capacity is more likely stated too low.
	download := t.tcp && t.bulk && t.sources <= manyReflectors
	requested := !t.flowless && (download || d.requests(s.attack) == asked)
	unseenServices := d.Learning || (d.baseline.thin && !s.narrow())
	return !t.familiar && !requested && !unseenServices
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
