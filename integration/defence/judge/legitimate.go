package judge

import (
	"slices"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

const (
	// wellUsed is the mean utilization at which a limit counts as leaving the crowd all free capacity. The usual traffic swells by 12 %.
	wellUsed = 0.85
	// freeUsed is the share of the free capacity that the crowd must get as well, which matters on a line that is usually busy.
	freeUsed = 0.75
	// overfilledSeconds is for how long a crowd must exceed its line to be more than a burst.
	overfilledSeconds = 10
)

// limitsCrowdFairly reports whether the rules are an acceptable answer to a legitimate event: they are all limits,
// the senders would overfill the line without them, and they leave the line well used. Transfers that back off need no limit.
func (m *Meter) limitsCrowdFairly(undefended *Meter) bool {
	onlyLimits := m.mostRules > 0 && !m.hadDiscard && m.firstRule >= m.scenario.Start
	if m.scenario.Goal != traffic.Leave || !onlyLimits || !m.crowdOverfills(undefended) {
		return false
	}
	var used, usable, usual float64
	for i, utilization := range undefended.utilization {
		if sum(m.seconds[i:i+1], attackService+1, len(m.services)-1).stopped.Packets > 0 {
			used += min(1, m.utilization[i])
			usual += m.calm
			usable += min(1, utilization)
		}
	}
	return used >= wellUsed*usable && used-usual >= freeUsed*(usable-usual)
}

// crowdOverfills reports whether legitimate senders that hardly back off exceed the line if there are no rules.
func (m *Meter) crowdOverfills(undefended *Meter) bool {
	persists := slices.ContainsFunc(m.streams, func(s meteredStream) bool {
		return s.Kind == traffic.Surge && (s.Crowd || !s.Adapts)
	})
	overfilled := 0
	for _, utilization := range undefended.utilization {
		overfilled += count(utilization > 1)
	}
	return persists && overfilled >= overfilledSeconds
}

// surging returns the names of the services that have a surge.
func (m *Meter) surging() (services []string) {
	for _, stream := range m.streams {
		if stream.Kind == traffic.Surge {
			services = append(services, stream.Name)
		}
	}
	return services
}
