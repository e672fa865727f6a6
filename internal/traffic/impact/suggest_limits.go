package impact

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/space"
)

// Request describes a victim for which to derive rules, and the constraints on those rules.
type Request struct {
	Victim
	Routers   []signature.Router
	Without   []flowspec.ComponentType // components that must not be used
	Services  []flowspec.Match         // services that the customer declares
	Protected func(netip.Prefix) bool  // see signature.Input.Protected
	// Previous and Proposed are the active signatures and proposals. They are kept as long as they
	// remain suitable.
	Previous []flowspec.Match
	Proposed []signature.Proposal
}

// RequestFor builds a Request for the targets from the inventory. Its routers have the table space
// that is available to the named detector. The name may be empty.
func RequestFor(s *policy.State, targets []netip.Prefix, detector string) (*Request, error) {
	v, err := VictimOf(s, targets)
	if err != nil {
		return nil, err
	}
	family := space.FamilyOf(targets[0])
	r := &Request{Victim: *v, Without: s.UnsupportedComponents(family)}
	r.Protected = func(p netip.Prefix) bool { return len(s.ProtectedOverlapping(p)) > 0 }
	for _, limits := range decide.RouterLimitsOf(s, detector) {
		profile := s.Profile(limits.Router)
		if profile != nil && limits.Router.Speaks(family) {
			r.Routers = append(r.Routers, signature.Router{Profile: profile, Rules: r.budgetPerTarget(limits.Rules), Entries: r.budgetPerTarget(limits.Entries)})
		}
	}
	_, owner, _ := s.Owner(targets[0])
	for _, service := range owner.Services {
		components := []flowspec.Component{flowspec.Proto(service.Protocol)}
		if len(service.Ports) > 0 {
			components = append(components, flowspec.Ports(flowspec.DestinationPort, service.Ports...))
		}
		r.Services = append(r.Services, flowspec.Match{Family: family, Components: components})
	}
	return r, nil
}

// budgetPerTarget divides a router's free rules or entries among the targets, and returns 0 if
// there is no limit. Otherwise the result is at least signature.MaxSignatures, because the smallest
// rules are worth trying even if the table is full.
func (r *Request) budgetPerTarget(free int) int {
	if free == decide.NoLimit {
		return 0
	}
	return max(free/len(r.Targets), signature.MaxSignatures)
}

// ComponentsToAvoid returns the component types to avoid after routers have dropped a different
// amount of traffic than estimated. If they drop too little, an exporter may be reporting values
// that the packets do not have. If they drop too much, which the argument overblocks indicates, a
// router may be ignoring or misreading a component.
func ComponentsToAvoid(overblocks bool) []flowspec.ComponentType {
	doubtful := []flowspec.ComponentType{flowspec.PacketLength, flowspec.TCPFlags}
	if overblocks {
		return append(doubtful, flowspec.Fragment, flowspec.ICMPType, flowspec.ICMPCode)
	}
	return doubtful
}

// HasCondition reports whether a match has a component of one of these types.
func HasCondition(m flowspec.Match, types []flowspec.ComponentType) bool {
	return slices.ContainsFunc(m.Components, func(c flowspec.Component) bool { return slices.Contains(types, c.Type) })
}
