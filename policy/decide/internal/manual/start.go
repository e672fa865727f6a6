package manual

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// DecideStart evaluates a request for a manual mitigation. If an identical one (same targets,
// matches, action and groups) is already active, the request is merged into it and its lifetime
// does not change; ExtendRequest exists for that.
func DecideStart(s *policy.State, r *lifecycle.StartRequest, e policy.Entry) decision.Decision {
	resolved := *r
	resolved.Action = s.ResolveDiversion(r.Action)
	r = &resolved
	matches, vs := lifecycle.ValidateMatches(r)
	vs = append(vs, lifecycle.ValidateBreakGlassReason(r.BreakGlass, e)...)
	if len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	p, refusal := lifecycle.DraftFromRequest(s, r, matches, nil, e)
	if refusal.Code != "" {
		return decision.Refuse(refusal)
	}
	for m := range s.ActiveNear(p.Customer.ID, p.Cut.Pieces[:1], true) {
		// Pieces is never empty, because CutTarget refuses that.
		if lifecycle.IdenticalTo(p, m) {
			if r.AtOnce != "" && m.Canary.Router != "" {
				return lifecycle.PromoteToAllRouters(m, s, r.AtOnce, e)
			}
			return decision.Decision{
				Verdict:     record.Verdict{Kind: record.Merged, Mitigation: m.ID, Reason: reason.AlreadyActive.Textf("M%d already does exactly this, started by %s: extend it to change its lifetime", m.ID, m.By)},
				Mitigations: []*record.Mitigation{m},
			}
		}
	}
	p.AtOnce = r.AtOnce
	return startUnlessPending(p, s, r.BreakGlass, e)
}

// startUnlessPending calls startManual, unless the draft needs approval, breakGlass is false, and
// an identical mitigation is already pending.
func startUnlessPending(p *draft.Draft, s *policy.State, breakGlass bool, e policy.Entry) decision.Decision {
	need, pending := p.ApprovalReason(s), lifecycle.FindIdenticalPending(p, s)
	if need.Code != "" && pending != nil && !breakGlass {
		return lifecycle.PendingDecision(pending, fmt.Sprintf("M%d is an identical request by %s and already awaits approval: %s",
			pending.ID, pending.By, pending.Awaits.Why.Text))
	}
	return startManual(p, s, breakGlass, need, pending, e)
}

// startManual starts the manual mitigation that the draft describes. If the argument need gives a
// reason for approval and breakGlass is false, the mitigation awaits approval instead. The argument
// pending is an identical mitigation that already awaits approval, or nil.
func startManual(p *draft.Draft, s *policy.State, breakGlass bool, need reason.Reason, pending *record.Mitigation, e policy.Entry) decision.Decision {
	if bad := draft.CheckSources(s, p.Variants); breakGlass && bad.Code != "" {
		return decision.Refuse(reason.Reason{Code: bad.Code, Text: bad.Text + ": that needs approval, even with --break-glass"})
	}
	found := draft.FindRelatedMitigations(s, p, nil, false)
	if reason := found.CheckAdmission(s, p); reason.Code != "" {
		return decision.Refuse(reason)
	}
	m, refusal := p.NewMitigation(s, e)
	if refusal.Code != "" {
		return decision.Refuse(refusal)
	}
	if text := s.CutsOff(m); text != "" {
		m.Notes = append([]string{text}, m.Notes...)
	}
	m.Notes = slices.Concat(m.Notes, p.CheaperMatchNotes(s), found.Notes)
	m.Replaces = lifecycle.ReplacedID(p)
	if m.Replaces != 0 {
		m.Notes = append(m.Notes, lostRouterNotes(s, p.Replaced[0], m)...)
	}
	proven := lifecycle.RoutersHaveMatches(s, m)
	if awaits := need.Code != "" && !breakGlass; awaits || !proven {
		// A mitigation that awaits approval is always considered for a canary trial, because the
		// routers may no longer have these matches by the time it is approved.
		lifecycle.StartCanary(m, s, lifecycle.CanaryMatch(p.Variants), p.AtOnce, e)
	}
	if !proven {
		if reason := lifecycle.KeepReplacedDuringTrial(&found, s, p, m); reason.Code != "" {
			return decision.Refuse(reason)
		}
	}
	if reason := checkCustomerStartRate(p, s, e); reason.Code != "" {
		return decision.Refuse(reason)
	}
	if need.Code != "" && !breakGlass {
		return lifecycle.MakeStartPending(p, s, m, need, e)
	}
	d := startedDecision(m)
	if record.IsCustomerSource(p.Source) && len(found.Notes) > 0 {
		// Customers do not see notes, so mention the overlap in the verdict.
		d.Verdict.Reason.Text += "; where it overlaps another mitigation, the stronger action applies"
	}
	if old := lifecycle.MitigationReplacedBy(m, s); old != nil && old.BreakGlass() {
		m.BreakGlassUntil = old.BreakGlassUntil
		m.Expires = m.CapByBreakGlass(m.Expires)
	}
	if need.Code != "" {
		lifecycle.MarkBreakGlass(m, s.Safeguards(), need, e)
		d.Verdict.Reason = reason.BreakGlass.Textf("%s; approval was bypassed, and it ends at %s at the latest: %s", d.Verdict.Reason.Text,
			m.Expires.UTC().Format(time.RFC3339), need.Text)
	}
	if pending != nil {
		d.EndMitigation(pending, record.EndSuperseded, fmt.Sprintf("replaced by the identical mitigation M%d", m.ID), e)
		draft.RecordReplacement(m, []*record.Mitigation{pending}, ", which awaited approval", e)
	}
	lifecycle.EndReplacedMitigation(&d, s, m, e)
	return lifecycle.WithSupersededEnded(d, s, m, found.Weaker, e)
}

// startedDecision returns the decision that starts the manual mitigation m.
func startedDecision(m *record.Mitigation) decision.Decision {
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Mitigated, Mitigation: m.ID, Reason: reason.Started.Textf("M%d: %s (%s × %s) for customer %s", m.ID,
			format.Plural(len(m.Rules), m.Action.RouteWord()), format.Plural(len(m.Cut.Pieces), "destination"), format.Plural(len(m.Variants), "match"), m.Customer)},
		Mitigations: []*record.Mitigation{m},
		Changes:     []policy.Change{&policy.PutMitigation{Mitigation: m}},
	}
}

// ApproveDiversion starts the diversion that m has asked for, as a manual mitigation of the
// approver. The mitigation m stays at its step, so its rules remain in force.
func ApproveDiversion(s *policy.State, m *record.Mitigation, breakGlass bool, e policy.Entry) decision.Decision {
	p, refusal := lifecycle.DraftDiversionStep(m, s, m.Awaits.Step, e)
	if refusal.Code != "" {
		return decision.Refusef(refusal.Code, "%s; reject the step of M%d, or let it lapse", refusal.Text, m.ID)
	}
	var bypassed reason.Reason
	event := record.Event{At: e.At, What: record.EventApproved, By: e.By, Code: ApprovalReasonCode(breakGlass)}
	if breakGlass {
		bypassed = m.Awaits.Why
		event.What = record.EventBreakGlass
	}
	d := startManual(p, s, breakGlass, bypassed, nil, e)
	if d.Verdict.Kind != record.Mitigated {
		return d
	}
	cp := *m
	cp.Awaits = record.PendingApproval{}
	if !breakGlass {
		cp.ApprovedBy = e.By
		cp.ApprovedAt = e.At
	}
	event.Text = fmt.Sprintf("%s: started as M%d, and the rules of M%d stay", m.Asked(), d.Verdict.Mitigation, m.ID)
	cp.AddEvent(event)
	d.Verdict.Reason = event.Code.Textf("%s; the rules of M%d stay", d.Verdict.Reason.Text, m.ID)
	d.Mitigations = append(d.Mitigations, &cp)
	d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
	return d
}

// ApprovalReasonCode returns the reason code for a request that was approved, or whose approval was
// bypassed.
func ApprovalReasonCode(breakGlass bool) reason.Code {
	if breakGlass {
		return reason.BreakGlass
	}
	return reason.Approved
}
