// Package apierror maps errors and refusals to gRPC statuses, and reads the reason code of a
// status. Package api uses it to answer calls, and the HTTP front ends and the command line use it
// to build and interpret the same errors.
package apierror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Domain is the domain in the google.rpc.ErrorInfo of this API's errors.
const Domain = "tidegate"

// These are the reason codes that the API puts into an ErrorInfo in addition to those of package
// reason.
const (
	// ReasonNotFound means that the requested object does not exist.
	ReasonNotFound = "not_found"
	// ReasonNoLeader means that there is currently no leader, or that it is unreachable.
	ReasonNoLeader = "no_leader"
	// ReasonOutcomeUnknown means that the write may or may not have been applied. Retry with the
	// same request ID.
	ReasonOutcomeUnknown = "outcome_unknown"
	// ReasonNotApplied means that the write was definitely not applied and can be retried.
	ReasonNotApplied = "not_applied"
	// ReasonOverloaded means that too many requests are waiting. Retry later.
	ReasonOverloaded = "overloaded"
	// ReasonStopped means that this node no longer serves requests. Try another node.
	ReasonStopped = "stopped"
	// ReasonTooLarge means that the input exceeds the limit of a request or of a raft log entry.
	ReasonTooLarge = "too_large"
	// ReasonAnswerTooLarge means that the response does not fit into one message. Use pagination.
	ReasonAnswerTooLarge = "answer_too_large"
	// ReasonRateLimited means that the principal has exceeded its call rate or concurrency limit.
	ReasonRateLimited = "rate_limited"
	// ReasonStreamed means that linearizable consistency was requested for a stream.
	ReasonStreamed = "streamed"
	// ReasonNoDesk means that this node serves no web UI.
	ReasonNoDesk = "no_desk"
	// ReasonNoMail means that the leader is not configured to send mail to customers.
	ReasonNoMail = "no_mail"
	// ReasonNoProof means that a sign-in link was requested without presenting credentials directly
	// to this node: the call came through another node or the web UI.
	ReasonNoProof = "no_proof"
	// ReasonLockout means that revoking a certificate would lock out the caller or a running node.
	ReasonLockout = "lockout"
	// ReasonTooManyStreams means that the principal has reached its limit of open streams.
	ReasonTooManyStreams = "too_many_streams"
)

// Reasons describes the API's reason codes that are not in reason.All, in the order in which
// `tidegate help reason-codes` lists them.
func Reasons() []reason.Info {
	return []reason.Info{
		{Code: ReasonNotFound, Meaning: "no such document or router"},
		{Code: ReasonNoLeader, Meaning: "the cluster has no leader, or this node cannot reach it: try again"},
		{Code: ReasonOutcomeUnknown, Meaning: "the leader changed, so the outcome is unknown: resend the request with the same request ID"},
		{Code: ReasonNotApplied, Meaning: "the request was definitely not applied: try again"},
		{Code: ReasonOverloaded, Meaning: "too many requests are queued: try again"},
		{Code: ReasonStopped, Meaning: "this node no longer serves requests: try another node"},
		{Code: ReasonAnswerTooLarge, Meaning: "the response does not fit into one message: use pagination or a narrower query"},
		{Code: ReasonRateLimited, Meaning: "too many calls per second: try again after the stated delay"},
		{Code: ReasonTooManyStreams, Meaning: "the caller has too many open streams"},
		{Code: ReasonNoDesk, Meaning: "this node serves no web UI: use a node whose config file has a desk section"},
		{Code: ReasonNoMail, Meaning: NoMailText},
		{Code: ReasonLockout, Meaning: "the certificate to revoke is in use by the caller or by a running node"},
		{Code: ReasonNoProof, Meaning: "a sign-in link requires a certificate or token that is presented directly to the node"},
		{Code: ReasonStreamed, Meaning: "streams do not support consistent reads: omit --consistent"},
		{Code: ReasonClientTooOld, Meaning: "the command line would erase settings that it does not know: upgrade it"},
		{Code: ReasonLevelTooEarly, Meaning: "a node is not known to support the new cluster level: upgrade or start it"},
		{Code: ReasonNotJoining, Meaning: "the new node is not waiting to join, does not respond, or has a different name"},
		{Code: ReasonAskOperator, Meaning: "shown to customers instead of a reason that concerns the operator or other customers"},
	}
}

// DefaultRetryDelay is the retry delay suggested to callers after a temporary failure. A leader
// election takes about this long.
const DefaultRetryDelay = time.Second

// refusedError reports that an operator's request was evaluated and refused.
type refusedError struct {
	verdict record.Verdict
	details []protoadapt.MessageV1 // extra status details, such as a plan
}

func (e *refusedError) Error() string { return e.verdict.Reason.Text }

// NotFoundError reports that a request names an object that does not exist.
type NotFoundError struct {
	Message string
	Code    reason.Code // ReasonNotFound if empty
}

func (e *NotFoundError) Error() string { return e.Message }

// MitigationNotFound returns the error for an unknown mitigation ID. It has the same reason code as
// a refused write to an unknown mitigation.
func MitigationNotFound(id record.MitigationID) error {
	return &NotFoundError{Message: "there is no mitigation " + convert.FormatID(id), Code: reason.UnknownMitigation}
}

// CustomerNotFound returns the error for an unknown customer. The message lists known customers.
func CustomerNotFound(st *policy.State, id string) error {
	var known []string
	for c := range st.Customers() {
		known = append(known, string(c.ID))
	}
	return &NotFoundError{Message: fmt.Sprintf("there is no customer %s; %s", convert.Quote(id), DescribeKnownNames("customer", known)), Code: reason.UnknownCustomer}
}

// MaxListedNames is the maximum number of names or prefixes listed in one message.
const MaxListedNames = 10

// DescribeKnownNames returns a clause for a not-found error that lists the existing names, up to
// MaxListedNames of them. The noun is the singular kind of object, such as "router".
func DescribeKnownNames(noun string, names []string) string {
	switch n := len(names); {
	case n == 0:
		return "no " + noun + "s are defined"
	case n > MaxListedNames:
		return fmt.Sprintf("there are %d %ss: %s and %d more", n, noun, strings.Join(names[:MaxListedNames], ", "), n-MaxListedNames)
	default:
		return "known " + noun + "s: " + strings.Join(names, ", ")
	}
}

// BodyTooLong returns the status for an HTTP body that is too long. The argument most is the limit
// in bytes.
func BodyTooLong(most int64) *status.Status {
	return WithReason(codes.InvalidArgument, ReasonTooLarge, fmt.Sprintf("the body is longer than %d bytes; send it in several parts", most))
}

// Malformed returns an InvalidArgument status for a single invalid field.
func Malformed(field, problem, fix string) *status.Status {
	return malformedStatus(&convert.MalformedError{Violations: []reason.Violation{{Field: field, Problem: problem, Fix: fix}}})
}

// StatusOf maps an error to its gRPC status. An unrecognised error becomes Internal with a generic
// message. The second result is then false, and the caller should log the error.
func StatusOf(err error) (st *status.Status, known bool) {
	var (
		malformed *convert.MalformedError
		refused   *refusedError
		missing   *NotFoundError
		follower  *controller.NotLeaderError
	)
	switch {
	case err == nil:
		return status.New(codes.OK, ""), true
	case errors.As(err, &malformed):
		return malformedStatus(malformed), true
	case errors.As(err, &refused):
		return refusedStatus(refused), true
	case errors.As(err, &missing):
		return WithReason(codes.NotFound, cmp.Or(string(missing.Code), ReasonNotFound), missing.Message), true
	case errors.As(err, &follower):
		return RetryStatus(ReasonNoLeader, noLeaderText(follower)), true
	case errors.Is(err, controller.ErrOutcomeUnknown):
		return RetryStatus(ReasonOutcomeUnknown, "the leader changed during the request, so its outcome is unknown; resend the request with the same request_id"), true
	case errors.Is(err, controller.ErrNotApplied):
		return RetryStatus(ReasonNotApplied, "the request was not applied; send it again"), true
	case errors.Is(err, controller.ErrOverloaded):
		return RetryStatus(ReasonOverloaded, "too many requests are queued; try again shortly"), true
	case errors.Is(err, controller.ErrStopped), errors.Is(err, controller.ErrStalled):
		return WithReason(codes.Unavailable, ReasonStopped, "this node no longer serves requests; try another node"), true
	case errors.Is(err, controller.ErrTooLarge):
		return WithReason(codes.FailedPrecondition, ReasonTooLarge, err.Error()), true
	case errors.Is(err, context.Canceled):
		return status.New(codes.Canceled, "the call was cancelled"), true
	case errors.Is(err, context.DeadlineExceeded):
		return status.New(codes.DeadlineExceeded, "the request timed out, so its outcome is unknown; resend it with the same request_id"), true
	}
	// A status error, typically from the leader, is passed on unchanged. A wrapped status error
	// counts as an internal error of this node.
	if s, ok := err.(interface{ GRPCStatus() *status.Status }); ok {
		return s.GRPCStatus(), true
	}
	return status.New(codes.Internal, "internal error; see the node's log for details"), false
}

func malformedStatus(e *convert.MalformedError) *status.Status {
	bad := &errdetails.BadRequest{}
	details := []protoadapt.MessageV1{bad}
	for _, f := range convert.ViolationsProto(e.Violations) {
		field := f.GetField()
		if f.GetDocument() != "" {
			field = strings.TrimSuffix(f.GetDocument()+": "+field, ": ")
		}
		bad.FieldViolations = append(bad.FieldViolations, &errdetails.BadRequest_FieldViolation{
			Field: field, Description: strings.TrimSuffix(f.GetProblem()+"; "+f.GetFix(), "; "),
		})
		details = append(details, f)
	}
	return WithDetails(status.New(codes.InvalidArgument, e.Error()), details...)
}

func refusedStatus(e *refusedError) *status.Status {
	code := codes.FailedPrecondition
	switch e.verdict.Reason.Code {
	case reason.UnknownMitigation, reason.UnknownCustomer, reason.UnknownApproval, reason.UnknownToken, reason.UnknownMember, reason.UnknownBlock,
		reason.UnknownException:
		code = codes.NotFound
	case reason.Internal:
		code = codes.Internal
	default:
	}
	text := display.RoundRates(e.verdict.Reason.Text)
	st := WithReason(code, string(e.verdict.Reason.Code), text)
	if e.verdict.Kind == record.Retry {
		after := max(e.verdict.RetryAfter, time.Millisecond)
		st = WithReason(codes.Unavailable, string(e.verdict.Reason.Code), text)
		st = WithDetails(st, &errdetails.RetryInfo{RetryDelay: durationpb.New(after)})
	}
	return WithDetails(st, e.details...)
}

// RetryStatus returns the status UNAVAILABLE with the given reason and the default retry delay.
func RetryStatus(reason, text string) *status.Status {
	return WithDetails(WithReason(codes.Unavailable, reason, text), &errdetails.RetryInfo{RetryDelay: durationpb.New(DefaultRetryDelay)})
}

// WithReason returns a status with a reason code in its ErrorInfo.
func WithReason(code codes.Code, reason, text string) *status.Status {
	return WithDetails(status.New(code, text), &errdetails.ErrorInfo{Reason: reason, Domain: Domain})
}

// WithDetails returns st with details attached. If a detail cannot be encoded, it returns st
// unchanged.
func WithDetails(st *status.Status, details ...protoadapt.MessageV1) *status.Status {
	if with, err := st.WithDetails(details...); err == nil {
		return with
	}
	return st
}

func noLeaderText(e *controller.NotLeaderError) string {
	if !e.Known {
		return "there is no leader; try again in a second. If this persists, the cluster has lost its quorum. Rules stay on the routers; " +
			"to remove them, run tidegate speaker withdraw-all on each node"
	}
	return fmt.Sprintf("this node is not the leader (the leader is %s); try again", e.Leader.ID)
}

// RefusalError returns the error for a decision whose verdict is Refused or Retry, and nil for any
// other decision.
func RefusalError(d decide.Decision, details ...protoadapt.MessageV1) error {
	if d.Verdict.Kind != record.Refused && d.Verdict.Kind != record.Retry {
		return nil
	}
	if len(d.Violations) > 0 {
		return &convert.MalformedError{Violations: d.Violations}
	}
	return &refusedError{verdict: d.Verdict, details: details}
}

// FieldViolations returns the field violations in a status error of this API.
func FieldViolations(err error) []*pb.FieldViolation {
	var out []*pb.FieldViolation
	for _, d := range status.Convert(err).Details() {
		if f, ok := d.(*pb.FieldViolation); ok {
			out = append(out, f)
		}
	}
	return out
}

// ErrorReason returns the reason code in a status error of this API, or "" if it has none.
func ErrorReason(err error) string {
	for _, d := range status.Convert(err).Details() {
		if i, ok := d.(*errdetails.ErrorInfo); ok && i.GetDomain() == Domain {
			return i.GetReason()
		}
	}
	return ""
}

// This file restricts the data that customers can see. The interceptors limit a customer's request
// to its own data (scopeRequest), and remove other data from the response (scopeResponse). Both use
// allowlists, so that a new message or field stays hidden until it is explicitly added here.
// Whether a customer may perform an action is decided by package policy/decide.

// ReasonAskOperator is the reason code that a customer receives instead of one that concerns the
// operator or other customers.
const ReasonAskOperator = "ask_operator"

// ReasonClientTooOld means that the command line is too old to know some stored settings of a
// document that it wants to replace.
const ReasonClientTooOld = "client_too_old"

// These are the reason codes for a refused cluster join or a refused upgrade of the cluster level.
const (
	// ReasonLevelTooEarly means that not every node is known to support the new cluster level.
	ReasonLevelTooEarly = "level_too_early"
	// ReasonNotJoining means that the named node is not waiting to join, is unreachable, or has a
	// different identity.
	ReasonNotJoining = "not_joining"
)

// NoMailText is the message of an error with ReasonNoMail.
const NoMailText = "the leader does not send emails about links: every node's config file needs a working mail section, " +
	"with link_emails: true if it has staff_only"
