package decide

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/admin"
	"github.com/tidegate/tidegate/policy/decide/internal/apply"
	"github.com/tidegate/tidegate/policy/decide/internal/approval"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/manual"
	"github.com/tidegate/tidegate/policy/decide/internal/offload"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/decide/internal/signal"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// This file gives other packages access to the declarations of the internal packages that they
// need. The originals have the full documentation.

// Request is the input of Decide.
type Request = decision.Request

// Decision is the result of evaluating a request, before anything is logged.
type Decision = decision.Decision

// ApplyPlan describes the effect of an ApplyRequest.
type ApplyPlan = decision.ApplyPlan

// MaxSourcePrefixes is [decision.MaxSourcePrefixes].
const MaxSourcePrefixes = decision.MaxSourcePrefixes

// MaxRanges is [decision.MaxRanges].
const MaxRanges = decision.MaxRanges

// MaxAttackID is [decision.MaxAttackID].
const MaxAttackID = decision.MaxAttackID

// CheckSignal validates a signal without reference to the State.
func CheckSignal(sig *attack.Signal) []reason.Violation {
	return decision.CheckSignal(sig)
}

// LimitsCollateral reports whether any policy limits the legitimate traffic that its rules may
// match (max_collateral).
func LimitsCollateral(s *policy.State) bool {
	return selection.LimitsCollateral(s)
}

// MaxUnanswered limits the number of unmitigated attacks that are recorded for one detector.
const MaxUnanswered = selection.MaxUnanswered

// BlastRadius returns the number of addresses in pieces multiplied by the weight of the action.
func BlastRadius(pieces []netip.Prefix, a attack.Action) float64 {
	return draft.BlastRadius(pieces, a)
}

// StartRequest starts a manual mitigation, which applies Action to the packets that are sent to
// Targets and satisfy Match.
type StartRequest = lifecycle.StartRequest

// ExpireRequest processes the timers that are due: it ends expired mitigations, hold-down times,
// approval requests, freezes and quarantines.
type ExpireRequest = lifecycle.ExpireRequest

// LeaseRequest records that a leader with a quorum is alive.
type LeaseRequest = lifecycle.LeaseRequest

// MaxExceptions limits the number of stored exceptions, because every signal is checked against
// each of them.
const MaxExceptions = lifecycle.MaxExceptions

// RemoveExceptionRequest removes an exception.
type RemoveExceptionRequest = lifecycle.RemoveExceptionRequest

// AboveFloodConfidence returns the policies and safeguards whose confidence threshold is too high
// for a harmful flood from the built-in detector since cluster level 5, which lowered the
// confidence of such a flood.
func AboveFloodConfidence(s *policy.State, detector string) (refs []inventory.DocumentRef) {
	return lifecycle.AboveFloodConfidence(s, detector)
}

// Unusual reports whether a manual mitigation with this match and action calls for a canary trial,
// in which one router receives the rules first.
func Unusual(match *flowspec.Match, a attack.Action) bool {
	return lifecycle.Unusual(match, a)
}

// CanaryRequest reports the result of a mitigation's canary trial.
type CanaryRequest = lifecycle.CanaryRequest

// NextStep returns the earliest time of the next escalation step of m, and the reason why that step
// was refused or is waiting.
func NextStep(m *record.Mitigation, s *policy.State) (at time.Time, waits reason.Reason) {
	return lifecycle.NextStep(m, s)
}

// EscalateRequest moves mitigations whose attack outlasts their current escalation step to the next
// step.
type EscalateRequest = lifecycle.EscalateRequest

// RenewRequest extends mitigations whose attack is still reported, to a full lifetime after the
// last report.
type RenewRequest = lifecycle.RenewRequest

// Renews reports whether a signal with this verdict shows that the attack of the verdict's
// mitigation continues, so that the mitigation is renewed for its full lifetime.
func Renews(v *record.Verdict, sig *attack.Signal) bool {
	return lifecycle.Renews(v, sig)
}

// RenewalDue reports whether the expiry of an active mitigation should be extended now, given the
// time at which its attack was last reported.
func RenewalDue(m *record.Mitigation, reported time.Time, now time.Time) bool {
	return lifecycle.RenewalDue(m, reported, now)
}

// FullUpstreams returns the sorted names of the upstreams whose circuits are saturated in the given
// measurements.
func FullUpstreams(s *policy.State, loads []record.LinkLoad, now time.Time) []string {
	return lifecycle.FullUpstreams(s, loads, now)
}

// LargestFirst compares attack reports by descending rate, and then by mitigation ID.
func LargestFirst(a record.AttackReport, b record.AttackReport) int {
	return lifecycle.LargestFirst(a, b)
}

// MaxPending is [lifecycle.MaxPending].
const MaxPending = lifecycle.MaxPending

// MaxOrderedMatches limits the matches in a StartRequest.
const MaxOrderedMatches = lifecycle.MaxOrderedMatches

// CheckStart validates a StartRequest without reference to the State, as Decide does.
func CheckStart(r *StartRequest) []reason.Violation {
	return lifecycle.CheckStart(r)
}

// ScrubberRequest records the health of scrubbers, and moves mitigations between scrubbers and
// their fallback actions.
type ScrubberRequest = lifecycle.ScrubberRequest

// ReviewUnassignedRequest ends the mitigations on unassigned space that the outbound flows do not
// justify any more.
type ReviewUnassignedRequest = lifecycle.ReviewUnassignedRequest

// SignalRequest submits a detector's signal for evaluation.
type SignalRequest = signal.Request

// Outdates checks whether the stored record of an attack makes the signal sig obsolete, by
// comparing sequence numbers and digests.
func Outdates(a *record.Attack, s *policy.State, sig *attack.Signal, digest [32]byte, now time.Time) (Decision, bool) {
	return signal.Outdates(a, s, sig, digest, now)
}

// LimitsCollateralOf reports whether the policy that selects the signal limits the legitimate
// traffic that its rules may match (max_collateral).
func LimitsCollateralOf(s *policy.State, sig *attack.Signal, now time.Time) bool {
	return signal.LimitsCollateralOf(s, sig, now)
}

// NoLimit is the value of a RouterLimits field for which no limit is known.
const NoLimit = signal.NoLimit

// RouterLimits holds the number of rules and table entries that one detector may use, including
// those that it already uses.
type RouterLimits = signal.RouterLimits

// RouterLimitsOf returns the limits for a detector's measured signatures and proposals, with one
// entry for each kind of FlowSpec router.
func RouterLimitsOf(s *policy.State, source string) []RouterLimits {
	return signal.RouterLimitsOf(s, source)
}

// ExtendRequest changes the remaining lifetime of an active mitigation.
type ExtendRequest = manual.ExtendRequest

// WithdrawRequest ends one mitigation.
type WithdrawRequest = manual.WithdrawRequest

// WithdrawAllRequest ends all active and pending mitigations, or those of Customer if it is set.
type WithdrawAllRequest = manual.WithdrawAllRequest

// MaxExceptionMatches limits the number of matches in an added exception, because collectors check
// each flow sample against them.
const MaxExceptionMatches = manual.MaxExceptionMatches

// AddExceptionRequest declares traffic legitimate without reference to a mitigation, for example a
// planned transfer.
type AddExceptionRequest = manual.AddExceptionRequest

// ChangeRequest replaces a running mitigation with a new one.
type ChangeRequest = manual.ChangeRequest

// MaxCustomerStarts limits the mitigations that one customer may start per minute, if the
// safeguards set no limit per source.
const MaxCustomerStarts = manual.MaxCustomerStarts

// MaxExtensions limits the number of extension notes in a mitigation.
const MaxExtensions = manual.MaxExtensions

// MaxTestRules limits the rules that a router qualification announces at once.
const MaxTestRules = manual.MaxTestRules

// MaxCheckedRules limits the total number of rules in the check results of a router qualification
// run, because every snapshot contains them.
const MaxCheckedRules = manual.MaxCheckedRules

// TestRulesRequest replaces the test rules of a router qualification run, and renews their
// lifetime.
type TestRulesRequest = manual.TestRulesRequest

// FinishQualificationRequest withdraws the test rules, and stores the results if any check was
// measured.
type FinishQualificationRequest = manual.FinishQualificationRequest

// TestRuleRoom returns how many test rules a router may hold at once.
func TestRuleRoom(s *policy.State, r *inventory.Router) int {
	return manual.TestRuleRoom(s, r)
}

// ApplyRequest changes documents atomically, and recomputes the affected mitigations in the same
// log entry.
type ApplyRequest = apply.Request

// OffloadRequest offloads running FlowSpec rules to the providers whose circuits are full, and
// advances the holds and probes of earlier offloads.
type OffloadRequest = offload.Request

// FillsFilteringUpstream reports whether l is a recent load, from a source that is not quarantined,
// that saturates the circuit of a provider that accepts FlowSpec.
func FillsFilteringUpstream(s *policy.State, l record.LinkLoad, now time.Time) bool {
	return offload.FillsFilteringUpstream(s, l, now)
}

// WantedBaselineChecks returns the matches and customers whose baselines the leader must check
// before it can start or widen a merged rule.
func WantedBaselineChecks(s *policy.State) []record.BaselineCheck {
	return offload.WantedBaselineChecks(s)
}

// RevokeCertificatesRequest revokes certificates of one identity.
type RevokeCertificatesRequest = admin.RevokeCertificatesRequest

// SetModeRequest sets the detection mode (observe or mitigate) for the listed customers or for all
// customers.
type SetModeRequest = admin.SetModeRequest

// FreezeRequest freezes the cluster, which stops policies from starting, escalating or reviving
// mitigations.
type FreezeRequest = admin.FreezeRequest

// UnfreezeRequest ends the freeze.
type UnfreezeRequest = admin.UnfreezeRequest

// FinalizeRequest raises the cluster level, which is the version of the raft log format.
type FinalizeRequest = admin.FinalizeRequest

// QueueLettersRequest queues emails to customers about traffic from their link addresses.
type QueueLettersRequest = admin.QueueLettersRequest

// LetterDue describes an email that is ready to be queued for a customer.
type LetterDue = admin.LetterDue

// LettersDue returns the emails that r would queue on the given day.
func LettersDue(s *policy.State, r *QueueLettersRequest, today links.Day) (due []LetterDue, skipped []string) {
	return admin.LettersDue(s, r, today)
}

// PlanLinksRequest records either a renumbering plan agreed with a customer (Plan) or the date by
// which a block of link addresses must be free (Block and Due).
type PlanLinksRequest = admin.PlanLinksRequest

// FilterLinksRequest records which kind of filter is installed at the network edge for a block of
// link addresses.
type FilterLinksRequest = admin.FilterLinksRequest

// ReportLinksRequest records in the link ledger which links sent traffic on one day.
type ReportLinksRequest = admin.ReportLinksRequest

// JoinRequest adds a node to the cluster.
type JoinRequest = admin.JoinRequest

// RecordRequest stores the configured members in a State that does not list any yet, or updates the
// addresses of a cluster's only member.
type RecordRequest = admin.RecordRequest

// RemoveRequest removes a member from the cluster.
type RemoveRequest = admin.RemoveRequest

// MoveLeaderRequest transfers raft leadership to another member.
type MoveLeaderRequest = admin.MoveLeaderRequest

// NoteRequest writes an audit record for a change that is stored outside the raft log.
type NoteRequest = admin.NoteRequest

// MailedRequest records the delivery results of emails.
type MailedRequest = admin.MailedRequest

// MaxQuarantines limits the number of detectors that are quarantined at the same time.
const MaxQuarantines = admin.MaxQuarantines

// QuarantineRequest quarantines a detector, so that its signals start no new mitigations.
type QuarantineRequest = admin.QuarantineRequest

// ReleaseRequest ends the quarantine of a detector.
type ReleaseRequest = admin.ReleaseRequest

// MaxQuarantinedRules limits the number of rules that the cluster quarantines at the same time.
const MaxQuarantinedRules = admin.MaxQuarantinedRules

// QuarantineRuleRequest reports that a router ends its BGP session when it receives the route
// identified by Key.
type QuarantineRuleRequest = admin.QuarantineRuleRequest

// ReleaseRulesRequest ends the quarantine of rules at a router, so that it receives them again.
type ReleaseRulesRequest = admin.ReleaseRulesRequest

// RevokeSignInsRequest ends all web UI sessions of the user Name.
type RevokeSignInsRequest = admin.RevokeSignInsRequest

// TokenRoles returns the roles that a token may have.
func TokenRoles() []string {
	return admin.TokenRoles()
}

// CreateTokenRequest creates an API token that is valid for Lifetime.
type CreateTokenRequest = admin.CreateTokenRequest

// RevokeTokenRequest revokes the named token immediately.
type RevokeTokenRequest = admin.RevokeTokenRequest

// ApproveRequest approves something that awaits approval.
type ApproveRequest = approval.ApproveRequest

// RejectRequest rejects something that awaits approval, identified as in ApproveRequest.
type RejectRequest = approval.RejectRequest

// MayBeSamePerson reports whether the approver counts as the requester, and so cannot approve the
// request.
func MayBeSamePerson(s *policy.State, requester, approver record.Principal) bool {
	return approval.MayBeSamePerson(s, requester, approver)
}

// IsRequester reports whether p made a request, in any role or through one of its tokens, and so
// can cancel it.
func IsRequester(s *policy.State, requester, p record.Principal) bool {
	return approval.IsRequester(s, requester, p)
}
