package signal

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// mayMatchWithMoreReports reports whether a policy would act on the signal if more detectors
// reported the attack, or with higher confidence.
func mayMatchWithMoreReports(seen *selection.ReportedAttack, s *policy.State) bool {
	customer, r := draft.CustomerOf(s, space.Outermost(seen.Targets), s.Safeguards())
	if r.Code != "" {
		return false
	}
	sure := *seen
	sure.JointConfidence = 1
	for i := range inventory.MaxQuorum {
		sure.Confirming = append(slices.Clip(sure.Confirming), &record.Attack{Source: fmt.Sprint(i)})
	}
	pol := selection.PolicyFor(s, &sure, customer)
	return pol != nil && pol.Mode != inventory.ModeObserve
}

// recordAttackIfChanged adds a record of the attack to d, the decision on a signal that starts
// nothing new, and returns the result. It records only the first signal of an attack, significant
// changes and an occasional refresh, so that a flood of signals does not flood the log. It refuses
// a further unmitigated attack from a detector that already has MaxUnanswered of them.
func recordAttackIfChanged(s *policy.State, d decision.Decision, attack *policy.PutAttack, e policy.Entry) decision.Decision {
	next := attack.Attack
	att, known := s.Attack(next.Source, next.AttackID)
	running := known && !att.Ended
	if running {
		next.Mitigation = att.Mitigation
	}
	m, ok := s.Mitigation(next.Mitigation)
	if ok && m.EndedByPerson() {
		return d // Keep the stored record, which links the attack to its withdrawn mitigation.
	}
	if !ok || m.Phase != record.Active && m.Phase != record.Pending {
		next.Mitigation, next.Unanswered = 0, true
	}
	needed := ok && lifecycle.MustPersistNewTargets(m, &att, &next)
	if running && !needed && !selection.AttackChangeWorthLogging(&att, &next, ok && len(m.Causes)+m.MoreCauses > 1, e.At) {
		return d
	}
	newlyUnanswered := next.Unanswered && !(known && att.Unanswered)
	if n := s.UnansweredCount(next.Source); newlyUnanswered && n >= selection.MaxUnanswered {
		return decision.Refusef(reason.TooManyUnanswered, "%s reports %s that nothing was done about in the last %s, the most that is remembered: %s; "+
			"its further attacks are judged when some of these are older", next.Source, format.Plural(n, "attack"), policy.AttackWindow, d.Verdict.Reason.Text)
	}
	d.Changes = append(d.Changes, &policy.PutAttack{Attack: next})
	return d
}
