package notify

import (
	"fmt"
	"maps"
	"slices"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// partlyEnforcedAlerts returns one alert for each customer whose overlapping mitigations cannot all
// be enforced.
func partlyEnforcedAlerts(s *policy.State) []Alert {
	byCustomer := map[inventory.CustomerID][]*record.Mitigation{}
	for m := range s.PartlyEnforced() {
		byCustomer[m.Customer] = append(byCustomer[m.Customer], m)
	}
	var out []Alert
	for _, id := range slices.Sorted(maps.Keys(byCustomer)) {
		ms := byCustomer[id]
		severity := severityInfo
		if slices.ContainsFunc(ms, isActiveStaffMitigation) {
			severity = severityPage
		}
		out = append(out, newAlert(alertPartlyEnforced, severity, customerIncidentLabel(id),
			fmt.Sprintf("%s: %s only partly enforced.", customerName(s, id), format.Plural(len(ms), "mitigation")),
			reason.List(ms, func(m *record.Mitigation) string { return fmt.Sprintf("M%d: %s", m.ID, m.Shortfall()) })+
				". Change or withdraw one of the overlapping mitigations, or free up rule capacity on the router.").withLabel("customer", string(id)))
	}
	return out
}

// isActiveStaffMitigation reports whether m is an active manual mitigation that staff started, so
// that its partial enforcement should page. A policy's mitigation needs no such page, because its
// incident pages if the attack gets through.
func isActiveStaffMitigation(m *record.Mitigation) bool {
	_, own := m.By.Scope()
	return !own && m.Policy == "" && m.Phase == record.Active
}
