package routers

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
)

// parseCiscoStatement parses a statement of IOS XR, IOS, EOS or FRR, which share most keywords.
func (r *parser) parseCiscoStatement(number int, w []string) {
	if len(w) < 2 {
		return
	}
	switch expandKeyword(w[0], "hostname", "interface") {
	case "hostname":
		r.setHostname(w[1])
	case "interface":
		r.parseCiscoInterface(number, w[1:])
	case "iface":
		r.parseDebianInterface(number, w[1:])
	case "ip", "ipv6":
		if abbreviates(w[1], "route", 2) {
			r.parseCiscoRoute("", w[2:])
		}
	case "vrf": // FRR nests static routes in a vrf block.
		if len(w) > 4 && abbreviates(w[3], "route", 2) {
			r.parseCiscoRoute(w[1], w[4:])
		}
	case "mpls":
		r.parseIGPStatement("", w[1:])
	case "router":
		switch w[1] {
		case "static":
			r.parseXRRoute(w[2:])
		case "bgp":
			if len(w) > 2 {
				r.ASN = parseASN(w[2])
				r.parseBGPStatement("", w[3:])
			}
		case "isis", "ospf", "ospfv3", "ospf6":
			if !slices.Contains(w, "vrf") {
				r.parseIGPStatement("", w[2:])
			}
		}
	}
}

// expandKeyword returns the keyword of which the argument word is an abbreviation, or that word
// unchanged if there is none. FRR accepts abbreviations in its files, as it does in typed commands.
func expandKeyword(word string, keywords ...string) string {
	for _, k := range keywords {
		if abbreviates(word, k, 3) {
			return k
		}
	}
	return word
}

// indentStanzas indents the options in /etc/network/interfaces below their iface line, because
// indentation is optional in that file.
func indentStanzas(all []configLine) {
	endsStanza := func(first string) bool {
		return first != "vrf" && (syntaxFromFirstWord(first, "") != unknownSyntax || hasAnyPrefix(first, "allow-", "source", "mapping"))
	}
	inside := false
	for n, l := range all {
		switch first := appendFields(nil, l.text+" .")[0]; {
		case first == "iface":
			inside, all[n].indent = true, 0
		case l.indent == 0 && endsStanza(first):
			inside = false
		case inside:
			all[n].indent = 1
		}
	}
}

// parseDebianInterface parses a statement from /etc/network/interfaces, which may hold the
// addresses of an FRR router. The words are "NAME [inet static]", followed by an option such as
// address or netmask.
func (r *parser) parseDebianInterface(number int, w []string) {
	i := r.interfaceNamed(w[0], "")
	for w = w[1:]; len(w) > 0 && slices.Contains([]string{"inet", "inet6", "static", "manual", "dhcp", "loopback", "auto", "tunnel", "v4tunnel"}, w[0]); {
		w = w[1:]
	}
	if len(w) < 2 {
		return
	}
	switch w[0] {
	case "address":
		i.parseSplitAddress(number, "primary", w[1:])
	case "netmask":
		i.parseSplitAddress(number, "primary", []string{"prefix-length", w[1]})
	case "vrf":
		i.VRF = strings.Clone(w[1])
	case "alias":
		i.Description = joinWords(w[1:])
	default:
		i.scanForAddresses(number, w)
	}
}

// parseCiscoInterfaceName parses an interface's name and VRF, and returns the interface and the
// remaining words. EOS and IOS XR put the VRF on a separate line, and FRR puts it after the name.
func (r *parser) parseCiscoInterfaceName(w []string) (i *Interface, rest []string) {
	if w[0] == "preconfigure" && len(w) > 1 {
		w = w[1:]
	}
	name := w[0]
	w = w[1:]
	if len(w) > 0 && w[0][0] >= '0' && w[0][0] <= '9' {
		// The number may be a separate word, as in "interface Loopback 0".
		name += w[0]
		w = w[1:]
	}
	i = r.interfaceNamed(name, "")
	for len(w) > 0 && slices.Contains([]string{"l2transport", "point-to-point", "multipoint"}, w[0]) {
		w = w[1:]
	}
	if len(w) > 2 && w[0] == "ip" && w[1] == "vrf" {
		w = w[1:]
	}
	if len(w) > 1 && w[0] == "vrf" {
		if len(w) > 2 && (w[1] == "forwarding" || w[1] == "member") {
			w = w[1:]
		}
		i.VRF = strings.Clone(w[1])
		w = w[2:]
	}
	return i, w
}

func (r *parser) parseCiscoInterface(number int, w []string) {
	i, w := r.parseCiscoInterfaceName(w)
	if len(w) == 0 {
		return
	}
	switch expandKeyword(w[0], "description", "shutdown") {
	case "description":
		i.Description = joinWords(w[1:])
	case "shutdown":
		i.Down = true
	case "no":
	case "mpls":
		i.Core = true
	case "isis":
		i.Core = true
		i.passive = i.passive || slices.Contains(w, "passive")
	case "ip", "ipv4", "ipv6":
		switch {
		case len(w) > 2 && abbreviates(w[1], "address", 2):
			i.parseCiscoAddress(number, w)
		case len(w) > 2 && slices.Contains([]string{"ospf", "router", "ospf6"}, w[1]):
			i.Core = true
			i.passive = i.passive || slices.Contains(w, "passive")
		default:
			i.scanForAddresses(number, w)
		}
	default:
		i.scanForAddresses(number, w)
	}
}

// parseCiscoAddress parses "ip address" followed by ADDRESS/LENGTH, ADDRESS MASK, or FRR's ADDRESS
// peer ADDRESS/LENGTH.
func (i *Interface) parseCiscoAddress(number int, w []string) {
	rest := w[2:]
	if rest[0] == "virtual" && len(rest) > 1 {
		rest = rest[1:]
	}
	p, used := parsePrefix(rest)
	if a, err := netip.ParseAddr(rest[0]); used == 0 && err == nil && len(rest) > 1 {
		switch rest[1] {
		case "link-local":
			return
		case "peer":
			p, used = netip.PrefixFrom(a, a.BitLen()), 1
		}
	}
	if used == 0 {
		i.handleMalformedAddress(number, rest[0], w)
		return
	}
	i.addAddress(number, p)
	i.scanForAddresses(number, rest[used:])
}

// parseCiscoRoute parses a static route of the form [vrf NAME] PREFIX [INTERFACE] [ADDRESS] … [vrf
// NAME] [name TEXT].
func (r *parser) parseCiscoRoute(vrf string, w []string) {
	if len(w) > 2 && w[0] == "vrf" {
		vrf, w = w[1], w[2:]
	}
	p, used := parsePrefix(w)
	if used == 0 || len(w) == used {
		return
	}
	out := Route{Prefix: p, VRF: vrf}
	for w = w[used:]; len(w) > 0; w = w[1:] {
		if a, name := parseScopedAddress(w); a.IsValid() && !out.NextHop.IsValid() {
			out.NextHop, out.Interface = a, cmp.Or(out.Interface, name)
			continue
		}
		switch {
		case len(w) > 1 && (w[0] == "name" || w[0] == "description"):
			out.Description = joinWords(w[1:])
			w = w[:1]
		case len(w) > 1 && (w[0] == "vrf" || w[0] == "egress-vrf" || w[0] == "nexthop-vrf"):
			// In FRR, the first VRF in the statement is that of the route, and a later one is that
			// of the next hop. Keep the last one.
			out.VRF = w[1]
			w = w[1:]
		case w[0] == "Null0" || w[0] == "null0" || w[0] == "blackhole" || w[0] == "reject":
			return
		case out.Interface == "" && !out.NextHop.IsGlobalUnicast():
			out.Interface = w[0]
		}
	}
	r.addRoute(out)
}

// parseXRRoute parses an IOS XR static route of the form [vrf NAME] address-family ipv4 unicast
// PREFIX ….
func (r *parser) parseXRRoute(w []string) {
	vrf := ""
	if len(w) > 2 && w[0] == "vrf" {
		vrf, w = w[1], w[2:]
	}
	if len(w) > 4 && w[0] == "address-family" {
		r.parseCiscoRoute(vrf, w[3:])
	}
}
