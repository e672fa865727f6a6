package impact

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/space"
)

// Request is a victim, and what rules for it may be like.
type Request struct {
	Victim
	Routers   []signature.Router
	Without   []flowspec.ComponentType // components that must not be used
	Services  []flowspec.Match         // that the customer declares
	Protected func(netip.Prefix) bool  // as in signature.Input
	// Previous and Proposed are in force. They stay while they fit.
	Previous []flowspec.Match
	Proposed []signature.Proposal
}

// RequestFor looks the targets up in the inventory, with the room that the routers' tables have for a detector, which may be unnamed.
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
			r.Routers = append(r.Routers, signature.Router{Profile: profile, Rules: r.room(limits.Rules), Entries: r.room(limits.Entries)})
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

// room is what each target may take of a table's free part. With a full table the smallest rules are still worth a try.
func (r *Request) room(free int) int {
	if free == decide.NoLimit {
		return 0
	}
	return max(free/len(r.Targets), signature.MaxSignatures)
}

// DoubtfulConditions returns the components to avoid once routers have contradicted an estimate. If they drop too little, an exporter may
// report values that the packets do not have. If they drop too much, a router may ignore or misread a component.
func DoubtfulConditions(overblocks bool) []flowspec.ComponentType {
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
