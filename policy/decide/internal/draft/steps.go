package draft

import (
	"iter"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
)

// stepsInForce yields, for every active mitigation, its current escalation step and the earlier
// steps that it keeps in force.
func stepsInForce(s *policy.State) iter.Seq[*record.Mitigation] {
	return func(yield func(*record.Mitigation) bool) {
		for m := range s.Active() {
			for step := range m.InForce {
				if !yield(step) {
					return
				}
			}
		}
	}
}

// FirstAction returns the action of the first escalation step of m.
func FirstAction(m *record.Mitigation) attack.Action {
	if len(m.Ladder) > 0 {
		return m.Ladder[0].Action
	}
	return m.Action
}
