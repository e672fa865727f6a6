package routers

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
)

// parseSROSStatement parses an SR OS statement in the syntax of the classic CLI or of MD-CLI.
func (r *parser) parseSROSStatement(number int, w []string) {
	if len(w) > 0 && (w[0] == "configure" || w[0] == "/configure") {
		w = w[1:]
	}
	if len(w) > 3 && w[0] == "groups" { // Skip "groups group NAME".
		w = w[3:]
	}
	if len(w) < 2 {
		return
	}
	switch w[0] {
	case "system":
		if w[1] == "name" && len(w) > 2 {
			r.setHostname(w[2])
		}
	case "router":
		vrf := ""
		switch w[1] {
		case "Base":
			w = w[1:]
		case "management", "vpls-management":
			vrf, w = w[1], w[1:]
		}
		r.parseSROSRoutingInstance(number, vrf, "", w[1:])
	case "service":
		r.parseSROSService(number, w[1:])
	}
}

// parseSROSService parses a service of the form ies|vprn|vpls ID [name NAME] [customer ID] [vpn ID]
// [create] …. It also stores the descriptions of the customers that are defined on the router.
func (r *parser) parseSROSService(number int, w []string) {
	if len(w) < 3 {
		return
	}
	kind, id := w[0], w[1]
	w = w[2:]
	if kind == "customer" {
		if n := slices.Index(w, "description"); n >= 0 && n+1 < len(w) {
			r.services["customer "+id] = strings.Clone(w[n+1])
		}
		return
	}
	if !slices.Contains([]string{"ies", "vprn", "vpls"}, kind) {
		return
	}
	vrf := ""
	if kind != "ies" {
		vrf = id
	}
	for len(w) > 0 {
		switch {
		case w[0] == "create":
			w = w[1:]
			continue
		case w[0] == "vpn" && len(w) > 1:
			w = w[2:]
			continue
		case w[0] == "name" && len(w) > 1:
			if kind == "vprn" {
				vrf = w[1]
			}
			w = w[2:]
			continue
		case w[0] == "customer" && len(w) > 1:
			r.services[kind+" "+id] = "customer " + w[1]
			w = w[2:]
			continue
		case w[0] == "description" && len(w) > 1:
			r.services["text "+kind+" "+id] = strings.Clone(w[1])
		}
		break
	}
	r.parseSROSRoutingInstance(number, vrf, kind+" "+id, w)
}

// parseSROSRoutingInstance parses the statements that the base router and services have in common:
// interfaces, static routes and routing protocols.
func (r *parser) parseSROSRoutingInstance(number int, vrf, service string, w []string) {
	if len(w) < 2 {
		return
	}
	switch w[0] {
	case "interface", "subscriber-interface", "network-interface", "redundant-interface":
		i := r.interfaceNamed(w[1], vrf)
		if service != "" {
			i.service = service
		}
		for w = w[2:]; len(w) > 0 && (w[0] == "create" || w[0] == "tunnel"); {
			w = w[1:]
		}
		i.parseSROSStatement(number, w)
	case "static-route-entry", "static-route", "static-routes":
		r.parseSROSRoute(vrf, w[1:])
	case "bgp":
		r.parseBGPStatement(vrf, w[1:])
	case "isis", "ospf", "ospf3", "ldp", "rsvp", "mpls":
		r.parseIGPStatement(vrf, w[1:])
	case "autonomous-system":
		if vrf == "" {
			r.ASN = parseASN(w[1])
		}
	}
}

// parseSROSStatement parses an SR OS statement about the interface.
func (i *Interface) parseSROSStatement(number int, w []string) {
	if len(w) == 0 {
		return
	}
	isFamily := w[0] == "ipv4" || w[0] == "ipv6"
	switch {
	case w[0] == "description" && len(w) > 1:
		i.Description = strings.Clone(w[1])
	case w[0] == "shutdown", slices.Equal(w, []string{"admin-state", "disable"}):
		i.Down = true
	case w[0] == "group-interface" || w[0] == "no":
	case w[0] == "address" || w[0] == "secondary":
		i.parseSplitAddress(number, w[0], w[1:])
	case isFamily && len(w) > 1 && slices.Contains([]string{"primary", "secondary", "address"}, w[1]):
		i.parseSplitAddress(number, w[0]+" "+w[1], w[2:])
	default:
		i.scanForAddresses(number, w)
	}
}

// parseSplitAddress parses ADDRESS/LENGTH, ADDRESS MASK, or ADDRESS prefix-length LENGTH. The
// length may be in a separate statement with the same key, as for the primary address in MD-CLI.
func (i *Interface) parseSplitAddress(number int, key string, w []string) {
	if p, used := parsePrefix(w); used > 0 {
		i.addAddress(number, p)
		i.scanForAddresses(number, w[used:])
		return
	}
	var a netip.Addr
	bits := -1
	for n, word := range w {
		if word == "prefix-length" && n+1 < len(w) {
			bits = parsePrefixLength(w[n+1])
			break
		}
		if one, err := netip.ParseAddr(word); err == nil && !a.IsValid() {
			a = one
		}
	}
	if !a.IsValid() && len(w) > 0 && w[0] != "prefix-length" {
		i.handleMalformedAddress(number, cmp.Or(wordAfter(w, "address"), w[0]), w)
	}
	if slices.ContainsFunc(i.Addresses, func(p netip.Prefix) bool { return p.Addr() == a }) {
		return // The statement adds details to a known address.
	}
	if !strings.HasSuffix(key, "primary") {
		key += " " + a.String()
	}
	if i.partialAddresses == nil {
		i.partialAddresses = map[string]partialAddress{}
	}
	if i.Line == 0 {
		i.Line = number
	}
	known := i.partialAddresses[key]
	if a.IsValid() && a != known.Addr {
		i.budget.countObject()
		if known.IsGlobalUnicast() {
			i.addUnparsedLine(number, known.String()+" without a prefix length")
		}
		known.Addr = a
	}
	if bits >= 0 {
		known.bits, known.sized = bits, true
	}
	if p := netip.PrefixFrom(known.Addr, known.bits); known.sized && p.IsValid() {
		delete(i.partialAddresses, key)
		i.addAddress(number, p)
		return
	}
	i.partialAddresses[strings.Clone(key)] = known
}

// parseSROSRoute parses a static route of the form PREFIX next-hop ADDRESS …, or in MD-CLI route
// PREFIX route-type unicast next-hop ADDRESS ….
func (r *parser) parseSROSRoute(vrf string, w []string) {
	if len(w) > 1 && w[0] == "route" {
		w = w[1:]
	}
	p, used := parsePrefix(w)
	n := slices.IndexFunc(w, func(s string) bool { return s == "next-hop" || s == "indirect" || s == "interface" })
	if used == 0 || n < 0 || n+1 >= len(w) {
		return
	}
	out := Route{Prefix: p, VRF: vrf}
	if a, name := parseScopedAddress(w[n+1:]); a.IsValid() {
		out.NextHop, out.Interface = a, name
	} else {
		out.Interface = w[n+1]
	}
	if d := slices.Index(w, "description"); d > n && d+1 < len(w) {
		out.Description = w[d+1]
	}
	r.addRoute(out)
}
