package api

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
)

// collateralTimeout is how long a signal waits for the flow store's estimate of collateral damage.
// Only a signal that would start a mitigation under a policy with max_collateral waits. If no
// estimate arrives in time, the mitigation needs approval.
const collateralTimeout = 300 * time.Millisecond

// submitWithCollateralEstimates submits signals to the controller and returns their verdicts in the
// same order. Signals that need an estimate of collateral damage from the flow store are submitted
// last, so that they do not delay the others. Later signals of the same attacks wait with them.
func (s *signalService) submitWithCollateralEstimates(ctx context.Context, by policy.Principal, signals []attack.Signal) ([]policy.Verdict, error) {
	if _, leads, _ := s.ctrl.Leader(); !leads || !decide.LimitsCollateral(s.ctrl.State()) {
		return s.ctrl.Report(ctx, by, signals)
	}
	var immediate, deferred []int
	waits := map[string]bool{} // keyed by attack ID
	for i := range signals {
		if id := signals[i].AttackID; waits[id] || decide.LimitsCollateralOf(s.ctrl.State(), &signals[i], s.deps.Now()) {
			waits[id], deferred = true, append(deferred, i)
		} else {
			immediate = append(immediate, i)
		}
	}
	verdicts := make([]policy.Verdict, len(signals))
	reportSubset := func(which []int) error {
		if len(which) == 0 {
			return nil
		}
		part := make([]attack.Signal, len(which))
		for i, j := range which {
			part[i] = signals[j]
		}
		got, err := s.ctrl.Report(ctx, by, part)
		if err != nil {
			return err
		}
		for i, j := range which {
			verdicts[j] = got[i]
		}
		return nil
	}
	if err := reportSubset(immediate); err != nil {
		return nil, err
	}
	var all sync.WaitGroup
	for _, i := range deferred {
		if m := s.mitigationNeedingEstimate(ctx, by, &signals[i]); m != nil {
			all.Go(func() { s.estimateCollateral(ctx, m, &signals[i]) })
		}
	}
	all.Wait()
	return verdicts, reportSubset(deferred)
}

// mitigationNeedingEstimate returns the mitigation that sig would start, if that mitigation needs
// an estimate of its collateral damage. That is the case if its policy sets max_collateral and it
// would need approval without an estimate. Otherwise the result is nil.
func (s *signalService) mitigationNeedingEstimate(ctx context.Context, by policy.Principal, sig *attack.Signal) *policy.Mitigation {
	st := s.ctrl.State()
	if !decide.LimitsCollateralOf(st, sig, s.deps.Now()) {
		return nil
	}
	withoutDrill := *sig
	// The verdict on a drill (a test signal) only describes in text what would happen, so preview
	// the signal as a real one.
	withoutDrill.Drill = false
	d, _, err := s.ctrl.Preview(ctx, controller.Command{By: by, Request: &decide.SignalRequest{Signal: withoutDrill}})
	if err != nil || d.Verdict.Kind != policy.AwaitsApproval {
		return nil
	}
	m := mitigationOfDecision(st, d)
	if m == nil || m.Awaits.Kind != policy.AskStart {
		return nil
	}
	if _, exists := st.Mitigation(m.ID); exists { // The mitigation is already awaiting approval.
		return nil
	}
	return m
}

// estimateCollateral sets sig.Estimate to the share of legitimate traffic that the rules of m would
// match, or to the reason why that share is unknown.
func (s *signalService) estimateCollateral(ctx context.Context, m *policy.Mitigation, sig *attack.Signal) {
	e := &attack.Estimate{}
	for _, r := range m.Rules {
		e.Matches = append(e.Matches, r.Match)
	}
	sig.Estimate = e
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok {
		e.Unknown = "this node has no flow store"
		return
	}
	ctx, cancel := context.WithTimeout(ctx, collateralTimeout)
	defer cancel()
	st, now := s.ctrl.State(), s.deps.Now()
	first := s.firstReportTime(st, m)
	if first.IsZero() || first.After(now) {
		first = now
	}
	q := worstCaseImpactQuery(st, m, first)
	got, unknown := analyzer.RunQuery(ctx, s.collateralLimiter, func() (*attack.Estimate, error) {
		percent, why, err := impact.MaxCollateralPercent(ctx, store, q, now)
		return &attack.Estimate{Percent: percent, Unknown: why}, err
	})
	e.Unknown = unknown
	if unknown == "" {
		e.Percent = got.Percent
		e.Unknown = got.Unknown
	}
}

// worstCaseImpactQuery returns a query for the largest amount of traffic that m could drop as it
// escalates without approval. The query treats every rule as a discard rule. If a blackhole step
// needs no approval, the query covers all traffic to the destinations of m.
func worstCaseImpactQuery(st *policy.State, m *policy.Mitigation, reported time.Time) *impact.Query {
	q := impactQuery(st, m, reported)
	q.Rules = slices.Clone(q.Rules)
	for i := range q.Rules {
		q.Rules[i].Actions = []flowspec.Action{flowspec.Discard()}
	}
	if slices.ContainsFunc(m.Ladder, func(d inventory.Step) bool { return d.Action.Kind == attack.RTBH && d.Mode != inventory.ModeApprove }) {
		q.Rules = impact.DiscardAllRules(m.Cut.Pieces)
	}
	return q
}
