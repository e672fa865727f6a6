package impact

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// loadSamples is the sample limit for the current load. It gives the rate of a host with 1 % of
	// the packets to within 20 %.
	loadSamples = 3000
	// fewSamples is the number of samples below which the sampling error of a rate exceeds 20 %.
	fewSamples = 25
	// loadChartSteps and loadChartSamples are the number of steps and the sample limit of a load
	// chart. With steady traffic, each step has a sampling error of about 6 %.
	loadChartSteps   = 60
	loadChartSamples = 16_000
)

// sampleLatest samples the victim's traffic over the shortest recent period that gives a reliable
// rate.
func sampleLatest(ctx context.Context, store flow.Sampler, v *Victim, now time.Time) (*flow.Samples, error) {
	o := Observer{Store: store}
	end, period, err := o.CurrentPeriod(ctx, v, now)
	if err != nil {
		return nil, err
	}
	s, err := o.SampleCurrent(ctx, v, end, period, loadSamples)
	if ignoreNoFlows(err) != nil {
		return nil, err
	}
	// An exporter with a long active timeout reports each flow only once in that time.
	longer := time.Minute
	if err == nil {
		if len(s.Records) >= fewSamples && s.TypicalRecordDuration() <= period {
			return s, checkSamplingRates(s.Records)
		}
		longer = min(max(longer, s.TypicalRecordDuration()), BaselinePeriod)
	}
	allSilent := err != nil
	s, err = o.SampleCurrent(ctx, v, end, longer, loadSamples)
	if err != nil {
		return nil, err
	}
	if allSilent && s.TypicalRecordDuration() <= period {
		// The short period had no flows, and no long active timeout explains that. The exporters
		// are silent, which must not be reported as a drop in the load.
		return nil, flow.ErrNoFlows
	}
	return s, checkSamplingRates(s.Records)
}

// DescribeLoad returns the current traffic to the targets, compared with their baseline, and a
// chart of the recent past. The argument last is the length of the period that the chart covers.
func DescribeLoad(ctx context.Context, store flow.Sampler, targets []netip.Prefix, last time.Duration, now time.Time) (*pb.GetLoadResponse, error) {
	v := &Victim{Targets: targets}
	current, err := sampleLatest(ctx, store, v, now)
	if err != nil {
		return nil, err
	}
	o := Observer{Store: store}
	baseline, err := o.baselineForLoadComparison(ctx, v, current.To)
	if err != nil {
		return nil, err
	}
	past, err := o.sample(ctx, v, current.To.Add(-last), current.To, loadChartSamples)
	if err != nil {
		return nil, err
	}
	by := loadDimensions(current.Records)
	traffic := v.compositionBy(by, current.Records, current.To.Sub(current.From))
	out := &pb.GetLoadResponse{
		Sampled:          timestamppb.New(current.To),
		BitsPerSecond:    new(traffic.total.WireBits()),
		PacketsPerSecond: new(traffic.total.Packets),
		Traffic:          v.loadChart(past),
		Missing:          loadCaveats(current),
	}
	var usual *composition
	if baseline != nil {
		usual = v.compositionBy(by, baseline.Records, baseline.Duration)
		out.UsualBitsPerSecond = new(usual.total.WireBits())
	}
	out.Composition = traffic.topTalkers(by, usual)
	return out, nil
}

// baselineForLoadComparison returns the baseline with which to compare the current load, or nil if
// there is none. It normally prefers the detector's learned baseline, which covers more than the
// last few minutes. After a recent steep rise it uses the traffic before the rise instead, because
// a detector soon learns a legitimate increase as normal.
func (o *Observer) baselineForLoadComparison(ctx context.Context, v *Victim, now time.Time) (*Baseline, error) {
	recent, err := o.Baseline(ctx, v, now)
	if err != nil || !o.onset.IsZero() {
		return recent, err
	}
	learned, err := o.learnedBaseline(ctx, v)
	if learned == nil || len(learned.Records) == 0 {
		return recent, err
	}
	return learned, nil
}

func loadCaveats(s *flow.Samples) []string {
	var out []string
	if len(s.Records) == 0 {
		out = append(out, "no packet was sampled: there is little traffic, or no exporter sees it")
	} else if len(s.Records) < fewSamples {
		out = append(out, "the estimates are rough, because they are based on only "+format.Plural(len(s.Records), "sample"))
	}
	return append(out, missingFlowNotes(s)...)
}

// missingFlowNotes returns the reasons why the samples may understate the traffic.
func missingFlowNotes(s *flow.Samples) []string {
	var out []string
	if len(s.Silent) > 0 {
		out = append(out, "an exporter is silent, so some traffic is missing")
	}
	if s.Lost > flow.MaxLost {
		out = append(out, format.Percent(s.Lost)+" of the flow datagrams were lost")
	}
	return out
}

// loadChart returns a chart of the load on the wire, whose last step ends at the end of the
// samples. A step without samples has no value.
func (v *Victim) loadChart(s *flow.Samples) *pb.GetTrafficResponse {
	period := s.To.Sub(s.From)
	// The step is rounded up, so that the chart fits into a terminal.
	step := max((period/loadChartSteps + time.Second - 1).Truncate(time.Second), currentPeriod, s.TypicalRecordDuration())
	rates := make([]signature.Rate, period/step)
	start := s.To.Add(-step * time.Duration(len(rates)))
	for i := range s.Records {
		r := &s.Records[i]
		if at := int(r.Time.Sub(start) / step); !r.Time.Before(start) && at < len(rates) {
			rates[at] = rates[at].Plus(v.rateOf(r, step))
		}
	}
	chart := &pb.GetTrafficResponse{Start: timestamppb.New(start), Step: durationpb.New(step), Estimated: true}
	for _, rate := range rates {
		point := &pb.TrafficPoint{}
		if rate.Packets > 0 {
			point.Arrives = new(rate.WireBits())
		}
		chart.Points = append(chart.Points, point)
	}
	return chart
}

func loadDimensions(current []flow.Record) []dimension {
	portUse := map[uint16]int{}
	for i := range current {
		portUse[current[i].SourcePort]++
		portUse[current[i].DestinationPort]++
	}
	return []dimension{
		{"host", func(r *flow.Record) string { return r.Destination.String() }},
		{"service", func(r *flow.Record) string { return serviceLabel(r, portUse) }},
		{"source", func(r *flow.Record) string { return r.Source.String() }},
		{"source_network", func(r *flow.Record) string { return flow.Network(r.Source).String() }},
		{sourceASDimension, sourceASLabel},
		{"protocol", protocolLabel},
	}
}

// serviceLabel names a flow by its protocol and server port. The server port is the well-known
// port, or else the port that more samples use, or else the lower port.
func serviceLabel(r *flow.Record, portUse map[uint16]int) string {
	if portLabel(r, r.DestinationPort) == "" {
		return protocolLabel(r)
	}
	fromServer := cmp.Or(cmp.Compare(portUse[r.SourcePort], portUse[r.DestinationPort]), cmp.Compare(r.DestinationPort, r.SourcePort)) > 0
	if flow.IsServicePort(r.SourcePort) != flow.IsServicePort(r.DestinationPort) {
		fromServer = flow.IsServicePort(r.SourcePort)
	}
	if fromServer {
		return portLabel(r, r.SourcePort) + " replies"
	}
	return portLabel(r, r.DestinationPort)
}

// topTalkers returns the largest values of each dimension, sorted by bit rate, because bits are
// what fill a line. The argument usual is the composition of the baseline, and may be nil.
func (c *composition) topTalkers(by []dimension, usual *composition) []*pb.Breakdown {
	var out []*pb.Breakdown
	for _, d := range by {
		b := &pb.Breakdown{Dimension: d.name, Distinct: uint32(len(c.parts[d.name]))}
		for _, value := range c.largestValues(d.name, maxCurrentParts, nil) {
			bits := c.parts[d.name][value].Bits
			part := &pb.TrafficPart{Value: value, BitsPerSecond: bits, Share: bits / max(c.total.Bits, 1)}
			if usual != nil && len(usual.parts[d.name]) > 0 {
				part.UsualBitsPerSecond = new(usual.parts[d.name][value].Bits)
				part.UsualShare = new(part.GetUsualBitsPerSecond() / max(usual.total.Bits, 1))
			}
			b.Parts = append(b.Parts, part)
		}
		slices.SortStableFunc(b.GetParts(), func(x, y *pb.TrafficPart) int { return cmp.Compare(y.GetShare(), x.GetShare()) })
		if len(b.GetParts()) > 0 {
			out = append(out, b)
		}
	}
	return out
}
