package policy

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// UnassignedID takes the place of the customer ID in mitigations and incidents that concern the
// unassigned addresses of the network's aggregates. It is not a valid ID for a Customer document.
const UnassignedID inventory.CustomerID = "(unassigned)"

// CustomerOrUnassigned is like Customer, but for UnassignedID it returns a placeholder that has only
// that ID and a display name.
func (s *State) CustomerOrUnassigned(id inventory.CustomerID) (*inventory.Customer, bool) {
	if id == UnassignedID {
		return &inventory.Customer{ID: UnassignedID, Name: "Unassigned space"}, true
	}
	return s.Customer(id)
}

// TargetsUnassigned reports whether the targets contain unassigned addresses and no official ones.
func (s *State) TargetsUnassigned(targets []netip.Prefix) bool {
	official := func(t netip.Prefix) bool {
		_, _, owned := s.Owner(t)
		return owned || len(s.OwnersInside(t)) > 0
	}
	unassigned := func(t netip.Prefix) bool { return len(s.UnassignedIn(t)) > 0 }
	return !slices.ContainsFunc(targets, official) && slices.ContainsFunc(targets, unassigned)
}

// MitigableUnassignedIn returns the unassigned addresses of the prefixes whose Network documents set
// mitigate_unassigned, as a minimal list of CIDRs.
func (s *State) MitigableUnassignedIn(prefixes []netip.Prefix) []netip.Prefix {
	var out []netip.Prefix
	for _, p := range space.Intersect(space.Fewest(prefixes), s.mitigableAggregates()) {
		out = append(out, s.UnassignedIn(p)...)
	}
	return space.Fewest(out)
}

// MitigableUnassigned is like MitigableUnassignedIn for all addresses.
func (s *State) MitigableUnassigned() []netip.Prefix {
	return s.MitigableUnassignedIn(s.mitigableAggregates())
}

func (s *State) mitigableAggregates() []netip.Prefix {
	var all []netip.Prefix
	for network := range s.Networks() {
		if network.MitigateUnassigned {
			all = append(all, network.Aggregates...)
		}
	}
	return space.Fewest(all)
}

// OutboundCheck is what the flow stores show about traffic from unassigned addresses. Any such
// traffic means that an address is in use, for example on a link that the inventory lacks. The check
// is a node's own measurement, and is never written to the log.
type OutboundCheck struct {
	At time.Time // log time of the check
	// Checked holds the addresses whose traffic was searched for, as a minimal list of CIDRs.
	Checked []netip.Prefix
	Senders []UnassignedSender
	// Gaps has an entry for each address family in which a sender could have been missed.
	Gaps map[flowspec.Family]OutboundGap
}

// UnassignedSender is an unassigned address that has sent traffic.
type UnassignedSender struct {
	Address netip.Addr
	// Network is the /24 or /48 of Address. All of it counts as in use, because the other end of a
	// link and the other links of its block may be silent.
	Network netip.Prefix
}

// OutboundGap describes why the flow stores cannot show that addresses are silent.
type OutboundGap struct {
	Problem string        // the cause and its remedy
	For     time.Duration // how long the gap has lasted
}
