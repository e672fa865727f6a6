package decide

import (
	"fmt"
	"iter"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// maxNearMisses limits the number of near misses that are reported and stored.
const maxNearMisses = 5

// compiledPolicy is a policy together with its compiled condition and its position in the
// evaluation order.
type candidate struct {
	*inventory.Policy
	rank int                  // position in the evaluation order
	when *inventory.Condition // nil if there is no condition
	// compileError is the error from compiling the condition, or "" if there was none. It can occur
	// if another version of this program accepted the document. Such a policy selects no signal.
	broken string
}

// compiledPolicies indexes the policies of an inventory for matching against signals. It is built
// once, on first use, and never modified.
type choices struct {
	byVector map[attack.Vector]*policyIndex
	all      []*candidate // in evaluation order
	// limitsCollateral is true if some policy limits the legitimate traffic that its rules may
	// match.
	collateral bool
}

// LimitsCollateral reports whether any policy limits the legitimate traffic that its rules may
// match (max_collateral).
func LimitsCollateral(s *policy.State) bool { return candidatesOf(s).collateral }

func newChoices(policies iter.Seq[*inventory.Policy]) *choices {
	c := &choices{byVector: make(map[attack.Vector]*policyIndex)}
	for pol := range policies {
		cand := &candidate{Policy: pol, rank: len(c.all)}
		if pol.When != "" {
			when, err := inventory.CompileCondition(pol.When)
			if cand.when = when; err != nil {
				cand.broken = err.Error()
			}
		}
		c.all = append(c.all, cand)
		c.collateral = c.collateral || pol.LimitsCollateral()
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
func candidatesOf(s *policy.State) *choices {
	return policy.CompilePolicies(s, newChoices)
}

// policyFor returns the first policy that selects the signal, by priority and then by name, or nil
// if none does.
func policyFor(s *policy.State, sig *reportedAttack, c *inventory.Customer) *inventory.Policy {
	r := candidatesOf(s).byVector[sig.Vector]
	if r == nil {
		return nil
	}
	for cand := range r.of(sig, c) {
		if cand.takes(s, sig, c) {
			return cand.Policy
		}
	}
	return nil
}

// selects reports whether the policy applies to the signal. The caller must have checked the
// policy's vectors and customers.
func (c *candidate) takes(s *policy.State, sig *reportedAttack, of *inventory.Customer) bool {
	if sig.Doubtful && !c.TakesDoubtful() {
		return false
	}
	if !inventory.Selects(c.Sources, sig.Source) || !c.SelectsTags(of) {
		return false
	}
	belowThreshold := sig.BitsPerSecond < float64(c.MinRate)*8 || sig.PacketsPerSecond < float64(c.MinPackets) ||
		sig.confidence < c.MinConfidence
	if belowThreshold || !sig.meets(c.Require) || slices.Contains(sig.skipped, c.Name) {
		return false
	}
	if c.when == nil {
		return c.broken == ""
	}
	yes, err := c.when.Holds(conditionValues(s, sig, of))
	return yes && err == nil
}

// nearMisses returns, in evaluation order, the policies other than selected that miss the signal
// for a single reason. Policies for other vectors are never included.
func nearMisses(s *policy.State, sig *reportedAttack, c *inventory.Customer, taken *inventory.Policy) []policy.NearMiss {
	r := candidatesOf(s).byVector[sig.Vector]
	if r == nil {
		return nil
	}
	var out []policy.NearMiss
	for _, cand := range r.all {
		if cand.Policy == taken || !sig.meets(cand.Require) || slices.Contains(sig.skipped, cand.Name) {
			continue
		}
		if why, one := cand.lacks(s, sig, c); one {
			out = append(out, policy.NearMiss{Policy: cand.Name, Why: why})
			if len(out) == maxNearMisses {
				break
			}
		}
	}
	return out
}

// noPolicyDecision returns the decision for a signal that no policy selects.
func noPolicy(s *policy.State, sig *reportedAttack, c *inventory.Customer) Decision {
	if len(candidatesOf(s).all) == 0 {
		return observe(reason.NoPolicy, 0, "there is no policy yet (tidegate policy defaults prints a set to start with)")
	}
	return observe(reason.NoPolicy, 0, "no policy takes vector %s for customer %s from %s%s", sig.Vector, c.ID, sig.Source, nearest(nearMisses(s, sig, c, nil)))
}

// nearestMissText returns a message suffix that describes the first near miss, or "" if there is
// none.
func nearest(misses []policy.NearMiss) string {
	if len(misses) == 0 {
		return ""
	}
	return fmt.Sprintf("; nearest is policy %s: %s", misses[0].Policy, misses[0].Why)
}

// nearMissReason returns the reason why the policy, which is known to cover the signal's vector,
// does not apply to the signal. isNearMiss is false if several of its selectors and thresholds
// fail.
func (c *candidate) lacks(s *policy.State, sig *reportedAttack, of *inventory.Customer) (why string, one bool) {
	met := [...]bool{
		inventory.Selects(c.Customers, of.ID), inventory.Selects(c.Sources, sig.Source), c.SelectsTags(of),
		sig.BitsPerSecond >= float64(c.MinRate)*8, sig.PacketsPerSecond >= float64(c.MinPackets), sig.confidence >= c.MinConfidence,
		c.broken == "",
	}
	lack := -1
	for i, yes := range met {
		if yes {
			continue
		}
		if lack >= 0 {
			return "", false
		}
		lack = i
	}
	if lack >= 0 {
		return c.lackText(lack, sig, of), true
	}
	if c.when != nil {
		switch yes, err := c.when.Holds(conditionValues(s, sig, of)); {
		case err != nil:
			return fmt.Sprintf("its condition %q has no answer: %v", c.When, err), true
		case !yes:
			return fmt.Sprintf("its condition %q does not hold", c.When), true
		}
	}
	return "it also matches, but comes later in the order of policies", true
}

// unmetConditionText describes the failed check with the index unmet in the list in nearMissReason.
func (c *candidate) lackText(lack int, sig *reportedAttack, of *inventory.Customer) string {
	same := func(s string) string { return s }
	switch lack {
	case 0:
		return fmt.Sprintf("it is for customer %s, not for %s", reason.List(c.Customers, func(id inventory.CustomerID) string { return string(id) }), of.ID)
	case 1:
		return fmt.Sprintf("it listens to %s, not to %s", reason.List(c.Sources, same), sig.Source)
	case 2:
		return fmt.Sprintf("customer %s has none of the tags %s", of.ID, reason.List(c.Tags, same))
	case 3:
		return fmt.Sprintf("the signal says %s, it asks for %s", bitRate(sig.BitsPerSecond), c.MinRate)
	case 4:
		return fmt.Sprintf("the signal says %s, it asks for %s", flowspec.PacketsPerSecond(sig.PacketsPerSecond), c.MinPackets)
	case 5:
		return fmt.Sprintf("%s confidence is %v, it asks for %v", sig.whose(), sig.confidence, c.MinConfidence)
	}
	return "its condition cannot be used: " + c.broken
}

func bitRate(bps float64) string { return flowspec.BytesPerSecond(bps / 8).String() }

// endingCountOf returns the number of the policy's mitigations that the decision ends.
func (f *surveyed) leavingOf(policy string) int {
	if f.ends != nil && f.ends.Policy == policy {
		return 1 + f.gathered
	}
	return f.gathered
}

// checkPolicyLimit returns a refusal if the named policy has reached its max_mitigations. ending is
// the number of its mitigations that the decision ends.
func policyLimit(s *policy.State, name string, leaving int) reason.Reason {
	pol, ok := s.Policy(name)
	if !ok || pol.MaxMitigations == 0 {
		return reason.Reason{}
	}
	if n := s.ActiveCountOfPolicy(name) - leaving; n >= pol.MaxMitigations {
		return reason.PolicyLimit.Textf("policy %s has %s of at most %d (max_mitigations): withdraw some that are over, or raise it in the policy",
			name, format.Plural(n, "active mitigation"), pol.MaxMitigations)
	}
	return reason.Reason{}
}
