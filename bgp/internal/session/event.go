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

// Event is a Connected, Opened, Established, RouteRefresh or Ended value that a Session emits.
type Event any

// Connected is emitted when the router has accepted the TCP connection. Its OPEN is expected next.
type Connected struct{}

// Opened is emitted when the OPEN messages have been exchanged. The router's KEEPALIVE is expected
// next.
type Opened struct{}

// Established is emitted when the session is up. Its fields hold the negotiated parameters.
type Established struct {
	HoldTime        time.Duration // 0 if the hold timer is disabled
	Families        []flowspec.Family
	GracefulRestart bool
}

// RouteRefresh is emitted when the router requests all routes of a family again.
type RouteRefresh struct{ Family flowspec.Family }

// Ended is emitted when the session has ended or could not be established. Its fields describe the
// reason.
type Ended struct {
	DialError error // set if the TCP connection failed
	// Failed is set if GoBGP could not be started or could not encode an UPDATE.
	Failed error
	// Received and Sent are the NOTIFICATIONs from the router and from this node. Each is nil if
	// there was none.
	Received, Sent *Notification
	Malformed      bool   // the router sent an invalid message
	Message        string // GoBGP's text for the reason
}

// ClosedSilently reports whether the router closed the connection without a NOTIFICATION.
func (ev *Ended) ClosedSilently() bool {
	return ev.DialError == nil && ev.Failed == nil && ev.Received == nil && ev.Sent == nil && !ev.Malformed
}

// SendQueue is the state of a connection's TCP send queue in the kernel, in bytes.
type SendQueue struct {
	// Acknowledged is the total number of bytes that the router has acknowledged. It is left 0 if
	// no data is pending.
	Acknowledged uint64
	Pending      uint64 // bytes written but not acknowledged
}

// peerCapabilities holds the capabilities that a router advertised in its OPEN.
type peerCapabilities struct {
	families                     []gobgp.Family
	fourOctetAS, gracefulRestart bool
}

func parseCapabilities(capabilities []gobgp.ParameterCapabilityInterface) peerCapabilities {
	var o peerCapabilities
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
	if len(o.families) == 0 {
		// A router without the multiprotocol capability supports IPv4 unicast (RFC 4760 section 8).
		o.families = []gobgp.Family{gobgp.RF_IPv4_UC}
	}
	return o
}

// negotiatedFamilies returns the address families that are configured for r and that the router has
// advertised.
func (o *peerCapabilities) negotiatedFamilies(r *wanted.Router) []flowspec.Family {
	return slices.DeleteFunc(r.Families(), func(f flowspec.Family) bool { return !slices.Contains(o.families, gobgpFamily(r.Carries, f)) })
}

// Notification is a BGP NOTIFICATION message (RFC 4271 section 4.5).
type Notification struct {
	Code, Subcode uint8
	Data          []byte
}

// parseNotification decodes the body of a NOTIFICATION, and unwraps a Hard Reset. It returns nil if
// the body is too short.
func parseNotification(body []byte) *Notification {
	if len(body) < 2 {
		return nil
	}
	n := &Notification{body[0], body[1], slices.Clone(body[2:])}
	if n.hasCode(gobgp.BGP_ERROR_CEASE, gobgp.BGP_ERROR_SUB_HARD_RESET) && len(n.Data) >= 2 {
		// A Hard Reset encapsulates the actual NOTIFICATION (RFC 8538 section 3.1).
		return &Notification{n.Data[0], n.Data[1], n.Data[2:]}
	}
	return n
}

// Codes returns the error code and subcode in the form "6/2".
func (n *Notification) Codes() string { return fmt.Sprintf("%d/%d", n.Code, n.Subcode) }

// ShutdownCommunication returns the operator's message in an Administrative Shutdown or Reset (RFC
// 9003), or "" if there is none.
func (n *Notification) ShutdownCommunication() string {
	if !n.hasCode(gobgp.BGP_ERROR_CEASE, gobgp.BGP_ERROR_SUB_ADMINISTRATIVE_SHUTDOWN, gobgp.BGP_ERROR_SUB_ADMINISTRATIVE_RESET) || len(n.Data) == 0 {
		return ""
	}
	return string(n.Data[1:min(len(n.Data), 1+int(n.Data[0]))])
}

// String returns the names of the error code and subcode.
func (n *Notification) String() string {
	return gobgp.NewNotificationErrorCode(n.Code, n.Subcode).String()
}

// IsCease reports whether n has the error code Cease. It returns false if n is nil.
func (n *Notification) IsCease() bool { return n.hasCode(gobgp.BGP_ERROR_CEASE) }

// HoldTimerExpired reports whether n has the error code Hold Timer Expired. It returns false if n
// is nil.
func (n *Notification) HoldTimerExpired() bool { return n.hasCode(gobgp.BGP_ERROR_HOLD_TIMER_EXPIRED) }

// hasCode reports whether n is not nil and has the given error code and one of the subcodes. If no
// subcodes are given, any subcode matches.
func (n *Notification) hasCode(code uint8, subcodes ...uint8) bool {
	if n == nil || n.Code != code {
		return false
	}
	return len(subcodes) == 0 || slices.Contains(subcodes, n.Subcode)
}

// RejectsMessage reports whether n is a Message Header Error or an UPDATE Message Error, which
// means that the router rejected one of our messages. Other codes do not implicate a rule: attacks
// cause the hold timer to expire, and a Cease (RFC 4486) results from an operator's action or a
// limit.
func (n *Notification) RejectsMessage() bool {
	return n.hasCode(gobgp.BGP_ERROR_MESSAGE_HEADER_ERROR) || n.hasCode(gobgp.BGP_ERROR_UPDATE_MESSAGE_ERROR)
}

// IsMaxPrefix reports whether n is a Cease because the router's max-prefix limit was exceeded.
func (n *Notification) IsMaxPrefix() bool {
	return n.hasCode(gobgp.BGP_ERROR_CEASE, gobgp.BGP_ERROR_SUB_MAXIMUM_NUMBER_OF_PREFIXES_REACHED)
}

// IsAdministrative reports whether n is a Cease caused by an operator of the router: a shutdown, a
// reset, the removal of the peer or another configuration change.
func (n *Notification) IsAdministrative() bool {
	return n.hasCode(gobgp.BGP_ERROR_CEASE, gobgp.BGP_ERROR_SUB_ADMINISTRATIVE_SHUTDOWN, gobgp.BGP_ERROR_SUB_PEER_DECONFIGURED,
		gobgp.BGP_ERROR_SUB_ADMINISTRATIVE_RESET, gobgp.BGP_ERROR_SUB_OTHER_CONFIGURATION_CHANGE)
}

// PrefixLimit returns the address family and the limit that a max-prefix Cease may include (RFC
// 4486 section 4). The last result is false if n does not include them.
func (n *Notification) PrefixLimit() (f flowspec.Family, most int, known bool) {
	if !n.IsMaxPrefix() || len(n.Data) < 7 {
		return 0, 0, false
	}
	f = flowspec.Family(binary.BigEndian.Uint16(n.Data))
	return f, int(binary.BigEndian.Uint32(n.Data[3:])), f == flowspec.IPv4 || f == flowspec.IPv6
}
