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

// maxNearMisses bounds how many near misses are told and kept.
const maxNearMisses = 5

// candidate is a policy with what is made of it once.
type candidate struct {
	*inventory.Policy
	rank int                  // the place in the order in which policies are asked
	when *inventory.Condition // nil: no condition
	// broken is why the condition does not compile here, empty if it does: the document was accepted by another version
	// of this program. Such a policy takes nothing.
	broken string
}

// choices finds the policies that may take a signal. It is made once from the policies of an inventory, when first asked
// for, and never changed.
type choices struct {
	byVector map[attack.Vector]*policyIndex
	all      []*candidate // by rank
	// collateral: some policy looks at how much wanted traffic its rules take.
	collateral bool
}

// LimitsCollateral reports whether some policy asks how much wanted traffic its rules take.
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

// candidatesOf returns the choices that the State's policies give.
func candidatesOf(s *policy.State) *choices {
	return policy.CompilePolicies(s, newChoices)
}

// policyFor returns the policy that takes a signal: the first by priority, then by name. Nil if none does.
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

// takes reports whether the policy takes a signal, whose vector and customer it is known to select.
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

// nearMisses returns the policies that lack one thing only to take the signal, in the order in which they are asked, but
// for taken, which did; nil for none. A policy for other vectors is never near.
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

// noPolicy is the answer to a signal that no policy takes.
func noPolicy(s *policy.State, sig *reportedAttack, c *inventory.Customer) Decision {
	if len(candidatesOf(s).all) == 0 {
		return observe(reason.NoPolicy, 0, "there is no policy yet (tidegate policy defaults prints a set to start with)")
	}
	return observe(reason.NoPolicy, 0, "no policy takes vector %s for customer %s from %s%s", sig.Vector, c.ID, sig.Source, nearest(nearMisses(s, sig, c, nil)))
}

// nearest says in a sentence what the first of the near misses lacked.
func nearest(misses []policy.NearMiss) string {
	if len(misses) == 0 {
		return ""
	}
	return fmt.Sprintf("; nearest is policy %s: %s", misses[0].Policy, misses[0].Why)
}

// lacks says what stands in the way of the policy's taking the signal, whose vector it is known to select, and whether it is one thing only.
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

// lackText is the sentence for what is missing, by its place in lacks.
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

// leavingOf is how many mitigations of the policy end by the decision.
func (f *surveyed) leavingOf(policy string) int {
	if f.ends != nil && f.ends.Policy == policy {
		return 1 + f.gathered
	}
	return f.gathered
}

// policyLimit refuses a new mitigation of a policy that has as many active ones as it may have.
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
