package bgp

import (
	"encoding/binary"
	"fmt"
	"slices"

	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// notification is a NOTIFICATION (RFC 4271 section 4.5).
type notification struct {
	code, subcode uint8
	data          []byte
}

// notificationOf reads the body of a NOTIFICATION; nil if it is too short for one.
func notificationOf(body []byte) *notification {
	if len(body) < 2 {
		return nil
	}
	n := &notification{body[0], body[1], slices.Clone(body[2:])}
	if n.is(gobgp.BGP_ERROR_CEASE, gobgp.BGP_ERROR_SUB_HARD_RESET) && len(n.data) >= 2 { // it carries the real one (RFC 8538 section 3.1)
		return &notification{n.data[0], n.data[1], n.data[2:]}
	}
	return n
}

// codes are the code and the subcode, as in 6/2.
func (n *notification) codes() string { return fmt.Sprintf("%d/%d", n.code, n.subcode) }

// communication is what the router's operator says of a shutdown or reset (RFC 9003); empty for nothing.
func (n *notification) communication() string {
	if !n.is(gobgp.BGP_ERROR_CEASE, gobgp.BGP_ERROR_SUB_ADMINISTRATIVE_SHUTDOWN, gobgp.BGP_ERROR_SUB_ADMINISTRATIVE_RESET) || len(n.data) == 0 {
		return ""
	}
	return string(n.data[1:min(len(n.data), 1+int(n.data[0]))])
}

// is reports whether n has that code and one of the subcodes; without subcodes any will do.
func (n *notification) is(code uint8, subcodes ...uint8) bool {
	return n != nil && n.code == code && (len(subcodes) == 0 || slices.Contains(subcodes, n.subcode))
}

// complains reports whether the router did not accept a message of ours: an error in a message header or in an UPDATE. One
// for the hold time tells nothing of rules, since attacks make those, and a Cease (RFC 4486) is an operator's or a limit's.
func (n *notification) complains() bool {
	return n.is(gobgp.BGP_ERROR_MESSAGE_HEADER_ERROR) || n.is(gobgp.BGP_ERROR_UPDATE_MESSAGE_ERROR)
}

// overLimit reports whether the router had more routes than its limit of prefixes.
func (n *notification) overLimit() bool {
	return n.is(gobgp.BGP_ERROR_CEASE, gobgp.BGP_ERROR_SUB_MAXIMUM_NUMBER_OF_PREFIXES_REACHED)
}

// byOperator reports whether somebody worked on the session at the router.
func (n *notification) byOperator() bool {
	return n.is(gobgp.BGP_ERROR_CEASE, gobgp.BGP_ERROR_SUB_ADMINISTRATIVE_SHUTDOWN, gobgp.BGP_ERROR_SUB_PEER_DECONFIGURED,
		gobgp.BGP_ERROR_SUB_ADMINISTRATIVE_RESET, gobgp.BGP_ERROR_SUB_OTHER_CONFIGURATION_CHANGE)
}

// limit returns the family and the bound that a NOTIFICATION for a limit of prefixes may carry (RFC 4486 section 4).
func (n *notification) limit() (f flowspec.Family, most int, known bool) {
	if !n.overLimit() || len(n.data) < 7 {
		return 0, 0, false
	}
	f = flowspec.Family(binary.BigEndian.Uint16(n.data))
	return f, int(binary.BigEndian.Uint32(n.data[3:])), f == flowspec.IPv4 || f == flowspec.IPv6
}
