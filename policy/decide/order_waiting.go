package decide

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// makeRequestPending returns the decision that stores an apply or bulk withdrawal as awaiting
// approval, unless an identical request is already pending or too many are. If the request is new,
// hint is appended to the verdict.
func makeRequestPending(o policy.PendingRequest, s *policy.State, need reason.Reason, hint string, e policy.Entry) Decision {
	for other := range s.OpenOrders() {
		if sameRequest(other, &o) {
			return Decision{Verdict: policy.Verdict{Kind: policy.AwaitsApproval, Approval: other.ID, Reason: reason.AwaitsApproval.Textf(
				"A%d is an identical request and already awaits approval: %s", other.ID, other.Why.Text)}}
		}
	}
	if n := s.OpenOrderCount(); n >= policy.MaxOpenOrders {
		return refusef(reason.PendingLimit,
			"%s await approval, and the maximum is %d: approve or reject some (tidegate approval list), or let them lapse",
			format.Plural(n, "request"), policy.MaxOpenOrders)
	}
	o.ID = s.NextApprovalID()
	o.Why = need
	o.Status = policy.OrderPending
	o.By = e.By
	o.Reason = e.Reason
	o.At = e.At
	o.Until = e.At.Add(s.Safeguards().ApproveTimeout())
	return Decision{
		Verdict: policy.Verdict{Kind: policy.AwaitsApproval, Approval: o.ID, Reason: reason.AwaitsApproval.Textf(
			"A%d (%s) awaits approval by a person other than %s until %s, and nothing was changed: %s; "+
				"approve it with tidegate approval approve A%d%s",
			o.ID, o.What(), e.By, o.Until.UTC().Format(time.RFC3339), need.Text, o.ID, hint)},
		Changes: []policy.Change{&policy.PutOrder{Order: o}},
	}
}

// breakGlassHint returns a verdict suffix that describes how to proceed without waiting for
// approval.
func breakGlassHint(o *policy.PendingRequest) string {
	if o.Kind != policy.OrderWithdrawAll {
		return ", or retry with --break-glass"
	}
	return ", or retry with --break-glass; tidegate speaker withdraw-all on each node withdraws all routes and needs no approval"
}

// sameRequest reports whether both pending requests are for the same operation, regardless of who
// made them.
func sameRequest(o *policy.PendingRequest, other *policy.PendingRequest) bool {
	sameOperation := o.Kind == other.Kind && o.Effect == other.Effect
	sameWithdrawal := o.Customer == other.Customer && o.UpTo == other.UpTo
	sameRemovals := o.Prune == other.Prune && slices.Equal(o.Deletes, other.Deletes)
	if !sameOperation || !sameWithdrawal || !sameRemovals {
		return false
	}
	return slices.EqualFunc(o.Documents, other.Documents, sameRefAndContent)
}

func sameRefAndContent(a, b inventory.Document) bool {
	return inventory.RefOf(a) == inventory.RefOf(b) && inventory.SameDocument(a, b)
}

// closeRequest returns the change that closes o with the given status and drops its documents.
func closeRequest(o policy.PendingRequest, st policy.OrderStatus, note string, e policy.Entry) *policy.PutOrder {
	o.Documents = nil
	o.Deletes = nil
	o.Status = st
	o.DecidedBy = e.By
	o.DecidedAt = e.At
	o.Note = note
	return &policy.PutOrder{Order: o}
}

// obsoleteReason explains why the pending request o would no longer change anything. It returns ""
// if it still would.
func obsoleteReason(o *policy.PendingRequest, s *policy.State) string {
	if o.Kind == policy.OrderApply {
		if a := newApplyOperation(s, &ApplyRequest{Documents: o.Documents, Prune: o.Prune, Deletes: o.Deletes}); len(a.changes) > 0 {
			return ""
		}
		return "nothing is left to do: the documents already match the request"
	}
	if o.NothingToWithdraw(s) {
		return "nothing is left to do: all mitigations in the request have ended"
	}
	return ""
}

// withObsoleteAppliesClosed adds changes to d that close the pending applies which would have no
// effect after the document changes in d, and returns the result. It skips the request whose ID is
// the argument except.
func (d Decision) withObsoleteAppliesClosed(s *policy.State, precomputed *policy.Precomputed, except policy.ApprovalID, e policy.Entry) Decision {
	if s.OpenOrderCount() == 0 || d.Verdict.Kind != policy.Mitigated || len(d.Changes) == 0 {
		return d
	}
	after, err := s.Apply(policy.Entry{Index: s.Index() + 1, At: e.At, By: e.By, Reason: e.Reason, Precomputed: precomputed}, d.Changes)
	if err != nil {
		return refusef(reason.Internal, "cannot evaluate the documents: %v", err)
	}
	for o := range s.OpenOrders() {
		if o.Kind != policy.OrderApply || o.ID == except {
			continue
		}
		if why := obsoleteReason(o, after); why != "" {
			d.Changes = append(d.Changes, closeRequest(*o, policy.OrderLapsed, why, e))
		}
	}
	return d
}

// recordBreakGlass returns the change that records that the request o was executed without its
// required approval.
func recordBreakGlass(o policy.PendingRequest, s *policy.State, need reason.Reason, e policy.Entry) *policy.PutOrder {
	o.ID = s.NextApprovalID()
	o.Why = need
	o.By = e.By
	o.Reason = e.Reason
	o.At = e.At
	o.Until = e.At
	return closeRequest(o, policy.OrderBreakGlass, e.Reason, e)
}
