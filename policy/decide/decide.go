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
// A signal or a manual request first becomes a draft, the description of a proposed mitigation.
// Protected prefixes are excluded from the draft's targets, which leaves its destinations
// (policy.Cut.Pieces). Each destination is combined with each match (Mitigation.Variants) into a
// rule. The rules must suit the routers and fit the budgets before the draft becomes a
// policy.Mitigation.
//
// File names begin with their subject:
//   - signal_*: a detector's signal
//   - order_*: manual requests and approvals
//   - apply_*: changes of documents
//   - mitigation_*: the life cycle of a running mitigation
//   - draft_*: turning a draft into rules within the budgets
//   - compose_*: resolving overlaps between mitigations
//   - offload_*: the rules that providers get, including merged rules
package decide

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// Request is the input of Decide. It is implemented by pointers to the types in this package whose
// names end in Request.
type Request interface{ isRequest() }

// SignalRequest submits a detector's signal for evaluation.
type SignalRequest struct{ Signal attack.Signal }

// StartRequest starts a manual mitigation, which applies Action to the packets that are sent to
// Targets and satisfy Match.
type StartRequest struct {
	Targets []netip.Prefix // required
	// Match must not contain a destination. A match without components selects every packet to the
	// targets.
	Match  flowspec.Match
	Action attack.Action
	// Lifetime is how long the mitigation runs. Zero selects the default from the safeguards.
	Lifetime time.Duration
	Groups   []string
	// BreakGlass bypasses a required approval. It does not bypass protected space, budgets or the
	// safety check that each node's BGP speaker applies before it announces a route.
	BreakGlass bool
	// AtOnce is the user's reason for sending the rules to all routers at once. If it is empty, a
	// mitigation with an unusual match (see Unusual) first goes to a single canary router.
	AtOnce string
	// Vector, if set, selects the policy for that attack vector, which supplies the defaults for
	// the match, action, groups and lifetime. Components of Match override those of the vector.
	Vector attack.Vector `level:"3"`
	// The field Others holds matches in addition to Match. It cannot be combined with Vector.
	Others []flowspec.Match `level:"5"`
}

// ExtendRequest changes the remaining lifetime of an active mitigation. Exactly one of the fields
// Lifetime and By must be set.
type ExtendRequest struct {
	ID       policy.MitigationID
	Lifetime time.Duration // new lifetime, counted from now
	By       time.Duration `level:"3"` // time added to the current expiry
}

// WithdrawRequest ends one mitigation.
type WithdrawRequest struct {
	ID policy.MitigationID
	// LegitimateFor is the duration of an exception that declares the mitigation's traffic
	// legitimate. If it is zero, no exception is stored.
	LegitimateFor time.Duration `level:"5"`
	// Bounds limits the traffic rates that the exception covers. The leader measures the bounds, so
	// they are not part of the request's digest.
	Bounds policy.ExceptionBounds `level:"6"`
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

// ApplyRequest changes documents atomically, and recomputes the affected mitigations in the same
// log entry.
type ApplyRequest struct {
	Documents []inventory.Document
	// Prune removes every stored document that is not in Documents.
	Prune bool
	// AllowRemovals confirms the number of links, protected prefixes and router groups that the
	// request removes. It must equal ApplyPlan.RemovalsToAllow whenever that is not zero.
	AllowRemovals int
	// BreakGlass bypasses a required approval, unless the change weakens approval requirements.
	BreakGlass bool
	// Deletes lists documents to remove. It cannot be combined with Prune.
	Deletes []inventory.DocumentRef `level:"3"`

	validated *validatedApply // cache set by Validated
}

// ExpireRequest processes the timers that are due: it ends expired mitigations, hold-down times,
// approval requests, freezes and quarantines. The leader submits it.
type ExpireRequest struct{}

// LeaseRequest records that a leader with a quorum is alive.
type LeaseRequest struct{}

func (*SignalRequest) isRequest()      {}
func (*StartRequest) isRequest()       {}
func (*ExtendRequest) isRequest()      {}
func (*WithdrawRequest) isRequest()    {}
func (*WithdrawAllRequest) isRequest() {}
func (*ApplyRequest) isRequest()       {}
func (*ExpireRequest) isRequest()      {}
func (*LeaseRequest) isRequest()       {}

// Decision is the result of evaluating a request, before anything is logged. If Verdict.Kind is
// Refused, Changes is empty.
type Decision struct {
	Verdict policy.Verdict
	// Violations lists the invalid fields of a malformed request. If it is not empty, Verdict is
	// Refused with the code reason.Malformed.
	Violations []reason.Violation
	// Mitigations holds the mitigations that the decision starts, changes or ends, as they will be
	// after the changes. If the request merely repeats an existing mitigation, it holds that one.
	Mitigations []*policy.Mitigation
	// Plan describes the effect of an ApplyRequest on documents and mitigations.
	Plan *ApplyPlan
	// Changes holds the changes that must be passed to State.Apply for the decision to take effect.
	Changes []policy.Change
}

// ApplyPlan describes the effect of an ApplyRequest.
type ApplyPlan struct {
	Added, Changed, Removed, Unchanged []inventory.DocumentRef
	// Differences lists the changed fields of the added, changed and removed documents, up to
	// 1,000.
	Differences             []Difference
	LinksBefore, LinksAfter int
	LinksRemoved            []netip.Prefix
	// ProtectedRemoved holds the addresses of protected blocks that lose their protection, as a
	// minimal list of CIDRs.
	ProtectedRemoved []netip.Prefix
	// RemovalsToAllow is the value that ApplyRequest.AllowRemovals must have: the number of removed
	// links, of block prefixes that are no longer fully protected, and of router groups that lose
	// their last router. It is 0 if no confirmation is required.
	RemovalsToAllow int
	// Narrowed lists the mitigations that the apply recomputes and changes, for example because
	// protection was added.
	Narrowed []policy.MitigationID
	// Ended lists the mitigations that the apply ends, for example because no destination remains.
	Ended []policy.MitigationID
	// GivesUp describes each way in which a mitigation lets more traffic through than before.
	GivesUp []string
	// Unenforced lists the active mitigations that no router receives after the change.
	Unenforced []policy.MitigationID
	// Resets lists the routers whose BGP sessions are closed and reopened.
	Resets []Reset
	// GroupsGone lists the router groups whose last router is removed. Each counts toward
	// RemovalsToAllow.
	GroupsGone []string
	// Cautions holds warnings about changes that are valid but may not have the intended effect.
	Cautions []string
}

// Decide evaluates a request against a state. It is pure: the same state, request and entry give
// the same decision. It uses e.At as the current time, as well as e.By, e.Reason and e.Outbound,
// and ignores e.Index. Below policy.LevelMin, it refuses everything except a FinalizeRequest.
//
// Decide does not modify r. It retains the documents in r, so the caller must not modify them
// afterwards. The changes in the Decision must be applied to exactly the state s.
func Decide(s *policy.State, r Request, e policy.Entry) Decision {
	if _, raises := r.(*FinalizeRequest); !raises && s.Level() < policy.LevelMin {
		return refusef(reason.Level, "the cluster is still at level %d, and its leader must first raise it to level %d: try again", s.Level(), policy.LevelMin)
	}
	d := checkUnassignedIsUnused(s, dispatch(s, r, e), e)
	d.reportWeakening()
	d.scheduleNarrowing(s, e)
	d.handOverOffloads(s, e)
	d.reviewMergedRules(s, r, e)
	return checkClusterLevel(s, withOverlapsResolved(s, r, d, e))
}

// dispatch checks that a customer's principal may make the request, and calls the function that
// evaluates the request's type.
func dispatch(s *policy.State, r Request, e policy.Entry) Decision {
	if id, scoped := e.By.Scope(); scoped {
		if d, denied := authorizeCustomer(s, id, r); denied {
			return d
		}
	}
	switch r := r.(type) {
	case *SignalRequest:
		return decideSignal(s, &r.Signal, e)
	case *StartRequest:
		return decideStart(s, r, e)
	case *ExtendRequest:
		return decideExtend(s, r, e)
	case *ChangeRequest:
		return decideChange(s, r, e)
	case *WithdrawRequest:
		return decideWithdraw(s, r, e)
	case *WithdrawAllRequest:
		return decideWithdrawAll(s, r, e).withQualificationCancelled(s, r, e)
	case *ApplyRequest:
		return decideApply(s, r, e)
	case *ExpireRequest:
		return decideExpire(s, e)
	case *ReviewUnassignedRequest:
		return decideReviewUnassigned(s, e)
	case *RenewRequest:
		return decideRenew(s, r, e)
	case *EscalateRequest:
		return decideEscalate(s, r, e)
	case *OffloadRequest:
		return decideOffload(s, r, e)
	case *ScrubberRequest:
		return decideScrubbers(s, r, e)
	case *TestRulesRequest:
		return decideTestRules(s, r, e)
	case *FinishQualificationRequest:
		return decideFinishQualification(s, r, e)
	case *MailedRequest:
		return recordDelivery(s, r)
	case *LeaseRequest:
		return Decision{Verdict: policy.Verdict{Kind: policy.Observed, Reason: reason.Lease.Textf("the lease was recorded")}, Changes: []policy.Change{&policy.PutLease{}}}
	}
	return decideAdmin(s, r, e)
}

// decideAdmin evaluates the request types that dispatch does not handle, such as freezes,
// quarantines, credentials, link records, exceptions, approvals and cluster membership.
func decideAdmin(s *policy.State, r Request, e policy.Entry) Decision {
	switch r := r.(type) {
	case *FreezeRequest:
		return decideFreeze(s, r, e)
	case *UnfreezeRequest:
		return decideUnfreeze(s)
	case *QuarantineRequest:
		return decideQuarantine(s, r, e)
	case *NoteRequest:
		return decideNote(r)
	case *ReleaseRequest:
		return decideReleaseDetector(s, r)
	case *CreateTokenRequest:
		return decideCreateToken(s, r, e)
	case *RevokeTokenRequest:
		return decideRevokeToken(s, r)
	case *RevokeCertificatesRequest:
		return decideRevokeCertificates(s, r, e)
	case *RevokeSignInsRequest:
		return decideRevokeSignIns(s, r, e)
	case *ReportLinksRequest:
		return decideReportLinks(s, r, e)
	case *PlanLinksRequest:
		return decidePlanLinks(s, r, e)
	case *FilterLinksRequest:
		return decideFilterLinks(s, r, e)
	case *QueueLettersRequest:
		return decideQueueLetters(s, r, e)
	case *QuarantineRuleRequest:
		return decideQuarantineRule(s, r, e)
	case *ReleaseRulesRequest:
		return decideReleaseRules(s, r, e)
	case *CanaryRequest:
		return decideCanary(s, r, e)
	case *RemoveExceptionRequest:
		return decideRemoveException(s, r, e)
	case *AddExceptionRequest:
		return decideAddException(s, r, e)
	case *SetModeRequest:
		return decideSetMode(s, r)
	case *ApproveRequest:
		return decideApprove(s, r, e)
	case *RejectRequest:
		return decideReject(s, r, e)
	}
	if d, ok := decideMembership(s, r); ok {
		return d
	}
	return refusef(reason.UnknownRequest, "this version does not support requests of type %T", r)
}
