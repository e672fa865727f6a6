package bgp

import (
	"slices"
	"time"

	"github.com/osrg/gobgp/v4/api"
	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// event is what an engine tells the router's goroutine: one of the types below.
type event any

// connected says that the router has accepted the connection; its OPEN is due.
type connected struct{}

// opened says that the OPENs are exchanged; the router's KEEPALIVE is due.
type opened struct{}

// established says that the session is up.
type established struct {
	conn     *connection
	holdTime time.Duration // negotiated; 0 for none
	offer    offer
}

// refreshAsked says that the router wants all routes of a family again.
type refreshAsked struct{ family gobgp.Family }

// ending says that the session is over, or did not come up, and why.
type ending struct {
	unreachable error         // no connection was made
	failed      error         // GoBGP did not start, or did not encode an UPDATE
	heard, said *notification // the router's, and ours; nil for none
	reason      api.PeerState_DisconnectReason
	message     string // GoBGP's words for the reason
}

// offer is what a router can do, by its OPEN.
type offer struct {
	families                     []gobgp.Family
	fourOctetAS, gracefulRestart bool
}

func offerOf(capabilities []gobgp.ParameterCapabilityInterface) offer {
	var o offer
	for _, c := range capabilities {
		switch c := c.(type) {
		case *gobgp.CapMultiProtocol:
			o.families = append(o.families, c.CapValue)
		case *gobgp.CapFourOctetASNumber:
			o.fourOctetAS = true
		case *gobgp.CapGracefulRestart:
			o.gracefulRestart = true
		}
	}
	if len(o.families) == 0 { // a router that says nothing speaks IPv4 unicast (RFC 4760 section 8)
		o.families = []gobgp.Family{gobgp.RF_IPv4_UC}
	}
	return o
}

// shared are the families that a session with r carries.
func (o *offer) shared(r *wanted.Router) []flowspec.Family {
	return slices.DeleteFunc(r.Families(), func(f flowspec.Family) bool { return !slices.Contains(o.families, familyOf(r.Carries, f)) })
}
