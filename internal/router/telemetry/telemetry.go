// Package telemetry defines how FlowSpec counters are read from a router. The packages below it implement one protocol each.
// Package monitor/counters polls them and decides what an answer proves.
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

// MaxRules bounds the rules of one Table, against a router whose answer does not end.
const MaxRules = 200_000

// Reader reads the FlowSpec counters of one router. One goroutine uses it at a time.
type Reader interface {
	// Read polls the router once and returns when ctx ends at the latest. An answer that breaks off is an incomplete Table;
	// an error means that nothing was read. Unless raw is nil, the answers are written to it as text. Neither raw nor an error contains a secret.
	Read(ctx context.Context, raw io.Writer) (*Table, error)
	// Close releases the connection. Read opens a new one.
	Close()
}

// Table is the result of one poll.
type Table struct {
	Rules []Rule
	// Incomplete says why any rule may be missing; empty: the answer is complete.
	Incomplete string
	// Omits says why a complete answer may lack a rule that the router has; "" or nil: it would be listed.
	Omits func(flowspec.Match) string
}

// Count is a pair of cumulative counters.
type Count struct{ Packets, Bytes uint64 }

// Rule is a rule that a router lists.
type Rule struct {
	Name string // as the router writes it
	// Match is what Name means. It has no components if Name is unreadable or may be truncated.
	Match flowspec.Match
	// Destination is that of Match, or of the readable part of Name; invalid: there is none.
	Destination netip.Prefix
	// Problem says why Match or the counters cannot be used; empty: they can.
	Problem string
	// Disabled says why the router does not enforce the rule; empty: it does not say so.
	Disabled string

	Matched Count
	Dropped Count // a part of Matched
	// HasDropped is false if the router has one counter only, whose meaning depends on the rule's action.
	HasDropped bool
	// Policers is how many policers add up to Dropped. If they count no bytes, Matched.Bytes lacks those too.
	Policers int
	// After is when the counters arrived, from the start of Read.
	After time.Duration
}

// Named returns the Rule for a name that was parsed into components, up to err if that is not nil.
func Named(name string, f flowspec.Family, components []flowspec.Component, err error) Rule {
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

// NumericOp parses a comparison such as ">=1024".
func NumericOp(term string) (flowspec.Op, error) {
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
		return op, fmt.Errorf("%.40q is not a comparison", term)
	}
	return op, nil
}

// BitmaskOp parses the operator of a bitmask term and returns the rest: an optional "!", then "=" for all bits or the vendor's sign for any.
func BitmaskOp(term, anySign string) (flags flowspec.OpFlags, value string, ok bool) {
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

// Conjunction parses terms that are joined by "&".
func Conjunction(text string, parse func(term string) (flowspec.Op, error)) ([]flowspec.Op, error) {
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

// Redact replaces a secret in text that a router sent, also where it is quoted once or twice.
func Redact(text, secret string) string {
	for i := 0; i < 3 && secret != ""; i++ {
		text = strings.ReplaceAll(text, secret, "<secret>")
		quoted := strconv.Quote(secret)
		secret = quoted[1 : len(quoted)-1]
	}
	return text
}
