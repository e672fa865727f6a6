package client

import (
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the exit codes of the command line. They are part of its interface, because scripts use
// them to distinguish a refusal from an outage.
const (
	ExitDone        = 0
	ExitFailed      = 1
	ExitUsage       = 2
	ExitRefused     = 3
	ExitNotFound    = 4
	ExitUnavailable = 5
	ExitDenied      = 6
	ExitPending     = 7
	ExitWarning     = 8
	ExitUrgent      = 9
)

// OutcomeIsUnknown reports whether a write that ended with the exit code may have taken effect.
func OutcomeIsUnknown(code int) bool { return code == ExitUnavailable || code == ExitFailed }

// ExitCode is one entry of `tidegate help exit-codes`.
type ExitCode struct {
	Code    int
	Meaning string
}

// ExitCodes returns all exit codes with their meanings.
func ExitCodes() []ExitCode {
	return []ExitCode{
		{ExitDone, "done"},
		{ExitFailed, "failed: an internal error, or the outcome is unknown"},
		{ExitUsage, "malformed: an invalid flag, file, prefix, rate or document (gRPC INVALID_ARGUMENT); correct it, then try again"},
		{ExitRefused, "refused: the request is valid but was rejected for the reason printed (gRPC FAILED_PRECONDITION); nothing changed"},
		{ExitNotFound, "not found: there is no such mitigation, customer or document (gRPC NOT_FOUND)"},
		{ExitUnavailable, "unavailable: no server answers, no leader, or overloaded; try again, with the same --request-id if it was a write"},
		{ExitDenied, "not permitted: the client's role lacks permission, or the client or server certificate was not accepted"},
		{ExitPending, "pending: the request was recorded and takes effect only after a second person approves it"},
		{ExitWarning, "warning: tidegate status found something to repair, but nothing urgent"},
		{ExitUrgent, "urgent: tidegate status found that a person is needed now"},
	}
}

// UsageError reports malformed input, such as an invalid flag or file.
type UsageError struct{ Text string }

func (e *UsageError) Error() string { return e.Text }

// NotFoundError reports that a named object does not exist. It is created by the command line,
// whereas a server reports a missing object with the gRPC code NotFound.
type NotFoundError struct{ Text string }

func (e *NotFoundError) Error() string { return e.Text }

// RefusedError wraps a verdict with which the server refused a request in an otherwise successful
// response.
type RefusedError struct{ Verdict *pb.Verdict }

func (e *RefusedError) Error() string {
	return fmt.Sprintf("refused (%s): %s", e.Verdict.GetCode(), e.Verdict.GetText())
}

// RetryError wraps a verdict that asks the caller to retry later.
type RetryError struct{ Verdict *pb.Verdict }

func (e *RetryError) Error() string {
	return fmt.Sprintf("not evaluated yet (%s): %s", e.Verdict.GetCode(), e.Verdict.GetText())
}

// PendingError wraps the verdict on a request that awaits approval.
type PendingError struct{ Verdict *pb.Verdict }

func (e *PendingError) Error() string {
	return fmt.Sprintf("awaits approval (%s): %s", e.Verdict.GetApproval(), e.Verdict.GetText())
}

// UnhealthyError reports that the status of the installation shows problems.
type UnhealthyError struct{ Urgent bool }

func (e *UnhealthyError) Error() string { return "the installation has problems" }

// RequestError is like VerdictError, but also returns a *PendingError if the request awaits
// approval. It is meant for operator requests, which have no effect until they are approved.
func RequestError(v *pb.Verdict) error {
	if v.GetKind() == pb.VerdictKind_VERDICT_KIND_PENDING {
		return &PendingError{Verdict: v}
	}
	return VerdictError(v)
}

// VerdictError returns a *RefusedError for a refusal, a *RetryError for a verdict that asks for a
// retry, and nil for any other verdict.
func VerdictError(v *pb.Verdict) error {
	switch v.GetKind() {
	case pb.VerdictKind_VERDICT_KIND_REFUSED:
		return &RefusedError{Verdict: v}
	case pb.VerdictKind_VERDICT_KIND_RETRY:
		return &RetryError{Verdict: v}
	default:
		return nil
	}
}

// ExitCodeFor returns the exit code for err. It returns ExitDone if err is nil.
func ExitCodeFor(err error) int {
	if err == nil {
		return ExitDone
	}
	if _, ok := errors.AsType[*UsageError](err); ok {
		return ExitUsage
	}
	if _, ok := errors.AsType[*NotFoundError](err); ok {
		return ExitNotFound
	}
	if e, ok := errors.AsType[*RefusedError](err); ok {
		if len(e.Verdict.GetViolations()) > 0 {
			return ExitUsage
		}
		return ExitRefused
	}
	if _, ok := errors.AsType[*RetryError](err); ok {
		return ExitUnavailable
	}
	if _, ok := errors.AsType[*PendingError](err); ok {
		return ExitPending
	}
	if e, ok := errors.AsType[*UnhealthyError](err); ok {
		if e.Urgent {
			return ExitUrgent
		}
		return ExitWarning
	}
	switch status.Code(err) {
	case codes.InvalidArgument, codes.OutOfRange:
		return ExitUsage
	case codes.FailedPrecondition, codes.AlreadyExists:
		return ExitRefused
	case codes.NotFound:
		return ExitNotFound
	case codes.Unavailable, codes.ResourceExhausted, codes.DeadlineExceeded, codes.Aborted:
		return ExitUnavailable
	case codes.PermissionDenied, codes.Unauthenticated:
		return ExitDenied
	default:
		return ExitFailed
	}
}

// Explanation is an error formatted for the user: a paragraph, and the invalid fields to list below
// it.
type Explanation struct {
	Text   string
	Fields []*pb.FieldViolation
}

// Explain formats err for the user.
func Explain(err error) Explanation { return explain(err, messagePrefix) }

// ExplainReadError is like Explain, but is for read-only commands. Its text for a timeout omits the
// warning that a write may have been applied.
func ExplainReadError(err error) Explanation { return explain(err, messagePrefixForRead) }

// explain formats err for the user. If err is a gRPC status, the text begins with the result of
// prefixFor for its code.
func explain(err error, prefixFor func(codes.Code) string) Explanation {
	if e, ok := errors.AsType[*RefusedError](err); ok {
		return Explanation{Text: e.Error(), Fields: e.Verdict.GetViolations()}
	}
	st, ok := unwrapStatus(err)
	if !ok {
		return Explanation{Text: err.Error()}
	}
	err = st.Err()
	out := Explanation{Text: prefixFor(st.Code()) + st.Message(), Fields: apierror.FieldViolations(err)}
	switch reasonCode := apierror.ErrorReason(err); {
	case len(out.Fields) == 1: // The message already describes a single violation.
		out.Fields = nil
	case len(out.Fields) > 1:
		out.Text = fmt.Sprintf("%s%d problems found:", prefixFor(st.Code()), len(out.Fields))
	case reasonCode != "":
		out.Text += fmt.Sprintf(" (%s)", reasonCode)
		if reason.Code(reasonCode) == reason.RemovalsNeedNumber {
			out.Text += "; to confirm, pass that number with --allow-removals"
		}
	}
	return out
}

// unwrapStatus returns the original gRPC status in the chain of err. Unlike status.FromError, it
// does not add the text of the wrapping errors to the message.
func unwrapStatus(err error) (*status.Status, bool) {
	if e, ok := errors.AsType[interface {
		error
		GRPCStatus() *status.Status
	}](err); ok {
		return e.GRPCStatus(), true
	}
	return nil, false
}

// LocateViolations converts the field violations in err into a *UsageError that gives the position of each
// violation in the files from which docs were read. It returns err unchanged if err has no field
// violations.
func LocateViolations(err error, docs []*manifest.Document) error {
	if fields := apierror.FieldViolations(err); len(fields) > 0 {
		return UsageErrorWithPositions(fields, docs)
	}
	return err
}

// UsageErrorWithPositions returns a *UsageError with one line for each violation, including its position in the
// files of docs.
func UsageErrorWithPositions(fields []*pb.FieldViolation, docs []*manifest.Document) error {
	lines := make([]string, len(fields))
	for i, f := range fields {
		lines[i] = manifest.Locate(docs, f).Error()
	}
	return &UsageError{Text: strings.Join(lines, "\n")}
}

// messagePrefixForRead is like messagePrefix, but is for read-only commands. Its prefix for a timeout
// does not mention a write.
func messagePrefixForRead(c codes.Code) string {
	if c == codes.DeadlineExceeded {
		return "no answer in time: "
	}
	return messagePrefix(c)
}

// messagePrefix returns the opening words of the error message for a gRPC code, which name the kind
// of failure.
func messagePrefix(c codes.Code) string {
	switch c {
	case codes.InvalidArgument, codes.OutOfRange:
		return "malformed: "
	case codes.FailedPrecondition, codes.AlreadyExists:
		return "refused: "
	case codes.NotFound:
		return "not found: "
	case codes.Unavailable:
		return "unavailable: "
	case codes.ResourceExhausted:
		return "overloaded: "
	case codes.DeadlineExceeded:
		return "no answer in time (a write may or may not have been applied): "
	case codes.Aborted:
		return "the outcome is not known; repeat the command with the same --request-id: "
	case codes.PermissionDenied:
		return "not permitted: "
	case codes.Unauthenticated:
		return "not authenticated: "
	case codes.Unimplemented:
		return "the server is older than this client: "
	default:
		return "failed: "
	}
}
