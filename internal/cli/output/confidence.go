package output

import (
	"fmt"
	"slices"
	"strings"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// printConfidence prints the combined confidence of m's detectors and their names. It prints
// nothing if m has no confidence and fewer than two detectors.
func (p *Printer) printConfidence(m *pb.Mitigation) {
	var sources []string
	for _, c := range m.GetCauses() {
		if !slices.Contains(sources, c.GetSource()) {
			sources = append(sources, c.GetSource())
		}
	}
	if m.GetConfidence() == 0 && len(sources) < 2 {
		return
	}
	text := "none stated"
	if c := m.GetConfidence(); c > 0 {
		text = fmt.Sprint(c)
	}
	p.printField("confidence", fmt.Sprintf("%s, reported by %s", text, strings.Join(sources, ", ")))
}

// printCollateral prints how many addresses m affects that were not reported as attacked.
func (p *Printer) printCollateral(m *pb.Mitigation) {
	if c := m.GetCollateral(); c != nil {
		p.printStyledField("collateral", cell{fmt.Sprintf("%.10g addresses not reported as attacked (%.1f %% of all affected addresses)",
			c.GetAddresses(), c.GetPercent()), yellow})
	}
}
