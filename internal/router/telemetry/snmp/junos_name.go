package snmp

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/telemetry"
)

// junosKeywords returns the keywords that Junos uses in counter names, indexed by component type.
func junosKeywords() []string {
	return []string{
		flowspec.IPProtocol: "proto", flowspec.Port: "port", flowspec.DestinationPort: "dstport", flowspec.SourcePort: "srcport",
		flowspec.ICMPType: "icmp-type", flowspec.ICMPCode: "icmp-code", flowspec.TCPFlags: "tcp-flag", flowspec.PacketLength: "len",
		flowspec.DSCP: "dscp", flowspec.Fragment: "frag", flowspec.FlowLabel: "flow-label",
	}
}

// parseJunosName parses a counter name such as
// "203.0.113.7,*,proto=6,dstport=40,>=70&<=80,tcp-flag:18". On error, it also returns the
// components parsed so far.
func parseJunosName(f flowspec.Family, name string) ([]flowspec.Component, error) {
	parts := strings.Split(name, ",")
	if len(parts) < 2 {
		return nil, errors.New("the counter name does not begin with a destination and a source")
	}
	var out []flowspec.Component
	for i, t := range []flowspec.ComponentType{flowspec.DestinationPrefix, flowspec.SourcePrefix} {
		if parts[i] == "*" {
			continue
		}
		p, err := parseJunosPrefix(f, parts[i])
		if err != nil {
			return out, err
		}
		out = append(out, flowspec.Component{Type: t, Prefix: p})
	}
	for i, part := range parts[2:] {
		at := strings.IndexAny(part, "<>=!:")
		switch t := slices.Index(junosKeywords(), strings.Replace(part[:max(at, 0)], "icmp6", "icmp", 1)); {
		case t > 0:
			out = append(out, flowspec.Component{Type: flowspec.ComponentType(t)})
		case at != 0 || i == 0:
			// Only a part that starts with an operator can continue the previous component.
			return out, fmt.Errorf("%.40q is not a FlowSpec component", part)
		}
		c, parse := &out[len(out)-1], telemetry.ParseNumericOp
		if c.Type.IsBitmask() {
			parse = parseJunosBits
		}
		ops, err := telemetry.ParseConjunction(part[at:], parse)
		if err != nil {
			return out, err
		}
		c.Ops = append(c.Ops, ops...)
	}
	return out, nil
}

// parseJunosPrefix parses a prefix. Junos omits the length of a host and may omit trailing zero
// octets, as in "10.1/16".
func parseJunosPrefix(f flowspec.Family, text string) (netip.Prefix, error) {
	address, bits, hasBits := strings.Cut(text, "/")
	switch {
	case f == flowspec.IPv4 && hasBits:
		address += strings.Repeat(".0", max(0, 3-strings.Count(address, ".")))
	case f == flowspec.IPv4:
		bits = "32"
	case !hasBits:
		bits = "128"
	}
	p, err := netip.ParsePrefix(address + "/" + bits)
	if err != nil || p != p.Masked() || p.Addr().Is4() != (f == flowspec.IPv4) {
		return p, fmt.Errorf("%.50q is not an %s prefix", text, f)
	}
	return p, nil
}

func parseJunosBits(term string) (flowspec.Op, error) {
	flags, digits, ok := telemetry.CutBitmaskOp(term, ":")
	value, err := strconv.ParseUint(digits, 16, 16)
	if !ok || err != nil || len(digits) < 2 {
		return flowspec.Op{}, fmt.Errorf("%.40q is not a bitmask", term)
	}
	return flowspec.Op{Flags: flags, Value: value}, nil
}

// junosName returns the counter name that Junos uses for m, except that it does not abbreviate
// prefixes. It is used to detect names that may be truncated.
func junosName(m flowspec.Match) string {
	parts := []string{"*", "*"}
	for _, c := range m.Canonical().Components {
		if c.Type.IsPrefix() {
			parts[c.Type-flowspec.DestinationPrefix] = c.Prefix.String()
			if c.Prefix.IsSingleIP() && m.Family == flowspec.IPv4 {
				parts[c.Type-flowspec.DestinationPrefix] = c.Prefix.Addr().String()
			}
			continue
		}
		var text strings.Builder
		for i, op := range c.Ops {
			joined := op.Flags&flowspec.And != 0
			switch {
			case joined:
				text.WriteString("&")
			case i > 0:
				text.WriteString(",")
			}
			alone := !joined && (i+1 == len(c.Ops) || c.Ops[i+1].Flags&flowspec.And == 0)
			text.WriteString(junosTerm(c.Type, op, alone))
		}
		parts = append(parts, junosKeywords()[c.Type]+text.String())
	}
	return strings.Join(parts, ",")
}

// junosTerm formats one operator of a canonical match. Like Junos, it adds the missing bound to an
// open range. The argument alone is true if the operator is not ANDed with another one.
func junosTerm(t flowspec.ComponentType, op flowspec.Op, alone bool) string {
	flags := op.Flags &^ flowspec.And
	if t.IsBitmask() {
		return fmt.Sprintf("%s%02x", [...]string{":", "=", "!:", "!="}[flags&3], op.Value)
	}
	text := fmt.Sprintf("%s%d", [...]string{"", "=", ">", ">=", "<", "<=", "!=", ""}[flags&7], op.Value)
	switch {
	case alone && flags == flowspec.LT|flowspec.EQ:
		return ">=0&" + text
	case alone && flags == flowspec.GT|flowspec.EQ:
		switch t {
		case flowspec.IPProtocol, flowspec.ICMPType, flowspec.ICMPCode:
			return text + "&<=255"
		case flowspec.DSCP:
			return text + "&<=63"
		case flowspec.FlowLabel:
			return text + "&<=1048575"
		default:
			return text + "&<=65535"
		}
	}
	return text
}

// explainJunosOmissions returns the function for Table.Omits, given the rules that the router has
// listed. That function explains why even a complete SNMP walk may lack a rule. The argument
// maxNameLen returns the maximum length of a counter name in an OID.
func explainJunosOmissions(listed []telemetry.Rule, maxNameLen func(flowspec.Family) int) func(flowspec.Match) string {
	var names map[string]bool // built lazily, since most polls lack no rule
	families := map[flowspec.Family]bool{}
	return func(m flowspec.Match) string {
		if names == nil {
			names = make(map[string]bool, len(listed))
			for _, r := range listed {
				if len(r.Match.Components) > 0 {
					names[junosName(r.Match)] = true
					families[r.Match.Family] = true
				}
			}
		}
		if !families[m.Family] {
			return fmt.Sprintf("the router lists no %s FlowSpec counters: it has no rules, no-per-route-accounting is set, or vrf is wrong", m.Family)
		}
		name := junosName(m)
		if len(name) >= maxNameLen(m.Family) {
			return "the rule's name is too long for an SNMP OID"
		}
		for n := len(name); n > 0; n-- {
			if names[name[:n]] {
				return fmt.Sprintf("the router lists %q, which may be this rule's truncated name", name[:n])
			}
		}
		return ""
	}
}
