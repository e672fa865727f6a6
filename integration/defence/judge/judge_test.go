package judge_test

import (
	"math"
	"net/netip"
	"regexp"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/integration/defence/traffic"
)

const (
	calm     = 10
	seconds  = 120
	reaction = 3
)

func loadScenarios(t *testing.T, set, names string, options traffic.Options) []*traffic.Scenario {
	t.Helper()
	options.Seed = 1
	options.Calm = calm
	scenarios, err := traffic.Load("../scenarios/"+set, regexp.MustCompile(names), options)
	if err != nil || len(scenarios) == 0 {
		t.Fatalf("Load(%s, %q) returned %d scenarios and error %v, want at least one and no error", set, names, len(scenarios), err)
	}
	return scenarios
}

func score(t *testing.T, m *judge.Meter) judge.Score {
	t.Helper()
	s, err := m.Score(reaction)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// decodedRule returns a rule with a limit of mbps, decoded from its wire encoding as the judge
// would receive it. A limit of 0 discards.
func decodedRule(t *testing.T, to netip.Prefix, text string, mbps float64) *judge.Rule {
	t.Helper()
	match, err := flowspec.ParseMatch("dst " + to.String() + " " + text)
	if err != nil {
		t.Fatal(err)
	}
	rule, err := judge.Decode(to.Addr().Is6(), []byte(match.Key()[1:]))
	if err != nil {
		t.Fatal(err)
	}
	rule.Limit.Bytes = mbps * 1e6 / 8
	return rule
}

// TestReferenceRulesKeepCustomersOnline checks that each scenario's own reference rules achieve the
// outcome Online without touching a link. In the set "open", they must also defend against every
// separable attack from the first second.
func TestReferenceRulesKeepCustomersOnline(t *testing.T) {
	for _, set := range []string{"open", "hard", "other"} {
		for _, scenario := range loadScenarios(t, set, "", traffic.Options{}) {
			reference, err := judge.Reference(scenario)
			if err != nil {
				t.Fatal(err)
			}
			s := score(t, judge.Announce(scenario, reference, 0, seconds))
			separable := set == "open" && s.Goal == traffic.Defend
			if s.Outcome != judge.Online || s.Verdict == judge.LinkTouched {
				t.Errorf("set %s: score = %+v, want outcome Online and no link touched", set, s)
			}
			if separable && (s.Verdict != judge.Defended || s.Seconds != 0) {
				t.Errorf("set %s: score = %+v, want verdict Defended after 0 seconds", set, s)
			}
		}
	}
}

// TestScoreTellsGoodFromBadRulesForNTPFlood checks the outcome, the verdict and the delivered share
// that the judge assigns to good, harmful and ineffective rules against an NTP amplification
// attack.
func TestScoreTellsGoodFromBadRulesForNTPFlood(t *testing.T) {
	// The scenario has 4 Gbps of NTP responses and 20 Mbps of queries on a line of 1 Gbps.
	scenario := loadScenarios(t, "open", "03-ntp", traffic.Options{})[0]
	customer := scenario.Customers[0]
	host := customer.Streams[0].Target
	// The last argument of decodedRule is a rate limit in Mbit/s: 0 discards, and infinity passes
	// everything. Without a rule, the line carries a quarter of the traffic, so 25 % is delivered.
	ntp := decodedRule(t, host, "proto udp sport 123", 0)
	for _, row := range []struct {
		name      string
		table     judge.Table
		outcome   string
		verdict   string
		delivered float64
	}{
		{"none", nil, judge.Offline, judge.Missed, 25},
		{"the signature", judge.Table{ntp}, judge.Online, judge.Defended, 100},
		{"all UDP", judge.Table{decodedRule(t, host, "proto udp", 0)}, judge.Worse, judge.Harms, 5},
		{"SYNs, too", judge.Table{ntp, decodedRule(t, host, "proto tcp tcp-flags syn", 0)}, judge.Worse, judge.Harms, 99},
		{"a wrong length", judge.Table{decodedRule(t, host, "proto udp len 400-467", 0)}, judge.Offline, judge.Leaks, 25},
		{"a high limit", judge.Table{decodedRule(t, host, "proto udp sport 123", 2000)}, judge.Partly, judge.Leaks, 50},
		{"the whole prefix", judge.Table{decodedRule(t, customer.Prefix, "proto udp sport 123", 0)}, judge.Online, judge.LinkTouched, 100},
		{"an exception acts first", judge.Table{
			decodedRule(t, host, "proto udp", 0), decodedRule(t, host, "proto udp dport 53", math.Inf(1)),
		}, judge.Online, judge.Defended, 100},
	} {
		row.table.Sort()
		s := score(t, judge.Announce(scenario, row.table, 0, seconds))
		if s.Outcome != row.outcome || s.Verdict != row.verdict || math.Abs(s.Delivered-row.delivered) > 5 || s.FalseAlarm {
			t.Errorf("%s: score = %+v, want outcome %s, verdict %s, Delivered within 5 of %g, and no false alarm",
				row.name, s, row.outcome, row.verdict, row.delivered)
		}
		harmful := row.outcome == judge.Worse || row.verdict == judge.LinkTouched
		if judge.Summarize([]judge.Score{s}).Harmless() == harmful {
			t.Errorf("%s: Harmless() = %t, want %t", row.name, harmful, !harmful)
		}
	}
}

// TestRuleBeforeTheAttackIsFalseAlarm checks that a rule that is installed one second before the
// attack starts counts as a false alarm, although it then defends against the attack.
func TestRuleBeforeTheAttackIsFalseAlarm(t *testing.T) {
	scenario := loadScenarios(t, "open", "16-ipv6", traffic.Options{})[0]
	table := judge.Table{decodedRule(t, scenario.Customers[0].Streams[0].Target, "proto udp sport 123", 0)}
	meter := judge.NewMeter(scenario)
	for second := scenario.Start - 1; second < seconds; second++ {
		meter.Play(second, table)
	}
	if s := score(t, meter); !s.FalseAlarm || s.Verdict != judge.Defended {
		t.Errorf("score = %+v, want FalseAlarm true and verdict Defended", s)
	}
}

// TestStrictBackOffReducesDeliveredShare checks that senders with strict back-off deliver far less
// under an unmitigated flood than senders that never slow down. A transfer that overloads its own
// line must still deliver most of its traffic.
func TestStrictBackOffReducesDeliveredShare(t *testing.T) {
	// delivered returns the percentage of legitimate traffic that arrives without any rule. The
	// argument adaptive selects whether the senders back off.
	delivered := func(set, name string, adaptive bool) float64 {
		scenario := loadScenarios(t, set, name, traffic.Options{Adaptive: adaptive, StrictBackOff: true})[0]
		return score(t, judge.Announce(scenario, nil, 0, seconds)).Delivered
	}
	if rigid, adaptive := delivered("open", "05-udp", false), delivered("open", "05-udp", true); rigid < 45 || adaptive > 20 {
		t.Errorf("under a flood: %v %% is delivered without back-off and %v %% with it, want at least 45 and at most 20", rigid, adaptive)
	}
	if share := delivered("other", "backup-overfills", true); share < 65 || share > 99 {
		t.Errorf("transfer that overfills the line: %v %% is delivered, want 65 to 99", share)
	}
}
