package decide

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/space"
)

// LimitsCollateralOf reports whether the policy that takes a signal asks how much wanted traffic its rules take.
func LimitsCollateralOf(s *policy.State, sig *attack.Signal, now time.Time) bool {
	if !LimitsCollateral(s) || sig.Kind == attack.SignalEnd || len(CheckSignal(sig)) > 0 {
		return false
	}
	seen := gatherReports(s, sig, now)
	customer, r := customerOf(s, space.Outermost(seen.Targets), s.Safeguards())
	if r.Code != "" {
		return false
	}
	p := policyFor(s, seen, customer)
	return p != nil && p.LimitsCollateral()
}

// exceedsCollateral says why a second person must look at how much wanted traffic the draft takes; empty if nobody must. The leader has asked the
// flow store before: what it does not know is no reason to start.
func (p *draft) exceedsCollateral() string {
	if !p.taken.LimitsCollateral() {
		return ""
	}
	bound := fmt.Sprintf("(max_collateral of policy %s is %v %%)", p.policy, p.taken.MaxCollateral)
	e := p.seen.Estimate
	switch {
	case e == nil:
		return "how much legitimate traffic the rules take is not known: no flow store was asked " + bound
	case e.Unknown != "":
		return fmt.Sprintf("how much legitimate traffic the rules take is not known: %s %s", e.Unknown, bound)
	case !p.estimatedBy(e):
		return "how much legitimate traffic the rules take is not known: the rules have changed since the flow store was asked " + bound
	case e.Percent > p.taken.MaxCollateral:
		return fmt.Sprintf("the rules may take up to %.3g %% of the legitimate traffic of customer %s %s", e.Percent, p.customer.ID, bound)
	}
	return ""
}

// estimatedBy reports whether the estimate is about the rules of the draft.
func (p *draft) estimatedBy(e *attack.Estimate) bool {
	if len(e.Matches) == 0 {
		return true
	}
	rules, _ := makeRules(p.shaped(), p.action, p.limitShares)
	return slices.EqualFunc(rules, e.Matches, func(r flowspec.Rule, m flowspec.Match) bool { return r.Match.Equal(m) })
}
