package plot

import (
	"fmt"
	"html/template"
	"math"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/format"
)

// maxLayers is the number of layers that get a colour. Readers cannot tell more colours apart.
const maxLayers = 5

// Stack is a chart of offered traffic that is divided into coloured layers. Of the embedded Curve,
// Arrives is the height of the stack, and Through is the delivered traffic, drawn as a line. All
// series must have the same length.
type Stack struct {
	Curve
	// Layers holds the parts of the offered traffic from the bottom up. Only their proportions are
	// used, so that the stack is never higher than the recorded peak.
	Layers []Layer
	// ProbeLoss holds the fraction of lost probes. Steps with loss are marked on the time axis.
	ProbeLoss []float64
}

// Layer is a named part of the offered traffic.
type Layer struct {
	Name  string
	Rates []float64
}

// Key is an entry of a legend: the CSS class of a shape, and its meaning.
type Key struct{ Class, Text string }

// layerTops returns the upper edge of each coloured layer. It also reports whether traffic remains
// above them that belongs to a further layer, or to none.
func (s Stack) layerTops() (tops [][]float64, remainder bool) {
	tops = make([][]float64, min(len(s.Layers), maxLayers))
	for i := range tops {
		tops[i] = make([]float64, len(s.Arrives))
	}
	// Flow samples show a flood before a detector names its vector, so a step without layers keeps
	// the shares of the step after it.
	shares := make([]float64, len(s.Layers)) // cumulative, from the bottom up
	for step, height := range slices.Backward(s.Arrives) {
		if sum := s.LayerSum(step); sum > 0 {
			for i := range shares {
				shares[i] = Stack{Layers: s.Layers[:i+1]}.LayerSum(step) / sum
			}
		}
		covered := 0.0
		for i := range tops {
			covered = shares[i]
			tops[i][step] = height * covered
		}
		remainder = remainder || height > 0 && covered < 1
	}
	return tops, remainder
}

// LayerSum returns the sum of the known rates of all layers in one step.
func (s Stack) LayerSum(step int) float64 {
	sum := 0.0
	for _, l := range s.Layers {
		if l.Rates[step] > 0 {
			sum += l.Rates[step]
		}
	}
	return sum
}

// Draw returns the stack as an SVG element with axes and marks.
func (s Stack) Draw() template.HTML {
	var b strings.Builder
	scale := s.axisMax()
	tops, remainder := s.layerTops()
	if remainder {
		area, _ := svgPaths(s.Arrives, scale)
		fmt.Fprintf(&b, `<path class="layer" d="%s"/>`, area)
	}
	for i, top := range slices.Backward(tops) {
		area, _ := svgPaths(top, scale)
		fmt.Fprintf(&b, `<path class="layer c%d" d="%s"/>`, i, area)
	}
	onAxis := slices.Repeat([]float64{math.NaN()}, len(s.ProbeLoss))
	for step, share := range s.ProbeLoss {
		if share > 0 {
			onAxis[step] = 0
		}
	}
	_, loss := svgPaths(onAxis, scale)
	_, delivered := svgPaths(s.Through, scale)
	fmt.Fprintf(&b, `<path class="loss" d="%s"/><path class="delivered" d="%s"/>`, loss, delivered)
	return s.drawWith(b.String())
}

// Keys returns the legend of the shapes that Draw draws.
func (s Stack) Keys() []Key {
	var keys []Key
	tops, remainder := s.layerTops()
	for i := range tops {
		keys = append(keys, Key{fmt.Sprint("layer c", i), "Offered: " + s.Layers[i].Name})
	}
	if remainder {
		keys = append(keys, Key{"layer", "Offered: not classified"})
	}
	if (Curve{Through: s.Through}).Top() > 0 {
		keys = append(keys, Key{"delivered", "Delivered: all traffic"})
	}
	if s.drawnCapacity() > 0 {
		keys = append(keys, Key{"level", "Capacity: " + format.Rate(s.Capacity)})
	} else if s.Capacity > 0 {
		keys = append(keys, Key{"", "Capacity: " + format.Rate(s.Capacity) + ", above the chart"})
	}
	if worst := (Curve{Arrives: s.ProbeLoss}).Top(); worst > 0 {
		keys = append(keys, Key{"loss", "Probe loss, up to " + format.Percent(worst)})
	}
	if slices.ContainsFunc(s.Arrives, math.IsNaN) {
		keys = append(keys, Key{"gap", "No data"})
	}
	return keys
}
