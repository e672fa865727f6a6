package decide_test

import (
	"math"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestMaxCollateralRequiresEstimateOrApproval checks that a policy with max_collateral starts a
// filtering mitigation automatically only if a current estimate from the flow store is within that
// limit. Otherwise the start needs approval.
func TestMaxCollateralRequiresEstimateOrApproval(t *testing.T) {
	host := pfxs("198.51.100.7/32")
	// This policy may drop at most 1 % of the customer's legitimate traffic without approval.
	careful := func(change ...func(*inventory.Policy)) *inventory.Policy {
		p := ladderPolicy()
		p.MaxCollateral = 1
		for _, f := range change {
			f(p)
		}
		return p
	}
	says := func(e attack.Estimate) func(*attack.Signal) {
		return func(s *attack.Signal) { s.Estimate = &e }
	}
	other, err := flowspec.ParseMatch("dst 198.51.100.8/32 proto udp")
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name   string
		policy *inventory.Policy
		signal []func(*attack.Signal)
		kind   record.VerdictKind
		text   string
	}{
		{"little", careful(), []func(*attack.Signal){says(attack.Estimate{Percent: 0.4})}, record.Mitigated, ""},
		{"too much", careful(), []func(*attack.Signal){says(attack.Estimate{Percent: 3.14})}, record.AwaitsApproval, "may take up to 3.14 % of the legitimate traffic of customer uni-a (max_collateral of policy steps is 1 %)"},
		{"estimate unknown", careful(), []func(*attack.Signal){says(attack.Estimate{Unknown: "the flow store did not answer"})}, record.AwaitsApproval, "is not known: the flow store did not answer"},
		{"no estimate", careful(), nil, record.AwaitsApproval, "no flow store was asked"},
		{"estimate for other rules", careful(), []func(*attack.Signal){says(attack.Estimate{Matches: []flowspec.Match{other}})}, record.AwaitsApproval, "the rules have changed since"},
		{"no bound", ladderPolicy(), nil, record.Mitigated, ""},
		{"rules that filter nothing", careful(func(p *inventory.Policy) { p.Ladder, p.Action = nil, attack.Action{Kind: attack.Mark, DSCP: 8} }), nil, record.Mitigated, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := approvalWorld(t, tt.policy).as(detector)
			code := reason.Mitigated
			if tt.kind == record.AwaitsApproval {
				code = reason.AwaitsApproval
			}
			expectText(t, w.must(tt.kind, code, signal("a", 1, dns, host, tt.signal...)).Verdict.Reason, tt.text)
		})
	}
	// The limit applies only to the policy's vector, DNS amplification.
	w := approvalWorld(t, careful())
	for v, want := range map[attack.Vector]bool{dns: true, attack.VectorNTPAmplification: false} {
		if got := decide.LimitsCollateralOf(w.s, &signal("a", 1, v, host).Signal, w.now); got != want {
			t.Errorf("LimitsCollateralOf(%s) = %v, want %v", v, got, want)
		}
	}
	for _, v := range []float64{-1, 101, math.NaN()} {
		if vs := careful(func(p *inventory.Policy) { p.MaxCollateral = v }).Validate(); len(vs) != 1 || vs[0].Field != "max_collateral" {
			t.Errorf("MaxCollateral %v: Validate() = %v, want one violation of max_collateral", v, vs)
		}
	}
}
