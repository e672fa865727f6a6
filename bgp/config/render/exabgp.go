package render

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// exabgp is the dialect for ExaBGP 4.2.21. It renders a shell script of exabgpcli commands. The
// syntax follows ExaBGP's configuration/flow/parser.py and its bundled examples.
//
// The output is a script, and not input for ExaBGP's pipe, because ExaBGP recognizes commands
// anywhere in a line, even after a "#". It would execute a command that a comment mentions.
type exabgp struct{}

func (exabgp) routerSortsRules() bool { return false }

func (exabgp) commentPrefix() string { return "#" }

func (exabgp) instructions(renderSet) []string {
	return []string{
		"For ExaBGP 4.2.21, as a BGP speaker that peers with your routers. Run this script with sh on its host. " +
			"It needs the named pipes of",
		"exabgpcli, and neighbours with \"family { ipv4 flow; ipv6 flow; }\", for RTBH also unicast.",
		"Rules are sent to every neighbour, at about five per second, and are lost when ExaBGP restarts. exabgpcli reports success",
		"even if ExaBGP rejects a command, so check ExaBGP's log.",
	}
}

func (exabgp) renderMatch(m flowspec.Match) ([]string, error) {
	var out []string
	for _, c := range m.Components {
		text, err := exaCondition(c, m.Family)
		if err != nil {
			return nil, err
		}
		out = append(out, text)
	}
	return out, nil
}

func exaCondition(c flowspec.Component, f flowspec.Family) (string, error) {
	word := exaKeyword(c.Type, f)
	switch c.Type {
	case flowspec.DestinationPrefix, flowspec.SourcePrefix:
		return word + " " + c.Prefix.String(), rejectOffset(c, "ExaBGP 4.2.21 does not apply the offset to the prefix")
	case flowspec.TCPFlags, flowspec.Fragment:
		return word + " " + exaBitmaskList(c), nil
	default:
		return word + " " + exaNumericList(c), nil
	}
}

func exaKeyword(t flowspec.ComponentType, f flowspec.Family) string {
	if f == flowspec.IPv6 {
		switch t {
		case flowspec.IPProtocol:
			return "next-header"
		case flowspec.DSCP:
			return "traffic-class"
		default:
		}
	}
	return componentKeyword(t)
}

// exaOperatorList formats the operators of c as a bracketed list. The function write formats a
// single operator. ANDed operators are joined by "&", and alternatives by spaces.
func exaOperatorList(c flowspec.Component, write func(flowspec.Op) string) string {
	var b strings.Builder
	b.WriteString("[ ")
	for i, op := range c.Ops {
		b.WriteString(operatorSeparator(i, op) + write(op))
	}
	b.WriteString(" ]")
	return b.String()
}

func exaNumericList(c flowspec.Component) string {
	signs := comparisonSigns{"false", "=", ">", ">=", "<", "<=", "!=", "true"}
	return exaOperatorList(c, func(op flowspec.Op) string {
		return fmt.Sprintf("%s%d", signs[op.Flags&(flowspec.LT|flowspec.GT|flowspec.EQ)], op.Value)
	})
}

func exaBitmaskList(c flowspec.Component) string {
	names := fragmentNames()
	if c.Type == flowspec.TCPFlags {
		names = []string{"fin", "syn", "rst", "push", "ack", "urg", "ece", "cwr"}
	}
	return exaOperatorList(c, func(op flowspec.Op) string {
		value, ok := bitNames(op.Value, names, "+")
		if !ok {
			value = fmt.Sprintf("0x%03x", op.Value)
		}
		return maskSign(op) + value
	})
}

// exaMaxRate is the highest rate that ExaBGP announces, in bytes per second. It silently lowers
// higher rates to this value.
const exaMaxRate = 1e12

// exaActionProblem describes how ExaBGP mishandles the action, or returns "" if it handles it
// correctly.
//
// ExaBGP shares attributes between rules whose actions print identically, and it prints a rate
// without its fraction and its AS number. One rule could therefore inherit these from another. The
// caller avoids that for the AS number by clearing it, as it is only informational (RFC 8955
// section 7.1). A fraction cannot be dropped, so a fractional rate is reported as a problem.
func exaActionProblem(a flowspec.Action) string {
	switch a.Type {
	case flowspec.TrafficRateBytes:
		if _, ok := exactInteger(float64(a.Rate), 1<<63); !ok {
			return "confuses rates that differ only by a fraction of a byte per second"
		}
	case flowspec.RTRedirect:
		if a.Target.Form == flowspec.RTFormAS4 {
			return "accepts a four-octet AS route target, but fails internally and announces nothing"
		}
	case flowspec.TrafficRatePackets, flowspec.TrafficAction, flowspec.TrafficMarking, flowspec.RedirectToIP:
	}
	return ""
}

func (exabgp) renderActions(actions []flowspec.Action, _ flowspec.Family) ([]string, error) {
	var out, raw []string
	for _, a := range actions {
		a.ASN = 0
		if problem := exaActionProblem(a); problem != "" {
			return nil, fmt.Errorf("%s: ExaBGP 4.2.21 %s", a, problem)
		}
		if word := exaAction(a); word != "" {
			out = append(out, word)
			continue
		}
		octets, err := encodeCommunity(a, "ExaBGP 4.2.21")
		if err != nil {
			return nil, err
		}
		raw = append(raw, fmt.Sprintf("0x%x", octets))
	}
	if len(raw) > 0 {
		out = append(out, "extended-community [ "+strings.Join(raw, " ")+" ]")
	}
	return append(out, "community [ 65535:65281 ]"), nil
}

// exaAction formats the action in ExaBGP's keyword syntax. It returns "" if that syntax cannot
// express the action exactly.
func exaAction(a flowspec.Action) string {
	switch a.Type {
	case flowspec.TrafficRateBytes:
		return exaRate(a)
	case flowspec.TrafficMarking:
		return fmt.Sprintf("mark %d", a.DSCP)
	case flowspec.TrafficAction:
		return formatTrafficAction(a)
	case flowspec.RTRedirect:
		if a.Target.Form == flowspec.RTFormAS2 {
			return fmt.Sprintf("redirect %d:%d", a.Target.ASN, a.Target.Local)
		}
	case flowspec.RedirectToIP:
		if !a.Copy {
			return "redirect-to-nexthop-ietf " + a.Address.String()
		}
	case flowspec.TrafficRatePackets:
	}
	return ""
}

func exaRate(a flowspec.Action) string {
	n, ok := exactInteger(float64(a.Rate), exaMaxRate)
	switch {
	case !ok:
		return ""
	case n == 0:
		return "discard"
	}
	return fmt.Sprintf("rate-limit %d", n)
}

func (exabgp) validateRTBH(p netip.Prefix, o Options) error {
	_, err := o.discardNextHop(p)
	return err
}

func (exabgp) writeConfig(w *writer, s renderSet) {
	w.writeLine("set -e")
	for _, p := range s.rules {
		w.writeComments(p.item.describe())
		w.writeLine("exabgpcli 'announce flow route { match { %s; } then { %s; } }'", strings.Join(p.match, "; "), strings.Join(p.actions, "; "))
	}
	for _, p := range s.routes {
		hop, _ := s.options.discardNextHop(p.prefix) // already checked by validateRTBH
		w.writeComments(p.item.describe())
		w.writeLine("exabgpcli 'announce route %s next-hop %s community [ 65535:666 65535:65281 ]'", p.prefix, hop)
	}
}

func (exabgp) writeUndo(w *writer, s renderSet) {
	w.writeComments("To withdraw the rules of this list, run this script with sh on ExaBGP's host. To withdraw all rules, restart ExaBGP.")
	w.writeLine("set -e")
	for _, p := range s.rules {
		w.writeLine("exabgpcli 'withdraw flow route { match { %s; } then { %s; } }'", strings.Join(p.match, "; "), strings.Join(p.actions, "; "))
	}
	for _, p := range s.routes {
		hop, _ := s.options.discardNextHop(p.prefix)
		w.writeLine("exabgpcli 'withdraw route %s next-hop %s'", p.prefix, hop)
	}
}
