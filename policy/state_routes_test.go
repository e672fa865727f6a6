package policy

import (
	"math"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// testMitigation returns an active mitigation with one discard rule for 203.0.113.1, modified by
// the given functions.
func testMitigation(id record.MitigationID, change ...func(*record.Mitigation)) *record.Mitigation {
	m := &record.Mitigation{
		ID: id, Customer: "school", Origin: record.FromPolicy, Action: attack.Action{Kind: attack.Discard}, Phase: record.Active,
		Expires: start().Add(time.Hour),
		Rules: []flowspec.Rule{{
			Match:   matchTo(netip.MustParsePrefix("203.0.113.1/32")),
			Actions: []flowspec.Action{flowspec.Discard()},
		}},
	}
	for _, f := range change {
		f(m)
	}
	return m
}

func byOperator(m *record.Mitigation) { m.Origin = record.FromOperator }
func over(m *record.Mitigation)       { m.Phase = record.Over }

func limit(rate flowspec.BytesPerSecond) func(*record.Mitigation) {
	return func(m *record.Mitigation) {
		m.Action = attack.Action{Kind: attack.RateLimit, Rate: rate}
		m.Rules = []flowspec.Rule{{Match: m.Rules[0].Match, Actions: []flowspec.Action{flowspec.RateLimit(rate)}}}
	}
}

func withoutActions(m *record.Mitigation) {
	m.Action = attack.Action{Kind: attack.RateLimit, Rate: 10}
	m.Rules = []flowspec.Rule{{Match: m.Rules[0].Match}}
}

func inGroups(groups ...string) func(*record.Mitigation) {
	return func(m *record.Mitigation) { m.Groups = groups }
}

func expiring(d time.Duration) func(*record.Mitigation) {
	return func(m *record.Mitigation) { m.Expires = m.Expires.Add(d) }
}

func wantedOf(s *State, in WantedInput) wanted.Set {
	return s.Wanted(in).Set
}

// routersOf returns changes that add one router for each group.
func routersOf(groups ...string) []Change {
	var cs []Change
	for i, g := range groups {
		cs = append(cs, &PutDocument{&inventory.Router{Name: g + "1", Address: netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)}), Group: g, MaxPrefix: 100}})
	}
	return cs
}

// theRoute returns the route of testMitigation's rule, and fails the test if s has none.
func theRoute(t *testing.T, s *State) *RouteState {
	t.Helper()
	r, ok := s.Route(testMitigation(1).Rules[0].Match.Key())
	if !ok {
		t.Fatal("the State has no route for the test mitigation's rule, want one")
	}
	return r
}

// TestMitigationsSharingRouteAreOrderedByPrecedence checks the order of mitigations that share a
// route: operators before policies, then the more severe action, then the lower ID. When the first
// one ends, the next must take over.
func TestMitigationsSharingRouteAreOrderedByPrecedence(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name string
		ms   []*record.Mitigation
		want []record.MitigationID
	}{
		{"operator before policy, though milder and later", []*record.Mitigation{testMitigation(1), testMitigation(2, byOperator, limit(1000))}, []record.MitigationID{2, 1}},
		{"discard before a rate limit", []*record.Mitigation{testMitigation(1, limit(1000)), testMitigation(2)}, []record.MitigationID{2, 1}},
		{"the lower rate is more severe", []*record.Mitigation{testMitigation(1, limit(2000)), testMitigation(2, limit(1000))}, []record.MitigationID{2, 1}},
		{"a rule that limits nothing is the mildest", []*record.Mitigation{testMitigation(1, withoutActions), testMitigation(2, limit(1e9))}, []record.MitigationID{2, 1}},
		{"lower id", []*record.Mitigation{testMitigation(2), testMitigation(1)}, []record.MitigationID{1, 2}},
		{"among operators the more severe", []*record.Mitigation{testMitigation(1, byOperator, limit(9)), testMitigation(2, byOperator), testMitigation(3)}, []record.MitigationID{2, 1, 3}},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			s := NewState()
			for i, m := range row.ms {
				s = apply(t, s, record.Index(i+1), &PutMitigation{m})
			}
			r := theRoute(t, s)
			assertEqual(t, "owners", r.Owners, row.want)
			first, _ := s.Mitigation(row.want[0])
			assertEqual(t, "rule", r.Rule, first.Rules[0])
			// When the first mitigation ends, the next takes over. When all have ended, the route
			// is removed.
			for i, id := range row.want {
				assertEqual(t, "owners", theRoute(t, s).Owners, row.want[i:])
				m, _ := s.Mitigation(id)
				ended := *m
				over(&ended)
				s = apply(t, s, record.Index(100+i), &PutMitigation{&ended})
			}
			_, ok := s.Route(r.Rule.Match.Key())
			assertEqual(t, "route exists after all owners ended", ok, false)
		})
	}
}

// TestMEDChangesOnlyWithVisibleRouteChange checks that a route's Changed index, and thus its MED,
// is updated exactly when a router group would receive a different action.
func TestMEDChangesOnlyWithVisibleRouteChange(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name   string
		before []*record.Mitigation
		then   *record.Mitigation
		want   record.Index // expected Changed: 10 if unchanged, 11 if updated
	}{
		{"renewal", []*record.Mitigation{testMitigation(1)}, testMitigation(1, expiring(time.Hour)), 10},
		{"another action", []*record.Mitigation{testMitigation(1)}, testMitigation(1, limit(1000)), 11},
		{"another rate", []*record.Mitigation{testMitigation(1, limit(1000))}, testMitigation(1, limit(999)), 11},
		{"groups narrowed", []*record.Mitigation{testMitigation(1)}, testMitigation(1, inGroups("edge")), 11},
		{"groups widened", []*record.Mitigation{testMitigation(1, inGroups("edge"))}, testMitigation(1, inGroups("edge", "transit")), 11},
		{"groups in another order", []*record.Mitigation{testMitigation(1, inGroups("edge", "transit"))}, testMitigation(1, inGroups("transit", "edge", "edge")), 10},
		{"a second owner with the same action", []*record.Mitigation{testMitigation(1)}, testMitigation(2), 10},
		{"a first owner with the same action", []*record.Mitigation{testMitigation(2)}, testMitigation(1), 10},
		{"a weaker owner", []*record.Mitigation{testMitigation(1)}, testMitigation(2, limit(1000)), 10},
		{"a stronger owner", []*record.Mitigation{testMitigation(1, limit(1000))}, testMitigation(2), 11},
		{"the weaker owner ends", []*record.Mitigation{testMitigation(1), testMitigation(2, limit(1000))}, testMitigation(2, limit(1000), over), 10},
		{"the stronger owner ends", []*record.Mitigation{testMitigation(1), testMitigation(2, limit(1000))}, testMitigation(1, over), 11},
		{"an owner in another group", []*record.Mitigation{testMitigation(1, inGroups("edge"))}, testMitigation(2, inGroups("transit")), 11},
		{"an owner in the same group", []*record.Mitigation{testMitigation(1, inGroups("edge"))}, testMitigation(2, inGroups("edge")), 10},
		{"another cause", []*record.Mitigation{testMitigation(1)}, testMitigation(1, func(m *record.Mitigation) { m.Causes = []record.Cause{{Source: "x"}} }), 10},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			cs := routersOf("edge", "transit")
			for _, m := range row.before {
				cs = append(cs, &PutMitigation{m})
			}
			s := apply(t, NewState(), 10, cs...)
			s = apply(t, s, 11, &PutMitigation{row.then})
			assertEqual(t, "log index of the route's last change", theRoute(t, s).Changed, row.want)
			set := wantedOf(s, WantedInput{})
			for _, r := range set.Routes {
				assertEqual(t, "MED", r.MED, math.MaxUint32-uint32(row.want))
			}
			assertEqual(t, "revision", set.Revision, uint64(11))
		})
	}
	t.Run("gone and back", func(t *testing.T) {
		t.Parallel()
		s := apply(t, NewState(), 10, &PutMitigation{testMitigation(1)})
		s = apply(t, s, 11, &PutMitigation{testMitigation(1, over)})
		assertEqual(t, "number of routes after the mitigation ended", len(wantedOf(s, WantedInput{}).Routes), 0)
		s = apply(t, s, 12, &PutMitigation{testMitigation(2)})
		assertEqual(t, "log index of the route's last change", theRoute(t, s).Changed, record.Index(12))
	})
}

// TestMEDForIndexSaturatesAtZero checks that the MED falls as the log index rises, and stays at 0
// instead of wrapping around once the index exceeds 32 bits.
func TestMEDForIndexSaturatesAtZero(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		changed record.Index
		want    uint32
	}{{1, math.MaxUint32 - 1}, {math.MaxUint32 - 1, 1}, {math.MaxUint32, 0}, {math.MaxUint32 + 5, 0}} {
		assertEqual(t, "MED", medForIndex(row.changed), row.want)
	}
}

// TestEachGroupGetsFirstUnexpiredMitigation checks a route that several mitigations share. Each
// router group must get the action of the first mitigation that is addressed to it and whose
// deadline has not passed. The route must last as long as a mitigation with that action covers the
// same groups.
func TestEachGroupGetsFirstUnexpiredMitigation(t *testing.T) {
	t.Parallel()
	type heard struct {
		Action   string
		NotAfter wanted.Instant
		Groups   string
	}
	// After the deadlines, a row has the current time, the expected routes, and the expected
	// Wanted.Next, the earliest deadline still ahead. A limit of 10 bytes/s prints as 80bps.
	for _, row := range []struct {
		name      string
		ms        []*record.Mitigation
		deadlines map[record.MitigationID]wanted.Instant
		now       wanted.Instant
		want      []heard
		next      wanted.Instant
	}{
		{
			"the more severe action, until its own deadline",
			[]*record.Mitigation{testMitigation(1), testMitigation(2, limit(10))},
			map[record.MitigationID]wanted.Instant{1: 100, 2: 300},
			50,
			[]heard{{"discard", 100, "edge transit"}},
			100,
		},
		{
			"the milder action after that deadline",
			[]*record.Mitigation{testMitigation(1), testMitigation(2, limit(10))},
			map[record.MitigationID]wanted.Instant{1: 100, 2: 300},
			100,
			[]heard{{"rate 80bps", 300, "edge transit"}},
			300,
		},
		{
			"a second owner with the same action extends the deadline",
			[]*record.Mitigation{testMitigation(1), testMitigation(2)},
			map[record.MitigationID]wanted.Instant{1: 100, 2: 300},
			50,
			[]heard{{"discard", 300, "edge transit"}},
			100,
		},
		{
			"a second owner for fewer groups does not extend it",
			[]*record.Mitigation{testMitigation(1), testMitigation(2, inGroups("edge"))},
			map[record.MitigationID]wanted.Instant{1: 100, 2: 300},
			50,
			[]heard{{"discard", 100, "edge transit"}},
			100,
		},
		{
			"each group its own action",
			[]*record.Mitigation{testMitigation(1, inGroups("edge")), testMitigation(2, limit(10), inGroups("transit"))},
			map[record.MitigationID]wanted.Instant{1: 100, 2: 300},
			50,
			[]heard{{"discard", 100, "edge"}, {"rate 80bps", 300, "transit"}},
			100,
		},
		{
			"the other groups get the milder action",
			[]*record.Mitigation{testMitigation(1, inGroups("edge")), testMitigation(2, limit(10))},
			map[record.MitigationID]wanted.Instant{1: 100, 2: 300},
			50,
			[]heard{{"discard", 100, "edge"}, {"rate 80bps", 300, "transit"}},
			100,
		},
		{
			"all deadlines have passed",
			[]*record.Mitigation{testMitigation(1), testMitigation(2, limit(10))},
			map[record.MitigationID]wanted.Instant{1: 100, 2: 300},
			300, nil, 0,
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			cs := routersOf("edge", "transit")
			for _, m := range row.ms {
				cs = append(cs, &PutMitigation{m})
			}
			w := apply(t, NewState(), 1, cs...).Wanted(WantedInput{
				Deadline: func(m *record.Mitigation) wanted.Instant { return row.deadlines[m.ID] }, Now: row.now,
			})
			var got []heard
			for _, r := range w.Set.Routes {
				got = append(got, heard{r.Rule.Actions[0].String(), r.NotAfter, strings.Join(r.Groups, " ")})
			}
			assertEqual(t, "routes", got, row.want)
			assertEqual(t, "Wanted.Next", w.Next, row.next)
		})
	}
}

// TestDesiredStateListsRoutersAndReusesPrefixes checks that State.Wanted returns each router's
// session settings, route limit and password. It also checks that the list of protected prefixes is
// reused until a document changes.
func TestDesiredStateListsRoutersAndReusesPrefixes(t *testing.T) {
	t.Parallel()
	s := apply(t, NewState(), 1,
		&PutDocument{&inventory.Router{Name: "b", Address: netip.MustParseAddr("192.0.2.2"), Group: "transit", MaxPrefix: 3001, PasswordSecret: "key"}},
		&PutDocument{&inventory.Router{Name: "a", Address: netip.MustParseAddr("192.0.2.1"), Group: "edge", MaxPrefix: 10, Families: []flowspec.Family{flowspec.IPv6}}},
		&PutMitigation{testMitigation(1)})
	set := wantedOf(s, WantedInput{Secret: func(name string) (string, bool) { return "value of " + name, true }})
	// MaxRoutes is 80 % of MaxPrefix. A router without Families gets both address families.
	assertEqual(t, "routers", set.Routers, []wanted.Router{
		{Name: "a", Address: netip.MustParseAddr("192.0.2.1"), Group: "edge", Carries: wanted.FlowSpec, MaxRoutes: 8, IPv6: true},
		{Name: "b", Address: netip.MustParseAddr("192.0.2.2"), Group: "transit", Carries: wanted.FlowSpec, MaxRoutes: 2400, IPv4: true, IPv6: true, Password: "value of key"},
	})
	assertEqual(t, "groups of a rule for all", set.Routes[0].Groups, []string{"edge", "transit"})
	assertEqual(t, "password without a Secret function", wantedOf(s, WantedInput{}).Routers[1].Password, "")

	again := wantedOf(apply(t, s, 2, &PutLease{}), WantedInput{})
	if &again.Protected[0] != &set.Protected[0] {
		t.Error("Protected was rebuilt although no document changed, want the same slice")
	}
	more := apply(t, s, 3, &PutDocument{&inventory.ProtectedBlock{Name: "x", Prefixes: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}}})
	assertEqual(t, "number of protected prefixes after adding a block", len(wantedOf(more, WantedInput{}).Protected), len(set.Protected)+1)
	assertEqual(t, "number of protected prefixes in the earlier State", len(wantedOf(s, WantedInput{}).Protected), len(set.Protected))
}

// TestEmptyStateHasRevisionZero checks that the wanted.Set of an empty State has revision 0, which
// makes the speaker refuse it.
func TestEmptyStateHasRevisionZero(t *testing.T) {
	t.Parallel()
	if set := wantedOf(NewState(), WantedInput{}); set.Revision != 0 {
		t.Errorf("Revision = %d, want 0, so that the speaker refuses the Set of an empty State", set.Revision)
	}
}
