package detect

import (
	"testing"

	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// TestSurgeIsSkippedOnlyIfRecentlyFoundHarmless checks when checkRecentSurvey lets the
// detector skip an excess that an earlier analysis found harmless.
func TestSurgeIsSkippedOnlyIfRecentlyFoundHarmless(t *testing.T) {
	margin := signature.Rate{Bits: 50e6, Packets: 10e3}
	for name, tt := range map[string]struct {
		after, growth float64 // in seconds, and in multiples of margin
		doubtful      bool
		samples       int
		skipped       bool
	}{
		"not while it stays":   {after: 8, growth: 0.9, samples: enoughSamples, skipped: true},
		"if it grows":          {after: 8, growth: 1.1, samples: enoughSamples},
		"after a minute":       {after: 61, samples: enoughSamples},
		"if it was doubtful":   {after: 8, samples: enoughSamples, doubtful: true},
		"if samples were rare": {after: 8, samples: 10},
	} {
		half := tickSamples{inbound: make([]sample, tt.samples), seconds: 4}
		e := &anomaly{age: 8, surveyedAt: 8, batches: []tickSamples{half, half}}
		// The first call records the excess. The second, tt.after seconds later, may skip it.
		if e.checkRecentSurvey(margin, margin) {
			t.Errorf("%s: first checkRecentSurvey() = true, want false", name)
		}
		if tt.doubtful {
			e.doubtful.recordAndCheck(e, doubtfulReportDelay)
		}
		e.age += tt.after
		if got := e.checkRecentSurvey(margin.Times(1+tt.growth), margin); got != tt.skipped {
			t.Errorf("%s: second checkRecentSurvey() = %v, want %v", name, got, tt.skipped)
		}
	}
}
