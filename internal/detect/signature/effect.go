package signature

import (
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/policy/attack"
)

// Rule is an announced rule, reduced to what decides the fate of a packet.
type Rule struct {
	Match flowspec.Match
	Owner uint64 // the caller's name for whatever announced it; not 0
	// Limit is what each router passes, in bits per second or else in packets. 0 discards, and +Inf passes all.
	Limit    float64
	Packets  bool
	Routers  int
	Redirect bool
	Continue bool // later rules apply as well
}

func (r *Rule) acts() bool { return r.Redirect || !math.IsInf(r.Limit, 1) }

// Legitimate is a baseline against which rules are measured. It is not safe for concurrent use.
type Legitimate struct{ *baseline }

// NewLegitimate models the traffic to a target before an attack. It keeps at most 500 samples of each service.
func NewLegitimate(w Window, target netip.Addr) *Legitimate {
	b := newBaseline(w.points(), &w, nil, []*point{{Sample: Sample{Packet: flowspec.Packet{Dst: target}}}})
	// Assumed services are spared by derivations, but nobody knows that they exist. The handshakes of observed ones must.
	b.points = thinServices(filter(b.points, func(p *point) bool { return !p.assumed || (!b.thin && p.service.handshake != 0) }))
	return &Legitimate{b}
}

// Effect is what rules do to the traffic of a target. Shares are from 0 to 1, of packets or of bytes, whichever is worse.
type Effect struct {
	Total, Dropped Rate // of all current traffic
	Passing        Rate // what goes on to the targets' line
	// AtLimit says that a rate limit is about full, which is how an overrun one looks in samples from behind the filter.
	AtLimit bool
	// BeforeFilter says that the samples hold traffic that the rules drop.
	BeforeFilter bool
	// Status says that most matched packets have a forwarding status.
	Status bool

	// The attack is the traffic beyond the baseline. The fields below are zero without one.

	Attack, Passed Rate
	Samples        float64 // sampled packets of the attack
	Matched        float64
	PassedShare    float64
	Escaped        float64 // the part of PassedShare that no rate limit is meant to pass
	Redirected     float64 // not part of PassedShare
	PassedVector   attack.Vector
	StoppedBy      uint64
	// Doubtful is the attack that the rules match, as far as it may be legitimate: it is new, but not of a kind that nobody wants.
	Doubtful Rate

	Usual, Kept, Lost Rate // of the baseline
	Loss              Loss // of all of it
	Worst             Loss // of the service that loses the most
	Service           Service
	HarmedBy          uint64
	Services          []ServiceEffect // the observed ones; see Outcome
	Thin              bool            // the baseline has too few samples for the losses
}

// Sampled reports whether there is an attack with enough samples to tell its rate.
func (e *Effect) Sampled() bool { return e.Samples >= minSamples }

// Conclusive reports whether the attack has enough samples for its shares to be within 10 points.
func (e *Effect) Conclusive() bool {
	return e.Sampled() && margin(e.PassedShare, e.Samples) <= tolerance
}

// EscapesMoreThan reports whether Escaped exceeds a share by more than sampling explains.
func (e *Effect) EscapesMoreThan(share float64) bool {
	return e.Sampled() && e.Escaped > share+margin(share, e.Samples)
}

// tolerance is the error up to which a share counts as known.
const tolerance = 0.1

// margin returns two standard errors of a share of n samples.
func margin(share, n float64) float64 { return 2 * math.Sqrt(max(share*(1-share), 0)/max(n, 1)) }

// Loss is a share of legitimate traffic that rules drop, and the range in which it may be.
type Loss struct{ Share, Low, High float64 }

// Known reports whether the share is within 10 points.
func (l Loss) Known() bool { return l.High-l.Share <= tolerance && l.Share-l.Low <= tolerance }

// Service names legitimate traffic. A zero Port stands for the rest of the protocol, or for all new connections.
type Service struct {
	Protocol  uint8
	Port      uint16
	Replies   bool // Port is the source's
	Handshake bool
}

// chain is rules in the order in which they act, with the share that each passes of what it matches.
type chain struct {
	rules            []Rule
	passes, intended []float64
	broken           map[*service]fate // see brokenBy
}

// fate is what a chain does to a packet.
type fate struct {
	passes, intended, redirected float64
	by                           uint64 // owner of the first rule that acts on it; 0: none does
}

func (c *chain) fate(p *point) fate {
	f := fate{passes: 1, intended: 1}
	for i := range c.rules {
		r := &c.rules[i]
		if !p.MayMatch(&r.Match) {
			continue
		}
		if f.by == 0 && r.acts() {
			f.by = r.Owner
		}
		if r.Redirect {
			return fate{redirected: f.passes, by: f.by}
		}
		if f.passes, f.intended = f.passes*c.passes[i], f.intended*c.intended[i]; !r.Continue {
			break
		}
	}
	return f
}

// inConnection returns the fate of a legitimate packet, which is of no use if its connection breaks.
func (c *chain) inConnection(p *point, own fate) fate {
	if left, broken := c.broken[p.service]; broken && own.passes > 0 {
		own.passes *= left.passes
		own.by = left.by
	}
	return own
}

// newChain finds how full each rate limit is. It assumes that the load is spread evenly over the routers.
func newChain(rules []Rule, load []*point, e *Effect) *chain {
	c := &chain{rules: rules, passes: make([]float64, len(rules)), intended: make([]float64, len(rules))}
	left := make([]float64, len(load)) // the share of each point that reaches the next rule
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
			if hits, all = append(hits, i), all+amount; p.Forwarded {
				forwarded += amount
			} else if p.Dropped {
				dropped += amount
			}
			if r.acts() {
				if matched += p.rate.Packets; p.Forwarded || p.Dropped {
					reported += p.rate.Packets
				}
			}
		}
		limit := r.Limit * float64(max(r.Routers, 1))
		passes := 1.0
		if all > limit || limit == 0 {
			passes = limit / max(all, 1)
		}
		e.AtLimit = e.AtLimit || all > 0.7*r.Limit && all < limit/overrun
		c.intended[n] = passes
		switch unknown := max(all-forwarded-dropped, 0); {
		case !r.acts():
		case forwarded > 0:
			passes = (forwarded + unknown*passes) / all
		case dropped > 0:
			passes = min(passes, unknown/all)
		}
		c.passes[n] = passes
		for _, i := range hits {
			if left[i] *= passes; !r.Continue {
				left[i] = 0
			}
		}
	}
	e.Status = reported > matched/2
	return c
}

// overrun is the passed share below which sampling noise cannot explain a policer's load.
const overrun = 0.6

// Measure applies rules, which are in the order of RFC 8955 section 5.1, to the current traffic and to the baseline, which may be nil.
// Load is all traffic that shares their rate limits; without samples it is the current traffic.
func Measure(l *Legitimate, current, load Window, rules []Rule) Effect {
	var e Effect
	points, shared := current.points(), load.points()
	if len(shared) == 0 {
		shared = points
	}
	c := newChain(rules, shared, &e)
	fates := make(map[*point]fate, len(points))
	var beforeFilter float64
	for _, p := range points {
		f := c.fate(p)
		fates[p] = f
		if f.intended < overrun {
			beforeFilter += float64(p.Count)
		}
	}
	e.BeforeFilter = beforeFilter >= minSamples/2
	if l == nil {
		e.measurePassage(c, points, nil)
		return e
	}
	c.broken = l.brokenBy(c)
	e.measurePassage(c, points, filter(l.points, func(p *point) bool { return !p.assumed && !p.service.stray }))
	for _, p := range points {
		p.service = l.serviceOf(&p.Sample)
	}
	// The baseline is subtracted on each side of the rules, so that an attack does not hide in a service that they split.
	var now, before [2][]*point
	side := func(f fate) uint64 { return min(f.by, 1) }
	for _, p := range points {
		now[side(fates[p])] = append(now[side(fates[p])], p)
	}
	usual := make([]fate, len(l.points))
	for i, p := range l.points {
		usual[i] = c.fate(p.asExported())
		before[side(usual[i])] = append(before[side(usual[i])], p)
	}
	unmatched := weigh(now[0], before[0])
	if len(rules) > 0 {
		unmatched = withoutDownloads(unmatched)
	}
	e.measureAttack(slices.Concat(unmatched, weigh(now[1], before[1])), fates)
	e.measureLoss(l, usual, c)
	return e
}

// withoutDownloads removes the full-sized packets of a few servers or tunnels. A video or a file transfer that begins during an attack
// is no leak, and the harm check finds an imitation that fills the line.
func withoutDownloads(excess []*point) []*point {
	download := func(p *point) bool {
		served := p.Responsive() && p.SrcPort < firstUserPort
		return (served || p.tunnel()) && p.Length >= FullDatagram
	}
	flows := map[flowKey]float64{}
	all := 0.0
	for _, p := range filter(excess, download) {
		flows[p.flow()] += p.Packets
		all += p.Packets
	}
	heavy := 0.0
	for _, packets := range flows {
		if packets*manyReflectors > all {
			heavy += packets
		}
	}
	if heavy < all/2 {
		return excess
	}
	return filter(excess, func(p *point) bool { return !download(p) })
}

// worstShareOf returns the larger of r's shares of the bits and of the packets.
func (r Rate) worstShareOf(total Rate) float64 {
	if total.Bits <= 0 || total.Packets <= 0 {
		return 0
	}
	return min(max(r.Bits/total.Bits, r.Packets/total.Packets, 0), 1)
}

func (e *Effect) measureAttack(excess []*point, fates map[*point]fate) {
	var unmatched, escaped, redirected Rate
	markUnwanted(excess, nil, func([]*point) evidence { return noEvidence })
	for _, p := range excess {
		f := fates[p]
		if f.by != 0 && !p.unwanted {
			e.Doubtful = e.Doubtful.Plus(p.excess)
		}
		e.Attack = e.Attack.Plus(p.excess)
		e.Passed = e.Passed.Plus(p.excess.Times(f.passes))
		e.Samples = e.Samples + float64(p.Count)
		redirected = redirected.Plus(p.excess.Times(f.redirected))
		if f.by == 0 {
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
		p.gain = p.excess.shareOf(e.Attack) * (1 - fates[p].passes)
	}
	e.StoppedBy, _ = mode(excess, func(p *point) uint64 { return fates[p].by })
	for _, p := range excess {
		p.gain = p.excess.shareOf(e.Attack) * fates[p].passes
	}
	if e.PassedShare >= 0.01 {
		e.PassedVector, _ = mode(excess, (*point).vector)
	}
}

// asExported returns the point with its length taken at face value, which is the best guess where MayMatch gives the upper bound.
func (p *point) asExported() *point {
	if !p.Unknown.Has(missingfields.Length) && p.LengthSlack == 0 {
		return p
	}
	exact := *p
	exact.Unknown &^= missingfields.Length
	exact.LengthSlack = 0
	return &exact
}

// damage adds up what rules drop of some legitimate traffic.
type damage struct {
	all, lost, least, most Rate
	evidence               float64
	sum, squares           float64 // of the lost shares, weighted by evidence
	service                Service
	by                     map[uint64]float64
}

func newDamage(s Service) *damage { return &damage{service: s, by: map[uint64]float64{}} }

func (d *damage) add(p *point, by uint64, lost, least, most float64) {
	d.by[by] += lost * p.rate.Packets
	d.all = d.all.Plus(p.rate)
	d.lost = d.lost.Plus(p.rate.Times(lost))
	d.least = d.least.Plus(p.rate.Times(least))
	d.most = d.most.Plus(p.rate.Times(most))
	d.evidence = d.evidence + p.evidence
	d.sum = d.sum + p.evidence*lost
	d.squares = d.squares + p.evidence*lost*lost
}

func (d *damage) loss() Loss {
	l := Loss{d.lost.worstShareOf(d.all), d.least.worstShareOf(d.all), d.most.worstShareOf(d.all)}
	// Two standard errors. Packets that all meet the same rate limit have none.
	n := max(d.evidence, 1e-9)
	spread := 2 * math.Sqrt(max(d.squares/n-d.sum*d.sum/n/n, 0)/max(n, 1))
	l.Low, l.High = max(l.Low-spread, 0), min(l.High+spread, 1)
	if d.evidence < serviceFlows-0.5 { // one or two packets may be a scan
		l.Low = 0
	}
	return l
}

func (e *Effect) measureLoss(l *Legitimate, fates []fate, c *chain) {
	// A flow record's mean length says little of its packets: rules on the length match none of them, or all.
	narrow := &chain{}
	for i, r := range c.rules {
		if _, byLength := r.Match.Component(flowspec.PacketLength); !byLength {
			narrow.rules = append(narrow.rules, r)
			narrow.passes = append(narrow.passes, c.passes[i])
			narrow.intended = append(narrow.intended, c.intended[i])
		}
	}
	total := newDamage(Service{})
	var services []*damage
	of := map[*service]*damage{}
	connections := map[Service]*damage{}
	for i, p := range l.points {
		f := c.inConnection(p, fates[i])
		lost := 1 - f.passes - f.redirected
		least, most := lost, 1-f.passes // what a scrubber returns is unknown
		if p.Unknown != 0 || p.LengthSlack > 0 {
			n := narrow.fate(p.asExported())
			least = min(least, 1-n.passes-n.redirected)
			most = max(most, 1-c.fate(p).passes)
		}
		s := p.service
		kind := Service{Protocol: s.protocol, Replies: s.side == sourcePort, Handshake: s.handshake != 0}
		if !p.assumed {
			total.add(p, f.by, lost, least, most)
			e.Kept = e.Kept.Plus(p.rate.Times(f.passes))
		}
		if !p.assumed && kind.Handshake {
			if connections[kind] == nil {
				connections[kind] = newDamage(kind)
				connections[kind].service.Port = s.port
			}
			if connections[kind].service.Port != s.port || s.port >= firstUserPort { // those may stand for a range
				connections[kind].service.Port = 0
			}
			connections[kind].add(p, f.by, lost, least, most)
		}
		if s.stray {
			continue
		}
		if of[s] == nil {
			if s.side != noField {
				kind.Port = p.value(s.side)
			}
			of[s] = newDamage(kind)
			services = append(services, of[s])
		}
		of[s].add(p, f.by, lost, least, most)
	}
	e.Usual = total.all
	e.Lost = total.lost
	e.Loss = total.loss()
	e.Thin = l.thin
	e.findWorst(services, connections)
}

// findWorst takes the services, and the new connections to all ports together.
func (e *Effect) findWorst(services []*damage, connections map[Service]*damage) {
	// The worst service is the one that is surest to lose much. Any other may widen the range.
	var worst *damage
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
	if e.Worst.High = high; worst == nil {
		return
	}
	// If most new connections fail, the port is a detail.
	e.Service = worst.service
	if all := connections[Service{Protocol: e.Service.Protocol, Replies: e.Service.Replies, Handshake: e.Service.Handshake}]; all != nil {
		if loss := all.loss(); loss.Known() && loss.Low > 0.75 {
			e.Service = all.service
			e.Worst = loss
		}
	}
	for owner, lost := range worst.by {
		if most := worst.by[e.HarmedBy]; lost > most || lost == most && owner < e.HarmedBy {
			e.HarmedBy = owner
		}
	}
}
