package apply

import (
	"fmt"
	"math"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// maxForecasts limits the number of mitigations that a plan's forecast lists individually.
const maxForecasts = 20

// forecastReplacements describes the running mitigations that the changed documents will replace or
// stop renewing. The apply itself does not alter them, but the next report of each attack is
// evaluated against the new policies.
func (a *applyOperation) forecastReplacements(after *policy.State, e policy.Entry) []string {
	if !slices.ContainsFunc(a.touched, func(r inventory.DocumentRef) bool {
		return r.Kind == inventory.KindPolicy || r.Kind == inventory.KindCustomer || r.Kind == inventory.KindDetector
	}) {
		return nil
	}
	onlyCustomers := !slices.ContainsFunc(a.touched, func(r inventory.DocumentRef) bool {
		return r.Kind == inventory.KindPolicy || r.Kind == inventory.KindDetector
	})
	var out []string
	for m := range a.base.Active() {
		if onlyCustomers && (!a.affectsMitigation(m) || sameSelectors(a.base, after, m.Customer)) {
			// Checking every mitigation against every policy takes seconds in the largest
			// deployments.
			continue
		}
		if m.Origin != record.FromPolicy || m.Phase != record.Active || slices.Contains(a.plan.Ended, m.ID) {
			continue
		}
		for _, cause := range m.Causes {
			if text := forecastNextReport(m, a.base, after, cause, e); text != "" {
				out = append(out, fmt.Sprintf("M%d (%s, policy %s) %s", m.ID, m.Action, m.Policy, text))
				break
			}
		}
	}
	if more := len(out) - maxForecasts; more > 1 {
		out = append(out[:maxForecasts], fmt.Sprintf("the policy changes for %d more running mitigations", more))
	}
	return out
}

// sameSelectors reports whether the customer has the same tags and prefixes in both states, so that
// unchanged policies select the same attacks on it.
func sameSelectors(before, after *policy.State, id inventory.CustomerID) bool {
	old, existed := before.Customer(id)
	next, exists := after.Customer(id)
	return existed && exists && slices.Equal(old.Tags, next.Tags) && slices.Equal(old.Official, next.Official)
}

// forecastNextReport describes how the next report of the attack that the argument cause identifies
// will affect m after the apply. It returns "" if the apply makes no difference.
func forecastNextReport(m *record.Mitigation, before, after *policy.State, cause record.Cause, e policy.Entry) string {
	att, known := before.Attack(cause.Source, cause.AttackID)
	if !known || len(att.Targets) == 0 {
		return ""
	}
	was, now := possiblePolicies(m, before, &att, e), possiblePolicies(m, after, &att, e)
	own := slices.IndexFunc(was, func(p *inventory.Policy) bool { return p.Name == m.Policy })
	if slices.Equal(was, now) {
		return ""
	}
	verb := "will"
	for _, p := range now {
		switch i := slices.Index(was, p); {
		case i >= 0 && i < own:
			// This policy was evaluated before the mitigation's own and did not select the attack.
			continue
		case own >= 0 && p.Name == m.Policy && sameFirstResponse(was[own], p):
			if sameConditions(was[own], p) || sameConditions(p, &inventory.Policy{}) {
				return ""
			}
			verb = "may"
			continue
		case !sameConditions(p, &inventory.Policy{}):
			verb = "may"
		}
		if p.Mode == inventory.ModeObserve {
			return fmt.Sprintf("%s no longer be renewed or escalated: policy %s only observes", verb, p.Name)
		}
		if p.Require == inventory.RequireProposal {
			// Such a policy applies only to signals with a proposal, which then determines the
			// action.
			continue
		}
		first := p.First().Action
		return fmt.Sprintf("%s be replaced at the next report of its attack: policy %s starts with %s%s", verb, p.Name, first, weakerOrStrongerText(first, m.Action))
	}
	return verb + " no longer be renewed or escalated: no policy selects its attack"
}

// possiblePolicies returns the policies that may select the attack, in evaluation order. The log
// does not record an attack's rates or hints, so conditions on them are assumed to be met.
func possiblePolicies(m *record.Mitigation, s *policy.State, att *record.Attack, e policy.Entry) []*inventory.Policy {
	customer, known := s.CustomerOrUnassigned(m.Customer)
	index := selection.CompiledPoliciesOf(s).ByVector[att.Vector]
	if !known || index == nil {
		return nil
	}
	seen := selection.CollectReports(s, &attack.Signal{
		Source: att.Source, AttackID: att.AttackID, Vector: att.Vector, Targets: att.Targets, Confidence: att.Confidence,
		BitsPerSecond: math.MaxFloat64, PacketsPerSecond: math.MaxFloat64,
	}, e.At)
	var out []*inventory.Policy
	for c := range index.CandidatesFor(seen, customer) {
		if inventory.Selects(c.Sources, att.Source) && c.SelectsTags(customer) && seen.JointConfidence >= c.MinConfidence {
			out = append(out, c.Policy)
		}
	}
	return out
}

// sameConditions reports whether both policies have the same conditions on a signal's rates and
// hints.
func sameConditions(a, b *inventory.Policy) bool {
	return a.MinRate == b.MinRate && a.MinPackets == b.MinPackets && a.When == b.When && a.Require == b.Require
}

// sameFirstResponse reports whether both policies start the same rules for a signal.
func sameFirstResponse(a, b *inventory.Policy) bool {
	sameAction := a.First().Action == b.First().Action && a.CapacityShare == b.CapacityShare
	sameMode := (a.Mode == inventory.ModeObserve) == (b.Mode == inventory.ModeObserve)
	sameScope := slices.Equal(a.Groups, b.Groups) && slices.Equal(a.MatchOn, b.MatchOn) && a.TrustHints == b.TrustHints
	return sameAction && sameMode && sameScope
}

// weakerOrStrongerText returns a clause that states whether the new action (now) is weaker or
// stronger than the action that it replaces (was). It returns "" if it is neither.
func weakerOrStrongerText(now, was attack.Action) string {
	switch {
	case lifecycle.IsWeakerAction(now, was):
		return ", which is weaker"
	case lifecycle.IsWeakerAction(was, now):
		return ", which is stronger"
	}
	return ""
}
