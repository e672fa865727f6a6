// Package convert translates between the API messages of proto/tidegate/v1 and the types of package
// policy and its subpackages. Conversions from the API record malformed fields in a [Violations],
// so that one response can report all of them. Most conversions to the API are named after their
// result and end in Proto.
//
// Package api and its offline evaluator, api/offline, use this package.
package convert

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Violations collects the validation errors of one request, document or signal. Its methods parse
// or check one field each, and add a violation if the field is invalid.
type Violations struct {
	// document names the document being converted, such as "Customer/uni-a". It is empty for a
	// request.
	document string
	// Prefix is prepended to every field name, for example "start.".
	Prefix string
	List   []reason.Violation
}

// maxViolations limits the violations collected for one request. A longer list would be of no use
// to the client.
const maxViolations = 10_000

// isFull reports whether maxViolations has been reached, so that further validation can be skipped.
func (v *Violations) isFull() bool { return len(v.List) >= maxViolations }

// Add records a violation of the named field, unless the list is full. The argument problem
// describes the error, and fix suggests a remedy. Neither should repeat the field name.
func (v *Violations) Add(field, problem, fix string) {
	if v.isFull() {
		return
	}
	v.List = append(v.List, reason.Violation{Document: v.document, Field: v.Prefix + field, Problem: problem, Fix: fix})
}

// addPolicyViolations adds the violations that policy validation found in the converted values. It
// skips fields that failed to parse, wholly or in part, because their values are meaningless.
func (v *Violations) addPolicyViolations(list []reason.Violation) {
	if len(list) == 0 {
		return
	}
	unparsed := make(map[string]bool)
	for _, f := range v.List {
		field := strings.TrimPrefix(f.Field, v.Prefix)
		for i, c := range field {
			if c == '.' || c == '[' {
				unparsed[field[:i]] = true
			}
		}
		unparsed[field] = true
	}
	for _, p := range list {
		if !unparsed[p.Field] {
			v.Add(p.Field, p.Problem, p.Fix)
		}
	}
}

// Err returns the violations as a *MalformedError, or nil if there are none.
func (v *Violations) Err() error {
	if len(v.List) == 0 {
		return nil
	}
	return &MalformedError{Violations: v.List}
}

func indexedField(field string, i int) string { return field + "[" + strconv.Itoa(i) + "]" }

// Quote returns a caller's input in double quotes for an error message, shortened if it is long.
func Quote(s string) string { return strconv.Quote(spelling.Short(s)) }

// AcceptOrRecordError records a parse error as a violation of field. It reports whether err is nil.
func (v *Violations) AcceptOrRecordError(field string, err error) bool {
	if err == nil {
		return true
	}
	if wrong, ok := errors.AsType[*spelling.Error](err); ok {
		v.Add(field, wrong.Problem, wrong.Fix)
	} else {
		v.Add(field, err.Error(), "correct the value")
	}
	return false
}

// parseCIDR parses a prefix that must have an explicit length. If s is invalid, it adds a violation
// and returns the zero prefix.
func (v *Violations) parseCIDR(field, s string) netip.Prefix {
	p, err := spelling.Prefix(s)
	switch {
	case !v.AcceptOrRecordError(field, err):
	case p.IsSingleIP() && !strings.ContainsAny(strings.TrimSpace(s), "/ "):
		v.Add(field, Quote(s)+" has no prefix length", "write "+p.String())
	default:
		return p
	}
	return netip.Prefix{}
}

// ParseAddress parses a single address, or a prefix of full length. If s is invalid, it adds a violation
// and returns the zero address.
func (v *Violations) ParseAddress(field, s string) netip.Addr {
	const example = "write one address such as 203.0.113.5 or 2001:db8::5"
	p, err := spelling.Prefix(s)
	wrong, _ := errors.AsType[*spelling.Error](err)
	switch {
	case wrong != nil:
		v.Add(field, addressProblem(wrong), example)
	case !p.IsSingleIP():
		v.Add(field, Quote(s)+" is a prefix, not a single address", example)
	default:
		return p.Addr()
	}
	return netip.Addr{}
}

// parseCIDRs applies parseCIDR to each element of list.
func (v *Violations) parseCIDRs(field string, list []string) []netip.Prefix {
	var out []netip.Prefix
	for i, s := range list {
		if v.isFull() {
			break
		}
		out = append(out, v.parseCIDR(indexedField(field, i), s))
	}
	return out
}

// ParsePrefixes parses a list of prefixes and addresses. An invalid element adds a violation, and yields
// the zero prefix.
func (v *Violations) ParsePrefixes(field string, list []string) []netip.Prefix {
	var out []netip.Prefix
	for i, s := range list {
		if v.isFull() {
			break
		}
		p, err := spelling.Prefix(s)
		if err != nil {
			v.AcceptOrRecordError(indexedField(field, i), err)
		}
		out = append(out, p)
	}
	return out
}

// rejectIfTooMany reports whether the length n of a list exceeds the given maximum, and adds a
// violation if it does.
func (v *Violations) rejectIfTooMany(field string, n, most int) bool {
	if n > most {
		v.Add(field, fmt.Sprintf("the list has %d entries", n), fmt.Sprintf("send at most %d", most))
	}
	return n > most
}

// ParseDuration converts a duration, and returns 0 if d is nil. It adds a violation if d is invalid,
// explicitly zero, or missing although it is required.
func (v *Violations) ParseDuration(field string, d *durationpb.Duration, required bool) time.Duration {
	const example = "write a duration such as 30m or 2h"
	if d == nil {
		if required {
			v.Add(field, "it is missing", example)
		}
		return 0
	}
	if err := d.CheckValid(); err != nil {
		v.Add(field, "it is not a valid duration", example)
		return 0
	}
	if d.AsDuration() == 0 {
		v.Add(field, "it is zero", example+", or leave it out for the default")
	}
	return d.AsDuration()
}

// causeText returns the text of the error that err wraps, or of err itself if it wraps none. The
// parsers of package flowspec wrap the problem in an error that repeats the input.
func causeText(err error) string {
	return cmp.Or(errors.Unwrap(err), err).Error()
}

// textWithoutRootCause returns the text of err without the trailing text of the innermost error
// that it wraps.
func textWithoutRootCause(err error) string {
	inner := err
	for next := errors.Unwrap(inner); next != nil; next = errors.Unwrap(inner) {
		inner = next
	}
	return strings.TrimSuffix(err.Error(), ": "+inner.Error())
}

// RejectIfTooLong reports whether s is longer than the given number of bytes, and adds a violation
// if it is.
func (v *Violations) RejectIfTooLong(field, s string, most int) bool {
	if len(s) > most {
		v.Add(field, fmt.Sprintf("the value is %d bytes long", len(s)), fmt.Sprintf("use at most %d", most))
	}
	return len(s) > most
}

// ValidateText adds a violation unless s is one non-blank line of valid UTF-8 with at most the given number
// of characters. The argument missing is the remedy to suggest if s is blank.
func (v *Violations) ValidateText(field, s string, most int, missing string) {
	switch {
	case strings.TrimSpace(s) == "":
		v.Add(field, "it is missing", missing)
	case !utf8.ValidString(s):
		v.Add(field, "the text is not valid UTF-8", "send valid UTF-8")
	case utf8.RuneCountInString(s) > most:
		v.Add(field, fmt.Sprintf("the text is %d characters long", utf8.RuneCountInString(s)), fmt.Sprintf("use at most %d", most))
	case strings.ContainsFunc(s, unicode.IsControl):
		v.Add(field, "the text contains control characters", "write one line of plain text")
	}
}

// describeMatchError returns the problem and the remedy for an error from flowspec.ParseMatch. The
// argument shift is the length of any text that was prepended before parsing. It is subtracted from
// the column, so that the column refers to the caller's input.
func describeMatchError(err error, shift int) (problem, fix string) {
	const example = `write conditions such as "proto udp sport 53", without a destination`
	var syntax *flowspec.SyntaxError
	if !errors.As(err, &syntax) {
		return err.Error(), example
	}
	problem = fmt.Sprintf("column %d: ", max(1, syntax.Column-shift))
	if syntax.Text != "" {
		problem += Quote(syntax.Text) + ": "
	}
	if syntax.Text == "=>" {
		return problem + "a match must not contain an action", "give the action separately; accept rules are not supported"
	}
	return problem + textWithoutRootCause(syntax.Err), cmp.Or(syntax.Fix, example)
}

// ParseMitigationID parses a required mitigation ID, such as M17.
func (v *Violations) ParseMitigationID(field, s string) record.MitigationID {
	if s == "" {
		v.Add(field, "it is missing", "write an id as the list shows it, such as M17")
		return 0
	}
	_, n, err := spelling.ID(s, "M")
	v.AcceptOrRecordError(field, err)
	return record.MitigationID(n)
}

// FormatID formats a mitigation ID, such as M17. It returns "" for 0.
func FormatID(id record.MitigationID) string {
	if id == 0 {
		return ""
	}
	return "M" + strconv.FormatUint(uint64(id), 10)
}

// AddInvalidPageToken adds a violation for an invalid page_token field.
func (v *Violations) AddInvalidPageToken() {
	v.Add("page_token", "it is not a valid page token", "use next_page_token from the previous response, or omit it")
}

// ParseApprovalID parses the ID of a mitigation or of an approval request, such as M17 or A3. If s is
// valid, exactly one of the results is nonzero.
func (v *Violations) ParseApprovalID(field, s string) (m record.MitigationID, o record.ApprovalID) {
	letter, n, err := spelling.ID(s, "MA")
	if !v.AcceptOrRecordError(field, err) || letter == 'M' {
		return record.MitigationID(n), 0
	}
	return 0, record.ApprovalID(n)
}

// ValidateDetectorName adds a violation if name is not a valid detector name.
func (v *Violations) ValidateDetectorName(name string) {
	if err := auth.CheckName(name); err != nil {
		v.Add("detector", err.Error(), "use the detector name from its certificate")
	}
}

// ParseDate parses an optional date such as 2026-12-21. It returns 0 if text is empty.
func (v *Violations) ParseDate(field, text string) links.Day {
	if text == "" {
		return 0
	}
	d, err := links.ParseDay(text)
	if err != nil {
		v.Add(field, Quote(text)+" is not a valid date", "write it as 2026-12-21")
	}
	return d
}

// ValidateMemberName adds a violation if name is not a valid node name.
func (v *Violations) ValidateMemberName(field, name string) {
	if err := auth.CheckName(name); err != nil {
		v.Add(field, err.Error(), "use the node name from its certificate")
	}
}

// ViolationsProto converts the first MaxDetails violations to their API form. A longer list might
// not fit into the headers of a response.
func ViolationsProto(list []reason.Violation) []*pb.FieldViolation {
	var out []*pb.FieldViolation
	for _, v := range list[:min(len(list), MaxDetails)] {
		out = append(out, &pb.FieldViolation{Document: v.Document, Field: v.Field, Problem: v.Problem, Fix: v.Fix})
	}
	return out
}

// MalformedError reports the violations of malformed input.
type MalformedError struct{ Violations []reason.Violation }

func (e *MalformedError) Error() string { return reason.Sentence(e.Violations) }

// MaxDetails is the maximum number of violations that one response lists in detail.
const MaxDetails = 100
