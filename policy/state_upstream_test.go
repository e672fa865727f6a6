package policy

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// provider returns an upstream that is connected to the given edge routers and has a class for NTP.
// Its tags are 64500:900n and 64500:910n.
func provider(name string, n int, routers ...string) *inventory.Upstream {
	d := &inventory.Upstream{
		Name: name, ASN: 64510, Capacity: 1.25e9, Tag: fmt.Sprintf("64500:900%d", n), Communities: []string{"64510:666"},
		Classes: []inventory.UpstreamClass{{
			Name: "ntp", Protocol: 17, SourcePorts: []flowspec.Range{flowspec.One(123)}, Tag: fmt.Sprintf("64500:910%d", n), Communities: []string{"64510:123"},
		}},
	}
	for _, r := range routers {
		d.Routers = append(d.Routers, inventory.UpstreamRouter{Router: r})
	}
	return d
}

// viaUpstreams returns an option that makes a mitigation request blackholes from upstreams through
// edges. Both are comma-separated lists.
func viaUpstreams(upstreams, edges string) func(*record.Mitigation) {
	return func(m *record.Mitigation) {
		m.Action, m.Edges = attack.Action{Kind: attack.RTBH, Upstreams: upstreams}, strings.Split(edges, ",")
		m.Rules = []flowspec.Rule{{Match: flowspec.Match{Family: flowspec.IPv4, Components: m.Rules[0].Match.Components[:1]}}}
	}
}

// TestEdgeRouterGetsOneBlackholeRoutePerAddress checks that an edge router gets one blackhole route
// per address. The route must list the upstream services of all mitigations whose deadline has not
// passed.
func TestEdgeRouterGetsOneBlackholeRoutePerAddress(t *testing.T) {
	t.Parallel()
	docs := []Change{
		&PutDocument{provider("a", 1, "e2", "e1")}, &PutDocument{provider("b", 2, "e2")}, &PutDocument{provider("c", 3, "e3")},
	}
	// The deadline of M1 is 100, and that of M2 is 200. The numbers in a row are the current time
	// and the expected Wanted.Next.
	for _, row := range []struct {
		name string
		ms   []*record.Mitigation
		now  wanted.Instant
		want string // as "routers: services until deadline"
		next wanted.Instant
	}{
		{"one upstream", []*record.Mitigation{testMitigation(1, viaUpstreams("a", "e1,e2"))}, 50, "e1 e2: a until 100", 100},
		{"two of one mitigation", []*record.Mitigation{testMitigation(1, viaUpstreams("a,b", "e1,e2"))}, 50, "e1: a until 100; e2: a b until 100", 100},
		{"two of two mitigations", []*record.Mitigation{testMitigation(1, viaUpstreams("a", "e1,e2")), testMitigation(2, viaUpstreams("b", "e2"))}, 50, "e1: a until 100; e2: a b until 100", 100},
		{"the first is over", []*record.Mitigation{testMitigation(1, viaUpstreams("a", "e1,e2")), testMitigation(2, viaUpstreams("b", "e2"))}, 100, "e2: b until 200", 200},
		{"one upstream of two mitigations", []*record.Mitigation{testMitigation(1, viaUpstreams("a", "e1,e2")), testMitigation(2, viaUpstreams("a", "e1,e2"))}, 50, "e1 e2: a until 200", 100},
		{"a class", []*record.Mitigation{testMitigation(1, viaUpstreams("a/ntp", "e1,e2"))}, 50, "e1 e2: a/ntp until 100", 100},
		{"a class of a provider that discards everything", []*record.Mitigation{testMitigation(1, viaUpstreams("a", "e1,e2")), testMitigation(2, viaUpstreams("a/ntp,c", "e1,e2,e3"))}, 50, "e1 e2: a until 100; e3: c until 200", 100},
		{"then the class alone", []*record.Mitigation{testMitigation(1, viaUpstreams("a", "e1,e2")), testMitigation(2, viaUpstreams("a/ntp,c", "e1,e2,e3"))}, 100, "e1 e2: a/ntp until 200; e3: c until 200", 200},
		{"all are over", []*record.Mitigation{testMitigation(1, viaUpstreams("a", "e1,e2"))}, 100, "", 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			cs := slices.Clone(docs)
			for _, m := range row.ms {
				cs = append(cs, &PutMitigation{m})
			}
			w := apply(t, NewState(), 1, cs...).Wanted(WantedInput{
				Deadline: func(m *record.Mitigation) wanted.Instant { return wanted.Instant(100 * m.ID) }, Now: row.now,
			})
			var got []string
			for _, r := range w.Set.Routes {
				if r.Kind != wanted.Upstream || r.Key != wanted.UpstreamKey(netip.MustParsePrefix("203.0.113.1/32")) || len(r.Rule.Actions) > 0 {
					t.Errorf("route = %+v, want an upstream route for 203.0.113.1/32 without actions", r)
				}
				got = append(got, fmt.Sprintf("%s: %s until %d", strings.Join(r.Groups, " "), strings.Join(r.Upstreams, " "), r.NotAfter))
			}
			assertEqual(t, "routes", strings.Join(got, "; "), row.want)
			assertEqual(t, "Wanted.Next", w.Next, row.next)
			var services []string
			for _, v := range w.Set.Upstreams {
				services = append(services, fmt.Sprint(v.Name, " ", v.Tag, " ", len(v.Routers)))
			}
			assertEqual(t, "services", services, []string{"a 64500:9001 2", "a/ntp 64500:9101 2", "b 64500:9002 1", "b/ntp 64500:9102 1", "c 64500:9003 1", "c/ntp 64500:9103 1"})
		})
	}
}

// TestUpstreamRoutesCountOnlyAtTheirRouters checks that an upstream route is counted at the edge
// routers that receive it, and at no other router.
func TestUpstreamRoutesCountOnlyAtTheirRouters(t *testing.T) {
	t.Parallel()
	// M1 and M2 ask the providers a and b to blackhole the same address. M3 is a FlowSpec rule.
	s := apply(t, NewState(), 1, &PutDocument{provider("a", 1, "e1", "e2")}, &PutDocument{provider("b", 2, "e3")},
		&PutMitigation{testMitigation(1, viaUpstreams("a", "e1,e2"))}, &PutMitigation{testMitigation(2, viaUpstreams("b", "e3"))}, &PutMitigation{testMitigation(3)})
	k := wanted.UpstreamKey(netip.MustParsePrefix("203.0.113.1/32"))
	for _, at := range []string{"e1", "e2", "e3", "edge"} {
		want := 1
		if at == "edge" {
			want = 0
		}
		_, heard := s.Heard(k, at)
		assertEqual(t, "routes of "+at, s.RouteCount(wanted.Upstream, flowspec.IPv4, at), want)
		assertEqual(t, "received by "+at, heard, want == 1)
	}
	assertEqual(t, "number of FlowSpec routes for the group edge", s.RouteCount(wanted.FlowSpec, flowspec.IPv4, "edge"), 1)
	r, _ := s.Route(k)
	assertEqual(t, "routers that receive the route", r.Groups, []string{"e1", "e2", "e3"})
	s = apply(t, s, 2, &EndMitigation{ID: 1, Cause: record.EndWithdrawn})
	assertEqual(t, "routes of e1 once M1 is over", s.RouteCount(wanted.Upstream, flowspec.IPv4, "e1"), 0)
	assertEqual(t, "routes of e3 once M1 is over", s.RouteCount(wanted.Upstream, flowspec.IPv4, "e3"), 1)
}

// TestRouterIsGivenOnlyItsOwnUpstreamServices checks that State.Asked lists only the upstreams that
// a router is connected to, and omits a traffic class if its provider already discards all traffic.
func TestRouterIsGivenOnlyItsOwnUpstreamServices(t *testing.T) {
	t.Parallel()
	s := apply(t, NewState(), 1, &PutDocument{provider("a", 1, "e1", "e2")}, &PutDocument{provider("b", 2, "e2")},
		&PutMitigation{testMitigation(1, viaUpstreams("a", "e1,e2"))}, &PutMitigation{testMitigation(2, viaUpstreams("a/ntp,b/ntp", "e1,e2"))}, &PutMitigation{testMitigation(3)})
	k := wanted.UpstreamKey(netip.MustParsePrefix("203.0.113.1/32"))
	for _, row := range []struct {
		name, router string
		key          flowspec.Key
		want         string
	}{
		{"all routers", "", k, "a b/ntp"},
		{"one that reaches one provider", "e1", k, "a"},
		{"one that reaches both", "e2", k, "a b/ntp"},
		{"one that reaches none", "e3", k, ""},
		{"another address", "", wanted.UpstreamKey(netip.MustParsePrefix("203.0.113.2/32")), ""},
	} {
		assertEqual(t, row.name, strings.Join(s.Asked(row.key, row.router), " "), row.want)
	}
}

// TestUpstreamRouteMEDChangesOnlyIfRoutersSeeIt checks that the Changed index of an upstream route,
// which determines its MED, is updated exactly when an edge router would see a difference. This
// includes changes to the Upstream document.
func TestUpstreamRouteMEDChangesOnlyIfRoutersSeeIt(t *testing.T) {
	t.Parallel()
	noted := provider("a", 1, "e1")
	noted.Note = "call them at night, too"
	for _, row := range []struct {
		name   string
		change Change
		want   record.Index // expected Changed: 10 if unchanged, 11 if updated
	}{
		{"renewal", &PutMitigation{testMitigation(1, viaUpstreams("a", "e1"), expiring(9))}, 10},
		{"the same of another mitigation", &PutMitigation{testMitigation(2, viaUpstreams("a", "e1"))}, 10},
		{"a class of what is discarded anyway", &PutMitigation{testMitigation(2, viaUpstreams("a/ntp", "e1"))}, 10},
		{"another upstream", &PutMitigation{testMitigation(2, viaUpstreams("b", "e1"))}, 11},
		{"another note of the upstream", &PutDocument{noted}, 10},
		{"another tag of the upstream", &PutDocument{provider("a", 9, "e1")}, 11},
		{"another router of the upstream", &PutDocument{provider("a", 1, "e1", "e2")}, 11},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			s := apply(t, NewState(), 10, &PutDocument{provider("a", 1, "e1")}, &PutDocument{provider("b", 2, "e1")}, &PutMitigation{testMitigation(1, viaUpstreams("a", "e1"))}, &PutMitigation{testMitigation(3)})
			s = apply(t, s, 11, row.change)
			r, _ := s.Route(wanted.UpstreamKey(netip.MustParsePrefix("203.0.113.1/32")))
			assertEqual(t, "log index of the upstream route's last change", r.Changed, row.want)
			assertEqual(t, "log index of the FlowSpec route's last change", theRoute(t, s).Changed, record.Index(10))
		})
	}
}

// randomUpstreamChange returns a change that stores an upstream blackhole mitigation for a few
// addresses, or occasionally an Upstream document.
func randomUpstreamChange(r *rand.Rand) Change {
	names, routers := []string{"a", "a/ntp", "b", "b/ntp", "c"}, []string{"e1", "e2", "e3"}
	if r.IntN(12) == 0 {
		return &PutDocument{provider(names[2*r.IntN(3)], 1+r.IntN(3), routers[r.IntN(3):]...)}
	}
	m := randomMitigation(r)
	m.Action, m.Edges, m.Rules = attack.AskUpstream(names[r.IntN(5)], names[r.IntN(5)]), routers[r.IntN(3):], nil
	for range 1 + r.IntN(2) {
		to := matchTo(netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(r.IntN(3))}), 32))
		m.Rules = append(m.Rules, flowspec.Rule{Match: flowspec.Match{Family: to.Family, Components: to.Components[:1]}})
	}
	return &PutMitigation{m}
}
