package clickhouse

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy/space"
)

// The values of the column EType.
const (
	ethernetIPv4 = 0x0800
	ethernetIPv6 = 0x86dd
)

// maxSplitPrefixes is the number of prefixes that reducePrefixLengths may add to a query by
// splitting short prefixes. They occupy at most 12 KB of SQL text.
const maxSplitPrefixes = 256

// whereBuilder translates FlowSpec matches into SQL conditions, and collects the properties that
// the table does not record.
type whereBuilder struct {
	table       table
	unknown     []flow.Unknown
	splitBudget int // prefixes that splitting may still add
}

func (w *whereBuilder) addUnknown(u flow.Unknown) {
	if !slices.Contains(w.unknown, u) {
		w.unknown = append(w.unknown, u)
	}
}

// columnInRanges returns the SQL condition that an SQL expression over a column is in one of the
// ranges. If the table lacks the column, it records the component type t as unknown and returns "",
// so that every flow matches.
func (w *whereBuilder) columnInRanges(t flowspec.ComponentType, column, expression string, ranges []flowspec.Range) string {
	if !w.table.hasColumn[column] {
		w.addUnknown(flow.Unknown{Component: t})
		return ""
	}
	return rangeCondition(expression, ranges)
}

// rangeCondition returns the SQL condition that expression is in one of the ranges.
func rangeCondition(expression string, ranges []flowspec.Range) string {
	var single, choices []string
	for _, r := range ranges {
		if r.Lo == r.Hi {
			single = append(single, fmt.Sprint(r.Lo))
			continue
		}
		choices = append(choices, fmt.Sprintf("%s BETWEEN %d AND %d", expression, r.Lo, r.Hi))
	}
	if len(single) > 0 {
		choices = append(choices, expression+" IN ("+strings.Join(single, ", ")+")")
	}
	return joinOr(choices)
}

// joinOr joins SQL conditions with OR. For an empty list it returns a condition that is always
// false.
func joinOr(conditions []string) string {
	if len(conditions) == 0 {
		return "0"
	}
	return "(" + strings.Join(conditions, " OR ") + ")"
}

// matchesCondition returns the SQL condition that a flow matches at least one of ms.
func (w *whereBuilder) matchesCondition(ms []flowspec.Match) string {
	var choices []string
	for _, g := range flow.GroupMatches(ms) {
		ethernet := ethernetIPv4
		if g.Common.Family == flowspec.IPv6 {
			ethernet = ethernetIPv6
		}
		all := []string{fmt.Sprintf("EType = %d", ethernet)}
		if g.Of != 0 && g.Prefixes[0].Bits() > 0 {
			all = append(all, w.prefixCondition(g.Of, g.Prefixes))
		}
		for _, c := range g.Common.Components {
			all = append(all, w.componentCondition(g.Common, c))
		}
		choices = append(choices, strings.Join(slices.DeleteFunc(all, func(s string) bool { return s == "" }), " AND "))
	}
	return joinOr(choices)
}

// prefixCondition returns the SQL condition that a flow's source or destination address, as
// selected by t, is in one of ps. It tests all prefixes of one length with a single set lookup,
// which is many times faster than one comparison for each prefix.
func (w *whereBuilder) prefixCondition(t flowspec.ComponentType, ps []netip.Prefix) string {
	column := "DstAddr"
	if t == flowspec.SourcePrefix {
		column = "SrcAddr"
	}
	if !w.table.hasColumn[column] {
		w.addUnknown(flow.Unknown{Component: t})
		return ""
	}
	var byLength [129][]string
	for _, p := range w.reducePrefixLengths(ps) {
		// The column holds IPv4 addresses in their IPv4-mapped IPv6 form.
		length := p.Bits() + 128 - p.Addr().BitLen()
		byLength[length] = append(byLength[length], "'"+netip.AddrFrom16(p.Addr().As16()).String()+"'")
	}
	var choices []string
	for length, of := range byLength {
		switch {
		case len(of) == 0:
		case length == 128:
			choices = append(choices, column+" IN ("+strings.Join(of, ", ")+")")
		default:
			choices = append(choices, fmt.Sprintf("IPv6CIDRToRange(%s, %d).1 IN (%s)", column, length, strings.Join(of, ", ")))
		}
	}
	return joinOr(choices)
}

// reducePrefixLengths returns prefixes that cover the same addresses as ps but have fewer distinct
// lengths, because each length costs one lookup for each flow. Starting with the shortest prefixes,
// it splits them to the next longer length that occurs in ps, as far as splitBudget allows. The
// prefixes in ps must be masked and of one family.
func (w *whereBuilder) reducePrefixLengths(ps []netip.Prefix) []netip.Prefix {
	var done, pending []netip.Prefix // all pending prefixes have one length
	for _, p := range slices.SortedStableFunc(slices.Values(ps), func(a, b netip.Prefix) int { return a.Bits() - b.Bits() }) {
		if len(pending) > 0 && pending[0].Bits() < p.Bits() {
			if parts := splitPrefixes(pending, p.Bits(), len(pending)+w.splitBudget); parts != nil {
				w.splitBudget -= len(parts) - len(pending)
				pending = parts
			} else {
				done, pending = append(done, pending...), nil
			}
		}
		pending = append(pending, p)
	}
	return append(done, pending...)
}

// splitPrefixes splits prefixes of equal length into prefixes of the given longer length. It
// returns nil if the result would have more than limit prefixes.
func splitPrefixes(ps []netip.Prefix, length, limit int) []netip.Prefix {
	for ps[0].Bits() < length {
		if 2*len(ps) > limit {
			return nil
		}
		var halves []netip.Prefix
		for _, p := range ps {
			low, high := space.Halves(p)
			halves = append(halves, low, high)
		}
		ps = halves
	}
	return ps
}

// componentCondition returns the SQL condition for component c of match m. It returns "" if c needs
// no condition, or if the table lacks the columns to evaluate it.
func (w *whereBuilder) componentCondition(m flowspec.Match, c flowspec.Component) string {
	icmp, number := "ICMPv4", 1
	if m.Family == flowspec.IPv6 {
		icmp, number = "ICMPv6", 58
	}
	switch c.Type {
	case flowspec.DestinationPrefix, flowspec.SourcePrefix:
		if c.Offset == 0 {
			return w.prefixCondition(c.Type, []netip.Prefix{c.Prefix})
		}
	case flowspec.IPProtocol:
		return w.columnInRanges(c.Type, "Proto", "Proto", m.Takes(c.Type))
	case flowspec.Port:
		if w.table.hasColumn["SrcPort"] && w.table.hasColumn["DstPort"] {
			return "Proto IN (6, 17) AND " + joinOr([]string{rangeCondition("SrcPort", m.Takes(c.Type)), rangeCondition("DstPort", m.Takes(c.Type))})
		}
	case flowspec.DestinationPort:
		return joinAnd("Proto IN (6, 17)", w.columnInRanges(c.Type, "DstPort", "DstPort", m.Takes(c.Type)))
	case flowspec.SourcePort:
		return joinAnd("Proto IN (6, 17)", w.columnInRanges(c.Type, "SrcPort", "SrcPort", m.Takes(c.Type)))
	case flowspec.ICMPType:
		return joinAnd(fmt.Sprintf("Proto = %d", number), w.columnInRanges(c.Type, icmp+"Type", icmp+"Type", m.Takes(c.Type)))
	case flowspec.ICMPCode:
		return joinAnd(fmt.Sprintf("Proto = %d", number), w.columnInRanges(c.Type, icmp+"Code", icmp+"Code", m.Takes(c.Type)))
	case flowspec.TCPFlags:
		return joinAnd("Proto = 6", w.tcpFlagsCondition(m))
	case flowspec.PacketLength:
		return lengthCondition(m.Takes(c.Type))
	case flowspec.DSCP:
		return w.columnInRanges(c.Type, "IPTos", "bitShiftRight(IPTos, 2)", m.Takes(c.Type))
	case flowspec.Fragment:
		return w.fragmentCondition(m)
	case flowspec.FlowLabel:
		return w.columnInRanges(c.Type, "IPv6FlowLabel", "IPv6FlowLabel", m.Takes(c.Type))
	}
	w.addUnknown(flow.Unknown{Component: c.Type})
	return ""
}

// joinAnd joins two SQL conditions with AND. The condition b may be empty.
func joinAnd(a, b string) string {
	if b == "" {
		return a
	}
	return a + " AND " + b
}

// lengthCondition returns the SQL condition that the mean length of a flow's packets is in one of
// the ranges.
func lengthCondition(ranges []flowspec.Range) string {
	var choices []string
	for _, r := range ranges {
		choices = append(choices, fmt.Sprintf("Bytes >= %d * Packets AND Bytes < %d * Packets", r.Lo, r.Hi+1))
	}
	return joinOr(choices)
}

// tcpFlagsCondition returns the SQL condition that a packet of the flow could have had TCP flags
// that m matches. The column holds the union of all packets' flags, so it is exact for a single
// packet and otherwise a superset of each packet's flags.
func (w *whereBuilder) tcpFlagsCondition(m flowspec.Match) string {
	named, values := m.TakesFlags()
	if !w.table.hasColumn["TCPFlags"] || named > 0xff { // Exporters report only one octet of flags.
		w.addUnknown(flow.Unknown{Component: flowspec.TCPFlags})
	}
	if !w.table.hasColumn["TCPFlags"] {
		return ""
	}
	var one []flowspec.Range
	var some []string
	for _, v := range values {
		v := uint64(v & 0xff)
		one = append(one, flowspec.Range{Lo: v, Hi: v})
		some = append(some, fmt.Sprintf("bitAnd(TCPFlags, %d) = %d", v, v))
	}
	return joinOr([]string{
		"Packets = 1 AND " + rangeCondition(fmt.Sprintf("bitAnd(TCPFlags, %d)", named&0xff), one),
		"Packets > 1 AND " + joinOr(some),
	})
}

// fragmentCondition returns the SQL condition for the fragment component of m, or "" if no
// condition applies. At best, flow records distinguish non-initial fragments, which have no ports,
// from all other packets.
func (w *whereBuilder) fragmentCondition(m flowspec.Match) string {
	count := func(fs []uint8) (later, others int) {
		for _, f := range fs {
			if f&flowspec.IsFragment != 0 {
				later++
			} else {
				others++
			}
		}
		return later, others
	}
	later, others := count(m.TakesFragments())
	allLater, allOthers := count(flowspec.Match{Family: m.Family}.TakesFragments())
	known := w.table.hasColumn["IPFragmentOffset"]
	if !known || later%allLater != 0 || others%allOthers != 0 {
		w.addUnknown(flow.Unknown{Component: flowspec.Fragment})
	}
	switch {
	case later+others == 0:
		return "0"
	case others == 0 && known:
		return "IPFragmentOffset > 0"
	case others == 0 && w.table.hasColumn["SrcPort"] && w.table.hasColumn["DstPort"]:
		return "SrcPort = 0 AND DstPort = 0"
	case later == 0 && known:
		return "IPFragmentOffset = 0"
	}
	return ""
}
