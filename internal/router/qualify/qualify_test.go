package qualify_test

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/router/qualify"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/record"
)

// simulate runs a qualification of a simulated router on the fake clock, and returns the result.
func simulate(t *testing.T, router *fakeRouter, path *simulatedPath) (result *qualify.Result) {
	t.Helper()
	faketime.Test(t, func(t *testing.T) {
		began := time.Now()
		router.program = path.program
		var err error
		result, err = router.qualify(t.Context(), path)
		if err != nil || time.Since(began) > qualify.TimeLimit {
			t.Fatalf("Run returned error %v after %s, want nil within %s", err, time.Since(began), qualify.TimeLimit)
		}
	})
	return result
}

// TestRunDetectsEachSimulatedRouterFault qualifies a simulated router with each of a list of
// faults. The check for the fault must have the expected outcome, and the derived profile
// restrictions must be the expected ones.
func TestRunDetectsEachSimulatedRouterFault(t *testing.T) {
	others := []misreading{
		{
			name: "bytes read as bits",
			reads: func(r flowspec.Rule, _ []flowspec.Rule) []flowspec.Rule {
				if a := r.Actions[0]; a.Type == flowspec.TrafficRateBytes {
					r.Actions = []flowspec.Action{flowspec.RateLimit(flowspec.BytesPerSecond(a.Rate / 8))}
				}
				return []flowspec.Rule{r}
			},
			check: "rate limit in bits", outcome: record.CheckTooMuch, want: without("rate-bytes"),
		},
		{
			name: "a rule loses its destination",
			reads: func(r flowspec.Rule, _ []flowspec.Rule) []flowspec.Rule {
				if has(r, flowspec.Fragment) {
					r = withoutComponents(r, flowspec.DestinationPrefix, flowspec.Fragment)
				}
				return []flowspec.Rule{r}
			},
			check: "non-initial fragments", outcome: record.CheckTooMuch, want: without("fragment"),
		},
		{
			name: "two matches together stop updates",
			stalls: func(r flowspec.Rule, all []flowspec.Rule) bool {
				return has(r, flowspec.DSCP) && slices.ContainsFunc(all, func(o flowspec.Rule) bool { return has(o, flowspec.PacketLength) })
			},
			check: "DSCP list", outcome: record.CheckNotMeasured, unfixable: true,
		},
	}
	for _, m := range slices.Concat(misreadings, others, plausibleMisreadings) {
		t.Run(m.name, func(t *testing.T) {
			m.verify(t, simulate(t, &fakeRouter{misreading: m}, &simulatedPath{delay: 100 * time.Millisecond}))
		})
	}
}

// TestEveryCheckCanFail checks that no check passes on a router that ignores its rules, or on one
// that discards all traffic to their destinations.
func TestEveryCheckCanFail(t *testing.T) {
	// The marker is a plain discard rule by which Run sees that an update has taken effect, so the
	// router must still install it.
	isMarker := func(r flowspec.Rule, all []flowspec.Rule) bool { return r.Equal(all[len(all)-1]) }
	nothing := skipping(func(r flowspec.Rule, all []flowspec.Rule) bool { return !isMarker(r, all) })
	for _, c := range simulate(t, &fakeRouter{misreading: misreading{reads: nothing}, all: true}, &simulatedPath{}).Checks() {
		if c.Outcome != record.CheckTooLittle || c.Caveat {
			t.Errorf("router ignores the rules: %s check %q = %s, Caveat = %t; want %s, false", c.Family, c.Name, c.Outcome, c.Caveat, record.CheckTooLittle)
		}
	}
	everything := func(r flowspec.Rule, _ []flowspec.Rule) []flowspec.Rule {
		r.Match.Components = r.Match.Components[:1]
		r.Actions = []flowspec.Action{flowspec.Discard()}
		return []flowspec.Rule{r}
	}
	for _, c := range simulate(t, &fakeRouter{misreading: misreading{reads: everything}, all: true}, &simulatedPath{}).Checks() {
		if c.Outcome != record.CheckTooMuch && len(c.Rules[0].Match.Components) > 1 {
			t.Errorf("router ignores the conditions: %s check %q = %s, want %s", c.Family, c.Name, c.Outcome, record.CheckTooMuch)
		}
	}
}

// TestRunSkipsFragmentChecksAfterSimplestOneFails checks that no other fragment condition is
// announced once the simplest one has failed. That matters because freeRtr parses the value of a
// fragment condition as another component, so "don't fragment" would replace the rule's
// destination.
func TestRunSkipsFragmentChecksAfterSimplestOneFails(t *testing.T) {
	router := &fakeRouter{misreading: misreading{reads: ignoring(flowspec.Fragment)}, refuses: func(rules []flowspec.Rule) error {
		for _, r := range rules {
			if c, ok := r.Match.Component(flowspec.Fragment); ok && !c.Equal(flowspec.Fragments(flowspec.IsFragment)) {
				t.Errorf("Run announced %s, want no fragment condition other than is-fragment", r)
			}
		}
		return nil
	}}
	simulate(t, router, &simulatedPath{})
}

// TestEveryFeatureIsChecked checks that some check uses each profile feature, except for the
// features that probes cannot observe.
func TestEveryFeatureIsChecked(t *testing.T) {
	// The manual lists these features as not checked.
	invisible := []profile.Feature{"continue", "sample", "redirect", "redirect-ip", "copy"}
	checks := simulate(t, &fakeRouter{}, &simulatedPath{}).Checks()
	base, _ := profile.Lookup("linux-edge")
	for _, feature := range profile.Features() {
		p := base.Restrict("test", without(feature))
		checked := slices.ContainsFunc(checks, func(c record.CheckResult) bool { return !p.Permits(c.Rules) })
		if checked == slices.Contains(invisible, feature) {
			t.Errorf("feature %s: used by a check = %t, want %t", feature, checked, !checked)
		}
	}
}

// TestPathAndClusterFaultsAreNotBlamedOnRouter checks that faults of the path or the cluster are
// never attributed to a correct router. Each check must be exact or not measured, and a detail must
// name the cause.
func TestPathAndClusterFaultsAreNotBlamedOnRouter(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	sent := 0
	refuseSources := func(rules []flowspec.Rule) error {
		if slices.ContainsFunc(rules, func(r flowspec.Rule) bool { return has(r, flowspec.SourcePrefix) }) {
			return &qualify.RefusedError{Text: "the source is protected"}
		}
		return nil
	}
	// In each row, at least minExact checks must be exact, and some unmeasured check must have
	// detail in its explanation.
	for _, tt := range []struct {
		name     string
		path     simulatedPath
		refuses  func([]flowspec.Rule) error
		detail   string
		minExact int
	}{
		{name: "no path", path: simulatedPath{loses: func(*flowspec.Packet) bool { return true }}, detail: "do not arrive"},
		{name: "no IPv6", path: simulatedPath{loses: func(p *flowspec.Packet) bool { return p.Dst.Is6() }}, detail: "do not arrive", minExact: 75},
		{name: "one address is dead", path: simulatedPath{loses: func(p *flowspec.Packet) bool { return p.Dst.As16()[15] == 246 }}, detail: "203.0.113.246", minExact: 75},
		{name: "fragments are filtered", path: simulatedPath{loses: func(p *flowspec.Packet) bool { return p.Fragment > 1 }}, detail: "frag", minExact: 120},
		{name: "random loss", path: simulatedPath{loses: func(*flowspec.Packet) bool { return random.IntN(10) == 0 }}, detail: "control"},
		{name: "the DSCP is cleared", detail: "dscp", minExact: 140, path: simulatedPath{loses: func(p *flowspec.Packet) bool {
			p.DSCP = 0
			return false
		}}},
		{name: "the path fails midway", detail: "stopped early", minExact: 10, path: simulatedPath{loses: func(*flowspec.Packet) bool {
			sent++
			return sent > 2000
		}}},
		{name: "the sender pauses", path: simulatedPath{pause: time.Second}, detail: "too busy", minExact: 150},
		{name: "a very slow router", path: simulatedPath{delay: 20 * time.Second}, detail: "time limit", minExact: 50},
		{name: "a safeguard refuses", refuses: refuseSources, detail: "the source is protected", minExact: 150},
	} {
		t.Run(tt.name, func(t *testing.T) {
			exact := 0
			explained := false
			for _, c := range simulate(t, &fakeRouter{refuses: tt.refuses}, &tt.path).Checks() {
				switch c.Outcome {
				case record.CheckExact:
					exact++
				case record.CheckNotMeasured:
					explained = explained || strings.Contains(c.Detail, tt.detail)
				default:
					t.Errorf("%s check %q = %s, want exact or not measured; detail: %s", c.Family, c.Name, c.Outcome, c.Detail)
				}
			}
			if exact < tt.minExact || !explained {
				t.Errorf("%d checks are exact, want at least %d; a detail contains %q = %t, want true", exact, tt.minExact, tt.detail, explained)
			}
		})
	}
}

// TestSlowClusterFailsNoCheck checks that time that the cluster needs to announce rules is not
// attributed to the router.
func TestSlowClusterFailsNoCheck(t *testing.T) {
	held := 0
	slow := func(rules []flowspec.Rule) error {
		if len(rules) > held+50 {
			// On the fake clock; longer than the router's installation timeout.
			time.Sleep(31 * time.Second)
		}
		held = len(rules)
		return nil
	}
	// The hook refuses only delays large updates. The first misreading is the correct router, so
	// verify requires every check to be exact.
	misreadings[0].verify(t, simulate(t, &fakeRouter{refuses: slow}, &simulatedPath{}))
}

// TestUnresponsiveNodeIsNotCountedAsReset checks that a correct router passes every check although
// one node temporarily stops reporting the state of its session.
func TestUnresponsiveNodeIsNotCountedAsReset(t *testing.T) {
	router := &fakeRouter{}
	// The hook refuses nothing. It silences node n2 while more than 50 rules are announced.
	router.refuses = func(rules []flowspec.Rule) error {
		router.silentNode = len(rules) > 50
		return nil
	}
	misreadings[0].verify(t, simulate(t, router, &simulatedPath{}))
}

// TestRunDetectsIgnoredRuleDespiteStaleDiscardRule checks that Run detects a rule that the router
// ignores, even though a stale rule from the speaker of a dead node drops the same packets for two
// seconds.
func TestRunDetectsIgnoredRuleDespiteStaleDiscardRule(t *testing.T) {
	var withdrawn time.Time
	var stale flowspec.Rule
	m := misreading{check: "ICMP type", outcome: record.CheckTooLittle}
	// The router ignores the first rule with an ICMP type. The path plays the stale rule: it loses
	// the packets that this rule matches for two seconds.
	m.reads = skipping(func(r flowspec.Rule, _ []flowspec.Rule) bool {
		if has(r, flowspec.ICMPType) && withdrawn.IsZero() {
			stale = r
			withdrawn = time.Now().Add(2 * time.Second)
		}
		return r.Equal(stale)
	})
	m.want.WithoutIPv4 = []profile.Feature{"icmp-type"}
	path := &simulatedPath{loses: func(p *flowspec.Packet) bool { return time.Now().Before(withdrawn) && stale.Match.Matches(p) }}
	m.verify(t, simulate(t, &fakeRouter{misreading: m, silentNode: true}, path))
}

// TestRunMeasuresInstallTimeOfSlowRouter checks that a correct router that needs four seconds to
// install rules passes every check, and that the result reports this time.
func TestRunMeasuresInstallTimeOfSlowRouter(t *testing.T) {
	const delay = 4 * time.Second // the manual promises support for this delay
	result := simulate(t, &fakeRouter{}, &simulatedPath{delay: delay})
	misreadings[0].verify(t, result)
	if (result.InstallTime - delay).Abs() > 50*time.Millisecond {
		t.Errorf("InstallTime = %s, want %s ± 50ms", result.InstallTime, delay)
	}
}

// TestRunReturnsNoResultAfterPermanentRefusal checks that Run returns the refusal and no result if
// the cluster starts to refuse all test rules during a qualification.
func TestRunReturnsNoResultAfterPermanentRefusal(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ended := &qualify.RefusedError{Text: "the router carries mitigations"}
		at := time.Now().Add(5 * time.Second)
		path := &simulatedPath{}
		router := &fakeRouter{program: path.program, refuses: func([]flowspec.Rule) error {
			if time.Now().After(at) {
				return ended
			}
			return nil
		}}
		if result, err := router.qualify(t.Context(), path); result != nil || !errors.Is(err, ended) {
			t.Errorf("Run: has result = %t, error %v; want false, %v", result != nil, err, ended)
		}
	})
}
