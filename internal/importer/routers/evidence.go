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
)

// evidence holds the facts in a configuration, apart from addresses, that indicate what is attached
// to an interface.
type evidence struct {
	// farAddresses holds the addresses of attached routers. It is sorted once the whole router has
	// been processed.
	farAddresses []netip.Addr
	// routed4 and routed6 are true if routes or BGP sessions of that address family use the
	// interface name or a link-local address. This shows that a router is attached, but not its
	// global address.
	routed4, routed6 bool
	peerASNs         map[uint32]bool // AS numbers of eBGP neighbours
	// isCore is true if an IGP, LDP or iBGP has neighbours on the interface.
	isCore bool
	// strongCustomers holds the customers that a static route or an AS number points to. It maps
	// each customer ID to a description of that evidence.
	strongCustomers map[string]string
	// weakCustomers holds the customers that a description or name merely mentions. It maps each
	// customer ID to the place of the mention.
	weakCustomers map[string]string
}

func newEvidence() *evidence {
	return &evidence{peerASNs: map[uint32]bool{}, strongCustomers: map[string]string{}, weakCustomers: map[string]string{}}
}

// merge adds the evidence o of another interface in the subnet p. It copies only the far addresses
// that lie in p.
func (c *evidence) merge(p netip.Prefix, o *evidence) {
	for at, _ := slices.BinarySearchFunc(o.farAddresses, p.Addr(), netip.Addr.Compare); at < len(o.farAddresses) && p.Contains(o.farAddresses[at]); at++ {
		c.farAddresses = append(c.farAddresses, o.farAddresses[at])
	}
	c.routed4, c.routed6 = c.routed4 || o.routed4, c.routed6 || o.routed6
	c.isCore = c.isCore || o.isCore
	maps.Copy(c.peerASNs, o.peerASNs)
	maps.Copy(c.strongCustomers, o.strongCustomers)
	maps.Copy(c.weakCustomers, o.weakCustomers)
}

// routerIndex holds the lookup tables for one router's interfaces, and the evidence collected for
// each.
type routerIndex struct {
	*Router
	nets map[string]*bart.Table[*Interface] // connected subnets, by VRF
	// anyVRF holds the connected subnets of all VRFs. The value is nil if several VRFs have the
	// prefix.
	anyVRF   bart.Table[*Interface]
	names    map[string]*Interface
	evidence map[*Interface]*evidence
}

// outgoingInterface returns the interface whose subnet in the given VRF contains the address a, or
// else the interface with the given name. Because routes and sessions may cross VRFs, it finally
// accepts an interface in another VRF, if only one VRF has a subnet that contains the address. It
// returns nil if it finds no interface.
func (s *routerIndex) outgoingInterface(vrf string, a netip.Addr, name string) *Interface {
	if i := s.connectedInterface(vrf, a); i != nil {
		return i
	}
	if i := cmp.Or(s.names[name], s.names[shortInterfaceName(name)]); i != nil {
		return i
	}
	var only *Interface
	for _, i := range s.anyVRF.Supernets(netip.PrefixFrom(a, a.BitLen())) {
		if i == nil || only != nil && only.VRF != i.VRF {
			return nil
		}
		only = cmp.Or(only, i)
	}
	return only
}

func (s *routerIndex) connectedInterface(vrf string, a netip.Addr) *Interface {
	if t := s.nets[vrf]; t != nil && a.IsValid() {
		i, _ := t.Lookup(a)
		return i
	}
	return nil
}

// addRouter records the subnets of a router, and the evidence about them from its BGP neighbours
// and static routes.
func (f *finder) addRouter(r *Router) {
	s := &routerIndex{Router: r, nets: r.subnetsByVRF(), names: r.interfacesByName(), evidence: map[*Interface]*evidence{}}
	for _, nets := range s.nets {
		for p, i := range nets.All() {
			if _, shared := s.anyVRF.Get(p); shared {
				i = nil
			}
			s.anyVRF.Insert(p, i)
		}
	}
	for _, i := range r.Interfaces {
		for _, a := range i.Tunnels {
			f.addRemoteEdge(s, a, i.VRF, i.Description, "far end of the tunnel "+i.Name)
		}
		s.evidence[i] = f.interfaceEvidence(i)
		for _, p := range i.Addresses {
			f.subnets[p.Masked()] = append(f.subnets[p.Masked()], subnetInterface{r, i, s.evidence[i], p.Addr()})
		}
		for _, a := range i.Peers {
			if !slices.ContainsFunc(i.Addresses, func(p netip.Prefix) bool { return p.Contains(a) }) {
				p := netip.PrefixFrom(a, a.BitLen())
				f.subnets[p] = append(f.subnets[p], subnetInterface{r, i, s.evidence[i], netip.Addr{}})
			}
		}
	}
	for _, n := range r.Neighbours {
		f.addNeighbourEvidence(s, n)
	}
	for _, one := range r.Routes {
		f.addRouteEvidence(s, one)
	}
	for _, c := range s.evidence {
		c.farAddresses = sortedUnique(c.farAddresses)
	}
	f.addDynamicNeighbourRanges(s)
}

// addDynamicNeighbourRanges records the parts of the connected subnets from which the router
// accepts dynamic BGP neighbours. A range that covers all addresses (/0) is ignored for subnets
// wider than a /29 or /64, because it does not show that routers are attached to such a LAN.
func (f *finder) addDynamicNeighbourRanges(s *routerIndex) {
	seen := map[Route]bool{}
	for _, l := range s.Listens {
		nets := s.nets[l.VRF]
		if nets == nil || seen[l] {
			continue
		}
		seen[l] = true
		for p := range nets.Subnets(l.Prefix) {
			if l.Prefix.Bits() > 0 || importer.IsNoWiderThan(p, 29, 64) {
				f.dynamic[p] = append(f.dynamic[p], p)
			}
		}
		for p := range nets.Supernets(l.Prefix) {
			f.dynamic[p] = append(f.dynamic[p], l.Prefix)
		}
	}
}

// interfaceEvidence returns the evidence from the interface's own configuration.
func (f *finder) interfaceEvidence(i *Interface) *evidence {
	c := newEvidence()
	c.isCore, c.farAddresses = i.Core, slices.Clone(i.Peers)
	f.addNamedCustomers(c.weakCustomers, "description", i.Description)
	f.addNamedCustomers(c.weakCustomers, "service", i.Service)
	f.addNamedCustomers(c.weakCustomers, "VRF", i.VRF)
	if i.Service != "" || strings.Contains(i.Name, "-") && !strings.Contains(i.Name, "/") {
		// On SR OS, operators choose interface names, which may name a customer.
		f.addNamedCustomers(c.weakCustomers, "interface", i.Name)
	}
	return c
}

// addRemoteEdge records an address as a Subnet of kind Edge. The address belongs to another
// network's router, and is outside the connected subnets because its subnet is configured elsewhere
// or is several hops away. The operator's own addresses are ignored, and so are private addresses
// in a VRF unless they are in an official prefix.
func (f *finder) addRemoteEdge(s *routerIndex, a netip.Addr, vrf, description, why string) {
	if !a.IsGlobalUnicast() || f.ownAddresses[a] {
		return
	}
	if vrf == "" || !isPrivate(a) || f.official.Contains(a) {
		f.addSubnet(Subnet{
			Prefix: netip.PrefixFrom(a, a.BitLen()), Kind: Edge, Router: s.Name, VRF: vrf, Description: description, Why: why,
			place: s.Name + " (" + s.File + ")",
		})
	}
}

// addNeighbourEvidence adds the evidence from a BGP neighbour to the interface that leads to it. An
// eBGP neighbour without such an interface is recorded as an Edge.
func (f *finder) addNeighbourEvidence(s *routerIndex, n *Neighbour) {
	outside := n.ASN != 0 && n.ASN != s.ASN
	i := s.outgoingInterface(n.VRF, n.Address, n.Interface)
	if i == nil {
		if outside {
			f.addRemoteEdge(s, n.Address, n.VRF, n.Description, fmt.Sprintf("BGP neighbour with AS %d, and no interface is in its subnet", n.ASN))
		} else if n.external {
			f.addRemoteEdge(s, n.Address, n.VRF, n.Description, "eBGP neighbour, and no interface is in its subnet")
		}
		return
	}
	c := s.evidence[i]
	if n.Address.IsGlobalUnicast() {
		c.farAddresses = append(c.farAddresses, n.Address)
	} else {
		c.routed6 = true
	}
	globalIBGP := n.ASN != 0 && !outside && n.VRF == ""
	c.isCore = c.isCore || globalIBGP
	if outside {
		c.peerASNs[n.ASN] = true
		if ids := f.customersByASN[n.ASN]; len(ids) == 1 {
			c.strongCustomers[ids[0]] = fmt.Sprintf("AS %d", n.ASN)
		}
	}
	f.addNamedCustomers(c.weakCustomers, "BGP neighbour", n.Description)
}

// addRouteEvidence adds the evidence from a static route to its outgoing interface. A next hop
// outside the connected subnets is recorded as an Edge.
func (f *finder) addRouteEvidence(s *routerIndex, r Route) {
	_, id, official := f.official.LookupPrefixLPM(r.Prefix.Masked())
	i := s.outgoingInterface(r.VRF, r.NextHop, r.Interface)
	switch {
	case r.NextHop.IsGlobalUnicast():
		if i == nil || s.connectedInterface(i.VRF, r.NextHop) == nil {
			f.addRemoteEdge(s, r.NextHop, r.VRF, r.Description, fmt.Sprintf("next hop of the static route %s, and no interface is in its subnet", r.Prefix))
		}
	case r.Prefix.IsSingleIP() && r.Interface != "" && !strings.HasPrefix(r.Interface, "dsc."):
		// A host route through an interface points to the far end of an unnumbered link.
		f.addRemoteEdge(s, r.Prefix.Addr(), r.VRF, r.Description, fmt.Sprintf("host route through %s, which has no subnet", r.Interface))
	}
	if i == nil {
		return
	}
	c := s.evidence[i]
	switch {
	case r.NextHop.IsGlobalUnicast():
		c.farAddresses = append(c.farAddresses, r.NextHop)
	case r.Prefix.Addr().Is6() || r.NextHop.Is6():
		c.routed6 = true
	default:
		c.routed4 = true
	}
	if official {
		c.strongCustomers[id] = "static route " + r.Prefix.String()
	}
	f.addNamedCustomers(c.weakCustomers, "static route", r.Description)
}
