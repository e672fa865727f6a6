package setup

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// A view is the data of the templates. Its exported methods are for them.
type view struct {
	Config
	Format Format
	// Arg holds the arguments of the current template; see With.
	Arg map[string]any

	name string // prefix of generated object names
	w    *writer
}

// With returns a copy of the view whose field Arg holds the given pairs of names and values. It is
// needed because a template takes only one argument.
func (v *view) With(pairs ...any) *view {
	out := *v
	out.Arg = make(map[string]any)
	for pair := range slices.Chunk(pairs, 2) {
		out.Arg[fmt.Sprint(pair[0])] = pair[1]
	}
	return &out
}

// Blackholes reports whether the session carries blackhole routes instead of FlowSpec rules.
func (v *view) Blackholes() bool { return v.Router.Carries != wanted.FlowSpec }

// SAFI returns the usual keyword for the kind of routes that the session carries.
func (v *view) SAFI() string {
	if v.Blackholes() {
		return "unicast"
	}
	return "flowspec"
}

// Enforces reports whether the router itself should apply FlowSpec rules. A route reflector does so
// only if interfaces are given.
func (v *view) Enforces() bool {
	return !v.Blackholes() && (v.Reflects == 0 || len(v.Outside)+len(v.Inside) > 0)
}

// IBGP reports whether the router and the nodes are in the same AS.
func (v *view) IBGP() bool { return v.NodeASN == v.Router.ASN }

// ValidatesRules reports whether the router should validate rules according to RFC 9117, which
// accepts only a controller in the router's own AS.
func (v *view) ValidatesRules() bool { return v.Validates && v.IBGP() }

// Port returns the TCP port on which the router listens for BGP.
func (v *view) Port() uint16 { return cmp.Or(v.Router.Port, 179) }

// Multihop returns the TTL of a multihop eBGP session, or 0 for any other session.
func (v *view) Multihop() uint8 {
	if v.IBGP() || v.Router.Multihop <= 1 {
		return 0
	}
	return v.Router.Multihop
}

// OffLink reports whether the router must be configured to accept a next hop that is not directly
// connected. That is the case for blackhole routes on a single-hop eBGP session.
func (v *view) OffLink() bool { return v.Blackholes() && !v.IBGP() && v.Multihop() == 0 }

// Hold returns the hold time in seconds, or 0 if the Router document sets none.
func (v *view) Hold() int { return int(v.Router.HoldTime / time.Second) }

// Keepalive returns the keepalive interval in seconds.
func (v *view) Keepalive() int { return max(1, v.Hold()/3) }

// A family holds the values that differ between IPv4 and IPv6. It prints as "ipv4" or "ipv6".
type family struct {
	IPv6    bool
	Version int    // 4 or 6
	IP      string // "ip" or "ipv6", with which many commands begin
	Inet    string // "inet" or "inet6", on Junos
	Bits    int    // length of an address
	// Hop is the next hop of blackhole routes.
	Hop netip.Addr
	// Official and Protected hold the family's prefixes. If there are none, policies must not refer
	// to their prefix list, which may not exist.
	Official, Protected []netip.Prefix
}

func (f family) String() string { return fmt.Sprintf("ipv%d", f.Version) }

// HopPrefix returns the host route of the next hop.
func (f family) HopPrefix() netip.Prefix { return netip.PrefixFrom(f.Hop, f.Hop.BitLen()) }

// Families returns the address families that the session carries.
func (v *view) Families() []family {
	var out []family
	for _, carried := range v.Router.Families() {
		f := family{Version: 4, IP: "ip", Inet: "inet", Bits: 32, Hop: v.Router.DiscardIPv4}
		if carried == flowspec.IPv6 {
			f = family{IPv6: true, Version: 6, IP: "ipv6", Inet: "inet6", Bits: 128, Hop: v.Router.DiscardIPv6}
		}
		other := func(p netip.Prefix) bool { return p.Addr().BitLen() != f.Bits }
		f.Official = slices.DeleteFunc(slices.Clone(v.Official), other)
		f.Protected = slices.DeleteFunc(slices.Clone(v.Protected), other)
		out = append(out, f)
	}
	return out
}

// FamiliesOf returns the family of a neighbour's address, if the session carries it. A placeholder
// may be of either family.
func (v *view) FamiliesOf(address string) []family {
	a, err := netip.ParseAddr(address)
	return slices.DeleteFunc(v.Families(), func(f family) bool { return err == nil && a.BitLen() != f.Bits })
}

// Hops returns the next hop of blackhole routes in each family.
func (v *view) Hops() (hops []netip.Addr) {
	for _, f := range v.Families() {
		hops = append(hops, f.Hop)
	}
	return hops
}

// Destinations returns the official prefixes of the families that the session carries.
func (v *view) Destinations() (prefixes []netip.Prefix) {
	for _, f := range v.Families() {
		prefixes = append(prefixes, f.Official...)
	}
	return prefixes
}

// placeholder returns "<NAME>", which no router accepts as a name or an address, and adds a step
// that describes the value to fill in.
func (v *view) placeholder(name, format string, args ...any) string {
	name = "<" + strings.ToUpper(name) + ">"
	v.w.addTodo(name + ": " + fmt.Sprintf(format, args...))
	return name
}

// Password returns the placeholder for the TCP-MD5 secret.
func (v *view) Password() string {
	return v.placeholder("password", "the value of the secret %s in the nodes' config files", v.Secret)
}

// Identifier returns the router's address if that is IPv4, and otherwise the named placeholder.
func (v *view) Identifier(name string) string {
	if a := v.Router.Address; a.Is4() {
		return a.String()
	}
	return v.placeholder(name, "the router's BGP identifier, in IPv4 address format")
}

// OutsideInterfaces returns the interfaces on which rules apply, or a placeholder.
func (v *view) OutsideInterfaces() []string {
	if len(v.Outside) > 0 {
		return v.Outside
	}
	return []string{v.placeholder("outside-interface", "each interface to transit and to peers; --outside IFACE,... fills them in")}
}

// InsideInterfaces returns the interfaces on which rules must not apply, or a placeholder.
func (v *view) InsideInterfaces() []string {
	if len(v.Inside) > 0 {
		return v.Inside
	}
	return []string{v.placeholder("inside-interface", "each interface to customers and to the core; --inside IFACE,... fills them in")}
}

// A neighbour is a node as the router sees it. It prints as its address.
type neighbour struct{ Name, Address string }

func (n neighbour) String() string { return n.Address }

// NodeAddresses returns the nodes, with a placeholder for each unknown address.
func (v *view) NodeAddresses() []neighbour {
	var out []neighbour
	for _, n := range v.Nodes {
		a := n.Address.String()
		if !n.Address.IsValid() {
			a = v.placeholder("address-of-"+n.Name, "the source address from which node %s connects to %s; --node %[1]s=ADDRESS fills it in",
				n.Name, v.Router.Address)
		}
		out = append(out, neighbour{n.Name, a})
	}
	return out
}

// ClientAddresses returns the addresses of the route reflector clients, or a placeholder.
func (v *view) ClientAddresses() []string {
	if len(v.Clients) == 0 {
		return []string{"<ADDRESS-OF-CLIENT>"}
	}
	return texts(v.Clients)
}
