package signature

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/policy/attack"
)

// excessPartition divides the excess traffic into matches that spare the baseline, grouped by the
// action that they justify.
type excessPartition struct {
	// signatures match traffic that there is a reason to discard.
	signatures []flowspec.Match
	// limitable holds the candidates for a rate limit: traffic that overloads the line but may be
	// legitimate.
	limitable []matchSearch
	// doubtful holds matches for new traffic that is not proven to need a rule.
	doubtful []flowspec.Match
	// findings holds the evidence of harm that was known before partitioning, and the evidence
	// found for the candidates.
	findings harmFindings
}

// isOutsideLimitable reports whether none of the limitable candidates contains the sample.
func (c *excessPartition) isOutsideLimitable(p *annotatedSample) bool {
	return !slices.ContainsFunc(c.limitable, func(s matchSearch) bool { return s.packetClass == p.packetClass() && s.contains(p) })
}

// adoptPooledSignatures returns the signatures in Input.Pooled that match the target's excess and
// spare its services. An attack on other customers does not justify dropping traffic that this
// customer declares or requests. While the baseline is still being learned, it adopts only
// signatures for suspect packets, because other signatures might hit a service.
func (d *derivation) adoptPooledSignatures(excess []*annotatedSample) (out []flowspec.Match) {
	for _, m := range d.Pooled {
		matched := filterSamples(excess, func(p *annotatedSample) bool { return p.MayMatch(&m) })
		if sumSamples(matched).sampled < minPooledSamples {
			continue
		}
		declared := excessShare(matched, func(p *annotatedSample) bool { return matchesAny(d.Services, p) }) > minDeclaredShare
		suspect := excessShare(matched, func(p *annotatedSample) bool { return IsSuspectPacket(&p.Sample) || p.isLaterFragment() }) > dominantShare
		wanted := suspect && (declared || d.requestEvidenceFor(matched) == wasRequested)
		sparesUnlearned := suspect || !d.Learning
		eligible := !wanted && sparesUnlearned && (suspect || !d.mayBeTransferOnFullTransit(matched))
		if eligible && !d.overlapsDemoted(m) && d.canAddMatch(out, m) {
			out = append(out, m)
		}
	}
	return out
}

// filterAddableMatches returns the matches that canAddMatch accepts when they are added in order.
func (d *derivation) filterAddableMatches(matches []flowspec.Match) (kept []flowspec.Match) {
	for _, m := range matches {
		if d.canAddMatch(kept, m) {
			kept = append(kept, m)
		}
	}
	return kept
}

// canAddMatch reports whether m may be added to a list of matches. No single match in the list may
// already cover m, and the extended list must stay within MaxSignatures, fit the routers and be
// safe to discard.
func (d *derivation) canAddMatch(list []flowspec.Match, m flowspec.Match) bool {
	all := append(slices.Clip(list), m)
	if len(list) >= MaxSignatures || slices.ContainsFunc(list, m.Inside) {
		return false
	}
	return d.fitsRouters(all) && d.isSafeToDiscard(all)
}

// isSafeToDiscard reports whether discarding the matches spares both the packets and the
// connections of every service.
func (d *derivation) isSafeToDiscard(matches []flowspec.Match) bool {
	return d.baseline.sparesServices(matches...) && d.baseline.sparesConnections(matches)
}

// overlapsDemoted reports whether m overlaps one of Input.Demoted, the signatures that may no
// longer be discarded because they harmed a service.
func (d *derivation) overlapsDemoted(m flowspec.Match) bool {
	return slices.ContainsFunc(d.Demoted, func(other flowspec.Match) bool { return !m.Disjoint(other) })
}

// chooseSignatures partitions the excess, and changes the previous signatures as little as
// possible. It compares two alternatives: extending the previous and pooled signatures, and
// deriving signatures from scratch. The second wins if it matches about as much of the excess. If
// the extension would change nothing, the second must match clearly more.
//
// The returned findings include those of both alternatives, even of the one that is rejected.
func (d *derivation) chooseSignatures(pooled []flowspec.Match) excessPartition {
	kept := d.filterAddableMatches(slices.Concat(d.Previous, pooled))
	extended := d.partitionExcess(kept, d.findings)
	if len(kept) == 0 {
		return extended
	}
	excess := computeExcess(d.current, d.baseline.samples)
	matched := func(matches ...flowspec.Match) []*annotatedSample {
		return filterSamples(excess, func(p *annotatedSample) bool { return matchesAny(matches, p) })
	}
	needed := sumSamples(matched(extended.signatures...)).gain - sameGain
	if len(extended.signatures) == len(kept) {
		needed += renewGain
	}
	if needed > 1 {
		return extended
	}
	// The derivation from scratch starts from the findings of the extension, and keeps them if it
	// replaces the extension. Harm that the extension has proven thus lowers the evidence that
	// every fresh candidate needs.
	fresh := d.partitionExcess(nil, extended.findings)
	excess = computeExcess(d.current, d.baseline.samples)
	// A derivation from scratch sees the line as overloaded again, because it ignores the previous
	// signatures. That must not justify discarding traffic that is merely doubtful with them.
	widened := sumSamples(filterSamples(matched(fresh.signatures...), func(p *annotatedSample) bool { return matchesAny(extended.doubtful, p) })).gain
	if sumSamples(matched(fresh.signatures...)).gain-widened < needed || widened > maxWidenedShare {
		// The fresh signatures are rejected, but their findings are kept, although these describe
		// the load without the previous signatures. They lower the evidence that the remainder
		// needs, may permit discards in it, and select the capacity for its rate limit.
		extended.findings = fresh.findings
		return extended
	}
	var out []flowspec.Match
	for _, m := range fresh.signatures {
		samples := matched(m)
		i := slices.IndexFunc(kept, func(old flowspec.Match) bool {
			return excessShare(samples, func(p *annotatedSample) bool { return p.MayMatch(&old) }) >= sameMatchShare
		})
		if i >= 0 {
			m = kept[i]
		}
		if d.canAddMatch(out, m) {
			out = append(out, m)
		}
	}
	for _, m := range kept {
		// Keep old signatures where possible, because attackers return to earlier vectors.
		if excessShare(matched(m), func(p *annotatedSample) bool { return matchesAny(out, p) }) < supersededShare && d.canAddMatch(out, m) {
			out = append(out, m)
		}
	}
	fresh.signatures = out
	return fresh
}

// partitionExcess extends the given signatures, and sorts the rest of the excess into limitable and
// doubtful traffic. It handles unwanted traffic first, so that the other traffic is evaluated
// against the load that remains after those discards. Each candidate is evaluated with the earlier
// findings and those of the candidates before it.
func (d *derivation) partitionExcess(signatures []flowspec.Match, earlier harmFindings) excessPartition {
	c := excessPartition{signatures: slices.Clip(signatures), findings: earlier}
	unwanted := filterSamples(computeExcess(d.current, d.baseline.samples), func(p *annotatedSample) bool { return p.unwanted })
	if t := sumSamples(unwanted); t.gain >= minUnwantedShare || t.excess.Reaches(d.Threshold) {
		c.signatures = d.addAmplifierSignatures(c.signatures, unwanted)
		d.forEachCandidate(&c, true, func(_ matchSearch, found []flowspec.Match, _ sampleTotals) bool {
			clean := d.baseline.sparesConnections(found)
			if clean {
				c.signatures = slices.Concat(c.signatures, found)
			}
			return clean
		})
	}
	d.forEachCandidate(&c, false, func(s matchSearch, found []flowspec.Match, load sampleTotals) bool {
		t := d.traitsOf(s.attack)
		t.novel = true
		if d.isPartOfPooledFlood(&t, found) {
			t.senders = Flowless
		}
		harm, findings := d.evaluateCandidateHarm(&t, load, c.findings)
		c.findings = findings
		if harm == provenHarm && d.isDoubtfulWithRoom(&t) {
			harm = assumedHarm
		}
		withoutService := harm != provenHarm && d.isFloodWithoutService(&t, s.attack) && !d.mayHitUnseenService(&s, &t)
		if withoutService {
			harm = provenHarm
		}
		switch d.chooseAction(&s, &t, harm) {
		case actionDiscard:
			c.signatures = slices.Concat(c.signatures, found)
			return true
		case actionLimit:
			c.limitable = append(c.limitable, s)
			c.findings.floodsFirewall = c.findings.floodsFirewall || withoutService
		case actionNone:
			if d.shouldShowHarmlessTraffic(&t) {
				c.doubtful = append(c.doubtful, found...)
			}
		}
		return false
	})
	d.addOrphanFragmentSignatures(&c)
	return c
}

// addOrphanFragmentSignatures adds signatures for non-initial UDP fragments if the existing
// signatures discard most of the first fragments. The receiver cannot reassemble such datagrams.
func (d *derivation) addOrphanFragmentSignatures(c *excessPartition) {
	excess := computeExcess(d.current, d.baseline.samples)
	first := filterSamples(excess, func(p *annotatedSample) bool { return p.Protocol == protoUDP && p.mayBeFirstFragment() })
	later := filterSamples(excess, func(p *annotatedSample) bool {
		return p.Protocol == protoUDP && p.isLaterFragment() && !matchesAny(c.signatures, p)
	})
	if !d.isLargeEnoughForRule(later) || excessShare(first, func(p *annotatedSample) bool { return matchesAny(c.signatures, p) }) <= dominantShare {
		return
	}
	usual := filterSamples(d.baseline.samples, func(p *annotatedSample) bool { return !matchesAny(c.signatures, p) })
	s, found := d.searchClass(later[0].packetClass(), later, usual, c.signatures)
	if found == nil || len(c.signatures)+len(found) > MaxSignatures {
		return
	}
	c.signatures = slices.Concat(c.signatures, found)
	c.doubtful = slices.DeleteFunc(c.doubtful, func(m flowspec.Match) bool { return slices.ContainsFunc(found, m.Inside) })
	c.limitable = slices.DeleteFunc(c.limitable, func(other matchSearch) bool { return other.packetClass == s.packetClass })
}

// forEachCandidate repeatedly searches for a match for the largest packet class of the remaining
// excess, until the rest is not worth a rule. If the argument unwanted is true, it considers only
// traffic that is never legitimate in volume. It calls the function visit for each candidate that
// spares the baseline, and passes the load that the partition neither discards nor limits so far.
// That function reports whether it has added the candidate to the partition's signatures.
func (d *derivation) forEachCandidate(c *excessPartition, unwanted bool, visit func(s matchSearch, found []flowspec.Match, load sampleTotals) bool) {
	// The responses of each amplifier get their own candidate, because one port range around all of
	// them would also match the ports in between.
	type kind struct {
		packetClass
		amplifier attack.Vector
	}
	kindOf := func(p *annotatedSample) kind {
		if p.isDNSResponse() || p.isAmplified() {
			return kind{p.packetClass(), amplifiers()[p.SrcPort]}
		}
		return kind{packetClass: p.packetClass()}
	}
	exhausted := map[kind]bool{}
	var passed []flowspec.Match
	unmatched := func(p *annotatedSample) bool { return !matchesAny(c.signatures, p) }
	for tries := 0; len(c.signatures) < MaxSignatures && tries < maxCandidateSearches; tries++ {
		rest := filterSamples(d.current, unmatched)
		usual := filterSamples(d.baseline.samples, unmatched)
		excess := filterSamples(computeExcess(rest, usual), func(p *annotatedSample) bool {
			inScope := p.unwanted || !unwanted
			return inScope && !exhausted[kindOf(p)] && !matchesAny(passed, p)
		})
		if !d.isLargeEnoughForRule(excess) {
			return
		}
		largest, _ := dominantKey(excess, kindOf)
		excess = filterSamples(excess, func(p *annotatedSample) bool { return kindOf(p) == largest })
		s, found := d.searchClass(largest.packetClass, excess, usual, c.signatures)
		if found == nil {
			exhausted[largest] = true
		} else if !visit(s, found, sumSamples(filterSamples(rest, c.isOutsideLimitable))) {
			passed = append(passed, found...)
		}
	}
}

// searchClass searches for the best candidate in packet class c, and returns the search and its
// FlowSpec matches. The matches are nil if no candidate spares the baseline, is worth a rule and
// fits the routers.
func (d *derivation) searchClass(c packetClass, excess, usual []*annotatedSample, signatures []flowspec.Match) (matchSearch, []flowspec.Match) {
	s := d.newSearch(c, excess, usual)
	s.lost = d.baseline.samplesMatching(signatures...)
	s.rulesLeft = MaxSignatures - len(signatures)
	s, clean := s.run()
	if !clean || !d.isLargeEnoughForRule(s.attack) {
		return s, nil
	}
	s.candidateMatch = d.pruneConditions(s.candidateMatch, signatures)
	found := s.flowSpecMatches()
	all := slices.Concat(signatures, found)
	if !d.fitsRouters(all) || !d.baseline.sparesServices(all...) {
		return s, nil
	}
	return s, found
}

// isLargeEnoughForRule reports whether the samples are a noticeable share of the excess or of the
// line's capacity, and numerous enough to derive a match from.
func (d *derivation) isLargeEnoughForRule(samples []*annotatedSample) bool {
	t := sumSamples(samples)
	noticeable := t.excess.Reaches(d.excess.Times(noticeableShare)) || d.Line.Utilization(t.excess) > noticeableUtilization
	return t.sampled >= minPartSamples && noticeable
}

// evaluateCandidateHarm is like evaluateHarm, but for a candidate that spares the baseline. Until
// harm is proven, a small candidate with recurring flows counts as harmless, because it may be a
// minor part of a legitimate surge.
func (d *derivation) evaluateCandidateHarm(t *trafficTraits, load sampleTotals, earlier harmFindings) (harmLevel, harmFindings) {
	mayBeFringe := t.gain < fringeShare && t.senders != Flowless
	if mayBeFringe && !earlier.harmProven {
		return harmless, earlier
	}
	return d.evaluateHarm(t, load, earlier)
}

// chooseAction returns the action for a candidate that spares the baseline. Traffic gets a rule
// only if it does harm: a first backup or a failover is also new, but legitimate.
func (d *derivation) chooseAction(s *matchSearch, t *trafficTraits, h harmLevel) action {
	if h == harmless {
		return actionNone
	}
	matches := s.flowSpecMatches()
	mayBeKnown := d.Learning || t.familiar
	expendable := !mayBeKnown && !slices.ContainsFunc(matches, d.overlapsDemoted) && d.baseline.sparesConnections(matches)
	unseenServices := d.baseline.sparse && !s.isNarrow()
	return actionFor(h, t.senders, expendable && !unseenServices)
}

// shouldShowHarmlessTraffic reports whether harmless new traffic should be shown to operators.
// Transfers and traffic from known networks are routine, and are not shown.
func (d *derivation) shouldShowHarmlessTraffic(t *trafficTraits) bool {
	transferSenders := t.senders == FewNetworks || (t.senders == ManyNetworks && t.tcp)
	transfer := t.bulk && transferSenders && t.trafficKind() != congestion.Bots
	routine := t.familiar || transfer
	return !d.Learning && !routine && t.gain >= fringeShare
}

// floodCandidates returns a search for each of the largest packet classes in the excess, up to
// maxLimitedClasses. Each candidate is fitted to its class's excess, and need not spare the
// baseline.
func (d *derivation) floodCandidates(c excessPartition, excess []*annotatedSample, load Rate) []matchSearch {
	usual := filterSamples(d.baseline.samples, func(p *annotatedSample) bool { return !matchesAny(c.signatures, p) })
	var out []matchSearch
	for len(out) < maxLimitedClasses && len(excess) > 0 {
		largest, _ := dominantKey(excess, (*annotatedSample).packetClass)
		s := d.newSearch(largest, excess, usual)
		t := sumSamples(s.attack)
		if t.excess.worstShareOf(load) < floodShare || t.sampled < minPartSamples {
			break
		}
		s.tightenToExcess()
		s.excludeSparseServicePorts(filterSamples(usual, func(p *annotatedSample) bool { return p.packetClass() == largest }))
		if len(s.attack) > 0 && s.flowSpecMatches() != nil {
			out = append(out, s)
		}
		excess = filterSamples(excess, func(p *annotatedSample) bool { return p.packetClass() != largest })
	}
	return out
}
