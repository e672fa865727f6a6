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

// LimitsCollateralOf reports whether the policy that selects the signal limits the legitimate
// traffic that its rules may match (max_collateral).
func LimitsCollateralOf(s *policy.State, sig *attack.Signal, now time.Time) bool {
	if !LimitsCollateral(s) || sig.Kind == attack.SignalEnd || len(CheckSignal(sig)) > 0 {
		return false
	}
	seen := collectReports(s, sig, now)
	customer, r := customerOf(s, space.Outermost(seen.Targets), s.Safeguards())
	if r.Code != "" {
		return false
	}
	p := policyFor(s, seen, customer)
	return p != nil && p.LimitsCollateral()
}

// collateralApprovalText explains why the draft needs approval under its policy's max_collateral,
// or returns "" if it does not. The leader queries the flow store for an estimate beforehand. A
// missing or outdated estimate also requires approval.
func (p *draft) collateralApprovalText() string {
	if !p.selectedPolicy.LimitsCollateral() {
		return ""
	}
	bound := fmt.Sprintf("(max_collateral of policy %s is %v %%)", p.policyName, p.selectedPolicy.MaxCollateral)
	e := p.signal.Estimate
	switch {
	case e == nil:
		return "how much legitimate traffic the rules take is not known: no flow store was asked " + bound
	case e.Unknown != "":
		return fmt.Sprintf("how much legitimate traffic the rules take is not known: %s %s", e.Unknown, bound)
	case !p.matchesEstimate(e):
		return "how much legitimate traffic the rules take is not known: the rules have changed since the flow store was asked " + bound
	case e.Percent > p.selectedPolicy.MaxCollateral:
		return fmt.Sprintf("the rules may take up to %.3g %% of the legitimate traffic of customer %s %s", e.Percent, p.customer.ID, bound)
	}
	return ""
}

// matchesEstimate reports whether the estimate of affected legitimate traffic was made for the
// draft's rules. An estimate that lists no matches is accepted.
func (p *draft) matchesEstimate(e *attack.Estimate) bool {
	if len(e.Matches) == 0 {
		return true
	}
	rules, _ := makeRules(p.ruleParts(), p.action, p.limitShares)
	return slices.EqualFunc(rules, e.Matches, func(r flowspec.Rule, m flowspec.Match) bool { return r.Match.Equal(m) })
}
