package plot

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/internal/format"
)

// maxCapacity is how many times higher than the traffic a capacity may be and still be drawn. A higher one would flatten the curve.
const maxCapacity = 5

// drawnCapacity is 0 if the capacity is not drawn.
func (c Curve) drawnCapacity() float64 {
	if c.Capacity > maxCapacity*c.Top() {
		return 0
	}
	return c.Capacity
}

// levels draws the capacity and the usual rate, in a grey that shows on the paper and on the solid area, light or dark.
func (c Curve) levels(b *strings.Builder) {
	line := func(rate float64, dashes string) {
		if rate > 0 && c.scaled() {
			fmt.Fprintf(b, `<line x1="0" x2="100%%" y1="%[1]s%%" y2="%[1]s%%" stroke="#74868d" stroke-width="2" stroke-dasharray="%[2]s"/>`,
				fmt.Sprintf("%.1f", 84-70*min(rate/c.ceiling(), 1)), dashes)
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
		text = " The capacity, " + format.Rate(c.Capacity) + ", is far above."
	}
	if c.Usual > 0 {
		text += " Short dashes: usual traffic, " + format.Rate(c.Usual) + "."
	}
	return text
}
