package policy

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/inventory"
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
