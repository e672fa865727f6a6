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

// clue is what a configuration tells about an interface, beside its addresses.
type clue struct {
	far []netip.Addr // sorted, once the router is read
	// A router is attached whose global address is unknown: routes or BGP sessions of that family use the interface or a link-local address.
	routed4, routed6 bool
	systems          map[uint32]bool   // other AS numbers
	ours             bool              // an IGP, LDP or iBGP has neighbours there
	strong           map[string]string // customers, by what points to them: a static route, an AS number
	weak             map[string]string // a description
}

func newClue() *clue {
	return &clue{systems: map[uint32]bool{}, strong: map[string]string{}, weak: map[string]string{}}
}

// add adds what is known of another interface in the subnet p.
func (c *clue) add(p netip.Prefix, o *clue) {
	for at, _ := slices.BinarySearchFunc(o.far, p.Addr(), netip.Addr.Compare); at < len(o.far) && p.Contains(o.far[at]); at++ {
		c.far = append(c.far, o.far[at])
	}
	c.routed4, c.routed6 = c.routed4 || o.routed4, c.routed6 || o.routed6
	c.ours = c.ours || o.ours
	maps.Copy(c.systems, o.systems)
	maps.Copy(c.strong, o.strong)
	maps.Copy(c.weak, o.weak)
}

// surroundings is how a router reaches others.
type surroundings struct {
	*Router
	nets   map[string]*bart.Table[*Interface] // by VRF
	anyVRF bart.Table[*Interface]             // nil where several VRFs have the prefix
	names  map[string]*Interface
	clues  map[*Interface]*clue
}

// through returns the interface that leads to an address, or the one of that name, else nil. Routes and sessions may leave their VRF: another
// one counts where no second one has the address, too.
func (s *surroundings) through(vrf string, a netip.Addr, name string) *Interface {
	if i := s.connected(vrf, a); i != nil {
		return i
	}
	if i := cmp.Or(s.names[name], s.names[shortName(name)]); i != nil {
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

func (s *surroundings) connected(vrf string, a netip.Addr) *Interface {
	if t := s.nets[vrf]; t != nil && a.IsValid() {
		i, _ := t.Lookup(a)
		return i
	}
	return nil
}

// router notes the subnets of a router, and what its neighbours and routes tell about them.
func (f *finder) router(r *Router) {
	s := &surroundings{Router: r, nets: r.nets(), names: r.names(), clues: map[*Interface]*clue{}}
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
			f.edge(s, a, i.VRF, i.Description, "far end of the tunnel "+i.Name)
		}
		s.clues[i] = f.described(i)
		for _, p := range i.Addresses {
			f.subnets[p.Masked()] = append(f.subnets[p.Masked()], end{r, i, s.clues[i], p.Addr()})
		}
		for _, a := range i.Peers {
			if !slices.ContainsFunc(i.Addresses, func(p netip.Prefix) bool { return p.Contains(a) }) {
				p := netip.PrefixFrom(a, a.BitLen())
				f.subnets[p] = append(f.subnets[p], end{r, i, s.clues[i], netip.Addr{}})
			}
		}
	}
	for _, n := range r.Neighbours {
		f.neighbour(s, n)
	}
	for _, one := range r.Routes {
		f.route(s, one)
	}
	for _, c := range s.clues {
		c.far = distinct(c.far)
	}
	f.listens(s)
}

// listens notes where dynamic BGP neighbours may be in the connected subnets. A range for all addresses says nothing about a LAN.
func (f *finder) listens(s *surroundings) {
	seen := map[Route]bool{}
	for _, l := range s.Listens {
		nets := s.nets[l.VRF]
		if nets == nil || seen[l] {
			continue
		}
		seen[l] = true
		for p := range nets.Subnets(l.Prefix) {
			if l.Prefix.Bits() > 0 || importer.Narrow(p, 29, 64) {
				f.dynamic[p] = append(f.dynamic[p], p)
			}
		}
		for p := range nets.Supernets(l.Prefix) {
			f.dynamic[p] = append(f.dynamic[p], l.Prefix)
		}
	}
}

// described notes what an interface itself says.
func (f *finder) described(i *Interface) *clue {
	c := newClue()
	c.ours, c.far = i.Core, slices.Clone(i.Peers)
	f.named(c.weak, "description", i.Description)
	f.named(c.weak, "service", i.Service)
	f.named(c.weak, "VRF", i.VRF)
	if i.Service != "" || strings.Contains(i.Name, "-") && !strings.Contains(i.Name, "/") { // SR OS, where operators choose the name
		f.named(c.weak, "interface", i.Name)
	}
	return c
}

// edge notes the address of another network's router that is in no subnet of ours: it is configured elsewhere, or more than a hop away.
func (f *finder) edge(s *surroundings, a netip.Addr, vrf, description, why string) {
	if !a.IsGlobalUnicast() || f.own[a] {
		return
	}
	if vrf == "" || !isPrivate(a) || f.official.Contains(a) {
		f.add(Subnet{
			Prefix: netip.PrefixFrom(a, a.BitLen()), Kind: Edge, Router: s.Name, VRF: vrf, Description: description, Why: why,
			place: s.Name + " (" + s.File + ")",
		})
	}
}

// neighbour notes what a BGP neighbour tells.
func (f *finder) neighbour(s *surroundings, n *Neighbour) {
	outside := n.ASN != 0 && n.ASN != s.ASN
	i := s.through(n.VRF, n.Address, n.Interface)
	if i == nil {
		if outside {
			f.edge(s, n.Address, n.VRF, n.Description, fmt.Sprintf("BGP neighbour with AS %d, and no interface is in its subnet", n.ASN))
		} else if n.external {
			f.edge(s, n.Address, n.VRF, n.Description, "eBGP neighbour, and no interface is in its subnet")
		}
		return
	}
	c := s.clues[i]
	if n.Address.IsGlobalUnicast() {
		c.far = append(c.far, n.Address)
	} else {
		c.routed6 = true
	}
	globalIBGP := n.ASN != 0 && !outside && n.VRF == ""
	c.ours = c.ours || globalIBGP
	if outside {
		c.systems[n.ASN] = true
		if ids := f.systems[n.ASN]; len(ids) == 1 {
			c.strong[ids[0]] = fmt.Sprintf("AS %d", n.ASN)
		}
	}
	f.named(c.weak, "BGP neighbour", n.Description)
}

// route notes what a static route tells.
func (f *finder) route(s *surroundings, r Route) {
	_, id, official := f.official.LookupPrefixLPM(r.Prefix.Masked())
	i := s.through(r.VRF, r.NextHop, r.Interface)
	switch {
	case r.NextHop.IsGlobalUnicast():
		if i == nil || s.connected(i.VRF, r.NextHop) == nil {
			f.edge(s, r.NextHop, r.VRF, r.Description, fmt.Sprintf("next hop of the static route %s, and no interface is in its subnet", r.Prefix))
		}
	case r.Prefix.IsSingleIP() && r.Interface != "" && !strings.HasPrefix(r.Interface, "dsc."): // the far end of an unnumbered interface
		f.edge(s, r.Prefix.Addr(), r.VRF, r.Description, fmt.Sprintf("host route through %s, which has no subnet", r.Interface))
	}
	if i == nil {
		return
	}
	c := s.clues[i]
	switch {
	case r.NextHop.IsGlobalUnicast():
		c.far = append(c.far, r.NextHop)
	case r.Prefix.Addr().Is6() || r.NextHop.Is6():
		c.routed6 = true
	default:
		c.routed4 = true
	}
	if official {
		c.strong[id] = "static route " + r.Prefix.String()
	}
	f.named(c.weak, "static route", r.Description)
}
