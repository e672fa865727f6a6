package decide

import (
	"fmt"
	"iter"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// maxNearMisses limits the number of near misses that are reported and stored.
const maxNearMisses = 5

// compiledPolicy is a policy together with its compiled condition and its position in the
// evaluation order.
type compiledPolicy struct {
	*inventory.Policy
	rank int                  // position in the evaluation order
	when *inventory.Condition // nil if there is no condition
	// compileError is the error from compiling the condition, or "" if there was none. It can occur
	// if another version of this program accepted the document. Such a policy selects no signal.
	compileError string
}

// compiledPolicies indexes the policies of an inventory for matching against signals. It is built
// once, on first use, and never modified.
type compiledPolicies struct {
	byVector map[attack.Vector]*policyIndex
	all      []*compiledPolicy // in evaluation order
	// limitsCollateral is true if some policy limits the legitimate traffic that its rules may
	// match.
	limitsCollateral bool
}

// LimitsCollateral reports whether any policy limits the legitimate traffic that its rules may
// match (max_collateral).
func LimitsCollateral(s *policy.State) bool { return compiledPoliciesOf(s).limitsCollateral }

func compilePolicies(policies iter.Seq[*inventory.Policy]) *compiledPolicies {
	c := &compiledPolicies{byVector: make(map[attack.Vector]*policyIndex)}
	for pol := range policies {
		cand := &compiledPolicy{Policy: pol, rank: len(c.all)}
		if pol.When != "" {
			when, err := inventory.CompileCondition(pol.When)
			cand.when = when
			if err != nil {
				cand.compileError = err.Error()
			}
		}
		c.all = append(c.all, cand)
		c.limitsCollateral = c.limitsCollateral || pol.LimitsCollateral()
		vectors := pol.Vectors
		if len(vectors) == 0 {
			vectors = attack.AllVectors()
		}
		for _, v := range vectors {
			if c.byVector[v] == nil {
				c.byVector[v] = newPolicyIndex()
			}
			c.byVector[v].add(cand)
		}
	}
	return c
}

// compiledPoliciesOf returns the compiled policies of s, building them on first use.
func compiledPoliciesOf(s *policy.State) *compiledPolicies {
	return policy.CompilePolicies(s, compilePolicies)
}

// policyFor returns the first policy that selects the signal, by priority and then by name, or nil
// if none does.
func policyFor(s *policy.State, sig *reportedAttack, c *inventory.Customer) *inventory.Policy {
	r := compiledPoliciesOf(s).byVector[sig.Vector]
	if r == nil {
		return nil
	}
	for cand := range r.candidatesFor(sig, c) {
		if cand.selectsSignal(s, sig, c) {
			return cand.Policy
		}
	}
	return nil
}

// selectsSignal reports whether the policy applies to the signal. The caller must have checked the
// policy's vectors and customers.
func (c *compiledPolicy) selectsSignal(s *policy.State, sig *reportedAttack, customer *inventory.Customer) bool {
	if sig.Doubtful && !c.TakesDoubtful() {
		return false
	}
	if !inventory.Selects(c.Sources, sig.Source) || !c.SelectsTags(customer) {
		return false
	}
	belowThreshold := sig.BitsPerSecond < float64(c.MinRate)*8 || sig.PacketsPerSecond < float64(c.MinPackets) ||
		sig.confidence < c.MinConfidence
	if belowThreshold || !sig.meetsRequirement(c.Require) || slices.Contains(sig.skippedPolicies, c.Name) {
		return false
	}
	if c.when == nil {
		return c.compileError == ""
	}
	yes, err := c.when.Holds(conditionValues(s, sig, customer))
	return yes && err == nil
}

// nearMisses returns, in evaluation order, up to maxNearMisses policies that almost applied to the
// signal: they fail a single check, or match but come after the selected policy. Policies for other
// vectors are never included.
func nearMisses(s *policy.State, sig *reportedAttack, c *inventory.Customer, selected *inventory.Policy) []policy.NearMiss {
	r := compiledPoliciesOf(s).byVector[sig.Vector]
	if r == nil {
		return nil
	}
	var out []policy.NearMiss
	for _, cand := range r.all {
		if cand.Policy == selected || !sig.meetsRequirement(cand.Require) || slices.Contains(sig.skippedPolicies, cand.Name) {
			continue
		}
		if text, isNearMiss := cand.nearMissReason(s, sig, c); isNearMiss {
			out = append(out, policy.NearMiss{Policy: cand.Name, Why: text})
			if len(out) == maxNearMisses {
				break
			}
		}
	}
	return out
}

// noPolicyDecision returns the decision for a signal that no policy selects.
func noPolicyDecision(s *policy.State, sig *reportedAttack, c *inventory.Customer) Decision {
	if len(compiledPoliciesOf(s).all) == 0 {
		return observef(reason.NoPolicy, 0, "there is no policy yet (tidegate policy defaults prints a set to start with)")
	}
	return observef(reason.NoPolicy, 0, "no policy takes vector %s for customer %s from %s%s", sig.Vector, c.ID, sig.Source, nearestMissText(nearMisses(s, sig, c, nil)))
}

// nearestMissText returns a message suffix that describes the first near miss, or "" if there is
// none.
func nearestMissText(misses []policy.NearMiss) string {
	if len(misses) == 0 {
		return ""
	}
	return fmt.Sprintf("; nearest is policy %s: %s", misses[0].Policy, misses[0].Why)
}

// nearMissReason returns the reason why the policy, which is known to cover the signal's vector,
// does not apply to the signal. isNearMiss is false if several of its selectors and thresholds
// fail.
func (c *compiledPolicy) nearMissReason(s *policy.State, sig *reportedAttack, customer *inventory.Customer) (text string, isNearMiss bool) {
	met := [...]bool{
		inventory.Selects(c.Customers, customer.ID), inventory.Selects(c.Sources, sig.Source), c.SelectsTags(customer),
		sig.BitsPerSecond >= float64(c.MinRate)*8, sig.PacketsPerSecond >= float64(c.MinPackets), sig.confidence >= c.MinConfidence,
		c.compileError == "",
	}
	unmet := -1
	for i, yes := range met {
		if yes {
			continue
		}
		if unmet >= 0 {
			return "", false
		}
		unmet = i
	}
	if unmet >= 0 {
		return c.unmetConditionText(unmet, sig, customer), true
	}
	if c.when != nil {
		switch yes, err := c.when.Holds(conditionValues(s, sig, customer)); {
		case err != nil:
			return fmt.Sprintf("its condition %q has no answer: %v", c.When, err), true
		case !yes:
			return fmt.Sprintf("its condition %q does not hold", c.When), true
		}
	}
	return "it also matches, but comes later in the order of policies", true
}

// unmetConditionText describes a check of the policy that the signal failed. The argument unmet is
// the index of that check in the array met of nearMissReason.
func (c *compiledPolicy) unmetConditionText(unmet int, sig *reportedAttack, customer *inventory.Customer) string {
	same := func(s string) string { return s }
	switch unmet {
	case 0:
		return fmt.Sprintf("it is for customer %s, not for %s", reason.List(c.Customers, func(id inventory.CustomerID) string { return string(id) }), customer.ID)
	case 1:
		return fmt.Sprintf("it listens to %s, not to %s", reason.List(c.Sources, same), sig.Source)
	case 2:
		return fmt.Sprintf("customer %s has none of the tags %s", customer.ID, reason.List(c.Tags, same))
	case 3:
		return fmt.Sprintf("the signal says %s, it asks for %s", bitRateText(sig.BitsPerSecond), c.MinRate)
	case 4:
		return fmt.Sprintf("the signal says %s, it asks for %s", flowspec.PacketsPerSecond(sig.PacketsPerSecond), c.MinPackets)
	case 5:
		return fmt.Sprintf("%s confidence is %v, it asks for %v", sig.confidenceOwnerText(), sig.confidence, c.MinConfidence)
	}
	return "its condition cannot be used: " + c.compileError
}

func bitRateText(bps float64) string { return flowspec.BytesPerSecond(bps / 8).String() }

// endingCountOf returns the number of the policy's mitigations that the decision ends.
func (f *relatedMitigations) endingCountOf(policy string) int {
	if f.ending != nil && f.ending.Policy == policy {
		return 1 + f.replacedCount
	}
	return f.replacedCount
}

// checkPolicyLimit returns a refusal if the named policy has reached its max_mitigations. ending is
// the number of its mitigations that the decision ends.
func checkPolicyLimit(s *policy.State, name string, ending int) reason.Reason {
	pol, ok := s.Policy(name)
	if !ok || pol.MaxMitigations == 0 {
		return reason.Reason{}
	}
	if n := s.ActiveCountOfPolicy(name) - ending; n >= pol.MaxMitigations {
		return reason.PolicyLimit.Textf("policy %s has %s of at most %d (max_mitigations): withdraw some that are over, or raise it in the policy",
			name, format.Plural(n, "active mitigation"), pol.MaxMitigations)
	}
	return reason.Reason{}
}
