package notify

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// scrubberAlerts returns the alerts about unusable scrubbers, and about mitigations that have no
// rules as a result.
func scrubberAlerts(s *policy.State, now time.Time) []Alert {
	var out []Alert
	for d := range s.Scrubbers() {
		r, name := s.ScrubberReport(d, now), "TidegateScrubberDown"
		switch {
		case r.State == record.ScrubberUp || r.State == record.ScrubberDisabled || r.Since.IsZero():
			// Since is zero until the first health check has finished.
			continue
		case r.State == record.ScrubberFull:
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

func scrubberStateText(state record.ScrubberState) string {
	if state == record.ScrubberUnknown {
		return "in an unknown state"
	}
	return string(state)
}

// diversionNotice is how long before the end of a diversion the staff are paged. It leaves them time
// for the safe order of withdrawal, which takes ten minutes.
const diversionNotice = 30 * time.Minute

// expiringDiversionAlerts returns an alert for each mitigation whose expiry will soon end the
// diversion of a prefix to a scrubbing centre. A short diversion pages after half of its lifetime.
func expiringDiversionAlerts(s *policy.State, now time.Time) []Alert {
	var expiring []*record.Mitigation
	for u := range s.Upstreams() {
		if !u.Scrubs() {
			continue
		}
		for claims := range s.UpstreamClaims(u.Name) {
			claims = slices.DeleteFunc(slices.Clone(claims), func(c record.Claim) bool { return !c.Mitigation.AsksUpstream(u.Name) })
			last := slices.MaxFunc(claims, func(a, b record.Claim) int { return a.Mitigation.Expires.Compare(b.Mitigation.Expires) }).Mitigation
			if last.Expires.Sub(now) <= min(diversionNotice, last.Lifetime/2) && !slices.Contains(expiring, last) {
				expiring = append(expiring, last)
			}
		}
	}
	var out []Alert
	for _, m := range expiring {
		id := fmt.Sprintf("M%d", m.ID)
		out = append(out, newAlert("TidegateDiversionExpiring", severityPage, "diversion "+id,
			fmt.Sprintf("%s: the diversion %s to %s ends at %s.", customerName(s, m.Customer), id, m.Action.Upstreams, formatTimeOfDay(m.Expires)),
			fmt.Sprintf("To keep it: tidegate mitigation extend %s --by 4h --reason TEXT. Otherwise %s.", id, record.DiversionEndCaution)).
			withLabel("upstream", m.Action.Upstreams).withLabel("mitigation", id))
	}
	return out
}
