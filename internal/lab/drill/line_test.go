package drill

import (
	"strings"
	"testing"
)

const crowdScenario = `title: a crowd
lasts: 20s
detector: none
line: {customer: customer1, rate: 10Mbps}
wanted:
  - {class: uploads, from: visitor, kind: https, to: 203.0.113.25, upload: 1000, start: 5s}
expect: {discards: 0}
`

func readCrowd(old, replacement string) (*Scenario, error) {
	lab := Lab{Nodes: []string{"visitor"}, Linked: func(edge, _ string) bool { return edge == "edge1" }}
	return Read("crowd.yaml", []byte(strings.Replace(crowdScenario, old, replacement, 1)), lab)
}

// TestReadRejectsInvalidCustomerLineScenario checks that Read rejects a scenario with a shaped
// customer line if the customer or the line's rate is invalid, if a traffic surge starts too late,
// or if nothing happens in it.
func TestReadRejectsInvalidCustomerLineScenario(t *testing.T) {
	// Each row holds the text to replace, its replacement and a part of the expected error.
	for _, row := range [][3]string{
		{"customer1", "upstream", "has no line"},
		{"10Mbps", "10Gbps", "from 1Mbps to 100Mbps"},
		{"start: 5s", "start: 19s", "is not between"},
		{", start: 5s", "", "the timeline is empty"},
	} {
		if _, err := readCrowd(row[0], row[1]); err == nil || !strings.Contains(err.Error(), row[2]) {
			t.Errorf("Read() with %q replaced by %q: error = %v, want one that contains %q", row[0], row[1], err, row[2])
		}
	}
}

// TestZeroDiscardsObjectiveAllowsOnlyRateLimits checks that the objective "discards: 0" is met by a
// decision with a rate limit, and missed by a decision with a discard rule.
func TestZeroDiscardsObjectiveAllowsOnlyRateLimits(t *testing.T) {
	s, err := readCrowd("", "")
	if err != nil {
		t.Fatal(err)
	}
	for action, met := range map[string]bool{"discard": false, "rate 5Mbps": true} {
		decision := Event{Kind: Decided, Rules: []string{"dst 203.0.113.25/32 => " + action}}
		if got := EvaluateRun(&Record{Objectives: s.Objectives, Events: []Event{decision}}).Outcomes[0]; got.Met != met {
			t.Errorf("rule with action %q: outcome = %+v, want Met = %t", action, got, met)
		}
	}
}
