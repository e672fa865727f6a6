package policy

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/space"
)

// Family returns the address family of the rules of m. Without rules, it uses the first target, and
// defaults to IPv4.
func (m *Mitigation) Family() flowspec.Family {
	if len(m.Rules) > 0 {
		return m.Rules[0].Match.Family
	}
	return cmp.Or(space.FamilyOfFirst(m.Targets), flowspec.IPv4)
}

// Audience is a comparable key for the recipients of a mitigation's routes. Mitigations with equal
// Audiences have the same Receivers in every State.
type Audience struct {
	kind           wanted.Kind
	family         flowspec.Family
	groups, canary string
}

// Audience returns the key that identifies the recipients of the routes of m.
func (m *Mitigation) Audience() Audience {
	return Audience{m.Action.RouteKind(), m.Family(), strings.Join(m.Reach(), " "), m.Canary.Router}
}

// Receivers returns the names of the routers that receive the rules of m. During a canary trial,
// this is only the canary router.
func (s *State) Receivers(m *Mitigation) []string {
	var out []string
	for r := range s.Routers() {
		if r.Hears(m.Action.RouteKind(), m.Reach(), m.Family()) && (m.Canary.Router == "" || m.Canary.Router == r.Name) {
			out = append(out, r.Name)
		}
	}
	return out
}

// Enforcing counts the devices that enforce the rules sent to the named routers. It returns the
// number of those routers that are not route reflectors, and the number of clients behind the route
// reflectors. The reflectors of one group have the same clients, so those are counted once.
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
