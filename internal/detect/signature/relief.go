package signature

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// MaxProposalMatches is the most matches that a Proposal holds.
const MaxProposalMatches = 128

const (
	// floodShare is the part of the load from which a class of traffic is limited. What is smaller is left alone.
	floodShare = 0.1
	// maxLimitedClasses and maxNarrowings bound the search.
	maxLimitedClasses = 3
	maxNarrowings     = 4

	// clearGain is how much more must arrive under rules that cost legitimate traffic, or half as much again where little arrives.
	clearGain = 0.15
	// changeGain is by how much a plan must beat no rule, a simpler plan, or the one in force.
	changeGain = 0.03
	// discardPenalty is the price of each share of a service that is discarded instead of limited. A rate limit costs nothing once
	// the flood has gone, and a discard does until it is withdrawn.
	discardPenalty = 0.25
	// harmTolerance is how much less than under a plain rate limit, or under no rule, any service may get.
	harmTolerance = 0.03
	// LimitTolerance is by which share a rate limit may be off before it is replaced.
	LimitTolerance = 0.1
)

// Proposal is rules with one action that may cost legitimate traffic, or that lack a reason.
type Proposal struct {
	Matches []flowspec.Match // without a destination
	// Limit is what all matches together pass, in bits per second, in equal parts. 0 discards.
	Limit float64
	// Passes is how much of it is used. That is less if the traffic is uneven among the matches or the destinations.
	Passes float64
	// With and Without are the shares of the legitimate traffic that arrive with all proposals and without them.
	With, Without float64
	Legitimate    Rate    // baseline traffic that the matches hit
	ServiceShare  float64 // what the rules drop of the worst-hit service, 0 to 1
	Offered       Rate    // to the rate limit
	Assumed       bool    // the rate limit follows an assumed capacity
	Separable     bool    // the matches of the rate limit take hardly any usual traffic
	Shares        []Share // of the rate limit; none if the destinations share it by their sizes
}

// plan is a candidate for the relief of an overloaded line. Where a discard and the limit overlap, the discard acts.
type plan struct {
	discards, limits []flowspec.Match
	limit            float64

	outcome Outcome
	score   float64 // mean of the delivered share of all traffic and of the mean service, after the penalty
	blind   bool    // it discards a service that is assumed: nobody knows what that costs
}

func (p *plan) limited(q *point) bool { return !matchesAny(p.discards, q) && matchesAny(p.limits, q) }

// option is what a plan does about one class of traffic.
type option struct{ discards, limits []flowspec.Match }

// planner compares plans by what they deliver.
type planner struct {
	*derivation
	line      Bottleneck
	load      []*point // the current traffic that the signatures leave
	observed  []*point // the baseline that they leave, thinned
	assumed   []*point
	signature []flowspec.Match

	busy          float64 // the line's load before the attack, in multiples of its baseline, which is a day's mean
	unrelieved    float64 // the share of its demand that the line delivers if no victim gets a rule
	mayDiscard    bool
	onlySeparable bool
}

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

// leaveRoomForRivals adds to the line's other load what the excess toward other victims gets of the free capacity.
func (r *planner) leaveRoomForRivals(excess Rate) {
	line := &r.line
	free := max(targetUtilization*line.Capacity.Bits-line.Elsewhere.Wire()-r.busy*r.usual.Wire(), 0)
	// Excess that would fit by itself gets no limit, so it needs all of its rate. But a limit that cuts a service keeps half.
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

// steadier returns a usual rate, or the current one if it is surely higher. The few samples of a short window would move a rate
// limit up and down, and late flow records would understate what the other services need.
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

// relieve returns the rules that deliver most, or nothing if no rule is clearly better than none. Floods are the boxes of the excess
// that may be limited.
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
	// A smaller class may only be the busy hour of a service, and is left alone unless limiting it helps.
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

// dominant returns the search without the ranges of lengths that hold few of its bits. Without a baseline all traffic is excess, and
// the services are in what does not dominate it.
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

// running returns the proposals in force as a plan.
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

// options returns what can be done about one flood. The first is a rate limit on all of it.
func (r *planner) options(s search) []option {
	matches := func(b box) []flowspec.Match {
		b = r.prune(b, r.signature)
		return b.matches()
	}
	flood := r.pruneLimit(s.box, r.signature)
	whole := flood.matches()
	out := []option{{limits: whole}}

	// Each narrower box has less legitimate traffic for its share of the flood.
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

// sourceOptions returns the options that tell a flood from a service by its sources.
func (r *planner) sourceOptions(s search) []option {
	// Each source gets an equal part of a limit, so a crowd could not use all of it.
	if r.mayBeCrowd() || !s.usable(flowspec.SourcePrefix) {
		return nil
	}
	if slices.ContainsFunc(r.Demoted, namesSource) { // clients have turned out to be among the flood's sources
		return nil
	}
	// The clients of a service are the same whatever they send: its few SYNs show less of them than its other packets.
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

func (r *planner) combine(options []option) (p plan) {
	for _, o := range options {
		p.discards = append(p.discards, o.discards...)
		p.limits = append(p.limits, o.limits...)
	}
	// A vector that pauses, or that its limit hides, keeps its place. Otherwise two vectors could take turns.
	for _, old := range r.running().limits {
		replaced := slices.ContainsFunc(slices.Concat(r.signature, p.discards, p.limits), func(m flowspec.Match) bool { return !m.Disjoint(old) })
		fitsItsPart := sum(r.baseline.matchedBy(old)).rate.Bits*r.busy*float64(len(p.limits)+1) < r.running().limit
		if !replaced && len(p.limits) < MaxSignatures && fitsItsPart {
			p.limits = append(p.limits, old)
		}
	}
	return p
}

// permits reports whether a plan may have these discards.
func (r *planner) permits(discards []flowspec.Match) bool {
	if len(discards) == 0 {
		return true
	}
	return r.mayDiscard && !slices.ContainsFunc(discards, r.demoted) && r.baseline.sparesConnections(discards)
}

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

// tooCostly reports whether a plan cuts a service although the cluster refuses that, or although only an assumed capacity is exceeded.
// The rules may then be the only harm that there is. Where the harm cannot be measured, they may take a small part of a service.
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

// worsens reports whether a plan gives some service less than both no rule and the plain rate limit would.
func worsens(p, plain *plan) bool {
	for i, s := range p.outcome.Services {
		if s.With < min(s.Without, plain.outcome.Services[i].With)-harmTolerance {
			return true
		}
	}
	return false
}

// evaluate sets a plan's rate limit to the free capacity, unless it has one, and asks the estimator what arrives.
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

	// The neighbours count as one service. So do all assumed ones together, and only where nothing else is known.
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
	p.score *= r.line.fits(observed.Passing) // on a full line, connections lose far more than their share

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

// split returns what the line must carry beside a plan's limited traffic, and what that offers.
func (r *planner) split(p *plan) (other, offered Rate) {
	passing := func(q *point) bool { return !matchesAny(p.discards, q) && !matchesAny(p.limits, q) }
	now := sum(filter(r.load, passing))
	usual := sum(filter(r.observed, passing)).rate
	other = steadier(now.rate, now.variance, usual.Times(r.busy))
	// TCP yields to new traffic, so the present rate hides what it needs. The excess already includes a busy hour.
	demand := usual.Times(min(r.busy, 1)).Plus(now.excess)
	return steadier(demand, now.variance, other).Plus(r.line.Elsewhere), sum(filter(r.load, p.limited)).rate
}

// setLimit gives the limited traffic what the rest leaves free, and drops a limit that the discards make needless.
func (r *planner) setLimit(p *plan) {
	other, offered := r.split(p)
	free := r.line.Free(other, offered)
	if free == 0 || offered.Bits <= free {
		p.limits = nil
		return
	}
	p.limit = free
}

// passes returns what a plan's rate limit lets pass, in bits per second.
func (r *planner) passes(p *plan) float64 {
	limited := filter(r.load, p.limited)
	var e Effect
	e.measurePassage(newChain(r.rules(&plan{limits: p.limits, limit: p.limit}), limited, &e), limited, nil)
	return e.Passing.Bits
}

// rules returns a plan as routers get it, for the estimator.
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

// proposals returns the discards and the limit of a plan, with their figures.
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
