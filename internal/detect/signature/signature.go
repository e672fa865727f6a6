// Package signature derives the FlowSpec rules that serve an attacked customer best, from samples taken before and during the attack,
// and estimates what any rules do to its services. It is pure: no clock, I/O or randomness.
//
// The baseline is divided into services (baseline.go), and the current traffic beyond it is the excess. A greedy cover takes one box
// of header values after another from the excess (search.go). A box that spares every service becomes a signature if there is a reason
// to discard it (cover.go): nobody wants such traffic (unwanted.go), or it harms the customer (harm.go, decision.go). If the line is still
// overloaded, rate limits and source rules are compared with doing nothing (relief.go), by the estimator (outcome.go, effect.go).
package signature

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/policy/attack"
)

const (
	// MaxSignatures is the most that a Result holds.
	MaxSignatures = 8
	// minSamples is the number of sampled excess packets that a verdict needs. Their rate is then known to about 30 %.
	minSamples = 40
	// minPooledSamples is how many samples show that a target gets its part of an attack whose signature is known.
	minPooledSamples = 6
)

// DefaultThreshold returns the excess below which traffic is not worth a rule: any host takes that much.
func DefaultThreshold() Rate { return Rate{Bits: 100e6, Packets: 20e3} }

// The confidences of a Result. Policies choose their caution by them.
const (
	ConfidenceUnwanted  = 0.95 // nobody wants the traffic
	ConfidenceOverload  = 0.85 // it overloads the customer, and the matches spare every known service
	ConfidenceRelief    = 0.7  // it overloads the customer, and every rule may cost legitimate traffic
	ConfidenceNoHistory = 0.6  // the same without a baseline
	ConfidenceDoubtful  = 0.3  // it is new, and harms nothing for certain
)

// Input is what is known about one target.
type Input struct {
	// Baseline must end before the attack began. With seconds but no samples, the target was quiet, and common services are assumed.
	Baseline, Current Window
	// Learning says that the baseline is too short to show the services. Only unwanted traffic is discarded then.
	Learning bool
	// Outbound is what the targets send at present, if that is sampled. BothDirections says that it usually is, so that missing
	// requests count as evidence.
	Outbound       Window
	BothDirections bool

	// Line is the customer's. Circuits are the further bottlenecks in front of it, each with its Usual load.
	Line     Bottleneck
	Circuits []Bottleneck
	// Account is the verdict on the customer's line.
	Account congestion.Assessment
	// SearchedCapacity is what the line may take, in bits per second, if its stated capacity is missing or does not explain the account.
	SearchedCapacity float64
	// Guessed says that no congestion has been observed which supports SearchedCapacity.
	Guessed bool
	Health  Health
	// PortHasRoom says that the port's counters disprove an overload of the stated capacity.
	PortHasRoom bool
	// Brief says that the load may be a burst, which harms nobody for long.
	Brief bool
	// Threshold is the excess from which unwanted traffic gets a rule; zero means DefaultThreshold.
	Threshold Rate
	// Services are what the customer declares, as matches without a destination.
	Services []flowspec.Match
	// Shared are the services that other collectors know on the targets; see Describe.
	Shared []flowspec.Match

	// Previous are the signatures in force. They stay, also while idle, unless they harm a service or better ones need their place.
	Previous []flowspec.Match
	// Proposed are the proposals in force. They stay unless others deliver clearly more.
	Proposed []Proposal
	// Evaded says that the attack has changed before so that its rules missed it.
	Evaded bool
	// Demoted are signatures that have done harm. Their traffic is at most limited.
	Demoted []flowspec.Match
	// NoLimits says that the cluster cannot announce proposals, so that a flood gets a clean discard or nothing.
	NoLimits bool
	// CostlyRefused says that no policy takes proposals that cut a service. A separable flood must not share their fate.
	CostlyRefused bool
	// Unacknowledged is that of the last result. It stays set while replies are missing, so that the page does not flap.
	Unacknowledged bool
	// Pooled are signatures that were derived, with a reason, from the samples of many customers. A few samples are enough for them.
	Pooled []flowspec.Match

	// Routers get the rules. Without are components that must not be used anyway.
	Routers []Router
	Without []flowspec.ComponentType
	// Protected reports whether a prefix overlaps space that no rule may name as its source. It may be nil.
	Protected func(netip.Prefix) bool
	// Destinations are the prefixes that get a rule each, and share a rate limit by their sizes. None stands for one.
	Destinations []netip.Prefix
}

// Classification classifies the current traffic.
type Classification string

// The verdicts. Only Separable comes with signatures.
const (
	Separable     Classification = "separable"
	Inseparable   Classification = "inseparable" // a flood without a clean signature; the proposals, if any, deliver more than no rule
	Doubtful      Classification = "doubtful"    // new traffic that may be legitimate; the proposal would stop it
	Surge         Classification = "surge"       // more traffic than usual, and probably legitimate
	NoExcess      Classification = "no_excess"
	TooFewSamples Classification = "too_few_samples"
	NoBaseline    Classification = "no_baseline"
)

// Signature is a match that is safe to discard.
type Signature struct {
	Match        flowspec.Match // without a destination; passes flowspec.CheckSafe
	Share        float64        // of the excess, 0 to 1, without what earlier signatures match
	Attack       Rate           // the same as a rate
	Legitimate   Rate           // baseline traffic that it matches
	ServiceShare float64        // of the worst-hit service, 0 to 1
	Unwanted     bool           // nobody wants what it matches
	Recurring    bool           // what it matches may be wanted, and has recurring flows
}

// Result is the outcome of a derivation.
type Result struct {
	Verdict          Classification
	Signatures       []Signature
	Proposals        []Proposal // at most a discard and a rate limit
	Confidence       float64
	Vector           attack.Vector // the dominant one
	Protocol         uint8         // the dominant one
	Excess, Baseline Rate
	Coverage         float64 // sum of the shares
	Displaces        bool    // the usual traffic has fallen beside an excess that is larger than it
	Unacknowledged   bool    // that excess is TCP or QUIC, and gets no reply
	ListOnly         bool    // it is doubtful for those reasons alone, so no policy may act on it
	Overloaded       bool    // without rules, the line is offered more than it takes
	Free             float64 // what the rate limit in force may pass now without filling the line, in bits per second
	Flooded          bool    // what the signatures leave is still a flood
	CutsService      bool    // the previous signatures cut a service
	Rest             *Result // what they leave, if the verdict is Separable and that is a flood or doubtful
	Sources          int     // distinct addresses in the samples, so a lower bound
	Explanation      string  // one line

	Harmful bool // without rules, the new traffic harms the customer
	Senders Senders
	// Hostile says that a flood without a clean signature is surely neither a crowd nor a transfer.
	Hostile bool
	// Contradiction and MeasuredCapacity, in bits per second, are set by the caller, which has the measurements.
	Contradiction    Contradiction
	MeasuredCapacity float64
}

// Contradiction names a setting that measurements contradict.
type Contradiction string

// The contradictions.
const (
	CapacityTooLow    Contradiction = "capacity_too_low"
	CapacityTooHigh   Contradiction = "capacity_too_high" // or missing
	WrongSamplingRate Contradiction = "sampling_rate"
)

// NeedsPerson reports whether no rule helps against a flood, or whether the rules leave the customer harmed. So does doubtful
// traffic that does harm and is surely no transfer. A rate limit that keeps the customer online needs nobody.
func (r *Result) NeedsPerson() bool {
	// leastDelivered is the share of the usual traffic below which TCP hardly works: it yields far more than is dropped.
	const leastDelivered = 0.75
	if r.Verdict != Inseparable {
		return r.Unacknowledged
	}
	if len(r.Proposals) == 0 {
		return true
	}
	// If the rules spare the usual traffic, only a guessed capacity says that it is lost. The harm check measures that.
	guessed := r.Proposals[0].Separable && r.Contradiction == CapacityTooHigh
	return r.Proposals[0].With < leastDelivered && !guessed
}

// Matches returns the matches of the signatures.
func (r *Result) Matches() []flowspec.Match {
	var out []flowspec.Match
	for _, s := range r.Signatures {
		out = append(out, s.Match)
	}
	return out
}

type derivation struct {
	Input
	abilities         abilities
	baseline          *baseline
	current, outbound []*point
	usual, excess     Rate
	slack             uint8 // by how much the lengths of the excess may be too large
	harmed            bool  // some of the excess has been found harmful
	searched          bool  // rate limits follow SearchedCapacity
	assumesCapacity   bool  // rate limits follow an assumed capacity
}

// Derive finds the rules for the excess traffic. It does not modify its input.
func Derive(in Input) Result {
	if !(in.Baseline.Seconds > 0) {
		return Result{Verdict: NoBaseline, Explanation: "There are no samples from before the attack, so the legitimate traffic is unknown."}
	}
	d := &derivation{Input: in, current: in.Current.points(), outbound: in.Outbound.points()}
	if len(d.current) == 0 {
		return tooFew(Result{Baseline: sum(in.Baseline.points()).rate}, 0)
	}
	excess := d.prepare()
	all := sum(d.current)
	r := Result{Excess: d.excess, Baseline: d.usual, Overloaded: d.overloaded(all)}
	r.CutsService = len(in.Previous) > 0 && !d.clean(in.Previous)
	for _, p := range in.Proposed {
		if p.Limit > 0 {
			d.assumesCapacity = p.Assumed
			d.searched = true
			planner := d.newPlanner(in.Previous)
			running := planner.running()
			// The flood's packets count, and the present ones only if they use up the limit: a pause must not raise it.
			other, offered := planner.split(&running)
			if offered.Bits < p.Limit {
				offered = cmp.Or(p.Offered, offered)
			}
			r.Free = planner.line.Free(other, offered)
		}
	}
	pooled := d.adopt(excess)
	sampled := sum(excess).sampled
	switch {
	case sampled >= minSamples:
		d.conclude(&r, d.choose(pooled))
	case len(pooled) > 0:
		d.conclude(&r, cover{signatures: d.keep(slices.Concat(d.Previous, pooled))})
	case all.sampled < minSamples || sampled > all.sampled/4:
		return tooFew(r, sampled)
	default:
		r.Verdict = NoExcess
		r.Explanation = "The traffic is within its usual range."
	}
	return r
}

// prepare models the baseline, and returns the excess.
func (d *derivation) prepare() []*point {
	if d.Threshold == (Rate{}) {
		d.Threshold = DefaultThreshold()
	}
	family := flowspec.IPv4
	if d.current[0].Dst.Is6() {
		family = flowspec.IPv6
	}
	d.abilities = newAbilities(&d.Input, family)
	usual := d.Baseline.points()
	distrustZeroFlags(slices.Concat(usual, d.current))
	d.slack = commonSlack(d.current)
	if d.slack == 0 { // the exporter's overhead is known by now, and was nothing or has been corrected
		for _, p := range slices.Concat(usual, d.current) {
			p.LengthSlack = 0
		}
	}
	d.baseline = newBaseline(usual, &d.Baseline, d.Services, d.current)
	d.baseline.assumeShared(d.Shared, d.current[0].Dst)
	flows := make(map[flowKey]bool, len(d.current))
	for i, p := range d.current {
		p.repeat = flows[p.flow()]
		flows[p.flow()] = true
		p.service = d.baseline.serviceOf(&p.Sample)
		p.allowForExport(i)
	}
	excess := weigh(d.current, d.baseline.points)
	markUnwanted(excess, slices.Concat(d.Services, d.Demoted), d.requests)
	if d.Learning {
		sparePolling(excess, d.Threshold)
	}
	d.usual = sum(d.baseline.points).rate
	d.Line.Usual = cmp.Or(d.Line.Usual, d.usual.Plus(d.Line.Neighbours))
	d.excess = sum(excess).excess
	return excess
}

// distrustZeroFlags takes TCP flags for unknown if no segment has any: some exporters send the field and never fill it.
func distrustZeroFlags(points []*point) {
	if slices.ContainsFunc(points, func(p *point) bool { return p.TCPFlags != 0 }) {
		return
	}
	for _, p := range points {
		if p.Protocol == protoTCP {
			p.Unknown |= missingfields.TCPFlags
		}
	}
}

// commonSlack returns the largest length slack of the points, unless hardly any has one.
func commonSlack(points []*point) (slack uint8) {
	uncertain := filter(points, func(p *point) bool { return p.LengthSlack > 0 })
	if sum(uncertain).rate.Packets <= fewUnknown*sum(points).rate.Packets {
		return 0
	}
	for _, p := range uncertain {
		slack = max(slack, p.LengthSlack)
	}
	return slack
}

func tooFew(r Result, n float64) Result {
	r.Verdict = TooFewSamples
	r.Explanation = fmt.Sprintf("Too few samples of excess traffic: %.0f, and %d are needed.", n, minSamples)
	return r
}

// allowForExport makes every other ambiguous flow record stand for its second reading.
func (p *point) allowForExport(i int) {
	switch untyped := p.icmp() && p.ICMPType == 0 && p.ICMPCode == 0; {
	case untyped && p.Dst.Is6():
		p.ICMPType = 128 + uint8(i%2) // many exporters omit the type: assume echo request and reply
	case untyped && p.NoFragmentInfo:
		p.ICMPType = 8 * uint8(i%2)
	case p.Count > 1 && p.TCPFlags&tcpFlags == flowspec.ACK|flowspec.PSH && i%2 == 0:
		p.TCPFlags &^= flowspec.PSH
	}
}

// Spares reports whether discarding the matches leaves every service of a baseline working.
func Spares(w Window, declared, matches []flowspec.Match) bool {
	points := w.points()
	if len(points) == 0 {
		return true
	}
	b := newBaseline(points, &w, declared, points[:1])
	return b.spares(matches...) && b.sparesConnections(matches)
}

// conclude fills in the verdict and the figures.
func (d *derivation) conclude(r *Result, c cover) {
	excess := weigh(d.current, d.baseline.points)
	rest := excess
	for _, m := range c.signatures {
		matched := filter(rest, func(p *point) bool { return p.MayMatch(&m) })
		t := d.traitsOf(matched)
		rest = filter(rest, func(p *point) bool { return !p.MayMatch(&m) })
		hit := d.baseline.matchedBy(m)
		worst, _ := loss(hit)
		s := Signature{Match: m, Share: min(t.gain, 1-r.Coverage), Attack: t.excess, Legitimate: sum(hit).rate, ServiceShare: worst}
		s.Unwanted = share(matched, func(p *point) bool { return p.unwanted }) > mostly
		s.Recurring = t.recurring && !s.Unwanted && !matched[0].laterFragment()
		r.Signatures = append(r.Signatures, s)
		r.Coverage += s.Share
	}
	stopped := filter(excess, func(p *point) bool { return matchesAny(c.signatures, p) })
	if sum(stopped).sampled < minPooledSamples {
		// Idle signatures are the caller's to keep or to end.
		*r = d.judgeRest(*r, c)
		return
	}
	r.Verdict = Separable
	r.Confidence = ConfidenceOverload
	if share(stopped, func(p *point) bool { return p.unwanted }) > nearlyAll-fewUnknown {
		r.Confidence = ConfidenceUnwanted
	}
	r.Harmful = r.Overloaded || r.Confidence == ConfidenceOverload
	d.explain(r, stopped)
	left := d.judgeRest(Result{Excess: sum(rest).excess, Baseline: d.usual, Overloaded: r.Overloaded}, c)
	if left.Verdict != Surge {
		r.Rest = &left
		r.Flooded = left.Flooded
	}
}

// judgeRest decides on the excess that the signatures leave: a flood, doubtful traffic or a surge.
func (d *derivation) judgeRest(r Result, c cover) Result {
	r.Verdict = Surge
	r.Signatures = nil
	r.Coverage = 0
	unmatched := func(p *point) bool { return !matchesAny(c.signatures, p) }
	load := filter(d.current, unmatched)
	excess := weigh(load, filter(d.baseline.points, unmatched))
	if sum(excess).sampled < minSamples/2 {
		r.Explanation = "The traffic is within its usual range."
		return r
	}
	t := d.traitsOf(excess)
	// What no box separates from the baseline may be a flood too.
	imitation := d.traitsOf(filter(excess, c.unlimited))
	imitates := imitation.sampled >= minSamples/2 && d.harmBy(&imitation, sum(filter(load, c.unlimited))) != harmless
	// A flood of about the line's capacity can look exactly like a transfer, so both are shown to
	// operators.
	r.Displaces = d.Account.Observed() && t.excess.Wire() > d.Line.Usual.Wire()
	unfamiliarConnections := t.connections && !t.familiar
	checkReplies := r.Displaces || d.Unacknowledged
	r.Unacknowledged = checkReplies && unfamiliarConnections && d.unacknowledged(excess)
	unstated := (&Bottleneck{Usual: d.Line.Usual}).Assumed()
	large := max(d.Line.Utilization(t.excess, d.Line.Usual), unstated.Utilization(t.excess)) >= congestion.NearlyFull
	displacesSeverely := r.Displaces && d.Account.Severe && large
	planner := d.newPlanner(c.signatures)
	switch {
	case imitates || len(c.limitable) > 0:
		r.Verdict = Inseparable
		r.Flooded = true
		r.Harmful = true
		r.Confidence = ConfidenceRelief
		if d.Learning {
			r.Confidence = ConfidenceNoHistory
		}
		floods := c.limitable
		planner.onlySeparable = d.CostlyRefused && len(c.limitable) > 0
		if imitates && !planner.onlySeparable {
			floods = d.floods(c, excess, sum(load).rate)
		}
		planner.mayDiscard = d.harmed && t.senders == Flowless
		r.Proposals = planner.relieve(floods)
		t.novel = !imitates
		r.Hostile = !d.mayBeLegitimate(&t)
		if len(r.Proposals) == 1 && r.Proposals[0].Separable {
			r.Confidence = ConfidenceOverload
		}
	case len(c.doubtful) > 0:
		r.Verdict = Doubtful
		r.Confidence = ConfidenceDoubtful
		excess = filter(excess, func(p *point) bool { return matchesAny(c.doubtful, p) })
		prepared := planner.evaluate(plan{discards: c.doubtful})
		nothing := planner.evaluate(plan{})
		r.Proposals = planner.proposals(&prepared, &nothing)
	case d.overloaded(sum(load)) && planner.line.burdenedBy(&t, sum(load).rate):
		r.Verdict = Doubtful
		r.Confidence = ConfidenceDoubtful
		r.Proposals = planner.relieve(d.floods(c, excess, sum(load).rate))
	case displacesSeverely || r.Unacknowledged:
		r.Verdict = Doubtful
		r.Confidence = ConfidenceDoubtful
		r.ListOnly = true
		if r.Unacknowledged {
			r.Proposals = planner.relieve(d.floods(c, excess, sum(load).rate))
		}
	}
	d.explain(&r, excess)
	return r
}
