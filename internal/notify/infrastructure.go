package notify

import (
	"fmt"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
)

// infrastructureAlerts returns a single alert for all attacks on the network's own addresses, or
// nil if there are none. The alert names the largest attack.
func attackedInfrastructure(attacks []incident.MergedAttack) []Alert {
	var largest reported
	count := 0
	for _, a := range attacks {
		if !a.Infrastructure() || len(a.Targets) == 0 {
			continue
		}
		count++
		if r := (reported{a.SignalRecord, a.Status}); r.largerThan(largest) {
			largest = r
		}
	}
	if count == 0 {
		return nil
	}
	return []Alert{newAlert("TidegateInfrastructureAttacked", page, "infrastructure",
		fmt.Sprintf("Our own address %s is attacked, %s. Filter it on the routers.", largest.Targets[0], largest.words()),
		fmt.Sprintf("tidegate never acts on infrastructure. %s in all: tidegate attack list", format.Plural(count, "attack")))}
}
