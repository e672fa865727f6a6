// Package selection combines the reports of several detectors on one attack, and selects the policy
// that applies to it.
package selection

import (
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// maxNearMisses limits the number of near misses that are reported and stored.
const maxNearMisses = 5

// CompiledPolicy is a policy together with its compiled condition and its position in the
// evaluation order.
type CompiledPolicy struct {
	*inventory.Policy
	Rank      int                  // position in the evaluation order
	Condition *inventory.Condition // nil if there is no condition
	// CompileError is the error from compiling the condition, or "" if there was none. It can occur
	// if another version of this program accepted the document. Such a policy selects no signal.
	CompileError string
}

// CompiledPolicies indexes the policies of an inventory for matching against signals. It is built
// once, on first use, and never modified.
type CompiledPolicies struct {
	ByVector map[attack.Vector]*policyIndex
	All      []*CompiledPolicy // in evaluation order
	// limitsCollateral is true if some policy limits the legitimate traffic that its rules may
	// match.
	limitsCollateral bool
}

// LimitsCollateral reports whether any policy limits the legitimate traffic that its rules may
// match (max_collateral).
func LimitsCollateral(s *policy.State) bool { return CompiledPoliciesOf(s).limitsCollateral }

func compilePolicies(policies iter.Seq[*inventory.Policy]) *CompiledPolicies {
	c := &CompiledPolicies{ByVector: make(map[attack.Vector]*policyIndex)}
	for pol := range policies {
		cand := &CompiledPolicy{Policy: pol, Rank: len(c.All)}
		if pol.When != "" {
			when, err := inventory.CompileCondition(pol.When)
			cand.Condition = when
			if err != nil {
				cand.CompileError = err.Error()
			}
		}
		c.All = append(c.All, cand)
		c.limitsCollateral = c.limitsCollateral || pol.LimitsCollateral()
		vectors := pol.Vectors
		if len(vectors) == 0 {
			vectors = attack.AllVectors()
		}
		for _, v := range vectors {
			if c.ByVector[v] == nil {
				c.ByVector[v] = newPolicyIndex()
			}
			c.ByVector[v].add(cand)
		}
	}
	return c
}

// CompiledPoliciesOf returns the compiled policies of s, building them on first use.
func CompiledPoliciesOf(s *policy.State) *CompiledPolicies {
	return policy.CompilePolicies(s, compilePolicies)
}

// PolicyFor returns the first policy that selects the signal, by priority and then by name, or nil
// if none does.
func PolicyFor(s *policy.State, sig *ReportedAttack, c *inventory.Customer) *inventory.Policy {
	r := CompiledPoliciesOf(s).ByVector[sig.Vector]
	if r == nil {
		return nil
	}
	for cand := range r.CandidatesFor(sig, c) {
		if cand.SelectsSignal(s, sig, c) {
			return cand.Policy
		}
	}
	return nil
}

// SelectsSignal reports whether the policy applies to the signal. The caller must have checked the
// policy's vectors and customers.
func (c *CompiledPolicy) SelectsSignal(s *policy.State, sig *ReportedAttack, customer *inventory.Customer) bool {
	if sig.Doubtful && !c.TakesDoubtful() {
		return false
	}
	if !inventory.Selects(c.Sources, sig.Source) || !c.SelectsTags(customer) {
		return false
	}
	belowThreshold := sig.BitsPerSecond < float64(c.MinRate)*8 || sig.PacketsPerSecond < float64(c.MinPackets) ||
		sig.JointConfidence < c.MinConfidence
	if belowThreshold || !sig.MeetsRequirement(c.Require) || slices.Contains(sig.SkippedPolicies, c.Name) {
		return false
	}
	if c.Condition == nil {
		return c.CompileError == ""
	}
	yes, err := c.Condition.Holds(ConditionValues(s, sig, customer))
	return yes && err == nil
}

// NearMisses returns, in evaluation order, up to maxNearMisses policies that almost applied to the
// signal: they fail a single check, or match but come after the selected policy. Policies for other
// vectors are never included.
func NearMisses(s *policy.State, sig *ReportedAttack, c *inventory.Customer, selected *inventory.Policy) []record.NearMiss {
	r := CompiledPoliciesOf(s).ByVector[sig.Vector]
	if r == nil {
		return nil
	}
	var out []record.NearMiss
	for _, cand := range r.All {
		if cand.Policy == selected || !sig.MeetsRequirement(cand.Require) || slices.Contains(sig.SkippedPolicies, cand.Name) {
			continue
		}
		if text, isNearMiss := cand.NearMissReason(s, sig, c); isNearMiss {
			out = append(out, record.NearMiss{Policy: cand.Name, Why: text})
			if len(out) == maxNearMisses {
				break
			}
		}
	}
	return out
}

// NoPolicyDecision returns the decision for a signal that no policy selects.
func NoPolicyDecision(s *policy.State, sig *ReportedAttack, c *inventory.Customer) decision.Decision {
	if len(CompiledPoliciesOf(s).All) == 0 {
		return decision.Observef(reason.NoPolicy, 0, "there is no policy yet (tidegate policy defaults prints a set to start with)")
	}
	return decision.Observef(reason.NoPolicy, 0, "no policy takes vector %s for customer %s from %s%s", sig.Vector, c.ID, sig.Source, nearestMissText(NearMisses(s, sig, c, nil)))
}

// nearestMissText returns a message suffix that describes the first near miss, or "" if there is
// none.
func nearestMissText(misses []record.NearMiss) string {
	if len(misses) == 0 {
		return ""
	}
	return fmt.Sprintf("; nearest is policy %s: %s", misses[0].Policy, misses[0].Why)
}

// NearMissReason returns the reason why the policy, which is known to cover the signal's vector,
// does not apply to the signal. isNearMiss is false if several of its selectors and thresholds
// fail.
func (c *CompiledPolicy) NearMissReason(s *policy.State, sig *ReportedAttack, customer *inventory.Customer) (text string, isNearMiss bool) {
	met := [...]bool{
		inventory.Selects(c.Customers, customer.ID), inventory.Selects(c.Sources, sig.Source), c.SelectsTags(customer),
		sig.BitsPerSecond >= float64(c.MinRate)*8, sig.PacketsPerSecond >= float64(c.MinPackets), sig.JointConfidence >= c.MinConfidence,
		c.CompileError == "",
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
	if c.Condition != nil {
		switch yes, err := c.Condition.Holds(ConditionValues(s, sig, customer)); {
		case err != nil:
			return fmt.Sprintf("its condition %q has no answer: %v", c.When, err), true
		case !yes:
			return fmt.Sprintf("its condition %q does not hold", c.When), true
		}
	}
	return "it also matches, but comes later in the order of policies", true
}

// unmetConditionText describes a check of the policy that the signal failed. The argument unmet is
// the index of that check in the array met of NearMissReason.
func (c *CompiledPolicy) unmetConditionText(unmet int, sig *ReportedAttack, customer *inventory.Customer) string {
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
		return fmt.Sprintf("%s confidence is %v, it asks for %v", sig.confidenceOwnerText(), sig.JointConfidence, c.MinConfidence)
	}
	return "its condition cannot be used: " + c.CompileError
}

func bitRateText(bps float64) string { return flowspec.BytesPerSecond(bps / 8).String() }

// policyIndex indexes the policies for one vector. Each policy is filed under its narrowest
// selector (customers, else tags, else detectors), and within that by its minimum rate.
type policyIndex struct {
	byCustomer   map[inventory.CustomerID]rateBands
	byTag        map[string]rateBands
	bySource     map[string]rateBands
	unrestricted rateBands
	All          []*CompiledPolicy // in evaluation order
}

// rateBands groups policies by their minimum rate, in ascending order.
type rateBands []rateBand

// rateBand holds, in evaluation order, the policies whose minimum rate is at least 2^band bits per
// second and less than twice that. Band 0 also holds those without a minimum.
type rateBand struct {
	band int
	list []*CompiledPolicy
}

func newPolicyIndex() *policyIndex {
	return &policyIndex{byCustomer: map[inventory.CustomerID]rateBands{}, byTag: map[string]rateBands{}, bySource: map[string]rateBands{}}
}

// add adds a policy to the index. Policies must be added in evaluation order.
func (r *policyIndex) add(c *CompiledPolicy) {
	r.All = append(r.All, c)
	switch {
	case len(c.Customers) > 0:
		addUnderKeys(r.byCustomer, c.Customers, c)
	case len(c.Tags) > 0:
		addUnderKeys(r.byTag, c.Tags, c)
	case len(c.Sources) > 0:
		addUnderKeys(r.bySource, c.Sources, c)
	default:
		r.unrestricted = r.unrestricted.insert(c)
	}
}

func addUnderKeys[K comparable](m map[K]rateBands, keys []K, c *CompiledPolicy) {
	for i, k := range keys {
		if !slices.Contains(keys[:i], k) {
			m[k] = m[k].insert(c)
		}
	}
}

// rateBandOf returns the base-2 logarithm of a rate in bits per second, rounded down. It returns 0
// for rates below 1.
func rateBandOf(bps float64) int {
	if !(bps >= 1) {
		return 0
	}
	return math.Ilogb(bps)
}

func (l rateBands) insert(c *CompiledPolicy) rateBands {
	band := rateBandOf(float64(c.MinRate) * 8)
	i, found := slices.BinarySearchFunc(l, band, func(x rateBand, b int) int { return x.band - b })
	if !found {
		l = slices.Insert(l, i, rateBand{band: band})
	}
	l[i].list = append(l[i].list, c)
	return l
}

// CandidatesFor yields, in evaluation order, the policies that may select the signal: those whose
// indexed selector matches, and whose minimum rate is in the signal's rate band or a lower one.
func (r *policyIndex) CandidatesFor(sig *ReportedAttack, c *inventory.Customer) iter.Seq[*CompiledPolicy] {
	return func(yield func(*CompiledPolicy) bool) {
		var stack [8][]*CompiledPolicy
		heads, band := stack[:0], rateBandOf(sig.BitsPerSecond)
		add := func(l rateBands) {
			for i := range l {
				if l[i].band > band {
					return
				}
				heads = append(heads, l[i].list)
			}
		}
		add(r.unrestricted)
		add(r.byCustomer[c.ID])
		add(r.bySource[sig.Source])
		if len(r.byTag) > 0 {
			for _, t := range c.Tags {
				add(r.byTag[t])
			}
		}
		for last := -1; ; {
			next := -1
			for i, h := range heads {
				if len(h) > 0 && (next < 0 || h[0].Rank < heads[next][0].Rank) {
					next = i
				}
			}
			if next < 0 {
				return
			}
			cand := heads[next][0]
			heads[next] = heads[next][1:]
			if cand.Rank == last { // The policy is indexed under several of the customer's tags.
				continue
			}
			last = cand.Rank
			if !yield(cand) {
				return
			}
		}
	}
}
