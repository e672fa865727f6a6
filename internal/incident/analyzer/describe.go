package analyzer

import (
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// noise is the share by which the volumes of two measurements of the same traffic may differ.
const noise = 0.1

// description is what a victim's attack consists of, as of the last time at which it was near its peak.
type description struct {
	began   time.Time // the first report of the latest attack
	at      time.Time // of the last attempt
	charted time.Time // up to when the chart is final
	summary *pb.AttackSummary

	peak      float64 // the highest volume in the samples
	last      float64 // the volume at the last measurement
	withRules bool    // the services were measured under rules
}

// chartFrom is the first step that the chart lacks, as far back as a store keeps flows.
func (d *description) chartFrom(now time.Time) time.Time {
	candidates := []time.Time{d.charted, d.began.Add(-incident.ChartBefore), now.Add(-impact.BaselinePeriod)}
	return slices.MaxFunc(candidates, time.Time.Compare).Truncate(incident.Step)
}

// describe takes a measurement, or why it failed. After a failure, what earlier ones have found stays.
func (v *victim) describe(s *policy.State, m *measurement, failure string) incident.Measurement {
	d := &v.description
	d.at = m.began
	if failure == "" && len(m.Composition) == 0 {
		failure = "the flow store has no recent samples of the targets"
	}
	if failure != "" {
		d.fail(failure)
		return incident.Measurement{Description: d.summary}
	}
	v.line.Elsewhere = m.Elsewhere
	volume := flow.Volume(m.Total.Bits/8, m.Total.Packets)
	d.peak = max(d.peak, volume)
	hasRules := len(m.rules.Rules.Rules) > 0
	same := func(other float64) bool { return math.Abs(volume-other) <= noise*other }
	fading := !same(d.peak) && !same(d.last) && hasRules == d.withRules
	d.last = volume
	switch {
	case volume >= d.peak/2 && fading: // the period may hold the attack's end, and would describe a smaller one
	case volume >= d.peak/2:
		d.summary = m.summary(s, v.unsure(m))
		d.withRules = hasRules
	case hasRules && !d.withRules:
		d.summary.Services = nil
		d.fail("the attack left the flows as the rules began, so their effect is unknown: it has paused, or routers sample after filtering")
	}
	v.leaveGaps(m)
	d.charted = m.chart.Final
	return incident.Measurement{Description: d.summary, Chart: m.chart}
}

// fail notes why there are no newer samples.
func (d *description) fail(why string) {
	if d.summary.GetSampled() == nil {
		d.summary.Missing = []string{why}
	} else if !slices.Contains(d.summary.GetMissing(), why) {
		d.summary.Missing = append(d.summary.Missing, why)
	}
}

// leaveGaps removes from a chart the figures that its samples do not support.
func (v *victim) leaveGaps(m *measurement) {
	first := m.rules.First
	mayHide := len(m.rules.Rules.Rules) > 0 && !v.beforeFilter && !m.BeforeFilter
	for i := range m.chart.Steps {
		step := &m.chart.Steps[i]
		switch {
		case first.IsZero() || !step.At.After(first): // up to the step in which the first rule began, everything passed for a time
			step.Passed = step.Offered
			continue
		case v.unsure(m) != "", step.At.Add(incident.Step).Before(m.rules.Since): // or other rules were in force
			step.Passed = incident.Unknown
		}
		if mayHide && step.Passed > (1-noise)*step.Offered { // the samples may hold only what passes
			step.Offered = incident.Unknown
		}
	}
}

// unsure says why samples do not tell what the rules pass; empty: they do.
func (v *victim) unsure(m *measurement) string {
	switch {
	case m.rules.Upstream != 0:
		return "what a provider discards is not sampled"
	case m.Redirected > 0:
		return "what the scrubber returns is not measured"
	case m.MayBypass:
		return incident.UnmatchedExporter
	case len(v.Rows) > 0:
		return v.Rows[0].Effect.Contradiction
	default:
		return ""
	}
}

// summary returns the composition and the services, and what is missing of them.
func (m *measurement) summary(s *policy.State, unsure string) *pb.AttackSummary {
	out := &pb.AttackSummary{Sampled: timestamppb.New(m.To), Composition: m.Composition, Services: m.Deliveries}
	note := func(applies bool, text string) {
		if applies {
			out.Missing = append(out.Missing, text)
		}
	}
	if m.Baseline {
		out.UsualBitsPerSecond = new(m.Usual.Bits)
	}
	if unsure != "" {
		out.Services = nil
		note(true, "the effect of the rules is unknown: "+unsure)
	}
	note(!m.Baseline, "the flow store has no flows from before the attack, so the usual traffic and the services are unknown")
	note(m.Baseline && m.Thin, "there are too few samples from before the attack to tell its services")
	note(len(m.Silent) > 0, "an exporter is silent, so some traffic is missing")
	note(m.Gaps > flow.MaxLost, lostDatagrams(m.Measurement))
	if len(out.GetServices()) > 0 && m.about.Capacity == 0 {
		if len(m.rules.Rules.Rules) == 0 { // all would read 100 %
			out.Services = nil
		}
		note(true, "no capacity is stated for the targets, so what congestion costs the services is unknown")
	}
	note(!nameRouters(s, out.GetComposition()), "the flow store does not say where the traffic enters")
	return out
}

// nameRouters puts the names of routers in place of the addresses of exporters, and reports whether any exporter is listed.
func nameRouters(s *policy.State, composition []*pb.Breakdown) (found bool) {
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
