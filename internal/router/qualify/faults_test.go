package qualify_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/router/qualify"
	"github.com/tidegate/tidegate/policy/record"
)

func changing(change func(flowspec.Rule) flowspec.Rule) ruleInterpreter {
	return func(r flowspec.Rule, _ []flowspec.Rule) []flowspec.Rule { return []flowspec.Rule{change(r)} }
}

func matchingLaterFragments(t flowspec.ComponentType) ruleInterpreter {
	return func(r flowspec.Rule, _ []flowspec.Rule) []flowspec.Rule {
		if !has(r, t) {
			return []flowspec.Rule{r}
		}
		return []flowspec.Rule{r, withComponent(withoutComponents(r, t), flowspec.Fragments(flowspec.IsFragment))}
	}
}

// sourceLength returns an interpreter that changes the length of source prefixes, except for single
// hosts.
func sourceLength(change func(int) int) ruleInterpreter {
	return changing(func(r flowspec.Rule) flowspec.Rule {
		c, ok := r.Match.Component(flowspec.SourcePrefix)
		if !ok || c.Prefix.IsSingleIP() {
			return r
		}
		c.Prefix = netip.PrefixFrom(c.Prefix.Addr(), change(c.Prefix.Bits())).Masked()
		return withComponent(r, c)
	})
}

// byArrival appends new rules to those that the router already holds. It uses the order of RFC 8955
// only within one update.
func byArrival(held, announced []flowspec.Rule) []flowspec.Rule {
	out := slices.DeleteFunc(slices.Clone(held), func(r flowspec.Rule) bool { return !slices.ContainsFunc(announced, r.Equal) })
	fresh := slices.DeleteFunc(slices.Clone(announced), func(r flowspec.Rule) bool { return slices.ContainsFunc(held, r.Equal) })
	slices.SortFunc(fresh, func(a, b flowspec.Rule) int { return flowspec.Compare(a.Match, b.Match) })
	return append(out, fresh...)
}

// keepingActions returns the announced rules, but keeps the old action of each match that the
// router already holds.
func keepingActions(held, announced []flowspec.Rule) []flowspec.Rule {
	out := slices.Clone(announced)
	for i, r := range out {
		if j := slices.IndexFunc(held, func(o flowspec.Rule) bool { return o.Match.Equal(r.Match) }); j >= 0 {
			out[i] = held[j]
		}
	}
	return out
}

// plausibleMisreadings are faults that a router could have, but that have not been observed on one.
var plausibleMisreadings = []misreading{
	{
		name: "a rule with flags loses only its destination",
		reads: changing(func(r flowspec.Rule) flowspec.Rule {
			if has(r, flowspec.TCPFlags) {
				return withoutComponents(r, flowspec.DestinationPrefix)
			}
			return r
		}),
		check: "TCP flag", outcome: record.CheckTooMuch, want: without("tcp-flags"),
	},
	{
		name:  "a full table takes no further rule",
		reads: skipping(func(r flowspec.Rule, all []flowspec.Rule) bool { return slices.IndexFunc(all, r.Equal) >= 40 }),
		check: "many rules at once", outcome: record.CheckStopsUpdates, want: profile.Restrictions{MaxRules: 25},
	},
	{
		name:  "a full table evicts rules",
		reads: skipping(func(r flowspec.Rule, all []flowspec.Rule) bool { return slices.IndexFunc(all, r.Equal) < len(all)-40 }),
		// The marker rule uses one of the 40 slots.
		check: "many rules at once", outcome: record.CheckTooLittle, want: profile.Restrictions{MaxRules: 39},
	},
	{
		name: "a full table resets the session", resets: func(_ flowspec.Rule, all []flowspec.Rule) bool { return len(all) > 40 },
		check: "many rules at once", outcome: record.CheckResets, want: profile.Restrictions{MaxRules: 25},
	},
	{
		name: "only a packet limit shields a discard",
		reads: skipping(func(r flowspec.Rule, all []flowspec.Rule) bool {
			shields := func(o flowspec.Rule) bool {
				return o.Actions[0].Type == flowspec.TrafficRatePackets && r.Match.Inside(o.Match)
			}
			return r.Actions[0].Discards() && slices.ContainsFunc(all, shields)
		}),
		check: "discard in a packet-limited prefix", outcome: record.CheckTooLittle, want: without(profile.Overlaps),
	},
	{
		name: "rules act in order of arrival", receives: byArrival,
		reads: skipping(func(r flowspec.Rule, all []flowspec.Rule) bool {
			return slices.ContainsFunc(all[:slices.IndexFunc(all, r.Equal)], func(o flowspec.Rule) bool { return r.Match.Inside(o.Match) })
		}),
		check: "discard before and after a limit", outcome: record.CheckTooLittle, want: without(profile.Overlaps),
	},
	{
		name:  "markings ignored",
		reads: skipping(func(r flowspec.Rule, _ []flowspec.Rule) bool { return r.Actions[0].Type == flowspec.TrafficMarking }),
		check: "DSCP marking", outcome: record.CheckTooLittle, want: without("mark"),
	},
	{
		name: "a new action is ignored", receives: keepingActions,
		check: "limit replaced by discard, and back", outcome: record.CheckTooMuch, want: without("rate-bytes", "rate-packets", "mark"),
	},
	{
		name: "a long rule loses its last component",
		reads: changing(func(r flowspec.Rule) flowspec.Rule {
			if isLong(r, nil) {
				r.Match.Components = r.Match.Components[:len(r.Match.Components)-1]
			}
			return r
		}),
		check: "rule of 64 octets", outcome: record.CheckTooMuch, want: profile.Restrictions{MaxRuleOctets: 63},
	},
	{
		name: "a source network is widened to whole octets", reads: sourceLength(func(bits int) int { return bits / 8 * 8 }),
		check: "source network", outcome: record.CheckTooMuch, want: without("source"),
	},
	{
		name: "flags match later fragments", reads: matchingLaterFragments(flowspec.TCPFlags),
		check: "TCP reset flag", outcome: record.CheckTooMuch, want: without("tcp-flags"),
	},
	{
		name: "the ICMP type matches later fragments", reads: matchingLaterFragments(flowspec.ICMPType),
		check: "ICMP type", outcome: record.CheckTooMuch, want: without("icmp-type"),
	},
}

// TestLengthLimitIsFoundIfProfileForbidsLists checks that a router's limit on rule length is found
// with the rules that its current profile permits, if that profile excludes lists of values.
func TestLengthLimitIsFoundIfProfileForbidsLists(t *testing.T) {
	base, _ := profile.Lookup("linux-edge")
	have := without(profile.Lists)
	current := base.Restrict("current", have)
	// The router resets the session on a rule of more than 63 octets, or ignores such a rule.
	for _, m := range []misreading{{name: "reset", resets: isLong}, {name: "ignored", reads: skipping(isLong)}} {
		result := simulate(t, &fakeRouter{misreading: m, have: have}, &simulatedPath{})
		fails := slices.ContainsFunc(result.Checks(), func(c record.CheckResult) bool { return c.TooLong && c.Outcome.Differs() && c.PermittedBy(current) })
		got, _ := result.Restrict(current, have)
		if !fails || got.MaxRuleOctets != 55 {
			t.Errorf("%s: a permitted rule failed as too long = %t, MaxRuleOctets = %d; want true, 55", m.name, fails, got.MaxRuleOctets)
		}
	}
}

// TestSingleSessionFlapFailsNoCheck resets the session of a correct router once, at various points
// of a qualification. The reset must not be attributed to the test rules.
func TestSingleSessionFlapFailsNoCheck(t *testing.T) {
	for name, during := range map[string]func(flowspec.Rule, []flowspec.Rule) bool{
		"the first rule": func(flowspec.Rule, []flowspec.Rule) bool { return true },
		"many rules":     func(_ flowspec.Rule, all []flowspec.Rule) bool { return len(all) > 50 },
		"a long rule":    isLong,
	} {
		t.Run(name, func(t *testing.T) {
			flapped := false
			once := func(r flowspec.Rule, all []flowspec.Rule) bool {
				if flapped {
					return false
				}
				flapped = during(r, all)
				return flapped
			}
			// The first misreading is the correct router, so verify requires every check to be
			// exact.
			misreadings[0].verify(t, simulate(t, &fakeRouter{misreading: misreading{resets: once}}, &simulatedPath{}))
			if !flapped {
				t.Error("the run never triggered the session reset, want exactly one")
			}
		})
	}
}

// TestSessionResetInOneFamilyDoesNotAffectOtherFamily uses a router that resets the session on any
// rule of one address family. All checks of the other family must still be exact.
func TestSessionResetInOneFamilyDoesNotAffectOtherFamily(t *testing.T) {
	for _, broken := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		m := misreading{resets: func(r flowspec.Rule, _ []flowspec.Rule) bool { return r.Match.Family == broken }}
		for _, c := range simulate(t, &fakeRouter{misreading: m, idle: time.Minute}, &simulatedPath{}).Checks() {
			// In the broken family, the basic check "destination" reports the reset, and no other
			// check is measured.
			want := record.CheckNotMeasured
			switch {
			case c.Family != broken:
				want = record.CheckExact
			case c.Name == "destination":
				want = record.CheckResets
			}
			if c.Outcome != want {
				t.Errorf("router resets on %s rules: %s check %q = %s, want %s; detail: %s", broken, c.Family, c.Name, c.Outcome, want, c.Detail)
			}
		}
	}
}

// TestSourceChecksAvoidProtectedSpaceNearSender uses a cluster that refuses source prefixes that
// overlap a link near the sender's address. A correct router must still pass every check, and a
// router that widens source prefixes must still be detected.
func TestSourceChecksAvoidProtectedSpaceNearSender(t *testing.T) {
	link := netip.MustParsePrefix("192.0.2.0/31")
	refuses := func(rules []flowspec.Rule) error {
		for _, r := range rules {
			if c, ok := r.Match.Component(flowspec.SourcePrefix); ok && c.Prefix.Overlaps(link) {
				return &qualify.RefusedError{Text: "the source is protected"}
			}
		}
		return nil
	}
	// This router reads every source network as a /1. The router misreadings[0] is correct.
	ignored := misreading{reads: sourceLength(func(int) int { return 1 }), check: "source network", outcome: record.CheckTooMuch, want: without("source")}
	for _, m := range []misreading{misreadings[0], ignored} {
		m.verify(t, simulate(t, &fakeRouter{misreading: m, refuses: refuses}, &simulatedPath{}))
	}
}
