package decide

import (
	"fmt"
	"iter"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/space"
)

// stepsKeptInForce returns the escalation steps of m whose rules stay announced when m moves to the
// given action, such as FlowSpec rules that remain beside a blackhole.
func stepsKeptInForce(m *policy.Mitigation, action attack.Action) []policy.KeptStep {
	var kept []policy.KeptStep
	for step := range m.InForce {
		if step.Action.RouteKind() < action.RouteKind() {
			kept = append(kept, policy.KeptStep{Action: step.Action, Pieces: step.Cut.Pieces, Rules: step.Rules, Services: step.Services})
		}
	}
	return kept
}

// recomputeKeptSteps recomputes the earlier escalation steps that m keeps in force, for its current
// targets and the protected space of the later state. It reports whether any rule changed, and
// describes the coverage that the steps lose. It modifies m, which must be an unshared copy.
func recomputeKeptSteps(m *policy.Mitigation, before, after *policy.State, b *routerBudget) (changed bool, lost []string) {
	var kept []policy.KeptStep
	var sources []flowspec.Match
	for _, k := range m.Kept {
		was := m.AtKeptStep(k)
		variants := slices.DeleteFunc(slices.Clone(was.Variants), func(v flowspec.Match) bool { return sourceNewlyProtected(before, after, v) })
		now := policy.KeptStep{Action: k.Action}
		if len(variants) > 0 && (k.Action.Scrubber != "" || checkRedirectTarget(after, k.Action, m.Targets).Code == "") {
			next := recomputeParts(was, after, variants, b)
			if rules, refusal := makeRules(next.parts, k.Action, limitSharesOf(was)); refusal.Code == "" && len(rules) > 0 {
				now = policy.KeptStep{Action: k.Action, Pieces: next.cut.Pieces, Rules: rules, Services: next.services}
				kept = append(kept, now)
				lost = append(lost, next.lostRuleNotes(m)...)
			}
		}
		if len(variants) < len(was.Variants) && len(variants) > 0 {
			sources = variants
			lost = append(lost, fmt.Sprintf("no longer applies its earlier step (%s) to sources that are now protected", k.Action))
		}
		allowed := space.Intersect(excludeProtectedSpace(after, m.Customer, m.Targets).Pieces, k.Pieces)
		if gone := space.Subtract(allowed, now.Pieces); len(gone) > 0 {
			lost = append(lost, fmt.Sprintf("no longer applies its earlier step (%s) to %s", k.Action, space.List(gone)))
		}
		b.replaceUsage(was, m.AtKeptStep(now))
		changed = changed || !slices.EqualFunc(k.Rules, now.Rules, flowspec.Rule.Equal)
	}
	m.Kept = kept
	if sources != nil {
		m.Matches = sources
	}
	return changed, lost
}

// stepsInForce yields, for every active mitigation, its current escalation step and the earlier
// steps that it keeps in force.
func stepsInForce(s *policy.State) iter.Seq[*policy.Mitigation] {
	return func(yield func(*policy.Mitigation) bool) {
		for m := range s.Active() {
			for step := range m.InForce {
				if !yield(step) {
					return
				}
			}
		}
	}
}
