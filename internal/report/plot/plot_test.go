package plot

import (
	"math"
	"strings"
	"testing"
	"time"
)

// TestSVGPathsLeaveGapsForUnknownValues checks that svgPaths draws each run of known values as a
// separate subpath, and an isolated value one step wide.
func TestSVGPathsLeaveGapsForUnknownValues(t *testing.T) {
	gap := math.NaN()
	// In the paths, x is the index of a value. The y axis points down: 0 is at 100, and 10 at 0.
	for _, c := range []struct {
		name       string
		values     []float64
		area, line string
	}{
		{"nothing known", []float64{gap, gap}, "", ""},
		{"all known", []float64{0, 5, 10}, "M0,100L0,100 1,50 2,0 2,100Z", "M0,100 1,50 2,0 "},
		{"a gap is not drawn as zero", []float64{10, 10, gap, 5, 5}, "M0,100L0,0 1,0 1,100ZM3,100L3,50 4,50 4,100Z", "M0,0 1,0 M3,50 4,50 "},
		{"isolated value", []float64{gap, 5, gap}, "M1,100L1,50 2,50 2,100Z", "M1,50 2,50 "},
		{"isolated last value", []float64{gap, gap, 5}, "M1,100L1,50 2,50 2,100Z", "M1,50 2,50 "},
	} {
		t.Run(c.name, func(t *testing.T) {
			if area, line := svgPaths(c.values, 10); area != c.area || line != c.line {
				t.Errorf("svgPaths(%v, 10) = %q, %q\nwant %q, %q", c.values, area, line, c.area, c.line)
			}
		})
	}
}

// TestDrawEscapesText checks that Draw and Sparkline escape markup in the alternative text and in
// marks.
func TestDrawEscapesText(t *testing.T) {
	c := Curve{Arrives: []float64{1, 2}, Step: time.Second, Start: time.Unix(0, 0), Alt: `"<script>`, Marks: []Mark{{At: time.Unix(0, 0), Text: "<script>"}}}
	if got := string(c.Draw() + c.Sparkline()); strings.Contains(got, "<script") {
		t.Errorf("SVG contains \"<script\", want it escaped:\n%s", got)
	}
}

// TestUnknownPassedTrafficIsNotFilled checks that the area under the curve is filled only where the
// passed traffic is known, and that the legend explains this.
func TestUnknownPassedTrafficIsNotFilled(t *testing.T) {
	gap := math.NaN()
	for _, row := range []struct {
		name         string
		through      []float64
		fill, legend string
	}{
		{"unknown", []float64{gap, gap, gap}, `class="in" d=""`, "How much of it passed is unknown"},
		{"known later", []float64{gap, 0, 0}, `class="in" d="M1,100L`, "Unfilled: unknown"},
		{"known", []float64{0, 0, 0}, `class="in" d="M0,100L`, "Solid: passed"},
	} {
		c := Curve{Arrives: []float64{5, 5, 5}, Through: row.through, Step: time.Second, Start: time.Unix(0, 0)}
		if got := string(c.Draw()); !strings.Contains(got, row.fill) || !strings.Contains(c.Legend(), row.legend) {
			t.Errorf("%s: want %q in the legend and %q in the SVG, got legend %q and:\n%s", row.name, row.legend, row.fill, c.Legend(), got)
		}
	}
}

// TestDrawLabelsAxes checks that a plot has round rates on its value axis, and times on its time
// axis that begin after the leading steps that Recent has removed.
func TestDrawLabelsAxes(t *testing.T) {
	gap := math.NaN()
	c := Curve{Arrives: []float64{gap, gap, gap, 2e9, 42e9}, Through: make([]float64, 5), Step: 10 * time.Minute, Start: time.Unix(0, 0)}
	// Recent keeps one step before the first traffic, so the plot begins at 00:20.
	got := string(c.Recent(time.Minute).Draw())
	for _, label := range []string{"0bps", "25Gbps", "50Gbps", "00:20", "00:30", "00:40"} {
		if !strings.Contains(got, ">"+label+"<") {
			t.Errorf("SVG lacks the axis label %q:\n%s", label, got)
		}
	}
}

// TestPlotMarksStepsWithoutData checks that steps without data are marked in the plot and explained
// in the legend, while steps with zero traffic are not.
func TestPlotMarksStepsWithoutData(t *testing.T) {
	for want, value := range map[bool]float64{true: math.NaN(), false: 0} {
		c := Curve{Arrives: []float64{5, 5, value, value, 5, 5}, Step: time.Second, Start: time.Unix(0, 0)}
		if got := string(c.Draw()); strings.Contains(got, "M1,0H4M1,10H4") != want || strings.Contains(c.Legend(), "Dotted: no data") != want {
			t.Errorf("value %g: want gap marker and legend entry present = %t, got legend %q and:\n%s", value, want, c.Legend(), got)
		}
	}
}

func TestOnlyValueIsDrawnInsideThePlot(t *testing.T) {
	if _, line := svgPaths([]float64{1}, 2); line != "M0,50 1,50 " {
		t.Errorf("line = %q, want one from x = 0 to x = 1", line)
	}
}
