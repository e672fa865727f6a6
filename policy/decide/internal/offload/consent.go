package offload

import (
	"slices"
	"strings"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// This file determines whether the policies would discard a flood if it attacked another customer.
// The victims' signals are not stored, so the answer is inferred from the policies that took them.

// representativeMitigations returns one mitigation of the victims for each combination of vector, detector
// and policy.
func representativeMitigations(victims []victim) []*record.Mitigation {
	var examples []*record.Mitigation
	for _, v := range victims {
		alike := func(m *record.Mitigation) bool {
			return sameVectorAndDetector(m, v.mitigation) && m.Policy == v.mitigation.Policy
		}
		if !slices.ContainsFunc(examples, alike) {
			examples = append(examples, v.mitigation)
		}
	}
	return examples
}

// sameVectorAndDetector reports whether one detector has reported the same vector for both mitigations.
func sameVectorAndDetector(a, b *record.Mitigation) bool {
	return a.Vector == b.Vector && a.Source == b.Source
}

// policiesWouldDiscardFlood reports whether the policies would discard the flood without approval if it
// attacked the customer c, under each vector and by each detector that it was reported with.
func policiesWouldDiscardFlood(s *policy.State, c *inventory.Customer, examples []*record.Mitigation) bool {
	for _, report := range examples {
		discards := func(m *record.Mitigation) bool {
			return sameVectorAndDetector(m, report) && policyWouldDiscardSignal(s, c, m)
		}
		if !slices.ContainsFunc(examples, discards) {
			return false
		}
	}
	return true
}

// policyWouldDiscardSignal reports whether every policy that might take the signal of the mitigation example,
// if it concerned the customer c, discards without approval, and one of them is sure to take it.
func policyWouldDiscardSignal(s *policy.State, c *inventory.Customer, example *record.Mitigation) bool {
	policies := selection.CompiledPoliciesOf(s).All
	used := &selection.CompiledPolicy{Policy: &inventory.Policy{}} // stands in for a policy that was removed
	if i := slices.IndexFunc(policies, func(p *selection.CompiledPolicy) bool { return p.Name == example.Policy }); i >= 0 {
		used = policies[i]
	}
	attacked, known := s.Customer(example.Customer)
	for _, p := range policies {
		applies := applicabilityTo(p, s, c, example, used)
		if applies == appliesNever {
			continue
		}
		conditionHolds := applies == appliesAlways || (applies == appliesBySignal && p.When == used.When)
		if conditionHolds && isNoStricterThan(p, used) {
			return discardsWithoutApproval(p, c, used, example)
		}
		// A policy that has declined the signal for the victim would also decline it for c.
		declined := known && p.Rank < used.Rank && applies != appliesPerhaps && applies == applicabilityTo(p, s, attacked, example, used)
		if !declined && !discardsWithoutApproval(p, c, used, example) {
			return false
		}
	}
	return false
}

// applicability states whether the selectors and the condition of a policy hold for a customer.
type applicability uint8

const (
	appliesNever applicability = iota
	appliesAlways
	appliesBySignal // The condition depends on figures of the signal, but not on the customer.
	appliesPerhaps  // The condition depends on both.
)

// applicabilityTo returns whether the policy applies to the customer, for a signal with the vector
// and the detector of the mitigation example. The argument used is the policy of that mitigation.
// It ignores the policy's thresholds.
func applicabilityTo(c *selection.CompiledPolicy, s *policy.State, customer *inventory.Customer, example *record.Mitigation, used *selection.CompiledPolicy) applicability {
	selectsSignal := inventory.Selects(c.Vectors, example.Vector) && inventory.Selects(c.Sources, example.Source)
	selectsCustomer := inventory.Selects(c.Customers, customer.ID) && c.SelectsTags(customer)
	if !selectsSignal || !selectsCustomer || c.CompileError != "" {
		return appliesNever
	}
	if c.Condition == nil {
		return appliesAlways
	}
	values := selection.ConditionValues(s, &selection.ReportedAttack{Signal: &attack.Signal{Source: example.Source, Vector: example.Vector}}, customer)
	known := []string{"signal.source", "signal.vector", "customer.id", "customer.name", "customer.within", "customer.tags"}
	if !used.TakesDoubtful() { // Otherwise the signal may have been doubtful.
		known = append(known, "signal.doubtful")
	}
	// CEL returns an error only if the result depends on a variable that has no value.
	holds, err := c.Condition.Holds(func(name string) any {
		if !slices.Contains(known, name) {
			return nil
		}
		return values(name)
	})
	switch {
	case err == nil && holds:
		return appliesAlways
	case err == nil:
		return appliesNever
	case strings.Contains(c.When, "customer") || strings.Contains(c.When, "targets"):
		// CEL permits spaces and comments around the dot of a name, but not within an identifier.
		return appliesPerhaps
	}
	return appliesBySignal
}

// isNoStricterThan reports whether a signal that the other policy takes also meets the thresholds
// and the requirement of c, and is not too doubtful for it.
func isNoStricterThan(c *selection.CompiledPolicy, other *selection.CompiledPolicy) bool {
	thresholdsMet := c.MinRate <= other.MinRate && c.MinPackets <= other.MinPackets && c.MinConfidence <= other.MinConfidence
	doubtAccepted := c.TakesDoubtful() || !other.TakesDoubtful()
	return thresholdsMet && doubtAccepted && (c.Require == "" || c.Require == other.Require)
}

// discardsWithoutApproval reports whether c would discard the attack of the mitigation example for
// the customer. The argument used is the policy of that mitigation. A limit on collateral damage
// always calls for approval here, because nothing estimates the damage of a merged rule.
func discardsWithoutApproval(c *selection.CompiledPolicy, customer *inventory.Customer, used *selection.CompiledPolicy, example *record.Mitigation) bool {
	automatic := c.Mode == inventory.ModeAuto && !c.AsksAtStart() && !c.LimitsCollateral() && c.Quorum <= max(used.Quorum, 1)
	sameRouters := len(c.Groups) == 0 || slices.Equal(c.Groups, example.Groups)
	discardsAtOnce := c.First().Action.Kind == attack.Discard && c.First().MinConfidence <= example.Confidence
	// The discard step of a ladder is skipped for a customer whose rate limit follows its capacity.
	keepsLimit := c.Scales() && customer.Bottleneck() > 0
	hasEscalated := example.Step > 0 && slices.Equal(c.Ladder, example.Ladder) && !keepsLimit
	return automatic && sameRouters && (discardsAtOnce || hasEscalated)
}
