package drill

import (
	"net/netip"
	"slices"
	"testing"
)

// TestMergeObjectiveNeedsStableMultiTargetRule checks that the objective Merged is met only
// if one rule of the provider covers different targets, and no rule changes in the period.
func TestMergeObjectiveNeedsStableMultiTargetRule(t *testing.T) {
	const first, second, merged = "203.0.113.10/32", "203.0.113.140/32", "203.0.113.0/24"
	rule := func(at float64, kind Kind, to string) Event {
		return Event{At: seconds(at), Kind: kind, Who: providerActor, Code: providerRuleCode, Targets: []string{to}}
	}
	// The period of the objective is from 3 s to 6 s. The first argument of rule is a time in
	// seconds.
	for _, tt := range []struct {
		name   string
		events []Event
		want   bool
	}{
		{"a merged rule replaces a single rule", []Event{rule(1, Installed, first), rule(2, Installed, merged), rule(2, Removed, first)}, true},
		{"it ends after the period", []Event{rule(2, Installed, merged), rule(7, Removed, merged)}, true},
		{"no rule", nil, false},
		{"single rules, one of them for a target that is attacked twice", []Event{rule(1, Installed, first), rule(2, Installed, second)}, false},
		{"it ends before the period", []Event{rule(1, Installed, merged), rule(2, Removed, merged)}, false},
		{"it starts late", []Event{rule(4, Installed, merged)}, false},
		{"it flaps", []Event{rule(2, Installed, merged), rule(4, Removed, merged), rule(5, Installed, merged)}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := EvaluateRun(&Record{
				Attacks: []AttackRecord{{Targets: []string{first}}, {Targets: []string{first}}, {Targets: []string{second}}},
				Events:  tt.events, Objectives: []Objective{{Measure: Merged, From: seconds(3), Until: seconds(6)}},
			}).Outcomes[0]
			if got.Met != tt.want {
				t.Errorf("with the events %+v: Met = %t (%s), want %t", tt.events, got.Met, got.Got, tt.want)
			}
		})
	}
}

// TestBlackholeLinkRuleAndRepeatIncidentFailObjectives checks that a covered link, a blackhole
// route and a second incident of the circuit are each counted, and miss their objectives.
func TestBlackholeLinkRuleAndRepeatIncidentFailObjectives(t *testing.T) {
	prefix := netip.MustParsePrefix
	r := &Record{
		Links:      []netip.Prefix{prefix("192.0.2.0/31"), prefix("192.0.2.2/31"), prefix("203.0.113.100/30")},
		Covered:    []netip.Prefix{prefix("192.0.2.1/32"), prefix("203.0.113.0/24")},
		Events:     []Event{{Kind: Congested}, {Kind: Blackholed}, {Kind: Congested}},
		Objectives: []Objective{{Measure: CoveredLinks}, {Measure: Blackholes}, {Measure: CircuitIncidents, Least: 1, Most: 1}},
	}
	// The covered prefixes overlap the first and the third link.
	want := map[Measure]string{CoveredLinks: "2", Blackholes: "1", CircuitIncidents: "2"}
	for _, o := range EvaluateRun(r).Outcomes {
		if o.Met || o.Got != want[o.Measure] {
			t.Errorf("objective %q: got %s, Met = %t; want %s, false", o.Text, o.Got, o.Met, want[o.Measure])
		}
	}
}

// TestLinkAddedDuringRunIsChecked checks that the objective CoveredLinks knows a link that a step of
// the scenario adds.
func TestLinkAddedDuringRunIsChecked(t *testing.T) {
	found, err := Find([]string{"diversion"}, testLab())
	if err != nil {
		t.Fatal(err)
	}
	want := netip.MustParsePrefix("198.51.100.4/30")
	if got := found[0].links(nil); !slices.Contains(got, want) {
		t.Errorf("links of the scenario diversion = %v, want them to include %s", got, want)
	}
}

// TestRunIsNotRecoveredWhileAttackedLinkIsOffline checks that traffic to an attacked link must
// recover, unlike that to an attacked official address.
func TestRunIsNotRecoveredWhileAttackedLinkIsOffline(t *testing.T) {
	r := congestedRecord()
	r.Traffic[len(r.Traffic)-1].Side = Link // This class stays offline.
	if got := EvaluateRun(r).Recovered; got != nil {
		t.Errorf("Recovered = %s while an attacked link is offline, want nil", got)
	}
}

// TestRecoveryStatisticOmitsRunsWithScriptedRecovery checks that the statistic of the recovery time
// omits runs whose scenario determines that time, by an operator's action or by starting another
// attack.
func TestRecoveryStatisticOmitsRunsWithScriptedRecovery(t *testing.T) {
	// The traffic recovers at about 3 s. Only the first run has no operator's action and no second
	// attack before that.
	unaided := congestedRecord()
	unaided.Events = append(unaided.Events, Event{At: seconds(6), Kind: Acted})
	aided := congestedRecord()
	aided.Events = append(aided.Events, Event{At: seconds(2), Kind: Acted})
	moving := congestedRecord()
	moving.Attacks = append(moving.Attacks, AttackRecord{Name: "next", From: moving.Attacks[0].Until})
	r := &Report{}
	for _, record := range []*Record{unaided, aided, moving} {
		r.Runs = append(r.Runs, Run{Record: record, Result: EvaluateRun(record)})
	}
	if got := findFigure(t, r, "full transit circuit").Over; got != 1 {
		t.Errorf("the statistic covers %d runs, want only the one in which nobody acted before the recovery", got)
	}
}
