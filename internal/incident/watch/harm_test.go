package watch

import (
	"testing"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Each documented margin, just below and just above it. The line has 1 Gbit/s, of which the usual traffic takes a fifth.
func TestHarmMargins(t *testing.T) {
	load := func(gigabits float64) signature.Rate { return signature.Rate{Bits: gigabits * 1e9} }
	for name, row := range map[string]struct {
		senders      impact.Health
		well, harmed float64
		set          func(*evidence, float64) // nil: the figures are the unusual load
	}{
		"a flood":                {well: 0.84, harmed: 0.86},
		"a TCP crowd":            {senders: impact.Health{TCP: true}, well: 1.04, harmed: 1.06},
		"what a limit passes":    {senders: impact.Health{Limited: true}, well: 1.04, harmed: 1.06},
		"a few UDP streams":      {senders: impact.Health{Transfer: true}, well: 1.29, harmed: 1.31},
		"TCP transfers":          {senders: impact.Health{Transfer: true, TCP: true}, well: 2.49, harmed: 2.51},
		"a fall beside a flood":  {well: 0.51, harmed: 0.49, set: func(e *evidence, v float64) { e.Left = v }},
		"a fall beside a stream": {impact.Health{Transfer: true}, 0.26, 0.24, func(e *evidence, v float64) { e.Left = v }},
		"a fall under the rules": {well: 0.26, harmed: 0.24, set: func(e *evidence, v float64) { e.LeftUnderRules = v }},
		"what the rules pass":    {well: 0.51, harmed: 0.49, set: func(e *evidence, v float64) { e.Kept = e.Usual.Times(v) }},
		"the port's discards":    {well: 0.04, harmed: 0.06, set: func(e *evidence, v float64) { e.addPort(&pb.PortLoad{DiscardShare: &v}) }},
		"the port's speed":       {well: 1e10, harmed: 1e8, set: func(e *evidence, v float64) { e.addPort(&pb.PortLoad{SpeedBitsPerSecond: v}) }},
		"others on the circuit": {well: 1.59, harmed: 1.61, set: func(e *evidence, v float64) {
			e.circuit = signature.Line{Capacity: load(2), Elsewhere: load(v)}
		}},
	} {
		for figure, want := range map[float64]bool{row.well: false, row.harmed: true} {
			e := evidence{
				Health: &impact.Health{
					Baseline: true, Usual: load(0.2), Kept: load(0.2), Unusual: load(0.3), Left: 1, LeftUnderRules: 1,
					TCP: row.senders.TCP, Transfer: row.senders.Transfer, Limited: row.senders.Limited,
				},
				line: signature.Line{Capacity: load(1)}, rules: true, recentBaseline: true, recentRules: true,
			}
			if row.set == nil {
				e.Unusual = load(figure)
			} else {
				row.set(&e, figure)
			}
			if cause, text := e.harm(); (cause != 0) != want {
				t.Errorf("%s at %g: %v, %s", name, figure, cause, text)
			}
		}
	}
}
