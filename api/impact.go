package api

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// impactTimeout is how long a preview waits for the flow store.
	impactTimeout = time.Second
	// diskImpactTimeout replaces impactTimeout for a flow store on disk, whose queries are slower
	// and run sequentially.
	diskImpactTimeout = 3 * time.Second
	// impactCacheTTL is how long an impact estimate is reused, because the web UI requests it again
	// after every change.
	impactCacheTTL = 30 * time.Second
)

// impactCache caches the recent impact estimates from the flow store.
type impactCache struct {
	limiter *analyzer.Limiter

	mu      sync.Mutex // guards entries
	entries map[string]cachedImpact
}

type cachedImpact struct {
	*pb.Impact
	until time.Time
}

// estimateImpact estimates the effect of the rules of m on recent traffic. It returns nil if m is
// nil, has ended or has no rules, or if there is no flow store that implements flow.Sampler. If the
// query fails, the result's Unknown field states why.
func (s *Server) estimateImpact(ctx context.Context, st *policy.State, m *record.Mitigation) *pb.Impact {
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok || m == nil {
		return nil
	}
	if len(m.Rules) == 0 || m.Phase == record.Over {
		return nil
	}
	if m.Action.Divert {
		return &pb.Impact{Unknown: "the scrubbing centre decides which traffic it discards"}
	}
	first := s.firstReportTime(st, m)
	key := strings.Join(append(convert.MitigationProto(st, m).GetRules(), string(m.Customer), first.String()), "\n")
	now := s.deps.Now()
	if known := s.impactCache.get(key, now); known != nil {
		return known
	}
	timeout := diskImpactTimeout
	if _, live := store.(flow.Live); live {
		timeout = impactTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	q := impactQuery(st, m, first)
	q.Before, q.Beside = currentAndRemainingRules(st, m, q.Space)
	out, cause, unknown := analyzer.RunQueryWithCause(ctx, s.impactCache.limiter, func() (*pb.Impact, error) {
		return s.scheduler.Session(m.Targets, first).Preview(ctx, q, now)
	})
	if unknown != "" {
		out = &pb.Impact{Unknown: unknown}
	} else {
		if c, ok := st.Customer(m.Customer); ok {
			out.CustomerName = c.Name
		}
	}
	if cause != incident.StoreSilent {
		// Cache failures other than an unresponsive store too, because a query that ends in "too
		// many flows" is the most expensive kind.
		s.impactCache.put(key, out, now)
	}
	return out
}

// impactQuery returns the flow store query that estimates the impact of the rules of m. The
// argument reported is the time of the attack's first report.
func impactQuery(st *policy.State, m *record.Mitigation, reported time.Time) *impact.Query {
	routers, clients := st.Enforcing(st.Receivers(m))
	q := &impact.Query{Victim: impact.Victim{Targets: m.Targets}, Rules: m.Rules, Routers: routers + clients}
	if v, err := impact.VictimOf(st, m.Targets); err == nil {
		q.Victim = *v
	} else if c, ok := st.Customer(m.Customer); ok {
		// The targets span several prefixes or families.
		q.Space = c.Official
		q.Foreign = impact.CustomerVictim(st, c).Foreign
	}
	q.Reported = reported
	return q
}

// currentAndRemainingRules returns two lists of rules for the address space of m's customer. The first
// holds the rules that are announced now. The second holds the rules that would stay announced
// alongside m, so it omits those of m and of the mitigation that m replaces.
func currentAndRemainingRules(st *policy.State, m *record.Mitigation, space []netip.Prefix) (before, beside []signature.Rule) {
	all := slices.DeleteFunc(slices.Collect(st.ActiveOf(m.Customer)), func(o *record.Mitigation) bool { return !o.Announced() })
	before = impact.RulesInForce(st, all, space)
	all = slices.DeleteFunc(all, func(o *record.Mitigation) bool { return o.ID == m.ID || o.ID == m.Replaces })
	return before, impact.RulesInForce(st, all, space)
}

// firstReportTime returns the time of the earliest report of an attack on the targets of m, or the
// zero time if there is none.
func (s *Server) firstReportTime(st *policy.State, m *record.Mitigation) (first time.Time) {
	add := func(t time.Time) {
		if first.IsZero() || t.Before(first) {
			first = t
		}
	}
	for _, c := range m.Causes {
		add(c.Since)
	}
	for _, a := range s.deps.Traffic.Attacks(st, s.deps.Now()) {
		for _, t := range a.Targets {
			if slices.ContainsFunc(m.Targets, t.Overlaps) {
				add(a.First)
				break
			}
		}
	}
	return first
}

// get returns the cached estimate for key, or nil if it is missing or has expired.
func (i *impactCache) get(key string, now time.Time) *pb.Impact {
	i.mu.Lock()
	defer i.mu.Unlock()
	if k := i.entries[key]; now.Before(k.until) {
		return k.Impact
	}
	return nil
}

// put caches v for impactCacheTTL, and evicts expired entries.
func (i *impactCache) put(key string, v *pb.Impact, now time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	maps.DeleteFunc(i.entries, func(_ string, k cachedImpact) bool { return !now.Before(k.until) })
	i.entries[key] = cachedImpact{v, now.Add(impactCacheTTL)}
}

// collateralTimeout is how long a signal waits for the flow store's estimate of collateral damage.
// Only a signal that would start a mitigation under a policy with max_collateral waits. If no
// estimate arrives in time, the mitigation needs approval.
const collateralTimeout = 300 * time.Millisecond

// submitWithCollateralEstimates submits signals to the controller and returns their verdicts in the
// same order. Signals that need an estimate of collateral damage from the flow store are submitted
// last, so that they do not delay the others. Later signals of the same attacks wait with them.
func (s *signalService) submitWithCollateralEstimates(ctx context.Context, by record.Principal, signals []attack.Signal) ([]record.Verdict, error) {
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
	verdicts := make([]record.Verdict, len(signals))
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
func (s *signalService) mitigationNeedingEstimate(ctx context.Context, by record.Principal, sig *attack.Signal) *record.Mitigation {
	st := s.ctrl.State()
	if !decide.LimitsCollateralOf(st, sig, s.deps.Now()) {
		return nil
	}
	withoutDrill := *sig
	// The verdict on a drill (a test signal) only describes in text what would happen, so preview
	// the signal as a real one.
	withoutDrill.Drill = false
	d, _, err := s.ctrl.Preview(ctx, controller.Command{By: by, Request: &decide.SignalRequest{Signal: withoutDrill}})
	if err != nil || d.Verdict.Kind != record.AwaitsApproval {
		return nil
	}
	m := mitigationOfDecision(st, d)
	if m == nil || m.Awaits.Kind != record.AskStart {
		return nil
	}
	if _, exists := st.Mitigation(m.ID); exists { // The mitigation is already awaiting approval.
		return nil
	}
	return m
}

// estimateCollateral sets sig.Estimate to the share of legitimate traffic that the rules of m would
// match, or to the reason why that share is unknown.
func (s *signalService) estimateCollateral(ctx context.Context, m *record.Mitigation, sig *attack.Signal) {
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
func worstCaseImpactQuery(st *policy.State, m *record.Mitigation, reported time.Time) *impact.Query {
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

// recordRefusedMatches finds the mitigations in ms that match on packet length or TCP flags and
// that a router refuses, and stores them in s.refusedMatches. A Linux router refuses such matches
// while generic receive offload (GRO) is enabled.
func (s *Server) recordRefusedMatches(ctx context.Context, st *policy.State, ms []*record.Mitigation) {
	isDoubtful := func(r flowspec.Rule) bool {
		return impact.HasCondition(r.Match, impact.ComponentsToAvoid(false))
	}
	ms = slices.DeleteFunc(slices.Clone(ms), func(m *record.Mitigation) bool { return !slices.ContainsFunc(m.Rules, isDoubtful) })
	refused := map[record.MitigationID]bool{}
	if len(ms) > 0 {
		for id, routers := range s.Deliveries(ctx, st, ms) {
			refused[id] = slices.ContainsFunc(routers, func(d incident.Delivery) bool { return d.Refuses })
		}
	}
	s.refusedMatches.Store(&refused)
}

// matchesContradictedByRouters returns the signal's matches on packet length or TCP flags if the detector
// should derive them again. That is the case if a router refuses the rules, or if router counters
// show fewer drops than estimated. The matches are returned as the detector wrote them in its
// original message, the argument sent.
func (s *Server) matchesContradictedByRouters(sig *attack.Signal, sent *pb.Signal, v record.Verdict) (matches []string) {
	effect := s.deps.Traffic.Effects().Attacks[incident.Key{Source: sig.Source, ID: sig.AttackID}]
	misses := effect != nil && effect.Contradiction != "" && !effect.Overblocks
	if refused := s.refusedMatches.Load(); refused != nil && (*refused)[v.Mitigation] {
		misses = true
	}
	if !misses || len(sent.GetSignatures()) != len(sig.Signatures) {
		return nil
	}
	for i, g := range sig.Signatures {
		if impact.HasCondition(g.Match, impact.ComponentsToAvoid(false)) {
			matches = append(matches, sent.GetSignatures()[i].GetMatch())
		}
	}
	if texts := sent.GetProposal().GetMatches(); sig.Proposal != nil && len(texts) == len(sig.Proposal.Matches) {
		for i, m := range sig.Proposal.Matches {
			if impact.HasCondition(m, impact.ComponentsToAvoid(false)) {
				matches = append(matches, texts[i])
			}
		}
	}
	return slices.Compact(matches)
}

// overblockingMatches returns all matches of a signal if routers drop far more traffic for the
// signal's mitigation than estimated, and nil otherwise. It returns all of them because counters
// are summed per mitigation and cannot identify the responsible match.
func (s *Server) overblockingMatches(sig *attack.Signal, sent *pb.Signal, v record.Verdict) (matches []string) {
	effect := s.deps.Traffic.Effects().Attacks[incident.Key{Source: sig.Source, ID: sig.AttackID}]
	if effect == nil || !effect.Overblocks || effect.HarmedBy != v.Mitigation {
		return nil
	}
	for _, g := range sent.GetSignatures() {
		matches = append(matches, g.GetMatch())
	}
	return append(matches, sent.GetProposal().GetMatches()...)
}
