package linkusage

import (
	"strconv"

	"github.com/tidegate/tidegate/internal/format"
)

// service is what traffic from a link is for.
type service struct {
	protocol uint8
	port     uint16 // 0: none, or none by which services are known
	onLink   bool   // others use a service on the link's address
}

// The protocols that are named here.
const (
	icmp, igmp, tcp, udp, rsvp, gre, esp, ah, icmp6, eigrp, ospf, pim, vrrp = 1, 2, 6, 17, 46, 47, 50, 51, 58, 88, 89, 103, 112
)

// serviceOf finds it by the port on the link's side and the one on the other side; 0: of no known service.
func serviceOf(protocol uint8, here, there uint16) service {
	if there != 0 {
		return service{protocol: protocol, port: there}
	}
	return service{protocol: protocol, port: here, onLink: here != 0}
}

// String is such as "tcp/443", and "from udp/4500" for a service on the link.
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

// purpose says for whom a link sends.
type purpose uint8

const (
	forCustomer   purpose = iota // its address stands for others: this is what has to end
	forLink                      // routing protocols and ICMP
	forManagement                // monitoring of the router at its end
	forRouter                    // what that router does for itself; if it is much, then it is for others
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
			return s.unless(s.onLink, forRouter)
		}
	case udp:
		switch s.port {
		case 646, 3784, 3785, 4784, 6784: // LDP, BFD
			return forLink
		case 161: // SNMP: the router answers
			return s.unless(!s.onLink, forManagement)
		case 162, 514, 2055, 4739, 6343, 9995, 9996: // traps, syslog, flow records
			return s.unless(s.onLink, forManagement)
		case 53, 1645, 1646, 1812, 1813: // DNS, RADIUS
			return s.unless(s.onLink, forRouter)
		case 123, 500: // NTP; IKE, whose tunnel is ESP or udp/4500, and counts
			return forRouter
		}
	}
	return forCustomer
}

func (s service) unless(customer bool, p purpose) purpose {
	if customer {
		return forCustomer
	}
	return p
}

// telling reports whether data that comes in answers something that the link sent, or is part of a conversation with a service on it.
// Floods come by UDP from all ports, and the largest from those of DNS, NTP and the like.
func (s service) telling() bool {
	switch s.protocol {
	case tcp:
		return s.port != 0
	case udp:
		switch s.port {
		case 443, 1194, 3478, 3479, 3480, 3481, 4500, 51820: // QUIC, OpenVPN, calls, IPsec, WireGuard
			return true
		}
	case gre, esp, ah:
		return true
	}
	return false
}
