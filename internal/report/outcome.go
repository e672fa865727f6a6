package report

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/format"
)

// Outcome is the effect of a mitigation. Shares are from 0 to 1; nil is unknown, never zero.
type Outcome struct {
	Peak   *float64   `json:"peak_bits_per_second"`
	PeakAt *time.Time `json:"peak_at,omitempty"`
	// Passed is the share of the attack that reached the customer; by router counters unless Estimated.
	Passed    *float64 `json:"passed_share"`
	Estimated bool     `json:"passed_estimated"`
	// The rest is always estimated from flow samples.
	Matched        *float64 `json:"matched_share"`
	LegitimateLost *float64 `json:"legitimate_lost_share"`
	Service        string   `json:"service,omitempty"` // that lost the most
	ServiceLost    *float64 `json:"service_lost_share"`
	// Doubtful is the highest rate of new traffic that the rules dropped although it may have been legitimate.
	Doubtful      float64 `json:"doubtful_bits_per_second,omitempty"`
	LeakedSeconds float64 `json:"leaked_seconds,omitempty"`
	HarmedSeconds float64 `json:"harmed_seconds,omitempty"`
}

// outcome prefers the figures of the whole life of a mitigation to the current ones.
func outcome(s Source, curve *Traffic) Outcome {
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
	if o.Peak == nil && curve != nil { // an older node has no summary
		o.Peak = new(curve.curve.Top())
	}
	return o
}

const unknown = "unknown"

// percent spells the signs out, which Markdown would have to escape.
func percent(share *float64) string {
	if share == nil {
		return unknown
	}
	return strings.NewReplacer("<", "under ", ">", "over ").Replace(format.Percent(*share))
}

func estimate(text string, estimated bool) string {
	if estimated {
		return text + " (estimate)"
	}
	return text
}

// PeakText is the highest rate of the attack.
func (o Outcome) PeakText() string {
	if o.Peak == nil {
		return unknown
	}
	return format.Rate(*o.Peak)
}

// MatchedText is the share of the attack that the rules match.
func (o Outcome) MatchedText() string { return estimate(percent(o.Matched), o.Matched != nil) }

// PassedText is the share of the attack that reached the customer.
func (o Outcome) PassedText() string {
	return estimate(percent(o.Passed), o.Estimated && o.Passed != nil)
}

// LostText is the loss of legitimate traffic, in all and of the service that lost the most.
func (o Outcome) LostText() string {
	text := percent(o.LegitimateLost)
	hasFigure := o.LegitimateLost != nil
	if o.Service != "" && o.ServiceLost != nil {
		text += fmt.Sprintf("; %s of %s", percent(o.ServiceLost), o.Service)
		hasFigure = true
	}
	if o.Doubtful > 0 {
		text += fmt.Sprintf("; up to %s of new traffic that may have been legitimate", format.Rate(o.Doubtful))
		hasFigure = true
	}
	return estimate(text, hasFigure)
}

// worstLoss is the highest known share of legitimate traffic that was lost; 0 if none is known.
func (o Outcome) worstLoss() float64 {
	return max(*cmp.Or(o.LegitimateLost, new(0.0)), *cmp.Or(o.ServiceLost, new(0.0)))
}
