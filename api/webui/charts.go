package webui

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/report/plot"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// chartPoints is the number of points in a chart. It is four times the maximum length of a series,
// so that the steps of the series are drawn as steps rather than slopes.
const chartPoints = 480

// maxLabels is the number of labels of rule changes that remain legible on a phone.
const maxLabels = 4

// Ranges returns the selectable time ranges. Each range ends at the end of the recorded data.
func (v *incidentView) Ranges() []string { return []string{"5m", "15m", "1h", "6h", "all"} }

// Range returns the time range that the query selects, or "all" by default.
func (v *incidentView) Range() string {
	if text := v.query.Get("range"); slices.Contains(v.Ranges(), text) {
		return text
	}
	return "all"
}

// incidentChart is the chart of the incident page.
type incidentChart struct {
	plot.Stack
	// Note names the source of the data, and the series that were not recorded.
	Note string
}

// Chart returns the incident's traffic in the selected time range: the offered traffic by vector,
// the delivered traffic, the line's capacity, the probe loss and the changes of the rules.
func (v *incidentView) Chart() incidentChart {
	const total = "offered"
	curves := map[string]plot.Curve{total: plot.FromTraffic(v.GetTraffic())}
	for _, s := range v.GetSeries() {
		curves[s.GetName()] = plot.FromTraffic(s.GetChart())
	}
	from, until := v.chartPeriod(curves)
	resample := func(name string) []float64 {
		if c := curves[name]; len(c.Arrives) > 0 {
			return c.Window(from, until, chartPoints).Arrives
		}
		return slices.Repeat([]float64{math.NaN()}, chartPoints)
	}
	s := plot.Stack{ProbeLoss: resample("probe_loss"), Curve: plot.Curve{
		Start: from, Step: until.Sub(from) / chartPoints, Arrives: resample(total), Through: resample("delivered"),
		Capacity: cmp.Or(v.GetAssessment().GetLine().GetCapacityBitsPerSecond(), v.Shown.GetCapacityBitsPerSecond()),
	}}
	// The vectors are in the order of their appearance, so a new one changes no colour.
	for _, vector := range v.GetVectors() {
		if name := total + "/" + vector; curves[name].Top() > 0 {
			s.Layers = append(s.Layers, plot.Layer{Name: attack.Vector(vector).Words(), Rates: resample(name)})
		}
	}
	for step, rate := range s.Arrives {
		if sum := s.LayerSum(step); math.IsNaN(rate) && sum > 0 {
			s.Arrives[step] = sum
		}
	}
	for _, rule := range v.Rules {
		s.Marks = append(s.Marks, historyPlotMarks(rule.M)...)
	}
	// The other mitigations are not loaded, so only their starts are marked.
	for _, id := range v.MoreRules {
		timeline := v.GetTimeline()
		if i := slices.IndexFunc(timeline, func(e *pb.IncidentEvent) bool { return e.GetMitigation() == id }); i >= 0 {
			s.Marks = append(s.Marks, plot.Mark{At: utcTime(timeline[i].GetAt()), Text: timeline[i].GetText()})
		}
	}
	slices.SortStableFunc(s.Marks, func(x, y plot.Mark) int { return x.At.Compare(y.At) })
	s.Marks = filter(s.Marks, func(m plot.Mark) bool { return !m.At.Before(from) })
	mergeNearbyLabels(s.Marks, until.Sub(from)/maxLabels)
	s.Alt = "Offered and delivered traffic, at most " + format.Rate(s.Top())

	note := "Offered traffic is as detectors report it."
	if v.GetTraffic().GetEstimated() {
		note = "Offered traffic is estimated from flow samples, or reported at its peak."
	}
	if len(curves["delivered"].Arrives) > 0 {
		note += " Delivered traffic is an estimate."
	} else {
		note += " Delivered traffic was not recorded."
	}
	if len(curves["probe_loss"].Arrives) == 0 {
		note += " No probes measured this line."
	}
	return incidentChart{s, note}
}

// mergeNearbyLabels replaces the labels of the sorted marks that follow a label within the given
// time by a count in that label. The timeline below the chart lists all changes.
func mergeNearbyLabels(marks []plot.Mark, within time.Duration) {
	for i := 0; i < len(marks); {
		first := &marks[i]
		merged := 0
		for i++; i < len(marks) && marks[i].At.Sub(first.At) < within; i++ {
			marks[i].Text = ""
			merged++
		}
		if merged > 0 {
			first.Text += " +" + formatCount(merged)
		}
	}
}

// chartPeriod returns the part of the recorded period that the query selects.
func (v *incidentView) chartPeriod(curves map[string]plot.Curve) (from, until time.Time) {
	// Series consist of whole steps, and the first rule may precede the incident by a moment.
	from = utcTime(v.GetBegan()).Truncate(incident.Step)
	until = from.Add(incident.Step)
	for _, c := range curves {
		if c.End().After(until) {
			until = c.End()
		}
	}
	if length, err := time.ParseDuration(v.Range()); err == nil {
		from = until.Add(-length)
	}
	return from, until
}
