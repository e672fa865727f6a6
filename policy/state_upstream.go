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

// ProviderOf returns the name of the upstream that offers a service, such as "transit-a" for
// "transit-a/ntp".
func ProviderOf(service string) string {
	provider, _, _ := strings.Cut(service, "/")
	return provider
}

// OfProvider returns the elements of services that belong to the named upstream.
func OfProvider(services []string, upstream string) []string {
	return slices.DeleteFunc(slices.Clone(services), func(name string) bool { return ProviderOf(name) != upstream })
}

// AsksUpstream reports whether m asks the named upstream to discard traffic, either entirely or for
// a class of packets.
func (m *Mitigation) AsksUpstream(upstream string) bool {
	return slices.ContainsFunc(m.Action.Upstream(), func(name string) bool { return ProviderOf(name) == upstream })
}

// UpstreamClaims yields the claims of each route that asks the named upstream to discard traffic.
func (s *State) UpstreamClaims(upstream string) iter.Seq[[]Claim] {
	return func(yield func([]Claim) bool) {
		for _, all := range [...]netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)} {
			for r := range s.routes.ValuesUnder([]byte(wanted.UpstreamKey(all))[:2]) {
				// The scan uses only the first two bytes of the key, which exclude the prefix
				// length, so it finds all upstream routes of the address family.
				if slices.ContainsFunc(r.owners, func(o Claim) bool { return o.Mitigation.AsksUpstream(upstream) }) && !yield(r.owners) {
					return
				}
			}
		}
	}
}

// upstreamServices returns the blackhole services of all upstreams, sorted by name.
func (s *State) upstreamServices() []wanted.Service {
	var out []wanted.Service
	for d := range s.inv.Upstreams() {
		out = append(out, servicesOfUpstream(d)...)
	}
	slices.SortFunc(out, func(a, b wanted.Service) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// servicesOfUpstream returns the blackhole services of one upstream: one for all traffic, and one
// for each packet class. It omits services without a valid community tag, which old logs may
// contain.
func servicesOfUpstream(d *inventory.Upstream) []wanted.Service {
	var out []wanted.Service
	add := func(name, tag string) {
		if c, err := community.Parse(tag); err == nil {
			out = append(out, wanted.Service{Name: name, Tag: c, Routers: EdgeRouters(d), Diverts: d.Diverts})
		}
	}
	add(d.Name, d.Tag)
	for i := range d.Classes {
		add(d.Name+"/"+d.Classes[i].Name, d.Classes[i].Tag)
	}
	return out
}

// EdgeRouters returns the sorted names of the edge routers that connect to an upstream, without
// duplicates.
func EdgeRouters(d *inventory.Upstream) []string {
	var out []string
	for _, r := range d.Routers {
		out = append(out, r.Router)
	}
	return space.SortedSet(out, strings.Compare)
}

// requestedBlackholeServices returns the sorted union of the upstream blackhole services that the claims
// request. If one claim asks a provider to discard everything, the packet classes of that provider
// are omitted as redundant.
func requestedBlackholeServices(owners []Claim) []string {
	var all []string
	for _, o := range owners {
		all = append(all, o.Mitigation.Action.Upstream()...)
	}
	all = space.SortedSet(all, strings.Compare)
	return slices.DeleteFunc(slices.Clone(all), func(name string) bool { return name != ProviderOf(name) && slices.Contains(all, ProviderOf(name)) })
}

// appendUpstreamRoutes appends the blackhole routes that edge routers pass on to upstreams for the
// prefix of r. Each edge router receives one route. The route lists those blackhole services of the
// router's upstreams that an unexpired mitigation requests. Its NotAfter is the earliest time at
// which one of these services is no longer requested.
func (r *route) appendUpstreamRoutes(routes []*wanted.Route, upstreams []wanted.Service, in *WantedInput, next *wanted.Instant) []*wanted.Route {
	deadlines := r.ownerDeadlines(in, next)
	var live []Claim
	until := map[string]wanted.Instant{} // latest deadline of each service
	for i, o := range r.owners {
		if deadlines[i] <= in.Now && in.Deadline != nil {
			continue
		}
		live = append(live, o)
		for _, name := range o.Mitigation.Action.Upstream() {
			until[name] = max(until[name], deadlines[i])
		}
	}
	asked := requestedBlackholeServices(live)
	byRouter := map[string][]string{}
	for _, v := range upstreams {
		if slices.Contains(asked, v.Name) {
			for _, router := range v.Routers {
				byRouter[router] = append(byRouter[router], v.Name)
			}
		}
	}
	byServices := map[string]*wanted.Route{} // keyed by the joined service names
	for _, router := range slices.Sorted(maps.Keys(byRouter)) {
		names := byRouter[router]
		w := byServices[strings.Join(names, ",")]
		if w == nil {
			w = r.speakerRoute(live[0])
			w.Upstreams, w.NotAfter = names, until[names[0]]
			for _, name := range names {
				w.NotAfter = min(w.NotAfter, until[name])
			}
			byServices[strings.Join(names, ",")] = w
			routes = append(routes, w)
		}
		w.Groups = append(w.Groups, router)
	}
	return routes
}

// Asked returns the sorted names of the upstream services that an edge router requests for key k.
// If router is empty, it returns the services of all edge routers together.
func (s *State) Asked(k flowspec.Key, router string) []string {
	r, ok := s.routes.Get([]byte(k))
	if !ok {
		return nil
	}
	return slices.DeleteFunc(requestedBlackholeServices(r.owners), func(service string) bool {
		d, known := s.Upstream(ProviderOf(service))
		return router != "" && !(known && slices.Contains(EdgeRouters(d), router))
	})
}
