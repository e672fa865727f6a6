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
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// attackGrowthPeriod is the time after its first report during which an attack may still grow.
// During this time, the worst-case estimate assumes that the attack will exhaust a rate limit that
// it does not reach yet.
const attackGrowthPeriod = 2 * time.Minute

// estimator estimates the effect of a set of rules that are not announced yet. It holds three
// results: the expected effect, and the mildest and the harshest effect that the samples allow.
type estimator struct {
	*Query
	traffic    *Traffic
	legitimate *signature.Legitimate // nil without a baseline
	current    signature.Window
	rules      []signature.Rule
	// unknownComponents lists the component types that the rules test but that some samples do not
	// show.
	unknownComponents []flowspec.ComponentType
	harshestRules     []signature.Rule
	expected          signature.Effect
	mildest           signature.Effect
	harshest          signature.Effect
}

func newEstimator(q *Query, t *Traffic, l *signature.Legitimate) (*estimator, error) {
	e := &estimator{Query: q, traffic: t, legitimate: l, rules: q.estimatorRules()}
	var err error
	e.current, err = q.windowWithoutStatus(t.Current)
	if err != nil {
		return nil, err
	}
	if t.NeighboursBaseline != nil {
		if err := checkSamplingRates(t.NeighboursBaseline.Records); err != nil {
			return nil, err
		}
	}
	e.unknownComponents = findUnknownComponents(e.rules, t)
	// It is unknown how much a scrubber returns, so all redirected traffic counts as dropped.
	rules := mapRules(e.rules, func(r *signature.Rule) {
		if r.Redirect {
			r.Redirect = false
			r.Limit = 0
		}
	})
	e.expected = e.measureEffect(rules)
	e.harshestRules = withoutComponents(rules, e.unknownComponents)
	e.harshest = e.expected
	if len(e.unknownComponents) == 0 {
		e.mildest = e.expected
	}
	if len(e.unknownComponents) > 0 || slices.ContainsFunc(rules, IsRateLimit) {
		mayGrow := !q.Reported.IsZero() && t.Current.To.Sub(q.Reported) < attackGrowthPeriod
		e.harshestRules = mapRules(e.harshestRules, func(r *signature.Rule) {
			r.Routers = 1 // All traffic may enter at a single router.
			if mayGrow && IsRateLimit(*r) {
				r.Limit = 0
			}
		})
		e.harshest = e.measureEffect(e.harshestRules)
	}
	return e, nil
}

// windowWithoutStatus converts samples to a window without their forwarding status. That status
// reflects the active rules, not the rules to be estimated.
func (v *Victim) windowWithoutStatus(s *flow.Samples) (signature.Window, error) {
	w, err := v.Window(s.Records, s.To.Sub(s.From))
	for i := range w.Samples {
		w.Samples[i].Forwarded = false
		w.Samples[i].Dropped = false
	}
	return w, err
}

func (e *estimator) measureEffect(rules []signature.Rule) signature.Effect {
	return signature.Measure(e.legitimate, e.current, signature.Window{}, rules)
}

// estimateImpact returns the estimated impact of the query's rules on the traffic t. The baseline
// model l may be nil.
func estimateImpact(q *Query, t *Traffic, l *signature.Legitimate) (*pb.Impact, error) {
	e, err := newEstimator(q, t, l)
	if err != nil {
		return nil, err
	}
	out := &pb.Impact{From: timestamppb.New(t.Current.From), To: timestamppb.New(t.Current.To), Notes: e.notes()}
	out.WantedUnknown = e.noBaselineReason()
	if len(e.current.Samples) == 0 && out.GetWantedUnknown() != "" {
		return &pb.Impact{Unknown: "no traffic of the customer was seen", Notes: t.Notes}, nil
	}
	out.Arriving = e.expected.Total.Bits
	out.Taken = e.droppedRate().toProto()
	if out.GetWantedUnknown() != "" {
		return out, nil
	}
	out.WantedFrom = timestamppb.New(t.Baseline.From)
	out.WantedTo = timestamppb.New(t.Baseline.To)
	bits, percent := e.legitimateLoss()
	out.Wanted = bits.toProto()
	out.WantedPercent = percent.toProto()
	out.Most = e.largestAffectedServices()
	if e.expected.HasEnoughSamples() {
		out.AttackPercent = e.droppedAttackShare().times(100).toProto()
	}
	if worst := e.expected.Worst; !e.expected.Thin && len(e.unknownComponents) == 0 && worst.IsPrecise() {
		out.ServiceLostShare = wrapperspb.Double(worst.Share)
		if worst.Share > 0 {
			out.Service = ServiceName(e.expected.Service)
		}
	}
	out.DoubtfulBitsPerSecond = DoubtfulDropRate(&e.expected)
	return out, e.addDeliveries(out)
}

// noBaselineReason returns the reason why the legitimate traffic is unknown, or "" if it is known.
func (e *estimator) noBaselineReason() string {
	t := e.traffic
	switch {
	case t.Baseline == nil:
		return "no flows were recorded before the attack"
	case len(t.Baseline.Records) == 0 && (t.NeighboursBaseline == nil || len(t.NeighboursBaseline.Records) == 0):
		return "no traffic of the customer was seen before the attack"
	}
	return ""
}

// droppedRate returns the rate of the current traffic that the rules drop or redirect, in bits per
// second.
func (e *estimator) droppedRate() confidenceInterval {
	if !slices.ContainsFunc(e.rules, dropsOrRedirects) {
		return confidenceInterval{}
	}
	s := e.traffic.Current
	period := &Baseline{Records: s.Records, From: s.From, To: s.To, Duration: s.To.Sub(s.From)}
	hit, rest := tallyRecords(&e.Victim, period, func(s *signature.Sample) bool { return isDroppedOrRedirected(e.harshestRules, s) })
	matched := shareInterval(hit.intervalFor(hit.bits), rest.intervalFor(rest.bits))
	total := e.expected.Total.Bits
	if hit.bits == 0 {
		return matched.times(total)
	}
	return confidenceInterval{total * matched.low * e.mildest.Dropped.Bits / hit.bits, min(total*matched.high*e.harshest.Dropped.Bits/hit.bits, total)}
}

// droppedAttackShare returns the share of the attack that the rules drop or redirect.
func (e *estimator) droppedAttackShare() confidenceInterval {
	droppedShare := func(effect *signature.Effect) confidenceInterval {
		if effect.Samples == 0 || effect.Attack.Bits <= 0 {
			return confidenceInterval{}
		}
		passed := min(effect.Passed.Bits/effect.Attack.Bits, 1)
		return shareInterval(poissonInterval((1-passed)*effect.Samples), poissonInterval(passed*effect.Samples))
	}
	if !slices.ContainsFunc(e.rules, dropsOrRedirects) {
		return confidenceInterval{}
	}
	return confidenceInterval{droppedShare(&e.mildest).low, max(droppedShare(&e.harshest).high, droppedShare(&e.expected).high)}
}

// legitimateLoss returns the legitimate traffic that the rules drop or redirect, in bits per second
// and as a percentage of the whole customer's bytes.
func (e *estimator) legitimateLoss() (bits, percent confidenceInterval) {
	if !slices.ContainsFunc(e.rules, dropsOrRedirects) {
		return confidenceInterval{}, confidenceInterval{}
	}
	t := e.traffic
	lost := confidenceInterval{e.mildest.Lost.Bits, e.harshest.Lost.Bits}
	matching := e.harshestRules
	// A flow record has only a mean packet length, which may hide packets that a length condition
	// matches. The bounds from signature.Measure allow for that, but they refer to packets or
	// bytes, whichever is worse. The upper bound is therefore capped at the loss that the same
	// rules would cause without their length conditions.
	if usesComponent(e.rules, flowspec.PacketLength) {
		anyLength := withoutComponents(e.harshestRules, []flowspec.ComponentType{flowspec.PacketLength})
		bound := min(e.measureEffect(anyLength).Lost.Bits, e.harshest.Loss.High*e.harshest.Usual.Bits)
		if bound > 2*lost.high {
			matching = anyLength
		}
		lost.low = min(lost.low, e.mildest.Loss.Low*e.mildest.Usual.Bits)
		lost.high = max(lost.high, bound)
	}
	hit, rest := tallyRecords(&e.Victim, t.Baseline, func(s *signature.Sample) bool { return isDroppedOrRedirected(matching, s) })
	if neighbours := e.neighbours(); neighbours != nil && t.NeighboursBaseline != nil {
		_, others := tallyRecords(neighbours, t.NeighboursBaseline, func(*signature.Sample) bool { return false })
		rest = rest.plus(others)
		if hit.singleSampleRate == 0 && len(t.Baseline.Records) == 0 {
			// Assume that the targets are sampled at the same rate as the customer's other
			// addresses.
			hit.singleSampleRate = others.singleSampleRate
		}
	}
	// signature.Measure assumes that clients also use other ports than the sampled ones, which
	// lowers the estimated loss. A discard may well hit exactly the sampled ports again, so the
	// upper bound covers all matched baseline samples.
	if !slices.ContainsFunc(e.harshestRules, IsRateLimit) {
		seen, _ := tallyRecords(&e.Victim, t.Baseline, func(s *signature.Sample) bool { return isDroppedOrRedirected(e.harshestRules, s) })
		lost.high = max(lost.high, seen.bits)
	}
	all := hit.bits + rest.bits
	bits = confidenceInterval{hit.intervalFor(lost.low).low, hit.intervalFor(lost.high).high}
	left := confidenceInterval{rest.intervalFor(max(all-lost.high, 0)).low, rest.intervalFor(max(all-lost.low, 0)).high}
	age := t.Current.To.Sub(t.Baseline.To)
	hitDrift := hit.relativeDriftAfter(age)
	restDrift := rest.relativeDriftAfter(age)
	// The dropped and the remaining traffic rarely drift to opposite extremes together, so their
	// deviations are added in quadrature.
	both := math.Hypot(hitDrift, restDrift) / max(hitDrift+restDrift, minDrift)
	return bits.widenedByDrift(hitDrift), shareInterval(bits.widenedByDrift(hitDrift*both), left.widenedByDrift(restDrift*both)).times(100)
}

// largestAffectedServices returns the largest baseline services that the rules may drop, limit or
// redirect.
func (e *estimator) largestAffectedServices() []*pb.TakenService {
	return e.LargestServices(e.traffic.Baseline, func(s *signature.Sample) bool { return isDroppedOrRedirected(e.harshestRules, s) })
}

// LargestServices returns up to five services with the highest bit rates in the baseline, counting only the
// samples for which the function selected returns true.
func (v *Victim) LargestServices(b *Baseline, selected func(*signature.Sample) bool) []*pb.TakenService {
	const mostShown = 5
	type key struct {
		destination, service string
		answers              bool
	}
	rates := map[key]float64{}
	for i := range b.Records {
		s := sampleFromRecord(&b.Records[i], b.Duration)
		if v.ignores(s.Dst) || !selected(&s) {
			continue
		}
		k := key{destination: s.Dst.String(), service: protocolName(s.Protocol, 0)}
		if flow.IsServicePort(s.DstPort) {
			k.service = protocolName(s.Protocol, s.DstPort)
		} else if flow.IsServicePort(s.SrcPort) {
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

// notes returns the caveats that explain why the estimate may be inaccurate.
func (e *estimator) notes() []string {
	s := e.traffic.Current
	out := slices.Clone(e.traffic.Notes)
	if s.TypicalRecordDuration() > s.To.Sub(s.From) {
		out = append(out, "the rates are uncertain until the exporters' active timeout has passed")
	}
	if e.traffic.Onset.IsZero() && e.Reported.Sub(s.From) > s.To.Sub(s.From)/10 && e.Reported.Before(s.To) {
		out = append(out, "the rates are averages that include time before the attack was reported: the attack may be larger")
	}
	if len(s.Duplicates) > 0 {
		out = append(out, flow.DuplicatesNote(s.Duplicates))
	}
	if len(s.Silent) > 0 || s.Lost > flow.MaxLost {
		out = append(out, "flows are missing, because an exporter is silent or datagrams were lost: the real traffic may be higher")
	}
	if len(e.unknownComponents) > 0 {
		var names []string
		for _, t := range e.unknownComponents {
			names = append(names, t.String())
		}
		out = append(out, fmt.Sprintf("the flows lack %s for some packets: the rules may match less traffic than estimated", strings.Join(names, " and ")))
	}
	if b := e.traffic.Baseline; b != nil && b.Learned {
		out = append(out, LearnedNote)
	} else if e.Reported.IsZero() && e.noBaselineReason() == "" {
		out = append(out, "no attack on the targets is reported: the earlier traffic counts as legitimate")
	}
	return out
}

// usesComponent reports whether any of the rules has a component of type t.
func usesComponent(rules []signature.Rule, t flowspec.ComponentType) bool {
	return slices.ContainsFunc(rules, func(r signature.Rule) bool {
		_, has := r.Match.Component(t)
		return has
	})
}

// findUnknownComponents returns the component types that the rules test but that some current or
// baseline records do not show.
func findUnknownComponents(rules []signature.Rule, t *Traffic) []flowspec.ComponentType {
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
		if !usesComponent(rules, c) {
			continue
		}
		lacks := func(r flow.Record) bool { return r.Unknown.Has(fields[c]) }
		switch c {
		case flowspec.DSCP, flowspec.FlowLabel: // Flow records do not store these fields.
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

// needsFragmentBits reports whether the rule tests a fragment bit other than IsFragment. IsFragment
// alone can be inferred from zero ports.
func needsFragmentBits(r signature.Rule) bool {
	c, _ := r.Match.Component(flowspec.Fragment)
	for _, op := range c.Ops {
		if op.Value != flowspec.IsFragment {
			return true
		}
	}
	return false
}
