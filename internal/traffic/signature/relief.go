package signature

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Proposal is a set of rules with one action, a discard or a rate limit. Unlike a Signature, it may
// drop legitimate traffic, or there is no proven reason to apply it.
type Proposal struct {
	Matches []flowspec.Match // without a destination
	// Limit is the total rate that the matches pass, in bits per second, divided equally among
	// them. A limit of 0 means discard.
	Limit float64
	// Passes is the rate that actually passes the limit, in bits per second. It is below Limit if
	// the traffic is spread unevenly over the matches or the destinations.
	Passes float64
	// With is the share of the legitimate traffic that is delivered with all proposals applied.
	// Without is the share that is delivered with none.
	With, Without float64
	Legitimate    Rate // baseline traffic that the matches hit
	// ServiceShare is the share of the worst-affected service that the rules drop, from 0 to 1.
	ServiceShare float64
	Offered      Rate // traffic offered to the rate limit
	// Assumed is true if the rate limit is based on an assumed capacity.
	Assumed bool
	// ForFirewall is true if the rate limit is based on the rate of new flows that the customer's
	// firewall admits.
	ForFirewall bool
	// Separable is true if the matches of the rate limit hit hardly any baseline traffic.
	Separable bool
	// Shares divides the rate limit among the destinations. If it is empty, they share the limit in
	// proportion to their sizes.
	Shares []Share
}

// reliefOption is one way to relieve an overloaded line: a set of discards and one rate limit.
// Where they overlap, the discard applies.
type reliefOption struct {
	discards, limits []flowspec.Match
	limit            float64

	outcome Outcome
	// score ranks the option. It averages the delivered share of all legitimate traffic and the
	// mean delivered share per service, and is reduced for a remaining overload and for discards.
	score float64
	// discardsAssumed is true if the option discards too much of an assumed service, so that its
	// real cost is unknown.
	discardsAssumed bool
}

func (p *reliefOption) isRateLimited(q *annotatedSample) bool {
	return !matchesAny(p.discards, q) && matchesAny(p.limits, q)
}

// classRules holds the discards and rate limits that a reliefOption applies to one packet class.
type classRules struct{ discards, limits []flowspec.Match }

// reliefPlanner chooses rate limits and discards for an overloaded line. It compares reliefOptions
// by how much legitimate traffic they deliver.
type reliefPlanner struct {
	*derivation
	line Bottleneck
	// load is the current traffic that the signatures do not match.
	load []*annotatedSample
	// observed is the downsampled baseline that the signatures do not match, without assumed and
	// stray services.
	observed   []*annotatedSample
	assumed    []*annotatedSample
	signatures []flowspec.Match

	// busyFactor is the line's load just before the attack, divided by its baseline, which is the
	// mean load of a day.
	busyFactor float64
	// unmitigatedShare is the share of the demand that the line delivers if no victim gets a rule.
	unmitigatedShare float64
	mayDiscard       bool
	onlySeparable    bool
}

// newPlanner returns a planner for the traffic that the signatures do not match, on the bottleneck
// that this traffic fills most.
func (d *derivation) newPlanner(signatures []flowspec.Match) *reliefPlanner {
	unmatched := func(p *annotatedSample) bool { return !matchesAny(signatures, p) }
	r := &reliefPlanner{derivation: d, signatures: signatures, load: filterSamples(d.current, unmatched)}
	usual := downsampleServices(filterSamples(d.baseline.samples, unmatched))
	r.observed = filterSamples(usual, func(p *annotatedSample) bool { return !p.assumed && !p.service.stray })
	r.assumed = filterSamples(usual, func(p *annotatedSample) bool { return p.assumed })

	load := sumSamples(r.load).rate
	r.line = d.fullestBottleneck(load)
	r.busyFactor = 1
	if mean := d.usual.Bits + r.line.Neighbours.Bits; mean > 0 && r.line.Usual.Bits > 0 {
		r.busyFactor = r.line.Usual.Bits / mean
	}
	excess := sumSamples(computeExcess(r.load, filterSamples(d.baseline.samples, unmatched))).excess
	r.unmitigatedShare = min(r.line.deliveredShare(load), 1/max(r.line.Utilization(excess, r.line.Usual), 1))
	if r.line.RivalsPassed > 0 {
		r.line.Elsewhere = r.line.Elsewhere.Times(max(1-r.line.RivalsPassed/r.line.Elsewhere.Bits, 0))
	}
	r.line.Elsewhere = usualOrHigherCurrentRate(r.line.Elsewhere, r.line.Variance, r.line.Neighbours.Times(r.busyFactor))
	r.reserveForOtherVictims(excess)
	return r
}

// reserveForOtherVictims reserves part of the free capacity for the excess traffic toward other
// victims, by adding it to r.line.Elsewhere.
func (r *reliefPlanner) reserveForOtherVictims(excess Rate) {
	line := &r.line
	free := max(targetUtilization*line.Capacity.Bits-line.Elsewhere.WireBits()-r.busyFactor*r.usual.WireBits(), 0)
	// Excess toward other victims that would fit the line by itself gets no rate limit, so its full
	// rate is reserved. However, if our own limit may hit a service, at least half of the free
	// capacity is left for it.
	if reserved := line.Unlimited; reserved.Bits > 0 && line.Utilization(reserved, line.Usual) <= 1 {
		line.RivalsOffered -= reserved.Bits
		if !slices.ContainsFunc(r.Proposed, func(p Proposal) bool { return p.Separable }) {
			reserved = reserved.Times(min(maxReservedShare*free/reserved.WireBits(), 1))
		}
		line.Elsewhere = line.Elsewhere.Plus(reserved)
		free = max(free-reserved.WireBits(), 0)
	}
	if line.RivalsOffered > 0 && excess.Bits > 0 {
		line.Elsewhere.Bits += free * line.RivalsOffered / (excess.Bits + line.RivalsOffered)
	}
}

// usualOrHigherCurrentRate returns the usual rate, or the current rate if that is higher by
// loadNoiseStandardErrors. Otherwise the few samples of a short window would make a rate limit
// fluctuate, and late flow records would understate the needs of the other services.
func usualOrHigherCurrentRate(now, variance, usual Rate) Rate {
	steady := func(now, variance, usual float64) float64 {
		if now-loadNoiseStandardErrors*math.Sqrt(variance) > usual {
			return now
		}
		return usual
	}
	return Rate{steady(now.Bits, variance.Bits, usual.Bits), steady(now.Packets, variance.Packets, usual.Packets)}
}

// proposeRelief returns the rules that deliver the most legitimate traffic, or nil if no option is
// clearly better than having no rule. The argument floods holds the candidate matches for the
// excess traffic that may be rate-limited.
func (r *reliefPlanner) proposeRelief(floods []matchSearch) []Proposal {
	noRules := r.scoreOption(reliefOption{})
	noRules.outcome.With = min(noRules.outcome.With, r.unmitigatedShare)
	noRules.score = min(noRules.score, r.unmitigatedShare*r.unmitigatedShare)
	choices := make([][]classRules, len(floods))
	chosen := make([]classRules, len(floods))
	for i, s := range floods {
		s = r.widenForCrowd(s)
		if r.Learning {
			s = s.withDominantLengths()
		}
		choices[i] = slices.Concat(r.classOptions(s), r.sourceOptions(s))
		chosen[i] = choices[i][0]
	}
	plain := r.scoreOption(r.combineRules(chosen))
	best := noRules
	if r.isFeasible(&plain) {
		best = plain
	}
	// A smaller class may just be the busy hour of a service, so it gets no rule unless limiting it
	// improves the score.
	for i := len(floods) - 1; i > 0; i-- {
		trial := slices.Clone(chosen)
		trial[i] = classRules{}
		p := r.scoreOption(r.combineRules(trial))
		if p.score >= best.score && r.isFeasible(&p) {
			best = p
			plain = p
			chosen = trial
			choices[i] = choices[i][:1]
		}
	}
	for i := range floods {
		for _, o := range choices[i][1:] {
			trial := slices.Clone(chosen)
			trial[i] = o
			p := r.combineRules(trial)
			if !r.isFeasible(&p) || !r.permitsDiscards(p.discards) {
				continue
			}
			p = r.scoreOption(p)
			if p.score > best.score+minChangeGain && !p.discardsAssumed && !worsensAnyService(&p, &plain) {
				best = p
				chosen = trial
			}
		}
	}
	if running := r.activeOption(); len(r.Proposed) > 0 && r.isFeasible(&running) {
		retuned := running
		retuned.limit = 0
		retuned = r.scoreOption(retuned)
		if math.Abs(retuned.limit-running.limit) <= LimitTolerance*running.limit {
			retuned = r.scoreOption(running)
		}
		if retuned.score > best.score-minChangeGain && !worsensAnyService(&retuned, &plain) {
			best = retuned
		}
	}
	needed := minChangeGain
	if !r.baseline.sparesServices(slices.Concat(best.discards, best.limits)...) {
		needed = max(min(minCostlyGain, minRelativeCostlyGain*noRules.outcome.With), minChangeGain)
	}
	if best.outcome.With < noRules.outcome.With+needed {
		return nil
	}
	best = r.widenLimit(best)
	return r.buildProposals(&best, &noRules)
}

// withDominantLengths returns the search without the length ranges that carry less than
// minLengthRangeShare of its bits, or s itself if no range would remain. While the baseline is too
// short to show the services, their traffic counts as excess, and is likely to be in those minor
// ranges.
func (s matchSearch) withDominantLengths() matchSearch {
	all := sumSamples(s.attack).rate.Bits
	b := s.candidateMatch
	b.ranges[length] = slices.DeleteFunc(slices.Clone(b.ranges[length]), func(r valueRange) bool {
		inside := filterSamples(s.attack, func(p *annotatedSample) bool { return r.lo <= int32(p.Length) && int32(p.Length) <= r.hi })
		return sumSamples(inside).rate.Bits < minLengthRangeShare*all
	})
	if len(b.ranges[length]) == 0 {
		return s
	}
	return s.restrictedTo(b)
}

// activeOption returns the active proposals (Input.Proposed) as a reliefOption.
func (r *reliefPlanner) activeOption() (p reliefOption) {
	for _, one := range r.Proposed {
		if one.Limit == 0 {
			p.discards = one.Matches
		} else {
			p.limits = one.Matches
			p.limit = one.Limit
		}
	}
	return p
}

// classOptions returns the alternative sets of rules for the flood in one packet class. The first
// is a rate limit on the whole flood.
func (r *reliefPlanner) classOptions(s matchSearch) []classRules {
	matches := func(b candidateMatch) []flowspec.Match {
		b = r.pruneConditions(b, r.signatures)
		return b.flowSpecMatches()
	}
	flood := r.pruneLimitConditions(s.candidateMatch, r.signatures)
	whole := flood.flowSpecMatches()
	out := []classRules{{limits: whole}}

	// Each narrower candidate contains less legitimate traffic relative to its share of the flood.
	outer := whole
	for range maxNarrowings {
		next, ok := s.bestNarrowedCandidate()
		if !ok {
			break
		}
		narrower := s.restrictedTo(next)
		narrower.tightenToExcess()
		if len(narrower.attack) == 0 {
			break
		}
		inner := matches(narrower.candidateMatch)
		out = append(out, classRules{limits: inner}, classRules{discards: inner, limits: outer}, classRules{discards: inner, limits: whole})
		outer = inner
		s = narrower
	}
	return out
}

// sourceOptions returns the alternative sets of rules that separate a flood from a service by
// source prefix, in order of preference.
func (r *reliefPlanner) sourceOptions(s matchSearch) []classRules {
	// Each source prefix gets an equal part of a rate limit, so a flash crowd could not use the
	// whole limit.
	if r.mayBeCrowd() || !s.canUseComponent(flowspec.SourcePrefix) {
		return nil
	}
	if slices.ContainsFunc(r.Demoted, hasSourcePrefix) {
		// A source rule was demoted, so the flood's sources are known to include legitimate
		// clients.
		return nil
	}
	// Find the service's clients in all its packets, regardless of length and flags. Its few SYN
	// samples alone would reveal fewer clients.
	service := candidateMatch{packetClass: s.packetClass, ranges: s.ranges}
	service.ranges[length] = nil
	clients := filterSamples(r.baseline.samples, func(p *annotatedSample) bool { return p.packetClass() == s.packetClass && service.contains(p) })
	var out, partialDiscards []classRules
	b := r.pruneConditions(s.candidateMatch, r.signatures)
	whole := b.flowSpecMatches()
	for _, size := range sourcePrefixLengths() {
		if s.shareOfHeaviestNetworks(size, MaxProposalMatches) < minHeavyNetworksShare {
			break
		}
		b.sources = s.heaviestSources(size, MaxProposalMatches)
		share := excessShare(s.attack, b.contains)
		if len(b.sources) == 0 || share <= minSourceRuleShare || s.sharesClientNetworks(size, clients) {
			continue
		}
		named := r.pruneConditions(b, r.signatures)
		matches := named.flowSpecMatches()
		switch {
		case !r.mayDiscard:
			out = append(out, classRules{limits: matches})
		case share >= minSourceCutShare:
			out = append(out, classRules{discards: matches, limits: whole})
		default:
			// These networks may be the heaviest only by chance, as when sources are spoofed within
			// one allocation. The samples then overstate the effect of discarding them.
			partialDiscards = append(partialDiscards, classRules{discards: matches, limits: whole})
		}
	}
	for _, size := range []prefixLengths{{8, 16}, {12, 24}, {16, 32}} {
		known := slices.Concat(knownNetworks(s.usual, size), knownNetworks(clients, size))
		b.sources = s.unknownSourcePrefixes(known, size, MaxProposalMatches)
		if len(b.sources) > 0 {
			named := r.pruneConditions(b, r.signatures)
			out = append(out, classRules{limits: named.flowSpecMatches()})
		}
	}
	return append(out, partialDiscards...)
}

// combineRules merges the rules chosen for each packet class into one reliefOption, and keeps the
// active rate limits that they do not replace.
func (r *reliefPlanner) combineRules(options []classRules) (p reliefOption) {
	for _, o := range options {
		p.discards = append(p.discards, o.discards...)
		p.limits = append(p.limits, o.limits...)
	}
	// Keep the limit on a vector that has paused or that its limit hides from sampling. Otherwise
	// an attacker could alternate between two vectors.
	for _, old := range r.activeOption().limits {
		replaced := slices.ContainsFunc(slices.Concat(r.signatures, p.discards, p.limits), func(m flowspec.Match) bool { return !m.Disjoint(old) })
		fitsItsPart := sumSamples(r.baseline.samplesMatching(old)).rate.Bits*r.busyFactor*float64(len(p.limits)+1) < r.activeOption().limit
		if !replaced && len(p.limits) < maxKeptLimits && fitsItsPart {
			p.limits = append(p.limits, old)
		}
	}
	return p
}

// permitsDiscards reports whether a relief option may include these discards. Discarding must be
// allowed, and the matches must neither overlap a demoted signature nor break legitimate
// connections.
func (r *reliefPlanner) permitsDiscards(discards []flowspec.Match) bool {
	if len(discards) == 0 {
		return true
	}
	return r.mayDiscard && !slices.ContainsFunc(discards, r.overlapsDemoted) && r.baseline.sparesConnections(discards)
}

// isFeasible reports whether the option has at least one rule, stays within MaxProposalMatches, is
// not too costly, and can be enforced by all routers.
func (r *reliefPlanner) isFeasible(p *reliefOption) bool {
	if len(p.discards) > MaxProposalMatches || len(p.limits) > MaxProposalMatches || len(p.discards)+len(p.limits) == 0 {
		return false
	}
	if r.isTooCostly(p) {
		return false
	}
	discards := slices.Concat(r.signatures, p.discards)
	return r.capabilities.canLimit(p.limits, discards) && r.fitsRouters(slices.Concat(discards, p.limits))
}

// isTooCostly reports whether the option drops more legitimate traffic than is justified. It may
// not hit a service if no policy accepts that. If only an assumed or guessed capacity is exceeded,
// the rules might be the only source of harm. They may then hit only a small share of a service,
// and none if the baseline traffic is measured as healthy.
func (r *reliefPlanner) isTooCostly(p *reliefOption) bool {
	hidesHarm := slices.ContainsFunc(r.Proposed, func(p Proposal) bool { return !p.Separable })
	onlyAssumedExceeded := r.findings.assumesCapacity && !r.findings.harmProven
	onlyGuessedExceeded := r.findings.usesSearchedCapacity && r.Guessed
	unproven := onlyAssumedExceeded || onlyGuessedExceeded
	onlyAssumed := unproven && r.Health < Impaired && !hidesHarm
	mustSpareServices := onlyAssumed || r.onlySeparable
	if !mustSpareServices || (len(p.discards) == 0 && r.baseline.sparesServices(p.limits...)) {
		return false
	}
	worst, _ := worstServiceLoss(r.baseline.samplesMatching(p.limits...))
	return r.onlySeparable || r.Health == Healthy || worst > maxUnprovenServiceLoss
}

// worsensAnyService reports whether option p delivers less of some service than both the plain rate
// limit and having no rule would. It ignores differences up to harmTolerance.
func worsensAnyService(p, plain *reliefOption) bool {
	for i, s := range p.outcome.Services {
		if s.With < min(s.Without, plain.outcome.Services[i].With)-harmTolerance {
			return true
		}
	}
	return false
}

// scoreOption returns a copy of the relief option with its estimated outcome and its score. If the
// option has matches to limit but no rate yet, the rate is set to the free capacity.
func (r *reliefPlanner) scoreOption(p reliefOption) reliefOption {
	if p.limit == 0 && len(p.limits) > 0 {
		r.setLimit(&p)
	}
	rules := r.routerRules(&p)
	var observed, assumed, discarded Effect
	c := newRuleChain(rules, r.load, &observed)
	observed.measurePassingTraffic(c, r.load, r.observed)
	assumed.measurePassingTraffic(c, nil, r.assumed)
	assumed.Total = observed.Total
	assumed.Passing = observed.Passing
	p.outcome = observed.Outcome(r.line)

	// The traffic to the customer's other addresses counts as one service. If the baseline is
	// sparse, all assumed services together count as one more.
	var shares []float64
	for _, s := range p.outcome.Services {
		shares = append(shares, s.With)
	}
	if r.line.Neighbours.Packets > 0 {
		shares = append(shares, r.line.deliveredShare(observed.Passing))
	}
	if r.baseline.sparse {
		var guessed []float64
		for _, s := range assumed.Outcome(r.line).Services {
			guessed = append(guessed, s.With)
		}
		shares = append(shares, mean(guessed, p.outcome.With))
		if len(p.outcome.Services) == 0 && r.line.Neighbours.Packets == 0 {
			p.outcome.With = shares[0]
		}
	}
	p.score = (p.outcome.With + mean(shares, p.outcome.With)) / 2
	// Penalize a remaining overload again, because connections on a full line lose far more than
	// their proportional share.
	p.score *= r.line.deliveredShare(observed.Passing)

	if len(p.discards) > 0 {
		onlyDiscards := newRuleChain(rules[:len(p.discards)], nil, &discarded)
		discarded.measurePassingTraffic(onlyDiscards, nil, r.observed)
		var lost []float64
		for _, s := range discarded.Services {
			lost = append(lost, 1-keptShare(s.Kept, s.Usual))
		}
		p.score -= discardPenalty * mean(lost, 0)
		_, bearable := worstServiceLoss(filterSamples(r.assumed, func(a *annotatedSample) bool { return a.service.handshake == 0 && matchesAny(p.discards, a) }))
		p.discardsAssumed = !bearable
	}
	return p
}

func mean(values []float64, ifNone float64) float64 {
	if len(values) == 0 {
		return ifNone
	}
	total := 0.0
	for _, v := range values {
		total += v
	}
	return total / float64(len(values))
}

// splitLoad returns the traffic that the line must carry apart from p's rate limit, and the traffic
// that is offered to that limit.
func (r *reliefPlanner) splitLoad(p *reliefOption) (other, offered Rate) {
	passing := func(q *annotatedSample) bool { return !matchesAny(p.discards, q) && !matchesAny(p.limits, q) }
	now := sumSamples(filterSamples(r.load, passing))
	usual := sumSamples(filterSamples(r.observed, passing)).rate
	other = usualOrHigherCurrentRate(now.rate, now.variance, usual.Times(r.busyFactor))
	// TCP backs off when new traffic arrives, so its current rate understates its demand. The
	// excess already includes any busy-hour increase.
	demand := usual.Times(min(r.busyFactor, 1)).Plus(now.excess)
	return usualOrHigherCurrentRate(demand, now.variance, other).Plus(r.line.Elsewhere), sumSamples(filterSamples(r.load, p.isRateLimited)).rate
}

// setLimit sets p's rate limit to the capacity that the other traffic leaves free. It removes the
// limit if the offered traffic fits anyway, or if there is no capacity to compute it from.
func (r *reliefPlanner) setLimit(p *reliefOption) {
	other, offered := r.splitLoad(p)
	free := r.line.FreeCapacity(other, offered)
	if free == 0 || offered.Bits <= free {
		p.limits = nil
		return
	}
	p.limit = r.capGuessedLimit(p, free)
}

// capGuessedLimit returns the rate for p's limit, given the free capacity. A first guess of the
// capacity may be too high, and baseline traffic that uses BBR would not reveal that. If the limit
// spares every service, each of its matches therefore passes no more than the usual load, or the
// attack threshold if that is higher.
func (r *reliefPlanner) capGuessedLimit(p *reliefOption, free float64) float64 {
	restsOnFirstGuess := r.findings.usesSearchedCapacity && r.FirstGuess
	mayHitUnknownService := r.Learning || slices.ContainsFunc(p.limits, r.overlapsDemoted)
	if !restsOnFirstGuess || mayHitUnknownService || !r.baseline.sparesServices(p.limits...) {
		return free
	}
	return min(free, float64(len(p.limits))*max(r.line.Usual.Bits, r.Threshold.Bits))
}

// passedRate returns the rate that passes p's rate limit, in bits per second.
func (r *reliefPlanner) passedRate(p *reliefOption) float64 {
	limited := filterSamples(r.load, p.isRateLimited)
	var e Effect
	e.measurePassingTraffic(newRuleChain(r.routerRules(&reliefOption{limits: p.limits, limit: p.limit}), limited, &e), limited, nil)
	return e.Passing.Bits
}

// routerRules converts p to the rules that routers would receive, as input for the estimator. The
// discards come first.
func (r *reliefPlanner) routerRules(p *reliefOption) (out []Rule) {
	for _, m := range p.discards {
		out = append(out, Rule{Match: m, Owner: 1})
	}
	policers := r.capabilities.policerMatches(p.limits)
	each := p.limit / float64(max(len(policers), 1))
	var shares []Share
	if len(p.limits) > 0 && len(r.Destinations)*len(p.limits) <= MaxProposalMatches {
		shares = r.destinationShares(p)
	}
	for _, m := range policers {
		if shares == nil {
			out = append(out, Rule{Match: m, Owner: 1, Limit: each})
		}
		for _, s := range shares {
			one, err := m.WithDestination(s.Prefix)
			if err == nil {
				out = append(out, Rule{Match: one, Owner: 1, Limit: each * s.Share})
			}
		}
	}
	return out
}

// buildProposals converts p to at most two proposals, one for its discards and one for its rate
// limit, with their estimated effects.
func (r *reliefPlanner) buildProposals(p, noRules *reliefOption) []Proposal {
	var out []Proposal
	for _, part := range []reliefOption{{discards: p.discards}, {limits: p.limits, limit: p.limit}} {
		matches := slices.Concat(part.discards, part.limits)
		if len(matches) == 0 {
			continue
		}
		var e Effect
		load := r.load
		if part.limit > 0 {
			load = filterSamples(load, func(q *annotatedSample) bool { return !matchesAny(p.discards, q) })
		}
		e.measurePassingTraffic(newRuleChain(r.routerRules(&part), load, &e), nil, r.observed)
		one := Proposal{Matches: matches, Limit: part.limit, With: p.outcome.With, Without: noRules.outcome.With}
		if part.limit > 0 {
			one.Passes = r.passedRate(p)
			_, one.Offered = r.splitLoad(p)
			one.Shares = r.destinationShares(p)
			one.Separable = !r.Learning && r.baseline.sparesServices(matches...)
			one.Assumed = r.findings.assumesCapacity
		}
		one.Legitimate = sumSamples(r.baseline.samplesMatching(matches...)).rate
		for _, s := range e.Services {
			one.ServiceShare = max(one.ServiceShare, 1-keptShare(s.Kept, s.Usual))
		}
		out = append(out, one)
	}
	return out
}
