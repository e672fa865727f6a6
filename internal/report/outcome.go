package report

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
)

// Outcome is the measured or estimated effect of a mitigation. Shares range from 0 to 1. A nil
// value means unknown, not zero.
type Outcome struct {
	Peak   *float64   `json:"peak_bits_per_second"`
	PeakAt *time.Time `json:"peak_at,omitempty"`
	// Passed is the share of the attack that reached the customer. It comes from router counters,
	// unless Estimated is true.
	Passed    *float64 `json:"passed_share"`
	Estimated bool     `json:"passed_estimated"`
	// Matched is the share of the attack that the rules match. This field and the following ones
	// are always estimated from flow samples.
	Matched        *float64 `json:"matched_share"`
	LegitimateLost *float64 `json:"legitimate_lost_share"`
	Service        string   `json:"service,omitempty"` // the most affected service
	ServiceLost    *float64 `json:"service_lost_share"`
	// Doubtful is the highest rate of new traffic that the rules dropped although it may have been
	// legitimate.
	Doubtful      float64 `json:"doubtful_bits_per_second,omitempty"`
	LeakedSeconds float64 `json:"leaked_seconds,omitempty"`
	HarmedSeconds float64 `json:"harmed_seconds,omitempty"`
}

// outcomeOf returns the outcome of a mitigation. It uses the statistics of the mitigation's whole
// lifetime, and falls back to the current estimate where those are missing.
func outcomeOf(s Source, curve *Traffic) Outcome {
	var o Outcome
	if sum := s.Traffic.GetSummary(); sum != nil {
		o = Outcome{
			Peak: sum.PeakBitsPerSecond, Matched: sum.MatchedShare, Passed: sum.PassedShare, Estimated: sum.GetEstimated(), LegitimateLost: sum.LegitimateLostShare,
			Service: sum.GetService(), ServiceLost: sum.ServiceLostShare, Doubtful: sum.GetDoubtfulBitsPerSecond(),
			LeakedSeconds: sum.GetLeaked().AsDuration().Seconds(), HarmedSeconds: sum.GetHarmed().AsDuration().Seconds(),
		}
		if sum.GetPeakAt() != nil {
			o.PeakAt = new(sum.GetPeakAt().AsTime())
		}
	}
	if now := s.Traffic.GetEffect(); now != nil {
		o.Matched = cmp.Or(o.Matched, now.MatchedShare)
		o.LegitimateLost = cmp.Or(o.LegitimateLost, now.LegitimateLostShare)
		o.Doubtful = max(o.Doubtful, now.GetDoubtfulBitsPerSecond())
		if o.Passed == nil && now.PassedShare != nil {
			o.Passed, o.Estimated = now.PassedShare, true
		}
		if o.ServiceLost == nil {
			o.Service, o.ServiceLost = now.GetService(), now.ServiceLostShare
		}
	}
	if o.Peak == nil && curve != nil { // A node with an older version provides no summary.
		o.Peak = new(curve.curve.Top())
	}
	return o
}

const unknown = "unknown"

// percentText formats a share as a percentage, or returns "unknown" for nil. It spells out "<" and
// ">", which Markdown would have to escape.
func percentText(share *float64) string {
	if share == nil {
		return unknown
	}
	return strings.NewReplacer("<", "under ", ">", "over ").Replace(format.Percent(*share))
}

func markEstimate(text string, estimated bool) string {
	if estimated {
		return text + " (estimate)"
	}
	return text
}

// PeakText returns the attack's peak rate as display text.
func (o Outcome) PeakText() string {
	if o.Peak == nil {
		return unknown
	}
	return format.Rate(*o.Peak)
}

// MatchedText returns the share of the attack that the rules match, as display text.
func (o Outcome) MatchedText() string { return markEstimate(percentText(o.Matched), o.Matched != nil) }

// PassedText returns the share of the attack that reached the customer, as display text.
func (o Outcome) PassedText() string {
	return markEstimate(percentText(o.Passed), o.Estimated && o.Passed != nil)
}

// LostText describes the loss of legitimate traffic, both overall and for the most affected
// service.
func (o Outcome) LostText() string {
	text := percentText(o.LegitimateLost)
	hasFigure := o.LegitimateLost != nil
	if o.Service != "" && o.ServiceLost != nil {
		text += fmt.Sprintf("; %s of %s", percentText(o.ServiceLost), o.Service)
		hasFigure = true
	}
	if o.Doubtful > 0 {
		text += fmt.Sprintf("; up to %s of new traffic that may have been legitimate", format.Rate(o.Doubtful))
		hasFigure = true
	}
	return markEstimate(text, hasFigure)
}

// worstLoss returns the higher of the overall loss and the loss of the most affected service, or 0
// if neither is known.
func (o Outcome) worstLoss() float64 {
	return max(*cmp.Or(o.LegitimateLost, new(0.0)), *cmp.Or(o.ServiceLost, new(0.0)))
}
