package signature

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// MaxProposalMatches is the maximum number of matches in a Proposal.
const MaxProposalMatches = 128

const (
	// floodShare is the share of the load from which a class of traffic may be rate-limited.
	// Smaller classes get no rule.
	floodShare = 0.1
	// maxLimitedClasses bounds the number of packet classes that are rate-limited, and
	// maxNarrowings bounds the number of narrower candidates that are tried for each.
	maxLimitedClasses = 3
	maxNarrowings     = 4

	// minCostlyGain is the additional share of the legitimate traffic that must be delivered to
	// justify rules that also drop some of it. If little is delivered without rules, an increase by
	// half is enough.
	clearGain = 0.15
	// minChangeGain is the margin by which a relief option must beat having no rule, a simpler
	// option, or the active one.
	changeGain = 0.03
	// discardPenalty is subtracted from an option's score, in proportion to the mean share of each
	// service that it discards. A rate limit does no harm after the flood has ended, whereas a
	// discard does until it is withdrawn.
	discardPenalty = 0.25
	// harmTolerance is the share of a service's traffic by which an option may deliver less than
	// the worse of a plain rate limit and no rule.
	harmTolerance = 0.03
	// LimitTolerance is the relative deviation from the ideal rate that a rate limit may have
	// before it is replaced.
	LimitTolerance = 0.1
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
	// With and Without are the shares of the legitimate traffic that are delivered with all
	// proposals and without any.
	With, Without float64
	Legitimate    Rate // baseline traffic that the matches hit
	// ServiceShare is the share of the worst-affected service that the rules drop, from 0 to 1.
	ServiceShare float64
	Offered      Rate // traffic offered to the rate limit
	// Assumed is true if the rate limit is based on an assumed capacity.
	Assumed bool
	// Separable is true if the matches of the rate limit hit hardly any baseline traffic.
	Separable bool
	// Shares divides the rate limit among the destinations. If it is empty, they share the limit in
	// proportion to their sizes.
	Shares []Share
}

// reliefOption is one way to relieve an overloaded line: a set of discards and one rate limit.
// Where they overlap, the discard applies.
type plan struct {
	discards, limits []flowspec.Match
	limit            float64

	outcome Outcome
	// score ranks the option. It averages the delivered share of all legitimate traffic and the
	// mean delivered share per service, and is reduced for a remaining overload and for discards.
	score float64
	// discardsAssumed is true if the option discards too much of an assumed service, so that its
	// real cost is unknown.
	blind bool
}

func (p *plan) limited(q *point) bool { return !matchesAny(p.discards, q) && matchesAny(p.limits, q) }

// classRules holds the discards and rate limits that a reliefOption applies to one packet class.
type option struct{ discards, limits []flowspec.Match }

// reliefPlanner chooses rate limits and discards for an overloaded line. It compares reliefOptions
// by how much legitimate traffic they deliver.
type planner struct {
	*derivation
	line Bottleneck
	// load is the current traffic that the signatures do not match.
	load []*point
	// observed is the downsampled baseline that the signatures do not match, without assumed and
	// stray services.
	observed  []*point
	assumed   []*point
	signature []flowspec.Match

	// busyFactor is the line's load before the attack, as a multiple of its baseline, which is the
	// mean of a day.
	busy float64
	// unmitigatedShare is the share of the demand that the line delivers if no victim gets a rule.
	unrelieved    float64
	mayDiscard    bool
	onlySeparable bool
}

// newPlanner returns a planner for the traffic that the signatures do not match, on the bottleneck
// that this traffic fills most.
func (d *derivation) newPlanner(signatures []flowspec.Match) *planner {
	unmatched := func(p *point) bool { return !matchesAny(signatures, p) }
	r := &planner{derivation: d, signature: signatures, load: filter(d.current, unmatched)}
	usual := thinServices(filter(d.baseline.points, unmatched))
	r.observed = filter(usual, func(p *point) bool { return !p.assumed && !p.service.stray })
	r.assumed = filter(usual, func(p *point) bool { return p.assumed })

	load := sum(r.load).rate
	r.line = d.fullest(load)
	r.busy = 1
	if mean := d.usual.Bits + r.line.Neighbours.Bits; mean > 0 && r.line.Usual.Bits > 0 {
		r.busy = r.line.Usual.Bits / mean
	}
	excess := sum(weigh(r.load, filter(d.baseline.points, unmatched))).excess
	r.unrelieved = min(r.line.fits(load), 1/max(r.line.Utilization(excess, r.line.Usual), 1))
	if r.line.RivalsPassed > 0 {
		r.line.Elsewhere = r.line.Elsewhere.Times(max(1-r.line.RivalsPassed/r.line.Elsewhere.Bits, 0))
	}
	r.line.Elsewhere = steadier(r.line.Elsewhere, r.line.Variance, r.line.Neighbours.Times(r.busy))
	r.leaveRoomForRivals(excess)
	return r
}

// reserveForOtherVictims adds to the line's Elsewhere load the part of the free capacity that the
// excess toward other victims should get.
func (r *planner) leaveRoomForRivals(excess Rate) {
	line := &r.line
	free := max(targetUtilization*line.Capacity.Bits-line.Elsewhere.Wire()-r.busy*r.usual.Wire(), 0)
	// Excess that would fit the line by itself gets no rate limit, so its full rate is reserved.
	// However, a limit of ours that may hit a service keeps at least half of the free capacity.
	if reserved := line.Unlimited; reserved.Bits > 0 && line.Utilization(reserved, line.Usual) <= 1 {
		line.RivalsOffered -= reserved.Bits
		if !slices.ContainsFunc(r.Proposed, func(p Proposal) bool { return p.Separable }) {
			reserved = reserved.Times(min(free/2/reserved.Wire(), 1))
		}
		line.Elsewhere = line.Elsewhere.Plus(reserved)
		free = max(free-reserved.Wire(), 0)
	}
	if line.RivalsOffered > 0 && excess.Bits > 0 {
		line.Elsewhere.Bits += free * line.RivalsOffered / (excess.Bits + line.RivalsOffered)
	}
}

// usualUnlessExceeded returns the usual rate, or the current rate if that is higher by three
// standard errors. Otherwise the few samples of a short window would make a rate limit fluctuate,
// and late flow records would understate the needs of the other services.
func steadier(now, variance, usual Rate) Rate {
	const noise = 3 // standard errors
	steady := func(now, variance, usual float64) float64 {
		if now-noise*math.Sqrt(variance) > usual {
			return now
		}
		return usual
	}
	return Rate{steady(now.Bits, variance.Bits, usual.Bits), steady(now.Packets, variance.Packets, usual.Packets)}
}

// proposeRelief returns the rules that deliver the most legitimate traffic, or nil if no option is
// clearly better than having no rule. The floods are the candidates for the excess traffic that may
// be rate-limited.
func (r *planner) relieve(floods []search) []Proposal {
	nothing := r.evaluate(plan{})
	nothing.outcome.With = min(nothing.outcome.With, r.unrelieved)
	nothing.score = min(nothing.score, r.unrelieved*r.unrelieved)
	choices := make([][]option, len(floods))
	chosen := make([]option, len(floods))
	for i, s := range floods {
		s = r.anyClient(s)
		if r.Learning {
			s = s.dominant()
		}
		choices[i] = slices.Concat(r.options(s), r.sourceOptions(s))
		chosen[i] = choices[i][0]
	}
	plain := r.evaluate(r.combine(chosen))
	best := nothing
	if r.usable(&plain) {
		best = plain
	}
	// A smaller class may just be the busy hour of a service, so it gets no rule unless limiting it
	// improves the score.
	for i := len(floods) - 1; i > 0; i-- {
		trial := slices.Clone(chosen)
		trial[i] = option{}
		p := r.evaluate(r.combine(trial))
		if p.score >= best.score && r.usable(&p) {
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
			p := r.combine(trial)
			if !r.usable(&p) || !r.permits(p.discards) {
				continue
			}
			p = r.evaluate(p)
			if p.score > best.score+changeGain && !p.blind && !worsens(&p, &plain) {
				best = p
				chosen = trial
			}
		}
	}
	if running := r.running(); len(r.Proposed) > 0 && r.usable(&running) {
		retuned := running
		retuned.limit = 0
		retuned = r.evaluate(retuned)
		if math.Abs(retuned.limit-running.limit) <= LimitTolerance*running.limit {
			retuned = r.evaluate(running)
		}
		if retuned.score > best.score-changeGain && !worsens(&retuned, &plain) {
			best = retuned
		}
	}
	needed := changeGain
	if !r.baseline.spares(slices.Concat(best.discards, best.limits)...) {
		needed = max(min(clearGain, nothing.outcome.With/2), changeGain)
	}
	if best.outcome.With < nothing.outcome.With+needed {
		return nil
	}
	return r.proposals(&best, &nothing)
}

// withDominantLengths returns the search without the length ranges that carry less than floodShare
// of its bits. Without a baseline, all traffic counts as excess, and the legitimate services are
// likely to be in those minor ranges.
func (s search) dominant() search {
	all := sum(s.attack).rate.Bits
	b := s.box
	b.ranges[length] = slices.DeleteFunc(slices.Clone(b.ranges[length]), func(r span) bool {
		inside := filter(s.attack, func(p *point) bool { return r.lo <= int32(p.Length) && int32(p.Length) <= r.hi })
		return sum(inside).rate.Bits < floodShare*all
	})
	if len(b.ranges[length]) == 0 {
		return s
	}
	return s.inside(b)
}

// activeOption returns the active proposals (Input.Proposed) as a reliefOption.
func (r *planner) running() (p plan) {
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
func (r *planner) options(s search) []option {
	matches := func(b box) []flowspec.Match {
		b = r.prune(b, r.signature)
		return b.matches()
	}
	flood := r.pruneLimit(s.box, r.signature)
	whole := flood.matches()
	out := []option{{limits: whole}}

	// Each narrower candidate contains less legitimate traffic relative to its share of the flood.
	outer := whole
	for range maxNarrowings {
		next, ok := s.cut()
		if !ok {
			break
		}
		narrower := s.inside(next)
		narrower.tighten()
		if len(narrower.attack) == 0 {
			break
		}
		inner := matches(narrower.box)
		out = append(out, option{limits: inner}, option{discards: inner, limits: outer}, option{discards: inner, limits: whole})
		outer = inner
		s = narrower
	}
	return out
}

// sourceOptions returns the alternative sets of rules that separate a flood from a service by
// source prefix.
func (r *planner) sourceOptions(s search) []option {
	// Each source prefix gets an equal part of a rate limit, so a flash crowd could not use the
	// whole limit.
	if r.mayBeCrowd() || !s.usable(flowspec.SourcePrefix) {
		return nil
	}
	if slices.ContainsFunc(r.Demoted, namesSource) {
		// A source rule was demoted, so the flood's sources are known to include legitimate
		// clients.
		return nil
	}
	// Find the service's clients in all its packets, regardless of length and flags. Its few SYN
	// samples alone would reveal fewer clients.
	service := box{class: s.class, ranges: s.ranges}
	service.ranges[length] = nil
	clients := filter(r.baseline.points, func(p *point) bool { return p.class() == s.class && service.contains(p) })
	var out []option
	b := r.prune(s.box, r.signature)
	whole := b.matches()
	for _, size := range sourceSizes() {
		if s.shareOfLargest(size, MaxProposalMatches) < causeShare {
			break
		}
		b.sources = s.heaviestSources(size, MaxProposalMatches)
		if len(b.sources) > 0 && share(s.attack, b.contains) > floodShare && !s.amongClients(size, clients) {
			named := r.prune(b, r.signature)
			out = append(out, option{discards: named.matches(), limits: whole})
			if !r.mayDiscard {
				out = append(out, option{limits: named.matches()})
			}
		}
	}
	for _, size := range []prefixLengths{{8, 16}, {12, 24}, {16, 32}} {
		known := slices.Concat(knownNetworks(s.usual, size), knownNetworks(clients, size))
		b.sources = s.strangers(known, size, MaxProposalMatches)
		if len(b.sources) > 0 {
			named := r.prune(b, r.signature)
			out = append(out, option{limits: named.matches()})
		}
	}
	return out
}

// combineRules merges the rules chosen for each packet class into one reliefOption, and keeps the
// active rate limits that they do not replace.
func (r *planner) combine(options []option) (p plan) {
	for _, o := range options {
		p.discards = append(p.discards, o.discards...)
		p.limits = append(p.limits, o.limits...)
	}
	// Keep the limit on a vector that has paused or that its limit hides from sampling. Otherwise
	// an attacker could alternate between two vectors.
	for _, old := range r.running().limits {
		replaced := slices.ContainsFunc(slices.Concat(r.signature, p.discards, p.limits), func(m flowspec.Match) bool { return !m.Disjoint(old) })
		fitsItsPart := sum(r.baseline.matchedBy(old)).rate.Bits*r.busy*float64(len(p.limits)+1) < r.running().limit
		if !replaced && len(p.limits) < MaxSignatures && fitsItsPart {
			p.limits = append(p.limits, old)
		}
	}
	return p
}

// permitsDiscards reports whether a relief option may include these discards. Discarding must be
// allowed, and the matches must neither overlap a demoted signature nor break legitimate
// connections.
func (r *planner) permits(discards []flowspec.Match) bool {
	if len(discards) == 0 {
		return true
	}
	return r.mayDiscard && !slices.ContainsFunc(discards, r.demoted) && r.baseline.sparesConnections(discards)
}

// isFeasible reports whether the option has at least one rule, stays within MaxProposalMatches, is
// not too costly, and can be enforced by all routers.
func (r *planner) usable(p *plan) bool {
	if len(p.discards) > MaxProposalMatches || len(p.limits) > MaxProposalMatches || len(p.discards)+len(p.limits) == 0 {
		return false
	}
	if r.tooCostly(p) {
		return false
	}
	discards := slices.Concat(r.signature, p.discards)
	return r.abilities.canLimit(p.limits, discards) && r.affordable(slices.Concat(discards, p.limits))
}

// isTooCostly reports whether the option hits a service although no policy accepts that, or
// although only an assumed or guessed capacity is exceeded. In the latter case, the rules might be
// the only source of harm. They may then still hit a small share of a service, unless the baseline
// traffic is measured as healthy.
func (r *planner) tooCostly(p *plan) bool {
	hidesHarm := slices.ContainsFunc(r.Proposed, func(p Proposal) bool { return !p.Separable })
	onlyAssumedExceeded := r.assumesCapacity && !r.harmed
	onlyGuessedExceeded := r.searched && r.Guessed
	unproven := onlyAssumedExceeded || onlyGuessedExceeded
	onlyAssumed := unproven && r.Health < Impaired && !hidesHarm
	mustSpareServices := onlyAssumed || r.onlySeparable
	if !mustSpareServices || (len(p.discards) == 0 && r.baseline.spares(p.limits...)) {
		return false
	}
	worst, _ := loss(r.baseline.matchedBy(p.limits...))
	return r.onlySeparable || r.Health == Healthy || worst > clearGain
}

// worsensAnyService reports whether option p delivers less of some service than both the plain rate
// limit and no rule, by more than harmTolerance.
func worsens(p, plain *plan) bool {
	for i, s := range p.outcome.Services {
		if s.With < min(s.Without, plain.outcome.Services[i].With)-harmTolerance {
			return true
		}
	}
	return false
}

// evaluate returns p with its estimated outcome and its score. If p has matches to limit but no
// rate yet, the rate is set to the free capacity.
func (r *planner) evaluate(p plan) plan {
	if p.limit == 0 && len(p.limits) > 0 {
		r.setLimit(&p)
	}
	rules := r.rules(&p)
	var observed, assumed, discarded Effect
	c := newChain(rules, r.load, &observed)
	observed.measurePassage(c, r.load, r.observed)
	assumed.measurePassage(c, nil, r.assumed)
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
		shares = append(shares, r.line.fits(observed.Passing))
	}
	if r.baseline.thin {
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
	p.score *= r.line.fits(observed.Passing)

	if len(p.discards) > 0 {
		onlyDiscards := newChain(rules[:len(p.discards)], nil, &discarded)
		discarded.measurePassage(onlyDiscards, nil, r.observed)
		var lost []float64
		for _, s := range discarded.Services {
			lost = append(lost, 1-keptShare(s.Kept, s.Usual))
		}
		p.score -= discardPenalty * mean(lost, 0)
		_, bearable := loss(filter(r.assumed, func(a *point) bool { return a.service.handshake == 0 && matchesAny(p.discards, a) }))
		p.blind = !bearable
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
func (r *planner) split(p *plan) (other, offered Rate) {
	passing := func(q *point) bool { return !matchesAny(p.discards, q) && !matchesAny(p.limits, q) }
	now := sum(filter(r.load, passing))
	usual := sum(filter(r.observed, passing)).rate
	other = steadier(now.rate, now.variance, usual.Times(r.busy))
	// TCP backs off when new traffic arrives, so its current rate understates its demand. The
	// excess already includes any busy-hour increase.
	demand := usual.Times(min(r.busy, 1)).Plus(now.excess)
	return steadier(demand, now.variance, other).Plus(r.line.Elsewhere), sum(filter(r.load, p.limited)).rate
}

// setLimit sets p's rate limit to the capacity that the other traffic leaves free. It removes the
// limit if the offered traffic fits anyway, or if there is no capacity to compute it from.
func (r *planner) setLimit(p *plan) {
	other, offered := r.split(p)
	free := r.line.Free(other, offered)
	if free == 0 || offered.Bits <= free {
		p.limits = nil
		return
	}
	p.limit = free
}

// passedRate returns the rate that passes p's rate limit, in bits per second.
func (r *planner) passes(p *plan) float64 {
	limited := filter(r.load, p.limited)
	var e Effect
	e.measurePassage(newChain(r.rules(&plan{limits: p.limits, limit: p.limit}), limited, &e), limited, nil)
	return e.Passing.Bits
}

// routerRules converts p to the rules that routers would receive, as input for the estimator. The
// discards come first.
func (r *planner) rules(p *plan) (out []Rule) {
	for _, m := range p.discards {
		out = append(out, Rule{Match: m, Owner: 1})
	}
	policers := r.abilities.policers(p.limits)
	each := p.limit / float64(max(len(policers), 1))
	var shares []Share
	if len(p.limits) > 0 && len(r.Destinations)*len(p.limits) <= MaxProposalMatches {
		shares = r.shares(p)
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
func (r *planner) proposals(p, nothing *plan) []Proposal {
	var out []Proposal
	for _, part := range []plan{{discards: p.discards}, {limits: p.limits, limit: p.limit}} {
		matches := slices.Concat(part.discards, part.limits)
		if len(matches) == 0 {
			continue
		}
		var e Effect
		load := r.load
		if part.limit > 0 {
			load = filter(load, func(q *point) bool { return !matchesAny(p.discards, q) })
		}
		e.measurePassage(newChain(r.rules(&part), load, &e), nil, r.observed)
		one := Proposal{Matches: matches, Limit: part.limit, With: p.outcome.With, Without: nothing.outcome.With}
		if part.limit > 0 {
			one.Passes = r.passes(p)
			_, one.Offered = r.split(p)
			one.Shares = r.shares(p)
			one.Separable = !r.Learning && r.baseline.spares(matches...)
			one.Assumed = r.assumesCapacity
		}
		one.Legitimate = sum(r.baseline.matchedBy(matches...)).rate
		for _, s := range e.Services {
			one.ServiceShare = max(one.ServiceShare, 1-keptShare(s.Kept, s.Usual))
		}
		out = append(out, one)
	}
	return out
}
