package lifecycle

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// ScrubberRequest records the health of scrubbers, and moves mitigations between scrubbers and
// their fallback actions. The leader submits it every second.
type ScrubberRequest struct {
	Checks []record.ScrubberCheck `level:"4"`
	// Rates holds the current attack rates. A mitigation without an entry keeps its logged rate.
	Rates []record.DiversionRate `level:"4"`
	// Leading is how long this node has been the leader and able to run health checks.
	Leading time.Duration `level:"4"`
}

// IsRequest marks the type as a request.
func (*ScrubberRequest) IsRequest() {}

// The new traffic rate of a diverted mitigation is logged if it differs from the logged rate by
// more than two fractions: rateDrift of the logged rate, and capacityDrift of the scrubber's
// capacity. The second condition is waived if the logged rate is 0.
const (
	rateDrift     = 0.1
	capacityDrift = 0.001
)

// ScrubberPass holds the state of one pass over the scrubbers and their mitigations. Each change is
// applied to s before the next one is decided.
type ScrubberPass struct {
	S        *policy.State
	E        policy.Entry
	D        decision.Decision
	rates    map[record.MitigationID]flowspec.BytesPerSecond
	loads    map[string]flowspec.BytesPerSecond // total diverted rate, by scrubber
	Messages []string
	// Weakenings holds the entries of messages that describe more traffic being let through.
	Weakenings []string
	Err        error
}

// DecideScrubbers evaluates a ScrubberRequest.
func DecideScrubbers(s *policy.State, r *ScrubberRequest, e policy.Entry) decision.Decision {
	x := ScrubberPass{S: s, E: e}
	for d := range s.Scrubbers() {
		var check record.ScrubberCheck
		if i := slices.IndexFunc(r.Checks, func(c record.ScrubberCheck) bool { return c.Name == d.Name }); i >= 0 {
			check = r.Checks[i]
		}
		was := s.ScrubberStatus(d.Name)
		if now := statusAfterCheck(was, d, check, r.Leading, e.At); now.Health != was.Health {
			x.applyChange(&policy.PutScrubberStatus{Status: now})
			x.Messages = append(x.Messages, fmt.Sprintf("scrubber %s is %s", d.Name, now.Health))
		}
	}
	x.ReconcileDiversions(r.Rates)
	switch {
	case x.Err != nil:
		return decision.Refusef(reason.Internal, "cannot move mitigations between scrubbers and their fallbacks: %v", x.Err)
	case len(x.D.Changes) == 0:
		return decision.Observef(reason.NothingToDo, 0, "no scrubber has changed")
	}
	x.D.Verdict = record.Verdict{Kind: record.Mitigated, Reason: reason.Scrubbers.Textf("%s", cmp.Or(strings.Join(x.Messages, "; "), "scrubber load updated"))}
	return x.D
}

func (x *ScrubberPass) applyChange(c policy.Change) {
	if x.Err == nil {
		x.D.Changes = append(x.D.Changes, c)
		x.S, x.Err = x.S.Apply(policy.Entry{Index: x.S.Index() + 1, At: x.E.At, By: x.E.By}, []policy.Change{c})
	}
}

func (x *ScrubberPass) putMitigation(m *record.Mitigation) {
	m.Diversion.Rate = x.rates[m.ID]
	UpdateMitigations(&x.D, []*record.Mitigation{m})
	x.applyChange(&policy.PutMitigation{Mitigation: m})
}

// ReconcileDiversions first moves mitigations off scrubbers that are unavailable or overloaded, and
// then back to scrubbers with free capacity. Finally it logs the rates that have drifted.
func (x *ScrubberPass) ReconcileDiversions(rates []record.DiversionRate) {
	x.rates, x.loads = map[record.MitigationID]flowspec.BytesPerSecond{}, map[string]flowspec.BytesPerSecond{}
	all := slices.Collect(x.S.Diversions())
	for _, m := range all {
		x.rates[m.ID] = m.Diversion.Rate
	}
	for _, r := range rates {
		x.rates[r.ID] = r.Rate
	}
	for _, m := range all {
		if m.Diversion.Standby.Code == "" {
			x.loads[m.Diversion.Scrubber] += x.rates[m.ID]
			x.verifyDiversion(m)
		}
	}
	for d := range x.S.Scrubbers() {
		x.shedOverload(d)
	}
	for _, m := range slices.Collect(x.S.Diversions()) {
		if m.Diversion.Standby.Code != "" && m.Phase == record.Active {
			x.resumeDiversion(m)
		}
	}
	for _, m := range slices.Collect(x.S.Diversions()) {
		d, ok := x.S.Scrubber(m.Diversion.Scrubber)
		off := flowspec.BytesPerSecond(math.Abs(float64(x.rates[m.ID] - m.Diversion.Rate)))
		if !ok || !m.DivertedTo(d.Name) {
			continue
		}
		significant := off > capacityDrift*d.Capacity || m.Diversion.Rate == 0
		if off > rateDrift*m.Diversion.Rate && significant {
			cp := *m
			x.putMitigation(&cp)
		}
	}
}

// verifyDiversion moves a diverted mitigation to its fallback if its scrubber is unavailable, and
// updates its redirect if the scrubber's target has changed.
func (x *ScrubberPass) verifyDiversion(m *record.Mitigation) {
	fault := x.S.ScrubberFault(m.Diversion.Scrubber)
	action, missing := draft.ResolveScrubber(x.S, ScrubberAction(m), m.Family())
	fault = cmp.Or(fault, missing, draft.CheckRedirectTarget(x.S, action, m.Targets))
	if step := m.FlowSpecStep(); fault.Code == "" && (step == nil || step.Action != action) {
		fault = x.divertMitigation(m)
	}
	if fault.Code != "" {
		x.moveToFallback(m, fault)
	}
}

func (x *ScrubberPass) divertMitigation(m *record.Mitigation) reason.Reason {
	next, refusal := divertToScrubber(m, x.S, x.E)
	if refusal.Code == "" {
		x.putMitigation(next)
		x.Messages = append(x.Messages, fmt.Sprintf("M%d is %s", m.ID, next.History[len(next.History)-1].Text))
	}
	return refusal
}

// moveToFallback moves m from its scrubber to its fallback action, or ends m if it cannot continue.
func (x *ScrubberPass) moveToFallback(m *record.Mitigation, cause reason.Reason) {
	x.loads[m.Diversion.Scrubber] -= x.rates[m.ID]
	next, cause := fallBackFromScrubber(m, x.S, cause, x.E)
	text := fmt.Sprintf("M%d ends: %s", m.ID, cause.Text)
	if next != nil {
		x.putMitigation(next)
		text = fmt.Sprintf("M%d %s", m.ID, next.FallbackText())
	} else {
		var end decision.Decision
		end.EndMitigation(m, record.EndNothingLeft, cause.Text, x.E)
		UpdateMitigations(&x.D, end.Mitigations)
		x.applyChange(end.Changes[0])
	}
	x.Messages, x.Weakenings = append(x.Messages, text), append(x.Weakenings, text)
}

// shedOverload moves mitigations off an overloaded scrubber until the load fits its capacity. Each
// time it picks the smallest mitigation whose removal ends the overload, or the largest if there is
// none.
func (x *ScrubberPass) shedOverload(d *inventory.Scrubber) {
	if x.loads[d.Name] <= d.Capacity {
		return
	}
	why := reason.ScrubberFull.Textf("scrubber %s is overloaded: %s for a capacity of %s", d.Name, record.RoundMeasured(x.loads[d.Name]), d.Capacity)
	st := withOutageRecorded(x.S.ScrubberStatus(d.Name), x.E.At)
	st.FullUntil = x.E.At.Add(st.HoldDown(d))
	x.applyChange(&policy.PutScrubberStatus{Status: st})
	on := slices.DeleteFunc(slices.Collect(x.S.Diversions()), func(m *record.Mitigation) bool { return !m.DivertedTo(d.Name) })
	slices.SortStableFunc(on, func(a, b *record.Mitigation) int { return cmp.Compare(x.rates[a.ID], x.rates[b.ID]) })
	for len(on) > 0 && x.loads[d.Name] > d.Capacity {
		i := slices.IndexFunc(on, func(m *record.Mitigation) bool { return x.loads[d.Name]-x.rates[m.ID] <= d.Capacity })
		if i < 0 {
			i = len(on) - 1
		}
		x.moveToFallback(on[i], why)
		on = slices.Delete(on, i, i+1)
	}
}

// resumeDiversion diverts a mitigation that has fallen back from its scrubber to that scrubber
// again. If this is impossible for a new reason, it records the reason.
func (x *ScrubberPass) resumeDiversion(m *record.Mitigation) {
	name := m.Diversion.Scrubber
	refusal := x.S.ScrubberAdmission(name, x.loads[name], x.rates[m.ID], x.E.At)
	if refusal.Code == "" && m.Origin == record.FromPolicy {
		refusal = cmp.Or(decision.CheckFreeze(x.S, x.E), CheckOptOut(m, x.S))
	}
	if refusal.Code == "" {
		refusal = x.divertMitigation(m)
	}
	switch refusal.Code {
	case "":
		x.loads[name] += x.rates[m.ID]
	case m.Diversion.Standby.Code:
	default:
		cp := *m
		cp.Diversion.Standby = refusal
		x.putMitigation(&cp)
	}
}

// outageWindow is the time after a scrubber outage during which a further outage doubles the
// hold-down time.
const outageWindow = time.Hour

func withOutageRecorded(st record.ScrubberStatus, now time.Time) record.ScrubberStatus {
	if now.Sub(st.OutageAt) > outageWindow {
		st.Outages = 0
	}
	st.Outages, st.OutageAt = st.Outages+1, now
	return st
}

// statusAfterCheck returns a scrubber's status after the health check c, which is zero if there is
// no result. A new leader has record.CheckFreshness to obtain a result before the health becomes
// unknown.
func statusAfterCheck(st record.ScrubberStatus, d *inventory.Scrubber, c record.ScrubberCheck, leading time.Duration, now time.Time) record.ScrubberStatus {
	health, problem := st.Health, ""
	switch fresh := now.Sub(c.At) <= record.CheckFreshness; {
	case !fresh && leading > record.CheckFreshness:
		health, problem = record.ScrubberUnknown, "no health check result for "+reason.Span(record.CheckFreshness)
	case !fresh || c.URL != d.HealthCheck.URL || c.Count == 0:
	case c.Problem != "" && c.Count >= record.FailedChecks:
		health, problem = record.ScrubberDown, c.Problem
	case c.Problem == "" && c.At.Sub(c.Since) >= st.HoldDown(d) && !c.At.Before(st.Since):
		health = record.ScrubberUp
	}
	if health == st.Health {
		return st
	}
	if st.Health == record.ScrubberUp && !d.Disabled {
		st = withOutageRecorded(st, now)
	}
	st.Health = health
	st.Since = now
	st.Problem = problem
	return st
}
