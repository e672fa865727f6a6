package judge

import (
	"slices"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

const (
	// minLimitUtilization is the minimum mean line utilization for a rate limit to count as leaving
	// all free capacity to a flash crowd. It is below 1 because normal traffic varies by 12 %.
	minLimitUtilization = 0.85
	// minFreeCapacityUsed is the minimum fraction of a line's free capacity that a rate limit must
	// leave to a flash crowd. This second condition matters on a line that is normally busy.
	minFreeCapacityUsed = 0.75
	// overfilledSeconds is the number of seconds for which a flash crowd must exceed its line's
	// capacity to count as more than a burst.
	overfilledSeconds = 10
)

// isAcceptableFlashCrowdLimit reports whether the rules are an acceptable response to a legitimate event: all
// of them are rate limits, the senders would overload the line without them, and the line stays
// well utilized. Transfers that back off need no limit.
func (m *Meter) isAcceptableFlashCrowdLimit(undefended *Meter) bool {
	onlyLimits := m.peakRules > 0 && !m.hadDiscard && m.firstRuleSecond >= m.scenario.Start
	if m.scenario.Goal != traffic.Leave || !onlyLimits || !m.flashCrowdOverloadsLine(undefended) {
		return false
	}
	var used, usable, usual float64
	for i, utilization := range undefended.utilization {
		if sumTallies(m.seconds[i:i+1], attackService+1, len(m.services)-1).stopped.Packets > 0 {
			used += min(1, m.utilization[i])
			usual += m.preEventUtilization
			usable += min(1, utilization)
		}
	}
	return used >= minLimitUtilization*usable && used-usual >= minFreeCapacityUsed*(usable-usual)
}

// flashCrowdOverloadsLine reports whether legitimate senders that hardly back off overload the line when
// there are no rules.
func (m *Meter) flashCrowdOverloadsLine(undefended *Meter) bool {
	persists := slices.ContainsFunc(m.streams, func(s meteredStream) bool {
		return s.Kind == traffic.Surge && (s.Crowd || !s.Adapts)
	})
	overfilled := 0
	for _, utilization := range undefended.utilization {
		overfilled += boolToInt(utilization > 1)
	}
	return persists && overfilled >= overfilledSeconds
}

// surgingServices returns the names of the services that have a surge.
func (m *Meter) surgingServices() (services []string) {
	for _, stream := range m.streams {
		if stream.Kind == traffic.Surge {
			services = append(services, stream.Name)
		}
	}
	return services
}
