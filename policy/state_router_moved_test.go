package policy

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestRouterMoveUpdatesMEDOfPerGroupRoutes checks that adding, removing or moving a router updates
// the MED of a route whose action differs between groups, and of no other route. A router that now
// gets another group's action must prefer it to the old one that a lagging node still announces.
func TestRouterMoveUpdatesMEDOfPerGroupRoutes(t *testing.T) {
	t.Parallel()
	// put replaces the router edge1, which starts in the group "edge" at 192.0.2.1.
	put := func(group, address string, change ...func(*inventory.Router)) Change {
		r := &inventory.Router{Name: "edge1", Address: netip.MustParseAddr(address), Group: group, MaxPrefix: 100}
		for _, f := range change {
			f(r)
		}
		return &PutDocument{r}
	}
	// These two share a route, which discards in "edge" and limits the rate in "transit".
	apart := []*record.Mitigation{testMitigation(1, inGroups("edge")), testMitigation(2, limit(10), inGroups("transit"))}
	for _, row := range []struct {
		name string
		ms   []*record.Mitigation
		then Change
		want record.Index // expected Changed: 10 if unchanged, 11 if updated
	}{
		{"another group", apart, put("transit", "192.0.2.1"), 11},
		{"another address", apart, put("edge", "192.0.2.9"), 11},
		{"removed", apart, &DeleteDocument{inventory.DocumentRef{Kind: inventory.KindRouter, Name: "edge1"}}, 11},
		{"another router", apart, routersOf("edge", "transit", "more")[2], 11},
		{"another group, with a second owner for all groups", []*record.Mitigation{testMitigation(1, inGroups("edge")), testMitigation(2, limit(10))}, put("transit", "192.0.2.1"), 11},
		{"another limit", apart, put("edge", "192.0.2.1", func(r *inventory.Router) { r.MaxPrefix = 200 }), 10},
		{"the same action for both", []*record.Mitigation{testMitigation(1, inGroups("edge")), testMitigation(2, inGroups("transit"))}, put("transit", "192.0.2.1"), 10},
		{"one owner", []*record.Mitigation{testMitigation(1, inGroups("edge"))}, put("transit", "192.0.2.1"), 10},
		{"another document", apart, &PutDocument{&inventory.ProtectedBlock{Name: "x", Prefixes: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}}}, 10},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			cs := routersOf("edge", "transit")
			for _, m := range row.ms {
				cs = append(cs, &PutMitigation{m})
			}
			before := apply(t, NewState(), 10, cs...)
			s := apply(t, before, 11, row.then)
			assertEqual(t, "log index of the route's last change", theRoute(t, s).Changed, row.want)
			assertEqual(t, "log index of the route's last change in the earlier State", theRoute(t, before).Changed, record.Index(10))
			// The result must be the same if the change was precomputed.
			tried, err := before.Precompute([]Change{row.then})
			if err != nil {
				t.Fatal(err)
			}
			again, err := before.Apply(Entry{Index: 11, At: s.At(), Precomputed: tried}, []Change{row.then})
			if err != nil || again.Digest() != s.Digest() || theRoute(t, again).Changed != row.want {
				t.Errorf("Apply with Precomputed (error %v) yields a different digest or Changed, want the same as without", err)
			}
			last := before.Wanted(WantedInput{})
			for _, r := range s.Wanted(WantedInput{Last: last}).Set.Routes {
				assertEqual(t, "MED", r.MED, medForIndex(row.want))
			}
		})
	}
}

// TestMissingSecretMakesRouterUnusable checks that a router whose password secret is missing is
// marked as unusable, instead of being passed to the speaker without a password.
func TestMissingSecretMakesRouterUnusable(t *testing.T) {
	t.Parallel()
	s := apply(t, NewState(), 1,
		&PutDocument{&inventory.Router{Name: "a", Address: netip.MustParseAddr("192.0.2.1"), Group: "edge", MaxPrefix: 10}},
		&PutDocument{&inventory.Router{Name: "b", Address: netip.MustParseAddr("192.0.2.2"), Group: "edge", MaxPrefix: 10, PasswordSecret: "key"}})
	const missing = `secret "key" is not in this node's config file; add it under secrets`
	for _, row := range []struct {
		name     string
		secret   func(string) (string, bool)
		password string
		unusable string
	}{
		{"known", func(name string) (string, bool) { return "value of " + name, true }, "value of key", ""},
		{"unknown", func(string) (string, bool) { return "", false }, "", missing},
		{"unknown, with a value", func(string) (string, bool) { return "left over", false }, "", missing},
		{"empty", func(string) (string, bool) { return "", true }, "", missing},
		{"no secrets at all", nil, "", missing},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			routers := wantedOf(s, WantedInput{Secret: row.secret}).Routers
			got := []string{routers[0].Password, routers[0].Unusable, routers[1].Password, routers[1].Unusable}
			assertEqual(t, "Password and Unusable of routers a and b", got, []string{"", "", row.password, row.unusable})
		})
	}
	// Once the secret is known, an incremental update makes the router usable.
	known := func(name string) (string, bool) { return "value of " + name, true }
	last := s.Wanted(WantedInput{})
	var none []*wanted.Route
	next := s.Wanted(WantedInput{Secret: known, Last: last}).Set
	assertEqual(t, "Unusable after the secret was added", next.Routers[1].Unusable, "")
	assertEqual(t, "routes", next.Routes, append(none, last.Set.Routes...))
}

// TestApplyOfManyRoutersScansRulesOnce checks, by counting allocations, that an entry with many
// router documents scans the rules at most once per router profile instead of once per router.
func TestApplyOfManyRoutersScansRulesOnce(t *testing.T) {
	const rules, routers = 5000, 50
	cs := routersOf("edge", "transit")
	for i := range rules {
		dst := netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 51, byte(i >> 8), byte(i)}), 32)
		to := func(m *record.Mitigation) { m.Rules[0].Match = matchTo(dst) }
		if i%2 == 0 {
			cs = append(cs, &PutMitigation{testMitigation(record.MitigationID(2*i+1), to, inGroups("edge"))}, &PutMitigation{testMitigation(record.MitigationID(2*i+2), to, limit(10), inGroups("transit"))})
		} else {
			cs = append(cs, &PutMitigation{testMitigation(record.MitigationID(2*i+1), to)})
		}
	}
	s := apply(t, NewState(), 1, cs...)
	var models []string // profiles with a limit on table entries
	for _, p := range profile.All() {
		if p.Empty(100, 1000).EntriesStop > 0 {
			models = append(models, p.Name)
		}
	}
	allocations := func(n int) float64 {
		var cs []Change
		for i := range n {
			cs = append(cs, &PutDocument{&inventory.Router{
				Name: fmt.Sprint("r", i), Address: netip.AddrFrom4([4]byte{192, 0, 2, byte(100 + i)}), Group: "edge", MaxPrefix: 20_000, MaxEntries: 100_000, Profile: models[i%len(models)],
			}})
		}
		return testing.AllocsPerRun(1, func() { apply(t, s, 2, cs...) })
	}
	if one, many := allocations(1), allocations(routers); many > one*float64(len(models)) {
		t.Errorf("%v allocations for %d routers, want at most %d (the number of profiles) times the %v for one router", many, routers, len(models), one)
	}
}
