package impact

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// young is the age up to which an attack may still grow, and fill a rate limit that has room now.
const young = 2 * time.Minute

// estimator measures one set of rules in three readings: as they are expected to act, and as they take the least and the most.
type estimator struct {
	*Query
	traffic    *Traffic
	legitimate *signature.Legitimate // nil without a baseline
	current    signature.Window
	rules      []signature.Rule
	unsure     []flowspec.ComponentType // what the rules ask about, and some samples do not tell
	harshest   []signature.Rule
	expected   signature.Effect
	least      signature.Effect
	most       signature.Effect
}

func newEstimator(q *Query, t *Traffic, l *signature.Legitimate) (*estimator, error) {
	e := &estimator{Query: q, traffic: t, legitimate: l, rules: q.reduced()}
	var err error
	e.current, err = q.planned(t.Current)
	if err != nil {
		return nil, err
	}
	if t.NeighboursBaseline != nil {
		if err := checkRates(t.NeighboursBaseline.Records); err != nil {
			return nil, err
		}
	}
	e.unsure = unsureOf(e.rules, t)
	// What a scrubber returns is not known, so all that is redirected counts as taken.
	rules := changed(e.rules, func(r *signature.Rule) {
		if r.Redirect {
			r.Redirect = false
			r.Limit = 0
		}
	})
	e.expected = e.measure(rules)
	e.harshest = without(rules, e.unsure)
	e.most = e.expected
	if len(e.unsure) == 0 {
		e.least = e.expected
	}
	if len(e.unsure) > 0 || slices.ContainsFunc(rules, Limits) {
		mayGrow := !q.Reported.IsZero() && t.Current.To.Sub(q.Reported) < young
		e.harshest = changed(e.harshest, func(r *signature.Rule) {
			r.Routers = 1 // all traffic may enter at one
			if mayGrow && Limits(*r) {
				r.Limit = 0
			}
		})
		e.most = e.measure(e.harshest)
	}
	return e, nil
}

// planned is the window of some samples without their forwarding status, which is about the rules in force.
func (v *Victim) planned(s *flow.Samples) (signature.Window, error) {
	w, err := v.Window(s.Records, s.To.Sub(s.From))
	for i := range w.Samples {
		w.Samples[i].Forwarded = false
		w.Samples[i].Dropped = false
	}
	return w, err
}

func (e *estimator) measure(rules []signature.Rule) signature.Effect {
	return signature.Measure(e.legitimate, e.current, signature.Window{}, rules)
}

func estimate(q *Query, t *Traffic, l *signature.Legitimate) (*pb.Impact, error) {
	e, err := newEstimator(q, t, l)
	if err != nil {
		return nil, err
	}
	out := &pb.Impact{From: timestamppb.New(t.Current.From), To: timestamppb.New(t.Current.To), Notes: e.notes()}
	out.WantedUnknown = e.noBaseline()
	if len(e.current.Samples) == 0 && out.GetWantedUnknown() != "" {
		return &pb.Impact{Unknown: "no traffic of the customer was seen", Notes: t.Notes}, nil
	}
	out.Arriving = e.expected.Total.Bits
	out.Taken = e.taken().proto()
	if out.GetWantedUnknown() != "" {
		return out, nil
	}
	out.WantedFrom = timestamppb.New(t.Baseline.From)
	out.WantedTo = timestamppb.New(t.Baseline.To)
	bits, percent := e.wanted()
	out.Wanted = bits.proto()
	out.WantedPercent = percent.proto()
	out.Most = e.mostTaken()
	if e.expected.Sampled() {
		out.AttackPercent = e.attack().times(100).proto()
	}
	if worst := e.expected.Worst; !e.expected.Thin && len(e.unsure) == 0 && worst.Known() {
		out.ServiceLostShare = wrapperspb.Double(worst.Share)
		if worst.Share > 0 {
			out.Service = ServiceName(e.expected.Service)
		}
	}
	out.DoubtfulBitsPerSecond = Doubtful(&e.expected)
	return out, e.deliver(out)
}

// noBaseline says why the legitimate traffic is not known; empty if it is.
func (e *estimator) noBaseline() string {
	t := e.traffic
	switch {
	case t.Baseline == nil:
		return "nothing was recorded before the attack"
	case len(t.Baseline.Records) == 0 && (t.NeighboursBaseline == nil || len(t.NeighboursBaseline.Records) == 0):
		return "no traffic of the customer was seen before the attack"
	}
	return ""
}

// taken is the part of the current traffic that the rules take, in bits per second.
func (e *estimator) taken() interval {
	if !slices.ContainsFunc(e.rules, takes) {
		return interval{}
	}
	s := e.traffic.Current
	period := &Baseline{Records: s.Records, From: s.From, To: s.To, Duration: s.To.Sub(s.From)}
	hit, rest := tallies(&e.Victim, period, func(s *signature.Sample) bool { return taken(e.harshest, s) })
	matched := share(hit.interval(hit.bits), rest.interval(rest.bits))
	total := e.expected.Total.Bits
	if hit.bits == 0 {
		return matched.times(total)
	}
	return interval{total * matched.low * e.least.Dropped.Bits / hit.bits, min(total*matched.high*e.most.Dropped.Bits/hit.bits, total)}
}

// attack is the share of the attack that the rules take.
func (e *estimator) attack() interval {
	of := func(effect *signature.Effect) interval {
		if effect.Samples == 0 || effect.Attack.Bits <= 0 {
			return interval{}
		}
		passed := min(effect.Passed.Bits/effect.Attack.Bits, 1)
		return share(counted((1-passed)*effect.Samples), counted(passed*effect.Samples))
	}
	if !slices.ContainsFunc(e.rules, takes) {
		return interval{}
	}
	return interval{of(&e.least).low, max(of(&e.most).high, of(&e.expected).high)}
}

// wanted is the legitimate traffic that the rules take: in bits per second, and in percent of the bytes of the whole customer.
func (e *estimator) wanted() (bits, percent interval) {
	if !slices.ContainsFunc(e.rules, takes) {
		return interval{}, interval{}
	}
	t := e.traffic
	lost := interval{e.least.Lost.Bits, e.most.Lost.Bits}
	matching := e.harshest
	// A record's mean length may hide packets that a rule matches. Measure's range allows for that, but it is of packets or bytes, whichever is
	// worse. So the rules without their lengths bound it.
	if asks(e.rules, flowspec.PacketLength) {
		anyLength := without(e.harshest, []flowspec.ComponentType{flowspec.PacketLength})
		bound := min(e.measure(anyLength).Lost.Bits, e.most.Loss.High*e.most.Usual.Bits)
		if bound > 2*lost.high {
			matching = anyLength
		}
		lost.low = min(lost.low, e.least.Loss.Low*e.least.Usual.Bits)
		lost.high = max(lost.high, bound)
	}
	hit, rest := tallies(&e.Victim, t.Baseline, func(s *signature.Sample) bool { return taken(matching, s) })
	if neighbours := e.neighbours(); neighbours != nil && t.NeighboursBaseline != nil {
		_, others := tallies(neighbours, t.NeighboursBaseline, func(*signature.Sample) bool { return false })
		rest = rest.plus(others)
		if hit.unseen == 0 && len(t.Baseline.Records) == 0 { // the targets are sampled like their neighbours
			hit.unseen = others.unseen
		}
	}
	// Measure spreads the ports of clients beyond those that were seen. A discard may well meet exactly the seen ones again.
	if !slices.ContainsFunc(e.harshest, Limits) {
		seen, _ := tallies(&e.Victim, t.Baseline, func(s *signature.Sample) bool { return taken(e.harshest, s) })
		lost.high = max(lost.high, seen.bits)
	}
	all := hit.bits + rest.bits
	bits = interval{hit.interval(lost.low).low, hit.interval(lost.high).high}
	left := interval{rest.interval(max(all-lost.high, 0)).low, rest.interval(max(all-lost.low, 0)).high}
	age := t.Current.To.Sub(t.Baseline.To)
	hitDrift := hit.drift(age)
	restDrift := rest.drift(age)
	// Both parts are rarely at opposite ends: their deviations add up as squares do.
	both := math.Hypot(hitDrift, restDrift) / max(hitDrift+restDrift, minDrift)
	return bits.widened(hitDrift), share(bits.widened(hitDrift*both), left.widened(restDrift*both)).times(100)
}

// mostTaken names the baseline's traffic that the rules match.
func (e *estimator) mostTaken() []*pb.TakenService {
	return e.Largest(e.traffic.Baseline, func(s *signature.Sample) bool { return taken(e.harshest, s) })
}

// Largest returns the largest services of a baseline, at most five, of the samples that are selected.
func (v *Victim) Largest(b *Baseline, selected func(*signature.Sample) bool) []*pb.TakenService {
	const mostShown = 5
	type key struct {
		destination, service string
		answers              bool
	}
	rates := map[key]float64{}
	for i := range b.Records {
		s := sampleOf(&b.Records[i], b.Duration)
		if v.ignores(s.Dst) || !selected(&s) {
			continue
		}
		k := key{destination: s.Dst.String(), service: protocolName(s.Protocol, 0)}
		if flow.IsService(s.DstPort) {
			k.service = protocolName(s.Protocol, s.DstPort)
		} else if flow.IsService(s.SrcPort) {
			k.service = protocolName(s.Protocol, s.SrcPort)
			k.answers = true
		}
		rates[k] += 8 * float64(s.Length) * s.Packets / b.Duration.Seconds()
	}
	var out []*pb.TakenService
	for k, bits := range rates {
		out = append(out, &pb.TakenService{Destination: k.destination, Service: k.service, Answers: k.answers, BitsPerSecond: bits})
	}
	slices.SortFunc(out, func(a, b *pb.TakenService) int {
		return cmp.Or(
			cmp.Compare(b.GetBitsPerSecond(), a.GetBitsPerSecond()),
			cmp.Compare(a.GetDestination(), b.GetDestination()),
			cmp.Compare(a.GetService(), b.GetService()),
		)
	})
	return out[:min(len(out), mostShown)]
}

// notes say why the figures may be wrong.
func (e *estimator) notes() []string {
	s := e.traffic.Current
	out := slices.Clone(e.traffic.Notes)
	if s.Interval() > s.To.Sub(s.From) {
		out = append(out, "the rates are uncertain until the exporters' active timeout has passed")
	}
	if e.traffic.Onset.IsZero() && e.Reported.Sub(s.From) > s.To.Sub(s.From)/10 && e.Reported.Before(s.To) {
		out = append(out, "the rates are averages that include time before the attack was reported: the attack may be larger")
	}
	if len(s.Duplicates) > 0 {
		out = append(out, flow.DuplicatesNote(s.Duplicates))
	}
	if len(s.Silent) > 0 || s.Lost > flow.MaxLost {
		out = append(out, "flows are missing, because an exporter is silent or datagrams were lost: more may arrive")
	}
	if len(e.unsure) > 0 {
		var names []string
		for _, t := range e.unsure {
			names = append(names, t.String())
		}
		out = append(out, fmt.Sprintf("the flows do not tell %s of each packet: the rules may take less", strings.Join(names, " and ")))
	}
	if b := e.traffic.Baseline; b != nil && b.Learned {
		out = append(out, LearnedNote)
	} else if e.Reported.IsZero() && e.noBaseline() == "" {
		out = append(out, "no attack on the targets is reported: what arrived before counts as legitimate")
	}
	return out
}

// asks reports whether a rule has a component.
func asks(rules []signature.Rule, t flowspec.ComponentType) bool {
	return slices.ContainsFunc(rules, func(r signature.Rule) bool {
		_, has := r.Match.Component(t)
		return has
	})
}

// unsureOf returns the components of the rules that some records do not tell.
func unsureOf(rules []signature.Rule, t *Traffic) []flowspec.ComponentType {
	fields := map[flowspec.ComponentType]missingfields.Fields{
		flowspec.IPProtocol: missingfields.Protocol, flowspec.TCPFlags: missingfields.TCPFlags, flowspec.PacketLength: missingfields.Length,
		flowspec.Port: missingfields.Ports, flowspec.DestinationPort: missingfields.Ports, flowspec.SourcePort: missingfields.Ports,
		flowspec.ICMPType: missingfields.Ports, flowspec.ICMPCode: missingfields.Ports,
	}
	records := t.Current.Records
	if t.Baseline != nil {
		records = slices.Concat(records, t.Baseline.Records)
	}
	var out []flowspec.ComponentType
	for c := flowspec.IPProtocol; c <= flowspec.FlowLabel; c++ {
		if !asks(rules, c) {
			continue
		}
		lacks := func(r flow.Record) bool { return r.Unknown.Has(fields[c]) }
		switch c {
		case flowspec.DSCP, flowspec.FlowLabel: // no record has them
			lacks = func(flow.Record) bool { return true }
		case flowspec.Fragment:
			finer := slices.ContainsFunc(rules, needsFragmentBits)
			lacks = func(r flow.Record) bool { return finer && !r.FragmentKnown }
		default:
		}
		if slices.ContainsFunc(records, lacks) {
			out = append(out, c)
		}
	}
	return out
}

// needsFragmentBits reports whether a rule asks for more than whether a packet is a later fragment, which ports of 0 show.
func needsFragmentBits(r signature.Rule) bool {
	c, _ := r.Match.Component(flowspec.Fragment)
	for _, op := range c.Ops {
		if op.Value != flowspec.IsFragment {
			return true
		}
	}
	return false
}
