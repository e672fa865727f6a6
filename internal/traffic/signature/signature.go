// Package signature derives FlowSpec rules against an attack from traffic samples taken before and
// during it, and estimates how any set of rules affects the customer's services. The detector
// (internal/detect) and internal/traffic/impact are its main callers. The package is pure: it uses no
// clock, I/O or randomness.
//
// Derive turns an Input into a Result, in these steps:
//  1. The baseline is divided into services (baseline.go). Current traffic beyond the baseline is
//     the excess.
//  2. A greedy search extracts one candidate match after another from the excess (search.go).
//  3. A candidate that spares every service becomes a Signature if there is a reason to discard its
//     traffic (partition.go). Either the traffic is unwanted, meaning that it is never legitimate
//     in volume (unwanted.go), or it harms the customer (harm.go, decision.go).
//  4. If the line is still overloaded, rate limits and source rules are compared with having no
//     rule (relief.go). The best option is returned as Proposals.
//
// Measure is the estimator: it computes the Effect of a list of Rules (effect.go, outcome.go).
package signature

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/policy/attack"
)

// MinSamples is the number of sampled excess packets that Derive needs for a classification.
const MinSamples = minSamples

// DefaultThreshold returns the excess rate below which traffic is not worth a rule, because any
// host is assumed to handle that much.
func DefaultThreshold() Rate {
	return Rate{Bits: defaultThresholdBits, Packets: defaultThresholdPackets}
}

// Input holds the samples, measurements and constraints from which Derive computes the rules for
// one target.
type Input struct {
	// Baseline and Current are the traffic before and during the attack. Baseline must end before
	// the attack began. If it has a duration but no samples, the target was quiet, and common
	// services are assumed.
	Baseline, Current Window
	// Learning is true if the baseline is still too short to show the services. Traffic that may be
	// legitimate is then rate-limited rather than discarded by a signature.
	Learning bool
	// Outbound is the traffic that the targets currently send, if it is sampled. BothDirections is
	// true if outbound traffic is normally sampled, so that an absence of requests counts as
	// evidence.
	Outbound       Window
	BothDirections bool

	// Line is the customer's line. Circuits are the bottlenecks upstream of it, and each must have
	// its Usual load set.
	Line     Bottleneck
	Circuits []Bottleneck
	Firewall Firewall
	// Assessment is the assessed state of the customer's line.
	Assessment congestion.Assessment
	// SearchedCapacity is the line's estimated capacity, in bits per second. It is used if the
	// stated capacity is missing or does not explain the assessment.
	SearchedCapacity float64
	// Guessed is true if SearchedCapacity is only a guess, because no congestion has been observed
	// at that rate.
	Guessed bool
	// FirstGuess is true if, in addition, the capacity search has not changed that guess.
	FirstGuess bool
	Health     Health
	// PortHasRoom is true if the port's counters disprove an overload of the stated capacity.
	PortHasRoom bool
	// Brief is true if the load may be a short burst, which does no lasting harm.
	Brief bool
	// Threshold is the excess rate from which unwanted traffic gets a rule even if it is a small
	// share of the excess. The zero value selects DefaultThreshold.
	Threshold Rate
	// Services are the services that the customer declares, as matches without a destination.
	Services []flowspec.Match
	// Shared lists the services that other collectors have seen on the targets; see
	// DescribeServices.
	Shared []flowspec.Match

	// Previous holds the matches of the active signatures. They are kept even if they match no
	// current traffic, unless they harm a service or better signatures replace them.
	Previous []flowspec.Match
	// Proposed holds the active proposals. They are kept unless other rules deliver clearly more
	// legitimate traffic.
	Proposed []Proposal
	// Evaded is true if the attack has changed before in a way that made its rules miss it.
	Evaded bool
	// Demoted holds the signatures that have harmed a service. Their traffic may be rate-limited,
	// but not discarded.
	Demoted []flowspec.Match
	// CostlyRefused is true if no policy accepts proposals that hit a service. A flood that can be
	// separated from the baseline then gets a proposal of its own, so that its limit is not refused
	// together with that of another flood.
	CostlyRefused bool
	// Unacknowledged is the previous value of Result.Unacknowledged. It keeps that flag set while
	// the targets send no replies, so that the operator's alert does not flap.
	Unacknowledged bool
	// Pooled holds signatures that were derived from the combined samples of many customers, and
	// whose traffic is known to deserve a discard. A few matching samples are enough to adopt them.
	Pooled []flowspec.Match
	// Customers is the number of customers whose samples the windows combine. Each may have a crowd of
	// its own. A value of 0 counts as 1.
	Customers int

	// Routers lists the routers that receive the rules. The field Without lists component types
	// that must not be used, even if the routers support them.
	Routers []Router
	Without []flowspec.ComponentType
	// Protected reports whether a prefix overlaps address space that no rule may match as its
	// source. It may be nil.
	Protected func(netip.Prefix) bool
	// Destinations are the prefixes that each get a copy of every rule, and that share a rate
	// limit. An empty list counts as one destination.
	Destinations []netip.Prefix
}

// Classification is the category that Derive assigns to the current traffic.
type Classification string

// The classifications. Only a Separable result has signatures.
const (
	Separable Classification = "separable"
	// Inseparable is a flood for which no signature is safe to discard. The proposals, if any,
	// deliver more legitimate traffic than having no rule.
	Inseparable Classification = "inseparable"
	// Doubtful is new traffic that may be legitimate. The proposals, if any, would stop or limit
	// it.
	Doubtful Classification = "doubtful"
	// Surge is more traffic than normal that is probably legitimate.
	Surge         Classification = "surge"
	NoExcess      Classification = "no_excess"
	TooFewSamples Classification = "too_few_samples"
	NoBaseline    Classification = "no_baseline"
)

// Signature is a match whose traffic is safe to discard, with estimates of the traffic that it
// matches.
type Signature struct {
	// Match has no destination, and passes flowspec.CheckSafe.
	Match flowspec.Match
	// Share is the share of the excess, from 0 to 1, that this signature matches and earlier
	// signatures do not.
	Share float64
	// Attack is the rate of the excess that this signature matches and earlier signatures do not.
	Attack Rate
	// Legitimate is the baseline traffic that the signature matches.
	Legitimate Rate
	// ServiceShare is the matched share of the worst-affected service, from 0 to 1.
	ServiceShare float64
	// Unwanted is true if the matched traffic is of a kind that is never legitimate in volume.
	Unwanted bool
	// Recurring is true if the matched traffic has recurring flows and may be legitimate.
	Recurring bool
}

// Result holds the classification of the current traffic and the rules that Derive has found for
// it.
type Result struct {
	Verdict          Classification
	Signatures       []Signature
	Proposals        []Proposal // at most one discard and one rate limit
	Confidence       float64
	Vector           attack.Vector // the dominant attack vector
	Protocol         uint8         // the dominant IP protocol
	Excess, Baseline Rate
	Coverage         float64 // sum of the signatures' shares
	// Displaces is true if the excess crowds out other traffic: congestion was observed, and the
	// excess is larger than the line's normal load.
	Displaces bool
	// Unacknowledged is true if the excess that crowds out other traffic is TCP or QUIC, but the
	// targets send no replies to it.
	Unacknowledged bool
	// FirewallFails is true if the customer's new connections fail beside a Doubtful surge of new
	// flows.
	FirewallFails bool
	// Amplified is true if traffic without a signature looks like an amplification attack, so that
	// it must not be learned even if it does no harm.
	Amplified bool
	// ListOnly is true if Doubtful traffic is only shown to operators, and no policy may act on it.
	ListOnly bool
	// Overloaded is true if the load without rules exceeds a stated capacity, or if a transit
	// circuit is full.
	Overloaded bool
	// Free is the rate, in bits per second, that the active rate limit could now pass without
	// overloading the line.
	Free float64
	// Flooded is true if the traffic that the signatures do not match is still a flood.
	Flooded bool
	// CutsService is true if the previous signatures drop too much of a service.
	CutsService bool
	// Rest is the result for the traffic that the signatures do not match. It is set if Verdict is
	// Separable and that traffic is a flood or doubtful.
	Rest *Result
	// Sources is the number of distinct source addresses in the samples, and so a lower bound of
	// the true number.
	Sources     int
	Explanation string // one line of text for operators

	// Harmful is true if the new traffic harms the customer when there are no rules.
	Harmful bool
	Senders Senders
	// Hostile is true if an Inseparable flood is clearly neither a flash crowd nor a transfer.
	Hostile bool
	// Starves is true if an Inseparable flood is limited because it has starved the baseline
	// traffic, although its rate could be that of a transfer.
	Starves bool
	// ResemblesUploads is true if such a flood may be the uploads of a flash crowd, even one from
	// too few networks to count as ManyNetworks.
	ResemblesUploads bool
	// Contradiction names a configured value that measurements contradict, and MeasuredCapacity is
	// the line's measured capacity in bits per second. Derive does not set these fields. The caller
	// sets them from its own measurements.
	Contradiction    Contradiction
	MeasuredCapacity float64
}

// Contradiction identifies a configured value that measurements contradict.
type Contradiction string

// The contradictions.
const (
	CapacityTooLow    Contradiction = "capacity_too_low"
	CapacityTooHigh   Contradiction = "capacity_too_high" // also used if no capacity is stated
	WrongSamplingRate Contradiction = "sampling_rate"
)

// NeedsOperator reports whether the result requires an operator's attention. That is the case if no
// rule helps against a flood, if the rules deliver too little of the legitimate traffic, or if
// r.Unacknowledged or r.FirewallFails is set. A rate limit that keeps the customer online needs no
// attention.
func (r *Result) NeedsOperator() bool {
	if r.Verdict != Inseparable {
		return r.Unacknowledged || r.FirewallFails
	}
	if len(r.Proposals) == 0 {
		return true
	}
	// If the rules spare the baseline traffic, its predicted loss rests only on a guessed capacity.
	// The harm check measures the real loss.
	guessed := r.Proposals[0].Separable && r.Contradiction == CapacityTooHigh
	return r.Proposals[0].With < minDeliveredShare && !guessed
}

// Matches returns the matches of the signatures.
func (r *Result) Matches() []flowspec.Match {
	var out []flowspec.Match
	for _, s := range r.Signatures {
		out = append(out, s.Match)
	}
	return out
}

// derivation holds the state of one call to Derive.
type derivation struct {
	Input
	capabilities      routerCapabilities
	baseline          *baseline
	current, outbound []*annotatedSample
	usual, excess     Rate
	// lengthSlack is the number of octets by which the lengths in the current samples may be too
	// large.
	lengthSlack uint8
	// findings holds the evidence of harm on which rate limits and explanations are based. Derive
	// sets it from the active rate limit and from the partition of the excess, and
	// classifyRemainder adds to it.
	findings harmFindings
}

// Derive classifies the current traffic and finds rules for the part that exceeds the baseline. It
// does not modify its input.
func Derive(in Input) Result {
	if !(in.Baseline.Seconds > 0) {
		return Result{Verdict: NoBaseline, Explanation: "There are no samples from before the attack, so the legitimate traffic is unknown."}
	}
	d := &derivation{Input: in, current: in.Current.annotatedSamples(), outbound: in.Outbound.annotatedSamples()}
	if len(d.current) == 0 {
		return tooFewSamplesResult(Result{Baseline: sumSamples(in.Baseline.annotatedSamples()).rate}, 0)
	}
	excess := d.prepareSamples()
	all := sumSamples(d.current)
	r := Result{Excess: d.excess, Baseline: d.usual, Overloaded: d.exceedsStatedCapacity(all)}
	r.CutsService = len(in.Previous) > 0 && !d.isSafeToDiscard(in.Previous)
	for _, p := range in.Proposed {
		if p.Limit > 0 && !p.ForFirewall {
			d.findings.assumesCapacity = p.Assumed
			d.findings.usesSearchedCapacity = true
			planner := d.newPlanner(in.Previous)
			running := planner.activeOption()
			// Use the current traffic only if it fills the limit, and otherwise the flood for which
			// the limit was set. A pause in the flood must not raise the limit.
			other, offered := planner.splitLoad(&running)
			if offered.Bits < p.Limit {
				offered = cmp.Or(p.Offered, offered)
			}
			r.Free = planner.capGuessedLimit(&running, planner.line.FreeCapacity(other, offered))
		}
	}
	pooled := d.adoptPooledSignatures(excess)
	sampled := sumSamples(excess).sampled
	switch {
	case sampled >= minSamples:
		partition := d.chooseSignatures(pooled)
		partition.signatures = d.widenSignatures(partition.signatures)
		d.findings = partition.findings
		d.fillResult(&r, partition)
	case len(pooled) > 0:
		d.fillResult(&r, excessPartition{signatures: d.filterAddableMatches(slices.Concat(d.Previous, pooled))})
	case all.sampled < minSamples || sampled > maxUnclassifiedShare*all.sampled:
		return tooFewSamplesResult(r, sampled)
	default:
		r.Verdict = NoExcess
		r.Explanation = "The traffic is within its usual range."
	}
	return r
}

// prepareSamples builds the baseline model, annotates the current samples, and returns those that
// have excess.
func (d *derivation) prepareSamples() []*annotatedSample {
	if d.Threshold == (Rate{}) {
		d.Threshold = DefaultThreshold()
	}
	family := flowspec.IPv4
	if d.current[0].Dst.Is6() {
		family = flowspec.IPv6
	}
	d.capabilities = newRouterCapabilities(&d.Input, family)
	usual := d.Baseline.annotatedSamples()
	markZeroFlagsUnknown(slices.Concat(usual, d.current))
	d.lengthSlack = commonLengthSlack(d.current)
	if d.lengthSlack == 0 {
		// The exporter's length overhead is known by now, and is either zero or has been corrected.
		for _, p := range slices.Concat(usual, d.current) {
			p.LengthSlack = 0
		}
	}
	d.baseline = newBaseline(usual, &d.Baseline, d.Services, d.current)
	d.baseline.assumeSharedServices(d.Shared, d.current[0].Dst)
	flows := make(map[flowKey]bool, len(d.current))
	for i, p := range d.current {
		p.repeatsFlow = flows[p.fiveTuple()]
		flows[p.fiveTuple()] = true
		p.service = d.baseline.serviceOf(&p.Sample)
		p.mayBePushed = p.TCPFlags&flowspec.PSH != 0 || p.Unknown.Has(missingfields.TCPFlags)
		p.varyAmbiguousFields(i)
	}
	excess := computeExcess(d.current, d.baseline.samples)
	markUnwanted(excess, slices.Concat(d.Services, d.Demoted), d.requestEvidenceForDiscard)
	if d.Learning {
		unmarkPollingResponses(excess, d.Threshold)
	}
	d.usual = sumSamples(d.baseline.samples).rate
	d.Line.Usual = cmp.Or(d.Line.Usual, d.usual.Plus(d.Line.Neighbours))
	d.excess = sumSamples(excess).excess
	return excess
}

// markZeroFlagsUnknown marks the TCP flags of all TCP samples as unknown if no sample has any flag
// set. Some exporters send the field but never fill it.
func markZeroFlagsUnknown(samples []*annotatedSample) {
	if slices.ContainsFunc(samples, func(p *annotatedSample) bool { return p.TCPFlags != 0 }) {
		return
	}
	for _, p := range samples {
		if p.Protocol == protoTCP {
			p.Unknown |= missingfields.TCPFlags
		}
	}
}

// commonLengthSlack returns the largest LengthSlack of the samples, or 0 if only a negligible share
// of the packets has any.
func commonLengthSlack(samples []*annotatedSample) (slack uint8) {
	uncertain := filterSamples(samples, func(p *annotatedSample) bool { return p.LengthSlack > 0 })
	if sumSamples(uncertain).rate.Packets <= negligibleSlackShare*sumSamples(samples).rate.Packets {
		return 0
	}
	for _, p := range uncertain {
		slack = max(slack, p.LengthSlack)
	}
	return slack
}

func tooFewSamplesResult(r Result, n float64) Result {
	r.Verdict = TooFewSamples
	r.Explanation = fmt.Sprintf("Too few samples of excess traffic: %.0f of the %d required.", n, minSamples)
	return r
}

// varyAmbiguousFields handles flow records that can be interpreted in two ways: ICMP records
// without a type, and multi-packet records with ACK and PSH. It chooses one interpretation if the
// record's index i is even and the other if it is odd, so that both occur.
func (p *annotatedSample) varyAmbiguousFields(i int) {
	switch untyped := p.hasICMPHeader() && p.ICMPType == 0 && p.ICMPCode == 0; {
	case untyped && p.Dst.Is6():
		// Many exporters omit the ICMP type, so assume echo requests and echo replies.
		p.ICMPType = 128 + uint8(i%2)
	case untyped && p.NoFragmentInfo:
		p.ICMPType = 8 * uint8(i%2)
	case p.Count > 1 && p.TCPFlags&signatureTCPFlags == flowspec.ACK|flowspec.PSH && i%2 == 0:
		p.TCPFlags &^= flowspec.PSH
	}
}

// SparesServices reports whether every service in the baseline window w keeps working if the traffic that
// the matches select is discarded. The argument declared lists the services that the customer
// declares.
func SparesServices(w Window, declared, matches []flowspec.Match) bool {
	samples := w.annotatedSamples()
	if len(samples) == 0 {
		return true
	}
	b := newBaseline(samples, &w, declared, samples[:1])
	return b.sparesServices(matches...) && b.sparesConnections(matches)
}

// fillResult sets r's signatures, classification, confidence and explanation from the partition c.
func (d *derivation) fillResult(r *Result, c excessPartition) {
	excess := computeExcess(d.current, d.baseline.samples)
	rest := excess
	for _, m := range c.signatures {
		matched := filterSamples(rest, func(p *annotatedSample) bool { return p.MayMatch(&m) })
		t := d.traitsOf(matched)
		rest = filterSamples(rest, func(p *annotatedSample) bool { return !p.MayMatch(&m) })
		hit := d.baseline.samplesMatching(m)
		worst, _ := worstServiceLoss(hit)
		s := Signature{Match: m, Share: min(t.gain, 1-r.Coverage), Attack: t.excess, Legitimate: sumSamples(hit).rate, ServiceShare: worst}
		s.Unwanted = excessShare(matched, func(p *annotatedSample) bool { return p.unwanted }) > dominantShare
		s.Recurring = t.recurring && !s.Unwanted && !matched[0].isLaterFragment()
		r.Signatures = append(r.Signatures, s)
		r.Coverage += s.Share
	}
	stopped := filterSamples(excess, func(p *annotatedSample) bool { return matchesAny(c.signatures, p) })
	if sumSamples(stopped).sampled < minStoppedSamples {
		// The signatures match almost no current traffic. The caller decides whether to keep or end
		// them.
		*r = d.classifyRemainder(*r, c)
		return
	}
	r.Verdict = Separable
	r.Confidence = ConfidenceOverload
	if excessShare(stopped, func(p *annotatedSample) bool { return p.unwanted }) > unwantedConfidenceShare {
		r.Confidence = ConfidenceUnwanted
	}
	r.Harmful = r.Overloaded || r.Confidence == ConfidenceOverload
	d.setExplanation(r, stopped)
	left := d.classifyRemainder(Result{Excess: sumSamples(rest).excess, Baseline: d.usual, Overloaded: r.Overloaded}, c)
	if left.Verdict != Surge {
		r.Rest = &left
		r.Flooded = left.Flooded
	}
}

// classifyRemainder classifies the excess that the signatures do not match as Inseparable, Doubtful
// or Surge. It returns r with that classification and any proposals. It adds the harm that it finds
// to d.findings.
//
// Names such as hard/10 refer to examples in integration/defence/scenarios.
func (d *derivation) classifyRemainder(r Result, c excessPartition) Result {
	r.Verdict = Surge
	r.Signatures = nil
	r.Coverage = 0
	unmatched := func(p *annotatedSample) bool { return !matchesAny(c.signatures, p) }
	load := filterSamples(d.current, unmatched)
	excess := computeExcess(load, filterSamples(d.baseline.samples, unmatched))
	if sumSamples(excess).sampled < minPartSamples {
		r.Explanation = "The traffic is within its usual range."
		return r
	}
	t := d.traitsOf(excess)
	imitates := d.imitatesBaseline(c, load, excess)
	displacesSeverely := d.setDisplacement(&r, &t, excess)
	r.Amplified = d.containsAmplification(excess)
	// Most excess is a surge, which needs no planner.
	planner := sync.OnceValue(func() *reliefPlanner { return d.newPlanner(c.signatures) })
	overloadsLine := imitates || len(c.limitable) > 0
	var relief []Proposal
	if overloadsLine {
		relief = d.relieveLine(*planner(), c, excess, &t, imitates)
	}
	surge, overloadsFirewall := d.findFlowSurge(excess, t)
	switch {
	case d.prefersFlowLimit(surge, &t, overloadsFirewall, overloadsLine) && !d.discardRelievesFirewall(relief, surge):
		r.setFlooded()
		floods := c.limitable
		if len(floods) == 0 {
			floods = d.floodCandidates(c, surge, sumSamples(surge).rate)
		}
		r.Proposals = planner().proposeFlowLimit(surge, floods)
		r.Hostile = d.findings.floodsFirewall
		excess = surge
	case overloadsLine:
		r.setFlooded()
		if d.Learning {
			// The collector may have started during the attack (hard/16).
			r.Confidence = ConfidenceNoHistory
		}
		r.Proposals = relief
		t.novel = !imitates
		r.Hostile = !d.mayBeLegitimate(&t)
		r.Starves = d.findings.starves
		r.ResemblesUploads = r.Starves && t.resemblesUploads()
	case surge != nil && d.Firewall.Failing:
		// The surge may be real DNS or NTP clients, so an operator must decide on its limit.
		r.Verdict = Doubtful
		r.Confidence = ConfidenceDoubtful
		r.ListOnly = true
		r.FirewallFails = true
		r.Proposals = planner().proposeFlowLimit(surge, d.floodCandidates(c, surge, sumSamples(surge).rate))
		excess = surge
	case len(c.doubtful) > 0:
		// The traffic is new, but does no proven harm. Examples are tunnels that fit the line, a
		// download swarm, and the responses to a port survey.
		r.Verdict = Doubtful
		r.Confidence = ConfidenceDoubtful
		excess = filterSamples(excess, func(p *annotatedSample) bool { return matchesAny(c.doubtful, p) })
		prepared := planner().scoreOption(reliefOption{discards: c.doubtful})
		noRules := planner().scoreOption(reliefOption{})
		r.Proposals = planner().buildProposals(&prepared, &noRules)
	case d.exceedsStatedCapacity(sumSamples(load)) && planner().line.isLoadCausedBy(&t, sumSamples(load).rate):
		// The overload is not confirmed as harm, so the stated capacity may be too low, as for a
		// download on a line that was upgraded (untidy/22).
		r.Verdict = Doubtful
		r.Confidence = ConfidenceDoubtful
		r.Proposals = planner().proposeRelief(d.floodCandidates(c, excess, sumSamples(load).rate))
	case displacesSeverely || r.Unacknowledged:
		// A transfer that displaces the baseline traffic is only listed, because a policy for
		// doubtful traffic would otherwise divert it. Rules are prepared for an operator only if
		// the targets do not acknowledge the traffic.
		r.Verdict = Doubtful
		r.Confidence = ConfidenceDoubtful
		r.ListOnly = true
		if r.Unacknowledged {
			r.Proposals = planner().proposeRelief(d.floodCandidates(c, excess, sumSamples(load).rate))
		}
	case surge != nil, r.Amplified:
		// The new flows go to a real service, and nothing shows whether the firewall copes with
		// them, as when resolvers retry their queries (fresh/24). Amplification is listed even if
		// no match separates it from the assumed services.
		r.Verdict = Doubtful
		r.Confidence = ConfidenceDoubtful
		r.ListOnly = true
	}
	if r.hasOnlySeparableLimit() {
		// The limit spares every service, as for new tunnels at three times the capacity.
		r.Confidence = ConfidenceOverload
	}
	d.setExplanation(&r, excess)
	if r.Verdict == Doubtful && surge != nil && !r.FirewallFails {
		r.Explanation += " It opens many new flows, and the state of the customer's firewall is unknown."
	}
	return r
}

// relieveLine returns the proposals against an excess, whose traits are t, that overloads the line.
// The argument imitates is true if a harmful part of the excess resembles the baseline.
func (d *derivation) relieveLine(planner reliefPlanner, c excessPartition, excess []*annotatedSample, t *trafficTraits, imitates bool) []Proposal {
	floods := c.limitable
	// A separable flood, such as ESP, must keep its limit if the limit on a simultaneous flood of
	// realistic SYNs is refused (TestLimitSparesAllServicesIfCostlyRulesAreRefused).
	planner.onlySeparable = d.CostlyRefused && len(c.limitable) > 0
	if imitates && !planner.onlySeparable {
		floods = d.floodCandidates(c, excess, sumSamples(planner.load).rate)
	}
	// Recurring flows may be a crowd (loop/21) or a transfer, so they are only limited.
	planner.mayDiscard = d.findings.harmProven && t.senders == Flowless && !d.isDoubtfulWithRoom(t)
	return planner.proposeRelief(floods)
}

// prefersFlowLimit reports whether the remedy for the excess, whose traits are t, is a limit on its
// surge of new flows.
func (d *derivation) prefersFlowLimit(surge []*annotatedSample, t *trafficTraits, overloadsFirewall, overloadsLine bool) bool {
	needsLimit := overloadsFirewall || (surge != nil && d.findings.floodsFirewall)
	// A limit on the new flows relieves the line too, unless other traffic fills it.
	otherFlood := overloadsLine && sumSamples(surge).excess.Bits < dominantShare*t.excess.Bits
	return needsLimit && !otherFlood
}

// hasOnlySeparableLimit reports whether the only proposal against an Inseparable flood spares every
// service.
func (r *Result) hasOnlySeparableLimit() bool {
	return r.Verdict == Inseparable && len(r.Proposals) == 1 && r.Proposals[0].Separable
}

// imitatesBaseline reports whether the excess that no candidate separates from the baseline is a
// flood, such as ACKs like those of a web server's clients (hard/10). It adds the harm that it finds
// to d.findings.
func (d *derivation) imitatesBaseline(c excessPartition, load, excess []*annotatedSample) bool {
	imitation := d.traitsOf(filterSamples(excess, c.isOutsideLimitable))
	if imitation.sampled < minPartSamples {
		return false
	}
	harm, findings := d.evaluateHarm(&imitation, sumSamples(filterSamples(load, c.isOutsideLimitable)), d.findings)
	d.findings = findings
	return harm != harmless
}

// setDisplacement sets r.Displaces and r.Unacknowledged for the excess, whose traits are t. It
// reports whether the excess displaces the baseline traffic severely.
func (d *derivation) setDisplacement(r *Result, t *trafficTraits, excess []*annotatedSample) bool {
	// A flood of about the line's capacity can look exactly like a transfer, so both are shown to
	// operators. An example is full-sized TCP segments from a few servers, which only the missing
	// acknowledgements reveal as a flood (TestTransferLikeFloodGetsNoAutomaticRule).
	r.Displaces = d.Assessment.CongestionObserved() && t.excess.WireBits() > d.Line.Usual.WireBits()
	unfamiliarConnections := t.connections && !t.familiar
	checkReplies := r.Displaces || d.Unacknowledged
	r.Unacknowledged = checkReplies && unfamiliarConnections && d.isUnacknowledged(excess)
	// Do not report a download as the cause of a drop in the baseline traffic if it is too small to
	// fill the line.
	unstated := (&Bottleneck{Usual: d.Line.Usual}).WithAssumedCapacity()
	large := max(d.Line.Utilization(t.excess, d.Line.Usual), unstated.Utilization(t.excess)) >= congestion.NearlyFull
	return r.Displaces && ((d.Assessment.Severe && large) || d.Assessment.Starvation >= congestion.Starved)
}

// setFlooded classifies r as a harmful flood for which no signature is safe to discard.
func (r *Result) setFlooded() {
	r.Verdict = Inseparable
	r.Flooded = true
	r.Harmful = true
	r.Confidence = ConfidenceRelief
}
