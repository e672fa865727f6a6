package record

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/inventory"
)

// UnassignedID takes the place of the customer ID in mitigations and incidents that concern the
// unassigned addresses of the network's aggregates. It is not a valid ID for a Customer document.
const UnassignedID inventory.CustomerID = "(unassigned)"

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
