package render

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// bird is the dialect for BIRD 2.0.12. It renders static protocols, each with a channel to one of
// the operator's tables. The syntax follows the BIRD User's Guide, "Flowspec network type" and
// "Static". Actions are written as raw extended communities, because BIRD has no names for them.
type bird struct{}

// The names of the BIRD tables that receive the rendered routes, to which 4 or 6 is appended. RTBH
// routes have a separate table, so that no session exports them by accident. That matters because
// BIRD sets itself as the next hop unless the export filter sets another.
const (
	birdFlowTable = "flowtab"
	birdRTBHTable = "rtbhtab"
)

// birdFamilySuffix returns "4" or "6", which BIRD appends to keywords such as "flow".
func birdFamilySuffix(f flowspec.Family) string { return strings.TrimPrefix(f.String(), "IPv") }

func (bird) routerSortsRules() bool { return false }

func (bird) commentPrefix() string { return "#" }

func (bird) instructions(s renderSet) []string {
	out := []string{
		"For BIRD 2.0.12, as a BGP speaker that peers with your routers. Save this output to a file, and add to bird.conf:",
		"  flow4 table flowtab4; flow6 table flowtab6; include \"FILE\";",
		"If you already have such tables, change the names below to yours. Then add these channels to the BGP sessions:",
		"  flow4 { table flowtab4; import none; export all; };  flow6 { table flowtab6; import none; export all; };",
	}
	if len(s.routes) > 0 {
		out = append(out, "For RTBH, also add \"ipv4 table rtbhtab4; "+
			"ipv6 table rtbhtab6;\" and these channels, with exactly these filters:",
			"  ipv4 { table rtbhtab4; import none; export filter tidegate_rtbh4; };  and likewise for ipv6, with 6 instead of 4.")
	}
	return append(out, "Then run \"birdc configure check\" and \"birdc configure\".")
}

func (bird) renderMatch(m flowspec.Match) ([]string, error) {
	var out []string
	for _, c := range m.Components {
		text, err := birdCondition(c, m.Family)
		if err != nil {
			return nil, err
		}
		out = append(out, text)
	}
	return out, nil
}

func birdCondition(c flowspec.Component, f flowspec.Family) (string, error) {
	word := birdKeyword(c.Type, f)
	switch c.Type {
	case flowspec.DestinationPrefix, flowspec.SourcePrefix:
		return word + " " + c.Prefix.String(), rejectOffset(c, "BIRD 2.0.12 encodes offsets incorrectly")
	case flowspec.TCPFlags:
		return word + " " + birdFlags(c), nil
	case flowspec.Fragment:
		text, err := birdFragment(c)
		return word + " " + text, err
	case flowspec.FlowLabel:
		return word + " " + birdNumbers(c), birdValidateFlowLabel(c)
	default:
		return word + " " + birdNumbers(c), nil
	}
}

// birdValidateFlowLabel rejects flow labels above 65535, because BIRD 2.0.12 truncates them to two
// octets. In a test it announced 1048575 as 65535.
func birdValidateFlowLabel(c flowspec.Component) error {
	for _, op := range c.Ops {
		if op.Value > 0xffff {
			return fmt.Errorf("%s: BIRD 2.0.12 truncates flow labels above 65535", c)
		}
	}
	return nil
}

func birdKeyword(t flowspec.ComponentType, f flowspec.Family) string {
	words := map[flowspec.ComponentType]string{
		flowspec.DestinationPrefix: "dst",
		flowspec.SourcePrefix:      "src",
		flowspec.IPProtocol:        "proto",
		flowspec.Port:              "port",
		flowspec.DestinationPort:   "dport",
		flowspec.SourcePort:        "sport",
		flowspec.ICMPType:          "icmp type",
		flowspec.ICMPCode:          "icmp code",
		flowspec.TCPFlags:          "tcp flags",
		flowspec.PacketLength:      "length",
		flowspec.DSCP:              "dscp",
		flowspec.Fragment:          "fragment",
		flowspec.FlowLabel:         "label",
	}
	if t == flowspec.IPProtocol && f == flowspec.IPv6 {
		return "next header"
	}
	return words[t]
}

// birdSeparator returns the logical operator that precedes op, which is at index i in its list.
func birdSeparator(i int, op flowspec.Op) string {
	switch {
	case i == 0:
		return ""
	case op.Flags&flowspec.And != 0:
		return " && "
	}
	return " || "
}

func birdNumbers(c flowspec.Component) string {
	signs := comparisonSigns{"false", "=", ">", ">=", "<", "<=", "!=", "true"}
	var b strings.Builder
	for i, op := range c.Ops {
		sign := signs[op.Flags&(flowspec.LT|flowspec.GT|flowspec.EQ)]
		fmt.Fprintf(&b, "%s%s %d", birdSeparator(i, op), sign, op.Value)
	}
	return b.String()
}

// birdFlags formats a TCP flags component in BIRD's VALUE/MASK syntax, which matches if the masked
// bits equal the value. For bits B, B/B means all of them, !B/B not all, !0/B any, and 0/B none.
func birdFlags(c flowspec.Component) string {
	// The formats are for any, all, none and not all of the bits, in that order.
	forms := [4]string{"!0x0/0x%x", "0x%[1]x/0x%[1]x", "0x0/0x%x", "!0x%[1]x/0x%[1]x"}
	var b strings.Builder
	for i, op := range c.Ops {
		b.WriteString(birdSeparator(i, op))
		fmt.Fprintf(&b, forms[op.Flags&(flowspec.Not|flowspec.All)], op.Value)
	}
	return b.String()
}

// birdFragment formats a fragment component. Each operator must test a single bit, because BIRD's
// grammar accepts only bit names here.
func birdFragment(c flowspec.Component) (string, error) {
	var b strings.Builder
	for i, op := range c.Ops {
		positive := op
		positive.Flags &^= flowspec.Not
		if !requiresSingleBit(positive) {
			return "", fmt.Errorf("%s: BIRD 2.0.12 accepts only one fragment bit per term; join the bits with | or &", c)
		}
		name, _ := bitNames(op.Value, fragmentNames(), "")
		b.WriteString(birdSeparator(i, op))
		if op.Flags&flowspec.Not != 0 {
			b.WriteByte('!')
		}
		b.WriteString(strings.ReplaceAll(name, "-", "_"))
	}
	return b.String(), nil
}

func (bird) renderActions(actions []flowspec.Action, _ flowspec.Family) ([]string, error) {
	var out []string
	for _, a := range actions {
		octets, err := encodeCommunity(a, "BIRD 2.0.12")
		if err != nil {
			return nil, err
		}
		out = append(out, fmt.Sprintf("bgp_ext_community.add((generic, 0x%x, 0x%x))", octets[:4], octets[4:]))
	}
	return append(out, "bgp_community.add((65535, 65281))"), nil
}

func (bird) validateRTBH(p netip.Prefix, o Options) error {
	_, err := o.discardNextHop(p)
	return err
}

func (bird) writeConfig(w *writer, s renderSet) {
	for _, f := range families() {
		n := birdFamilySuffix(f)
		if rules := filterByFamily(f, s.rules); len(rules) > 0 {
			w.writeLine("protocol static tidegate_flow%s {", n)
			w.writeLine("  flow%s { table %s%[1]s; };", n, birdFlowTable)
			for _, p := range rules {
				w.writeComments(p.item.describe())
				w.writeLine("  route flow%s { %s; } { %s; };", n, strings.Join(p.match, "; "), strings.Join(p.actions, "; "))
			}
			w.writeLine("}")
		}
		if routes := filterByFamily(f, s.routes); len(routes) > 0 {
			hop, _ := s.options.discardNextHop(routes[0].prefix) // already checked by validateRTBH
			w.writeLine("filter tidegate_rtbh%s { bgp_next_hop = %s; accept; }", n, hop)
			w.writeLine("protocol static tidegate_rtbh%s_routes {", n)
			w.writeLine("  ipv%s { table %s%[1]s; };", n, birdRTBHTable)
			for _, p := range routes {
				w.writeComments(p.item.describe())
				w.writeLine("  route %s blackhole { bgp_community.add((65535, 666)); bgp_community.add((65535, 65281)); };", p.prefix)
			}
			w.writeLine("}")
		}
	}
}

func (bird) writeUndo(w *writer, s renderSet) {
	w.writeComments("To withdraw all rules of the file at once, enter these lines in birdc. Then remove the include from bird.conf",
		"and run \"birdc configure\", or the rules return at the next restart.")
	for _, f := range families() {
		if len(filterByFamily(f, s.rules)) > 0 {
			w.writeLine("disable tidegate_flow%s", birdFamilySuffix(f))
		}
		if len(filterByFamily(f, s.routes)) > 0 {
			w.writeLine("disable tidegate_rtbh%s_routes", birdFamilySuffix(f))
		}
	}
}
