package policy

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/space"
)

// Family is that of the rules of m.
func (m *Mitigation) Family() flowspec.Family {
	if len(m.Rules) > 0 {
		return m.Rules[0].Match.Family
	}
	return cmp.Or(space.FamilyOfFirst(m.Targets), flowspec.IPv4)
}

// Audience is the same for mitigations that have the same Receivers in every State. It can be the key of a map.
type Audience struct {
	kind           wanted.Kind
	family         flowspec.Family
	groups, canary string
}

// Audience returns that of m.
func (m *Mitigation) Audience() Audience {
	return Audience{m.Action.RouteKind(), m.Family(), strings.Join(m.Reach(), " "), m.Canary.Router}
}

// Receivers names the routers that hear the rules of m: one, as long as they are tried there.
func (s *State) Receivers(m *Mitigation) []string {
	var out []string
	for r := range s.Routers() {
		if r.Hears(m.Action.RouteKind(), m.Reach(), m.Family()) && (m.Canary.Router == "" || m.Canary.Router == r.Name) {
			out = append(out, r.Name)
		}
	}
	return out
}

// Enforcing is how many of these routers act on what they hear, and how many do behind them: the clients of reflectors, which are the same
// for all reflectors of a group.
func (s *State) Enforcing(names []string) (routers, clients int) {
	behind := map[string]int{}
	for r := range s.Routers() {
		switch {
		case !slices.Contains(names, r.Name):
		case r.Clients == 0:
			routers++
		case r.Clients > behind[r.Group]:
			clients += r.Clients - behind[r.Group]
			behind[r.Group] = r.Clients
		}
	}
	return routers, clients
}
