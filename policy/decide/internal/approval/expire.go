package approval

import (
	"fmt"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/admin"
	"github.com/tidegate/tidegate/policy/decide/internal/apply"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/manual"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// DecideExpire processes every timer that is due at e.At. It ends expired mitigations, approval
// requests, freezes and quarantines. It moves canary trials without a result to the next router,
// performs scheduled narrowing, and handles the end of upstream holds, probes and hold-down times.
func DecideExpire(s *policy.State, e policy.Entry) decision.Decision {
	var d decision.Decision
	trial := s
	var expired, lapsed, undecided, probes, waits, narrowed int
	for m := range s.DueBy(e.At) {
		if m.Phase == record.Pending {
			d.EndMitigation(m, record.EndNotApproved, fmt.Sprintf("not approved within %s", reason.Span(m.Awaits.Until.Sub(m.Awaits.At))), e)
			lapsed++
			continue
		}
		if !m.Expires.After(e.At) {
			d.EndMitigation(m, record.EndExpired, manual.ExpiryText(m, s), e)
			expired++
			continue
		}
		if m.CanaryUndecided(e.At) {
			lifecycle.MoveToNextCanary(&d, s, m, e)
			undecided++
			continue
		}
		change := advanceDueMitigation(&d, trial, m, e)
		if put, ok := change.(*policy.PutMitigation); ok {
			switch now := put.Mitigation; {
			case !now.NarrowAt.Equal(m.NarrowAt):
				narrowed++
			case now.Step == m.Step && now.Hold.Until.After(m.Hold.Until):
				waits++
			case m.Held() && !now.Held():
				probes++
			}
		}
		var err error
		if trial, err = trial.Apply(policy.Entry{Index: s.Index() + 1, At: e.At, By: e.By, Reason: e.Reason}, []policy.Change{change}); err != nil {
			return decision.Refusef(reason.Internal, "cannot evaluate the end of M%d: %v", m.ID, err)
		}
	}
	limits := admin.ExpireFreezeAndQuarantines(&d, s, e)
	lapsed += expirePendingRequests(&d, s, e)
	if len(d.Changes) == 0 {
		return decision.Observef(reason.NothingToDo, 0, "no mitigation is past its lifetime or hold-down time")
	}
	text := fmt.Sprintf("%s expired", format.Plural(expired, "mitigation"))
	if n := len(d.Changes) - expired - limits - lapsed - undecided - probes - waits - narrowed; n > 0 {
		text += fmt.Sprintf(", %d reached the end of the hold-down time", n)
	}
	if limits > 0 {
		text += fmt.Sprintf(", and %s or %s expired", format.Plural(limits, "quarantine"), reason.Choose(limits, "freeze", "freezes"))
	}
	if lapsed > 0 {
		text += fmt.Sprintf(", %d lapsed without approval", lapsed)
	}
	if undecided > 0 {
		text += fmt.Sprintf(", and %s gave no result", format.Plural(undecided, "canary trial"))
	}
	if probes > 0 {
		text += fmt.Sprintf(", and %s lifted for a probe", format.Plural(probes, "step")+reason.Choose(probes, " is", " are"))
	}
	if narrowed > 0 {
		text += fmt.Sprintf(", and %s checked for narrowing", format.Plural(narrowed, "mitigation"))
	}
	if waits > 0 {
		text += fmt.Sprintf(", and %s until the cluster is unfrozen", format.Plural(waits, "mitigation")+reason.Choose(waits, " stays as it is", " stay as they are"))
	}
	d.Verdict = record.Verdict{Kind: record.Ended, Reason: reason.Reason{Code: reason.Expired, Text: text}}
	return d
}

// advanceDueMitigation handles the timer that is due for the announced mitigation m: a scheduled
// narrowing, a lapsed approval request, or the end of an upstream hold, a probe or the hold-down
// time. It adds the resulting change to d and returns that change.
func advanceDueMitigation(d *decision.Decision, s *policy.State, m *record.Mitigation, e policy.Entry) policy.Change {
	if m.NarrowingDue(e.At) && !lifecycle.HoldOrProbeExpired(m, e.At) {
		change := &policy.PutMitigation{Mitigation: lifecycle.NarrowOnSchedule(m, s, e)}
		d.Mitigations, d.Changes = append(d.Mitigations, change.Mitigation), append(d.Changes, change)
		return change
	}
	approvalLapsed := m.Awaits.Kind != "" && !m.Awaits.Until.After(e.At)
	holdDownOver := m.Phase == record.Ending && !m.EndsAt.After(e.At)
	if !approvalLapsed || holdDownOver || lifecycle.HoldOrProbeExpired(m, e.At) {
		return lifecycle.EndHoldDown(d, s, m, e)
	}
	change := &policy.PutMitigation{Mitigation: lifecycle.WithLapsedApproval(m, e)}
	d.Mitigations, d.Changes = append(d.Mitigations, change.Mitigation), append(d.Changes, change)
	return change
}

// expirePendingRequests closes the pending requests that were not approved in time, and the pending
// withdrawals that have nothing left to end. It returns the number of closed requests.
func expirePendingRequests(d *decision.Decision, s *policy.State, e policy.Entry) int {
	n := 0
	for o := range s.OpenOrders() {
		why := "not approved in time"
		if o.Until.After(e.At) {
			if o.Kind != record.OrderWithdrawAll {
				continue
			}
			why = apply.ObsoleteReason(o, s)
			if why == "" {
				continue
			}
		}
		d.Changes = append(d.Changes, lifecycle.CloseRequest(*o, record.OrderLapsed, why, e))
		n++
	}
	return n
}
