package signal

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/space"
)

// LimitsCollateralOf reports whether the policy that selects the signal limits the legitimate
// traffic that its rules may match (max_collateral).
func LimitsCollateralOf(s *policy.State, sig *attack.Signal, now time.Time) bool {
	if !selection.LimitsCollateral(s) || sig.Kind == attack.SignalEnd || len(decision.CheckSignal(sig)) > 0 {
		return false
	}
	seen := selection.CollectReports(s, sig, now)
	customer, r := draft.CustomerOf(s, space.Outermost(seen.Targets), s.Safeguards())
	if r.Code != "" {
		return false
	}
	p := selection.PolicyFor(s, seen, customer)
	return p != nil && p.LimitsCollateral()
}

// collateralApprovalText explains why the draft needs approval under its policy's max_collateral,
// or returns "" if it does not. The leader queries the flow store for an estimate beforehand. A
// missing or outdated estimate also requires approval.
func collateralApprovalText(p *draft.Draft) string {
	if !p.SelectedPolicy.LimitsCollateral() {
		return ""
	}
	bound := fmt.Sprintf("(max_collateral of policy %s is %v %%)", p.PolicyName, p.SelectedPolicy.MaxCollateral)
	e := p.Signal.Estimate
	switch {
	case e == nil:
		return "how much legitimate traffic the rules take is not known: no flow store was asked " + bound
	case e.Unknown != "":
		return fmt.Sprintf("how much legitimate traffic the rules take is not known: %s %s", e.Unknown, bound)
	case !matchesEstimate(p, e):
		return "how much legitimate traffic the rules take is not known: the rules have changed since the flow store was asked " + bound
	case e.Percent > p.SelectedPolicy.MaxCollateral:
		return fmt.Sprintf("the rules may take up to %.3g %% of the legitimate traffic of customer %s %s", e.Percent, p.Customer.ID, bound)
	}
	return ""
}

// matchesEstimate reports whether the estimate of affected legitimate traffic was made for the
// draft's rules. An estimate that lists no matches is accepted.
func matchesEstimate(p *draft.Draft, e *attack.Estimate) bool {
	if len(e.Matches) == 0 {
		return true
	}
	rules, _ := draft.MakeRules(p.RuleParts(), p.Action, p.LimitShares)
	return slices.EqualFunc(rules, e.Matches, func(r flowspec.Rule, m flowspec.Match) bool { return r.Match.Equal(m) })
}
