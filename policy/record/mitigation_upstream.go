package record

import (
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// An upstream blackhole sacrifices some addresses to protect all others behind the same transit
// circuit. Policies therefore escalate to it only while the circuits to one of the upstreams are
// full. The rates that detectors report are not sufficient, because detectors sample traffic before
// the edge routers discard it.

const (
	// LoadFreshness is the maximum age of a LinkLoad that may trigger an escalation step.
	LoadFreshness = 30 * time.Second
	// FullShare is the fraction of their capacity at which the circuits to an upstream count as
	// full.
	FullShare = 0.9
	// MaxIneffectiveBlackholes is the number of blackholes after which policies stop adding more if
	// the circuit stays full. One ineffective blackhole proves nothing, because a second flood may
	// fill the circuit by itself.
	MaxIneffectiveBlackholes = 2
)

// LinkLoad is one measurement of the total inbound traffic on the circuits to an upstream.
type LinkLoad struct {
	Upstream string                  `level:"3"`
	Rate     flowspec.BytesPerSecond `level:"3"`
	At       time.Time               `level:"3"` // time according to the log's clock
	// Source is the detector or router that measured the load, or "flows" for the flow store.
	Source string `level:"3"`
	// The field Over is the length of the interval over which Rate is averaged, ending at the time
	// At. It is 0 for an instantaneous value.
	Over time.Duration `level:"3"`
	// Relieved is the entry time at which Source last reported the circuit as not full. It is zero
	// if this leader has received no such report.
	Relieved time.Time `level:"4"`
	// Speed is the total speed that the routers report for the circuit's interfaces that are up. It
	// is 0 if that is unknown, or if the measured load disproves it.
	Speed flowspec.BytesPerSecond `level:"9"`
}

// Present returns the document u of the load's upstream, with the capacity that the circuit has now:
// the lower of the stated capacity and the reported speed, as far as they are known.
func (l LinkLoad) Present(u *inventory.Upstream) *inventory.Upstream {
	if l.Speed == 0 || (u.Capacity > 0 && u.Capacity <= l.Speed) {
		return u
	}
	present := *u
	present.Capacity = l.Speed
	return &present
}

// AsksAllOf reports whether the blackhole request of m to the named upstream covers all the traffic
// that the mitigation other asks that upstream to discard.
func (m *Mitigation) AsksAllOf(other *Mitigation, upstream string) bool {
	requested := m.Action.Upstream()
	return slices.Contains(requested, upstream) || !slices.ContainsFunc(OfProvider(other.Action.Upstream(), upstream), func(name string) bool { return !slices.Contains(requested, name) })
}

// UpstreamRequestedAt returns the time at which m began to ask its upstreams to discard traffic. An
// attack that resumes while the blackhole is in force does not count as a new request, and neither
// does the extension of a manual mitigation. A manual mitigation has no Hold timer, so the result
// is the time of its first approval, which approved its start, or else its creation time.
func (m *Mitigation) UpstreamRequestedAt() time.Time {
	if m.Hold.For > 0 {
		return m.Hold.Until.Add(-m.Hold.For)
	}
	for _, ev := range m.History {
		if ev.What == EventApproved || ev.What == EventBreakGlass {
			return ev.At
		}
	}
	return m.Created
}

// NextAsks returns the upstreams that the next escalation step of m would ask to discard traffic.
// That step is due only while the circuits to one of them are full. The result is empty for a
// manual mitigation, and if there is no next step or the step uses no upstream.
func (m *Mitigation) NextAsks() []string {
	to := m.NextStepIndex()
	if m.Origin != FromPolicy || to >= len(m.Ladder) {
		return nil
	}
	return ProvidersOf(m.Ladder[to].Action)
}

// DivertsNext reports whether the next escalation step of m is a diversion to a scrubbing centre.
func (m *Mitigation) DivertsNext() bool {
	return len(m.NextAsks()) > 0 && m.Ladder[m.NextStepIndex()].Action.Divert
}

// ProvidersOf returns the names of the upstreams that an action uses, without duplicates.
func ProvidersOf(a attack.Action) []string {
	var out []string
	for _, service := range a.Upstream() {
		if name := ProviderOf(service); !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// ProviderOf returns the name of the upstream that offers a service, such as "transit-a" for
// "transit-a/ntp".
func ProviderOf(service string) string {
	provider, _, _ := strings.Cut(service, "/")
	return provider
}

// OfProvider returns the elements of services that belong to the named upstream.
func OfProvider(services []string, upstream string) []string {
	return slices.DeleteFunc(slices.Clone(services), func(name string) bool { return ProviderOf(name) != upstream })
}

// AsksUpstream reports whether m asks the named upstream to discard traffic, either entirely or for
// a class of packets.
func (m *Mitigation) AsksUpstream(upstream string) bool {
	return slices.ContainsFunc(m.Action.Upstream(), func(name string) bool { return ProviderOf(name) == upstream })
}
