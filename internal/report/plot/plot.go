// Package plot draws traffic over time as inline SVG. A Curve holds the data, and its shapes have
// the CSS classes "in", "edge", "thru" and "mark", which the page's style sheet colours. The web
// UI, package report and the drill reports use it.
package plot

import (
	"cmp"
	"fmt"
	"html/template"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Curve is a time series of traffic in steps of equal length. NaN marks an unknown value, which is
// drawn as a gap rather than as zero.
type Curve struct {
	// Arrives holds the rates of the offered traffic, and Through the rates of the traffic that
	// passed the rules, in bits per second.
	Arrives, Through []float64
	// Start is the time of the first step. If it is zero, the time axis shows seconds since the
	// start, and there is no value axis.
	Start time.Time
	Step  time.Duration
	Marks []Mark
	// Usual is the baseline rate and Capacity the line's capacity, in bits per second. A value of 0
	// is not drawn.
	Usual, Capacity float64
	Alt             string // text alternative for screen readers
}

// Mark is a labelled point in time, drawn as a vertical line.
type Mark struct {
	At    time.Time
	Text  string
	Class string // optional extra CSS class of the line
}

// Top returns the highest value of both series, or 0 if none is known.
func (c Curve) Top() float64 {
	top := 0.0
	for _, v := range c.Arrives {
		if !math.IsNaN(v) {
			top = max(top, v)
		}
	}
	for _, v := range c.Through {
		if !math.IsNaN(v) {
			top = max(top, v)
		}
	}
	return top
}

// hasValueAxis reports whether the plot has a labelled vertical axis.
func (c Curve) hasValueAxis() bool { return !c.Start.IsZero() && c.Top() > 0 }

// axisMax returns the value at the upper edge of the plot. If there is a value axis, both this
// value and its half are round numbers.
func (c Curve) axisMax() float64 {
	top := c.Top()
	if !c.hasValueAxis() {
		return cmp.Or(top*1.1, 1)
	}
	top = max(top, c.drawnCapacity(), c.Usual)
	unit := math.Pow(10, math.Floor(math.Log10(top)))
	for _, n := range []float64{1, 1.2, 1.6, 2, 3, 4, 5, 6, 8} {
		if n*unit >= top {
			return n * unit
		}
	}
	return 10 * unit
}

// offeredWherePassedIsKnown returns a copy of Arrives with NaN in the steps where Through is unknown.
// Only the remaining steps are shaded, because a shaded area without a solid part means that no
// traffic passed.
func (c Curve) offeredWherePassedIsKnown() []float64 {
	out := slices.Clone(c.Arrives)
	for i, v := range c.Through[:min(len(c.Through), len(out))] {
		if math.IsNaN(v) {
			out[i] = v
		}
	}
	return out
}

// Legend returns a text that explains the shapes that appear in the plot.
func (c Curve) Legend() string {
	var known, unknown bool
	for i, v := range c.offeredWherePassedIsKnown() {
		known = known || !math.IsNaN(v)
		unknown = unknown || math.IsNaN(v) && !math.IsNaN(c.Arrives[i])
	}
	text := "Line: offered. Shaded: dropped. Solid: passed by the rules."
	if !known {
		text = "Line: offered. How much of it passed is unknown."
	} else if unknown {
		text += " Unfilled: unknown."
	}
	if slices.ContainsFunc(c.Arrives, math.IsNaN) {
		text += " Dotted: no data."
	}
	return text + c.levelsLegend()
}

// gapsSVG returns a path that fills the steps without data with dots at full height, because a
// blank area would look like zero traffic.
func (c Curve) gapsSVG() string {
	var b strings.Builder
	for i := 0; i < len(c.Arrives); i++ {
		from := i
		for i < len(c.Arrives) && math.IsNaN(c.Arrives[i]) {
			i++
		}
		for y := 0; y < 100 && i > from; y += 10 {
			fmt.Fprintf(&b, "M%d,%dH%d", max(from-1, 0), y, min(i, len(c.Arrives)-1))
		}
	}
	if b.Len() == 0 {
		return ""
	}
	return `<path class="edge gap" stroke-dasharray="2 6" opacity=".7" d="` + b.String() + `"/>`
}

// shapesSVG returns the paths of both series, in a coordinate system with one horizontal unit per
// step and a height of 100.
func (c Curve) shapesSVG() string {
	top := c.axisMax()
	var b strings.Builder
	area, _ := svgPaths(c.offeredWherePassedIsKnown(), top)
	_, line := svgPaths(c.Arrives, top)
	fmt.Fprintf(&b, `<path class="in" d="%s"/><path class="edge" d="%s"/>`, area, line)
	area, _ = svgPaths(c.Through, top)
	fmt.Fprintf(&b, `<path class="thru" d="%s"/>`, area)
	return b.String()
}

// svgPaths returns the SVG path data of the area under a series and of its upper edge. Each run of
// known values is a separate subpath. An isolated value is drawn one step wide.
func svgPaths(values []float64, top float64) (area, line string) {
	var a, l strings.Builder
	for i := 0; i < len(values); i++ {
		from := i
		var run strings.Builder
		for ; i < len(values) && !math.IsNaN(values[i]); i++ {
			fmt.Fprintf(&run, "%d,%.0f ", i, 100-100*min(1, values[i]/top))
		}
		switch i - from {
		case 0:
			continue
		case 1:
			y := 100 - 100*min(1, values[from]/top)
			fmt.Fprintf(&run, "%d,%.0f ", from+1, y)
			if from > 0 && from == len(values)-1 {
				run.Reset()
				fmt.Fprintf(&run, "%d,%.0f %d,%.0f ", from-1, y, from, y)
				from--
			}
			fmt.Fprintf(&a, "M%d,100L%s%d,100Z", from, run.String(), from+1)
		default:
			fmt.Fprintf(&a, "M%d,100L%s%d,100Z", from, run.String(), i-1)
		}
		l.WriteString("M" + run.String())
	}
	return a.String(), l.String()
}

func (c Curve) innerSVG(attributes, shapes string) string {
	return fmt.Sprintf(`<svg viewBox="0 0 %d 100" preserveAspectRatio="none" %s>%s</svg>`, max(1, len(c.Arrives)-1), attributes, shapes)
}

// maxLabelY is the lowest position to which the labels of marks are stacked, in pixels from the
// top.
const maxLabelY = 92

// maxLabelWidth is the width of a long label on a phone, as a percentage of the plot's width.
const maxLabelWidth = 35

// Draw returns the curve as an SVG element with axes and marks.
func (c Curve) Draw() template.HTML { return c.drawWith(c.shapesSVG()) }

// drawWith returns an SVG element with the curve's axes, gaps, levels and marks around the given
// shapes.
func (c Curve) drawWith(shapes string) template.HTML {
	var b strings.Builder
	class := "plot"
	if c.hasValueAxis() {
		class += " scaled"
	}
	fmt.Fprintf(&b, `<svg class="%s" role="img" aria-label="%s">`, class, template.HTMLEscapeString(c.Alt))
	c.drawValueAxis(&b)
	b.WriteString(c.innerSVG(`y="14%" width="100%" height="70%"`, c.gapsSVG()+shapes))
	c.drawLevels(&b)
	b.WriteString(`<line class="mark" x1="0" x2="100%" y1="84%" y2="84%"/>`)
	whole := c.Step * time.Duration(max(1, len(c.Arrives)-1))
	last, y := -100.0, 12
	for _, m := range c.Marks {
		x := 100 * float64(m.At.Sub(c.Start)) / float64(whole)
		if x < 0 || x > 100 {
			continue
		}
		fmt.Fprintf(&b, `<line class="%s" x1="%.1f%%" x2="%.1f%%" y1="0" y2="84%%"/>`, template.HTMLEscapeString(strings.TrimSpace("mark "+m.Class)), x, x)
		if m.Text == "" {
			continue
		}
		anchor, dx := "start", 8
		if x > 50 {
			anchor, dx = "end", -8
		}
		y += 16
		if x-last > float64(min(maxLabelWidth, 3*len(m.Text))) || y > maxLabelY {
			// The labels of nearby marks are stacked so that they do not overlap.
			y = 12
		}
		last = x
		fmt.Fprintf(&b, `<text x="%.1f%%" y="%d" dx="%d" text-anchor="%s">%s</text>`, x, y, dx, anchor, template.HTMLEscapeString(m.Text))
	}
	c.drawTimeAxis(&b, whole)
	// Text is escaped above, and the rest consists of numbers.
	return template.HTML(b.String() + "</svg>")
}

// drawValueAxis draws the horizontal grid lines. Their labels lie to the left of the plot, where
// the style sheet leaves a margin for the class "scaled".
func (c Curve) drawValueAxis(b *strings.Builder) {
	if !c.hasValueAxis() {
		return
	}
	for i := range 3 {
		fmt.Fprintf(b, `<line x1="0" x2="100%%" y1="%[1]d%%" y2="%[1]d%%" stroke="currentColor" opacity=".25"/><text x="-6" y="%[1]d%%" dy="4" text-anchor="end">%[2]s</text>`,
			84-35*i, format.Rate(c.axisMax()*float64(i)/2))
	}
}

// drawTimeAxis draws the labels of the time axis, which spans the given duration.
func (c Curve) drawTimeAxis(b *strings.Builder, whole time.Duration) {
	if c.Start.IsZero() {
		for i, anchor := range []string{"start", "middle", "middle", "middle", "end"} {
			fmt.Fprintf(b, `<text x="%d%%" y="98%%" text-anchor="%s">%.1f s</text>`, 25*i, anchor, whole.Seconds()*float64(i)/4)
		}
		return
	}
	form := "15:04"
	switch {
	case c.Step >= 24*time.Hour:
		form = "2 Jan"
	case whole >= 12*time.Hour:
		form = "2 Jan 15:04"
	case whole < 10*time.Minute:
		form = time.TimeOnly
	}
	for i, anchor := range []string{"start", "middle", "end"} {
		fmt.Fprintf(b, `<text x="%d%%" y="98%%" text-anchor="%s">%s</text>`, 50*i, anchor, c.Start.Add(whole*time.Duration(i)/2).UTC().Format(form))
	}
}

// Recent returns the curve without the leading steps that have no traffic, so that a recent attack
// fills the plot. It does not shorten the curve below the given duration.
func (c Curve) Recent(least time.Duration) Curve {
	first := slices.IndexFunc(c.Arrives, func(v float64) bool { return v > 0 })
	if first < 0 || c.Step <= 0 || len(c.Through) != len(c.Arrives) {
		return c
	}
	n := max(0, min(first-1, len(c.Arrives)-1-int(least/c.Step)))
	c.Arrives = c.Arrives[n:]
	c.Through = c.Through[n:]
	c.Start = c.Start.Add(time.Duration(n) * c.Step)
	return c
}

// End returns the time at which the last step ends.
func (c Curve) End() time.Time { return c.Start.Add(time.Duration(len(c.Arrives)) * c.Step) }

// Window resamples the series Arrives to the given period and number of steps, and drops the series
// Through. Each new step has the highest value that it overlaps. An empty curve is returned
// unchanged.
func (c Curve) Window(from, until time.Time, steps int) Curve {
	if len(c.Arrives) == 0 {
		return c
	}
	out := c
	out.Start = from
	out.Step = until.Sub(from) / time.Duration(steps)
	out.Arrives = slices.Repeat([]float64{math.NaN()}, steps)
	out.Through = nil
	for i, v := range c.Arrives {
		begins := c.Start.Sub(from) + time.Duration(i)*c.Step
		for j := max(int(begins/out.Step), 0); j < steps && time.Duration(j)*out.Step < begins+c.Step; j++ {
			if math.IsNaN(out.Arrives[j]) || v > out.Arrives[j] {
				out.Arrives[j] = v
			}
		}
	}
	return out
}

// Sparkline returns the curve as a small SVG element without axes or labels.
func (c Curve) Sparkline() template.HTML {
	// The alt text is escaped here, and the rest consists of numbers.
	return template.HTML(c.innerSVG(`class="spark" role="img" aria-label="`+template.HTMLEscapeString(c.Alt)+`"`, c.shapesSVG()))
}

// FromTraffic converts a traffic response of the API into a Curve.
func FromTraffic(t *pb.GetTrafficResponse) Curve {
	c := Curve{Start: t.GetStart().AsTime(), Step: t.GetStep().AsDuration()}
	known := func(v *float64) float64 {
		if v == nil {
			return math.NaN()
		}
		return *v
	}
	for _, p := range t.GetPoints() {
		c.Arrives = append(c.Arrives, known(p.Arrives))
		c.Through = append(c.Through, known(p.Through))
	}
	return c
}
