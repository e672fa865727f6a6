package render

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// gobgp is the dialect for GoBGP 3.10.0. It renders a shell script of gobgp commands. The syntax
// follows github.com/osrg/gobgp/docs/sources/flowspec.md.
type gobgp struct{}

func (gobgp) routerSortsRules() bool { return false }

func (gobgp) commentPrefix() string { return "#" }

func (gobgp) instructions(renderSet) []string {
	return []string{
		"For GoBGP 3.10.0, as a BGP speaker that peers with your routers. Run this script with sh on its host. The neighbours need the",
		"families ipv4-flowspec and ipv6-flowspec, for RTBH also unicast. Rules are lost when gobgpd restarts.",
	}
}

// gobgpLengthLimit is the smallest match length, in octets, for which gobgpd 3 writes a wrong
// length field (GoBGP issue 3596).
const gobgpLengthLimit = 240

func (gobgp) renderMatch(m flowspec.Match) ([]string, error) {
	octets, err := flowspec.AppendComponents(nil, m)
	if err != nil {
		return nil, err
	}
	if len(octets) >= gobgpLengthLimit {
		return nil, fmt.Errorf("the rule has %d bytes, and GoBGP 3.10.0 encodes a wrong length for rules of %d bytes or more",
			len(octets), gobgpLengthLimit)
	}
	var out []string
	for _, c := range m.Components {
		text, err := gobgpCondition(c)
		if err != nil {
			return nil, err
		}
		out = append(out, gobgpKeyword(c.Type)+" "+text)
	}
	return out, nil
}

func gobgpKeyword(t flowspec.ComponentType) string {
	if t == flowspec.FlowLabel {
		return "label"
	}
	return componentKeyword(t)
}

func gobgpCondition(c flowspec.Component) (string, error) {
	switch c.Type {
	case flowspec.DestinationPrefix, flowspec.SourcePrefix:
		return c.Prefix.String(), rejectOffset(c, "GoBGP 3.10.0 encodes offsets according to an old draft")
	case flowspec.TCPFlags:
		return gobgpMasks(c, []string{"F", "S", "R", "P", "A", "U", "E", "C"}, "")
	case flowspec.Fragment:
		return gobgpMasks(c, fragmentNames(), "+")
	default:
		return gobgpNumbers(c)
	}
}

// gobgpNumbers formats a numeric component. It rejects the constant operators "true" and "false",
// because GoBGP swaps them.
func gobgpNumbers(c flowspec.Component) (string, error) {
	signs := comparisonSigns{"", "==", ">", ">=", "<", "<=", "!=", ""}
	var b strings.Builder
	for i, op := range c.Ops {
		sign, err := signs.comparison(c.Type, op)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&b, "%s%s%d", operatorSeparator(i, op), sign, op.Value)
	}
	return "'" + b.String() + "'", nil
}

func gobgpMasks(c flowspec.Component, names []string, join string) (string, error) {
	var b strings.Builder
	for i, op := range c.Ops {
		value, ok := bitNames(op.Value, names, join)
		if !ok {
			return "", fmt.Errorf("%s: GoBGP has no name for one of the bits", c)
		}
		b.WriteString(operatorSeparator(i, op) + maskSign(op) + value)
	}
	return "'" + b.String() + "'", nil
}

func (gobgp) renderActions(actions []flowspec.Action, _ flowspec.Family) ([]string, error) {
	var out []string
	for _, a := range actions {
		text, err := gobgpAction(a)
		if err != nil {
			return nil, err
		}
		out = append(out, text)
	}
	return append(out, "community no-export"), nil
}

func gobgpAction(a flowspec.Action) (string, error) {
	switch a.Type {
	case flowspec.TrafficRateBytes:
		text := "discard"
		if a.Rate != 0 {
			text = "rate-limit " + formatRate(a.Rate)
		}
		if as := uint16(a.ASN); as != 0 { // only two octets are sent
			text += fmt.Sprintf(" as %d", as)
		}
		return text, nil
	case flowspec.TrafficAction:
		if text := formatTrafficAction(a); text != "" {
			return text, nil
		}
		return "", fmt.Errorf("%s: GoBGP has no keyword for a traffic-action without sample or continue", a)
	case flowspec.TrafficMarking:
		return fmt.Sprintf("mark %d", a.DSCP), nil
	case flowspec.RTRedirect:
		return gobgpRedirect(a)
	case flowspec.TrafficRatePackets, flowspec.RedirectToIP:
		return "", fmt.Errorf("%s: gobgp 3.10.0 has no keyword for this action", a)
	}
	return "", fmt.Errorf("unknown action %s", a)
}

func gobgpRedirect(a flowspec.Action) (string, error) {
	switch t := a.Target; t.Form {
	case flowspec.RTFormAS2:
		return fmt.Sprintf("redirect %d:%d", t.ASN, t.Local), nil
	case flowspec.RTFormIPv4:
		return fmt.Sprintf("redirect %s:%d", t.Address, t.Local), nil
	case flowspec.RTFormAS4:
		// Without asdot notation, GoBGP would replace the AS number with 65535.
		return fmt.Sprintf("redirect %d.%d:%d", t.ASN>>16, t.ASN&0xffff, t.Local), nil
	case flowspec.RTFormIPv6:
	}
	return "", fmt.Errorf("%s: GoBGP 3.10.0 encodes this route target differently", a)
}

func (gobgp) validateRTBH(p netip.Prefix, o Options) error {
	_, err := o.discardNextHop(p)
	return err
}

func (gobgp) writeConfig(w *writer, s renderSet) {
	w.writeLine("set -e")
	for _, p := range s.rules {
		w.writeComments(p.item.describe())
		w.writeLine("gobgp global rib -a %s-flowspec add match %s then %s", strings.ToLower(p.family.String()), strings.Join(p.match, " "), strings.Join(p.actions, " "))
	}
	for _, p := range s.routes {
		hop, _ := s.options.discardNextHop(p.prefix) // already checked by validateRTBH
		w.writeComments(p.item.describe())
		w.writeLine("gobgp global rib -a %s add %s nexthop %s community 65535:666,no-export", strings.ToLower(p.family.String()), p.prefix, hop)
	}
}

func (gobgp) writeUndo(w *writer, s renderSet) {
	w.writeComments("To withdraw the rules of this list, run this script with sh on the host of gobgpd. " +
		"To withdraw all rules, restart gobgpd.")
	w.writeLine("set -e")
	for _, p := range s.rules {
		w.writeLine("gobgp global rib -a %s-flowspec del match %s", strings.ToLower(p.family.String()), strings.Join(p.match, " "))
	}
	for _, p := range s.routes {
		w.writeLine("gobgp global rib -a %s del %s", strings.ToLower(p.family.String()), p.prefix)
	}
}
