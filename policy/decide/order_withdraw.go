package decide

import (
	"fmt"
	"iter"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// decideWithdraw ends a mitigation, and those that collectors have started against the same attack.
// The attacks remain recorded, so that further signals do not restart them against the operator's
// will.
func decideWithdraw(s *policy.State, r *WithdrawRequest, e policy.Entry) Decision {
	if m, ok := s.Mitigation(r.ID); ok && wasWithdrawnWithAnother(m) {
		return confirmWithdrawal(s, m, r, e)
	}
	m, refusal := unendedMitigation(s, r.ID)
	if m == nil {
		return refusal
	}
	text := fmt.Sprintf("M%d is withdrawn: %s", m.ID, format.Plural(len(m.Rules), "rule"))
	if m.Phase == policy.Pending {
		text = fmt.Sprintf("M%d is withdrawn: it awaited approval and was never announced", m.ID)
	}
	d := Decision{Verdict: policy.Verdict{Kind: policy.Ended, Mitigation: m.ID, Reason: reason.Reason{Code: reason.Withdrawn, Text: text}}}
	d.withdrawMitigation(m, r, e.Reason, e)
	if trial := replacementOnTrial(s, m); trial != nil {
		d.endMitigation(trial, policy.EndWithdrawn, fmt.Sprintf("withdrawn with M%d, which it was to replace", m.ID), e)
		d.Verdict.Reason.Text += fmt.Sprintf("; also withdrawn: M%d, which was to replace it", trial.ID)
	}
	for _, other := range otherMitigationsOfAttack(s, m) {
		d.withdrawMitigation(other, r, fmt.Sprintf(sameAttackNote, m.ID), e)
		d.Verdict.Reason.Text += fmt.Sprintf("; also withdrawn: M%d, which was for the same attack", other.ID)
	}
	if r.LegitimateFor != 0 {
		return d.withException(s, m, r, e)
	}
	return d
}

// confirmWithdrawal decides a request to withdraw m, which has already ended with another mitigation
// of its attack. It succeeds, because an operator may list all mitigations of an attack.
func confirmWithdrawal(s *policy.State, m *policy.Mitigation, r *WithdrawRequest, e policy.Entry) Decision {
	d := observef(reason.NothingToDo, m.ID, "M%d was already %s", m.ID, m.EndNote)
	if r.LegitimateFor == 0 {
		return d
	}
	d.Verdict.Kind = policy.Ended
	d.Verdict.Reason.Code = reason.Withdrawn
	return d.withException(s, m, r, e)
}

// withdrawMitigation adds the withdrawal of m to the decision, and marks m as a false alarm if the
// request declares the traffic legitimate.
func (d *Decision) withdrawMitigation(m *policy.Mitigation, r *WithdrawRequest, note string, e policy.Entry) {
	if r.LegitimateFor != 0 {
		marked := *m
		marked.FalseAlarm = true
		m = &marked
		d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: m})
	}
	d.endMitigation(m, policy.EndWithdrawn, note, e)
}

// endMitigation adds the end of m to the decision. The change omits a note that equals the entry's
// reason, since the entry already holds it.
func (d *Decision) endMitigation(m *policy.Mitigation, cause policy.EndCause, note string, e policy.Entry) {
	cp := *m
	cp.Finish(cause, note, e)
	d.Mitigations = append(d.Mitigations, &cp)
	if note == e.Reason {
		note = ""
	}
	d.Changes = append(d.Changes, &policy.EndMitigation{ID: m.ID, Cause: cause, Note: note})
}

// decideWithdrawAll ends all active and pending mitigations, or those of one customer. If the
// number of active ones exceeds the limit in the safeguards, the withdrawal needs approval.
func decideWithdrawAll(s *policy.State, r *WithdrawAllRequest, e policy.Entry) Decision {
	if vs := r.validate(e); len(vs) > 0 {
		return refuseMalformed(vs)
	}
	upTo := s.NextID() - 1
	d := withdrawAll(s, r.Customer, upTo, e.Reason, e)
	if d.Verdict.Kind == policy.Refused {
		return d
	}
	active := s.ActiveCount()
	if r.Customer != "" {
		active = s.ActiveCountOf(r.Customer)
	}
	need := s.Safeguards().Bulk(active)
	o := policy.PendingRequest{Kind: policy.OrderWithdrawAll, Customer: r.Customer, UpTo: upTo, Effect: policy.RequestScope{Ended: len(d.Mitigations)}}
	switch {
	case need.Code != "" && !r.BreakGlass:
		d = makeRequestPending(o, s, need, breakGlassHint(&o), e)
		if r.Freeze && d.Verdict.Kind == policy.AwaitsApproval {
			// A freeze ends no mitigation, so it needs no approval.
			d.Changes = append(d.Changes, &policy.PutFreeze{Freeze: newFreeze(r.FreezeFor, e)})
			d.Verdict.Reason.Text += "; the cluster is frozen at once"
		}
		return d
	case r.Freeze:
		d = d.withFreeze(r.FreezeFor, e)
	}
	if need.Code == "" {
		return d
	}
	d.Changes = append(d.Changes, recordBreakGlass(o, s, need, e))
	d.Verdict.Reason = reason.BreakGlass.Textf("%s; approval was bypassed: %s", d.Verdict.Reason.Text, need.Text)
	return d
}

// validate returns the violations in the request's fields.
func (r *WithdrawAllRequest) validate(e policy.Entry) []reason.Violation {
	vs := violations(validateBreakGlassReason(r.BreakGlass, e))
	if r.Freeze && r.Customer != "" {
		vs.add("freeze", "omit either the freeze or the customer", "a freeze applies to all customers, but the withdrawal is limited to customer %s",
			r.Customer)
	}
	vs.checkOptionalDuration("freeze_for", r.FreezeFor)
	return vs
}

// withdrawAll ends the active and pending mitigations with IDs up to upTo. If customer is set, it
// ends only those of that customer.
func withdrawAll(s *policy.State, customer inventory.CustomerID, upTo policy.MitigationID, note string, e policy.Entry) Decision {
	active, pending := s.Active(), s.Pending()
	whose := ""
	if customer != "" {
		if _, ok := s.Customer(customer); !ok {
			return refusef(reason.UnknownCustomer, "there is no customer %q", string(customer))
		}
		active, pending = s.ActiveOf(customer), s.PendingOf(customer)
		whose = fmt.Sprintf(" of customer %s", customer)
	}
	var d Decision
	for _, list := range [...]iter.Seq[*policy.Mitigation]{active, pending} {
		for m := range list {
			if m.ID <= upTo {
				d.endMitigation(m, policy.EndWithdrawn, note, e)
			}
		}
	}
	if len(d.Changes) == 0 {
		return observef(reason.NothingToDo, 0, "no mitigation%s is active", whose)
	}
	d.Verdict = policy.Verdict{Kind: policy.Ended, Reason: reason.Withdrawn.Textf("%s%s %s withdrawn", format.Plural(len(d.Changes), "mitigation"), whose, reason.Choose(len(d.Changes), "is", "are"))}
	return d
}

// withFreeze adds a freeze of the given duration to d, which withdraws all mitigations, and returns
// the result.
func (d *Decision) withFreeze(limit time.Duration, e policy.Entry) Decision {
	n, f := len(d.Changes), newFreeze(limit, e)
	d.Changes = append(d.Changes, &policy.PutFreeze{Freeze: f})
	d.Verdict = policy.Verdict{Kind: policy.Ended, Reason: reason.Withdrawn.Textf("%s %s withdrawn, and the cluster is frozen %s: "+
		"no mitigation starts automatically",
		format.Plural(n, "mitigation"), reason.Choose(n, "is", "are"), freezeUntilText(f))}
	return *d
}

// expiryText returns the end note of an expired mitigation. For a policy's active mitigation
// without a break-glass limit, the note includes why it was not renewed.
func expiryText(m *policy.Mitigation, s *policy.State) string {
	text := fmt.Sprintf("the lifetime of %s has expired", reason.Span(m.Lifetime))
	if m.Origin != policy.FromPolicy || m.Phase != policy.Active || !m.BreakGlassUntil.IsZero() {
		return text
	}
	if checkOptOut(m, s).Code != "" {
		return text + ": the customer's signals are only observed, so they do not renew the mitigation"
	}
	return text + ": no report of its attack has renewed it"
}
