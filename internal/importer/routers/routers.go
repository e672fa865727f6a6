// Package routers finds customers' links in saved router configurations of Junos, IOS XR, EOS, SR
// OS and FRR.
//
// Read parses the text of a file into a Router with its interfaces, BGP neighbours and static
// routes. Find derives the connected subnets and determines the purpose and customer of each
// Subnet. Collect converts the subnets into links and protected blocks for the inventory. The
// command `tidegate import routers` calls these functions. The package does not open files itself.
package routers

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math/bits"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/gaissmai/bart"
)

// Router holds the parts of a router's configuration that describe its connections.
type Router struct {
	Name       string // host name, or else the file's name
	File       string
	ASN        uint32 // local AS number
	Interfaces []*Interface
	Neighbours []*Neighbour
	Routes     []Route
	// Listens holds the prefixes and VRFs from which the router accepts dynamic BGP neighbours.
	Listens []Route
}

// Interface is a router interface that has an IP address, a known remote address, or lines that
// were not understood.
type Interface struct {
	Name, VRF, Description string
	// Service holds the descriptions of the SR OS service that the interface belongs to, and of
	// that service's customer.
	Service   string
	Addresses []netip.Prefix // local addresses, with host bits
	Peers     []netip.Addr   // remote addresses set on the interface
	Tunnels   []netip.Addr   // outer addresses of remote tunnel ends
	Down      bool           // administratively shut down
	Core      bool           // true if an IGP or LDP is active on it
	Line      int            // line number of the first address

	budget   *objectBudget
	unparsed []addressMention // unparsed holds the lines with an address that were not understood.
	mentions []addressMention
	// partialAddresses holds the addresses whose prefix length has not been read yet, and the
	// prefix lengths whose address has not been read yet.
	partialAddresses map[string]partialAddress
	passive          bool
	service          string
}

// partialAddress collects an address and its prefix length, which may be in separate statements.
type partialAddress struct {
	netip.Addr
	bits  int
	sized bool
}

// addressMention is an address in an unrecognized statement. The line is reported as not understood
// unless the address is in one of the interface's subnets.
type addressMention struct {
	netip.Addr
	line int
	text string
}

// Neighbour is a BGP neighbour.
type Neighbour struct {
	Address netip.Addr
	// Interface is set for a neighbour that has no address or a link-local one.
	Interface string
	VRF       string
	ASN       uint32
	// Description includes the name and description of the neighbour's group.
	Description string

	group    string
	internal bool
	external bool // configured as eBGP, with any AS number
}

// Route is a static route.
type Route struct {
	Prefix      netip.Prefix
	NextHop     netip.Addr
	Interface   string
	VRF         string
	Description string
}

// routerBuilder assembles a Router from the statements of its configuration, in any order.
type routerBuilder struct {
	*Router
	budget *objectBudget
	// fallbackName is the host name from a prompt or a Junos group. It is used if the configuration
	// sets no other name.
	fallbackName string
	interfaces   map[string]*Interface
	neighbours   map[string]*Neighbour // neighbours and neighbour groups
	// services holds the descriptions of SR OS services and customers, and the customer of each
	// service.
	services map[string]string
}

func newRouterBuilder(file string, limit *objectBudget) *routerBuilder {
	return &routerBuilder{
		Router: &Router{File: file}, budget: limit, interfaces: map[string]*Interface{}, neighbours: map[string]*Neighbour{}, services: map[string]string{},
	}
}

// interfaceNamed returns the interface with the given name, and creates it if necessary. The VRF is
// part of the key, because SR OS allows the same name in several VRFs.
func (b *routerBuilder) interfaceNamed(name, vrf string) *Interface {
	key := vrf + " " + name
	i := b.interfaces[key]
	if i == nil {
		i = &Interface{Name: strings.Clone(name), VRF: strings.Clone(vrf), budget: b.budget}
		b.budget.countObject()
		b.interfaces[strings.Clone(key)] = i
		b.Interfaces = append(b.Interfaces, i)
	}
	return i
}

// addAddress adds a local address to the interface. It ignores link-local, loopback and duplicate
// addresses.
func (i *Interface) addAddress(line int, p netip.Prefix) {
	if p.Addr().Is4In6() {
		p = netip.PrefixFrom(p.Addr().Unmap(), max(p.Bits()-96, 0))
	}
	if p.Addr().IsLinkLocalUnicast() || p.Addr().IsLoopback() || slices.Contains(i.Addresses, p) {
		return
	}
	if i.Line == 0 {
		i.Line = line
	}
	i.Addresses = append(i.Addresses, p)
	i.budget.countObject()
	if len(i.Addresses) > maxAddresses {
		i.budget.err = limitError(maxAddresses, "addresses on "+i.Name)
	}
}

// scanForAddresses looks for addresses in a statement that does not set an interface address. It
// records tunnel endpoints and peers, and ignores statements about servers and filters. It stores
// any other address in i.mentions.
func (i *Interface) scanForAddresses(line int, w []string) {
	for n, word := range w {
		switch word {
		case "tunnel", "ip-tunnel", "gre-tunnel", "endpoint", "tunnel-endpoint":
			i.addFarEnd(&i.Tunnels, wordAfter(w, "destination", "remote-ip", "backup-remote-ip", "endpoint", "tunnel-endpoint"))
			return
		case "unnumbered", "unnumbered-address":
			i.addFarEnd(&i.Peers, wordAfter(w, "destination"))
			return
		case "helper-address", "relay", "dhcp", "dhcp-relay", "dhcp6-relay", "server", "dhcpv6", "access-group", "filter", "flow", "source-address",
			"vxlan", "nat", "igmp", "pim", "multicast", "bfd", "bfd-liveness-detection", "description", "area", "track", "dns-nameservers", "dns-server", "rdnss",
			"local", "tunnel-local", "vxlan-local-tunnelip", "clagd-backup-ip", "clagd-vxlan-anycast-ip":
			return
		case "destination", "arp", "ndp", "static-arp", "peer", "pointopoint":
			if i.addFarEnd(&i.Peers, wordAfter(w[n:], word)) {
				return
			}
		}
		if !strings.ContainsAny(word, ".:") {
			continue
		}
		if a, ok := parseAddress(word); ok && a.IsGlobalUnicast() {
			i.mentions = append(i.mentions, addressMention{a, line, joinWords(w)})
			i.budget.countObject()
			return
		}
	}
}

// addFarEnd parses word as the address of a remote router and appends it to the list. It does so
// only for a global unicast address, and reports whether it appended one.
func (i *Interface) addFarEnd(list *[]netip.Addr, word string) bool {
	a, _ := parseAddress(word)
	if a.IsGlobalUnicast() {
		*list = append(*list, a)
		i.budget.countObject()
	}
	return a.IsGlobalUnicast()
}

// addUnparsedLine records a line with an address that was not understood.
func (i *Interface) addUnparsedLine(line int, text string) {
	i.unparsed = append(i.unparsed, addressMention{line: line, text: text})
	i.budget.countObject()
}

// handleMalformedAddress handles an address statement whose value is not a prefix. The value is
// either a keyword such as dhcp, or a damaged or redacted address, which is recorded as not
// understood.
func (i *Interface) handleMalformedAddress(line int, value string, w []string) {
	if a, _ := parseAddress(value); !a.IsLinkLocalUnicast() && strings.ContainsAny(value, ".:<{$") {
		i.addUnparsedLine(line, joinWords(w))
		return
	}
	i.scanForAddresses(line, w)
}

// joinWords joins words with spaces and truncates the result. It returns a copy, so that the file's
// text can be garbage-collected.
func joinWords(w []string) string { return strings.Clone(truncateWord(strings.Join(w, " "))) }

// wordAfter returns the word that follows the first occurrence of any of the keywords, or "".
func wordAfter(w []string, keywords ...string) string {
	for n := 1; n < len(w); n++ {
		if slices.Contains(keywords, w[n-1]) {
			return w[n]
		}
	}
	return ""
}

// parseScopedAddress parses an address that may include an interface name: fe80::2%eth1, or
// fe80::2-NAME in SR OS. If the name is quoted, it is in the next word.
func parseScopedAddress(w []string) (a netip.Addr, name string) {
	text := w[0]
	if at := strings.IndexAny(text, "%-"); at >= 0 {
		text, name = text[:at], text[at+1:]
		if name == "" && len(w) > 1 {
			name = w[1]
		}
	}
	a, _ = parseAddress(text)
	return a, strings.Clone(name)
}

// parseAddress parses an IP address. It ignores a prefix length, a zone and surrounding
// punctuation.
func parseAddress(word string) (netip.Addr, bool) {
	word, _, _ = strings.Cut(strings.Trim(word, `[]",;`), "/")
	a, err := netip.ParseAddr(word)
	return a.Unmap().WithZone(""), err == nil
}

// parsePrefix parses a prefix at the beginning of w, written as 192.0.2.1/30 or as 192.0.2.1
// 255.255.255.252. It also returns the number of words used, which is 0 if there is no prefix.
func parsePrefix(w []string) (netip.Prefix, int) {
	if len(w) == 0 {
		return netip.Prefix{}, 0
	}
	if p, err := netip.ParsePrefix(w[0]); err == nil {
		return p, 1
	}
	a, err := netip.ParseAddr(w[0])
	if err != nil || len(w) < 2 || !a.Is4() {
		return netip.Prefix{}, 0
	}
	if !strings.Contains(w[1], ".") {
		// The next word is an administrative distance or a keyword, not a netmask.
		return netip.Prefix{}, 0
	}
	bits := parsePrefixLength(w[1])
	if bits < 0 {
		return netip.Prefix{}, 0
	}
	return netip.PrefixFrom(a, bits), 2
}

// parsePrefixLength parses a prefix length or an IPv4 netmask. It returns -1 if word is neither.
func parsePrefixLength(word string) int {
	if n, err := strconv.Atoi(word); err == nil && n <= 128 {
		return n
	}
	mask, err := netip.ParseAddr(word)
	if err != nil || !mask.Is4() {
		return -1
	}
	m := mask.As4()
	value := binary.BigEndian.Uint32(m[:])
	bits := bits.LeadingZeros32(^value)
	if value<<bits != 0 {
		return -1
	}
	return bits
}

// parseASN parses an AS number in plain or asdot notation (RFC 5396). It returns 0 if word is not a
// number.
func parseASN(word string) uint32 {
	var high, low uint32
	if n, err := fmt.Sscanf(word, "%d.%d", &high, &low); err == nil && n == 2 {
		return high<<16 | low
	}
	if _, err := fmt.Sscanf(word, "%d", &low); err != nil {
		return 0
	}
	return low
}

// addRoute adds a static route. If the route repeats the previous one, it only updates that route's
// description.
func (b *routerBuilder) addRoute(r Route) {
	if n := len(b.Routes); n > 0 {
		last := &b.Routes[n-1]
		if last.Prefix == r.Prefix && last.NextHop == r.NextHop && last.VRF == r.VRF && last.Interface == r.Interface {
			last.Description = cmp.Or(strings.Clone(r.Description), last.Description)
			return
		}
	}
	r.VRF = strings.Clone(r.VRF)
	r.Interface = strings.Clone(r.Interface)
	r.Description = strings.Clone(r.Description)
	b.Routes = append(b.Routes, r)
	b.budget.countObject()
}

// addListenRanges records the prefixes in a statement about dynamic BGP neighbours.
func (b *routerBuilder) addListenRanges(vrf string, w []string) {
	for _, word := range w {
		if word == "all" {
			b.addListenRanges(vrf, []string{"0.0.0.0/0", "::/0"})
		} else if p, err := netip.ParsePrefix(word); err == nil {
			b.Listens = append(b.Listens, Route{Prefix: p.Masked(), VRF: strings.Clone(vrf)})
			b.budget.countObject()
		}
	}
}

// neighbourEntry returns the neighbour or group with the given scope and name, and creates it if
// necessary.
func (b *routerBuilder) neighbourEntry(scope, name, vrf string) *Neighbour {
	key := scope + " " + name
	if b.neighbours[key] == nil {
		b.neighbours[key] = &Neighbour{VRF: strings.Clone(vrf)}
		b.budget.countObject()
	}
	return b.neighbours[key]
}

// parseNeighbour returns the neighbour that the words after the keyword "neighbor" identify. The
// argument group is the enclosing neighbour group, or nil.
func (b *routerBuilder) parseNeighbour(vrf string, w []string, group *Neighbour) *Neighbour {
	var n *Neighbour
	switch a, name := parseScopedAddress(w); {
	case a.IsValid() && strings.HasPrefix(strings.TrimLeft(w[0], "0123456789abcdefABCDEF.:"), "/"):
		// In IOS XR, a prefix is a range for dynamic neighbours.
		b.addListenRanges(vrf, w[:1])
		return &Neighbour{}
	case a.IsLinkLocalUnicast():
		// Several interfaces may have a neighbour with the same link-local address.
		name = cmp.Or(name, strings.Clone(wordAfter(w, "interface", "local-interface", "update-source")))
		n = b.neighbourEntry(vrf, a.String()+" "+name, vrf)
		n.Address, n.Interface = a, name
	case a.IsValid():
		n = b.neighbourEntry(vrf, w[0], vrf)
		n.Address = a
	default: // The word is an interface name, or the name of an EOS or FRR peer group.
		name = cmp.Or(wordAfter(w[:min(len(w), 2)], "interface"), w[0])
		n = b.neighbourEntry("", name, vrf)
		n.Interface = strings.Clone(name)
	}
	if group != nil {
		n.group = group.group
	}
	return n
}

// parseBGPStatement parses a statement about a BGP neighbour or neighbour group. All vendors use
// nearly the same keywords.
func (b *routerBuilder) parseBGPStatement(vrf string, w []string) {
	var peer, group *Neighbour
	for len(w) > 1 {
		at := cmp.Or(peer, group)
		word, value := w[0], w[1]
		used := 2
		namesPeerGroup := word == "peer" && value == "group" && len(w) > 2
		switch {
		case word == "vrf" && at == nil:
			vrf = value
		case abbreviates(word, "neighbor", 3) && peer == nil:
			peer = b.parseNeighbour(vrf, w[1:], group)
		case slices.Contains([]string{"listen", "allow", "dynamic-neighbor"}, word) && peer == nil:
			b.addListenRanges(vrf, w[1:])
			return
		case namesPeerGroup && peer != nil:
			peer.group, used = strings.Clone(w[2]), 3
		case slices.Contains([]string{"group", "neighbor-group", "session-group", "peer-group"}, word) && peer != nil:
			peer.group = strings.Clone(value)
		case slices.Contains([]string{"group", "neighbor-group", "session-group"}, word):
			group = b.neighbourEntry("", value, vrf)
			group.group = strings.Clone(value)
		case at == nil:
			used = 1
		case abbreviates(word, "description", 4):
			at.Description = joinWords(w[1:])
			return
		case abbreviates(word, "remote-as", 5) || word == "peer-as":
			at.ASN = parseASN(value)
			at.internal, at.external = value == "internal", value == "external"
		case word == "type":
			at.internal, at.external = value == "internal", value == "external"
		default:
			used = 1
		}
		w = w[used:]
	}
}

// parseIGPStatement parses a statement that enables an IGP or MPLS protocol on an interface, and
// marks the interface as core. It ignores statements in a VRF.
func (b *routerBuilder) parseIGPStatement(vrf string, w []string) {
	at := slices.Index(w, "interface")
	if at < 0 || at+1 >= len(w) || vrf != "" {
		return
	}
	i := b.interfaceNamed(w[at+1], "")
	i.Core = true
	p := slices.Index(w, "passive")
	negated := p+1 < len(w) && (w[p+1] == "false" || w[p+1] == "disable")
	if p > at && !negated {
		i.passive = true
	}
}

// build resolves the settings that interfaces and neighbours inherit, and returns the finished
// router. It returns nil if the router has no interfaces and no neighbours.
func (b *routerBuilder) build() *Router {
	var physical map[string]*Interface
	for _, i := range b.Interfaces {
		if name, unit := strings.CutSuffix(i.Name, ".0"); unit {
			// In Junos, unit 0 inherits from its physical interface.
			if physical == nil {
				physical = map[string]*Interface{}
				for _, one := range b.Interfaces {
					physical[one.Name] = one
				}
			}
			if p := physical[name]; p != nil {
				i.Description, i.Down = cmp.Or(i.Description, p.Description), i.Down || p.Down
			}
		}
		i.finishParsing()
		i.Service = strings.TrimSpace(b.services["text "+i.service] + " " + b.services[b.services[i.service]])
	}
	b.Interfaces = slices.DeleteFunc(b.Interfaces, func(i *Interface) bool { return len(i.Addresses)+len(i.Peers)+len(i.Tunnels)+len(i.unparsed) == 0 })
	names := b.interfacesByName()
	for _, n := range b.neighbours {
		g := b.neighbours[" "+n.group]
		if g == n || g == nil {
			g = &Neighbour{}
		}
		n.ASN, n.external = cmp.Or(n.ASN, g.ASN), n.external || g.external
		if n.internal || g.internal && n.ASN == 0 {
			n.ASN = b.ASN
		}
		if n.Address.IsValid() || n.Interface != "" && cmp.Or(b.interfaces[" "+n.Interface], names[shortInterfaceName(n.Interface)]) != nil {
			b.Neighbours = append(b.Neighbours, n)
		}
	}
	for _, n := range b.Neighbours {
		// Extend the descriptions in a second pass, after all inheritance from groups is done.
		if g := b.neighbours[" "+n.group]; g != nil && g != n {
			n.Description = strings.Join(strings.Fields(n.Description+" "+n.group+" "+g.Description), " ")
		}
	}
	slices.SortFunc(b.Neighbours, func(a, b *Neighbour) int {
		return cmp.Or(a.Address.Compare(b.Address), cmp.Compare(a.VRF, b.VRF), cmp.Compare(a.Interface, b.Interface))
	})
	if b.Name == "" {
		b.Name = b.fallbackName
	}
	if len(b.Interfaces)+len(b.Neighbours) == 0 {
		return nil
	}
	return b.Router
}

// finishParsing runs after all statements about the interface have been read. It records
// two kinds of line as not understood: addresses that still lack a prefix length, and unrecognized
// statements with an address outside the interface's subnets. It also clears the field Core of a
// passive interface, and sorts the peers.
func (i *Interface) finishParsing() {
	i.Core = i.Core && !i.passive
	for _, p := range i.partialAddresses {
		if p.IsGlobalUnicast() {
			i.addUnparsedLine(i.Line, p.String()+" without a prefix length")
		}
	}
	for _, m := range i.mentions {
		if !slices.ContainsFunc(i.Addresses, func(p netip.Prefix) bool { return p.Contains(m.Addr) }) {
			i.addUnparsedLine(m.line, m.text)
		}
	}
	i.mentions, i.partialAddresses = nil, nil
	i.Peers = sortedUnique(i.Peers)
}

// sortedUnique sorts the addresses in place and removes duplicates.
func sortedUnique(all []netip.Addr) []netip.Addr {
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all)
}

// interfacesByName returns the interfaces, keyed both by their full and by their abbreviated names.
func (r *Router) interfacesByName() map[string]*Interface {
	out := map[string]*Interface{}
	for _, i := range r.Interfaces {
		out[i.Name], out[shortInterfaceName(i.Name)] = i, i
	}
	return out
}

// shortInterfaceName abbreviates an interface name, so that Ethernet1 and Et1 yield the same
// result.
func shortInterfaceName(name string) string {
	if at := strings.IndexAny(name, "0123456789"); at > 2 && name[0] >= 'A' && name[0] <= 'Z' {
		return name[:2] + name[at:]
	}
	return name
}

// subnetsByVRF returns, for each VRF, a table that maps connected subnets and peer addresses to
// their interface.
func (r *Router) subnetsByVRF() map[string]*bart.Table[*Interface] {
	out := map[string]*bart.Table[*Interface]{}
	for _, i := range r.Interfaces {
		if out[i.VRF] == nil {
			out[i.VRF] = &bart.Table[*Interface]{}
		}
		for _, p := range i.Addresses {
			if !p.IsSingleIP() {
				out[i.VRF].Insert(p.Masked(), i)
			}
		}
		for _, a := range i.Peers {
			out[i.VRF].Insert(netip.PrefixFrom(a, a.BitLen()), i)
		}
	}
	return out
}
