package routers

import (
	"net/netip"
	"slices"
	"strings"
)

// scanSetCommands calls f for each set and deactivate command in the output of Junos's `display
// set`.
func scanSetCommands(all []configLine, f statementHandler) {
	var w []string
	for _, l := range all {
		text, _ := stripComments(l.text, false)
		switch w = appendTokens(w[:0], text); {
		case len(w) == 0:
		case w[0] == "set":
			f(l.number, w[1:])
		case w[0] == "deactivate":
			w[0] = "inactive:"
			f(l.number, w)
		}
	}
}

// reportJunosHidden adds a finding for a part of the configuration that the router did not print,
// unless that hierarchy cannot contain a subnet or a remote address.
func (r *parser) reportJunosHidden(number int, w []string) {
	harmless := []string{"version", "system", "chassis", "snmp", "firewall", "policy-options", "class-of-service", "event-options", "forwarding-options"}
	if !slices.Contains(harmless, w[0]) {
		r.addFinding(number, `part of the configuration is omitted: %s; save the configuration with "show configuration | display omit", as a user who may view all of it`, joinWords(w))
	}
}

// parseJunosStatement parses a Junos statement. The brace syntax and `display set` yield the same
// words.
func (r *parser) parseJunosStatement(number int, w []string) {
	inactive := slices.Contains(w, "inactive:")
	if inactive || slices.Contains(w, "protect:") || slices.Contains(w, "replace:") {
		w = slices.DeleteFunc(slices.Clone(w), func(s string) bool { return s == "inactive:" || s == "protect:" || s == "replace:" })
	}
	group, vrf := false, ""
	for len(w) > 2 && slices.Contains([]string{"groups", "logical-systems", "tenants", "routing-instances"}, w[0]) {
		group = group || w[0] == "groups"
		if w[0] == "routing-instances" {
			vrf = w[1]
		}
		w = w[2:]
	}
	switch {
	case slices.Contains(w, hiddenMarker):
		r.reportJunosHidden(number, w)
	case len(w) > 1:
		r.parseJunosHierarchy(number, w, vrf, group, inactive)
	}
}

// parseJunosHierarchy parses a Junos statement from which the enclosing group, logical system or
// routing instance has been removed.
func (r *parser) parseJunosHierarchy(number int, w []string, vrf string, group, inactive bool) {
	switch w[0] {
	case "interfaces":
		r.parseJunosInterface(number, w[1:], inactive)
	case "interface":
		if vrf != "" {
			r.interfaceNamed(w[1], "").VRF = strings.Clone(vrf)
		}
	case "system":
		switch {
		case w[1] != "host-name" || len(w) < 3:
		case group:
			// A group holds the host name of one of two routing engines.
			r.fallbackName = strings.Clone(w[2])
		default:
			r.setHostname(w[2])
		}
	case "routing-options":
		r.parseJunosRoute(vrf, w[1:])
	case "protocols":
		switch {
		case inactive:
		case w[1] == "bgp":
			r.parseBGPStatement(vrf, w[2:])
		case slices.Contains([]string{"isis", "ospf", "ospf3", "ldp", "mpls", "rsvp"}, w[1]):
			r.parseIGPStatement(vrf, w[2:])
		}
	default:
		// The output of `show configuration interfaces` lacks the leading keyword.
		if slices.Contains([]string{"unit", "description", "disable"}, w[1]) {
			r.parseJunosInterface(number, w, inactive)
		}
	}
}

func (r *parser) parseJunosInterface(number int, w []string, inactive bool) {
	if strings.ContainsAny(w[0], "<*") || w[0] == "interface-range" || w[0] == "traceoptions" {
		return // Interfaces do not inherit addresses from these blocks.
	}
	i := r.interfaceNamed(w[0], "")
	w = w[1:]
	if len(w) > 1 && w[0] == "unit" {
		i = r.interfaceNamed(i.Name+"."+w[1], "")
		w = w[2:]
	}
	isFamily := len(w) > 3 && w[0] == "family"
	switch {
	case len(w) == 0:
		i.Down = i.Down || inactive
	case w[0] == "description" && len(w) > 1:
		i.Description = strings.Clone(w[1])
	case w[0] == "disable":
		i.Down = i.Down || !inactive
	case isFamily && w[1] != "iso" && w[2] == "address":
		p, used := parsePrefix(w[3:])
		if a, err := netip.ParseAddr(w[3]); err == nil {
			p, used = netip.PrefixFrom(a, a.BitLen()), 1
		}
		if used == 0 {
			i.handleMalformedAddress(number, w[3], w)
			return
		}
		i.addAddress(number, p)
		i.scanForAddresses(number, w[3+used:])
	default:
		i.scanForAddresses(number, w)
	}
}

// parseJunosRoute parses a statement below routing-options: the AS number, or "static route PREFIX
// next-hop ADDRESS", optionally below "rib NAME".
func (r *parser) parseJunosRoute(vrf string, w []string) {
	if len(w) > 2 && w[0] == "rib" {
		w = w[2:]
	}
	if len(w) > 1 && w[0] == "autonomous-system" && vrf == "" {
		r.ASN = parseASN(w[1])
	}
	if len(w) < 5 || w[0] != "static" || w[1] != "route" {
		return
	}
	p, err := netip.ParsePrefix(w[2])
	if a, bad := netip.ParseAddr(w[2]); bad == nil {
		p, err = a.Prefix(a.BitLen())
	}
	if err != nil || w[3] != "next-hop" && w[3] != "qualified-next-hop" {
		return
	}
	name := wordAfter(w, "interface")
	for _, hop := range w[4:] {
		if a, ok := parseAddress(hop); ok {
			r.addRoute(Route{Prefix: p, NextHop: a, Interface: name, VRF: vrf})
		} else if strings.Contains(hop, ".") {
			r.addRoute(Route{Prefix: p, Interface: hop, VRF: vrf})
		}
		if w[3] == "qualified-next-hop" {
			return
		}
	}
}
