package desk

import (
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/report/plot"
	"github.com/tidegate/tidegate/policy/attack"
)

// chartPoints is the number of points in a chart. It is four times the maximum length of a series,
// so that the steps of the series are drawn as steps rather than slopes.
const chartPoints = 480

// chart is a curve on the incident page. The curve's Alt text is also the chart's heading.
type chart struct {
	plot.Curve
	// Note names the source of the data, or explains why there is none.
	Note string
}

// Ranges returns the selectable time ranges. Each range ends at the end of the recorded data.
func (v *incidentView) Ranges() []string { return []string{"5m", "15m", "1h", "6h", "all"} }

// Range returns the time range that the query selects, or "all" by default.
func (v *incidentView) Range() string {
	if text := v.query.Get("range"); slices.Contains(v.Ranges(), text) {
		return text
	}
	return "all"
}

// Charts returns the charts of the incident page, on a common time axis: the arriving traffic of
// each attack vector, the traffic delivered to the customer, and the packet loss that probes
// measured.
func (v *incidentView) Charts() []chart {
	var out []chart
	delivered := chart{Note: "Not recorded: this chart requires flow samples."}
	loss := chart{Note: "Not recorded: no probes measured this line."}
	source := "As reported by detectors."
	if v.GetTraffic().GetEstimated() {
		source = "Estimated from flow samples."
	}
	for _, s := range v.GetSeries() {
		c := plot.FromTraffic(s.GetChart())
		switch kind, vector, _ := strings.Cut(s.GetName(), "/"); kind {
		case "offered":
			c.Alt = "Offered: " + attack.Vector(vector).Words()
			out = append(out, chart{c, source})
		case "delivered":
			delivered = chart{c, "All traffic that reaches the line, estimated from flow samples."}
		case "probe_loss":
			loss = chart{c, "Measured by probes."}
		}
	}
	if total := plot.FromTraffic(v.GetTraffic()); len(out) != 1 && total.Top() > 0 {
		total.Alt = "Offered: all vectors"
		out = slices.Insert(out, 0, chart{total, source})
	}
	delivered.Alt = "Delivered"
	loss.Alt = "Probe loss"
	loss.Shares = true
	out = append(out, delivered, loss)

	from := utcTime(v.GetBegan())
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
		out[0].Marks = append(out[0].Marks, historyMarks(rule.M)...)
	}
	slices.SortFunc(out[0].Marks, func(x, y plot.Mark) int { return x.At.Compare(y.At) })
	return out
}

// AttackCurve returns the traffic to the targets of the shown attack, including the time before the
// attack began.
func (v *incidentView) AttackCurve() plot.Curve { return summaryCurve(v.Shown) }
