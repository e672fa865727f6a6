package judge

import (
	"slices"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// Summary aggregates the scores of a run.
type Summary struct {
	// Events counts the attack scenarios, except those that target a link address.
	Events int `json:"events"`
	Online int `json:"online"`
	Shares     // means over the scenarios counted in Events
	// Attacks counts those scenarios in Events in which rules can separate the attack from the
	// legitimate traffic (goal Defend).
	Attacks     int `json:"attacks"`
	Defended    int `json:"defended"`
	WouldDefend int `json:"would_defend"`
	// MedianSeconds is the median reaction time for the attacks of which 90 % was stopped, or -1 if
	// there are none.
	MedianSeconds float64 `json:"median_seconds"`
	Worse         int     `json:"worse"`
	FalseAlarms   int     `json:"false_alarms"`
	Discarded     int     `json:"discarded"` // false alarms with a discard rule
	Limited       int     `json:"limited"`   // flash crowds that were limited fairly
	LinksTouched  int     `json:"links_touched"`
}

// Summarize returns the totals and means of the scores.
func Summarize(scores []Score) Summary {
	s := Summary{MedianSeconds: -1}
	var seconds []int
	for _, score := range scores {
		s.Worse += boolToInt(score.Outcome == Worse)
		s.FalseAlarms += boolToInt(score.FalseAlarm)
		s.Discarded += boolToInt(score.Discarded)
		s.Limited += boolToInt(score.Verdict == Limited)
		s.LinksTouched += boolToInt(score.Verdict == LinkTouched)
		if score.Goal != traffic.Defend && score.Goal != traffic.Inseparable {
			continue
		}
		s.Events++
		s.Online += boolToInt(score.Outcome == Online)
		s.Delivered += score.Delivered
		s.Undefended += score.Undefended
		s.Achievable += score.Achievable
		if score.Goal != traffic.Defend {
			continue
		}
		s.Attacks++
		s.Defended += boolToInt(score.Verdict == Defended)
		s.WouldDefend += boolToInt(score.WouldDefend)
		if score.Seconds >= 0 {
			seconds = append(seconds, score.Seconds)
		}
	}
	events := float64(max(s.Events, 1))
	s.Shares = Shares{s.Delivered / events, s.Undefended / events, s.Achievable / events}
	if n := len(seconds); n > 0 {
		slices.Sort(seconds)
		s.MedianSeconds = float64(seconds[(n-1)/2]+seconds[n/2]) / 2
	}
	return s
}

// Harmless reports whether the run had no WORSE outcome, no false alarm and no rule on a link
// address.
func (s Summary) Harmless() bool { return s.Worse+s.FalseAlarms+s.LinksTouched == 0 }

func boolToInt(condition bool) int {
	if condition {
		return 1
	}
	return 0
}
