package routers

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Kind says what a subnet is for.
type Kind string

// The kinds of subnet.
const (
	Link           Kind = "link"           // joins a customer, or another operator
	Network        Kind = "network"        // has room for hosts: customers are attacked there, so that it is no link
	Infrastructure Kind = "infrastructure" // loopbacks, management, links between own routers
	Exchange       Kind = "exchange"       // the LAN of an internet exchange
	Edge           Kind = "edge"           // a far end that is in no link: a BGP neighbour, next hop or tunnel endpoint
)

// Subnet is one that a router is connected to.
type Subnet struct {
	Prefix      netip.Prefix `json:"prefix"`
	Kind        Kind         `json:"kind"`
	Customer    string       `json:"customer,omitempty"` // empty: not certain
	Router      string       `json:"router"`
	Interface   string       `json:"interface,omitempty"`
	VRF         string       `json:"vrf,omitempty"`
	Description string       `json:"description,omitempty"`
	Near        []netip.Addr `json:"near,omitempty"` // addresses of own routers
	Far         []netip.Addr `json:"far,omitempty"`  // other addresses that are known
	// Why says what the kind and the customer are taken from, or what speaks for whom.
	Why string `json:"why"`
	// Protected reports whether no rule acts in it by the documents that exist.
	Protected bool `json:"protected"`
	// Official reports whether it lies in official space, where rules may act.
	Official bool `json:"official"`

	disputed bool // the inventory and the router name different customers for the link
	place    string
	hosts    bool // it is not protected as a whole, so that attacks on its hosts can be mitigated
}

// Place says where the subnet is configured.
func (s *Subnet) Place() string { return s.place }

// String describes the subnet for a list of open questions.
func (s *Subnet) String() string {
	out := s.Prefix.String()
	if len(s.Far) > 0 {
		out += " to " + reason.List(s.Far, netip.Addr.String)
	}
	if s.VRF != "" {
		out += " in VRF " + s.VRF
	}
	if s.Description != "" {
		out += fmt.Sprintf(", %q", s.Description)
	}
	if s.Why != "" {
		out += ": " + s.Why
	}
	return out
}

// end is an interface in a subnet.
type end struct {
	*Router
	*Interface
	*clue
	address netip.Addr
}

// finder is the state of Find.
type finder struct {
	*customers
	own     map[netip.Addr]bool // addresses of all routers
	subnets map[netip.Prefix][]end
	dynamic map[netip.Prefix][]netip.Prefix // by subnet: where dynamic BGP neighbours may be
	out     []Subnet
}

// Find returns the subnets of the routers, by address. Known are the documents that exist: they tell the customers.
func Find(routers []*Router, known []*pb.Document) []Subnet {
	f := finder{customers: index(known), own: map[netip.Addr]bool{}, subnets: map[netip.Prefix][]end{}, dynamic: map[netip.Prefix][]netip.Prefix{}}
	for _, r := range routers {
		for _, i := range r.Interfaces {
			for _, p := range i.Addresses {
				f.own[p.Addr()] = true
			}
		}
	}
	for _, r := range routers {
		f.router(r)
	}
	for _, p := range slices.SortedFunc(maps.Keys(f.subnets), netip.Prefix.Compare) {
		f.subnet(p, f.subnets[p])
	}
	var joined bart.Lite
	for _, s := range f.out {
		if s.Kind != Edge && !s.hosts {
			joined.Insert(s.Prefix)
		}
	}
	f.out = slices.DeleteFunc(f.out, func(s Subnet) bool { return s.Kind == Edge && joined.LookupPrefix(s.Prefix) })
	slices.SortStableFunc(f.out, func(a, b Subnet) int { return a.Prefix.Compare(b.Prefix) })
	return slices.CompactFunc(f.out, func(a, b Subnet) bool { return a.Prefix == b.Prefix && a.Kind == Edge && b.Kind == Edge })
}

// isManagement reports whether an interface is there for the management of the router.
func isManagement(i *Interface) bool {
	name, _, _ := strings.Cut(strings.ToLower(i.Name), ".")
	vrf := strings.ToLower(i.VRF)
	byName := strings.HasPrefix(name, "mgmt") || strings.HasPrefix(name, "management") || slices.Contains([]string{"fxp0", "em0", "em1", "me0", "vme"}, name)
	byVRF := strings.HasPrefix(vrf, "mgmt") || strings.HasPrefix(vrf, "management")
	return byName || byVRF
}

// isPrivate reports whether an address is reused by many (RFC 1918, 4193, 6598).
func isPrivate(a netip.Addr) bool {
	return a.IsPrivate() || netip.PrefixFrom(netip.AddrFrom4([4]byte{100, 64}), 10).Contains(a)
}

// subnet judges a subnet by all interfaces in it.
func (f *finder) subnet(p netip.Prefix, ends []end) {
	if up := slices.DeleteFunc(slices.Clone(ends), func(e end) bool { return e.Down }); len(up) > 0 {
		ends = up
	}
	first := ends[0]
	s := Subnet{
		Prefix: p, Router: first.Name(), Interface: first.Interface.Name, VRF: first.VRF, Description: first.Description,
		place: fmt.Sprintf("%s %s (%s:%d)", first.Name(), first.Interface.Name, first.File, first.Line),
	}
	all := newClue()
	routers := map[string]bool{}
	for _, e := range ends {
		routers[e.Name()] = true
		if e.address.IsValid() {
			s.Near = append(s.Near, e.address)
		}
		all.add(p, e.clue)
	}
	s.Near, all.far = distinct(s.Near), distinct(all.far)
	s.Far = slices.DeleteFunc(slices.Clone(all.far), func(a netip.Addr) bool { return f.own[a] })
	if other := opposite(p, s.Near); len(s.Far) == 0 && other.IsValid() {
		s.Far = []netip.Addr{other}
	}
	_, owner, official := f.official.LookupPrefixLPM(p)
	if isPrivate(p.Addr()) && !official && !slices.ContainsFunc(ends, func(e end) bool { return e.VRF == "" }) {
		return // of a private network, whose addresses many may use; no rule acts there
	}
	switch s.Kind, s.Why = infrastructure(p, first.Interface, all, slices.Sorted(maps.Keys(routers))); {
	case s.Kind != "":
	case f.isLink(p, all, official):
		s.Kind = Link
		s.Customer, s.Why, s.disputed = f.whose(p, all)
	default:
		s.Kind = Network
		s.Customer = owner
		s.Why = "room for hosts"
	}
	containsOfficialHosts := s.Kind != Link && !importer.Narrow(p, 30, 126) && f.official.OverlapsPrefix(p)
	s.hosts = s.Kind == Network || containsOfficialHosts
	f.add(s)
	if s.hosts {
		f.farEnds(s, all.far)
	}
}

// isLink reports whether a subnet that is no infrastructure is protected as a whole.
func (f *finder) isLink(p netip.Prefix, c *clue, official bool) bool {
	if importer.Narrow(p, 29, 64) {
		routed := p.Addr().Is4() && c.routed4 || p.Addr().Is6() && c.routed6
		hasRouter := routed || len(c.far)+len(f.dynamic[p]) > 0
		return importer.Narrow(p, 30, 126) || !official || hasRouter
	}
	return importer.Narrow(p, 24, 48) && slices.Contains(f.dynamic[p], p) // any address may be a router's
}

// farEnds adds the known routers in a subnet that is not protected as a whole.
func (f *finder) farEnds(s Subnet, far []netip.Addr) {
	around := s.Prefix
	s.Kind = Edge
	s.Customer = ""
	s.Near, s.Far = nil, nil
	s.hosts = false
	for _, a := range far {
		s.Prefix, s.Why = netip.PrefixFrom(a, a.BitLen()), "far end in "+around.String()
		f.add(s)
	}
	for _, p := range f.dynamic[around] {
		s.Prefix = p
		s.Why = "dynamic BGP neighbours in " + around.String()
		s.hosts = !importer.Narrow(p, 24, 48)
		f.add(s)
	}
}

// infrastructure says what makes a subnet one of the operator's, or of an exchange. Empty: it is neither.
func infrastructure(p netip.Prefix, first *Interface, all *clue, routers []string) (kind Kind, why string) {
	narrow := importer.Narrow(p, 30, 126)
	switch {
	case isManagement(first):
		return Infrastructure, "management"
	case p.IsSingleIP() && len(first.Peers) == 0:
		return Infrastructure, "loopback"
	case all.ours:
		return Infrastructure, "an IGP, LDP or iBGP runs there"
	case narrow && len(all.strong) == 0 && len(routers) > 1:
		return Infrastructure, "joins " + strings.Join(routers, " and ")
	case !narrow && len(all.systems) > 2:
		return Exchange, fmt.Sprintf("BGP neighbours with %d AS numbers", len(all.systems))
	}
	return "", ""
}

// add completes a subnet by what the documents say.
func (f *finder) add(s Subnet) {
	s.Protected = f.protected.ContainsPrefix(s.Prefix)
	_, _, s.Official = f.official.LookupPrefixLPM(s.Prefix)
	f.out = append(f.out, s)
}

// opposite is the other address of a subnet with room for two.
func opposite(p netip.Prefix, near []netip.Addr) netip.Addr {
	if len(near) != 1 || p.Addr().BitLen()-p.Bits() > 2 || p.IsSingleIP() {
		return netip.Addr{}
	}
	a := p.Addr()
	if p.Addr().BitLen()-p.Bits() == 2 { // the first and the last are no hosts
		a = a.Next()
	}
	if a == near[0] {
		a = a.Next()
	}
	return a
}

// whose returns the one customer that everything points to, and what does. Without one it says what speaks for whom.
// The link is disputed if the inventory names a customer and the router points only to others.
func (f *finder) whose(p netip.Prefix, c *clue) (customer, why string, disputed bool) {
	found := maps.Clone(c.weak)
	maps.Copy(found, c.strong)
	for id := range found { // the link of a customer serves those within it, too
		for outer, steps := f.within[id], 0; outer != "" && outer != id && steps < 100; outer, steps = f.within[outer], steps+1 {
			if found[outer] != "" {
				delete(found, id)
				break
			}
		}
	}
	ids := slices.Sorted(maps.Keys(found))
	var words []string
	for _, id := range ids {
		words = append(words, fmt.Sprintf("%s (%s)", id, found[id]))
	}
	if _, id, ok := f.links.LookupPrefixLPM(p); ok {
		if len(ids) > 0 && !slices.Contains(ids, id) {
			return id, fmt.Sprintf("the inventory says %s, the router %s", id, strings.Join(words, " or ")), true
		}
		return id, "inventory", false
	}
	switch len(ids) {
	case 0:
		for _, as := range slices.Sorted(maps.Keys(c.systems)) {
			words = append(words, fmt.Sprintf("AS %d", as))
		}
		return "", strings.Join(words, ", "), false
	case 1:
		return ids[0], found[ids[0]], false
	}
	return "", strings.Join(words, " or "), false
}

// Name is that of the router; Interface has one, too.
func (e end) Name() string { return cmp.Or(e.Router.Name, e.File) }
