package plot

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/format"
)

// maxCapacityFactor is the largest ratio of capacity to peak traffic at which the capacity is still
// drawn. A higher capacity would flatten the curve.
const maxCapacityFactor = 5

// drawnCapacity returns the capacity, or 0 if it is too high to be drawn.
func (c Curve) drawnCapacity() float64 {
	if c.Capacity > maxCapacityFactor*c.Top() {
		return 0
	}
	return c.Capacity
}

// drawLevels draws the capacity and the baseline rate as dashed lines. Their grey is visible on
// both the background and the solid area, in light and dark mode.
func (c Curve) drawLevels(b *strings.Builder) {
	line := func(rate float64, dashes string) {
		if rate > 0 && c.hasValueAxis() {
			fmt.Fprintf(b, `<line class="level" x1="0" x2="100%%" y1="%[1]s%%" y2="%[1]s%%" stroke="#74868d" stroke-width="2" stroke-dasharray="%[2]s"/>`,
				fmt.Sprintf("%.1f", 84-70*min(rate/c.axisMax(), 1)), dashes)
		}
	}
	line(c.drawnCapacity(), "14 6")
	line(c.Usual, "4 4")
}

func (c Curve) levelsLegend() string {
	var text string
	switch {
	case c.drawnCapacity() > 0:
		text = " Long dashes: capacity, " + format.Rate(c.Capacity) + "."
	case c.Capacity > 0:
		text = " The capacity, " + format.Rate(c.Capacity) + ", is above the chart's range."
	}
	if c.Usual > 0 {
		text += " Short dashes: usual traffic, " + format.Rate(c.Usual) + "."
	}
	return text
}
