// Package setup prints a router's own side of its BGP sessions with the nodes: neighbours, families, limits, what keeps
// the router from dropping the rules of a central controller, and on which interfaces rules act.
//
// It owns what a vendor's configuration looks like. What a router does with a rule is in package profile; rules as
// configuration are in package render. `tidegate router setup` calls it with a Router document and the nodes of the
// cluster, and the laboratory with its own.
//
// FRR 8.4.4, BIRD 2.0.12 and gobgpd 3.10.0 run what is printed for them (integration, TestRouterSetup and TestUpstream...). The other
// formats follow the vendors' documentation, and have not been loaded into a router by us.
package setup

import (
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Format is a router's language of configuration.
type Format string

// The formats.
const (
	Junos Format = "junos" // set commands
	IOSXR Format = "iosxr"
	EOS   Format = "eos"
	SROS  Format = "sros" // MD-CLI
	FRR   Format = "frr"
	BIRD  Format = "bird"  // BIRD 2
	GoBGP Format = "gobgp" // gobgpd's TOML
)

// Formats returns all formats, in the order in which they are shown to users.
func Formats() []Format { return []Format{Junos, IOSXR, EOS, SROS, FRR, BIRD, GoBGP} }

// Lists says which interfaces a format names: those on which rules act, those on which they do not, or either.
func (f Format) Lists() (outside, inside bool) {
	switch f {
	case Junos:
		return true, true
	case IOSXR:
		return false, true
	case EOS, SROS:
		return true, false
	case FRR, BIRD, GoBGP: // they enforce no rules
	}
	return false, false
}

// Node is one speaker of the cluster.
type Node struct {
	Name    string
	Address netip.Addr // from which it connects to the router; zero: not known
}

// Config is what is known of a router's sessions with the nodes.
type Config struct {
	// Router is the session as the nodes see it. Its password is never printed.
	Router wanted.Router
	// Secret is the name of the TCP-MD5 secret in the nodes' files; empty: the sessions have none.
	Secret string
	// Validates says that the router validates rules by RFC 9117. Otherwise it must not validate them.
	Validates bool
	// MaxPrefix is the limit that the router gets. The nodes use at most 80 % of it.
	MaxPrefix int
	NodeASN   flowspec.ASN
	Nodes     []Node
	// Reflects is how many routers hear through this one, a route reflector, and Clients are their addresses, as far as they are known.
	Reflects int
	Clients  []netip.Addr
	// Outside are the interfaces on which rules act, Inside those on which they do not; see Lists.
	Outside, Inside []string
	// Upstreams are the providers that a router of wanted.Upstream reaches. It takes blackholes for single addresses inside of Official
	// and outside of Protected, each as few prefixes as possible.
	Upstreams           []Upstream
	Official, Protected []netip.Prefix
	// Again says that a router of wanted.Upstream has an earlier print, with all its export policies: its sessions stay up.
	Again bool
	// Provider says that the router is a provider's FlowSpec peer. It takes rules for destinations inside of Official.
	Provider bool
}

// Print writes the configuration, and returns what is to be done by hand: a sentence for each placeholder, and for what
// the format cannot say. The text ends with them. An unknown format gives no text.
func Print(f Format, c Config) (text string, open []string) {
	p := &page{Config: c, name: "tidegate-" + c.Router.Name, mark: "#", said: make(map[string]bool)}
	var write func()
	switch f {
	case Junos:
		write = p.junos
	case IOSXR:
		write = p.iosxr
		p.mark = "!"
	case EOS:
		write = p.eos
		p.mark = "!"
	case SROS:
		write = p.sros
	case FRR:
		write = p.frr
		p.mark = "!"
	case BIRD:
		write = p.bird
	case GoBGP:
		write = p.gobgp
	default:
		return "", nil
	}
	p.say("tidegate: the side of router %s in its BGP sessions with the nodes of the cluster.", c.Router.Name)
	if p.passesOn() {
		p.say("It passes blackhole routes for single addresses on to %s, and discards what is sent to these addresses.", p.upstreamNames())
	}
	if c.Provider {
		p.provider(f)
	}
	write()
	if p.passesOn() {
		p.limits()
	}
	if len(p.open) > 0 {
		p.say("")
		p.say("TO DO BY HAND:")
		for _, o := range p.open {
			p.say("- %s", o)
		}
	}
	p.comment("")
	if f == SROS {
		for i := range p.open {
			p.open[i] = shortenNames(p.open[i])
		}
		return shortenNames(p.b.String()), p.open
	}
	return p.b.String(), p.open
}
