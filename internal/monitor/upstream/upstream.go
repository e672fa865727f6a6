// Package upstream knows how full the links to providers are, and what the providers are asked to discard. The leader hears how much arrives
// from detectors and scripts (package api), and from the routers and the store of flows, which the Watcher here asks. Nothing of it is in the log.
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
)

// absurd is how many times the capacity nobody is believed: the unit is wrong, or the document is old.
const absurd = 2

// Cluster is what the leader knows; *controller.Controller is one.
type Cluster interface {
	State() *policy.State
	Leader() (m controller.Member, self, known bool)
	ReportLoad(l policy.LinkLoad)
	Loads() []policy.LinkLoad
}

// Absurd reports whether more is said to arrive than the links can carry.
func Absurd(u *inventory.Upstream, rate flowspec.BytesPerSecond) bool {
	return u.Capacity > 0 && rate > absurd*u.Capacity
}

// LoadOf returns what arrives from an upstream, as somebody said it lately; false: it is not known. Of several who measure the greatest load
// counts: each may miss a part.
func LoadOf(u *inventory.Upstream, loads []policy.LinkLoad, now time.Time) (load policy.LinkLoad, known bool) {
	isFresh := func(l policy.LinkLoad) bool { return now.Sub(l.At) <= policy.LoadFreshness }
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
	return load, known
}

// Route is an address whose traffic an upstream is asked to discard.
type Route struct {
	Prefix  netip.Prefix
	Classes []string             // of packets, sorted; empty: everything
	For     []*policy.Mitigation // that ask for it
}

// Asked returns what the upstreams are asked to discard, by their names.
func Asked(st *policy.State) map[string][]Route {
	out := make(map[string][]Route)
	for _, first := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		for k, r := range st.RoutesAfter(wanted.UpstreamKey(netip.PrefixFrom(first, 0))) {
			p, kind := wanted.UnicastPrefix(k)
			if kind != wanted.Upstream || p.Addr().Is4() != first.Is4() {
				break // those routes follow each other
			}
			for name, one := range askedBy(st, r) {
				one.Prefix = p
				out[name] = append(out[name], *one)
			}
		}
	}
	return out
}

// askedBy returns what the owners of a route ask for, by upstream.
func askedBy(st *policy.State, r *policy.RouteState) map[string]*Route {
	out := make(map[string]*Route)
	for _, id := range r.Owners {
		m, ok := st.Mitigation(id)
		if !ok {
			continue
		}
		for _, service := range m.Action.Upstream() {
			name, class, _ := strings.Cut(service, "/") // no class: everything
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
		if slices.Sort(one.Classes); one.Classes[0] == "" {
			one.Classes = nil
		}
	}
	return out
}

// Until is when the route is lifted or ends, if nothing else happens: once the last of the mitigations does not ask for it any more.
func (r *Route) Until() time.Time {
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
