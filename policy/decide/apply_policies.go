package decide

import (
	"fmt"
	"math"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// maxForecasts bounds how many mitigations a plan names one by one.
const maxForecasts = 20

// forecast says which running mitigations the changed policies will replace. An apply leaves them as they are, but the next report of
// each attack is judged by the new policies.
func (a *applying) forecast(after *policy.State, e policy.Entry) []string {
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
		if onlyCustomers && !a.touches(m) { // holding every mitigation against every policy takes seconds at full size
			continue
		}
		if m.Origin != policy.FromPolicy || m.Phase != policy.Active || slices.Contains(a.plan.Ended, m.ID) {
			continue
		}
		for _, cause := range m.Causes {
			if text := forecastReport(m, a.base, after, cause, e); text != "" {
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

// forecastReport says what the next report of one attack does to m; empty if the apply changes nothing about that.
func forecastReport(m *policy.Mitigation, before, after *policy.State, cause policy.Cause, e policy.Entry) string {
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
		case i >= 0 && i < own: // it did not take the attack before
			continue
		case own >= 0 && p.Name == m.Policy && sameAnswer(was[own], p):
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
			continue // the signal has to carry one, and then it says what is done
		}
		first := p.First().Action
		return fmt.Sprintf("%s be replaced at the next report of its attack: policy %s starts with %s%s", verb, p.Name, first, comparedTo(first, m.Action))
	}
	return verb + " no longer be renewed or escalated: no policy selects its attack"
}

// possiblePolicies returns the policies that may take the attack, in order. The log has no rates or hints of an attack, so conditions
// on these count as possible.
func possiblePolicies(m *policy.Mitigation, s *policy.State, att *policy.Attack, e policy.Entry) []*inventory.Policy {
	customer, known := s.Customer(m.Customer)
	index := candidatesOf(s).byVector[att.Vector]
	if !known || index == nil {
		return nil
	}
	seen := gatherReports(s, &attack.Signal{
		Source: att.Source, AttackID: att.AttackID, Vector: att.Vector, Targets: att.Targets, Confidence: att.Confidence,
		BitsPerSecond: math.MaxFloat64, PacketsPerSecond: math.MaxFloat64,
	}, e.At)
	var out []*inventory.Policy
	for c := range index.of(seen, customer) {
		if inventory.Selects(c.Sources, att.Source) && c.SelectsTags(customer) && seen.confidence >= c.MinConfidence {
			out = append(out, c.Policy)
		}
	}
	return out
}

// sameConditions reports whether both policies ask the same of a signal's rates and hints.
func sameConditions(a, b *inventory.Policy) bool {
	return a.MinRate == b.MinRate && a.MinPackets == b.MinPackets && a.When == b.When && a.Require == b.Require
}

// sameAnswer reports whether both policies start the same rules for a signal.
func sameAnswer(a, b *inventory.Policy) bool {
	sameAction := a.First().Action == b.First().Action && a.CapacityShare == b.CapacityShare
	sameMode := (a.Mode == inventory.ModeObserve) == (b.Mode == inventory.ModeObserve)
	sameScope := slices.Equal(a.Groups, b.Groups) && slices.Equal(a.MatchOn, b.MatchOn) && a.TrustHints == b.TrustHints
	return sameAction && sameMode && sameScope
}

// comparedTo is a clause on how an action compares with the one that it replaces; empty if neither is stronger.
func comparedTo(now, was attack.Action) string {
	switch {
	case weakens(now, was):
		return ", which is weaker"
	case weakens(was, now):
		return ", which is stronger"
	}
	return ""
}
