package remote

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// ruleFor parses text and returns it as a route for the given groups that expires at until.
func ruleFor(t *testing.T, text string, until wanted.Instant, groups ...string) *wanted.Route {
	t.Helper()
	rule, err := flowspec.ParseRule(text)
	if err != nil {
		t.Fatal(err)
	}
	return &wanted.Route{Kind: wanted.FlowSpec, Rule: rule, Key: rule.Match.Key(), NotAfter: until, Groups: groups}
}

// TestClusterViewNeverWidensControllerRoutes checks the routes that Narrowed announces for a set
// from the controller and a newer view of the cluster's desired state. It must follow the view, but
// never affect packets that the controller's set does not match.
func TestClusterViewNeverWidensControllerRoutes(t *testing.T) {
	const (
		block = "dst 203.0.113.0/24 => discard"
		left  = "dst 203.0.113.0/25 => discard"
		host  = "dst 203.0.113.9/32 => discard"
		limit = "dst 203.0.113.9/32 => rate 10Mbps"
		dns   = "dst 203.0.113.0/24 proto udp sport 53 => discard"
		other = "dst 198.51.100.1/32 => discard"
	)
	// A route of the view is for both groups and expires at 90, unless the row says otherwise. An
	// expiry of 0 is unknown.
	rule := func(text string, groups ...string) *wanted.Route {
		if len(groups) == 0 {
			groups = []string{"core", "edge"}
		}
		return ruleFor(t, text, 90, groups...)
	}
	until := func(end wanted.Instant, text string) *wanted.Route { return ruleFor(t, text, end, "core", "edge") }
	// NotAfter by rule text, followed by the group if the rule has only one.
	type heard map[string]wanted.Instant
	for _, tt := range []struct {
		name string
		told map[string]wanted.Instant
		view []*wanted.Route
		want heard
	}{
		// Each row holds the controller's rules with their NotAfter, the view's routes, and the
		// expected rules with their NotAfter.
		{"no rule has ended", heard{host: 50, other: 60}, []*wanted.Route{rule(other), rule(host)}, heard{host: 50, other: 60}},
		{"one rule has ended and another is new", heard{host: 50}, []*wanted.Route{rule(other)}, heard{}},
		{"a rule has ended for one group", heard{host: 50}, []*wanted.Route{rule(host, "edge")}, heard{host + " edge": 50}},
		{"the node was removed", heard{host: 50}, nil, heard{}},
		{"a discard becomes a rate limit", heard{host: 50}, []*wanted.Route{rule(limit)}, heard{limit: 50}},
		{"a discard becomes a rate limit for one group", heard{host: 50}, []*wanted.Route{rule(limit, "core"), rule(host, "edge")}, heard{limit + " core": 50, host + " edge": 50}},
		{"a rule is cut around a link", heard{block: 50}, []*wanted.Route{rule(left), rule("dst 203.0.113.128/26 => discard")}, heard{left: 50, "dst 203.0.113.128/26 => discard": 50}},
		{"a rule is cut to one port", heard{block: 50}, []*wanted.Route{rule(dns)}, heard{dns: 50}},
		{"one of two pieces was there", heard{block: 50, left: 40}, []*wanted.Route{rule(left), rule("dst 203.0.113.128/26 => discard")}, heard{left: 40, "dst 203.0.113.128/26 => discard": 50}},
		{"hosts become a block", heard{host: 50, other: 60}, []*wanted.Route{rule(block)}, heard{host: 50}},
		{"hosts become a block that is there", heard{host: 50, block: 60}, []*wanted.Route{rule(block)}, heard{block: 60}},
		{"hosts become a limited block", heard{host: 50}, []*wanted.Route{rule("dst 203.0.113.0/24 => rate 10Mbps")}, heard{limit: 50}},
		{"a host stays beside a new block", heard{host: 50}, []*wanted.Route{rule("dst 203.0.113.0/24 => rate 10Mbps"), rule(host)}, heard{host: 50}},
		{"a narrower rule expires before the rule that it replaces", heard{block: 50}, []*wanted.Route{until(20, left)}, heard{left: 20}},
		{"the replacing rate limit expires first", heard{host: 50}, []*wanted.Route{until(20, limit)}, heard{limit: 20}},
		{"a block expires before the host that it replaces", heard{host: 50}, []*wanted.Route{until(20, block)}, heard{host: 20}},
		{"the expiry of a wider rule is unknown", heard{host: 50}, []*wanted.Route{until(0, block)}, heard{host: 50}},
		{"the expiry of a narrower rule is unknown", heard{block: 50}, []*wanted.Route{until(0, left)}, heard{}},
		{"the expiry of a replacing rate limit is unknown", heard{host: 50, other: 60}, []*wanted.Route{until(0, limit), until(0, other)}, heard{other: 60}},
		{"one group has a wider rule, the other one a narrower", heard{block + " core": 50, host + " edge": 60}, []*wanted.Route{rule(left)}, heard{left + " core": 50, host + " edge": 60}},
		{"a host stays in one group, and becomes a block in both", heard{host: 50}, []*wanted.Route{rule(block), rule(host, "core")}, heard{host + " core": 50, host + " edge": 50}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			told := wanted.Set{Revision: 10}
			for text, until := range tt.told {
				groups := []string{"core", "edge"}
				for _, g := range groups {
					if one, ok := strings.CutSuffix(text, " "+g); ok {
						text, groups = one, []string{g}
					}
				}
				told.Routes = append(told.Routes, ruleFor(t, text, until, groups...))
			}
			a := &fakeAnnouncer{}
			n := &Narrowed{Announcer: a}
			if err := n.Set(t.Context(), told); err != nil {
				t.Fatal(err)
			}
			if err := n.Follow(t.Context(), View{Revision: 12, Routes: tt.view}); err != nil {
				t.Fatal(err)
			}
			got := heard{}
			for _, r := range a.newest().Routes {
				text := r.Rule.String()
				if len(r.Groups) == 1 {
					text += " " + r.Groups[0]
				}
				got[text] = r.NotAfter
				if r.Rule.Match.Key() != r.Key {
					t.Errorf("route %s has key %s, want %s", text, r.Key, r.Rule.Match.Key())
				}
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("NotAfter of the announced rules (-want +got):\n%s", diff)
			}
			if got, want := n.Standing(), (Standing{10, 12, len(a.newest().Routes)}); got != want {
				t.Errorf("Standing() = %+v, want %+v", got, want)
			}
		})
	}
}

// TestNewestOfControllerSetAndClusterViewWins checks that the highest revision wins, whether it
// comes from the controller's set or from another node's view.
func TestNewestOfControllerSetAndClusterViewWins(t *testing.T) {
	told := wanted.Set{Revision: 10, Routes: []*wanted.Route{ruleFor(t, "dst 203.0.113.9/32 => discard", 50, "edge")}}
	none := View{Revision: 12}
	// A Standing holds the revision of the controller's set, the revision up to which withdrawals
	// are applied, and the number of routes. The controller starts with one route at revision 10.
	for _, tt := range []struct {
		name string
		do   func(*Narrowed) error
		want Standing
	}{
		{"an older view", func(n *Narrowed) error { return n.Follow(t.Context(), View{Revision: 9}) }, Standing{10, 10, 1}},
		{"the controller resends its old set", func(n *Narrowed) error {
			if err := n.Follow(t.Context(), none); err != nil {
				return err
			}
			return n.Set(t.Context(), told)
		}, Standing{10, 12, 0}},
		{"the controller sends a newer set", func(n *Narrowed) error {
			if err := n.Follow(t.Context(), none); err != nil {
				return err
			}
			return n.Set(t.Context(), wanted.Set{Revision: 13, Routes: told.Routes})
		}, Standing{13, 13, 1}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a := &fakeAnnouncer{}
			n := &Narrowed{Announcer: a}
			if err := n.Follow(t.Context(), View{Revision: 5}); err != nil || a.count() != 0 || n.Standing() != (Standing{}) {
				t.Errorf("Follow before the first set: error %v, %d sets announced, Standing() = %+v; want nil, 0 and the zero value", err, a.count(), n.Standing())
			}
			if err := n.Set(t.Context(), told); err != nil {
				t.Fatal(err)
			}
			if err := tt.do(n); err != nil {
				t.Fatal(err)
			}
			if got := n.Standing(); got != tt.want || len(a.newest().Routes) != tt.want.Routes {
				t.Errorf("Standing() = %+v with %d routes announced, want %+v", got, len(a.newest().Routes), tt.want)
			}
		})
	}
}

// TestClusterViewKeepsWithheldRulesWithheld checks that a rule that is withheld from a router, by
// the controller's set or by the view, stays withheld, as does a rule that is announced in its
// place.
func TestClusterViewKeepsWithheldRulesWithheld(t *testing.T) {
	route := func(text string) *wanted.Route { return ruleFor(t, text, 50, "edge") }
	block, piece, limited := route("dst 203.0.113.0/24 => discard"), route("dst 203.0.113.0/25 => discard"), route("dst 203.0.113.0/24 => rate 10Mbps")
	off := func(router string, r *wanted.Route) wanted.Withheld {
		return wanted.Withheld{Router: router, Key: r.Key, Code: wanted.RefusedQuarantined, Why: "code 3(update message error)"}
	}
	// The controller's set always has the /24 discard. Each row lists the entries that this set
	// and the newer view withhold, the view's rule, and the expected rule and withheld entries.
	for _, tt := range []struct {
		name           string
		told, then     []wanted.Withheld
		wants, expects *wanted.Route
		withheld       []wanted.Withheld
	}{
		{"a piece of what is withheld", []wanted.Withheld{off("r1", block)}, nil, piece, piece, []wanted.Withheld{off("r1", block), off("r1", piece)}},
		{"quarantined since", nil, []wanted.Withheld{off("r1", block)}, block, block, []wanted.Withheld{off("r1", block)}},
		{"quarantined since at another router", []wanted.Withheld{off("r1", block)}, []wanted.Withheld{off("r2", block)}, block, block, []wanted.Withheld{off("r1", block), off("r2", block)}},
		{"changed and quarantined since", nil, []wanted.Withheld{off("r1", limited)}, limited, limited, []wanted.Withheld{off("r1", limited)}},
		{"cut and quarantined since", nil, []wanted.Withheld{off("r1", piece)}, piece, piece, []wanted.Withheld{off("r1", piece)}},
		{"in the place of a quarantined one", nil, []wanted.Withheld{off("r1", route("dst 203.0.112.0/23 => discard"))}, route("dst 203.0.112.0/23 => discard"), block, []wanted.Withheld{off("r1", block)}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a := &fakeAnnouncer{}
			n := &Narrowed{Announcer: a}
			if err := n.Set(t.Context(), wanted.Set{Revision: 10, Routes: []*wanted.Route{block}, Withheld: tt.told}); err != nil {
				t.Fatal(err)
			}
			if err := n.Follow(t.Context(), View{Revision: 12, Routes: []*wanted.Route{tt.wants}, Withheld: tt.then}); err != nil {
				t.Fatal(err)
			}
			got := a.newest()
			if len(got.Routes) != 1 || got.Routes[0].Rule.String() != tt.expects.Rule.String() {
				t.Errorf("announced %v, want only %s", got.Routes, tt.expects.Rule)
			}
			if diff := cmp.Diff(tt.withheld, got.Withheld); diff != "" {
				t.Errorf("Withheld entries of the announced set (-want +got):\n%s", diff)
			}
		})
	}
}

// TestClusterViewAddsNoUnrequestedUpstream checks that a view never adds an upstream that the
// controller's set did not request, and that the upstreams that are still desired are kept.
func TestClusterViewAddsNoUnrequestedUpstream(t *testing.T) {
	route := func(until wanted.Instant, upstreams string, routers ...string) *wanted.Route {
		r := ruleFor(t, "dst 203.0.113.9/32 => discard", until, routers...)
		dst, _ := r.Rule.Match.Destination()
		r.Kind, r.Key, r.Rule.Actions, r.Upstreams = wanted.Upstream, wanted.UpstreamKey(dst), nil, strings.Fields(upstreams)
		return r
	}
	// The controller requests both upstreams through both routers until 50. The result may have
	// only the upstreams, routers and lifetime that the controller and the view have in common.
	told := route(50, "transit-a transit-b", "edge1", "edge2")
	for _, tt := range []struct {
		name string
		view []*wanted.Route
		want []*wanted.Route
	}{
		{"both", []*wanted.Route{route(90, "transit-a transit-b", "edge1", "edge2")}, []*wanted.Route{told}},
		{"one has ended", []*wanted.Route{route(40, "transit-b", "edge1", "edge2")}, []*wanted.Route{route(40, "transit-b", "edge1", "edge2")}},
		{"one has ended, and its router", []*wanted.Route{route(90, "transit-a", "edge1")}, []*wanted.Route{route(50, "transit-a", "edge1")}},
		{"one more", []*wanted.Route{route(90, "transit-a transit-b transit-c", "edge1", "edge2")}, []*wanted.Route{told}},
		{"another one", []*wanted.Route{route(90, "transit-c", "edge1", "edge2")}, nil},
		{"one in place of the other", []*wanted.Route{route(90, "transit-b transit-c", "edge1")}, []*wanted.Route{route(50, "transit-b", "edge1")}},
		{"for each router its own", []*wanted.Route{route(90, "transit-a", "edge1"), route(90, "transit-b", "edge2")}, []*wanted.Route{route(50, "transit-a", "edge1"), route(50, "transit-b", "edge2")}},
		{"all have ended", nil, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a := &fakeAnnouncer{}
			n := &Narrowed{Announcer: a}
			if err := n.Set(t.Context(), wanted.Set{Revision: 10, Routes: []*wanted.Route{told}}); err != nil {
				t.Fatal(err)
			}
			if err := n.Follow(t.Context(), View{Revision: 12, Routes: tt.view}); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, a.newest().Routes, cmpOptions()...); diff != "" {
				t.Errorf("announced routes (-want +got):\n%s", diff)
			}
		})
	}
}
