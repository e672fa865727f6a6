package notify

import (
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
)

// scrubberAlerts returns the alerts about unusable scrubbers, and about mitigations that have no
// rules as a result.
func scrubberAlerts(s *policy.State, now time.Time) []Alert {
	var out []Alert
	for d := range s.Scrubbers() {
		r, name := s.ScrubberReport(d, now), "TidegateScrubberDown"
		switch {
		case r.State == policy.ScrubberUp || r.State == policy.ScrubberDisabled || r.Since.IsZero():
			// Since is zero until the first health check has finished.
			continue
		case r.State == policy.ScrubberFull:
			name = "TidegateScrubberFull"
		}
		out = append(out, newAlert(name, severityPage, "scrubber "+d.Name, fmt.Sprintf("Scrubber %s is %s.", d.Name, scrubberStateText(r.State)),
			fmt.Sprintf("Cause: %s. In fallback: %s. See: tidegate scrubber list, tidegate attack list", r.Problem, format.Plural(len(r.FallenBack), "mitigation"))).
			withLabel("scrubber", d.Name))
	}
	for m := range s.Diversions() {
		if id := fmt.Sprintf("M%d", m.ID); m.Suspended() {
			out = append(out, newAlert("TidegateMitigationSuspended", severityPage, customerIncidentLabel(m.Customer),
				fmt.Sprintf("%s: %s is %s.", customerName(s, m.Customer), id, m.FallbackText()),
				fmt.Sprintf("The diversion resumes when the scrubber is usable. To filter until then: tidegate mitigation change %s --rate RATE --reason TEXT", id)).
				withLabel("customer", string(m.Customer)).withLabel("mitigation", id))
		}
	}
	return out
}

func scrubberStateText(state policy.ScrubberState) string {
	if state == policy.ScrubberUnknown {
		return "in an unknown state"
	}
	return string(state)
}
