package notify

import (
	"fmt"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
)

// infrastructureAlerts returns a single alert for all attacks on the network's own addresses, or
// nil if there are none. The alert names the largest attack.
func infrastructureAlerts(attacks []incident.MergedAttack) []Alert {
	var largest reportedAttack
	count := 0
	for _, a := range attacks {
		// Unassigned space may have a rule, or an approval that pages by itself.
		handled := a.TargetsUnassignedSpace() && (a.State == incident.Awaiting || a.DeriveStatus().Status != incident.NeedsYou)
		if !a.TargetsInfrastructure() || len(a.Targets) == 0 || handled {
			continue
		}
		count++
		if r := (reportedAttack{a.SignalRecord, a.Status}); r.largerThan(largest) {
			largest = r
		}
	}
	if count == 0 {
		return nil
	}
	if largest.TargetsUnassignedSpace() {
		return []Alert{newAlert(alertInfrastructureAttacked, severityPage, "infrastructure",
			fmt.Sprintf("Our unassigned space %s is under attack, %s.", largest.Targets[0], largest.description()),
			fmt.Sprintf("%s. %s in total: tidegate attack list", incident.UnassignedAdvice, format.Plural(count, "attack")))}
	}
	return []Alert{newAlert(alertInfrastructureAttacked, severityPage, "infrastructure",
		fmt.Sprintf("Our own address %s is under attack, %s. %s", largest.Targets[0], largest.description(), largest.filterAdvice()),
		fmt.Sprintf("tidegate never announces rules for infrastructure addresses. %s in total: tidegate attack list", format.Plural(count, "attack")))}
}
