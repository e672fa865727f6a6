package render

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// iosxr is the dialect for Cisco IOS XR. It renders local class maps, and one policy map per
// family. The syntax follows the Cisco ASR 9000 Series Routing Configuration Guide, Release 5.3.x,
// "Implementing BGP Flowspec" (the tables of matches and actions, pages 207 to 211), and the ASR
// 9000 Routing Command Reference, "BGP Flowspec Commands". Where these differ from Cisco's YANG models
// (Cisco-IOS-XR-infra-policymgr-cfg and Cisco-IOS-XR-um-flowspec-cfg), it follows the models.
type iosxr struct{}

func (iosxr) routerSortsRules() bool { return true }

func (iosxr) commentPrefix() string { return "!" }

func (iosxr) instructions(renderSet) []string {
	return []string{
		"Paste this on the router, in configuration mode. If older output is installed, paste its undo commands and commit first.",
		"If the router rejects any line, type \"abort\": without that line a rule could match more traffic than intended.",
		"Otherwise run \"show configuration\", \"commit\".",
		"This output follows the published syntax. It has not been tested on a router.",
		"The rules apply where \"flowspec ... local-install\" is already enabled, as for FlowSpec rules from BGP. Do not enable it",
		"on customer-facing interfaces. The keyword \"local\" keeps BGP from advertising these rules.",
	}
}

func (iosxr) renderMatch(m flowspec.Match) ([]string, error) {
	var out []string
	for _, c := range m.Components {
		text, err := xrCondition(c, strings.ToLower(m.Family.String()), m.Family)
		if err != nil {
			return nil, err
		}
		out = append(out, text)
	}
	return out, nil
}

func xrCondition(c flowspec.Component, family string, f flowspec.Family) (string, error) {
	isIPv6 := f == flowspec.IPv6
	switch c.Type {
	case flowspec.DestinationPrefix:
		return fmt.Sprintf("destination-address %s %s", family, c.Prefix), rejectOffset(c, "IOS XR has no command for it")
	case flowspec.SourcePrefix:
		return fmt.Sprintf("source-address %s %s", family, c.Prefix), rejectOffset(c, "IOS XR has no command for it")
	case flowspec.IPProtocol:
		return xrListCondition("protocol", c)
	case flowspec.Port:
		return "", fmt.Errorf("port: IOS XR cannot match either port in one rule; use two rules, one with sport and one with dport")
	case flowspec.DestinationPort:
		return xrListCondition("destination-port", c)
	case flowspec.SourcePort:
		return xrListCondition("source-port", c)
	case flowspec.ICMPType:
		return xrSingleValue(family+" icmp-type", c)
	case flowspec.ICMPCode:
		return xrSingleValue(family+" icmp-code", c)
	case flowspec.TCPFlags:
		return xrFlags(c)
	case flowspec.PacketLength:
		return xrListCondition("packet length", c)
	case flowspec.DSCP:
		if isIPv6 {
			return "", fmt.Errorf("%s: IOS XR matches the whole traffic class of IPv6, not its DSCP", c)
		}
		return xrListCondition("dscp", c)
	case flowspec.Fragment:
		return xrFragment(c, isIPv6)
	case flowspec.FlowLabel:
		return "", fmt.Errorf("flow label: the IOS XR documentation lists no command for it")
	}
	return "", fmt.Errorf("%s: IOS XR has no command for it", c.Type)
}

// xrListCondition formats a condition with a list of alternative values and ranges.
func xrListCondition(word string, c flowspec.Component) (string, error) {
	texts, err := rangeTexts(c)
	return word + " " + strings.Join(texts, " "), err
}

// xrSingleValue formats a condition for which IOS XR allows only one value or range, and returns an
// error if c has more. Cisco's NCS 6000 guide states that "multi value range is not supported".
func xrSingleValue(word string, c flowspec.Component) (string, error) {
	texts, err := rangeTexts(c)
	if err == nil && len(texts) > 1 {
		err = fmt.Errorf("%s: IOS XR accepts only one value or range here; use a separate rule for each", c)
	}
	return word + " " + strings.Join(texts, " "), err
}

// xrFlags formats a TCP flags component as one value whose bits must all be set. Cisco's models have
// no mask, so they cannot require that a flag is clear. It rejects bits above the low octet, which
// Cisco's configuration guide lists as "not supported".
func xrFlags(c flowspec.Component) (string, error) {
	var value uint64
	for i, op := range c.Ops {
		joined := i == 0 || op.Flags&flowspec.And != 0
		requiresAllBits := requiresSingleBit(op) || op.Flags&(flowspec.Not|flowspec.All) == flowspec.All
		if !joined || !requiresAllBits {
			return "", fmt.Errorf("%s: an IOS XR class map can only require that all given TCP flags are set; use an access list", c)
		}
		value |= op.Value
	}
	if value > 0xff {
		return "", fmt.Errorf("%s: IOS XR does not support flags above cwr", c)
	}
	return fmt.Sprintf("tcp-flag 0x%x", value), nil
}

func xrFragment(c flowspec.Component, isIPv6 bool) (string, error) {
	if isIPv6 {
		return "", fmt.Errorf("%s: IOS XR matches only IPv4 fragments", c)
	}
	if len(c.Ops) == 1 && requiresSingleBit(c.Ops[0]) && c.Ops[0].Value == flowspec.IsFragment {
		return "fragment-type is-fragment", nil
	}
	return "", fmt.Errorf("%s: the IOS XR documentation lists only is-fragment, without other bits, combinations or negation", c)
}

func (iosxr) renderActions(actions []flowspec.Action, f flowspec.Family) ([]string, error) {
	var out []string
	for _, a := range actions {
		text, err := xrAction(a, f)
		if err != nil {
			return nil, err
		}
		out = append(out, text)
	}
	return out, nil
}

func xrAction(a flowspec.Action, f flowspec.Family) (string, error) {
	switch a.Type {
	case flowspec.TrafficRateBytes, flowspec.TrafficRatePackets:
		if a.Rate == 0 {
			return "drop", nil
		}
		if a.Type == flowspec.TrafficRatePackets {
			return "", fmt.Errorf("a rate in packets: IOS XR documents FlowSpec police rates only in bits per second")
		}
		return xrPolice(a)
	case flowspec.TrafficAction:
		return "", fmt.Errorf("%s: IOS XR has no command for it", a)
	case flowspec.TrafficMarking:
		if f == flowspec.IPv6 {
			return "", fmt.Errorf("%s: IOS XR sets the whole traffic class of IPv6, not its DSCP", a)
		}
		return fmt.Sprintf("set dscp %d", a.DSCP), nil
	case flowspec.RTRedirect:
		switch a.Target.Form {
		case flowspec.RTFormAS2, flowspec.RTFormAS4:
			return fmt.Sprintf("redirect nexthop route-target %d:%d", a.Target.ASN, a.Target.Local), xrRejectAmbiguousASN(a)
		case flowspec.RTFormIPv4:
			return fmt.Sprintf("redirect nexthop route-target %s:%d", a.Target.Address, a.Target.Local), nil
		case flowspec.RTFormIPv6:
		}
		return "", fmt.Errorf("%s: IOS XR does not support this form of route target", a)
	case flowspec.RedirectToIP:
		if a.Copy || a.Address.Is4() != (f == flowspec.IPv4) {
			return "", fmt.Errorf("%s: IOS XR redirects only to an address of the rule's family, and cannot copy packets", a)
		}
		return fmt.Sprintf("redirect %s nexthop %s", strings.ToLower(f.String()), a.Address), nil
	}
	return "", fmt.Errorf("unknown action %s", a)
}

// xrRejectAmbiguousASN returns an error for a four-octet AS route target that IOS XR would read as
// a two-octet one.
func xrRejectAmbiguousASN(a flowspec.Action) error {
	if a.Target.Form == flowspec.RTFormAS4 && a.Target.ASN < 1<<16 {
		return fmt.Errorf("%s: IOS XR always encodes an AS number below 65536 in two octets", a)
	}
	return nil
}

// xrMaxRate is the largest number that a policer accepts, in any unit.
const xrMaxRate = 1<<32 - 1

// xrPolice formats a policer in the smallest unit in which its rate is an integer of at most
// xrMaxRate.
func xrPolice(a flowspec.Action) (string, error) {
	rate := bitsPerSecond(a.Rate)
	for _, u := range []struct {
		name string
		in   float64
	}{{"bps", 1}, {"kbps", 1e3}, {"mbps", 1e6}, {"gbps", 1e9}} {
		// Multiplying back detects an inexact division.
		if n, ok := exactInteger(rate/u.in, xrMaxRate); ok && float64(n)*u.in == rate {
			return fmt.Sprintf("police rate %d %s", n, u.name), nil
		}
	}
	return "", fmt.Errorf("%s: IOS XR accepts only whole numbers up to %d, in bps, kbps, mbps or gbps", a, uint64(xrMaxRate))
}

func (iosxr) validateRTBH(netip.Prefix, Options) error { return nil }

func (iosxr) writeConfig(w *writer, s renderSet) {
	for _, p := range s.rules {
		w.writeComments(p.item.describe())
		w.writeLine("class-map type traffic match-all %s", p.name)
		for _, text := range p.match {
			w.writeLine(" match %s", text)
		}
		w.writeLine(" end-class-map")
		w.writeLine("!")
	}
	for _, f := range families() {
		rules := filterByFamily(f, s.rules)
		if len(rules) == 0 {
			continue
		}
		w.writeLine("policy-map type pbr %s", xrPolicyName(f))
		for _, p := range rules {
			w.writeLine(" class type traffic %s", p.name)
			for _, text := range p.actions {
				w.writeLine("  %s", text)
				if strings.HasPrefix(text, "police ") {
					w.writeLine("  !") // leave the policer's submode
				}
			}
			w.writeLine(" !")
		}
		w.writeLine(" end-policy-map")
		w.writeLine("!")
		xrWriteServicePolicy(w, f, "")
	}
	xrWriteStaticRoutes(w, s, "")
}

// xrPolicyName returns the name of the policy map for family f.
func xrPolicyName(f flowspec.Family) string { return "tidegate-" + strings.ToLower(f.String()) }

// xrWriteServicePolicy writes the commands that attach the policy map of family f. If the argument
// no is "no " instead of empty, the commands detach the policy map. Without the keyword
// "local", BGP would advertise the rules, which never expire.
func xrWriteServicePolicy(w *writer, f flowspec.Family, no string) {
	w.writeLine("flowspec")
	w.writeLine(" address-family %s", strings.ToLower(f.String()))
	w.writeLine("  %sservice-policy type pbr %s local", no, xrPolicyName(f))
	w.writeLine(" !")
	w.writeLine("!")
}

// xrWriteStaticRoutes writes the RTBH routes as static routes to Null0. If the argument no is "no "
// instead of empty, it writes the commands that remove the routes.
func xrWriteStaticRoutes(w *writer, s renderSet, no string) {
	if len(s.routes) == 0 {
		return
	}
	w.writeComments("If you redistribute static routes into BGP, exclude these routes.")
	w.writeLine("router static")
	for _, f := range families() {
		routes := filterByFamily(f, s.routes)
		if len(routes) == 0 {
			continue
		}
		w.writeLine(" address-family %s unicast", strings.ToLower(f.String()))
		for _, p := range routes {
			w.writeComments(p.item.describe())
			w.writeLine("  %s%s Null0", no, p.prefix)
		}
		w.writeLine(" !")
	}
	w.writeLine("!")
}

func (iosxr) writeUndo(w *writer, s renderSet) {
	w.writeComments("To remove the rules of this list, paste this in configuration mode, then run \"show configuration\" and \"commit\".",
		"Class maps of rules that have since ended remain, but have no effect; list them with \"show running-config class-map\".")
	for _, f := range families() {
		if len(filterByFamily(f, s.rules)) > 0 {
			xrWriteServicePolicy(w, f, "no ")
			w.writeLine("no policy-map type pbr %s", xrPolicyName(f))
		}
	}
	for _, p := range s.rules {
		w.writeLine("no class-map type traffic match-all %s", p.name)
	}
	xrWriteStaticRoutes(w, s, "no ")
}
