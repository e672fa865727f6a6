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

// Kind is the purpose of a subnet.
type Kind string

// The kinds of subnet.
const (
	// Link is a subnet that connects a customer or another operator.
	Link Kind = "link"
	// Network is a subnet with room for hosts. It is not treated as a link, because attacks on
	// those hosts must be mitigated.
	Network Kind = "network"
	// Infrastructure is a loopback, a management network or a link between the operator's own
	// routers.
	Infrastructure Kind = "infrastructure"
	// Exchange is the peering LAN of an Internet exchange.
	Exchange Kind = "exchange"
	// Edge is a remote address outside any link, such as a BGP neighbour, a next hop or a tunnel
	// endpoint.
	Edge Kind = "edge"
)

// Subnet is a subnet that a router is connected to, with its classification.
type Subnet struct {
	Prefix      netip.Prefix `json:"prefix"`
	Kind        Kind         `json:"kind"`
	Customer    string       `json:"customer,omitempty"` // empty if the owner is uncertain
	Router      string       `json:"router"`
	Interface   string       `json:"interface,omitempty"`
	VRF         string       `json:"vrf,omitempty"`
	Description string       `json:"description,omitempty"`
	Near        []netip.Addr `json:"near,omitempty"` // addresses of the operator's routers
	Far         []netip.Addr `json:"far,omitempty"`  // known addresses of other routers
	// Why describes the evidence for the kind and the customer, or lists the candidates if the
	// customer is uncertain.
	Why string `json:"why"`
	// Protected is true if the existing documents keep all rules away from the subnet.
	Protected bool `json:"protected"`
	// Official is true if the subnet lies in an official prefix, where rules may apply.
	Official bool `json:"official"`

	// disputed is true if the inventory and the router's configuration name different customers for
	// the link.
	disputed bool
	place    string
	// keepsHostsMitigable is true if the subnet is not to be protected as a whole, so that attacks
	// on its hosts can be mitigated.
	keepsHostsMitigable bool
}

// Place returns the router and file in which the subnet is configured.
func (s *Subnet) Place() string { return s.place }

// String describes the subnet for a list of unresolved subnets.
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

// subnetInterface is a router interface in a subnet, with its address there and its evidence.
type subnetInterface struct {
	*Router
	*Interface
	*evidence
	address netip.Addr
}

// finder holds the state of one call of FindSubnets.
type finder struct {
	*customerIndex
	ownAddresses map[netip.Addr]bool // addresses of all given routers
	subnets      map[netip.Prefix][]subnetInterface
	// dynamic maps each subnet to the ranges in it from which dynamic BGP neighbours are accepted.
	dynamic map[netip.Prefix][]netip.Prefix
	out     []Subnet
}

// FindSubnets returns the classified subnets of the routers, sorted by prefix. The argument known holds
// the existing inventory documents, which are used to identify customers.
func FindSubnets(routers []*Router, known []*pb.Document) []Subnet {
	f := finder{customerIndex: newCustomerIndex(known), ownAddresses: map[netip.Addr]bool{}, subnets: map[netip.Prefix][]subnetInterface{}, dynamic: map[netip.Prefix][]netip.Prefix{}}
	for _, r := range routers {
		for _, i := range r.Interfaces {
			for _, p := range i.Addresses {
				f.ownAddresses[p.Addr()] = true
			}
		}
	}
	for _, r := range routers {
		f.addRouter(r)
	}
	for _, p := range slices.SortedFunc(maps.Keys(f.subnets), netip.Prefix.Compare) {
		f.classifySubnet(p, f.subnets[p])
	}
	var joined bart.Lite
	for _, s := range f.out {
		if s.Kind != Edge && !s.keepsHostsMitigable {
			joined.Insert(s.Prefix)
		}
	}
	f.out = slices.DeleteFunc(f.out, func(s Subnet) bool { return s.Kind == Edge && joined.LookupPrefix(s.Prefix) })
	slices.SortStableFunc(f.out, func(a, b Subnet) int { return a.Prefix.Compare(b.Prefix) })
	return slices.CompactFunc(f.out, func(a, b Subnet) bool { return a.Prefix == b.Prefix && a.Kind == Edge && b.Kind == Edge })
}

// isManagement reports whether the name or VRF of an interface marks it as a management interface.
func isManagement(i *Interface) bool {
	name, _, _ := strings.Cut(strings.ToLower(i.Name), ".")
	vrf := strings.ToLower(i.VRF)
	byName := strings.HasPrefix(name, "mgmt") || strings.HasPrefix(name, "management") || slices.Contains([]string{"fxp0", "em0", "em1", "me0", "vme"}, name)
	byVRF := strings.HasPrefix(vrf, "mgmt") || strings.HasPrefix(vrf, "management")
	return byName || byVRF
}

// isPrivate reports whether a is a private or shared address (RFC 1918, RFC 4193, RFC 6598).
func isPrivate(a netip.Addr) bool {
	return a.IsPrivate() || netip.PrefixFrom(netip.AddrFrom4([4]byte{100, 64}), 10).Contains(a)
}

// classifySubnet determines the kind and customer of the subnet p from all interfaces in it, and
// adds it to the result. Interfaces that are shut down count only if none is up.
func (f *finder) classifySubnet(p netip.Prefix, ends []subnetInterface) {
	if up := slices.DeleteFunc(slices.Clone(ends), func(e subnetInterface) bool { return e.Down }); len(up) > 0 {
		ends = up
	}
	first := ends[0]
	s := Subnet{
		Prefix: p, Router: first.Name(), Interface: first.Interface.Name, VRF: first.VRF, Description: first.Description,
		place: fmt.Sprintf("%s %s (%s:%d)", first.Name(), first.Interface.Name, first.File, first.Line),
	}
	all := newEvidence()
	routers := map[string]bool{}
	for _, e := range ends {
		routers[e.Name()] = true
		if e.address.IsValid() {
			s.Near = append(s.Near, e.address)
		}
		all.merge(p, e.evidence)
	}
	s.Near, all.farAddresses = sortedUnique(s.Near), sortedUnique(all.farAddresses)
	s.Far = slices.DeleteFunc(slices.Clone(all.farAddresses), func(a netip.Addr) bool { return f.ownAddresses[a] })
	if other := otherHostAddress(p, s.Near); len(s.Far) == 0 && other.IsValid() {
		s.Far = []netip.Addr{other}
	}
	_, owner, official := f.official.LookupPrefixLPM(p)
	if isPrivate(p.Addr()) && !official && !slices.ContainsFunc(ends, func(e subnetInterface) bool { return e.VRF == "" }) {
		// The subnet belongs to a private VRF. Its addresses may be reused, and no rule applies
		// there.
		return
	}
	switch s.Kind, s.Why = infrastructureKind(p, first.Interface, all, slices.Sorted(maps.Keys(routers))); {
	case s.Kind != "":
	case f.isLink(p, all, official):
		s.Kind = Link
		s.Customer, s.Why, s.disputed = f.linkOwner(p, all)
	default:
		s.Kind = Network
		s.Customer = owner
		s.Why = "large enough for hosts"
	}
	containsOfficialHosts := s.Kind != Link && !importer.IsNoWiderThan(p, 30, 126) && f.official.OverlapsPrefix(p)
	s.keepsHostsMitigable = s.Kind == Network || containsOfficialHosts
	f.addSubnet(s)
	if s.keepsHostsMitigable {
		f.addFarEnds(s, all.farAddresses)
	}
}

// isLink reports whether a subnet that is not infrastructure is a link, which is protected as a
// whole.
func (f *finder) isLink(p netip.Prefix, c *evidence, official bool) bool {
	if importer.IsNoWiderThan(p, 29, 64) {
		routed := p.Addr().Is4() && c.routed4 || p.Addr().Is6() && c.routed6
		hasRouter := routed || len(c.farAddresses)+len(f.dynamic[p]) > 0
		return importer.IsNoWiderThan(p, 30, 126) || !official || hasRouter
	}
	// If dynamic neighbours may use the whole subnet, any address in it may belong to a router.
	return importer.IsNoWiderThan(p, 24, 48) && slices.Contains(f.dynamic[p], p)
}

// addFarEnds protects the routers in the subnet s, which is not protected as a whole. It adds a
// Subnet of kind Edge for each remote router address in the list far, and for each range of dynamic
// BGP neighbours in s.
func (f *finder) addFarEnds(s Subnet, far []netip.Addr) {
	around := s.Prefix
	s.Kind = Edge
	s.Customer = ""
	s.Near, s.Far = nil, nil
	s.keepsHostsMitigable = false
	for _, a := range far {
		s.Prefix, s.Why = netip.PrefixFrom(a, a.BitLen()), "far end in "+around.String()
		f.addSubnet(s)
	}
	for _, p := range f.dynamic[around] {
		s.Prefix = p
		s.Why = "dynamic BGP neighbours in " + around.String()
		s.keepsHostsMitigable = !importer.IsNoWiderThan(p, 24, 48)
		f.addSubnet(s)
	}
}

// infrastructureKind returns Infrastructure or Exchange, with the evidence, if the subnet belongs
// to the operator or to an Internet exchange. Otherwise it returns empty strings.
func infrastructureKind(p netip.Prefix, first *Interface, all *evidence, routers []string) (kind Kind, why string) {
	narrow := importer.IsNoWiderThan(p, 30, 126)
	switch {
	case isManagement(first):
		return Infrastructure, "management"
	case p.IsSingleIP() && len(first.Peers) == 0:
		return Infrastructure, "loopback"
	case all.isCore:
		return Infrastructure, "an IGP, LDP or iBGP runs on this subnet"
	case narrow && len(all.strongCustomers) == 0 && len(routers) > 1:
		return Infrastructure, "joins " + strings.Join(routers, " and ")
	case !narrow && len(all.peerASNs) > 2:
		return Exchange, fmt.Sprintf("BGP neighbours with %d AS numbers", len(all.peerASNs))
	}
	return "", ""
}

// addSubnet sets the subnet's Protected and Official fields from the existing documents, and
// appends it to the result.
func (f *finder) addSubnet(s Subnet) {
	s.Protected = f.protected.ContainsPrefix(s.Prefix)
	_, _, s.Official = f.official.LookupPrefixLPM(s.Prefix)
	f.out = append(f.out, s)
}

// otherHostAddress returns the remote address of the subnet p, given the local addresses in the
// argument near. It returns the zero address unless the subnet has two usable addresses and there
// is exactly one local address.
func otherHostAddress(p netip.Prefix, near []netip.Addr) netip.Addr {
	if len(near) != 1 || p.Addr().BitLen()-p.Bits() > 2 || p.IsSingleIP() {
		return netip.Addr{}
	}
	a := p.Addr()
	if p.Addr().BitLen()-p.Bits() == 2 { // The first and last addresses are not usable by hosts.
		a = a.Next()
	}
	if a == near[0] {
		a = a.Next()
	}
	return a
}

// linkOwner returns the customer of the link p, and the evidence for it in the result why. The
// inventory takes precedence. Otherwise the evidence must point to exactly one customer; if it does
// not, the customer is empty and the evidence text lists the candidates. The link is disputed if
// the inventory names a customer and the router's configuration points only to others.
func (f *finder) linkOwner(p netip.Prefix, c *evidence) (customer, why string, disputed bool) {
	found := maps.Clone(c.weakCustomers)
	maps.Copy(found, c.strongCustomers)
	for id := range found {
		// If one candidate lies within another, keep only the outer customer, whose link also
		// serves the customers within it.
		for outer, steps := f.parent[id], 0; outer != "" && outer != id && steps < 100; outer, steps = f.parent[outer], steps+1 {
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
			return id, fmt.Sprintf("the inventory assigns it to %s, but the router's configuration suggests %s", id, strings.Join(words, " or ")), true
		}
		return id, "inventory", false
	}
	switch len(ids) {
	case 0:
		for _, as := range slices.Sorted(maps.Keys(c.peerASNs)) {
			words = append(words, fmt.Sprintf("AS %d", as))
		}
		return "", strings.Join(words, ", "), false
	case 1:
		return ids[0], found[ids[0]], false
	}
	return "", strings.Join(words, " or "), false
}

// Name returns the router's name, or its file name if it has none. It resolves the ambiguity
// between the embedded Router and Interface.
func (e subnetInterface) Name() string { return cmp.Or(e.Router.Name, e.File) }
