package policy

import (
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// ProviderOf returns the upstream of a service: "transit-a" of "transit-a/ntp".
func ProviderOf(service string) string {
	provider, _, _ := strings.Cut(service, "/")
	return provider
}

// OfProvider returns those of the services that an upstream offers.
func OfProvider(services []string, upstream string) []string {
	return slices.DeleteFunc(slices.Clone(services), func(name string) bool { return ProviderOf(name) != upstream })
}

// AsksUpstream reports whether m asks an upstream, for everything or for a class of packets.
func (m *Mitigation) AsksUpstream(upstream string) bool {
	return slices.ContainsFunc(m.Action.Upstream(), func(name string) bool { return ProviderOf(name) == upstream })
}

// UpstreamClaims yields the claims to each route that asks an upstream.
func (s *State) UpstreamClaims(upstream string) iter.Seq[[]Claim] {
	return func(yield func([]Claim) bool) {
		for _, all := range [...]netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)} {
			for r := range s.routes.ValuesUnder([]byte(wanted.UpstreamKey(all))[:2]) { // without the prefix length
				if slices.ContainsFunc(r.owners, func(o Claim) bool { return o.Mitigation.AsksUpstream(upstream) }) && !yield(r.owners) {
					return
				}
			}
		}
	}
}

// services are what all upstreams do for us, by name.
func (s *State) services() []wanted.Service {
	var out []wanted.Service
	for d := range s.inv.Upstreams() {
		out = append(out, servicesOf(d)...)
	}
	slices.SortFunc(out, func(a, b wanted.Service) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// servicesOf are what an upstream does for us: everything, and each of its classes. What has no tag, in an old log, cannot be asked for.
func servicesOf(d *inventory.Upstream) []wanted.Service {
	var out []wanted.Service
	add := func(name, tag string) {
		if c, err := community.Parse(tag); err == nil {
			out = append(out, wanted.Service{Name: name, Tag: c, Routers: EdgeRouters(d)})
		}
	}
	add(d.Name, d.Tag)
	for i := range d.Classes {
		add(d.Name+"/"+d.Classes[i].Name, d.Classes[i].Tag)
	}
	return out
}

// EdgeRouters returns the edge routers that reach an upstream, by name; one with two sessions to it is listed twice.
func EdgeRouters(d *inventory.Upstream) []string {
	var out []string
	for _, r := range d.Routers {
		out = append(out, r.Router)
	}
	return space.SortedSet(out, strings.Compare)
}

// servicesAsked are what the owners of a route ask for together. Where one has a provider discard everything, classes that others ask it for
// add nothing.
func servicesAsked(owners []Claim) []string {
	var all []string
	for _, o := range owners {
		all = append(all, o.Mitigation.Action.Upstream()...)
	}
	all = space.SortedSet(all, strings.Compare)
	return slices.DeleteFunc(slices.Clone(all), func(name string) bool { return name != ProviderOf(name) && slices.Contains(all, ProviderOf(name)) })
}

// ask appends what edge routers are to pass on for the address of r. Each hears one route, for all services that it reaches and that an
// owner asks for whose deadline has not come. It is not announced for longer than each of them is asked for.
func (r *route) ask(routes []*wanted.Route, upstreams []wanted.Service, in *WantedInput, next *wanted.Instant) []*wanted.Route {
	deadlines := r.deadlines(in, next)
	var live []Claim
	until := map[string]wanted.Instant{} // by service
	for i, o := range r.owners {
		if deadlines[i] <= in.Now && in.Deadline != nil {
			continue
		}
		live = append(live, o)
		for _, name := range o.Mitigation.Action.Upstream() {
			until[name] = max(until[name], deadlines[i])
		}
	}
	asked := servicesAsked(live)
	byRouter := map[string][]string{}
	for _, v := range upstreams {
		if slices.Contains(asked, v.Name) {
			for _, router := range v.Routers {
				byRouter[router] = append(byRouter[router], v.Name)
			}
		}
	}
	alike := map[string]*wanted.Route{} // by services
	for _, router := range slices.Sorted(maps.Keys(byRouter)) {
		names := byRouter[router]
		w := alike[strings.Join(names, ",")]
		if w == nil {
			w = r.wire(live[0])
			w.Upstreams, w.NotAfter = names, until[names[0]]
			for _, name := range names {
				w.NotAfter = min(w.NotAfter, until[name])
			}
			alike[strings.Join(names, ",")] = w
			routes = append(routes, w)
		}
		w.Groups = append(w.Groups, router)
	}
	return routes
}

// Asked returns what a router passes on for a key, by name: upstreams and classes of them. An empty router stands for all together.
func (s *State) Asked(k flowspec.Key, router string) []string {
	r, ok := s.routes.Get([]byte(k))
	if !ok {
		return nil
	}
	return slices.DeleteFunc(servicesAsked(r.owners), func(service string) bool {
		d, known := s.Upstream(ProviderOf(service))
		return router != "" && !(known && slices.Contains(EdgeRouters(d), router))
	})
}
