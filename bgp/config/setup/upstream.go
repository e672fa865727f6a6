package setup

import (
	"fmt"
	"net/netip"
	"slices"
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

// CarriesDiversions reports whether the router passes the session's routes to a scrubbing centre.
func (c *Config) CarriesDiversions() bool {
	return slices.ContainsFunc(c.Upstreams, func(u Upstream) bool { return len(u.Diverts) > 0 })
}

// Exports reports whether the session carries blackhole routes that the router exports to
// providers.
func (v *view) Exports() bool { return v.Router.Carries == wanted.Upstream && !v.CarriesDiversions() }

// StartsShutDown reports whether the configuration shuts the sessions down. The router may apply it
// line by line, and routes from the nodes lose NO_EXPORT on import, so they could leak before the
// export policies are in place.
func (v *view) StartsShutDown() bool { return v.Exports() && !v.Again }

// LocalPref returns the local preference of the blackhole routes for providers. It is higher than
// the values that operators give to other blackhole routes.
func (*view) LocalPref() int { return 100_000 }

// DiscardTags returns the tags of the services that discard all packets.
func (v *view) DiscardTags() communityList { return v.tagsOf(false) }

// ClassTags returns the tags of the services that discard only one class of packets.
func (v *view) ClassTags() communityList { return v.tagsOf(true) }

// Tags returns the tags of all services.
func (v *view) Tags() communityList { return append(v.DiscardTags(), v.ClassTags()...) }

func (v *view) tagsOf(class bool) (tags communityList) {
	for _, u := range v.Upstreams {
		for _, s := range u.Services {
			if s.Class == class {
				tags = append(tags, s.Tag)
			}
		}
	}
	return tags
}

// A provider is an Upstream with methods for the templates.
type provider struct{ Upstream }

// Providers returns the upstreams.
func (v *view) Providers() (all []provider) {
	for _, u := range v.Upstreams {
		all = append(all, provider{u})
	}
	return all
}

// ProviderNames returns the providers' names for use in a sentence.
func (v *view) ProviderNames() string {
	var names []string
	for _, u := range v.Upstreams {
		names = append(names, u.Name)
	}
	return strings.Join(names, " and ")
}

// ProviderAddresses returns the provider's session addresses, or a placeholder if none is known.
func (v *view) ProviderAddresses(p provider) []string {
	if len(p.Neighbours) > 0 {
		return texts(p.Neighbours)
	}
	return []string{v.placeholder("neighbour-"+p.Name, "the address of %s (AS %d) in its BGP session with the router; "+
		"set neighbour in the Upstream document to fill it in", p.Name, p.ASN)}
}

// Sessions returns the provider's session addresses for use in a sentence, or its AS number if they
// are unknown.
func (p provider) Sessions() string {
	if len(p.Neighbours) == 0 {
		return fmt.Sprintf("AS %d", p.ASN)
	}
	return join(" and ", p.Neighbours)
}

// Tags returns the tags of the provider's services.
func (p provider) Tags() communityList { return newExportRule(p.Services...).Tags }

// An exportRule specifies the communities that a provider receives for a route that carries all of
// the rule's tags.
type exportRule struct{ Tags, Communities communityList }

// ID returns the rule's part of the names of configuration objects. It is based on the tags, which
// are unique. The services' names could cause collisions: class "b" of a provider "transit" and a
// provider "transit-b" would get the same object names.
func (r exportRule) ID() string { return strings.ReplaceAll(join("-", r.Tags), ":", "-") }

// Rules returns the provider's export rules. A route is exported by the first rule whose tags it
// carries. The rules for services that discard all packets come first, followed by a rule for every
// combination of packet classes, largest first. The number of combinations doubles with each class,
// so inventory.Upstream allows only a few classes.
func (p provider) Rules() []exportRule {
	var out []exportRule
	var classes []Service
	for _, s := range p.Services {
		if s.Class {
			classes = append(classes, s)
			continue
		}
		out = append(out, newExportRule(s))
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
				out = append(out, newExportRule(some...))
			}
		}
	}
	return out
}

func newExportRule(services ...Service) exportRule {
	var r exportRule
	for _, s := range services {
		r.Tags = append(r.Tags, s.Tag)
		for _, c := range s.Communities {
			if !slices.Contains(r.Communities, c) {
				r.Communities = append(r.Communities, c)
			}
		}
	}
	return r
}

// A communityList prints with spaces between its communities.
type communityList []community.Community

func (l communityList) String() string { return join(" ", l) }

func (l communityList) ofForm(form community.Form) communityList {
	return slices.DeleteFunc(slices.Clone(l), func(c community.Community) bool { return c.Form != form })
}

// Standard returns the standard communities.
func (l communityList) Standard() communityList { return l.ofForm(community.Standard) }

// Large returns the large communities.
func (l communityList) Large() communityList { return l.ofForm(community.Large) }

// Targets returns the route targets, without their type.
func (l communityList) Targets() []string {
	return strings.Fields(strings.ReplaceAll(l.ofForm(community.Target).String(), "rt:", ""))
}

// Origins returns the route origins, without their type.
func (l communityList) Origins() []string {
	return strings.Fields(strings.ReplaceAll(l.ofForm(community.Origin).String(), "ro:", ""))
}

// A tagKind holds the standard or the large communities among some tags. Routers keep a separate
// list for each kind.
type tagKind struct {
	Index   int // 0 for standard and 1 for large communities
	Form    community.Form
	Keyword string
	List    communityList
}

// Kinds returns the kinds that occur among the tags in l.
func (l communityList) Kinds() []tagKind {
	kinds := []tagKind{{0, community.Standard, "community", l.Standard()}, {1, community.Large, "large-community", l.Large()}}
	return slices.DeleteFunc(kinds, func(k tagKind) bool { return len(k.List) == 0 })
}
