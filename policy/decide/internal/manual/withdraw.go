package manual

import (
	"fmt"
	"iter"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// DecideWithdraw ends a mitigation, and those that collectors have started against the same attack.
// The attacks remain recorded, so that further signals do not restart them against the operator's
// will.
func DecideWithdraw(s *policy.State, r *WithdrawRequest, e policy.Entry) decision.Decision {
	if m, ok := s.Mitigation(r.ID); ok && decision.WasWithdrawnWithAnother(m) {
		return confirmWithdrawal(s, m, r, e)
	}
	m, refusal := unendedMitigation(s, r.ID)
	if m == nil {
		return refusal
	}
	text := fmt.Sprintf("M%d is withdrawn: %s", m.ID, format.Plural(len(m.Rules), "rule"))
	if m.Phase == record.Pending {
		text = fmt.Sprintf("M%d is withdrawn: it awaited approval and was never announced", m.ID)
	}
	d := decision.Decision{Verdict: record.Verdict{Kind: record.Ended, Mitigation: m.ID, Reason: reason.Reason{Code: reason.Withdrawn, Text: text}}}
	withdrawMitigation(&d, m, r, e.Reason, e)
	if trial := replacementOnTrial(s, m); trial != nil {
		d.EndMitigation(trial, record.EndWithdrawn, fmt.Sprintf("withdrawn with M%d, which it was to replace", m.ID), e)
		d.Verdict.Reason.Text += fmt.Sprintf("; also withdrawn: M%d, which was to replace it", trial.ID)
	}
	for _, other := range lifecycle.OtherMitigationsOfAttack(s, m) {
		withdrawMitigation(&d, other, r, fmt.Sprintf(decision.SameAttackNote, m.ID), e)
		d.Verdict.Reason.Text += fmt.Sprintf("; also withdrawn: M%d, which was for the same attack", other.ID)
	}
	if r.LegitimateFor != 0 {
		return withException(d, s, m, r, e)
	}
	return d
}

// confirmWithdrawal decides a request to withdraw m, which has already ended with another mitigation
// of its attack. It succeeds, because an operator may list all mitigations of an attack.
func confirmWithdrawal(s *policy.State, m *record.Mitigation, r *WithdrawRequest, e policy.Entry) decision.Decision {
	d := decision.Observef(reason.NothingToDo, m.ID, "M%d was already %s", m.ID, m.EndNote)
	if r.LegitimateFor == 0 {
		return d
	}
	d.Verdict.Kind = record.Ended
	d.Verdict.Reason.Code = reason.Withdrawn
	return withException(d, s, m, r, e)
}

// withdrawMitigation adds the withdrawal of m to the decision, and marks m as a false alarm if the
// request declares the traffic legitimate.
func withdrawMitigation(d *decision.Decision, m *record.Mitigation, r *WithdrawRequest, note string, e policy.Entry) {
	if r.LegitimateFor != 0 {
		marked := *m
		marked.FalseAlarm = true
		m = &marked
		d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: m})
	}
	d.EndMitigation(m, record.EndWithdrawn, note, e)
}

// DecideWithdrawAll ends all active and pending mitigations, or those of one customer. If the
// number of active ones exceeds the limit in the safeguards, the withdrawal needs approval.
func DecideWithdrawAll(s *policy.State, r *WithdrawAllRequest, e policy.Entry) decision.Decision {
	if vs := r.validate(e); len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	upTo := s.NextID() - 1
	d := WithdrawAll(s, r.Customer, upTo, e.Reason, e)
	if d.Verdict.Kind == record.Refused {
		return d
	}
	active := s.ActiveCount()
	if r.Customer != "" {
		active = s.ActiveCountOf(r.Customer)
	}
	need := s.Safeguards().Bulk(active)
	o := record.PendingRequest{Kind: record.OrderWithdrawAll, Customer: r.Customer, UpTo: upTo, Effect: record.RequestScope{Ended: len(d.Mitigations)}}
	switch {
	case need.Code != "" && !r.BreakGlass:
		d = lifecycle.MakeRequestPending(o, s, need, lifecycle.BreakGlassHint(&o), e)
		if r.Freeze && d.Verdict.Kind == record.AwaitsApproval {
			// A freeze ends no mitigation, so it needs no approval.
			d.Changes = append(d.Changes, &policy.PutFreeze{Freeze: decision.NewFreeze(r.FreezeFor, e)})
			d.Verdict.Reason.Text += "; the cluster is frozen at once"
		}
		return d
	case r.Freeze:
		d = withFreeze(&d, r.FreezeFor, e)
	}
	if need.Code == "" {
		return d
	}
	d.Changes = append(d.Changes, lifecycle.RecordBreakGlass(o, s, need, e))
	d.Verdict.Reason = reason.BreakGlass.Textf("%s; approval was bypassed: %s", d.Verdict.Reason.Text, need.Text)
	return d
}

// validate returns the violations in the request's fields.
func (r *WithdrawAllRequest) validate(e policy.Entry) []reason.Violation {
	vs := decision.Violations(lifecycle.ValidateBreakGlassReason(r.BreakGlass, e))
	if r.Freeze && r.Customer != "" {
		vs.Add("freeze", "omit either the freeze or the customer", "a freeze applies to all customers, but the withdrawal is limited to customer %s",
			r.Customer)
	}
	vs.CheckOptionalDuration("freeze_for", r.FreezeFor)
	return vs
}

// WithdrawAll ends the active and pending mitigations with IDs up to upTo. If customer is set, it
// ends only those of that customer.
func WithdrawAll(s *policy.State, customer inventory.CustomerID, upTo record.MitigationID, note string, e policy.Entry) decision.Decision {
	active, pending := s.Active(), s.Pending()
	whose := ""
	if customer != "" {
		if _, ok := s.Customer(customer); !ok {
			return decision.Refusef(reason.UnknownCustomer, "there is no customer %q", string(customer))
		}
		active, pending = s.ActiveOf(customer), s.PendingOf(customer)
		whose = fmt.Sprintf(" of customer %s", customer)
	}
	var d decision.Decision
	for _, list := range [...]iter.Seq[*record.Mitigation]{active, pending} {
		for m := range list {
			if m.ID <= upTo {
				d.EndMitigation(m, record.EndWithdrawn, note, e)
			}
		}
	}
	if len(d.Changes) == 0 {
		return decision.Observef(reason.NothingToDo, 0, "no mitigation%s is active", whose)
	}
	d.Verdict = record.Verdict{Kind: record.Ended, Reason: reason.Withdrawn.Textf("%s%s %s withdrawn", format.Plural(len(d.Changes), "mitigation"), whose, reason.Choose(len(d.Changes), "is", "are"))}
	return d
}

// withFreeze adds a freeze of the given duration to d, which withdraws all mitigations, and returns
// the result.
func withFreeze(d *decision.Decision, limit time.Duration, e policy.Entry) decision.Decision {
	n, f := len(d.Changes), decision.NewFreeze(limit, e)
	d.Changes = append(d.Changes, &policy.PutFreeze{Freeze: f})
	d.Verdict = record.Verdict{Kind: record.Ended, Reason: reason.Withdrawn.Textf("%s %s withdrawn, and the cluster is frozen %s: "+
		"no mitigation starts automatically",
		format.Plural(n, "mitigation"), reason.Choose(n, "is", "are"), decision.FreezeUntilText(f))}
	return *d
}

// ExpiryText returns the end note of an expired mitigation. For a policy's active mitigation
// without a break-glass limit, the note includes why it was not renewed.
func ExpiryText(m *record.Mitigation, s *policy.State) string {
	text := fmt.Sprintf("the lifetime of %s has expired", reason.Span(m.Lifetime))
	if m.Origin != record.FromPolicy || m.Phase != record.Active || !m.BreakGlassUntil.IsZero() {
		return text
	}
	if lifecycle.CheckOptOut(m, s).Code != "" {
		return text + ": the customer's signals are only observed, so they do not renew the mitigation"
	}
	return text + ": no report of its attack has renewed it"
}

// WithdrawRequest ends one mitigation.
type WithdrawRequest struct {
	ID record.MitigationID
	// LegitimateFor is the duration of an exception that declares the mitigation's traffic
	// legitimate. If it is zero, no exception is stored.
	LegitimateFor time.Duration `level:"5"`
	// Bounds limits the traffic rates that the exception covers. The leader measures the bounds, so
	// they are not part of the request's digest.
	Bounds record.ExceptionBounds `level:"6"`
}

// WithdrawAllRequest ends all active and pending mitigations, or those of Customer if it is set.
type WithdrawAllRequest struct {
	Customer inventory.CustomerID
	// Freeze also freezes the cluster in the same log entry, so that no mitigation restarts
	// automatically. The freeze lasts for FreezeFor, or until it is lifted if FreezeFor is zero.
	// Freeze cannot be combined with Customer.
	Freeze    bool
	FreezeFor time.Duration
	// BreakGlass bypasses a required approval.
	BreakGlass bool
}

// IsRequest marks the type as a request.
func (*WithdrawRequest) IsRequest() {}

// IsRequest marks the type as a request.
func (*WithdrawAllRequest) IsRequest() {}
