// Package offload decides which rules transit providers get when a circuit is full, including rules
// that are merged across customers.
package offload

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// minReliefShare is the fraction of a circuit's capacity below which an attack is not worth a
	// rule in the provider's quota. It is low enough for carpet bombing of a /22 that a detector
	// reports address by address.
	minReliefShare = 0.0005
	// rerankFactor is the factor by which the traffic that an offloaded rule drops must grow before
	// its rank in the provider's rule quota is updated. It keeps measurement noise from moving
	// rules.
	rerankFactor = 2
	// maxOffloads limits the mitigations that one decision offloads to an upstream. The remaining
	// ones are offloaded by the next decision, a second later.
	maxOffloads = 64
	// maxOffloadTrials limits the candidates that one decision evaluates per upstream, which bounds
	// its run time when a large carpet-bombing attack meets a small quota.
	maxOffloadTrials = 512
)

// Request offloads running FlowSpec rules to the providers whose circuits are full, and
// advances the holds and probes of earlier offloads. The leader submits it once a second, before it
// escalates.
type Request struct {
	Reports []record.AttackReport `level:"6"`
	Loads   []record.LinkLoad     `level:"6"`
	// Baselines holds the results of the checks that WantedBaselineChecks asks for.
	Baselines []record.BaselineCheck `level:"8"`
}

// IsRequest marks the type as a request.
func (*Request) IsRequest() {}

// FillsFilteringUpstream reports whether l is a recent load, from a source that is not quarantined,
// that saturates the circuit of a provider that accepts FlowSpec.
func FillsFilteringUpstream(s *policy.State, l record.LinkLoad, now time.Time) bool {
	u, known := s.Upstream(l.Upstream)
	acceptsFlowSpec := known && len(u.FlowSpec) > 0
	fresh := now.Sub(l.At) <= record.LoadFreshness
	if !acceptsFlowSpec || !fresh {
		return false
	}
	return s.Fills(l) && !lifecycle.LoadSourceQuarantined(s, l, now)
}

// Decide evaluates a Request.
func Decide(s *policy.State, r *Request, e policy.Entry) decision.Decision {
	var d decision.Decision
	rates := attackRatesOf(s, r.Reports)
	for m := range s.Offloaded() {
		if next := advanceOffloads(s, m, rates[m.ID], r.Loads, e); next != nil {
			lifecycle.UpdateMitigations(&d, []*record.Mitigation{next})
		}
	}
	var asked []string
	for _, load := range r.Loads {
		if FillsFilteringUpstream(s, load, e.At) && decision.CheckFreeze(s, e).Code == "" && !slices.Contains(asked, load.Upstream) {
			asked = append(asked, load.Upstream)
			offloadToProvider(&d, s, r, load, rates, e)
		}
	}
	if decision.CheckFreeze(s, e).Code == "" {
		for m := range s.Offloaded() {
			offloadStricterMitigations(&d, s, latestVersion(d.Mitigations, m), rates, e)
		}
	}
	if len(d.Mitigations) == 0 {
		return decision.Observef(reason.NothingToDo, 0, "no rule needs to be sent to or withdrawn from a provider")
	}
	for _, m := range d.Mitigations {
		d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: m})
	}
	text := reason.List(d.Mitigations, func(m *record.Mitigation) string {
		return fmt.Sprintf("M%d is filtered by %s", m.ID, cmp.Or(strings.Join(m.OffloadedTo(), " and "), "no provider"))
	})
	d.Verdict = record.Verdict{Kind: record.Mitigated, Reason: reason.Reason{Code: reason.Escalated, Text: text}}
	return d
}

// offloadToProvider adds to d the mitigations whose rules change at the provider of a full circuit.
func offloadToProvider(d *decision.Decision, s *policy.State, r *Request, load record.LinkLoad, rates attackRates, e policy.Entry) {
	plan := newProviderPlan(s, load, r.Reports, d.Mitigations, e)
	u := plan.upstream
	link := &lifecycle.FullCircuit{LinkLoad: load, Provider: u}
	for _, c := range offloadCandidates(s, u, rates, e) {
		if before, _ := c.mitigation.OffloadTo(u.Name); wasDisplaced(before) {
			if !plan.floodMayContinue(c.mitigation) {
				continue
			}
			// A new leader does not know the rate of an attack that was reported only once.
			c.relief = cmp.Or(c.relief, before.Relief)
		}
		m := withOffload(s, latestVersion(plan.changed, c.mitigation), u.Name, c.relief, plan.episode, e)
		o, _ := m.OffloadTo(u.Name)
		text := fmt.Sprintf("%s is asked to enforce the mitigation's rules until %s: %s", u.Name, o.Hold.Until.UTC().Format(time.RFC3339), link)
		m.AddEvent(record.Event{At: e.At, What: record.EventOffloaded, By: e.By, Code: reason.Escalated, Text: text})
		plan.trials = append(plan.trials, m)
	}
	plan.mergeRules(r)
	if s.Level() >= policy.Level9 {
		plan.withdrawIneffectiveParts(r.Baselines, rates)
		plan.preferRunningFloods()
	}
	if len(plan.trials) > 0 {
		plan.freeQuotaForNewVictims()
		plan.dropTrialsThatDisplaceEquals()
	}
	d.Mitigations = plan.changed
	lifecycle.UpdateMitigations(d, plan.acceptedCandidates())
}

// latestVersion returns the record in changed that has the ID of m, or m if there is none.
func latestVersion(changed []*record.Mitigation, m *record.Mitigation) *record.Mitigation {
	if i := slices.IndexFunc(changed, func(o *record.Mitigation) bool { return o.ID == m.ID }); i >= 0 {
		return changed[i]
	}
	return m
}

// offloadStricterMitigations offloads stricter mitigations to the same providers as the given rate
// limit, if their floods would otherwise use up that limit. The provider's rate limit caps those
// floods, so they never fill the circuit and would not be offloaded by themselves.
func offloadStricterMitigations(d *decision.Decision, s *policy.State, limit *record.Mitigation, rates attackRates, e policy.Entry) {
	step := limit.OffloadableStep()
	if step == nil || step.Action.Holds() != attack.HoldSome {
		return
	}
	needed := func(rule flowspec.Rule) bool {
		return slices.ContainsFunc(step.Rules, func(own flowspec.Rule) bool { return record.LimitNeeds(&own, &rule) })
	}
	for near := range s.ActiveNear(limit.Customer, limit.Cut.Pieces, true) {
		for _, o := range limit.Offloads {
			m := latestVersion(d.Mitigations, near)
			if o.Lifted || !mayOffload(s, m, o.Upstream, rates, e) || !slices.ContainsFunc(m.OffloadableRules(), needed) {
				continue
			}
			next := *m
			putOffload(s, &next, o, e)
			text := fmt.Sprintf("%s is asked to enforce the mitigation's rules, so that the flood does not use up the rate limit of M%d", o.Upstream, limit.ID)
			next.AddEvent(record.Event{At: e.At, What: record.EventOffloaded, By: e.By, Code: reason.Escalated, Text: text})
			lifecycle.UpdateMitigations(d, []*record.Mitigation{&next})
		}
	}
}

// mayOffload reports whether the rules of m may be newly offloaded to the upstream. A mitigation
// that a customer started never uses the provider's quota.
func mayOffload(s *policy.State, m *record.Mitigation, upstream string, rates attackRates, e policy.Entry) bool {
	running := m.Phase == record.Active && m.Expires.After(e.At)
	if m.OffloadableStep() == nil || !running || slices.Contains(m.OffloadedTo(), upstream) {
		return false
	}
	_, reported := rates[m.ID]
	live := reported || !s.InObserveMode(m)
	liveFromPolicy := m.Origin == record.FromPolicy && live
	automatic := liveFromPolicy && lifecycle.HasUnquarantinedSource(m, s, e.At) && lifecycle.CheckOptOut(m, s).Code == ""
	return automatic || m.Precedence() == record.FromOperator
}

// attackRates maps each mitigation to an upper bound on the total rate of its attacks. The rate is
// 0 if unknown.
type attackRates map[record.MitigationID]flowspec.BytesPerSecond

// attackRatesOf estimates the total attack rate of each reported mitigation. A report carries only
// the rate of the largest attack. That rate is multiplied by the highest number of attacks that any
// one detector reports. Other detectors see the same traffic, so their attacks are not added.
func attackRatesOf(s *policy.State, reports []record.AttackReport) attackRates {
	rates := attackRates{}
	for _, r := range reports {
		m, known := s.Mitigation(r.ID)
		if !known {
			continue
		}
		bySource := map[string]int{}
		most := 0
		for _, c := range m.Causes {
			bySource[c.Source]++
			most = max(most, bySource[c.Source])
		}
		rates[r.ID] = r.Rate * flowspec.BytesPerSecond(most+m.MoreCauses)
	}
	return rates
}

// offloadRelief returns the rate that the offloadable rules of m drop from an attack of the given
// rate.
func offloadRelief(m *record.Mitigation, rate flowspec.BytesPerSecond) flowspec.BytesPerSecond {
	return max(rate-m.OffloadableStep().Action.Rate, 0)
}

type offloadCandidate struct {
	mitigation *record.Mitigation
	relief     flowspec.BytesPerSecond
}

// offloadCandidates returns the mitigations whose rules may relieve the circuit to u, ordered by
// descending relief. Those with an unknown attack rate, such as manual mitigations, come last.
func offloadCandidates(s *policy.State, u *inventory.Upstream, rates attackRates, e policy.Entry) []offloadCandidate {
	var total flowspec.BytesPerSecond
	var out []offloadCandidate
	for m := range s.Active() {
		if !mayOffload(s, m, u.Name, rates, e) {
			continue
		}
		relief := offloadRelief(m, rates[m.ID])
		if helps := rates[m.ID] == 0 || relief >= minReliefShare*u.Capacity; helps {
			out = append(out, offloadCandidate{m, relief})
			total += relief
		}
	}
	if total < lifecycle.MinAttackShare*u.Capacity { // The circuit is full of other traffic.
		out = slices.DeleteFunc(out, func(c offloadCandidate) bool { return c.relief > 0 })
	}
	slices.SortStableFunc(out, func(a, b offloadCandidate) int { return cmp.Compare(b.relief, a.relief) })
	return out[:min(len(out), maxOffloadTrials)]
}
