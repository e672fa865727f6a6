package signature

import (
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/policy/attack"
)

// Rule is a FlowSpec rule or a blackhole, reduced to the properties that determine what happens to
// a packet.
type Rule struct {
	Match flowspec.Match
	// Owner is the caller's ID for the origin of the rule, such as a mitigation. It must not be 0.
	Owner uint64
	// Limit is the rate that each router passes, in bits per second, or in packets per second if
	// the field Packets is true. A limit of 0 discards all traffic, and +Inf passes all.
	Limit    float64
	Packets  bool
	Routers  int
	Redirect bool
	Continue bool // later rules apply as well
}

func (r *Rule) affectsTraffic() bool { return r.Redirect || !math.IsInf(r.Limit, 1) }

// Legitimate is a model of a target's baseline traffic, against which Measure evaluates rules. It
// is not safe for concurrent use.
type Legitimate struct{ *baseline }

// NewLegitimate models the traffic to a target before an attack. It keeps at most maxModelSamples
// samples of each service.
func NewLegitimate(w Window, target netip.Addr) *Legitimate {
	b := newBaseline(w.annotatedSamples(), &w, nil, []*annotatedSample{{Sample: Sample{Packet: flowspec.Packet{Dst: target}}}})
	// Derivations spare assumed services, but these may not exist, so their loss is not measured.
	// The assumed handshakes of observed services are kept, because they must exist.
	b.samples = downsampleServices(filterSamples(b.samples, func(p *annotatedSample) bool { return !p.assumed || (!b.sparse && p.service.handshake != 0) }))
	return &Legitimate{b}
}

// Effect describes how a set of rules affects the traffic to a target. Shares range from 0 to 1,
// and refer to packets or to bytes, whichever is worse.
type Effect struct {
	// Total is the rate of all current traffic, and Dropped is the part that the rules drop.
	Total, Dropped Rate
	// Passing is the current traffic that continues to the targets' line.
	Passing Rate
	// AtLimit is true if the traffic under a rate limit is close to that limit. If samples are
	// taken after the filter, this is also how an exceeded limit appears.
	AtLimit bool
	// BeforeFilter is true if the samples contain traffic that the rules drop, which shows that
	// they were taken before the filter.
	BeforeFilter bool
	// Status is true if the exporters report a forwarding status for most of the matched packets.
	Status bool

	// The attack is the traffic in excess of the baseline. The following fields are zero if there
	// is no baseline.

	Attack, Passed Rate
	Samples        float64 // number of sampled attack packets
	Matched        float64
	PassedShare    float64
	// Escaped is the share of the attack that passes unintentionally. It is PassedShare without the
	// traffic that a rate limit is meant to pass.
	Escaped float64
	// Redirected is the share of the attack that is redirected. PassedShare does not include it.
	Redirected   float64
	PassedVector attack.Vector
	StoppedBy    uint64
	// Doubtful is the matched excess traffic that may be legitimate: it is new, but not of an
	// unwanted kind.
	Doubtful Rate

	// Usual is the rate of the baseline traffic. Kept and Lost are the parts that the rules pass
	// and drop.
	Usual, Kept, Lost Rate
	Loss              Loss // loss of the whole baseline traffic
	Worst             Loss // loss of the worst-affected service
	Service           Service
	HarmedBy          uint64
	Services          []ServiceEffect // observed services, used by Outcome
	// Thin is true if the baseline has too few samples for the loss estimates to be reliable.
	Thin bool
}

// HasEnoughSamples reports whether there is an attack with enough samples to estimate its rate.
func (e *Effect) HasEnoughSamples() bool { return e.Samples >= minSamples }

// Conclusive reports whether the attack has enough samples for PassedShare to be accurate to 10
// percentage points.
func (e *Effect) Conclusive() bool {
	return e.HasEnoughSamples() && shareErrorMargin(e.PassedShare, e.Samples) <= maxShareError
}

// EscapesMoreThan reports whether the unintentionally passed share of the attack (e.Escaped)
// exceeds the given share by more than the sampling error.
func (e *Effect) EscapesMoreThan(share float64) bool {
	return e.HasEnoughSamples() && e.Escaped > share+shareErrorMargin(share, e.Samples)
}

// shareErrorMargin returns the sampling error of a share that was estimated from n samples.
func shareErrorMargin(share, n float64) float64 {
	return estimateStandardErrors * math.Sqrt(max(share*(1-share), 0)/max(n, 1))
}

// Loss is the estimated share of legitimate traffic that rules drop, with its lower and upper
// bounds.
type Loss struct{ Share, Low, High float64 }

// IsPrecise reports whether both bounds are within 10 percentage points of the estimate.
func (l Loss) IsPrecise() bool {
	return l.High-l.Share <= maxShareError && l.Share-l.Low <= maxShareError
}

// Service identifies a kind of legitimate traffic. If Port is 0, it denotes the protocol's
// remaining traffic or, if Handshake is true, new connections to all ports.
type Service struct {
	Protocol  uint8
	Port      uint16
	Replies   bool // true if Port is the source port
	Handshake bool
}

// ruleChain holds rules in the order in which routers apply them. For each rule, the field intended
// holds the share of the matched traffic that its limit allows. The field passes holds that share
// corrected by the exported forwarding status.
type ruleChain struct {
	rules            []Rule
	passes, intended []float64
	broken           map[*service]packetOutcome // result of servicesBrokenBy
}

// packetOutcome is the result of a ruleChain for one packet: the probabilities that it passes, that
// the rules intend it to pass, and that it is redirected.
type packetOutcome struct {
	passes, intended, redirected float64
	// owner is the Owner of the first rule that affects the packet, or 0 if no rule does.
	owner uint64
}

func (c *ruleChain) outcomeFor(p *annotatedSample) packetOutcome {
	f := packetOutcome{passes: 1, intended: 1}
	for i := range c.rules {
		r := &c.rules[i]
		if !p.MayMatch(&r.Match) {
			continue
		}
		if f.owner == 0 && r.affectsTraffic() {
			f.owner = r.Owner
		}
		if r.Redirect {
			return packetOutcome{redirected: f.passes, owner: f.owner}
		}
		f.passes, f.intended = f.passes*c.passes[i], f.intended*c.intended[i]
		if !r.Continue {
			break
		}
	}
	return f
}

// withConnectionLoss adjusts the outcome of a legitimate packet for the connections that the rules
// break. A packet that passes is useless if its connection is broken.
func (c *ruleChain) withConnectionLoss(p *annotatedSample, own packetOutcome) packetOutcome {
	if left, broken := c.broken[p.service]; broken && own.passes > 0 {
		own.passes *= left.passes
		own.owner = left.owner
	}
	return own
}

// newRuleChain computes the share of the load that each rule passes, and sets e.AtLimit and
// e.Status. It assumes that the load is spread evenly over the routers.
func newRuleChain(rules []Rule, load []*annotatedSample, e *Effect) *ruleChain {
	c := &ruleChain{rules: rules, passes: make([]float64, len(rules)), intended: make([]float64, len(rules))}
	// left holds the share of each sample that reaches the next rule.
	left := make([]float64, len(load))
	for i := range left {
		left[i] = 1
	}
	var matched, reported float64
	var hits []int
	for n := range rules {
		r := &rules[n]
		var forwarded, dropped, all float64
		hits = hits[:0]
		for i, p := range load {
			if left[i] == 0 || !p.MayMatch(&r.Match) {
				continue
			}
			amount := left[i] * p.rate.Bits
			if r.Packets {
				amount = left[i] * p.rate.Packets
			}
			hits, all = append(hits, i), all+amount
			if p.Forwarded {
				forwarded += amount
			} else if p.Dropped {
				dropped += amount
			}
			if r.affectsTraffic() {
				matched += p.rate.Packets
				if p.Forwarded || p.Dropped {
					reported += p.rate.Packets
				}
			}
		}
		limit := r.Limit * float64(max(r.Routers, 1))
		passes := 1.0
		if all > limit || limit == 0 {
			passes = limit / max(all, 1)
		}
		e.AtLimit = e.AtLimit || all > atLimitShare*r.Limit && all < limit/overrunPassShare
		c.intended[n] = passes
		switch unknown := max(all-forwarded-dropped, 0); {
		case !r.affectsTraffic():
		case forwarded > 0:
			passes = (forwarded + unknown*passes) / all
		case dropped > 0:
			passes = min(passes, unknown/all)
		}
		c.passes[n] = passes
		for _, i := range hits {
			left[i] *= passes
			if !r.Continue {
				left[i] = 0
			}
		}
	}
	e.Status = reported > matched/2
	return c
}

// Measure estimates the effect of rules on the current traffic and on the baseline l, which may be
// nil. The rules must be in the order of RFC 8955 section 5.1. The argument load holds all traffic
// that shares the rules' rate limits. If it is empty, the current traffic is used instead.
func Measure(l *Legitimate, current, load Window, rules []Rule) Effect {
	var e Effect
	samples, shared := current.annotatedSamples(), load.annotatedSamples()
	if len(shared) == 0 {
		shared = samples
	}
	c := newRuleChain(rules, shared, &e)
	outcomes := make(map[*annotatedSample]packetOutcome, len(samples))
	var beforeFilter float64
	for _, p := range samples {
		f := c.outcomeFor(p)
		outcomes[p] = f
		if f.intended < overrunPassShare {
			beforeFilter += float64(p.Count)
		}
	}
	e.BeforeFilter = beforeFilter >= minBeforeFilterSamples
	if l == nil {
		e.measurePassingTraffic(c, samples, nil)
		return e
	}
	c.broken = l.servicesBrokenBy(c)
	e.measurePassingTraffic(c, samples, filterSamples(l.samples, func(p *annotatedSample) bool { return !p.assumed && !p.service.stray }))
	for _, p := range samples {
		p.service = l.serviceOf(&p.Sample)
	}
	// Subtract the baseline separately from the matched and the unmatched traffic, so that an
	// attack cannot hide in a service that the rules match only in part.
	var now, before [2][]*annotatedSample
	side := func(f packetOutcome) uint64 { return min(f.owner, 1) }
	for _, p := range samples {
		now[side(outcomes[p])] = append(now[side(outcomes[p])], p)
	}
	usual := make([]packetOutcome, len(l.samples))
	for i, p := range l.samples {
		usual[i] = c.outcomeFor(p.withReportedLength())
		before[side(usual[i])] = append(before[side(usual[i])], p)
	}
	unmatched := computeExcess(now[0], before[0])
	if len(rules) > 0 {
		// A video or a file transfer that begins during an attack must not count as attack traffic
		// that escapes the rules. The harm check still detects a flood that imitates one and fills
		// the line.
		unmatched = withoutUploads(withoutDownloads(unmatched))
	}
	e.measureAttack(slices.Concat(unmatched, computeExcess(now[1], before[1])), outcomes)
	e.measureLoss(l, usual, c)
	return e
}

// withoutDownloads removes the full-sized packets of downloads and tunnels from the excess samples,
// if a few flows carry most of them.
func withoutDownloads(excess []*annotatedSample) []*annotatedSample {
	download := func(p *annotatedSample) bool {
		served := p.HasCongestionControl() && p.SrcPort < firstUserPort
		return (served || p.mayBeTunnel()) && p.Length >= FullDatagram
	}
	_, heavy, all := heavyFlows(filterSamples(excess, download))
	if heavy < all/2 {
		return excess
	}
	return filterSamples(excess, func(p *annotatedSample) bool { return !download(p) })
}

// withoutUploads removes the acknowledgements of a few TCP or QUIC uploads from the excess samples,
// unless they are too frequent for that.
func withoutUploads(excess []*annotatedSample) []*annotatedSample {
	acknowledges := func(p *annotatedSample) bool {
		fromQUICServer := p.Protocol == protoUDP && p.hasPortHeader() && p.SrcPort == quicPort
		return (p.mayBeEstablishedTCP() || fromQUICServer) && p.Length <= maxAcknowledgementLength
	}
	uploads, packets, _ := heavyFlows(filterSamples(excess, acknowledges))
	if packets > maxAcknowledgementRate {
		return excess
	}
	return filterSamples(excess, func(p *annotatedSample) bool { return !acknowledges(p) || !uploads[p.fiveTuple()] })
}

// heavyFlows returns the flows that each carry enough of the samples' packets to belong to a single
// transfer. It also returns the packet rate of these flows, and that of all samples.
func heavyFlows(samples []*annotatedSample) (flows map[flowKey]bool, heavy, all float64) {
	rates := map[flowKey]float64{}
	for _, p := range samples {
		rates[p.fiveTuple()] += p.rate.Packets
		all += p.rate.Packets
	}
	flows = map[flowKey]bool{}
	for flow, packets := range rates {
		if packets*maxFlowsPerTransfer > all {
			flows[flow] = true
			heavy += packets
		}
	}
	return flows, heavy, all
}

// worstShareOf returns the larger of r's shares of the bits and of the packets.
func (r Rate) worstShareOf(total Rate) float64 {
	if total.Bits <= 0 || total.Packets <= 0 {
		return 0
	}
	return min(max(r.Bits/total.Bits, r.Packets/total.Packets, 0), 1)
}

// measureAttack sets the fields of e that describe the attack, from the excess samples and their
// outcomes under the rules.
func (e *Effect) measureAttack(excess []*annotatedSample, outcomes map[*annotatedSample]packetOutcome) {
	var unmatched, escaped, redirected Rate
	markUnwanted(excess, nil, func([]*annotatedSample) requestEvidence { return noEvidence })
	for _, p := range excess {
		f := outcomes[p]
		if f.owner != 0 && !p.unwanted {
			e.Doubtful = e.Doubtful.Plus(p.excess)
		}
		e.Attack = e.Attack.Plus(p.excess)
		e.Passed = e.Passed.Plus(p.excess.Times(f.passes))
		e.Samples += float64(p.Count)
		redirected = redirected.Plus(p.excess.Times(f.redirected))
		if f.owner == 0 {
			unmatched = unmatched.Plus(p.excess)
			f.intended = 0
		}
		escaped = escaped.Plus(p.excess.Times(f.passes - f.intended))
	}
	if len(excess) == 0 {
		return
	}
	e.Matched = 1 - unmatched.worstShareOf(e.Attack)
	e.PassedShare = e.Passed.worstShareOf(e.Attack)
	e.Escaped = escaped.worstShareOf(e.Attack)
	e.Redirected = redirected.worstShareOf(e.Attack)
	for _, p := range excess {
		p.gain = p.excess.shareOf(e.Attack) * (1 - outcomes[p].passes)
	}
	e.StoppedBy, _ = dominantKey(excess, func(p *annotatedSample) uint64 { return outcomes[p].owner })
	for _, p := range excess {
		p.gain = p.excess.shareOf(e.Attack) * outcomes[p].passes
	}
	if e.PassedShare >= minPassedVectorShare {
		e.PassedVector, _ = dominantKey(excess, (*annotatedSample).vector)
	}
}

// withReportedLength returns the sample with its exported length treated as exact. Matching the
// result gives the best estimate, whereas MayMatch on the original gives an upper bound.
func (p *annotatedSample) withReportedLength() *annotatedSample {
	if !p.Unknown.Has(missingfields.Length) && p.LengthSlack == 0 {
		return p
	}
	exact := *p
	exact.Unknown &^= missingfields.Length
	exact.LengthSlack = 0
	return &exact
}

// lossAccumulator sums how much of some legitimate traffic the rules drop. The field lost holds the
// estimate, and the fields least and most hold its bounds.
type lossAccumulator struct {
	all, lost, least, most Rate
	evidence               float64
	// sum and squares are the sums of the lost shares and of their squares, weighted by evidence.
	sum, squares float64
	service      Service
	lostByOwner  map[uint64]float64
}

func newLossAccumulator(s Service) *lossAccumulator {
	return &lossAccumulator{service: s, lostByOwner: map[uint64]float64{}}
}

func (d *lossAccumulator) add(p *annotatedSample, by uint64, lost, least, most float64) {
	d.lostByOwner[by] += lost * p.rate.Packets
	d.all = d.all.Plus(p.rate)
	d.lost = d.lost.Plus(p.rate.Times(lost))
	d.least = d.least.Plus(p.rate.Times(least))
	d.most = d.most.Plus(p.rate.Times(most))
	d.evidence += p.evidence
	d.sum += p.evidence * lost
	d.squares += p.evidence * lost * lost
}

// loss returns the accumulated loss, with bounds that include the sampling error.
func (d *lossAccumulator) loss() Loss {
	l := Loss{d.lost.worstShareOf(d.all), d.least.worstShareOf(d.all), d.most.worstShareOf(d.all)}
	// Widen the bounds by the sampling error. The error is zero if all packets have the same
	// outcome, as under one rate limit.
	n := max(d.evidence, 1e-9)
	spread := estimateStandardErrors * math.Sqrt(max(d.squares/n-d.sum*d.sum/n/n, 0)/max(n, 1))
	l.Low, l.High = max(l.Low-spread, 0), min(l.High+spread, 1)
	if d.evidence < minServiceSamples-evidenceRounding {
		// One or two packets may be a scan rather than a service.
		l.Low = 0
	}
	return l
}

// measureLoss sets the fields of e that describe the loss of baseline traffic. The outcomes
// correspond to the samples of l by index.
func (e *Effect) measureLoss(l *Legitimate, outcomes []packetOutcome, c *ruleChain) {
	// A flow record's mean length does not reveal the lengths of its packets, so a rule on the
	// length may match none or all of them. The chain without such rules gives the lower bound.
	narrow := &ruleChain{}
	for i, r := range c.rules {
		if _, byLength := r.Match.Component(flowspec.PacketLength); !byLength {
			narrow.rules = append(narrow.rules, r)
			narrow.passes = append(narrow.passes, c.passes[i])
			narrow.intended = append(narrow.intended, c.intended[i])
		}
	}
	total := newLossAccumulator(Service{})
	var services []*lossAccumulator
	byService := map[*service]*lossAccumulator{}
	connections := map[Service]*lossAccumulator{}
	for i, p := range l.samples {
		f := c.withConnectionLoss(p, outcomes[i])
		lost := 1 - f.passes - f.redirected
		// The upper bound counts redirected traffic as lost, because it is unknown how much a
		// scrubber returns.
		least, most := lost, 1-f.passes
		if p.Unknown != 0 || p.LengthSlack > 0 {
			n := narrow.outcomeFor(p.withReportedLength())
			least = min(least, 1-n.passes-n.redirected)
			most = max(most, 1-c.outcomeFor(p).passes)
		}
		s := p.service
		kind := Service{Protocol: s.protocol, Replies: s.side == sourcePort, Handshake: s.handshake != 0}
		if !p.assumed {
			total.add(p, f.owner, lost, least, most)
			e.Kept = e.Kept.Plus(p.rate.Times(f.passes))
		}
		if !p.assumed && kind.Handshake {
			if connections[kind] == nil {
				connections[kind] = newLossAccumulator(kind)
				connections[kind].service.Port = s.port
			}
			if connections[kind].service.Port != s.port || s.port >= firstUserPort {
				// A user port may represent a whole range of ports, so it is not reported.
				connections[kind].service.Port = 0
			}
			connections[kind].add(p, f.owner, lost, least, most)
		}
		if s.stray {
			continue
		}
		if byService[s] == nil {
			if s.side != noField {
				kind.Port = p.fieldValue(s.side)
			}
			byService[s] = newLossAccumulator(kind)
			services = append(services, byService[s])
		}
		byService[s].add(p, f.owner, lost, least, most)
	}
	e.Usual = total.all
	e.Lost = total.lost
	e.Loss = total.loss()
	e.Thin = l.sparse
	e.findWorstService(services, connections)
}

// findWorstService sets the fields Worst, Service and HarmedBy of e from the losses per service.
// The argument connections holds the losses of new connections, summed over all ports.
func (e *Effect) findWorstService(services []*lossAccumulator, connections map[Service]*lossAccumulator) {
	// The worst service is the one whose loss has the highest lower bound. Any other service may
	// raise the upper bound.
	var worst *lossAccumulator
	var high float64
	for _, d := range services {
		loss := d.loss()
		high = max(high, loss.High)
		isWorse := worst == nil || loss.Low > e.Worst.Low
		winsTie := worst != nil && loss.Low == e.Worst.Low && d.lost.Bits > worst.lost.Bits
		if loss.Share > 0 && (isWorse || winsTie) {
			worst = d
			e.Worst = loss
		}
	}
	e.Worst.High = high
	if worst == nil {
		return
	}
	// If most new connections fail, report them as a whole instead of a single port.
	e.Service = worst.service
	if all := connections[Service{Protocol: e.Service.Protocol, Replies: e.Service.Replies, Handshake: e.Service.Handshake}]; all != nil {
		if loss := all.loss(); loss.IsPrecise() && loss.Low > widespreadHandshakeLoss {
			e.Service = all.service
			e.Worst = loss
		}
	}
	for owner, lost := range worst.lostByOwner {
		if most := worst.lostByOwner[e.HarmedBy]; lost > most || lost == most && owner < e.HarmedBy {
			e.HarmedBy = owner
		}
	}
}
