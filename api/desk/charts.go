package desk

import (
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/report/plot"
	"github.com/tidegate/tidegate/policy/attack"
)

// chartPoints is four times what a series has at most, so that its steps are drawn as steps.
const chartPoints = 480

// chart is a curve whose Alt is also its heading.
type chart struct {
	plot.Curve
	Note string // where the figures come from, or why there are none
}

// Ranges are the time ranges on offer. Each ends where the record does.
func (v *incidentView) Ranges() []string { return []string{"5m", "15m", "1h", "6h", "all"} }

// Range is the selected one.
func (v *incidentView) Range() string {
	if text := v.query.Get("range"); slices.Contains(v.Ranges(), text) {
		return text
	}
	return "all"
}

// Charts returns the offered traffic of each vector, the delivered traffic and the probe loss, on one time axis.
func (v *incidentView) Charts() []chart {
	var out []chart
	delivered := chart{Note: "Not recorded: it takes flow samples."}
	loss := chart{Note: "Not recorded: no probes measured this line."}
	source := "As detectors report it."
	if v.GetTraffic().GetEstimated() {
		source = "Estimated from flow samples."
	}
	for _, s := range v.GetSeries() {
		c := plot.Of(s.GetChart())
		switch kind, vector, _ := strings.Cut(s.GetName(), "/"); kind {
		case "offered":
			c.Alt = "Offered: " + attack.Vector(vector).Words()
			out = append(out, chart{c, source})
		case "delivered":
			delivered = chart{c, "All traffic that reaches the line, estimated from flow samples."}
		case "probe_loss":
			loss = chart{c, "Measured."}
		}
	}
	if total := plot.Of(v.GetTraffic()); len(out) != 1 && total.Top() > 0 {
		total.Alt = "Offered: all vectors"
		out = slices.Insert(out, 0, chart{total, source})
	}
	delivered.Alt = "Delivered"
	loss.Alt = "Probe loss"
	loss.Shares = true
	out = append(out, delivered, loss)

	from := at(v.GetBegan())
	until := from.Add(incident.Step)
	for _, c := range out {
		if c.End().After(until) {
			until = c.End()
		}
	}
	if length, err := time.ParseDuration(v.Range()); err == nil {
		from = until.Add(-length)
	}
	for i := range out {
		out[i].Curve = out[i].Window(from, until, chartPoints)
	}
	for _, rule := range v.Rules {
		out[0].Marks = append(out[0].Marks, marks(rule.M)...)
	}
	slices.SortFunc(out[0].Marks, func(x, y plot.Mark) int { return x.At.Compare(y.At) })
	return out
}

// AttackCurve is the traffic to the targets of the shown attack, from before it began.
func (v *incidentView) AttackCurve() plot.Curve { return summaryCurve(v.Shown) }
