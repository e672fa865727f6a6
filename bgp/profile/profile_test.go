package profile

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestNamesListsEveryBuiltInProfile checks the names and order of the built-in profiles, and that
// Lookup finds each of them but no unknown name.
func TestNamesListsEveryBuiltInProfile(t *testing.T) {
	want := []string{"generic", "junos-mx", "iosxr-ncs5500", "iosxr-asr9k", "sros-7750", "eos", "freertr", "frr", "frr-reflector", "bird", "gobgp", "linux-edge", "linux-edge-pbr"}
	if diff := cmp.Diff(want, Names()); diff != "" {
		t.Errorf("names (-want +got):\n%s", diff)
	}
	for _, name := range want {
		if p, ok := Lookup(name); !ok || p.Name != name {
			t.Errorf("Lookup(%q) = %v, %t; want the profile of that name", name, p, ok)
		}
	}
	if _, ok := Lookup("abacus"); ok {
		t.Error("Lookup(\"abacus\") found a profile, want none")
	}
}

// TestProfileEntriesCiteSources checks that each profile has exactly one entry per component and
// action, that every entry, quirk and limit cites a source, and that an entry for an unsupported
// feature states what the router does instead.
func TestProfileEntriesCiteSources(t *testing.T) {
	for _, p := range All() {
		t.Run(p.Name, func(t *testing.T) {
			check := func(what string, s Support) {
				if s.Source.Title == "" || s.Basis < Published || s.Basis > Assumed {
					t.Errorf("%s = %+v, want a source title and a valid basis", what, s)
				}
				if s.OK == (s.Instead != "") {
					t.Errorf("%s: OK = %t, Instead = %q; want Instead set exactly if OK is false", what, s.OK, s.Instead)
				}
				if s.Basis == Published && s.Source.URL == "" {
					t.Errorf("%s is marked Published but has no source URL", what)
				}
			}
			for _, f := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
				for typ := flowspec.DestinationPrefix; typ <= flowspec.FlowLabel; typ++ {
					rows := 0
					for _, c := range p.Components {
						if c.Family == f && c.Type == typ {
							rows++
							check(f.String()+" "+typ.String(), c.Support)
						}
					}
					if want := map[bool]int{true: 1}[typ.In(f)]; rows != want {
						t.Errorf("%s %s has %d rows, want %d", f, typ, rows, want)
					}
				}
			}
			for _, a := range allAbilities() {
				rows := 0
				for _, s := range p.Actions {
					if s.Ability == a {
						rows++
						check(a.String(), s.Support)
					}
				}
				if rows != 1 {
					t.Errorf("%s has %d rows, want 1", a, rows)
				}
			}
			check("RTBH", p.RTBH)
			for _, q := range p.Quirks {
				if q.Text == "" || q.Source.Title == "" {
					t.Errorf("quirk = %+v, want a text and a source title", q)
				}
			}
			for _, l := range []struct {
				name   string
				value  int
				source Source
			}{
				{"rules", p.Limits.MaxRules, p.Limits.MaxRulesSource},
				{"entries", p.Limits.MaxEntries, p.Limits.MaxEntriesSource},
				{"rules per second", p.Limits.RulesPerSecond, p.Limits.RulesPerSecondSource},
			} {
				if (l.value > 0) != (l.source.URL != "") {
					t.Errorf("limit on %s = %d with source %q, want a source URL exactly if the limit is set", l.name, l.value, l.source)
				}
			}
		})
	}
}

// TestGenericProfileIsMostRestrictive checks that the profile "generic" permits no component,
// value, action or combination that is unsupported by one of the hardware profiles from which it is
// derived.
func TestGenericProfileIsMostRestrictive(t *testing.T) {
	least := mustProfile(t, nameGeneric)
	for _, p := range All() {
		// The source of generic's entry for discard names the profiles from which it is derived.
		if !strings.Contains(least.Action(Discards).Source.Title, p.Name) {
			continue
		}
		for _, c := range least.Components {
			other := p.Component(c.Family, c.Type)
			if !c.OK {
				continue
			}
			bits := func(s ComponentSupport) uint64 {
				if s.Bits == 0 {
					return ^uint64(0)
				}
				return s.Bits
			}
			if !other.OK || other.OneValue && !c.OneValue || other.OneMask && !c.OneMask || other.NoNot && !c.NoNot || bits(c)&^bits(other) != 0 {
				t.Errorf("%s %s: generic has %+v, %s has %+v; want generic to be at least as restrictive", c.Family, c.Type, c, p.Name, other)
			}
		}
		for _, a := range allAbilities() {
			for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
				if least.Action(a).In(f).OK && !p.Action(a).In(f).OK {
					t.Errorf("generic supports %s in %s, want %s to support it too", a, f, p.Name)
				}
			}
		}
		if len(p.NotTogether) > 0 && slices.ContainsFunc(p.NotTogether, func(c Combination) bool {
			return least.Component(flowspec.IPv4, c.A).OK && least.Component(flowspec.IPv4, c.B).OK
		}) {
			t.Errorf("generic allows a combination of components that %s rejects, want it rejected too", p.Name)
		}
	}
}

// TestEachActionRequiresItsRouterAbilities checks which router abilities each kind of action
// requires. An unknown action must require an ability that no profile has.
func TestEachActionRequiresItsRouterAbilities(t *testing.T) {
	for _, tt := range []struct {
		name   string
		action flowspec.Action
		want   []Ability
	}{
		{"discard", flowspec.Discard(), []Ability{Discards}},
		{"rate", flowspec.RateLimit(1000), []Ability{PolicesBytes}},
		{"packets", flowspec.Action{Type: flowspec.TrafficRatePackets, Rate: 5}, []Ability{PolicesPackets}},
		{"rate of zero packets", flowspec.Action{Type: flowspec.TrafficRatePackets}, []Ability{PolicesPackets, Discards}},
		{"continue and sample", flowspec.Action{Type: flowspec.TrafficAction, Continue: true, Sample: true}, []Ability{Continues, Samples}},
		{"traffic-action without a bit", flowspec.Action{Type: flowspec.TrafficAction}, nil},
		{"redirect", flowspec.Action{Type: flowspec.RTRedirect, Target: flowspec.RouteTarget{Form: flowspec.RTFormAS4}}, []Ability{RedirectsAS4}},
		{"mark", flowspec.Action{Type: flowspec.TrafficMarking}, []Ability{Marks}},
		{"copy", flowspec.Action{Type: flowspec.RedirectToIP, Copy: true}, []Ability{RedirectsToIPv6, CopiesToIP}},
		{"unknown", flowspec.Action{Type: 99}, []Ability{0}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if diff := cmp.Diff(tt.want, Needs(tt.action)); diff != "" {
				t.Errorf("abilities that the action needs (-want +got):\n%s", diff)
			}
		})
	}
	for _, p := range All() {
		if p.Action(0).OK {
			t.Errorf("%s: Action(0).OK = true, want false for an unknown ability", p.Name)
		}
	}
}

// TestAdmitRequiresConsentForUntestedProfile checks that Admit accepts an untested profile only if
// the caller allows that, and that neither the profile "generic" nor a hardware profile counts as
// tested.
func TestAdmitRequiresConsentForUntestedProfile(t *testing.T) {
	for _, p := range All() {
		_, tested := p.Tested()
		if tested && p.Enforces == InHardware || p.Name == nameGeneric && tested {
			t.Errorf("%s counts as tested, want generic and hardware profiles to be untested", p.Name)
		}
		if f, ok := p.Admit(false); ok != tested || !ok && (f.Code != CodeUntested || f.Fix == "") {
			t.Errorf("%s: Admit(false) = %+v, %t; want %t, and CodeUntested with a fix if false", p.Name, f, ok, tested)
		}
		if _, ok := p.Admit(true); !ok {
			t.Errorf("%s: Admit(true) = false, want true", p.Name)
		}
	}
}

// TestSpendReportsRemainingAndExceededCapacity checks the budget that Spend derives from the
// configured and published limits, the remaining capacity, and the findings for exceeded maximums.
func TestSpendReportsRemainingAndExceededCapacity(t *testing.T) {
	rules := func(n int, text string) []flowspec.Rule {
		var out []flowspec.Rule
		for range n {
			out = append(out, mustRule(t, text+" => discard"))
		}
		return out
	}
	// On the NCS 5500, a cheap rule costs 1 TCAM entry and a dear one 15. The table has 4,096
	// entries, and the vendor has validated 3,000 rules.
	const cheap, dear = "dst 203.0.113.7/32 proto udp", "dst 203.0.113.7/32 proto udp len >=257"
	for _, tt := range []struct {
		name, profile         string
		rules                 []flowspec.Rule
		maxPrefix, maxEntries int
		want                  Budget
		// The rules and entries that remain; the maximum int if there is no limit.
		left [2]int
		over []Code
	}{
		{
			"80 % of max-prefix and of the published table", nameNCS5500, rules(3, dear), 1000, 0,
			Budget{Rules: 3, RulesStop: 800, Entries: 45, EntriesStop: 3276, Unit: "TCAM entries"},
			[2]int{797, 3231},
			nil,
		},
		{
			"capped at the vendor's validated limit", nameNCS5500, nil, 10000, 0,
			Budget{RulesStop: 3000, EntriesStop: 3276, Unit: "TCAM entries"},
			[2]int{3000, 3276},
			nil,
		},
		{
			"table size set by the operator", nameNCS5500, rules(2, dear), 1000, 30,
			Budget{Rules: 2, RulesStop: 800, Entries: 30, EntriesStop: 24, Unit: "TCAM entries"},
			[2]int{798, -6},
			[]Code{CodeEntries},
		},
		{
			"too many rules", nameGeneric, rules(9, cheap), 11, 0,
			Budget{Rules: 9, RulesStop: 8, Entries: 9, Unit: "TCAM entries"},
			[2]int{-1, 1<<63 - 1},
			[]Code{CodeRules},
		},
		{
			"just enough", nameGeneric, rules(8, cheap), 11, 10,
			Budget{Rules: 8, RulesStop: 8, Entries: 8, EntriesStop: 8, Unit: "TCAM entries"},
			[2]int{0, 0},
			nil,
		},
		{
			"no known limits", "frr", rules(4, dear), 0, 0,
			Budget{Rules: 4, Entries: 4, Unit: "routes"},
			[2]int{1<<63 - 1, 1<<63 - 1},
			nil,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := mustProfile(t, tt.profile)
			b := p.Empty(tt.maxPrefix, tt.maxEntries)
			for _, r := range tt.rules {
				b = b.Add(p.Price(r))
			}
			if diff := cmp.Diff(tt.want, b); diff != "" {
				t.Errorf("budget (-want +got):\n%s", diff)
			}
			gotRules, gotEntries := b.Left()
			if diff := cmp.Diff(tt.left, [2]int{gotRules, gotEntries}); diff != "" {
				t.Errorf("remaining rules and entries (-want +got):\n%s", diff)
			}
			var over []Code
			for _, f := range b.Over() {
				over = append(over, f.Code)
			}
			if diff := cmp.Diff(tt.over, over); diff != "" {
				t.Errorf("codes of the findings from Over (-want +got):\n%s", diff)
			}
		})
	}
}
