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

// An Upstream is a provider that discards traffic on the network's behalf when the router exports a
// blackhole route to it.
type Upstream struct {
	Name string
	ASN  flowspec.ASN
	// Neighbours holds the provider's addresses in its BGP sessions with the router. It is empty if
	// they are unknown.
	Neighbours []netip.Addr
	// MaxRoutes is the number of blackhole routes that the provider accepts at a time, or 0 if it
	// states no limit.
	MaxRoutes int
	Services  []Service
	// Diverts is not empty if the provider is a scrubbing centre, and lists the prefixes that it
	// scrubs. Its only service is then the diversion.
	Diverts []netip.Prefix
}

// A Service is one kind of blackholing that a provider offers. The nodes request it by attaching a
// community, the tag, to a blackhole route.
type Service struct {
	// Name is the provider's name, such as "transit-a", followed by the class if there is one, as
	// in "transit-a/ntp".
	Name string
	// Tag is the standard or large community with which the nodes request the service.
	Tag community.Community
	// Communities holds the communities that the provider expects. They replace the tag on export.
	Communities []community.Community
	// Class is true if the provider discards only one class of packets, such as NTP, instead of all
	// traffic to the address. The router itself then discards no packets.
	Class bool
}

// blackholeLocalPref is the local preference of the blackhole routes for upstreams. It is higher
// than the values that operators give to other blackhole routes.
const blackholeLocalPref = 100_000

const (
	whyAddressSpace = "Accept only host routes inside official prefixes and outside protected blocks and links. " +
		"Generate this configuration again when those change."
	whyTags = "The tidegate nodes select upstreams with tags, which are your own communities. " +
		"Tags are never advertised outside your network."
	whyImportPolicy = "Remove NO_EXPORT so that the route can be sent to the provider. " +
		"On a router without this policy, NO_EXPORT prevents leaks. " +
		"The local preference is higher than that of other blackhole routes, because only the best route is advertised."
	whyDiscard = "Discard route for the blackhole next hop. " +
		"Without it, the next hop is unresolved or follows a default route, and traffic is forwarded instead of discarded."
	whyProviderExport = "Export to the provider only the blackhole routes that are tagged for it, " +
		"with the provider's own communities and MED 0."
	whyLocalPrefMatch = "Match the local preference too, so that a customer's route with a tag cannot reach the provider as a blackhole."
	whyReject         = "Do not advertise these blackhole routes to any other neighbour."
	whyClasses        = "For a packet class, the provider discards only that class and this router discards nothing, " +
		"so the route must not be installed in its forwarding table."
	whyShutdown = "The session starts shut down, " +
		"because blackhole routes would leak to every neighbour that has no export policy for them yet. " +
		"Enable it as described in the list at the end. Generate later versions with --again, or this line withdraws all blackhole routes."
	whyInterval = "By default the router delays updates to an eBGP neighbour by up to 30 seconds, " +
		"which is too slow when a circuit is saturated."
)

// Advice, shared by several formats, on what to do before adding an entry to a neighbour's export
// policy.
const (
	sharedPolicyAdvice  = "if a provider shares one with other neighbours, first give it its own copy"
	neighbourListAdvice = "A neighbour's policy list overrides that of its group, so repeat the group's policies in it"
)

// exportsToUpstreams reports whether the session carries blackhole routes that the router exports
// to providers.
func (p *configWriter) exportsToUpstreams() bool {
	return p.Router.Carries == wanted.Upstream && !p.CarriesDiversions()
}

// writeInitialShutdown writes the given line, which shuts down the sessions of a router that exports
// blackhole routes to providers. It omits the line if Config.Again is set. The argument enable
// tells the operator how to bring the sessions up.
//
// The sessions must start shut down because the router may apply the configuration line by line.
// Routes from the nodes lose NO_EXPORT on import, so they could leak before the export policies are
// in place.
func (p *configWriter) writeInitialShutdown(line, enable string) {
	if !p.exportsToUpstreams() {
		return
	}
	p.enableCommand = enable
	if !p.Again {
		p.addCommentOnce(whyShutdown)
		p.writeLine("%s", line)
	}
}

// services returns services of all upstream providers: those that discard only one class of packets
// if the argument is true, and otherwise those that discard all packets.
func (p *configWriter) services(class bool) []Service {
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

// allServices returns the services that discard all packets, followed by those for classes of
// packets.
func (p *configWriter) allServices() []Service { return append(p.services(false), p.services(true)...) }

// nameSuffix returns the suffix for the names of the service's configuration objects. The suffix is
// based on the tag, which is unique. The service's name could cause collisions: class "b" of a
// provider "transit" and a provider "transit-b" would get the same object names.
func (s Service) nameSuffix() string { return "-" + strings.ReplaceAll(s.Tag.String(), ":", "-") }

// tagsWithCommunityForm returns the tags (communities) of the services that have the given community form,
// standard or large.
func tagsWithCommunityForm(services []Service, form community.Form) []community.Community {
	var out []community.Community
	for _, s := range services {
		if s.Tag.Form == form {
			out = append(out, s.Tag)
		}
	}
	return out
}

// tagCommunityForms returns the community forms that a tag can have. Routers keep a separate list for each
// form.
func tagCommunityForms() []community.Form {
	return []community.Form{community.Standard, community.Large}
}

// filterByCommunityForm returns those of the communities that have the given form, such as standard or
// large.
func filterByCommunityForm(all []community.Community, form community.Form) []community.Community {
	return slices.DeleteFunc(slices.Clone(all), func(c community.Community) bool { return c.Form != form })
}

// An exportRule specifies the communities that a provider receives for a route that carries all of
// the rule's tags.
type exportRule struct {
	name              string // name of its configuration objects
	services          []Service
	tags, communities []community.Community
}

// exportRules returns the export rules for provider u. A route is exported by the first rule whose
// tags it carries. The rules for services that discard all packets come first, followed by a rule
// for every combination of packet classes, largest first. The number of combinations doubles with
// each class, so inventory.Upstream allows only a few classes.
func (p *configWriter) exportRules(u Upstream) []exportRule {
	var out []exportRule
	var classes []Service
	for _, s := range u.Services {
		if s.Class {
			classes = append(classes, s)
			continue
		}
		out = append(out, p.newExportRule(s))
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
				out = append(out, p.newExportRule(some...))
			}
		}
	}
	return out
}

func (p *configWriter) newExportRule(services ...Service) exportRule {
	c := exportRule{name: p.name, services: services}
	for _, s := range services {
		c.name += s.nameSuffix()
		c.tags = append(c.tags, s.Tag)
		for _, m := range s.Communities {
			if !slices.Contains(c.communities, m) {
				c.communities = append(c.communities, m)
			}
		}
	}
	return c
}

// visitPrefixes calls deny for each protected prefix of family f, and then permit for each official
// prefix of that family.
func (p *configWriter) visitPrefixes(f flowspec.Family, deny, permit func(netip.Prefix)) {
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

// hasOfficialPrefix reports whether there is an official prefix of family f. If there is none,
// policies must not refer to that family's prefix list, which may not exist.
func (p *configWriter) hasOfficialPrefix(f flowspec.Family) bool {
	return slices.ContainsFunc(p.Official, func(x netip.Prefix) bool { return x.Addr().Is4() == (f == flowspec.IPv4) })
}

// addressBits returns the length of an address of family f in bits.
func addressBits(f flowspec.Family) int {
	if f == flowspec.IPv4 {
		return 32
	}
	return 128
}

// describeNeighbours returns the provider's session addresses for use in a sentence, or its AS
// number if they are unknown.
func (u Upstream) describeNeighbours() string {
	if len(u.Neighbours) == 0 {
		return fmt.Sprintf("AS %d", u.ASN)
	}
	var out []string
	for _, a := range u.Neighbours {
		out = append(out, a.String())
	}
	return strings.Join(out, " and ")
}

// upstreamNeighbours returns the provider's session addresses, or a placeholder if none is known.
func (p *configWriter) upstreamNeighbours(u Upstream) []string {
	if len(u.Neighbours) == 0 {
		return []string{p.placeholder("neighbour-"+u.Name, fmt.Sprintf("the address of %s (AS %d) in its BGP session with the router; "+
			"set neighbour in the Upstream document to fill it in", u.Name, u.ASN))}
	}
	var out []string
	for _, a := range u.Neighbours {
		out = append(out, a.String())
	}
	return out
}

// addUpstreamTodos adds the to-do items that apply to every format: asking providers about prefix
// limits, removing tags from received routes, and enabling the sessions.
func (p *configWriter) addUpstreamTodos() {
	var limits []string
	for _, u := range p.Upstreams {
		limit := "as many as you may need"
		if u.MaxRoutes > 0 {
			limit = strconv.Itoa(u.MaxRoutes)
		}
		limits = append(limits, fmt.Sprintf("%s (%s): %s", u.Name, u.describeNeighbours(), limit))
	}
	p.addTodo("prefix limits: each blackhole route counts as a prefix, and most providers close the session above their limit. "+
		"Ask each provider to allow this many blackhole routes: %s", strings.Join(limits, ", "))
	p.addTodo("tags: remove %s from routes that you receive from customers, peers and providers, "+
		"because routes with these tags are not advertised to your neighbours", joinWithSpaces(tagsOf(p.allServices())))
	switch {
	case p.enableCommand == "":
	case p.Again:
		p.addTodo("session: enable it, if it is still shut down: %s", p.enableCommand)
	default:
		p.addTodo("session: it is shut down. When every export policy is in place, enable it: %s", p.enableCommand)
	}
}

// addTestTodo adds a to-do item that asks the operator to check, with the given router command,
// which routes the providers receive. It is for formats that have not been tested on a router.
func (p *configWriter) addTestTodo(command string) {
	p.addTodo("test: before an attack, have %s blackhole one of your unused addresses, "+
		"and check with %q that it receives one route, with only its own communities", p.upstreamNames(), command)
}

const staticRouteTodo = "static host routes inside official prefixes: " +
	"give them an administrative distance above 200 (that of iBGP), or the router keeps forwarding to a blackholed address"

const aggregateTodo = "aggregates: summary-only suppresses host routes, so the providers would receive no blackhole routes; " +
	"exempt routes that carry the tags"

func (p *configWriter) upstreamNames() string {
	var out []string
	for _, u := range p.Upstreams {
		out = append(out, u.Name)
	}
	return strings.Join(out, " and ")
}
