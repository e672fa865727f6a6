package notify

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// mitigationHarmAlerts returns an alert for each customer whose legitimate traffic is dropped by
// rules. A manual rule without a reported attack does not page, because it may be meant to block a
// service.
func mitigationHarmAlerts(s *policy.State, effects incident.Effects) []Alert {
	type harm struct {
		*incident.Effect
		severity string
	}
	worst := map[inventory.CustomerID]harm{}
	note := func(e *incident.Effect, attacked bool) {
		m, ok := s.Mitigation(e.HarmedBy)
		if !e.Harms || !ok || !m.Announced() {
			return
		}
		h := harm{e, severityInfo}
		if attacked || m.Policy != "" {
			h.severity = severityPage
		}
		old, known := worst[m.Customer]
		moreSevere := h.severity == severityPage && old.severity != severityPage
		losesMore := known && h.severity == old.severity && e.ServiceLost > old.ServiceLost
		if !known || moreSevere || losesMore {
			worst[m.Customer] = h
		}
	}
	for _, e := range effects.Attacks {
		note(e, true)
	}
	for _, e := range effects.Mitigations {
		note(e, false)
	}
	var out []Alert
	for _, c := range slices.Sorted(maps.Keys(worst)) {
		h := worst[c]
		out = append(out, newAlert("TidegateMitigationHarms", h.severity, customerIncidentLabel(c), fmt.Sprintf("%s: %s.", customerName(s, c), h.DescribeHarm()),
			fmt.Sprintf("Narrow or withdraw the rules: tidegate mitigation show M%d. "+
				"Get rules that do not match the legitimate traffic: tidegate mitigation suggest ADDRESS", h.HarmedBy)).
			withLabel("customer", string(c)))
	}
	return out
}

// possiblyLegitimateDropAlerts returns an alert for each customer for which a policy's rules drop new
// traffic that may be legitimate. The alerts do not page, because most such traffic is an attack.
func possiblyLegitimateDropAlerts(s *policy.State, effects incident.Effects) (out []Alert) {
	alerted := map[inventory.CustomerID]bool{}
	for _, id := range slices.Sorted(maps.Keys(effects.Mitigations)) {
		e := effects.Mitigations[id]
		m, ok := s.Mitigation(id)
		noDoubtfulTraffic := e.Doubtful <= 0 || !e.QuietSince.IsZero()
		announcedByPolicy := ok && m.Announced() && m.Policy != ""
		if noDoubtfulTraffic || !announcedByPolicy || alerted[m.Customer] {
			continue
		}
		alerted[m.Customer] = true
		summary := fmt.Sprintf("%s: M%d %s.", customerName(s, m.Customer), id, e.DescribePossiblyLegitimateDrops())
		advice := fmt.Sprintf("If the customer expects this traffic, withdraw the rules: tidegate mitigation show M%d", id)
		out = append(out, newAlert("TidegateMitigationDoubtful", severityInfo, customerIncidentLabel(m.Customer), summary, advice).withLabel("customer", string(m.Customer)))
	}
	return out
}

// unreportedLeakAlerts returns alerts for mitigations that let through an attack that no detector
// reports. It returns at most one for each customer. The argument alerted holds the customers that
// already have a leak alert, and these are skipped.
func unreportedLeakAlerts(s *policy.State, store *incident.Store, alerted map[inventory.CustomerID]reportedAttack, now time.Time) (out []Alert) {
	effects, done := store.Effects(), map[inventory.CustomerID]bool{}
	if len(effects.Mitigations) == 0 {
		return nil
	}
	for _, m := range store.UnreportedMitigations(s, store.List(s, "", now)) {
		e := effects.OfMitigation(m.ID)
		hasAlert := alerted[m.Customer].SignalRecord != nil || done[m.Customer]
		if e.Leaks && !e.Settling && !hasAlert {
			done[m.Customer] = true
			out = append(out, estimatedLeakAlert(m.Customer, m.Targets[0], fmt.Sprintf("%s: M%d %s.", customerName(s, m.Customer), m.ID, e.DescribeLeak())))
		}
	}
	return out
}

// estimatedLeakAlert returns the TidegateAttackGetsThrough alert for a leak that is estimated from
// flows instead of measured by router counters.
func estimatedLeakAlert(c inventory.CustomerID, target netip.Prefix, summary string) Alert {
	return newAlert("TidegateAttackGetsThrough", severityPage, customerIncidentLabel(c), summary,
		fmt.Sprintf("Get rules for the remaining attack traffic: tidegate mitigation suggest %s", target)).withLabel("customer", string(c))
}

// isDeliberatelyUnmitigated reports whether an attack is deliberately left unmitigated: its mitigation was
// ended or not approved, or its rules are lifted to probe whether the attack continues.
func isDeliberatelyUnmitigated(why reason.Code) bool {
	return slices.Contains([]reason.Code{reason.MitigationOver, reason.StaysWithdrawn, reason.NotApproved, reason.Probe}, why)
}

// largeObservedAttackAlert returns the alert for a large attack that is deliberately not mitigated. The
// alert does not page.
func largeObservedAttackAlert(s *policy.State, r reportedAttack) Alert {
	return newAlert("TidegateLargeAttackObserved", severityInfo, customerIncidentLabel(r.Customer),
		fmt.Sprintf("%s: %s, observed but not mitigated.", customerName(s, r.Customer), r.description()), "Why: "+r.Why.Text+".").withLabel("customer", string(r.Customer))
}

// customerHarmAlerts returns a paging alert for each customer that the harm check finds harmed or
// cannot verify as online, unless the customer is recovering. Observe mode, verdicts and exceptions
// do not suppress these alerts.
func customerHarmAlerts(s *policy.State, harms []*pb.Harm) (out []Alert) {
	for _, h := range harms {
		if h.GetRecovering() {
			continue
		}
		c := inventory.CustomerID(h.GetCustomer())
		advice := "Review its rules: tidegate mitigation list --customer " + h.GetCustomer()
		if target := h.GetTarget(); target != "" {
			advice = fmt.Sprintf("See the traffic: tidegate attack show %s. Get suggested rules: tidegate mitigation suggest %s", target, target)
		}
		name := alertCustomerHarmed
		summary := fmt.Sprintf("%s is harmed: %s.", customerName(s, c), h.GetText())
		if incident.IsUnverified(h) {
			name = "TidegateCustomerUnverified"
			summary = fmt.Sprintf("%s may be offline: %s.", customerName(s, c), h.GetText())
			advice = "Check its port, or call the customer. " + advice
		}
		out = append(out, newAlert(name, severityPage, customerIncidentLabel(c), summary, advice).withLabel("customer", string(c)))
	}
	return out
}

// harmCheckAlerts returns a warning if the harm check has a problem, so that operators do not
// mistake the absence of harm alerts for health.
func harmCheckAlerts(problem string) []Alert {
	if problem == "" {
		return nil
	}
	return []Alert{newAlert("TidegateHarmCheckFailing", severityWarning, "harm-check", "Harm to customers may go unnoticed: "+problem+".",
		"Run tidegate check on the leader to test its flow store. Until this resolves, watch the load of the customers' ports.")}
}
