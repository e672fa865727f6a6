package record

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Offload records that a provider is asked to enforce the FlowSpec rules of a mitigation because
// its transit circuit was full. The provider's filtering hides the flood from detectors. Like an
// upstream blackhole, an offload therefore stays in force for a fixed time and is then suspended
// for a probe (see Hold).
//
// The offloaded rules are not stored. They are derived from the mitigation's rules (see
// ProviderRules), so a prefix that is excluded from those rules is also excluded at the provider.
type Offload struct {
	Upstream string `level:"6"`
	// Relief is the rate that the rules were expected to remove from the circuit. It is 0 if
	// unknown.
	Relief flowspec.BytesPerSecond `level:"6"`
	Since  time.Time               `level:"6"`
	Hold   Hold                    `level:"6"` // Hold.Step is unused
	Lifted bool                    `level:"6"` // true while suspended for a probe
	// Episode identifies the latest period of full load in which the flood was known to run, by the
	// time at which the circuit last had room before it. The provider's quota goes to the latest
	// episode first. The field is zero until floods compete for the quota.
	Episode time.Time `level:"9"`
}

// OffloadSettles is the time that a provider is given to distribute and install rules before a full
// circuit counts as evidence that they are ineffective.
const OffloadSettles = 30 * time.Second

// OffloadTo returns the offload of m to an upstream, even if it is currently suspended for a probe.
func (m *Mitigation) OffloadTo(upstream string) (Offload, bool) {
	i := slices.IndexFunc(m.Offloads, func(o Offload) bool { return o.Upstream == upstream })
	if i < 0 {
		return Offload{}, false
	}
	return m.Offloads[i], true
}

// OffloadedTo returns the upstreams that are currently asked to enforce the rules of m. It omits
// offloads that are suspended for a probe.
func (m *Mitigation) OffloadedTo() []string {
	var names []string
	for _, o := range m.Offloads {
		if !o.Lifted {
			names = append(names, o.Upstream)
		}
	}
	return names
}

// OffloadsEnd returns the time at which the last probe of the offloads of m ends, or the zero time
// if m has no offloads.
func (m *Mitigation) OffloadsEnd() time.Time {
	var last time.Time
	for _, o := range m.Offloads {
		end := o.Hold.Until
		if !o.Lifted {
			end = end.Add(ProbeTime)
		}
		if end.After(last) {
			last = end
		}
	}
	return last
}

// LimitNeeds reports whether a rate limit depends on the rule other. This is the case if that rule
// is stricter, has a higher FlowSpec precedence and matches some of the same packets. Without it,
// the flood would use up the limit and displace the legitimate traffic.
func LimitNeeds(limit, other *flowspec.Rule) bool {
	destination, _ := limit.Match.Destination()
	to, _ := other.Match.Destination()
	stricter := to.Overlaps(destination) && RateOf(other) < RateOf(limit)
	return stricter && flowspec.Compare(other.Match, limit.Match) < 0 && !other.Match.Disjoint(limit.Match)
}
