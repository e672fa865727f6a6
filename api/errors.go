package api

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
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Domain is the domain of the ErrorInfo of every refusal.
const Domain = "tidegate"

// The reasons in an ErrorInfo that are not a policy.ReasonCode.
const (
	ReasonNotFound       = "not_found"        // the document or mitigation that was asked for does not exist
	ReasonNoLeader       = "no_leader"        // there is no leader at the moment, or it cannot be reached
	ReasonOutcomeUnknown = "outcome_unknown"  // repeat with the same request id
	ReasonNotApplied     = "not_applied"      // certainly not done; try again
	ReasonOverloaded     = "overloaded"       // too much is waiting; try again
	ReasonStopped        = "stopped"          // the node does not decide any more; ask another one
	ReasonTooLarge       = "too_large"        // more than one request, or one entry of the log, may have
	ReasonAnswerTooLarge = "answer_too_large" // the answer does not fit into one message: ask in pages
	ReasonRateLimited    = "rate_limited"     // more calls a second than one principal may make
	ReasonStreamed       = "streamed"         // a stream cannot be linearizable
	ReasonNoDesk         = "no_desk"          // this node serves no pages
	ReasonNoMail         = "no_mail"          // the leader sends no mail
	ReasonNoProof        = "no_proof"         // the caller is known by what another node or a page says
	ReasonLockout        = "lockout"          // a revocation would disconnect the caller or a node
	ReasonTooManyStreams = "too_many_streams" // more streams than one principal may have open
)

// Reasons describes the reasons that reason.All does not have, in the order of `tidegate help reason-codes`.
func Reasons() []reason.Info {
	return []reason.Info{
		{Code: ReasonNotFound, Meaning: "no such document or router"},
		{Code: ReasonNoLeader, Meaning: "no leader, or not reachable from this node: try again"},
		{Code: ReasonOutcomeUnknown, Meaning: "the leader changed: send it again with the same request id"},
		{Code: ReasonNotApplied, Meaning: "certainly not done: try again"},
		{Code: ReasonOverloaded, Meaning: "too many requests wait: try again"},
		{Code: ReasonStopped, Meaning: "this node no longer decides: ask another one"},
		{Code: ReasonAnswerTooLarge, Meaning: "the answer does not fit into one message: ask for pages or less"},
		{Code: ReasonRateLimited, Meaning: "too many calls a second: try again after the time stated"},
		{Code: ReasonTooManyStreams, Meaning: "too many open streams of this caller"},
		{Code: ReasonNoDesk, Meaning: "this node serves no pages: ask one whose config file has a desk section"},
		{Code: ReasonNoMail, Meaning: "the leader sends no mail to customers: write a section mail, without staff_only, into the file of every node"},
		{Code: ReasonLockout, Meaning: "the certificate to revoke is the caller's own, or that of a running node"},
		{Code: ReasonNoProof, Meaning: "a link is made only for a caller with a certificate or a token, by the node that is asked"},
		{Code: ReasonStreamed, Meaning: "a stream cannot be read from the leader: leave out --consistent"},
		{Code: ReasonLevelTooEarly, Meaning: "a node is not known to run a version with the level: upgrade or start it"},
		{Code: ReasonNotJoining, Meaning: "the new node does not wait to join, does not answer, or shows another name"},
		{Code: ReasonAskOperator, Meaning: "to customers only: the reason concerns the operator or other customers"},
	}
}

// retrySoon is when a caller may try again what failed for want of a leader: elections take about a second.
const retrySoon = time.Second

// refusedError is an operator's order that was judged and refused.
type refusedError struct {
	verdict policy.Verdict
	details []protoadapt.MessageV1 // what helps to understand, e.g. the plan
}

func (e *refusedError) Error() string { return e.verdict.Reason.Text }

// notFoundError is a name that nothing has.
type notFoundError struct {
	what string
	code reason.Code // empty: ReasonNotFound
}

func (e *notFoundError) Error() string { return e.what }

// noMitigation is the answer to the number of a mitigation that there is not: the same for reads and for writes.
func noMitigation(id policy.MitigationID) error {
	return &notFoundError{what: "there is no mitigation " + convert.FormatID(id), code: reason.UnknownMitigation}
}

// noCustomer is the answer to a customer that there is not.
func noCustomer(st *policy.State, id string) error {
	var known []string
	for c := range st.Customers() {
		known = append(known, string(c.ID))
	}
	return &notFoundError{what: fmt.Sprintf("there is no customer %s; %s", convert.Quote(id), thereIs("customer", known)), code: reason.UnknownCustomer}
}

// shownNames is how many names an answer lists that names something else.
const shownNames = 10

// thereIs lists what there is instead.
func thereIs(what string, names []string) string {
	switch n := len(names); {
	case n == 0:
		return "there is none"
	case n > shownNames:
		return fmt.Sprintf("there are %d %ss: %s and %d more", n, what, strings.Join(names[:shownNames], ", "), n-shownNames)
	default:
		return "there is " + strings.Join(names, ", ")
	}
}

// BodyTooLong is the answer to a body of more bytes than are read.
func BodyTooLong(most int64) *status.Status {
	return WithReason(codes.InvalidArgument, ReasonTooLarge, fmt.Sprintf("the body is longer than %d bytes; send it in several parts", most))
}

// Malformed is the answer to input of which one field is wrong.
func Malformed(field, problem, fix string) *status.Status {
	return malformedStatus(&convert.MalformedError{Violations: []reason.Violation{{Field: field, Problem: problem, Fix: fix}}})
}

// statusOf is the one table that turns errors into gRPC codes. An error that is not in it is Internal and says
// nothing; known is then false, and whoever asked logs it.
func statusOf(err error) (st *status.Status, known bool) {
	var (
		malformed *convert.MalformedError
		refused   *refusedError
		missing   *notFoundError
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
		return WithReason(codes.NotFound, cmp.Or(string(missing.code), ReasonNotFound), missing.what), true
	case errors.As(err, &follower):
		return retryStatus(ReasonNoLeader, noLeaderText(follower)), true
	case errors.Is(err, controller.ErrOutcomeUnknown):
		return retryStatus(ReasonOutcomeUnknown, "the leader changed while the request was on its way: it may have been done or not; send the same request with the same request_id again"), true
	case errors.Is(err, controller.ErrNotApplied):
		return retryStatus(ReasonNotApplied, "the request was not carried out; send it again"), true
	case errors.Is(err, controller.ErrOverloaded):
		return retryStatus(ReasonOverloaded, "too many requests are waiting; send it again a little later"), true
	case errors.Is(err, controller.ErrStopped), errors.Is(err, controller.ErrStalled):
		return WithReason(codes.Unavailable, ReasonStopped, "this node does not answer any more; ask another one"), true
	case errors.Is(err, controller.ErrTooLarge):
		return WithReason(codes.FailedPrecondition, ReasonTooLarge, err.Error()), true
	case errors.Is(err, context.Canceled):
		return status.New(codes.Canceled, "the call was cancelled"), true
	case errors.Is(err, context.DeadlineExceeded):
		return status.New(codes.DeadlineExceeded, "no answer in time; the outcome is unknown: send the same request with the same request_id again"), true
	}
	// Somebody else's status, that of the leader above all, is passed on as it is; a wrapped one is an error of ours.
	if s, ok := err.(interface{ GRPCStatus() *status.Status }); ok {
		return s.GRPCStatus(), true
	}
	return status.New(codes.Internal, "internal error; the node's log says more"), false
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
	text := format.RoundRates(e.verdict.Reason.Text)
	st := WithReason(code, string(e.verdict.Reason.Code), text)
	if e.verdict.Kind == policy.Retry {
		after := max(e.verdict.RetryAfter, time.Millisecond)
		st = WithReason(codes.Unavailable, string(e.verdict.Reason.Code), text)
		st = WithDetails(st, &errdetails.RetryInfo{RetryDelay: durationpb.New(after)})
	}
	return WithDetails(st, e.details...)
}

func retryStatus(reason, text string) *status.Status {
	return WithDetails(WithReason(codes.Unavailable, reason, text), &errdetails.RetryInfo{RetryDelay: durationpb.New(retrySoon)})
}

// WithReason returns a status with a reason code in its ErrorInfo.
func WithReason(code codes.Code, reason, text string) *status.Status {
	return WithDetails(status.New(code, text), &errdetails.ErrorInfo{Reason: reason, Domain: Domain})
}

// WithDetails adds details; one that cannot be encoded is left out rather than the answer.
func WithDetails(st *status.Status, details ...protoadapt.MessageV1) *status.Status {
	if with, err := st.WithDetails(details...); err == nil {
		return with
	}
	return st
}

func noLeaderText(e *controller.NotLeaderError) string {
	if !e.Known {
		return "there is no leader; try again in a second. If it lasts, too few nodes reach each other: rules stay on the routers, " +
			"and tidegate speaker withdraw-all takes them off, on each node"
	}
	return fmt.Sprintf("this node is not the leader any more, that is %s; try again", e.Leader.ID)
}

// refusal turns a decision that refuses into an error; nil when it does not.
func refusal(d decide.Decision, details ...protoadapt.MessageV1) error {
	if d.Verdict.Kind != policy.Refused && d.Verdict.Kind != policy.Retry {
		return nil
	}
	if len(d.Violations) > 0 {
		return &convert.MalformedError{Violations: d.Violations}
	}
	return &refusedError{verdict: d.Verdict, details: details}
}

// FieldViolations returns the violations that a status error of this API carries, for clients.
func FieldViolations(err error) []*pb.FieldViolation {
	var out []*pb.FieldViolation
	for _, d := range status.Convert(err).Details() {
		if f, ok := d.(*pb.FieldViolation); ok {
			out = append(out, f)
		}
	}
	return out
}

// ErrorReason returns the reason code that a status error of this API carries; empty when it carries none.
func ErrorReason(err error) string {
	for _, d := range status.Convert(err).Details() {
		if i, ok := d.(*errdetails.ErrorInfo); ok && i.GetDomain() == Domain {
			return i.GetReason()
		}
	}
	return ""
}
