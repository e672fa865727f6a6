package attack_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// TestActionKindsHaveExpectedEffectAndSeverity checks the properties of each kind of action. The
// table is ordered from the mildest action to the most severe, and MoreSevere must agree with that
// order.
func TestActionKindsHaveExpectedEffectAndSeverity(t *testing.T) {
	nextHop := netip.MustParseAddr("192.0.2.1")
	type properties struct {
		Holds                   attack.Hold
		Route                   wanted.Kind
		SparesServices, GivesUp bool
	}
	var milder attack.Action
	for _, row := range []struct {
		name   string
		action attack.Action
		want   properties
	}{
		{"copy", attack.Action{Kind: attack.RedirectIP, Address: nextHop, Copy: true}, properties{attack.HoldNothing, wanted.FlowSpec, false, false}},
		{"mark", attack.Action{Kind: attack.Mark, DSCP: 8}, properties{attack.HoldNothing, wanted.FlowSpec, false, false}},
		{"packet rate", attack.Action{Kind: attack.RateLimitPackets, Packets: 10}, properties{attack.HoldSome, wanted.FlowSpec, false, false}},
		{"byte rate", attack.Action{Kind: attack.RateLimit, Rate: 1e6}, properties{attack.HoldSome, wanted.FlowSpec, false, false}},
		{"lower byte rate", attack.Action{Kind: attack.RateLimit, Rate: 1e3}, properties{attack.HoldSome, wanted.FlowSpec, false, false}},
		{"discard", attack.Action{Kind: attack.Discard}, properties{attack.HoldAll, wanted.FlowSpec, true, false}},
		{"redirect", attack.Action{Kind: attack.RedirectIP, Address: nextHop}, properties{attack.HoldAll, wanted.FlowSpec, true, false}},
		{"scrubber", attack.Scrub("s1"), properties{attack.HoldAll, wanted.FlowSpec, false, false}},
		{"blackhole", attack.Action{Kind: attack.RTBH}, properties{attack.HoldAll, wanted.RTBH, true, true}},
		{"upstream blackhole", attack.AskUpstream("transit-a"), properties{attack.HoldAll, wanted.Upstream, true, true}},
	} {
		a := row.action
		got := properties{a.Holds(), a.RouteKind(), a.SparesServices(), a.GivesUp()}
		if diff := cmp.Diff(row.want, got); diff != "" {
			t.Errorf("%s: properties (-want +got):\n%s", row.name, diff)
		}
		if !a.MoreSevere(milder) || milder.MoreSevere(a) {
			t.Errorf("%s: MoreSevere(previous row) = %t and the reverse = %t, want true and false", row.name, a.MoreSevere(milder), milder.MoreSevere(a))
		}
		milder = a
	}
	if attack.AskUpstream("transit-a/ntp").GivesUp() {
		t.Error("AskUpstream(\"transit-a/ntp\").GivesUp() = true, want false, because the provider discards only one class of packets")
	}
}

// TestWireDividesRateAmongRules checks the FlowSpec actions that Wire returns when an action is
// divided among several rules.
func TestWireDividesRateAmongRules(t *testing.T) {
	sample := flowspec.Action{Type: flowspec.TrafficAction, Sample: true}
	// The number after the action is the number of rules that share it.
	for _, row := range []struct {
		name   string
		action attack.Action
		parts  float64
		want   []flowspec.Action
		code   reason.Code
	}{
		{"a discard is not shared", attack.Action{Kind: attack.Discard}, 4, []flowspec.Action{flowspec.Discard()}, ""},
		{"a rate is shared", attack.Action{Kind: attack.RateLimit, Rate: 1000}, 4, []flowspec.Action{flowspec.RateLimit(250)}, ""},
		{"a share of one byte", attack.Action{Kind: attack.RateLimit, Rate: 4}, 4, []flowspec.Action{flowspec.RateLimit(1)}, ""},
		{"a share that a router may round to 0", attack.Action{Kind: attack.RateLimit, Rate: 3}, 4, nil, reason.RateTooLow},
		{"a packet rate share below 1", attack.Action{Kind: attack.RateLimitPackets, Packets: 3}, 4, nil, reason.RateTooLow},
		{"sample after a discard", attack.Action{Kind: attack.Discard, Sample: true}, 1, []flowspec.Action{flowspec.Discard(), sample}, ""},
		{
			"sample before a mark",
			attack.Action{Kind: attack.Mark, DSCP: 8, Sample: true},
			1,
			[]flowspec.Action{sample, {Type: flowspec.TrafficMarking, DSCP: 8}},
			"",
		},
		{"a blackhole has no FlowSpec action", attack.Action{Kind: attack.RTBH}, 1, nil, ""},
	} {
		got, why := row.action.Wire(row.parts)
		if !slices.Equal(got, row.want) || why.Code != row.code {
			t.Errorf("%s: Wire() = %v with code %q, want %v with code %q", row.name, got, why.Code, row.want, row.code)
		}
	}
}

// TestRateLimitSharesSumToAtMostTheLimit checks that ShareOf rounds down, so that the shares of a
// rate limit add up to at most the total, and to almost all of it.
func TestRateLimitSharesSumToAtMostTheLimit(t *testing.T) {
	for _, total := range []float64{1000, 1.25e6, 1.25e10} {
		for _, parts := range []float64{1, 3, 7, 31} {
			sum := parts * float64(attack.ShareOf(total, parts))
			if sum > total || sum < 0.999999*total {
				t.Errorf("%v shares of %v add up to %v, want between 0.999999 times the total and the total", parts, total, sum)
			}
		}
	}
}

// TestRedirectIPProblemOmitsAdvice checks that the violation's Problem omits the advice in the
// error from package flowspec, because the violation has its own fix.
func TestRedirectIPProblemOmitsAdvice(t *testing.T) {
	a := attack.Action{Kind: attack.RedirectIP, Address: netip.MustParseAddr("::ffff:192.0.2.1")}
	const want = `cannot use redirect-to-ip: field Address: "::ffff:192.0.2.1" is an IPv4-mapped IPv6 address`
	if got := a.Check(flowspec.IPv6); len(got) != 1 || got[0].Problem != want {
		t.Errorf("Check(%v) = %v, want one violation with problem %q", a, got, want)
	}
}
