package lifecycle

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// WithSupersededEnded adds to d the end of the weaker mitigations that m supersedes, and returns
// the result. If m belongs to a policy, it inherits their attacks as causes, so that it ends when
// the last of them ends. A manual mitigation has no causes.
func WithSupersededEnded(d decision.Decision, s *policy.State, m *record.Mitigation, weaker []*record.Mitigation, e policy.Entry) decision.Decision {
	if len(weaker) == 0 {
		return d
	}
	trial, err := s.Apply(policy.Entry{Index: s.Index() + 1, At: e.At, By: e.By, Reason: e.Reason}, d.Changes)
	if err != nil {
		return decision.Refusef(reason.Internal, "what M%d supersedes could not be tried: %v", m.ID, err)
	}
	var gone []*record.Mitigation
	for _, w := range weaker {
		if now, ok := trial.Mitigation(w.ID); ok && now.Announced() {
			gone = append(gone, now)
		}
	}
	if d.Verdict.Kind == record.Refused || len(gone) == 0 {
		return d
	}
	if m.Origin == record.FromPolicy {
		draft.InheritCauses(&d, trial, m, gone, e)
	}
	for _, g := range gone {
		d.Mitigations = slices.DeleteFunc(d.Mitigations, func(was *record.Mitigation) bool { return was.ID == g.ID })
		d.EndMitigation(g, record.EndSuperseded, fmt.Sprintf("M%d (%s) is stronger and takes all that it took", m.ID, m.Action), e)
	}
	text := fmt.Sprintf("takes the place of %s, which filtered less", record.MitigationList(IDsOf(gone)))
	m.Notes = append(slices.Clip(m.Notes), text)
	draft.RecordReplacement(m, gone, ", which filtered less", e)
	d.Verdict.Reason.Text += "; it " + text
	return d
}

// UpdateMitigations adds ms to d.Mitigations, replacing earlier records with the same ID.
func UpdateMitigations(d *decision.Decision, ms []*record.Mitigation) {
	for _, now := range ms {
		d.Mitigations = append(slices.DeleteFunc(d.Mitigations, func(was *record.Mitigation) bool { return was.ID == now.ID }), now)
	}
}

// IDsOf returns the IDs of the mitigations, in the same order.
func IDsOf(ms []*record.Mitigation) []record.MitigationID {
	ids := make([]record.MitigationID, 0, len(ms))
	for _, m := range ms {
		ids = append(ids, m.ID)
	}
	return ids
}

// KeepStrongerMitigation keeps the attack on its current mitigation if that mitigation belongs to
// another policy and is stronger than the draft. This situation arises after the attack's own
// mitigation was superseded. It returns false in any other situation, or if the attack has changed
// since.
func KeepStrongerMitigation(p *draft.Draft, s *policy.State, current *record.Mitigation, attack *record.Attack) (decision.Decision, bool) {
	ofOtherPolicy := current != nil && current.Origin == record.FromPolicy && current.Policy != p.PolicyName
	if !ofOtherPolicy || p.IsSatisfiedBy(current) {
		return decision.Decision{}, false
	}
	att, ok := s.Attack(attack.Source, attack.AttackID)
	sameReport := att.Vector == attack.Vector && att.Confidence == attack.Confidence && slices.Equal(att.Targets, attack.Targets)
	if !ok || !sameReport || current.Phase != record.Active {
		return decision.Decision{}, false
	}
	if !p.ScopedAction().IsWeakerThan(draft.ScopedActionOf(current)) || !p.ScopedAction().IsCoveredBy(draft.ScopedActionOf(current)) {
		return decision.Decision{}, false
	}
	d := RepetitionDecision(current)
	d.Verdict.Reason.Text = fmt.Sprintf("M%d of policy %s (%s) takes all that policy %s would (%s), and holds back more: it stays for this attack as well",
		current.ID, current.Policy, current.Action, p.PolicyName, p.Action)
	return d, true
}

// IsWeakerAction reports whether the new action (now) certainly lets more traffic through than the
// action that it replaces (was).
func IsWeakerAction(now, was attack.Action) bool {
	higherLimit := now.Kind == was.Kind && now.Limit() > was.Limit()
	return now.Holds() < was.Holds() || higherLimit || now.RouteKind() < was.RouteKind()
}

// ReportWeakening adds a remark to the verdict if its mitigation replaces a stronger one.
func ReportWeakening(d *decision.Decision) {
	i := slices.IndexFunc(d.Mitigations, func(m *record.Mitigation) bool { return m.ID == d.Verdict.Mitigation && m.Announced() })
	if i < 0 {
		return
	}
	now := d.Mitigations[i]
	for _, was := range d.Mitigations {
		if was.Phase == record.Over && was.Awaits.Kind != record.AskStart && IsWeakerAction(now.Action, was.Action) {
			d.Verdict.Reason.Text += fmt.Sprintf("; M%d (%s) is weaker than M%d (%s) was", now.ID, now.Action, was.ID, was.Action)
		}
	}
}

// RepetitionDecision returns the decision, without changes, for a signal that the mitigation m
// already handles.
func RepetitionDecision(m *record.Mitigation) decision.Decision {
	if m.Phase == record.Pending {
		d := PendingDecision(m, fmt.Sprintf("M%d for this attack still awaits approval", m.ID))
		d.Verdict.Reason.Code = reason.Repetition
		return d
	}
	return decision.Decision{
		Verdict:     record.Verdict{Kind: record.Merged, Mitigation: m.ID, Reason: reason.Reason{Code: reason.Repetition, Text: fmt.Sprintf("M%d is already active for this attack", m.ID)}},
		Mitigations: []*record.Mitigation{m},
	}
}

// AddCause adds an attack to the causes of m, and returns the reason for the verdict. If m is in
// its hold-down time, it is revived with that attack as its only cause. m must be an unshared copy.
func AddCause(m *record.Mitigation, cause record.Cause, p *draft.Draft, e policy.Entry) reason.Reason {
	if m.Phase == record.Ending {
		reviveMitigation(m, cause, e)
		return reason.Revived.Textf("M%d of policy %s was about to end and is active again for attack %q of %s, pulse %d",
			m.ID, m.Policy, cause.AttackID, cause.Source, m.Pulses)
	}
	if len(m.Causes) < record.MaxCauses {
		m.Causes = append(slices.Clip(m.Causes), cause)
	} else {
		m.MoreCauses++
	}
	n := len(m.Causes) + m.MoreCauses
	event := reason.Merged.Textf("attack %q of %s became cause %d%s", cause.AttackID, cause.Source, n, draft.MeasurementText(p.Signal.Signal))
	m.AddEvent(record.Event{At: e.At, What: record.EventMerged, By: e.By, Code: event.Code, Text: event.Text})
	return reason.Merged.Textf("M%d of policy %s already covers %s: attack %q of %s is its cause %d",
		m.ID, m.Policy, space.List(p.Targets), cause.AttackID, cause.Source, n)
}
