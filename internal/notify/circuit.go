package notify

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// upstreamLabel returns the value of the labels "incident" and "thread" for a congested circuit.
func upstreamLabel(upstream string) string { return "upstream " + upstream }

// threadOf returns the thread of the alerts about an incident, or "" if the incident is nil. An
// incident that a congested circuit explains joins the thread of that circuit.
func threadOf(about *pb.Incident) string {
	if incident.IsCircuitIncident(about) || about.GetPageHold() == pb.PageHold_PAGE_HOLD_CIRCUIT {
		return upstreamLabel(about.GetUpstream())
	}
	return about.GetGroup()
}

// awaitsCircuitLoad reports whether an incident waits for the load of the circuits, which decides about
// its thread and its page.
func awaitsCircuitLoad(about *pb.Incident) bool {
	return about.GetPageHold() == pb.PageHold_PAGE_HOLD_AWAITS_LOAD
}

// circuitAlerts returns the alerts of the congested circuits that page. Their start times are part of
// the incident, so every leader sends the same alerts. The time is also a label, because Alertmanager
// would not repeat a page whose labels are unchanged. A page that has been repeated keeps firing,
// because its resolution would suggest that the circuit has room.
func circuitAlerts(store *incident.Store) (out []Alert) {
	for _, one := range store.CircuitIncidents() {
		c := one.GetCircuit()
		if c.GetPagedAt() == nil || one.GetEnded() != nil {
			continue
		}
		state := "was full"
		switch {
		case c.GetFull():
			state = fmt.Sprintf("is full: %s of %s", format.Rate(c.GetBitsPerSecond()), format.Rate(c.GetCapacityBitsPerSecond()))
		case one.GetAssessment().GetReason() == string(incident.TransitFullCode):
			state = "is full according to flow samples"
		}
		summary := fmt.Sprintf("The transit circuit to %s %s, and %s. %s",
			one.GetUpstream(), state, incident.DescribeProviderMeasures(c), one.GetAssessment().GetSentence())
		advice := one.GetAssessment().GetAdvice()
		if advice == "" {
			advice = "Follow the load with: tidegate upstream show " + one.GetUpstream()
		}
		for _, since := range store.PageStarts(one) {
			a := newAlert("TidegateUpstreamFull", severityPage, upstreamLabel(one.GetUpstream()), summary, advice).withLabel("upstream", one.GetUpstream())
			a.StartsAt = since
			out = append(out, a.withLabel("since", since.Format(time.RFC3339)))
		}
	}
	return out
}

// downgradePagesCoveredByCircuits lowers the pages about attacks to severity "info" if a congested circuit pages in
// place of all the ongoing incidents that they concern.
func downgradePagesCoveredByCircuits(alerts []Alert, incidents []*pb.Incident) {
	byVictim := groupByVictim(slices.DeleteFunc(slices.Clone(incidents), func(one *pb.Incident) bool { return one.GetEnded() != nil }))
	isHeld := func(one *pb.Incident) bool { return one.GetPageHold() == pb.PageHold_PAGE_HOLD_CIRCUIT }
	for _, a := range alerts {
		about := byVictim.incidentFor(a)
		held := isHeld(about)
		switch {
		case a.Labels["alertname"] == alertInfrastructureAttacked:
			// One alert covers the incidents of all infrastructure addresses.
			held = held && !slices.ContainsFunc(byVictim[a.Labels["incident"]], func(one *pb.Incident) bool { return !isHeld(one) && !awaitsCircuitLoad(one) })
		case a.Labels["approval"] != "":
			held = held && slices.Contains(about.GetMitigations(), a.Labels["approval"])
		case !isAttackOrHarmAlert(a):
			held = false
		}
		if held {
			a.Labels["severity"] = severityInfo
		}
	}
}

// isAttackOrHarmAlert reports whether an alert is about an attack or harm, for which the usual advice is
// to filter on our own routers or to check the customer's line.
func isAttackOrHarmAlert(a Alert) bool {
	names := append(slices.Collect(maps.Values(pageAlertNames())), alertLinkAttacked, alertInfrastructureAttacked)
	return slices.Contains(names, a.Labels["alertname"])
}

// filterAdvice returns a sentence that says who can filter an attack on a protected address.
func (r reportedAttack) filterAdvice() string {
	if r.FullCircuit != "" {
		return "The transit circuit from " + r.FullCircuit + " is full, so ask the provider to filter it."
	}
	return "Filter it on the routers."
}
