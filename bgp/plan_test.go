package bgp

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// manyRoutes returns a Set with n host routes.
func manyRoutes(n int, revision uint64) *wanted.Set {
	w := &wanted.Set{Revision: revision, LeaseUntil: 1 << 62, Official: prefixes("10.0.0.0/8"), Protected: prefixes("10.255.0.0/16")}
	for i := range n {
		p := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}), 32)
		m := guard.MatchForDestination(p)
		w.Routes = append(w.Routes, &wanted.Route{
			Kind: wanted.FlowSpec, Key: m.Key(), NotAfter: 1 << 62, Groups: []string{"edge"},
			Rule: flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}},
		})
	}
	return w
}

// checkedRouteFor returns the planner's CheckedRoute for r, or an empty one if there is none.
func checkedRouteFor(b *planner, r *wanted.Route) *guard.CheckedRoute {
	for _, j := range b.checkedRoutes {
		if j.Route.Key == r.Key && slices.Equal(j.Route.Groups, r.Groups) {
			return j
		}
	}
	return &guard.CheckedRoute{}
}

func newTestPlanner(tb testing.TB) *planner {
	tb.Helper()
	s, err := New(Config{ASN: 1, RouterID: netip.MustParseAddr("192.0.2.1")}, Deps{Elapsed: func() wanted.Instant { return 1 }})
	if err != nil {
		tb.Fatal(err)
	}
	return &planner{speaker: s, attrs: session.NewAttributes(s.cfg.ASN)}
}

// TestReusedRouteChecksEqualFreshChecks checks that the planner's results for a second Set, which
// reuse those for the first, equal the results of checking each route again.
func TestReusedRouteChecksEqualFreshChecks(t *testing.T) {
	b := newTestPlanner(t)
	first := manyRoutes(50, 1)
	b.loadFullSet(first)
	second := manyRoutes(40, 2) // ten routes are removed
	second.Routes[3].MED = 7
	second.Routes[4].Rule.Actions = []flowspec.Action{flowspec.RateLimit(1000)}
	second.Routes[5].NotAfter = 1
	second.Routes[6].Urgency = 9
	second.Routes[7].Kind = 0
	second.Routes[8].Groups = []string{"other"}
	// The second pass protects the first 32 hosts, so their earlier results must not be reused.
	for _, protect := range [][]netip.Prefix{first.Protected, prefixes("10.0.0.0/27")} {
		second.Protected = protect
		b.loadFullSet(second)
		if len(b.checkedRoutes) != len(second.Routes) {
			t.Errorf("planner has %d checked routes, want %d", len(b.checkedRoutes), len(second.Routes))
		}
		for i, r := range second.Routes {
			got, want := checkedRouteFor(b, r), guard.CheckRoute(b.guard, r)
			if (got.Refusal == nil) != (want.Refusal == nil) || got.Route.MED != r.MED || got.Route.NotAfter != r.NotAfter ||
				got.Route.Urgency != r.Urgency || got.Route.Groups[0] != r.Groups[0] ||
				got.Refusal == nil && (got.Actions != want.Actions || string(got.NLRI) != string(want.NLRI)) {
				t.Errorf("route %d: reused check result = %+v, want %+v as from a fresh check", i, got, want)
			}
		}
	}
}

// TestUpstreamRouteIsRecheckedAfterChange checks that the result for an upstream route is reused
// only if its expiry, upstreams and routers, and the Set's Upstreams, are unchanged.
func TestUpstreamRouteIsRecheckedAfterChange(t *testing.T) {
	p := netip.MustParsePrefix("203.0.113.7/32")
	set := wanted.Set{
		Revision: 1, LeaseUntil: 1 << 62, Official: prefixes("203.0.113.0/24"), Upstreams: guard.SelfTestServices(),
		Routes: []*wanted.Route{{
			Kind: wanted.Upstream, Key: wanted.UpstreamKey(p), NotAfter: 1 << 62, Rule: flowspec.Rule{Match: guard.MatchForDestination(p)},
			Groups: []string{"edge1", "edge2"}, Upstreams: []string{"a"},
		}},
	}
	// Upstream "a" is reached by edge1 and edge2, and upstream "b" only by edge2 (see
	// SelfTestServices). No upstream lists edge3.
	for _, c := range []struct {
		name   string
		change func(*wanted.Set, *wanted.Route)
		reused bool
		want   []string // routers that receive the route
	}{
		{"nothing", func(*wanted.Set, *wanted.Route) {}, true, []string{"edge1", "edge2"}},
		{"another end", func(_ *wanted.Set, r *wanted.Route) { r.NotAfter = 7 }, false, []string{"edge1", "edge2"}},
		{"another upstream", func(_ *wanted.Set, r *wanted.Route) { r.Upstreams = []string{"b"} }, false, []string{"edge2"}},
		{"another router", func(_ *wanted.Set, r *wanted.Route) { r.Groups = []string{"edge1", "edge3"} }, false, []string{"edge1"}},
		{"a link is gone", func(w *wanted.Set, _ *wanted.Route) { w.Upstreams[0].Routers = []string{"edge2"} }, false, []string{"edge2"}},
		{"another tag", func(w *wanted.Set, _ *wanted.Route) { w.Upstreams[0].Tag.Local[0] = 9 }, false, []string{"edge1", "edge2"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := newTestPlanner(t)
			b.loadFullSet(&set)
			before := b.checkedRoutes[0]
			next, route := set, *set.Routes[0]
			next.Revision, next.Upstreams, next.Routes = 2, guard.SelfTestServices(), []*wanted.Route{&route}
			c.change(&next, &route)
			b.loadFullSet(&next)
			j := b.checkedRoutes[0]
			if j.Refusal != nil || (j == before) != c.reused {
				t.Errorf("refusal = %+v, reused = %t; want nil, %t", j.Refusal, j == before, c.reused)
			}
			var got []string
			for _, name := range []string{"edge1", "edge2", "edge3"} {
				r := wanted.Router{Name: name, Group: name, Carries: wanted.Upstream, DiscardIPv4: netip.MustParseAddr("192.0.2.66")}
				if isRecipient(&r, &j.Route) && guard.RefusalForRouter(&r, j) == nil {
					got = append(got, name)
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("recipients = %v, want %v", got, c.want)
			}
			if want := guard.CheckRoute(b.guard, &route); !j.SameAttributes(want) || j.Path == nil {
				t.Errorf("tags = %v, has path = %t; want the attributes of a fresh check, with tags %v, and a path", j.Tags, j.Path != nil, want.Tags)
			}
		})
	}
}

// BenchmarkSetDiff measures the cost of a Set with 10,000 routes before any session is involved:
// validating it, checking the new routes (one or all), sorting, and building the plan.
func BenchmarkSetDiff(b *testing.B) {
	for _, c := range []struct {
		name string
		all  bool
	}{{"one new", false}, {"all new", true}} {
		b.Run(c.name, func(b *testing.B) {
			bo := newTestPlanner(b)
			sets := []*wanted.Set{manyRoutes(10_000, 1), manyRoutes(10_000, 1)}
			sets[1].Routes = append(sets[0].Routes[:9_999:9_999], manyRoutes(10_001, 1).Routes[10_000])
			var last *plan.SetDiff
			bo.loadFullSet(sets[0])
			i := 0
			for b.Loop() {
				i++
				if c.all {
					bo.set, last = nil, nil
				}
				w := sets[i%2]
				d, err := plan.ValidateAndDiffSet(last, w)
				if err != nil {
					b.Fatal(err)
				}
				bo.loadSet(w, d)
				last = d
				if p := bo.buildPlan(1); len(p.Routes) != 10_000 {
					b.Fatalf("plan has %d routes, want 10000", len(p.Routes))
				}
			}
		})
	}
}
