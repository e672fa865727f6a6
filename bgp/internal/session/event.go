package session

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Event is a change of a session's state: one of the types below.
type Event any

// Connected says that the router has accepted the connection; its OPEN is due.
type Connected struct{}

// Opened says that the OPENs are exchanged; the router's KEEPALIVE is due.
type Opened struct{}

// Established says that the session is up.
type Established struct {
	HoldTime        time.Duration     // negotiated; 0 for none
	Families        []flowspec.Family // negotiated
	GracefulRestart bool              // negotiated
}

// RouteRefresh says that the router wants all routes of a family again.
type RouteRefresh struct{ Family flowspec.Family }

// Ended says that the session is over, or did not come up, and why.
type Ended struct {
	DialError      error         // no connection was made
	Failed         error         // GoBGP did not start, or did not encode an UPDATE
	Received, Sent *Notification // nil for none
	Malformed      bool          // the router sent an invalid message
	Message        string        // GoBGP's text for the reason
}

// Closed reports whether the router closed the connection without a NOTIFICATION.
func (ev *Ended) Closed() bool {
	return ev.DialError == nil && ev.Failed == nil && ev.Received == nil && ev.Sent == nil && !ev.Malformed
}

// SendQueue is the kernel's state of a connection, in octets.
type SendQueue struct {
	Acknowledged uint64 // in total; 0 if nothing is pending
	Pending      uint64 // written and not acknowledged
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

// Notification is a NOTIFICATION (RFC 4271 section 4.5).
type Notification struct {
	Code, Subcode uint8
	Data          []byte
}

// notificationOf reads the body of a NOTIFICATION; nil if it is too short for one.
func notificationOf(body []byte) *Notification {
	if len(body) < 2 {
		return nil
	}
	n := &Notification{body[0], body[1], slices.Clone(body[2:])}
	if n.is(gobgp.BGP_ERROR_CEASE, gobgp.BGP_ERROR_SUB_HARD_RESET) && len(n.Data) >= 2 { // it carries the real one (RFC 8538 section 3.1)
		return &Notification{n.Data[0], n.Data[1], n.Data[2:]}
	}
	return n
}

// Codes are the code and the subcode, as in 6/2.
func (n *Notification) Codes() string { return fmt.Sprintf("%d/%d", n.Code, n.Subcode) }

// Communication is what the router's operator says of a shutdown or reset (RFC 9003); empty for nothing.
func (n *Notification) Communication() string {
	if !n.is(gobgp.BGP_ERROR_CEASE, gobgp.BGP_ERROR_SUB_ADMINISTRATIVE_SHUTDOWN, gobgp.BGP_ERROR_SUB_ADMINISTRATIVE_RESET) || len(n.Data) == 0 {
		return ""
	}
	return string(n.Data[1:min(len(n.Data), 1+int(n.Data[0]))])
}

// String names the code and the subcode.
func (n *Notification) String() string {
	return gobgp.NewNotificationErrorCode(n.Code, n.Subcode).String()
}

// Cease reports whether n is a Cease.
func (n *Notification) Cease() bool { return n.is(gobgp.BGP_ERROR_CEASE) }

// HoldTimerExpired reports whether n is a Hold Timer Expired.
func (n *Notification) HoldTimerExpired() bool { return n.is(gobgp.BGP_ERROR_HOLD_TIMER_EXPIRED) }

// is reports whether n has that code and one of the subcodes; without subcodes any will do.
func (n *Notification) is(code uint8, subcodes ...uint8) bool {
	if n == nil || n.Code != code {
		return false
	}
	return len(subcodes) == 0 || slices.Contains(subcodes, n.Subcode)
}

// RejectsMessage reports whether the router did not accept a message of ours: an error in a message header or in an UPDATE. One
// for the hold time tells nothing of rules, since attacks make those, and a Cease (RFC 4486) is an operator's or a limit's.
func (n *Notification) RejectsMessage() bool {
	return n.is(gobgp.BGP_ERROR_MESSAGE_HEADER_ERROR) || n.is(gobgp.BGP_ERROR_UPDATE_MESSAGE_ERROR)
}

// MaxPrefix reports whether the router had more routes than its limit of prefixes.
func (n *Notification) MaxPrefix() bool {
	return n.is(gobgp.BGP_ERROR_CEASE, gobgp.BGP_ERROR_SUB_MAXIMUM_NUMBER_OF_PREFIXES_REACHED)
}

// Administrative reports whether somebody worked on the session at the router.
func (n *Notification) Administrative() bool {
	return n.is(gobgp.BGP_ERROR_CEASE, gobgp.BGP_ERROR_SUB_ADMINISTRATIVE_SHUTDOWN, gobgp.BGP_ERROR_SUB_PEER_DECONFIGURED,
		gobgp.BGP_ERROR_SUB_ADMINISTRATIVE_RESET, gobgp.BGP_ERROR_SUB_OTHER_CONFIGURATION_CHANGE)
}

// Limit returns the family and the bound that a NOTIFICATION for a limit of prefixes may carry (RFC 4486 section 4).
func (n *Notification) Limit() (f flowspec.Family, most int, known bool) {
	if !n.MaxPrefix() || len(n.Data) < 7 {
		return 0, 0, false
	}
	f = flowspec.Family(binary.BigEndian.Uint16(n.Data))
	return f, int(binary.BigEndian.Uint32(n.Data[3:])), f == flowspec.IPv4 || f == flowspec.IPv6
}
