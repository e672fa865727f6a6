package linkusage

import (
	"strconv"

	"github.com/tidegate/tidegate/internal/lib/format"
)

// service identifies the protocol and the well-known port of a link's traffic.
type service struct {
	protocol uint8
	port     uint16 // 0 if there is no well-known port
	// onLink is true if the service runs on the link's address, and false if the link is its
	// client.
	onLink bool
}

// These are IP protocol numbers.
const (
	icmp, igmp, tcp, udp, rsvp, gre, esp, ah, icmp6, eigrp, ospf, pim, vrrp = 1, 2, 6, 17, 46, 47, 50, 51, 58, 88, 89, 103, 112
)

// serviceOf returns the service of a flow. The argument here is the port on the link's side, and
// the argument there is the port on the remote side. A port is 0 if it belongs to no known service.
func serviceOf(protocol uint8, here, there uint16) service {
	if there != 0 {
		return service{protocol: protocol, port: there}
	}
	return service{protocol: protocol, port: here, onLink: here != 0}
}

// String returns a name such as "tcp/443", or "from udp/4500" for a service that runs on the link's
// address.
func (s service) String() string {
	name := strconv.Itoa(int(s.protocol))
	switch s.protocol {
	case tcp:
		name = "tcp"
	case udp:
		name = "udp"
	case gre:
		name = "gre"
	case esp:
		name = "esp"
	case ah:
		name = "ah"
	}
	if s.port != 0 {
		name += "/" + strconv.Itoa(int(s.port))
	}
	if s.onLink {
		name = format.OnLinkPrefix + name
	}
	return name
}

// purpose classifies traffic from a link address by whom it serves.
type purpose uint8

const (
	// forCustomer is traffic that uses the link's address on behalf of the customer's hosts, as
	// with NAT. Customers must stop this use before the address can be filtered.
	forCustomer   purpose = iota
	forLink               // routing protocols and ICMP
	forManagement         // monitoring of the customer's router
	// forRouter is traffic that the customer's router sends for itself, such as DNS and NTP. A
	// large volume counts as the customer's traffic.
	forRouter
	purposes
)

func (s service) purpose() purpose {
	switch s.protocol {
	case icmp, icmp6, igmp, rsvp, eigrp, ospf, pim, vrrp:
		return forLink
	case tcp:
		switch s.port {
		case 179, 646: // BGP, LDP
			return forLink
		case 49, 53: // TACACS+, DNS
			return s.purposeUnless(s.onLink, forRouter)
		}
	case udp:
		switch s.port {
		case 646, 3784, 3785, 4784, 6784: // LDP, BFD
			return forLink
		case 161: // SNMP responses from the router
			return s.purposeUnless(!s.onLink, forManagement)
		case 162, 514, 2055, 4739, 6343, 9995, 9996: // traps, syslog, flow records
			return s.purposeUnless(s.onLink, forManagement)
		case 53, 1645, 1646, 1812, 1813: // DNS, RADIUS
			return s.purposeUnless(s.onLink, forRouter)
		case 123, 500:
			// These are NTP and IKE. An IPsec tunnel itself uses ESP or udp/4500, and counts as
			// use.
			return forRouter
		}
	}
	return forCustomer
}

// purposeUnless returns forCustomer if the argument customer is true, and p otherwise.
func (s service) purposeUnless(customer bool, p purpose) purpose {
	if customer {
		return forCustomer
	}
	return p
}

// indicatesUse reports whether inbound data of this service suggests that the link is in use,
// because it answers the link's requests or belongs to a conversation with a service on the link.
// Most UDP ports are excluded, because floods come from all of them, and the largest from ports
// such as DNS and NTP.
func (s service) indicatesUse() bool {
	switch s.protocol {
	case tcp:
		return s.port != 0
	case udp:
		switch s.port {
		case 443, 1194, 3478, 3479, 3480, 3481, 4500, 51820:
			// QUIC, OpenVPN, STUN/TURN, IPsec, WireGuard.
			return true
		}
	case gre, esp, ah:
		return true
	}
	return false
}
