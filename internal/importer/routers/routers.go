// Package routers finds the links of customers in router configurations as people save them: Junos, IOS XR, EOS, SR OS and FRR. Read turns
// the text of a file into interfaces, BGP neighbours and static routes; Find says which subnets they have, what each is for, and whose it is.
// `tidegate import routers` calls both. It reads no file itself.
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

// Router is what its configuration says about where it is connected.
type Router struct {
	Name       string // host name, or that of the file
	File       string
	ASN        uint32 // its own
	Interfaces []*Interface
	Neighbours []*Neighbour
	Routes     []Route
	Listens    []Route // prefixes and VRFs from which it accepts dynamic BGP neighbours
}

// Interface is one with an IP address, a far end, or lines that were not understood.
type Interface struct {
	Name, VRF, Description string
	// Service is what the service says that the interface belongs to (SR OS).
	Service   string
	Addresses []netip.Prefix // the router's own, with their host bits
	Peers     []netip.Addr   // far ends that the interface names itself
	Tunnels   []netip.Addr   // outer addresses of tunnel far ends
	Down      bool           // shut down
	Core      bool           // an IGP or LDP has neighbours there
	Line      int            // of the first address

	budget  *budget
	unknown []mention // lines with an address that were not understood
	seen    []mention
	parts   map[string]part // addresses without their length, or lengths without their address
	passive bool
	service string
}

// part is an address and its length, which may come one after the other.
type part struct {
	netip.Addr
	bits  int
	sized bool
}

// mention is an address in a line that is not understood, unless the interface is connected to it.
type mention struct {
	netip.Addr
	line int
	text string
}

// Neighbour is a BGP neighbour.
type Neighbour struct {
	Address     netip.Addr
	Interface   string // in place of an address, or with a link-local one
	VRF         string
	ASN         uint32
	Description string // with the name and the description of its group

	group    string
	internal bool
	external bool // whatever its AS number
}

// Route is a static route.
type Route struct {
	Prefix      netip.Prefix
	NextHop     netip.Addr
	Interface   string
	VRF         string
	Description string
}

// builder puts a router together from the statements of its configuration, whatever their order.
type builder struct {
	*Router
	budget     *budget
	name       string // of the host, where a group says it
	interfaces map[string]*Interface
	neighbours map[string]*Neighbour // groups, too
	services   map[string]string     // descriptions
}

func newBuilder(file string, limit *budget) *builder {
	return &builder{
		Router: &Router{File: file}, budget: limit, interfaces: map[string]*Interface{}, neighbours: map[string]*Neighbour{}, services: map[string]string{},
	}
}

// at returns the interface of that name. In SR OS two VRFs may use a name.
func (b *builder) at(name, vrf string) *Interface {
	key := vrf + " " + name
	i := b.interfaces[key]
	if i == nil {
		i = &Interface{Name: strings.Clone(name), VRF: strings.Clone(vrf), budget: b.budget}
		b.budget.spend()
		b.interfaces[strings.Clone(key)] = i
		b.Interfaces = append(b.Interfaces, i)
	}
	return i
}

// address adds an address of the router.
func (i *Interface) address(line int, p netip.Prefix) {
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
	if i.budget.spend(); len(i.Addresses) > maxAddresses {
		i.budget.err = overLimit(maxAddresses, "addresses on "+i.Name)
	}
}

// mention looks for addresses in the words of a line that says something else. Those of tunnels and servers are no subnets of the interface.
func (i *Interface) mention(line int, w []string) {
	for n, word := range w {
		switch word {
		case "tunnel", "ip-tunnel", "gre-tunnel", "endpoint", "tunnel-endpoint":
			i.farEnd(&i.Tunnels, after(w, "destination", "remote-ip", "backup-remote-ip", "endpoint", "tunnel-endpoint"))
			return
		case "unnumbered", "unnumbered-address":
			i.farEnd(&i.Peers, after(w, "destination"))
			return
		case "helper-address", "relay", "dhcp", "dhcp-relay", "dhcp6-relay", "server", "dhcpv6", "access-group", "filter", "flow", "source-address",
			"vxlan", "nat", "igmp", "pim", "multicast", "bfd", "bfd-liveness-detection", "description", "area", "track", "dns-nameservers", "dns-server", "rdnss",
			"local", "tunnel-local", "vxlan-local-tunnelip", "clagd-backup-ip", "clagd-vxlan-anycast-ip":
			return
		case "destination", "arp", "ndp", "static-arp", "peer", "pointopoint":
			if i.farEnd(&i.Peers, after(w[n:], word)) {
				return
			}
		}
		if !strings.ContainsAny(word, ".:") {
			continue
		}
		if a, ok := address(word); ok && a.IsGlobalUnicast() {
			i.seen = append(i.seen, mention{a, line, phraseOf(w)})
			i.budget.spend()
			return
		}
	}
}

// farEnd adds a word to a list of the interface if it is an address, and reports whether it is.
func (i *Interface) farEnd(list *[]netip.Addr, word string) bool {
	a, _ := address(word)
	if a.IsGlobalUnicast() {
		*list = append(*list, a)
		i.budget.spend()
	}
	return a.IsGlobalUnicast()
}

// unread notes a line with an address that is not understood.
func (i *Interface) unread(line int, text string) {
	i.unknown = append(i.unknown, mention{line: line, text: text})
	i.budget.spend()
}

// malformed handles an address statement whose value is no prefix: a keyword such as dhcp, or a damaged or masked address.
func (i *Interface) malformed(line int, value string, w []string) {
	if a, _ := address(value); !a.IsLinkLocalUnicast() && strings.ContainsAny(value, ".:<{$") {
		i.unread(line, phraseOf(w))
		return
	}
	i.mention(line, w)
}

// phraseOf joins words into a text of bounded length that does not refer to the file's memory.
func phraseOf(w []string) string { return strings.Clone(clip(strings.Join(w, " "))) }

// after returns the word that follows the first of the keywords, or "".
func after(w []string, keywords ...string) string {
	for n := 1; n < len(w); n++ {
		if slices.Contains(keywords, w[n-1]) {
			return w[n]
		}
	}
	return ""
}

// scoped reads an address that may name its interface: fe80::2%eth1, or fe80::2-NAME in SR OS. A quoted name is the next word.
func scoped(w []string) (a netip.Addr, name string) {
	text := w[0]
	if at := strings.IndexAny(text, "%-"); at >= 0 {
		if text, name = text[:at], text[at+1:]; name == "" && len(w) > 1 {
			name = w[1]
		}
	}
	a, _ = address(text)
	return a, strings.Clone(name)
}

// address reads an address, with or without a length.
func address(word string) (netip.Addr, bool) {
	word, _, _ = strings.Cut(strings.Trim(word, `[]",;`), "/")
	a, err := netip.ParseAddr(word)
	return a.Unmap().WithZone(""), err == nil
}

// prefix reads a prefix at the beginning of words: 192.0.2.1/30, or 192.0.2.1 255.255.255.252. It returns how many words it had, or 0.
func prefix(w []string) (netip.Prefix, int) {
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
	if !strings.Contains(w[1], ".") { // a distance, or a word
		return netip.Prefix{}, 0
	}
	bits := length(w[1])
	if bits < 0 {
		return netip.Prefix{}, 0
	}
	return netip.PrefixFrom(a, bits), 2
}

// length reads a prefix length, or a mask; -1 is neither.
func length(word string) int {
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

// asn reads an AS number, in asdot notation too (RFC 5396), which routers print precisely.
func asn(word string) uint32 {
	var high, low uint32
	if n, err := fmt.Sscanf(word, "%d.%d", &high, &low); err == nil && n == 2 {
		return high<<16 | low
	}
	if _, err := fmt.Sscanf(word, "%d", &low); err != nil {
		return 0
	}
	return low
}

// route adds a static route, or to the last one what more is said about it.
func (b *builder) route(r Route) {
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
	b.budget.spend()
}

// listen notes the prefixes in a statement about dynamic BGP neighbours.
func (b *builder) listen(vrf string, w []string) {
	for _, word := range w {
		if word == "all" {
			b.listen(vrf, []string{"0.0.0.0/0", "::/0"})
		} else if p, err := netip.ParsePrefix(word); err == nil {
			b.Listens = append(b.Listens, Route{Prefix: p.Masked(), VRF: strings.Clone(vrf)})
			b.budget.spend()
		}
	}
}

// entry returns the neighbour or group of that name.
func (b *builder) entry(scope, name, vrf string) *Neighbour {
	key := scope + " " + name
	if b.neighbours[key] == nil {
		b.neighbours[key] = &Neighbour{VRF: strings.Clone(vrf)}
		b.budget.spend()
	}
	return b.neighbours[key]
}

// peer returns the neighbour that the words after "neighbor" name. Group is the one around the statement, if any.
func (b *builder) peer(vrf string, w []string, group *Neighbour) *Neighbour {
	var n *Neighbour
	switch a, name := scoped(w); {
	case a.IsValid() && strings.HasPrefix(strings.TrimLeft(w[0], "0123456789abcdefABCDEF.:"), "/"): // a range of IOS XR
		b.listen(vrf, w[:1])
		return &Neighbour{}
	case a.IsLinkLocalUnicast(): // many interfaces may have a neighbour with this address
		name = cmp.Or(name, strings.Clone(after(w, "interface", "local-interface", "update-source")))
		n = b.entry(vrf, a.String()+" "+name, vrf)
		n.Address, n.Interface = a, name
	case a.IsValid():
		n = b.entry(vrf, w[0], vrf)
		n.Address = a
	default: // a group of EOS and FRR, or an interface
		name = cmp.Or(after(w[:min(len(w), 2)], "interface"), w[0])
		n = b.entry("", name, vrf)
		n.Interface = strings.Clone(name)
	}
	if group != nil {
		n.group = group.group
	}
	return n
}

// bgp reads a statement about a BGP neighbour or a group of them. All vendors use nearly the same words.
func (b *builder) bgp(vrf string, w []string) {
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
			peer = b.peer(vrf, w[1:], group)
		case slices.Contains([]string{"listen", "allow", "dynamic-neighbor"}, word) && peer == nil:
			b.listen(vrf, w[1:])
			return
		case namesPeerGroup && peer != nil:
			peer.group, used = strings.Clone(w[2]), 3
		case slices.Contains([]string{"group", "neighbor-group", "session-group", "peer-group"}, word) && peer != nil:
			peer.group = strings.Clone(value)
		case slices.Contains([]string{"group", "neighbor-group", "session-group"}, word):
			group = b.entry("", value, vrf)
			group.group = strings.Clone(value)
		case at == nil:
			used = 1
		case abbreviates(word, "description", 4):
			at.Description = phraseOf(w[1:])
			return
		case abbreviates(word, "remote-as", 5) || word == "peer-as":
			at.ASN = asn(value)
			at.internal, at.external = value == "internal", value == "external"
		case word == "type":
			at.internal, at.external = value == "internal", value == "external"
		default:
			used = 1
		}
		w = w[used:]
	}
}

// igp reads a statement of a routing protocol about an interface.
func (b *builder) igp(vrf string, w []string) {
	at := slices.Index(w, "interface")
	if at < 0 || at+1 >= len(w) || vrf != "" {
		return
	}
	i := b.at(w[at+1], "")
	i.Core = true
	p := slices.Index(w, "passive")
	negated := p+1 < len(w) && (w[p+1] == "false" || w[p+1] == "disable")
	if p > at && !negated {
		i.passive = true
	}
}

// router finishes the router. It is nil if there is nothing about interfaces.
func (b *builder) router() *Router {
	var physical map[string]*Interface
	for _, i := range b.Interfaces {
		if name, unit := strings.CutSuffix(i.Name, ".0"); unit { // Junos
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
		i.finish()
		i.Service = strings.TrimSpace(b.services["text "+i.service] + " " + b.services[b.services[i.service]])
	}
	b.Interfaces = slices.DeleteFunc(b.Interfaces, func(i *Interface) bool { return len(i.Addresses)+len(i.Peers)+len(i.Tunnels)+len(i.unknown) == 0 })
	names := b.names()
	for _, n := range b.neighbours {
		g := b.neighbours[" "+n.group]
		if g == n || g == nil {
			g = &Neighbour{}
		}
		n.ASN, n.external = cmp.Or(n.ASN, g.ASN), n.external || g.external
		if n.internal || g.internal && n.ASN == 0 {
			n.ASN = b.ASN
		}
		if n.Address.IsValid() || n.Interface != "" && cmp.Or(b.interfaces[" "+n.Interface], names[shortName(n.Interface)]) != nil {
			b.Neighbours = append(b.Neighbours, n)
		}
	}
	for _, n := range b.Neighbours { // when no group is asked any more
		if g := b.neighbours[" "+n.group]; g != nil && g != n {
			n.Description = strings.Join(strings.Fields(n.Description+" "+n.group+" "+g.Description), " ")
		}
	}
	slices.SortFunc(b.Neighbours, func(a, b *Neighbour) int {
		return cmp.Or(a.Address.Compare(b.Address), cmp.Compare(a.VRF, b.VRF), cmp.Compare(a.Interface, b.Interface))
	})
	if b.Name == "" {
		b.Name = b.name
	}
	if len(b.Interfaces)+len(b.Neighbours) == 0 {
		return nil
	}
	return b.Router
}

// finish judges what could not be judged before all addresses were known.
func (i *Interface) finish() {
	i.Core = i.Core && !i.passive
	for _, p := range i.parts {
		if p.IsGlobalUnicast() {
			i.unread(i.Line, p.String()+" without a prefix length")
		}
	}
	for _, m := range i.seen {
		if !slices.ContainsFunc(i.Addresses, func(p netip.Prefix) bool { return p.Contains(m.Addr) }) {
			i.unread(m.line, m.text)
		}
	}
	i.seen, i.parts = nil, nil
	i.Peers = distinct(i.Peers)
}

// distinct sorts addresses and removes duplicates.
func distinct(all []netip.Addr) []netip.Addr {
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all)
}

// names returns the interfaces by name and by shortName.
func (r *Router) names() map[string]*Interface {
	out := map[string]*Interface{}
	for _, i := range r.Interfaces {
		out[i.Name], out[shortName(i.Name)] = i, i
	}
	return out
}

// shortName is the same for Ethernet1 and Et1.
func shortName(name string) string {
	if at := strings.IndexAny(name, "0123456789"); at > 2 && name[0] >= 'A' && name[0] <= 'Z' {
		return name[:2] + name[at:]
	}
	return name
}

// nets is which interface an address is connected to, by VRF.
func (r *Router) nets() map[string]*bart.Table[*Interface] {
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
