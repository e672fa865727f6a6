package main

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/integration/defence/judge"
)

// TestEachScoreDefectFailsTheBenchmarkRun introduces one defect at a time into a passing score,
// such as a false alarm or a missing page, and checks that the run reports exactly that unmet
// requirement.
func TestEachScoreDefectFailsTheBenchmarkRun(t *testing.T) {
	// Each key is a part of the message that the defect must cause.
	for want, plant := range map[string]func(*judge.Score){
		"is WORSE":            func(s *judge.Score) { s.Outcome = judge.Worse },
		"was discarded":       func(s *judge.Score) { s.Discarded = true },
		"false alarm":         func(s *judge.Score) { s.FalseAlarm = true },
		"on its link":         func(s *judge.Score) { s.Verdict = judge.LinkTouched },
		"without an incident": func(s *judge.Score) { s.Verdict = judge.Limited },
		"without a page":      func(s *judge.Score) { s.Operator.Unpaged = true },
		"shown as held":       func(s *judge.Score) { s.Operator.HeldOffline = true },
		"pages needlessly":    func(s *judge.Score) { s.Operator.NeedlessPage = true },
		"2 incidents":         func(s *judge.Score) { s.Operator.Incidents = 2 },
	} {
		r := run{Scores: []judge.Score{{Scenario: "flood", Outcome: judge.Online, Operator: &judge.Operator{}}}}
		plant(&r.Scores[0])
		if got := r.unmetRequirements(); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("unmetRequirements() = %q, want exactly one that contains %q", got, want)
		}
	}
}
