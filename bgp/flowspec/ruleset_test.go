package flowspec

import (
	"errors"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// These actions are shared by the rule set tests.
var (
	actContinue       = Action{Type: TrafficAction, Continue: true}
	actSample         = Action{Type: TrafficAction, Sample: true}
	actSampleContinue = Action{Type: TrafficAction, Continue: true, Sample: true}
	actRate1000       = Action{Type: TrafficRateBytes, Rate: 1000}
	actRate10         = Action{Type: TrafficRateBytes, Rate: 10}
	actRate5pps       = Action{Type: TrafficRatePackets, Rate: 5}
	actDiscard        = Action{Type: TrafficRateBytes}
	actRate0pps       = Action{Type: TrafficRatePackets}
	actRedirectVRF    = Action{Type: RTRedirect, Target: RouteTarget{Form: RTFormAS2, ASN: 65000, Local: 1}}
	actRedirectIP     = Action{Type: RedirectToIP, Address: netip.MustParseAddr("192.0.2.1")}
	actCopyA          = Action{Type: RedirectToIP, Address: netip.MustParseAddr("192.0.2.2"), Copy: true}
	actCopyB          = Action{Type: RedirectToIP, Address: netip.MustParseAddr("192.0.2.3"), Copy: true}
	actMark8          = Action{Type: TrafficMarking, DSCP: 8}
	actMark0          = Action{Type: TrafficMarking}
)

// ruleOf parses match and returns a rule with the given actions. It does not validate the actions.
func ruleOf(t testing.TB, match string, actions ...Action) Rule {
	t.Helper()
	m, err := ParseMatch(match)
	if err != nil {
		t.Fatal(err)
	}
	return Rule{Match: m, Actions: actions}
}

// setOf returns a RuleSet of the given rules. Unlike NewRuleSet, it does not validate them.
func setOf(t testing.TB, rules ...Rule) RuleSet {
	t.Helper()
	s, err := newSortedRuleSet(rules)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestNewRuleSetSortsAndValidatesRules checks that NewRuleSet sorts a copy of the rules into
// evaluation order, and rejects duplicate matches and invalid rules.
func TestNewRuleSetSortsAndValidatesRules(t *testing.T) {
	a, b := ruleOf(t, "dst 203.0.113.0/24", actDiscard), ruleOf(t, "dst 203.0.113.0/28 proto udp", actRate1000)
	c := ruleOf(t, "dst 2001:db8::/32", actDiscard)
	in := []Rule{c, a, b}
	s, err := NewRuleSet(in)
	if err != nil {
		t.Fatal(err)
	}
	if !in[0].Equal(c) {
		t.Errorf("NewRuleSet changed the caller's slice: first rule = %v, want %v", in[0], c)
	}
	var got []string
	for i, r := range s.All() {
		if !s.Rule(i).Equal(r) {
			t.Errorf("Rule(%d) = %v, want %v as yielded by All", i, s.Rule(i), r)
		}
		got = append(got, r.Match.String())
	}
	want := []string{"dst 203.0.113.0/28 proto udp", "dst 203.0.113.0/24", "dst 2001:db8::/32"}
	if diff := cmp.Diff(want, got); diff != "" || s.Len() != 3 {
		t.Errorf("Len() = %d, want 3; rule order (-want +got):\n%s", s.Len(), diff)
	}
	for i, r := range s.All() {
		if at, ok := s.find(r.Match); at != i || !ok {
			t.Errorf("find(%v) = %d, %t; want %d, true", r, at, ok, i)
		}
	}
	if _, err := NewRuleSet([]Rule{a, c, ruleOf(t, "dst 203.0.113.0/24", actRate1000)}); !errors.Is(err, ErrDuplicate) {
		t.Errorf("NewRuleSet with two rules of the same match = %v, want %v", err, ErrDuplicate)
	}
	if _, err := NewRuleSet([]Rule{a, {}}); !errors.Is(err, ErrFamily) {
		t.Errorf("NewRuleSet with a rule without a match = %v, want %v", err, ErrFamily)
	}
	if _, err := NewRuleSet([]Rule{{Match: a.Match, Actions: []Action{{Type: TrafficRateBytes, Rate: -1}}}}); err == nil {
		t.Error("NewRuleSet with a negative rate succeeded, want an error")
	}
}

// TestEvaluate checks which rules and actions apply to a packet that three rules match. Each row
// lists the actions of these rules, most specific rule first.
func TestEvaluate(t *testing.T) {
	type acts = []Action
	p := Packet{
		Src: netip.MustParseAddr("198.51.100.9"), Dst: netip.MustParseAddr("203.0.113.7"),
		Protocol: 17, HasPorts: true, SrcPort: 53, DstPort: 4096, Length: 1400,
	}
	// on returns the given actions as applied by the rule with that index.
	on := func(rule int, actions ...Action) (out []Applied) {
		for _, a := range actions {
			out = append(out, Applied{Rule: rule, Action: a})
		}
		return out
	}
	for _, tt := range []struct {
		name  string
		rules [3]acts
		want  Outcome
	}{
		{"first match stops", [3]acts{{actRate1000}, {actDiscard}, {}}, Outcome{Rules: []int{0}, Actions: on(0, actRate1000)}},
		{"no action is accept, and stops", [3]acts{{}, {actDiscard}, {}}, Outcome{Rules: []int{0}}},
		{"sampling alone stops", [3]acts{{actSample}, {actDiscard}, {}}, Outcome{Rules: []int{0}, Actions: on(0, actSample)}},
		{"continue", [3]acts{{actRate1000, actContinue}, {actDiscard}, {actRate1000}}, Outcome{Rules: []int{0, 1}, Actions: on(1, actDiscard), Discarded: true}},
		{"continue to the end", [3]acts{{actContinue}, {actContinue}, {actContinue}}, Outcome{Rules: []int{0, 1, 2}}},
		{"continue, then accept", [3]acts{{actRate1000, actContinue}, {}, {actDiscard}}, Outcome{Rules: []int{0, 1}, Actions: on(0, actRate1000)}},
		{
			"every rate applies",
			[3]acts{{actRate1000, actRate5pps, actContinue}, {actRate10, actContinue}, {actRate1000}},
			Outcome{Rules: []int{0, 1, 2}, Actions: slices.Concat(on(0, actRate1000, actRate5pps), on(1, actRate10), on(2, actRate1000))},
		},
		{"discard with continue", [3]acts{{actDiscard, actContinue}, {actSampleContinue, actRate1000}, {}}, Outcome{Rules: []int{0, 1, 2}, Actions: slices.Concat(on(0, actDiscard), on(1, actSampleContinue)), Discarded: true}},
		{"only the first discard is reported", [3]acts{{actRate0pps, actContinue}, {actDiscard}, {}}, Outcome{Rules: []int{0, 1}, Actions: on(0, actRate0pps), Discarded: true}},
		{"the first redirect counts", [3]acts{{actRedirectVRF, actContinue}, {actRedirectIP}, {}}, Outcome{Rules: []int{0, 1}, Actions: on(0, actRedirectVRF)}},
		{"the first redirect counts, other way", [3]acts{{actContinue}, {actRedirectIP, actContinue}, {actRedirectVRF}}, Outcome{Rules: []int{0, 1, 2}, Actions: on(1, actRedirectIP)}},
		{"rate and redirect", [3]acts{{actRate1000, actContinue}, {actRedirectVRF}, {}}, Outcome{Rules: []int{0, 1}, Actions: slices.Concat(on(0, actRate1000), on(1, actRedirectVRF))}},
		{"redirect, then discard", [3]acts{{actRedirectVRF, actMark8, actContinue}, {actDiscard}, {}}, Outcome{Rules: []int{0, 1}, Actions: on(1, actDiscard), Discarded: true}},
		{
			"copies are made, each once",
			[3]acts{{actCopyA, actContinue}, {actCopyB, actContinue}, {actCopyA, actRedirectIP}},
			Outcome{Rules: []int{0, 1, 2}, Actions: slices.Concat(on(0, actCopyA), on(1, actCopyB), on(2, actRedirectIP))},
		},
		{"a discarded packet is still copied", [3]acts{{actCopyA, actContinue}, {actDiscard}, {}}, Outcome{Rules: []int{0, 1}, Actions: slices.Concat(on(0, actCopyA), on(1, actDiscard)), Discarded: true}},
		{"a copy does not redirect", [3]acts{{actCopyA, actContinue}, {actRedirectVRF}, {}}, Outcome{Rules: []int{0, 1}, Actions: slices.Concat(on(0, actCopyA), on(1, actRedirectVRF))}},
		{"a redirect does not copy", [3]acts{{actRedirectVRF, actContinue}, {actCopyA}, {}}, Outcome{Rules: []int{0, 1}, Actions: slices.Concat(on(0, actRedirectVRF), on(1, actCopyA))}},
		{"the first marking counts", [3]acts{{actMark8, actContinue}, {actMark0}, {}}, Outcome{Rules: []int{0, 1}, Actions: on(0, actMark8)}},
		{"sampled once", [3]acts{{actSampleContinue}, {actSample, actRate1000}, {}}, Outcome{Rules: []int{0, 1}, Actions: slices.Concat(on(0, actSampleContinue), on(1, actRate1000))}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := setOf(
				t, ruleOf(t, "dst 203.0.113.0/24 proto udp", tt.rules[2]...), ruleOf(t, "dst 203.0.113.7/32", tt.rules[0]...),
				ruleOf(t, "dst 203.0.113.0/28", tt.rules[1]...), ruleOf(t, "dst ::/0", actDiscard), ruleOf(t, "dst 203.0.112.0/24", actDiscard),
			)
			// The rule for 203.0.112.0/24 sorts first, which shifts the expected indexes by one.
			for i := range tt.want.Rules {
				tt.want.Rules[i]++
			}
			for i := range tt.want.Actions {
				tt.want.Actions[i].Rule++
			}
			if diff := cmp.Diff(tt.want, s.Evaluate(&p)); diff != "" {
				t.Errorf("outcome of Evaluate (-want +got):\n%s", diff)
			}
		})
	}
	// If no rule matches, the outcome is empty.
	s := setOf(t, ruleOf(t, "dst 203.0.113.0/28", actDiscard))
	p.Dst = netip.MustParseAddr("203.0.113.77")
	if got := s.Evaluate(&p); !got.Equal(Outcome{}) {
		t.Errorf("Evaluate with no matching rule = %+v, want an empty outcome", got)
	}
	if got := (RuleSet{}).Evaluate(&p); !got.Equal(Outcome{}) {
		t.Errorf("Evaluate on an empty set = %+v, want an empty outcome", got)
	}
}
