package policy

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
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
	// maxIneffectiveBlackholes is the number of blackholes after which policies stop adding more if
	// the circuit stays full. One ineffective blackhole proves nothing, because a second flood may
	// fill the circuit by itself.
	maxIneffectiveBlackholes = 2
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
}

// Fills reports whether the load l reaches FullShare of its upstream's capacity.
func (s *State) Fills(l LinkLoad) bool {
	u, ok := s.Upstream(l.Upstream)
	return ok && u.Capacity > 0 && l.Rate >= FullShare*u.Capacity
}

// Unrelieved returns a refusal if earlier blackholes have failed to relieve the full circuit that l
// measures. Policies must then not blackhole more addresses at that upstream. Otherwise it returns
// the zero Reason.
func (s *State) Unrelieved(l LinkLoad) reason.Reason {
	var ids []MitigationID
	for claims := range s.UpstreamClaims(l.Upstream) {
		i := slices.IndexFunc(claims, func(o Claim) bool {
			return slices.Contains(o.Mitigation.Action.Upstream(), l.Upstream) && o.Mitigation.upstreamRequestedAt().After(l.Relieved)
		})
		if i >= 0 {
			ids = append(ids, claims[i].Mitigation.ID)
		}
	}
	ids = space.SortedSet(ids, cmp.Compare)
	if len(ids) < maxIneffectiveBlackholes {
		return reason.Reason{}
	}
	return reason.NoRelief.Textf("the blackholes of %s did not relieve the circuit to %s, so policies add no more: "+
		"check the BGP session with the provider and call them, or blackhole manually", MitigationList(ids), l.Upstream)
}

// LastAsked returns the time of the latest active blackhole request to an upstream. It ignores a
// request if an earlier request already discards the same traffic. It returns the zero time if
// there is none.
func (s *State) LastAsked(upstream string) time.Time {
	var last time.Time
	for claims := range s.UpstreamClaims(upstream) {
		for _, o := range claims {
			at := o.Mitigation.upstreamRequestedAt()
			if o.Mitigation.AsksUpstream(upstream) && at.After(last) && !slices.ContainsFunc(claims, func(p Claim) bool {
				return p.Mitigation.upstreamRequestedAt().Before(at) && p.Mitigation.AsksAllOf(o.Mitigation, upstream)
			}) {
				last = at
			}
		}
	}
	return last
}

// AsksAllOf reports whether the blackhole request of m to the named upstream covers all the traffic
// that the mitigation other asks that upstream to discard.
func (m *Mitigation) AsksAllOf(other *Mitigation, upstream string) bool {
	requested := m.Action.Upstream()
	return slices.Contains(requested, upstream) || !slices.ContainsFunc(OfProvider(other.Action.Upstream(), upstream), func(name string) bool { return !slices.Contains(requested, name) })
}

// upstreamRequestedAt returns the time at which m began to ask its upstreams to discard traffic. An
// attack that resumes while the blackhole is in force does not count as a new request, and neither
// does the extension of a manual mitigation. A manual mitigation has no Hold timer, so the result
// is the time of its first approval, which approved its start, or else its creation time.
func (m *Mitigation) upstreamRequestedAt() time.Time {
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

// AwaitedCircuits returns the upstreams of which one must have a full circuit before the next
// escalation step of m is due. A diversion relieves every circuit other than the return path from a
// scrubbing centre. For all other steps, the result is that of NextAsks.
func (s *State) AwaitedCircuits(m *Mitigation) []string {
	if !m.DivertsNext() {
		return m.NextAsks()
	}
	var out []string
	for d := range s.Upstreams() {
		if !d.Scrubs() {
			out = append(out, d.Name)
		}
	}
	return out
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
