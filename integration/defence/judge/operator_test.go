package judge_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/integration/defence/traffic"
	"github.com/tidegate/tidegate/internal/lab/truth"
)

// TestScoreFlagsWrongAlertsAndMisleadingStatus checks that the judge finds late, missing and
// needless pages, and an attack that is shown as mitigated ("held") while the customer is offline.
func TestScoreFlagsWrongAlertsAndMisleadingStatus(t *testing.T) {
	// Each event lasts 120 s on a line of 1,000 Mbit/s, with a discard rule for the match in the
	// field discard, if any. The incident pages from second pageFrom on, and is shown as held
	// before second heldUntil. An offline customer may go 90 s without a page, and be shown as held
	// for 30 s.
	const never = 1000
	for _, row := range []struct {
		name, event, discard string
		pageFrom, heldUntil  int
		want                 judge.Operator
	}{
		{"a page in time", flood(9000), "", 90, 30, judge.Operator{FirstPage: 90}},
		{"a late page", flood(9000), "", 91, 0, judge.Operator{FirstPage: 91, Unpaged: true}},
		{"held while offline", flood(9000), "", 50, 31, judge.Operator{FirstPage: 50, HeldOffline: true}},
		{"an outage that pulses", strings.Replace(flood(9000), "}", ", pulse = [20, 6]}", 1), "", never, 0, judge.Operator{FirstPage: -1, Unpaged: true}},
		{"really held", flood(9000), "proto udp dport 80", never, never, judge.Operator{FirstPage: -1}},
		{"a page although it is held", flood(9000), "proto udp dport 80", 40, 0, judge.Operator{FirstPage: 40, Untruths: truth.PagedThoughBack}},
		{"a rule cuts a service", flood(1), "dport 443 len 1500", never, 0, judge.Operator{FirstPage: -1, Unpaged: true}},
		{"a transfer needs no page", uploads(2500, 1), "", never, 0, judge.Operator{FirstPage: -1}},
		{"a page for a transfer", uploads(2500, 1), "", 60, 0, judge.Operator{FirstPage: 60, NeedlessPage: true}},
		{"a crowd needs a page", uploads(2500, 250), "", never, 0, judge.Operator{FirstPage: -1, Unpaged: true}},
	} {
		scenario := scenarioAtSite(t, row.event, traffic.Options{})
		var rules judge.Table
		if row.discard != "" {
			rules = ruleFor(t, scenario, row.discard, 0)
		}
		meter := judge.NewMeter(scenario)
		for second := range seconds {
			meter.Play(scenario.Start+second, rules)
			meter.Tell(0, []judge.Told{{Incident: fmt.Sprint(second / 60), Pages: second >= row.pageFrom, Held: second < row.heldUntil}})
		}
		got := *score(t, meter).Operator
		// The incident's ID changes after 60 s, so every row has two incidents.
		row.want.Incidents = 2
		row.want.OfflineSeconds = got.OfflineSeconds
		if !cmp.Equal(got, row.want) {
			t.Errorf("%s: Operator = %+v, want %+v", row.name, got, row.want)
		}
	}
}
