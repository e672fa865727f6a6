// Package convert translates between the messages of proto/tidegate/v1 and the types of package policy, and collects what is malformed
// in a request. Package api is its only caller.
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
	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Violations collects what is malformed in one request, document or signal, field by field.
type Violations struct {
	document string // "Customer/uni-a"; empty for a request
	Prefix   string // put before every field, e.g. "start."
	List     []reason.Violation
}

// maxNoted is how many violations of one request are noted: somebody who sends a million has use for none.
const maxNoted = 10_000

// full reports whether no more are noted, and there is no use in looking for them.
func (v *Violations) full() bool { return len(v.List) >= maxNoted }

// Add notes a violation. Problem says what is wrong, fix how to mend it; neither repeats the field.
func (v *Violations) Add(field, problem, fix string) {
	if v.full() {
		return
	}
	v.List = append(v.List, reason.Violation{Document: v.document, Field: v.Prefix + field, Problem: problem, Fix: fix})
}

// judged adds what policy says of what was read. What could not be read, or a part of it, has no value to judge.
func (v *Violations) judged(list []reason.Violation) {
	if len(list) == 0 {
		return
	}
	unread := make(map[string]bool)
	for _, f := range v.List {
		field := strings.TrimPrefix(f.Field, v.Prefix)
		for i, c := range field {
			if c == '.' || c == '[' {
				unread[field[:i]] = true
			}
		}
		unread[field] = true
	}
	for _, p := range list {
		if !unread[p.Field] {
			v.Add(p.Field, p.Problem, p.Fix)
		}
	}
}

// Err returns the violations as an error, if there are any.
func (v *Violations) Err() error {
	if len(v.List) == 0 {
		return nil
	}
	return &MalformedError{Violations: v.List}
}

func item(field string, i int) string { return field + "[" + strconv.Itoa(i) + "]" }

// Quote quotes what a caller wrote, shortened.
func Quote(s string) string { return strconv.Quote(spelling.Short(s)) }

// Read notes what a reader of values says, and reports whether there was nothing wrong.
func (v *Violations) Read(field string, err error) bool {
	if err == nil {
		return true
	}
	if wrong, ok := errors.AsType[*spelling.Error](err); ok {
		v.Add(field, wrong.Problem, wrong.Fix)
	} else {
		v.Add(field, err.Error(), "write another value")
	}
	return false
}

// network reads a prefix with its length. The zero prefix means that a violation was noted.
func (v *Violations) network(field, s string) netip.Prefix {
	p, err := spelling.Prefix(s)
	switch {
	case !v.Read(field, err):
	case p.IsSingleIP() && !strings.ContainsAny(strings.TrimSpace(s), "/ "):
		v.Add(field, Quote(s)+" has no prefix length", "write "+p.String())
	default:
		return p
	}
	return netip.Prefix{}
}

// Address reads one address. A prefix of full length is one, too. The zero address means that a violation was noted.
func (v *Violations) Address(field, s string) netip.Addr {
	const example = "write one address such as 203.0.113.5 or 2001:db8::5"
	p, err := spelling.Prefix(s)
	wrong, _ := errors.AsType[*spelling.Error](err)
	switch {
	case wrong != nil:
		v.Add(field, strings.Replace(wrong.Problem, "IP prefix", "IP address", 1), example)
	case !p.IsSingleIP():
		v.Add(field, Quote(s)+" is a prefix", example)
	default:
		return p.Addr()
	}
	return netip.Addr{}
}

// networks reads a list of prefixes with their lengths.
func (v *Violations) networks(field string, list []string) []netip.Prefix {
	var out []netip.Prefix
	for i, s := range list {
		if v.full() {
			break
		}
		out = append(out, v.network(item(field, i), s))
	}
	return out
}

// Prefixes reads a list of prefixes and addresses; one that is neither is noted, and is the zero prefix.
func (v *Violations) Prefixes(field string, list []string) []netip.Prefix {
	var out []netip.Prefix
	for i, s := range list {
		if v.full() {
			break
		}
		p, err := spelling.Prefix(s)
		if err != nil {
			v.Read(item(field, i), err)
		}
		out = append(out, p)
	}
	return out
}

// tooMany notes a list that is longer than it may be, and reports whether it is.
func (v *Violations) tooMany(field string, n, most int) bool {
	if n > most {
		v.Add(field, fmt.Sprintf("the list has %d entries", n), fmt.Sprintf("send at most %d", most))
	}
	return n > most
}

// Duration reads a duration; unset is 0 and fine unless it is required, and a zero that is written means nothing.
func (v *Violations) Duration(field string, d *durationpb.Duration, required bool) time.Duration {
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

// cause returns the text of the error that err wraps, or of err itself if it wraps none. The
// parsers of package flowspec wrap the problem in an error that repeats the input.
func cause(err error) string {
	return cmp.Or(errors.Unwrap(err), err).Error()
}

// bare is the text of an error without that of the innermost error that it wraps.
func bare(err error) string {
	inner := err
	for next := errors.Unwrap(inner); next != nil; next = errors.Unwrap(inner) {
		inner = next
	}
	return strings.TrimSuffix(err.Error(), ": "+inner.Error())
}

// TooLong notes a text of more octets than it may have, and reports whether it does.
func (v *Violations) TooLong(field, s string, most int) bool {
	if len(s) > most {
		v.Add(field, fmt.Sprintf("it has %d bytes", len(s)), fmt.Sprintf("use at most %d", most))
	}
	return len(s) > most
}

// Text checks a line for people.
func (v *Violations) Text(field, s string, most int, missing string) {
	switch {
	case strings.TrimSpace(s) == "":
		v.Add(field, "it is missing", missing)
	case !utf8.ValidString(s):
		v.Add(field, "it is not UTF-8", "send valid UTF-8")
	case utf8.RuneCountInString(s) > most:
		v.Add(field, fmt.Sprintf("it has %d characters", utf8.RuneCountInString(s)), fmt.Sprintf("use at most %d", most))
	case strings.ContainsFunc(s, unicode.IsControl):
		v.Add(field, "it has control characters", "write one line of plain text")
	}
}

// matchProblem is why the text of a match was refused, with the column in what the caller wrote, and how to mend it.
func matchProblem(err error, shift int) (problem, fix string) {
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
		return problem + "a match has no action", "give the action separately; accept rules are not supported"
	}
	return problem + bare(syntax.Err), cmp.Or(syntax.Fix, example)
}

// MitigationID reads an id such as M17.
func (v *Violations) MitigationID(field, s string) policy.MitigationID {
	if s == "" {
		v.Add(field, "it is missing", "write an id as the list shows it, such as M17")
		return 0
	}
	_, n, err := spelling.ID(s, "M")
	v.Read(field, err)
	return policy.MitigationID(n)
}

// FormatID formats a mitigation id, such as M17; 0 is empty.
func FormatID(id policy.MitigationID) string {
	if id == 0 {
		return ""
	}
	return "M" + strconv.FormatUint(uint64(id), 10)
}

// PageToken notes an invalid page token.
func (v *Violations) PageToken() {
	v.Add("page_token", "it is none that an answer has given", "write the next_page_token of the answer before, or leave it out")
}

// ApprovalID reads an id such as M17 or A3. One of the two is not zero if it could be read.
func (v *Violations) ApprovalID(field, s string) (m policy.MitigationID, o policy.ApprovalID) {
	letter, n, err := spelling.ID(s, "MA")
	if !v.Read(field, err) || letter == 'M' {
		return policy.MitigationID(n), 0
	}
	return 0, policy.ApprovalID(n)
}

// Detector checks the name of a detector.
func (v *Violations) Detector(name string) {
	if err := auth.CheckName(name); err != nil {
		v.Add("detector", err.Error(), "name a detector as in its certificate")
	}
}

// Day reads a calendar day; 0 if there is none.
func (v *Violations) Day(field, text string) links.Day {
	if text == "" {
		return 0
	}
	d, err := links.ParseDay(text)
	if err != nil {
		v.Add(field, Quote(text)+" is not a day", "write it as 2026-12-21")
	}
	return d
}

// Member checks the name of a node.
func (v *Violations) Member(field, name string) {
	if err := auth.CheckName(name); err != nil {
		v.Add(field, err.Error(), "name a node as in its certificate")
	}
}

// ViolationsProto are violations as they are sent, no more than a response header may hold.
func ViolationsProto(list []reason.Violation) []*pb.FieldViolation {
	var out []*pb.FieldViolation
	for _, v := range list[:min(len(list), MaxDetails)] {
		out = append(out, &pb.FieldViolation{Document: v.Document, Field: v.Field, Problem: v.Problem, Fix: v.Fix})
	}
	return out
}

// MalformedError is input that cannot be meant.
type MalformedError struct{ Violations []reason.Violation }

func (e *MalformedError) Error() string { return reason.Sentence(e.Violations) }

// MaxDetails is the number of violations in one answer; the rest is counted.
const MaxDetails = 100
