// Package upstream measures the load on the transit links to upstream providers, and lists the
// prefixes whose traffic the providers are asked to discard.
//
// The leader receives load reports from detectors and scripts through package api, and from a
// Watcher, which package node runs to poll the routers and the flow store. The reports are not
// stored in the raft log. Package api and the metrics Collector read the results through LoadOf and
// RequestedRoutes, and the Watcher passes them to the incident store.
package upstream

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// maxPlausibleLoadFactor is the multiple of an upstream's capacity above which a reported load is
// rejected. Such a load means that the unit is wrong or that the configured capacity is outdated.
const maxPlausibleLoadFactor = 2

// Cluster provides the replicated state and stores load reports on the leader. It is implemented by
// *controller.Controller.
type Cluster interface {
	State() *policy.State
	Leader() (m controller.Member, self, known bool)
	ReportLoad(l record.LinkLoad)
	Loads() []record.LinkLoad
}

// IsImplausible reports whether rate exceeds twice the configured capacity of u. It returns false
// if no capacity is configured.
func IsImplausible(u *inventory.Upstream, rate flowspec.BytesPerSecond) bool {
	return u.Capacity > 0 && rate > maxPlausibleLoadFactor*u.Capacity
}

// LoadOf returns the inbound load of u from the recent reports in loads, and false if there is
// none. Fresh reports take precedence over older ones. Among equally fresh reports it picks the
// highest, because each source may miss part of the traffic.
func LoadOf(u *inventory.Upstream, loads []record.LinkLoad, now time.Time) (load record.LinkLoad, known bool) {
	isFresh := func(l record.LinkLoad) bool { return now.Sub(l.At) <= record.LoadFreshness }
	for _, l := range loads {
		if l.Upstream != u.Name || now.Sub(l.At) > controller.LoadsRemembered {
			continue
		}
		fresher := isFresh(l) && !isFresh(load)
		equallyFreshAndHigher := isFresh(l) == isFresh(load) && l.Rate > load.Rate
		if !known || fresher || equallyFreshAndHigher {
			load, known = l, true
		}
	}
	for _, l := range loads {
		// Only the routers report a speed, and it applies to the other sources too.
		if l.Upstream == u.Name && l.Speed > 0 && isFresh(l) && load.Rate <= maxLoadOfSpeed*l.Speed {
			load.Speed = l.Speed
		}
	}
	return load, known
}

// Route describes a prefix whose traffic an upstream is asked to discard.
type Route struct {
	Prefix netip.Prefix
	// Classes lists the packet classes to discard, sorted. It is empty if all traffic is discarded.
	Classes []string
	// For lists the mitigations that request the route.
	For []*record.Mitigation
}

// RequestedRoutes returns the routes that ask upstreams to discard traffic, keyed by upstream name.
func RequestedRoutes(st *policy.State) map[string][]Route {
	out := make(map[string][]Route)
	for _, first := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		for k, r := range st.RoutesAfter(wanted.UpstreamKey(netip.PrefixFrom(first, 0))) {
			p, kind := wanted.UnicastPrefix(k)
			if kind != wanted.Upstream || p.Addr().Is4() != first.Is4() {
				break // The upstream routes of one address family are contiguous in key order.
			}
			for name, one := range routesByUpstream(st, r) {
				one.Prefix = p
				out[name] = append(out[name], *one)
			}
		}
	}
	return out
}

// routesByUpstream returns the discard requests of the mitigations that own r, keyed by upstream
// name. It leaves Route.Prefix unset.
func routesByUpstream(st *policy.State, r *policy.RouteState) map[string]*Route {
	out := make(map[string]*Route)
	for _, id := range r.Owners {
		m, ok := st.Mitigation(id)
		if !ok {
			continue
		}
		for _, service := range m.Action.Upstream() {
			name, class, _ := strings.Cut(service, "/") // An empty class means all traffic.
			one := out[name]
			if one == nil {
				one = &Route{}
				out[name] = one
			}
			if !slices.Contains(one.For, m) {
				one.For = append(one.For, m)
			}
			if !slices.Contains(one.Classes, class) {
				one.Classes = append(one.Classes, class)
			}
		}
	}
	for _, one := range out {
		slices.Sort(one.Classes)
		if one.Classes[0] == "" {
			one.Classes = nil
		}
	}
	return out
}

// EndTime returns the time at which the last of the route's mitigations is scheduled to stop
// requesting it, because the mitigation expires or its hold period ends.
func (r *Route) EndTime() time.Time {
	var last time.Time
	for _, m := range r.For {
		end := m.Expires
		if until, held := m.HeldUntil(); held {
			end = until
		}
		if end.After(last) {
			last = end
		}
	}
	return last
}
