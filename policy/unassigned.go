package policy

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// CustomerOrUnassigned is like Customer, but for UnassignedID it returns a placeholder that has only
// that ID and a display name.
func (s *State) CustomerOrUnassigned(id inventory.CustomerID) (*inventory.Customer, bool) {
	if id == record.UnassignedID {
		return &inventory.Customer{ID: record.UnassignedID, Name: "Unassigned space"}, true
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
