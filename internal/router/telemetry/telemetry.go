// Package telemetry defines the interface for reading FlowSpec counters from a router, and helpers
// for parsing the routers' rule names. A Reader polls one router and returns a Table of Rules. The
// subpackages gnmi and snmp implement Reader. Package monitor/counters polls the readers and
// interprets the results.
package telemetry

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// MaxRules limits the number of rules that a poll reads, to protect against an endless response.
const MaxRules = 200_000

// Reader reads the FlowSpec counters of one router. It is not safe for concurrent use.
type Reader interface {
	// Read polls the router once, and returns no later than when ctx is done. An interrupted
	// response yields an incomplete Table; an error means that nothing was read. If raw is not nil,
	// the responses are written to it as text. Secrets appear neither in raw nor in errors.
	Read(ctx context.Context, raw io.Writer) (*Table, error)
	// Close releases the connection. Read opens a new one.
	Close()
}

// Table is the result of one poll.
type Table struct {
	Rules []Rule
	// Incomplete explains why rules may be missing. It is empty if the response was complete.
	Incomplete string
	// Omits returns the reason why even a complete response may lack the rule with the given match,
	// although the router has that rule. If Omits is nil or returns "", the response would list the
	// rule if the router had it.
	Omits func(flowspec.Match) string
}

// Count is a pair of cumulative counters.
type Count struct{ Packets, Bytes uint64 }

// Rule is a FlowSpec rule as listed by a router, with its counters.
type Rule struct {
	Name string // in the router's own notation
	// Match is the match parsed from Name. It has no components if Name cannot be parsed or may be
	// truncated.
	Match flowspec.Match
	// Destination is the destination prefix in the parsable part of Name. It is the zero Prefix if
	// there is none.
	Destination netip.Prefix
	// Problem explains why Match or the counters are unusable. It is empty if they are usable.
	Problem string
	// Disabled explains why the router does not enforce the rule. It is empty unless the router
	// reports such a state.
	Disabled string

	Matched Count
	Dropped Count // also counted in the field Matched
	// HasDropped is true if the router counts dropped traffic separately. Otherwise it has only one
	// counter, whose meaning depends on the rule's action.
	HasDropped bool
	// Policers is the number of policers whose counters are summed in the field Dropped. If they do
	// not count bytes, Matched.Bytes also lacks the dropped bytes.
	Policers int
	// After is the time that passed from the start of Reader.Read until the counters arrived.
	After time.Duration
}

// NewRule returns the Rule for a router's rule name, given the components that were parsed from
// that name. If parsing failed, err is its error and the components are those parsed before it. The
// rule then has a Problem instead of a Match.
func NewRule(name string, f flowspec.Family, components []flowspec.Component, err error) Rule {
	r := Rule{Name: name}
	for _, c := range components {
		if c.Type == flowspec.DestinationPrefix && c.Offset == 0 {
			r.Destination = c.Prefix
		}
	}
	if err == nil {
		r.Match, err = flowspec.NewMatch(f, components...)
	}
	if err != nil {
		r.Problem = "cannot parse the name: " + err.Error()
	}
	return r
}

// ParseNumericOp parses a comparison such as ">=1024".
func ParseNumericOp(term string) (flowspec.Op, error) {
	digits := strings.TrimLeft(term, "<>=!")
	var op flowspec.Op
	switch term[:len(term)-len(digits)] {
	case "=":
		op.Flags = flowspec.EQ
	case ">":
		op.Flags = flowspec.GT
	case ">=":
		op.Flags = flowspec.GT | flowspec.EQ
	case "<":
		op.Flags = flowspec.LT
	case "<=":
		op.Flags = flowspec.LT | flowspec.EQ
	case "!=":
		op.Flags = flowspec.LT | flowspec.GT
	}
	var err error
	if op.Value, err = strconv.ParseUint(digits, 10, 32); err != nil || op.Flags == 0 {
		return op, fmt.Errorf("%.40q is not a numeric comparison", term)
	}
	return op, nil
}

// CutBitmaskOp parses the operator at the start of a bitmask term and returns its flags and the
// rest of the term. The operator is an optional "!" followed by "=" (all bits) or by the vendor's
// anySign (any bit).
func CutBitmaskOp(term, anySign string) (flags flowspec.OpFlags, value string, ok bool) {
	term, not := strings.CutPrefix(term, "!")
	if not {
		flags = flowspec.Not
	}
	if value, ok = strings.CutPrefix(term, "="); ok {
		return flags | flowspec.All, value, true
	}
	value, ok = strings.CutPrefix(term, anySign)
	return flags, value, ok
}

// ParseConjunction parses terms that are joined by "&", calling parse for each term.
func ParseConjunction(text string, parse func(term string) (flowspec.Op, error)) ([]flowspec.Op, error) {
	var ops []flowspec.Op
	for term := range strings.SplitSeq(text, "&") {
		op, err := parse(term)
		if err != nil {
			return nil, err
		}
		if len(ops) > 0 {
			op.Flags |= flowspec.And
		}
		ops = append(ops, op)
	}
	return ops, nil
}

// Redact replaces secret with a placeholder in text received from a router. It also replaces the
// forms that result from quoting the secret once or twice.
func Redact(text, secret string) string {
	for i := 0; i < 3 && secret != ""; i++ {
		text = strings.ReplaceAll(text, secret, "<secret>")
		quoted := strconv.Quote(secret)
		secret = quoted[1 : len(quoted)-1]
	}
	return text
}
