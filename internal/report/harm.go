package report

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/internal/incident"
)

// Harm sums up how long the incidents of a period harmed customers within that period.
type Harm struct {
	Minutes        float64 `json:"minutes"`
	UnknownMinutes float64 `json:"unknown_minutes"`
	// MedianSecondsToBack is the median time until a customer was back online (see
	// Incident.SecondsToBack). It is nil if no evidence showed a customer online.
	MedianSecondsToBack *float64 `json:"median_seconds_to_back"`
	// Unrecorded is the number of ended incidents that an older version recorded without harm data.
	Unrecorded int `json:"unrecorded_incidents"`
}

func sumIncidentHarm(attacks []Incident, p incident.Period) Harm {
	var out Harm
	var back []float64
	for _, in := range attacks {
		out.Minutes += orZero(in.HarmMinutes)
		out.UnknownMinutes += orZero(in.UnknownMinutes)
		if in.HarmMinutes == nil && in.Ended != nil {
			out.Unrecorded++
			out.UnknownMinutes += in.Ended.Sub(in.Began).Minutes() * p.ShareOf(in.Began, *in.Ended)
		}
		if in.SecondsToBack != nil {
			back = append(back, *in.SecondsToBack)
		}
	}
	out.MedianSecondsToBack = median(back)
	return out
}

// median returns the median of values, or nil if there are none. It sorts values in place.
func median(values []float64) *float64 {
	n := len(values)
	if n == 0 {
		return nil
	}
	slices.Sort(values)
	return new((values[(n-1)/2] + values[n/2]) / 2)
}

// harmFigures returns the harm statistics with which a report begins, each with the value of the
// previous period.
func (o *Overview) harmFigures() []Figure {
	figure := func(name string, value func(*Harm) string) Figure {
		previous := "not recorded"
		if o.Previous != nil {
			previous = value(o.Previous)
		}
		return Figure{name, value(&o.Harm), "previous period: " + previous}
	}
	return []Figure{
		figure("Minutes of harm", func(h *Harm) string { return fmt.Sprintf("%.1f", h.Minutes) }),
		figure("Minutes unknown", func(h *Harm) string { return fmt.Sprintf("%.1f", h.UnknownMinutes) }),
		figure("Median time until confirmed online", func(h *Harm) string {
			if h.MedianSecondsToBack == nil {
				return "unknown"
			}
			return delayText(*h.MedianSecondsToBack)
		}),
	}
}
