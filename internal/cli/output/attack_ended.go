package output

import (
	"cmp"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// printEndedAttacks prints a table of the recorded attacks that have ended, if there are any.
func (p *Printer) printEndedAttacks(recorded []*pb.AttackSummary) {
	t := &table{head: []string{"CUSTOMER", "TARGET", "VECTOR", "PEAK", "ENDED", "RULES"}, truncatable: []string{"VECTOR", "CUSTOMER", "RULES"}}
	ended := 0
	for _, s := range recorded {
		if s.GetEnded() == nil {
			continue
		}
		ended++
		a := s.GetAttack()
		state := cmp.Or(strings.Join(a.GetMitigations(), ", "), "no: "+strings.ReplaceAll(a.GetWhyCode(), "_", " "))
		t.add(cell{orDash(a.GetCustomer()), bold}, cell{text: orDash(summarizeTargets(a))}, cell{text: orDash(a.GetVector())},
			cell{text: orDash(format.RateIfKnown(a.GetPeakBitsPerSecond()))}, cell{text: p.formatAge(s.GetEnded())}, cell{text: state})
	}
	if ended > 0 {
		p.Sentence("%s ended:", format.Plural(ended, "attack"))
		p.printTable(t)
	}
}
