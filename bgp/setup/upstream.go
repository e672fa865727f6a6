package setup

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Upstream is a provider that discards for the network, when the router passes a blackhole route on to it.
type Upstream struct {
	Name string
	ASN  flowspec.ASN
	// Neighbours are the provider's ends of its BGP sessions with the router; empty: not known.
	Neighbours []netip.Addr
	MaxRoutes  int // blackhole routes that it takes at once; 0: it states no limit
	Services   []Service
}

// Service is what a provider discards for one tag.
type Service struct {
	Name string // "transit-a", or of a class of packets "transit-a/ntp"
	// Tag is how the nodes ask for it: a standard or a large community.
	Tag community.Community
	// Communities are what the provider wants to see instead.
	Communities []community.Community
	// Class says that the provider discards a part of the packets. Then the router discards none.
	Class bool
}

// preference is the local preference of the routes: above all that operators give to other blackholes.
const preference = 100_000

const (
	whySpace = "Only single addresses inside official prefixes, outside protected blocks and links. Print this again when these change."
	whyTags  = "The nodes name the upstreams by tags, communities of your own. They never leave the network."
	whyTaken = "NO_EXPORT is removed, since the route has to leave: a router without this policy leaks nothing. " +
		"The local preference is above that of other blackholes: only the best route is passed on."
	whyDiscard  = "Without this route the router knows no next hop, or a default route: it forwards what it should discard."
	whyExchange = "What the provider receives: its own communities, MED 0, and nothing else that the nodes announce."
	whyOthers   = "A customer's route with a tag must not reach the provider as a blackhole. It lacks this local preference."
	whyReject   = "What every other neighbour receives of these routes: nothing."
	whyClasses  = "For a class of packets the provider discards a part, and the router nothing: the route must not get into its forwarding table."
	whyShut     = "Shut down: these routes would reach every neighbour that has no export policy for them yet. " +
		"Enable it as the list at the end says. Print later versions with --again, or this line withdraws all blackholes."
	whyInterval = "The router collects changes for up to 30 seconds before it tells an eBGP neighbour. A full circuit cannot wait."
)

// What has to be done before a neighbour's export policy gets another entry, in several formats.
const (
	ownCopy = "a provider that shares one with other neighbours needs a copy of its own first"
	ownList = "A list at a neighbour replaces that of its group: repeat your own policies there"
)

// passesOn reports whether the session carries blackhole routes for providers.
func (p *page) passesOn() bool { return p.Router.Carries == wanted.Upstream }

// shut writes the line that keeps the sessions of wanted.Upstream down, and notes how to enable them. The router may take configuration line
// by line, and what it takes from the nodes has lost NO_EXPORT.
func (p *page) shut(line, enable string) {
	if !p.passesOn() {
		return
	}
	p.enable = enable
	if !p.Again {
		p.why(whyShut)
		p.line("%s", line)
	}
}

// services are those of all upstreams: of classes, or of all packets.
func (p *page) services(class bool) []Service {
	var out []Service
	for _, u := range p.Upstreams {
		for _, s := range u.Services {
			if s.Class == class {
				out = append(out, s)
			}
		}
	}
	return out
}

// allServices are those of all packets, then those of classes.
func (p *page) allServices() []Service { return append(p.services(false), p.services(true)...) }

// suffix ends the names of objects with the service's tag. Tags are unique, but the class b of transit is called like an upstream transit-b.
func (s Service) suffix() string { return "-" + strings.ReplaceAll(s.Tag.String(), ":", "-") }

// tags are the tags of services, in one form.
func tags(services []Service, form community.Form) []community.Community {
	var out []community.Community
	for _, s := range services {
		if s.Tag.Form == form {
			out = append(out, s.Tag)
		}
	}
	return out
}

// tagForms are the forms that tags have. A router keeps a list for each.
func tagForms() []community.Form { return []community.Form{community.Standard, community.Large} }

// ofForm are the communities of one form.
func ofForm(all []community.Community, form community.Form) []community.Community {
	return slices.DeleteFunc(slices.Clone(all), func(c community.Community) bool { return c.Form != form })
}

// choice is what a provider hears of a route that has all the tags.
type choice struct {
	name              string // of the objects that the configuration makes
	services          []Service
	tags, communities []community.Community
}

// choices are what u may be asked for. The first one whose tags a route has counts: all packets, or as many classes as are asked for.
// Their number doubles with each class, so inventory.Upstream takes few.
func (p *page) choices(u Upstream) []choice {
	var out []choice
	var classes []Service
	for _, s := range u.Services {
		if s.Class {
			classes = append(classes, s)
			continue
		}
		out = append(out, p.choice(s))
	}
	for size := len(classes); size > 0; size-- {
		for set := range 1 << len(classes) {
			var some []Service
			for i, s := range classes {
				if set&(1<<i) != 0 {
					some = append(some, s)
				}
			}
			if len(some) == size {
				out = append(out, p.choice(some...))
			}
		}
	}
	return out
}

func (p *page) choice(services ...Service) choice {
	c := choice{name: p.name, services: services}
	for _, s := range services {
		c.name += s.suffix()
		c.tags = append(c.tags, s.Tag)
		for _, m := range s.Communities {
			if !slices.Contains(c.communities, m) {
				c.communities = append(c.communities, m)
			}
		}
	}
	return c
}

// space calls deny for each prefix in which nothing is taken, then permit for each in which single addresses are.
func (p *page) space(f flowspec.Family, deny, permit func(netip.Prefix)) {
	for _, list := range []struct {
		prefixes []netip.Prefix
		call     func(netip.Prefix)
	}{{p.Protected, deny}, {p.Official, permit}} {
		for _, x := range list.prefixes {
			if x.Addr().Is4() == (f == flowspec.IPv4) {
				list.call(x)
			}
		}
	}
}

// takes reports whether there is anything of the family to take. Without it there are no lists, which policies could name.
func (p *page) takes(f flowspec.Family) bool {
	return slices.ContainsFunc(p.Official, func(x netip.Prefix) bool { return x.Addr().Is4() == (f == flowspec.IPv4) })
}

// bits is the length of an address of the family.
func bits(f flowspec.Family) int {
	if f == flowspec.IPv4 {
		return 32
	}
	return 128
}

// ends names the provider's ends of its sessions, for a sentence.
func (u Upstream) ends() string {
	if len(u.Neighbours) == 0 {
		return fmt.Sprintf("AS %d", u.ASN)
	}
	var out []string
	for _, a := range u.Neighbours {
		out = append(out, a.String())
	}
	return strings.Join(out, " and ")
}

// neighboursOf are the provider's ends of its sessions, with a placeholder if none is known.
func (p *page) neighboursOf(u Upstream) []string {
	if len(u.Neighbours) == 0 {
		return []string{p.fill("neighbour-"+u.Name, fmt.Sprintf("the address of %s (AS %d) in its BGP session with the router; neighbour in the Upstream document fills it in", u.Name, u.ASN))}
	}
	var out []string
	for _, a := range u.Neighbours {
		out = append(out, a.String())
	}
	return out
}

// limits notes what holds for every format, and no line can do.
func (p *page) limits() {
	var room []string
	for _, u := range p.Upstreams {
		many := "as many as you may need"
		if u.MaxRoutes > 0 {
			many = strconv.Itoa(u.MaxRoutes)
		}
		room = append(room, fmt.Sprintf("%s (%s): %s", u.Name, u.ends(), many))
	}
	p.todo("prefix limits: each blackhole counts as a prefix, and most providers close the session above their limit. Ask for room for blackholes at %s", strings.Join(room, ", "))
	p.todo("tags: remove %s from what customers, peers and providers announce to you: none of your neighbours receives a route that has one", words(tagsOf(p.allServices())))
	switch {
	case p.enable == "":
	case p.Again:
		p.todo("session: enable it, if it is still shut down: %s", p.enable)
	default:
		p.todo("session: it is shut down. When every export policy is in place, enable it: %s", p.enable)
	}
}

// try notes how to see what providers hear, where no run of ours has shown it.
func (p *page) try(command string) {
	p.todo("test: before you need it, ask %s for an unused address of yours, and look at what it receives with %q: one route, with its communities and no other", p.upstreamNames(), command)
}

const noStatic = "static routes for single addresses of official prefixes: give them a distance above 200, that of iBGP, or the router goes on forwarding to such an address"

const noAggregate = "aggregates: one with summary-only keeps single addresses in, so that the providers receive nothing: exempt routes with the tags"

func (p *page) upstreamNames() string {
	var out []string
	for _, u := range p.Upstreams {
		out = append(out, u.Name)
	}
	return strings.Join(out, " and ")
}
