package policy

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// UpstreamClaims yields the claims of each route that asks the named upstream to discard traffic.
func (s *State) UpstreamClaims(upstream string) iter.Seq[[]record.Claim] {
	return func(yield func([]record.Claim) bool) {
		for _, all := range [...]netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)} {
			for r := range s.routes.ValuesUnder([]byte(wanted.UpstreamKey(all))[:2]) {
				// The scan uses only the first two bytes of the key, which exclude the prefix
				// length, so it finds all upstream routes of the address family.
				if slices.ContainsFunc(r.owners, func(o record.Claim) bool { return o.Mitigation.AsksUpstream(upstream) }) && !yield(r.owners) {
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
func requestedBlackholeServices(owners []record.Claim) []string {
	var all []string
	for _, o := range owners {
		all = append(all, o.Mitigation.Action.Upstream()...)
	}
	all = space.SortedSet(all, strings.Compare)
	return slices.DeleteFunc(slices.Clone(all), func(name string) bool {
		return name != record.ProviderOf(name) && slices.Contains(all, record.ProviderOf(name))
	})
}

// appendUpstreamRoutes appends the blackhole routes that edge routers pass on to upstreams for the
// prefix of r. Each edge router receives one route. The route lists those blackhole services of the
// router's upstreams that an unexpired mitigation requests. Its NotAfter is the earliest time at
// which one of these services is no longer requested.
func (r *route) appendUpstreamRoutes(routes []*wanted.Route, upstreams []wanted.Service, in *WantedInput, next *wanted.Instant) []*wanted.Route {
	deadlines := r.ownerDeadlines(in, next)
	var live []record.Claim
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
		d, known := s.Upstream(record.ProviderOf(service))
		return router != "" && !(known && slices.Contains(EdgeRouters(d), router))
	})
}

// Fills reports whether the load l reaches FullShare of its upstream's present capacity.
func (s *State) Fills(l record.LinkLoad) bool {
	u, ok := s.Upstream(l.Upstream)
	if !ok {
		return false
	}
	capacity := l.Present(u).Capacity
	return capacity > 0 && l.Rate >= record.FullShare*capacity
}

// Unrelieved returns a refusal if earlier blackholes have failed to relieve the full circuit that l
// measures. Policies must then not blackhole more addresses at that upstream. Otherwise it returns
// the zero Reason.
func (s *State) Unrelieved(l record.LinkLoad) reason.Reason {
	var ids []record.MitigationID
	for claims := range s.UpstreamClaims(l.Upstream) {
		i := slices.IndexFunc(claims, func(o record.Claim) bool {
			return slices.Contains(o.Mitigation.Action.Upstream(), l.Upstream) && o.Mitigation.UpstreamRequestedAt().After(l.Relieved)
		})
		if i >= 0 {
			ids = append(ids, claims[i].Mitigation.ID)
		}
	}
	ids = space.SortedSet(ids, cmp.Compare)
	if len(ids) < record.MaxIneffectiveBlackholes {
		return reason.Reason{}
	}
	return reason.NoRelief.Textf("the blackholes of %s did not relieve the circuit to %s, so policies add no more: "+
		"check the BGP session with the provider and call them, or blackhole manually", record.MitigationList(ids), l.Upstream)
}

// LastAsked returns the time of the latest active blackhole request to an upstream. It ignores a
// request if an earlier request already discards the same traffic. It returns the zero time if
// there is none.
func (s *State) LastAsked(upstream string) time.Time {
	var last time.Time
	for claims := range s.UpstreamClaims(upstream) {
		for _, o := range claims {
			at := o.Mitigation.UpstreamRequestedAt()
			if o.Mitigation.AsksUpstream(upstream) && at.After(last) && !slices.ContainsFunc(claims, func(p record.Claim) bool {
				return p.Mitigation.UpstreamRequestedAt().Before(at) && p.Mitigation.AsksAllOf(o.Mitigation, upstream)
			}) {
				last = at
			}
		}
	}
	return last
}

// AwaitedCircuits returns the upstreams of which one must have a full circuit before the next
// escalation step of m is due. A diversion relieves every circuit other than the return path from a
// scrubbing centre. For all other steps, the result is that of NextAsks.
func (s *State) AwaitedCircuits(m *record.Mitigation) []string {
	if !m.DivertsNext() {
		return m.NextAsks()
	}
	var out []string
	for d := range s.Upstreams() {
		if !d.Scrubs() {
			out = append(out, d.Name)
		}
	}
	return out
}

// CheckTags returns a violation for each tag of an upstream that belongs to another network.
func (s *State) CheckTags(d *inventory.Upstream) []reason.Violation { return s.inv.CheckTags(d) }

// MissingSession returns the reason why no route of family f can reach a scrubbing centre, and the
// remedy, or empty strings.
func (s *State) MissingSession(d *inventory.Upstream, f flowspec.Family) (problem, fix string) {
	return s.inv.MissingSession(d, f)
}
