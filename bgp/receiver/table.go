package receiver

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// SessionID numbers the sessions of a Router in the order in which they came up, from 1.
type SessionID uint64

// Route is a FlowSpec rule or a unicast route, with its path attributes.
type Route struct {
	// Key identifies the route. For a unicast route, it consists of the AFI octet, a zero octet and
	// the NLRI.
	Key flowspec.Key
	// Rule holds the match and the actions decoded from extended communities. A unicast route has
	// no match.
	Rule flowspec.Rule
	// Unicast is true for a unicast route (SAFI 1), which uses the fields Prefix and NextHop. It is
	// false for a FlowSpec rule.
	Unicast       bool
	Prefix        netip.Prefix
	NextHop       netip.Addr
	MED           uint32
	HasMED        bool
	Origin        uint8  // 0 is IGP
	LocalPref     uint32 // 0 if absent
	ASPath        []flowspec.ASN
	NextHopLength int
	Communities   []uint32
	Large         [][3]uint32
	Extended      [][8]byte
	Extended6     [][20]byte // IPv6 address specific (RFC 5701)

	Session  SessionID
	From     netip.Addr // router ID of the announcing speaker
	External bool       // received over eBGP
	Since    time.Time  // when this version was received
}

// Table holds the current routes of a Router: for each key, one Route per session that announces
// it.
type Table struct {
	routes map[flowspec.Key]map[SessionID]Route
}

// Len returns the number of keys that at least one session announces.
func (t Table) Len() int { return len(t.routes) }

// Has reports whether at least one session announces k.
func (t Table) Has(k flowspec.Key) bool { return len(t.routes[k]) > 0 }

// Keys returns the keys that at least one session announces, in ascending order.
func (t Table) Keys() []flowspec.Key {
	out := make([]flowspec.Key, 0, len(t.routes))
	for k := range t.routes {
		out = append(out, k)
	}
	slices.Sort(out)
	return out
}

// Paths returns the routes for k, best first.
func (t Table) Paths(k flowspec.Key) []Route {
	out := make([]Route, 0, len(t.routes[k]))
	for _, r := range t.routes[k] {
		out = append(out, r)
	}
	slices.SortFunc(out, comparePaths)
	return out
}

// Best returns the best route for k, and false if there is none.
func (t Table) Best(k flowspec.Key) (Route, bool) {
	if paths := t.Paths(k); len(paths) > 0 {
		return paths[0], true
	}
	return Route{}, false
}

// Matching calls f with the best route of each FlowSpec rule that matches p, in unspecified order,
// until f returns false. It skips unicast routes.
func (t Table) Matching(p *flowspec.Packet, f func(Route) bool) {
	for k, paths := range t.routes {
		for _, r := range paths {
			if !r.Unicast && r.Rule.Match.Matches(p) {
				best, _ := t.Best(k)
				if !f(best) {
					return
				}
			}
			break // all paths of a key match the same packets
		}
	}
}

// clone returns a copy of t that later updates do not affect.
func (t Table) clone() Table {
	c := Table{routes: make(map[flowspec.Key]map[SessionID]Route, len(t.routes))}
	for k, paths := range t.routes {
		m := make(map[SessionID]Route, len(paths))
		maps.Copy(m, paths)
		c.routes[k] = m
	}
	return c
}

// comparePaths orders the routes of one key, best first. It follows RFC 4271 section 9.1.2.2 as far
// as it applies to directly announced FlowSpec rules: highest LOCAL_PREF (9.1.1), shortest AS_PATH
// (a), lowest ORIGIN (b), lowest MED if the neighbouring AS is the same, with a missing MED as 0
// (c), eBGP before iBGP (d), and lowest router ID (f).
//
// The distance to the next hop (e) does not apply, because FlowSpec has no next hop. Many routers
// prefer the oldest eBGP path before (f). This one does not, so that results are reproducible.
func comparePaths(a, b Route) int {
	med := 0
	if neighbourAS(a) == neighbourAS(b) {
		med = cmp.Compare(a.MED, b.MED)
	}
	kind := 0
	if a.External != b.External {
		kind = 1
		if a.External {
			kind = -1
		}
	}
	return cmp.Or(
		cmp.Compare(b.LocalPref, a.LocalPref),
		cmp.Compare(len(a.ASPath), len(b.ASPath)),
		cmp.Compare(a.Origin, b.Origin),
		med,
		kind,
		a.From.Compare(b.From),
		cmp.Compare(a.Session, b.Session),
	)
}

// neighbourAS returns the first AS in the path of r, or 0 if the path is empty.
func neighbourAS(r Route) flowspec.ASN {
	if len(r.ASPath) == 0 {
		return 0
	}
	return r.ASPath[0]
}
