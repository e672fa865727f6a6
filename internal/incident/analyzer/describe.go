package analyzer

import (
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// volumeTolerance is the share by which two measurements of the same traffic may differ in volume.
const volumeTolerance = 0.1

// attackDescription holds the composition of the attack on a victim, as last measured while the
// attack was near its peak.
type attackDescription struct {
	began        time.Time // first report of the latest attack
	lastAttempt  time.Time // start of the last measurement
	chartedUntil time.Time // the chart is final up to this time
	summary      *pb.AttackSummary

	peak       float64 // highest sampled volume
	lastVolume float64 // volume at the last measurement
	// withRules is true if the summary was measured while rules were active.
	withRules bool
}

// nextChartStart returns the start of the first step that the chart still needs. It goes back at
// most impact.BaselinePeriod, the period for which a store keeps flows.
func (d *attackDescription) nextChartStart(now time.Time) time.Time {
	candidates := []time.Time{d.chartedUntil, d.began.Add(-incident.ChartBefore), now.Add(-impact.BaselinePeriod)}
	return slices.MaxFunc(candidates, time.Time.Compare).Truncate(incident.Step)
}

// updateDescription updates the victim's attack description from a measurement, and returns the
// result for the incident store. If the measurement failed, the last argument explains why, and the
// earlier results are kept.
func (v *victim) updateDescription(s *policy.State, m *measurement, failure string) incident.Measurement {
	d := &v.description
	d.lastAttempt = m.began
	if failure == "" && len(m.Composition) == 0 {
		failure = "the flow store has no recent samples of the targets"
	}
	if failure != "" {
		d.recordFailure(failure)
		return incident.Measurement{Description: d.summary}
	}
	v.line.Elsewhere = m.Elsewhere
	volume := flow.Volume(m.Total.Bits/8, m.Total.Packets)
	d.peak = max(d.peak, volume)
	hasRules := len(m.rules.Rules.Rules) > 0
	same := func(other float64) bool { return math.Abs(volume-other) <= volumeTolerance*other }
	fading := !same(d.peak) && !same(d.lastVolume) && hasRules == d.withRules
	d.lastVolume = volume
	switch {
	case volume >= d.peak/2 && fading:
		// The sampled period may include the end of the attack, and would make it look smaller.
	case volume >= d.peak/2:
		d.summary = m.buildSummary(s, v.unknownEffectReason(m))
		d.withRules = hasRules
	case hasRules && !d.withRules:
		d.summary.Services = nil
		d.recordFailure("the attack disappeared from the flows when the rules started, so their effect is unknown: " +
			"it has paused, or routers sample after filtering")
	}
	v.clearUnmeasuredChartRates(m)
	d.chartedUntil = m.chart.Final
	return incident.Measurement{Description: d.summary, Chart: m.chart}
}

// recordFailure adds the reason why there are no newer samples to the summary's list of missing
// data.
func (d *attackDescription) recordFailure(why string) {
	if d.summary.GetSampled() == nil {
		d.summary.Missing = []string{why}
	} else if !slices.Contains(d.summary.GetMissing(), why) {
		d.summary.Missing = append(d.summary.Missing, why)
	}
}

// clearUnmeasuredChartRates sets the rates in the chart to Unknown where the samples cannot
// establish them. Before the first rule, it counts all traffic as passed.
func (v *victim) clearUnmeasuredChartRates(m *measurement) {
	first := m.rules.First
	mayHide := len(m.rules.Rules.Rules) > 0 && !v.samplesBeforeFilter && !m.BeforeFilter
	for i := range m.chart.Steps {
		step := &m.chart.Steps[i]
		switch {
		case first.IsZero() || !step.At.After(first):
			// Up to and including the step of the first rule, all traffic passed for some time.
			step.Passed = step.Offered
			continue
		case v.unknownEffectReason(m) != "", step.At.Add(incident.Step).Before(m.rules.Since):
			// The effect of the rules is unknown, or different rules were active in this step.
			step.Passed = incident.Unknown
		}
		if mayHide && step.Passed > (1-volumeTolerance)*step.Offered {
			// The samples may contain only the traffic that passed.
			step.Offered = incident.Unknown
		}
	}
}

// hiddenTrafficReason explains why the samples lack the traffic that an upstream removes.
func hiddenTrafficReason(r *impact.ActiveRules) string {
	if r.Diverted {
		return "traffic that the scrubbing centre removes is not sampled"
	}
	return "traffic that a provider discards is not sampled"
}

// unknownEffectReason explains why the samples cannot show how much traffic the rules pass. It
// returns "" if they can.
func (v *victim) unknownEffectReason(m *measurement) string {
	switch {
	case m.rules.Upstream != 0:
		return hiddenTrafficReason(m.rules)
	case m.Redirected > 0:
		return "traffic that the scrubber returns is not measured"
	case m.MayBypass:
		return incident.UnmatchedExporter
	case len(v.Rows) > 0:
		return v.Rows[0].Effect.Contradiction
	default:
		return ""
	}
}

// buildSummary returns the attack's composition and the traffic delivered to each service, with
// notes on any data that is missing.
func (m *measurement) buildSummary(s *policy.State, unknownEffectReason string) *pb.AttackSummary {
	out := &pb.AttackSummary{Sampled: timestamppb.New(m.To), Composition: m.Composition, Services: m.Deliveries}
	note := func(applies bool, text string) {
		if applies {
			out.Missing = append(out.Missing, text)
		}
	}
	if m.Baseline {
		out.UsualBitsPerSecond = new(m.Usual.Bits)
	}
	if unknownEffectReason != "" {
		out.Services = nil
		note(true, "the effect of the rules is unknown: "+unknownEffectReason)
	}
	note(!m.Baseline, "the flow store has no flows from before the attack, so the usual traffic and the services are unknown")
	note(m.Baseline && m.Thin, "there are too few samples from before the attack to identify the services")
	note(len(m.Silent) > 0, "an exporter is silent, so some traffic is missing")
	note(m.Gaps > flow.MaxLost, describeLostDatagrams(m.Measurement))
	if len(out.GetServices()) > 0 && m.victim.Capacity == 0 {
		if len(m.rules.Rules.Rules) == 0 {
			// Without rules or a capacity, every service would show 100 % delivered.
			out.Services = nil
		}
		note(true, "no capacity is stated for the targets, so the services' loss from congestion is unknown")
	}
	note(!replaceExportersWithRouterNames(s, out.GetComposition()), "the flow store does not record where the traffic enters")
	return out
}

// replaceExportersWithRouterNames replaces exporter addresses in the composition with router names.
// It reports whether the composition has a breakdown by router or interface.
func replaceExportersWithRouterNames(s *policy.State, composition []*pb.Breakdown) (found bool) {
	names := map[string]string{}
	for router := range s.Routers() {
		names[router.Address.String()] = string(router.Name)
	}
	for _, b := range composition {
		if b.GetDimension() != impact.RouterDimension && b.GetDimension() != impact.InterfaceDimension {
			continue
		}
		found = true
		for _, part := range b.GetParts() {
			address, _, _ := strings.Cut(part.GetValue(), " ")
			if name := names[address]; name != "" {
				part.Value = name + strings.TrimPrefix(part.GetValue(), address)
			}
		}
	}
	return found
}
