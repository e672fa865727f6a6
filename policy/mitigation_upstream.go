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

// A step that asks upstreams to discard gives up addresses for all others behind the link. By itself it is taken only while the links to one of
// them are full, whatever detectors report: they sample before the edge discards.

const (
	// LoadFreshness is how long a load counts for steps.
	LoadFreshness = 30 * time.Second
	// FullShare is the part of the capacity from which on links are full.
	FullShare = 0.9
	// maxUnrelieved is after how many blackholes policies stop if the circuit stays full. One proves nothing: a second flood may fill it alone.
	maxUnrelieved = 2
)

// LinkLoad is how much arrives over all links to an upstream, as somebody measured it.
type LinkLoad struct {
	Upstream string                  `level:"3"`
	Rate     flowspec.BytesPerSecond `level:"3"`
	At       time.Time               `level:"3"` // entry time
	Source   string                  `level:"3"` // the detector or router that says so; "flows": the store of flows
	// Over is the time before At of which Rate is the average; 0: it is of that moment.
	Over time.Duration `level:"3"`
	// Relieved is the entry time at which Source last reported the circuit as not full; zero if this leader has not seen that.
	Relieved time.Time `level:"4"`
}

// Fills reports whether the links to the upstream are full with the load.
func (s *State) Fills(l LinkLoad) bool {
	u, ok := s.Upstream(l.Upstream)
	return ok && u.Capacity > 0 && l.Rate >= FullShare*u.Capacity
}

// Unrelieved says why policies blackhole no further address at the upstream of a full circuit; zero if they may.
func (s *State) Unrelieved(l LinkLoad) reason.Reason {
	var ids []MitigationID
	for claims := range s.UpstreamClaims(l.Upstream) {
		i := slices.IndexFunc(claims, func(o Claim) bool {
			return slices.Contains(o.Mitigation.Action.Upstream(), l.Upstream) && o.Mitigation.askedSince().After(l.Relieved)
		})
		if i >= 0 {
			ids = append(ids, claims[i].Mitigation.ID)
		}
	}
	if ids = space.SortedSet(ids, cmp.Compare); len(ids) < maxUnrelieved {
		return reason.Reason{}
	}
	return reason.NoRelief.Textf("the blackholes of %s did not relieve the circuit to %s, so policies add no more: "+
		"check the BGP session with the provider and call them, or blackhole manually", MitigationList(ids), l.Upstream)
}

// LastAsked returns when an upstream was last asked for something new that it still discards; zero if it discards nothing.
func (s *State) LastAsked(upstream string) time.Time {
	var last time.Time
	for claims := range s.UpstreamClaims(upstream) {
		for _, o := range claims {
			at := o.Mitigation.askedSince()
			if o.Mitigation.AsksUpstream(upstream) && at.After(last) && !slices.ContainsFunc(claims, func(p Claim) bool {
				return p.Mitigation.askedSince().Before(at) && p.Mitigation.AsksAllOf(o.Mitigation, upstream)
			}) {
				last = at
			}
		}
	}
	return last
}

// AsksAllOf reports whether m has an upstream discard all that another one asks it for.
func (m *Mitigation) AsksAllOf(other *Mitigation, upstream string) bool {
	mine := m.Action.Upstream()
	return slices.Contains(mine, upstream) || !slices.ContainsFunc(OfProvider(other.Action.Upstream(), upstream), func(name string) bool { return !slices.Contains(mine, name) })
}

// askedSince returns when m began to ask its upstreams. An attack that comes back during the hold asks for nothing new, and neither does a
// longer life of an order, which has no hold: its first approval is that of its start.
func (m *Mitigation) askedSince() time.Time {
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

// NextAsks returns the upstreams that the next step of m asks: it is due only while the links to one of them are full. None: there is no next
// step, or it asks nobody.
func (m *Mitigation) NextAsks() []string {
	to := m.NextStepIndex()
	if m.Origin != FromPolicy || to >= len(m.Ladder) {
		return nil
	}
	return ProvidersOf(m.Ladder[to].Action)
}

// ProvidersOf returns the upstreams that an action asks, each once.
func ProvidersOf(a attack.Action) []string {
	var out []string
	for _, service := range a.Upstream() {
		if name := ProviderOf(service); !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}
