// Package decide contains the decision logic that the raft leader runs. Decide evaluates a Request
// (a detector's signal, an operator's command, a change of documents or a timer) against a
// policy.State. It returns a Decision, which holds a verdict and the policy.Change values that
// every node then applies. Followers do not repeat the evaluation, so a change to this logic needs
// no new cluster level and cannot alter how an old log replays.
//
// Package controller calls Decide for writes and dry runs, and api/offline calls it without a
// cluster. Package api and the leader's background tasks build most requests. Like package policy,
// this package is pure: it reads the State through its methods and performs no I/O.
//
// The work is done in internal packages, each of which imports only those in earlier lines:
//   - decision: the result, refusals and validation
//   - selection: the reports on an attack, and the policy that applies
//   - draft: turning targets and matches into rules within the budgets
//   - lifecycle: the steps in the life of a mitigation
//   - signal, manual, apply and admin: one kind of request each
//   - overlap and offload: overlapping mitigations, and the rules that providers get
//   - approval: approvals and timers
package decide

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/admin"
	"github.com/tidegate/tidegate/policy/decide/internal/apply"
	"github.com/tidegate/tidegate/policy/decide/internal/approval"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/manual"
	"github.com/tidegate/tidegate/policy/decide/internal/offload"
	"github.com/tidegate/tidegate/policy/decide/internal/overlap"
	"github.com/tidegate/tidegate/policy/decide/internal/signal"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// Decide evaluates a request against a state. It is pure: the same state, request and entry give
// the same decision. It uses e.At as the current time, as well as e.By, e.Reason and e.Outbound,
// and ignores e.Index. Below policy.LevelMin, it refuses everything except a FinalizeRequest.
//
// Decide does not modify r. It retains the documents in r, so the caller must not modify them
// afterwards. The changes in the Decision must be applied to exactly the state s.
func Decide(s *policy.State, r Request, e policy.Entry) Decision {
	if _, raises := r.(*FinalizeRequest); !raises && s.Level() < policy.LevelMin {
		return decision.Refusef(reason.Level, "the cluster is still at level %d, and its leader must first raise it to level %d: try again", s.Level(), policy.LevelMin)
	}
	return complete(s, r, e, dispatch(s, r, e))
}

// FirstChanges is like Decide for a periodic request of the leader, but keeps only the first n of
// the request's own changes, which are independent of each other. It adds the changes that follow
// from those, such as to overlapping mitigations.
func FirstChanges(s *policy.State, r Request, e policy.Entry, n int) []policy.Change {
	all := dispatch(s, r, e).Changes
	return complete(s, r, e, Decision{Changes: all[:min(n, len(all))]}).Changes
}

// complete adds to d the changes that follow from its own, and refuses it if the result is not
// permitted.
func complete(s *policy.State, r Request, e policy.Entry, d Decision) Decision {
	d = draft.CheckUnassignedIsUnused(s, d, e)
	lifecycle.ReportWeakening(&d)
	lifecycle.ScheduleNarrowing(&d, s, e)
	offload.HandOverOffloads(&d, s, e)
	offload.ReviewMergedRules(&d, s, r, e)
	return checkClusterLevel(s, overlap.WithOverlapsResolved(s, r, d, e))
}

// dispatch checks that a customer's principal may make the request, and calls the function that
// evaluates the request's type.
func dispatch(s *policy.State, r Request, e policy.Entry) Decision {
	if id, scoped := e.By.Scope(); scoped {
		if d, denied := manual.AuthorizeCustomer(s, id, r); denied {
			return d
		}
	}
	switch r := r.(type) {
	case *SignalRequest:
		return signal.Decide(s, &r.Signal, e)
	case *StartRequest:
		return manual.DecideStart(s, r, e)
	case *ExtendRequest:
		return manual.DecideExtend(s, r, e)
	case *ChangeRequest:
		return manual.DecideChange(s, r, e)
	case *WithdrawRequest:
		return manual.DecideWithdraw(s, r, e)
	case *WithdrawAllRequest:
		return manual.WithQualificationCancelled(manual.DecideWithdrawAll(s, r, e), s, r, e)
	case *ApplyRequest:
		progress := admin.Progress{Modes: r.Modes, LinkPlans: r.LinkPlans, LinkBlocks: r.LinkBlocks}
		return progress.AddTo(apply.Decide(s, r, e), s, e)
	case *ExpireRequest:
		return approval.DecideExpire(s, e)
	case *ReviewUnassignedRequest:
		return lifecycle.DecideReviewUnassigned(s, e)
	case *RenewRequest:
		return lifecycle.DecideRenew(s, r, e)
	case *EscalateRequest:
		return lifecycle.DecideEscalate(s, r, e)
	case *OffloadRequest:
		return offload.Decide(s, r, e)
	case *ScrubberRequest:
		return lifecycle.DecideScrubbers(s, r, e)
	case *TestRulesRequest:
		return manual.DecideTestRules(s, r, e)
	case *FinishQualificationRequest:
		return manual.DecideFinishQualification(s, r, e)
	case *AskProviderRequest:
		return admin.DecideAskProvider(s, r, e)
	case *ProviderDeliveryRequest:
		return admin.DecideProviderDelivery(s, r, e)
	case *MailedRequest:
		return admin.RecordDelivery(s, r)
	case *LeaseRequest:
		return Decision{Verdict: record.Verdict{Kind: record.Observed, Reason: reason.Lease.Textf("the lease was recorded")}, Changes: []policy.Change{&policy.PutLease{}}}
	}
	return decideAdmin(s, r, e)
}

// decideAdmin evaluates the request types that dispatch does not handle, such as freezes,
// quarantines, credentials, link records, exceptions, approvals and cluster membership.
func decideAdmin(s *policy.State, r Request, e policy.Entry) Decision {
	switch r := r.(type) {
	case *FreezeRequest:
		return admin.DecideFreeze(s, r, e)
	case *UnfreezeRequest:
		return admin.DecideUnfreeze(s)
	case *QuarantineRequest:
		return admin.DecideQuarantine(s, r, e)
	case *NoteRequest:
		return admin.DecideNote(r)
	case *ReleaseRequest:
		return admin.DecideReleaseDetector(s, r)
	case *CreateTokenRequest:
		return admin.DecideCreateToken(s, r, e)
	case *RevokeTokenRequest:
		return admin.DecideRevokeToken(s, r)
	case *RevokeCertificatesRequest:
		return admin.DecideRevokeCertificates(s, r, e)
	case *RevokeSignInsRequest:
		return admin.DecideRevokeSignIns(s, r, e)
	case *ReportLinksRequest:
		return admin.DecideReportLinks(s, r, e)
	case *PlanLinksRequest:
		return admin.DecidePlanLinks(s, r, e)
	case *FilterLinksRequest:
		return admin.DecideFilterLinks(s, r, e)
	case *QueueLettersRequest:
		return admin.DecideQueueLetters(s, r, e)
	case *QuarantineRuleRequest:
		return admin.DecideQuarantineRule(s, r, e)
	case *ReleaseRulesRequest:
		return admin.DecideReleaseRules(s, r, e)
	case *CanaryRequest:
		return lifecycle.DecideCanary(s, r, e)
	case *RemoveExceptionRequest:
		return lifecycle.DecideRemoveException(s, r, e)
	case *AddExceptionRequest:
		return manual.DecideAddException(s, r, e)
	case *SetModeRequest:
		return admin.DecideSetMode(s, r)
	case *ApproveRequest:
		return approval.DecideApprove(s, r, e)
	case *RejectRequest:
		return approval.DecideReject(s, r, e)
	}
	if d, ok := admin.DecideMembership(s, r); ok {
		return d
	}
	return decision.Refusef(reason.UnknownRequest, "this version does not support requests of type %T", r)
}
