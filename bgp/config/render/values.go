package render

import (
	"fmt"
	"math/bits"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// componentKeyword returns the name of a component type in Junos, ExaBGP and GoBGP. Each dialect
// overrides a few of these names.
func componentKeyword(t flowspec.ComponentType) string {
	words := map[flowspec.ComponentType]string{
		flowspec.DestinationPrefix: "destination",
		flowspec.SourcePrefix:      "source",
		flowspec.IPProtocol:        "protocol",
		flowspec.Port:              "port",
		flowspec.DestinationPort:   "destination-port",
		flowspec.SourcePort:        "source-port",
		flowspec.ICMPType:          "icmp-type",
		flowspec.ICMPCode:          "icmp-code",
		flowspec.TCPFlags:          "tcp-flags",
		flowspec.PacketLength:      "packet-length",
		flowspec.DSCP:              "dscp",
		flowspec.Fragment:          "fragment",
		flowspec.FlowLabel:         "flow-label",
	}
	return words[t]
}

// matchedRanges returns the values that a numeric component matches, as sorted, disjoint ranges. It
// is used for formats that have no comparison operators.
func matchedRanges(c flowspec.Component) []flowspec.Range {
	return flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{c}}.Takes(c.Type)
}

// rangeTexts formats the values of a numeric component as N or LO-HI. It returns an error if the
// component matches no value.
func rangeTexts(c flowspec.Component) ([]string, error) {
	var out []string
	for _, r := range matchedRanges(c) {
		text := strconv.FormatUint(r.Lo, 10)
		if r.Hi > r.Lo {
			text += "-" + strconv.FormatUint(r.Hi, 10)
		}
		out = append(out, text)
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("no %s satisfies the condition", c.Type)
	}
	return out, nil
}

// comparisonSigns holds a format's comparison operators, indexed by the LT, GT and EQ bits. The
// entries for "false" and "true" are empty if the format has no safe form for them.
type comparisonSigns [8]string

// comparison returns the comparison operator for op, or an error if the format has none.
func (s comparisonSigns) comparison(t flowspec.ComponentType, op flowspec.Op) (string, error) {
	sign := s[op.Flags&(flowspec.LT|flowspec.GT|flowspec.EQ)]
	if sign == "" {
		return "", fmt.Errorf("%s: this format cannot express a comparison that is always true or always false", t)
	}
	return sign, nil
}

// requiresSingleBit reports whether op requires exactly one bit to be set. For a single bit, "any"
// and "all" are equivalent.
func requiresSingleBit(op flowspec.Op) bool {
	return op.Flags&flowspec.Not == 0 && bits.OnesCount64(op.Value) == 1
}

// maskSign returns the ExaBGP and GoBGP prefix of a bitmask operator: "" for any of the bits, "="
// for all, "!" for none and "!=" for not all.
func maskSign(op flowspec.Op) string {
	return [...]string{"", "=", "!", "!="}[op.Flags&(flowspec.Not|flowspec.All)]
}

// operatorSeparator returns the text that precedes the operator at index i in ExaBGP and GoBGP.
func operatorSeparator(i int, op flowspec.Op) string {
	switch {
	case i == 0:
		return ""
	case op.Flags&flowspec.And != 0:
		return "&"
	}
	return " "
}

// formatTrafficAction formats a traffic-action for ExaBGP and GoBGP, or returns "" if no bit is
// set. Both call the T bit "terminal", although it means that evaluation continues (RFC 8955
// section 7.3).
func formatTrafficAction(a flowspec.Action) string {
	switch {
	case a.Sample && a.Continue:
		return "action sample-terminal"
	case a.Sample:
		return "action sample"
	case a.Continue:
		return "action terminal"
	}
	return ""
}

// bitNames returns the names of the bits that are set in value, separated by the string join. The
// slice names is indexed by bit number, starting at bit 0. The second result is false if a set bit
// has no name.
func bitNames(value uint64, names []string, join string) (string, bool) {
	if value>>len(names) != 0 {
		return "", false
	}
	var out []string
	for i, n := range names {
		if value&(1<<i) != 0 {
			out = append(out, n)
		}
	}
	return strings.Join(out, join), true
}

// fragmentNames returns the names that most formats use for the fragment bits, starting at bit 0.
func fragmentNames() []string {
	return []string{"dont-fragment", "is-fragment", "first-fragment", "last-fragment"}
}

// rejectOffset returns an error with the given reason if the prefix component c has an offset.
func rejectOffset(c flowspec.Component, reason string) error {
	if c.Offset != 0 {
		return fmt.Errorf("%s with offset %d: %s", c.Type, c.Offset, reason)
	}
	return nil
}

// formatRate formats a rate at full precision, without an exponent.
func formatRate(rate float32) string { return strconv.FormatFloat(float64(rate), 'f', -1, 32) }

// exactInteger converts v to an integer, and reports whether v is a whole number from 0 to limit.
func exactInteger(v, limit float64) (uint64, bool) {
	if v < 0 || v > limit {
		return 0, false
	}
	n := uint64(v)
	return n, float64(n) == v
}

// bitsPerSecond converts a rate from bytes to bits per second. The result is exact, because the
// factor is a power of two.
func bitsPerSecond(rate float32) float64 { return float64(rate) * 8 }
