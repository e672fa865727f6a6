package spelling

import (
	"fmt"
	"math"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
)

// A Name associates a keyword with its numeric value.
type Name struct {
	Text  string
	Value uint64
}

// Protocols returns the names of IP protocols (IANA "Assigned Internet Protocol Numbers"). If a
// number has two names, the first is used for output.
func Protocols() []Name {
	return []Name{
		{"icmp", 1},
		{"igmp", 2},
		{"ipip", 4},
		{"tcp", 6},
		{"udp", 17},
		{"ipv6", 41},
		{"gre", 47},
		{"esp", 50},
		{"ah", 51},
		{"icmpv6", 58},
		{"ospf", 89},
		{"pim", 103},
		{"vrrp", 112},
		{"l2tp", 115},
		{"sctp", 132},
		{"udplite", 136},
		{"icmp6", 58},
	}
}

// Services returns the names of well-known ports, from the IANA "Service Name and Transport
// Protocol Port Number Registry" and from common usage.
func Services() []Name {
	return []Name{
		{"ftp", 21},
		{"ssh", 22},
		{"telnet", 23},
		{"smtp", 25},
		{"dns", 53},
		{"domain", 53},
		{"tftp", 69},
		{"http", 80},
		{"pop3", 110},
		{"ntp", 123},
		{"imap", 143},
		{"snmp", 161},
		{"bgp", 179},
		{"ldap", 389},
		{"https", 443},
		{"syslog", 514},
		{"imaps", 993},
		{"pop3s", 995},
		{"ssdp", 1900},
		{"mysql", 3306},
		{"rdp", 3389},
		{"sip", 5060},
		{"memcached", 11211},
	}
}

// Lookup returns the value of word in names, ignoring case, and reports whether it was found.
func Lookup(names []Name, word string) (uint64, bool) {
	for _, n := range names {
		if strings.EqualFold(n.Text, word) {
			return n.Value, true
		}
	}
	return 0, false
}

// Protocol parses an IP protocol number or name.
func Protocol(text string) (uint8, error) {
	s := strings.TrimSpace(text)
	if n, ok := Lookup(Protocols(), s); ok {
		return uint8(n), nil
	}
	n, err := Whole[uint8](s, 0, 255)
	if err != nil {
		return 0, newError(text, "is not a protocol", "write tcp, udp or another name, or an IP protocol number from 0 to 255")
	}
	return n, nil
}

// ASN parses an autonomous system number such as 65001 or AS65001. It rejects numbers with a dot,
// because some programs write 65001.0 for 65001, which is a different number in asdot notation (RFC
// 5396).
func ASN(text string) (uint32, error) {
	s := strings.TrimSpace(text)
	if len(s) >= 2 && strings.EqualFold(s[:2], "AS") {
		s = s[2:]
	}
	if high, low, point := strings.Cut(s, "."); point {
		problem := "contains a dot"
		h, wrongHigh := strconv.ParseUint(high, 10, 16)
		l, wrongLow := strconv.ParseUint(low, 10, 16)
		if wrongHigh == nil && wrongLow == nil {
			problem = fmt.Sprintf("contains a dot, and would be %d in asdot notation", h<<16+l)
		}
		return 0, newError(text, problem, "write the AS number without a dot")
	}
	return Whole[uint32](s, 0, math.MaxUint32)
}

// Ports parses a port number, a service name or a port range, such as 443, https, 8000-8100 or
// 8000:8100. Numbers may not contain digit separators, because a space may separate two ports.
func Ports(text string) (low, high uint16, err error) {
	from, to := text, text
	if i := strings.IndexAny(text, "-:–"); i >= 0 {
		from, to = text[:i], strings.TrimLeft(text[i:], "-:–")
	}
	port := func(s string) uint16 {
		s = strings.TrimSpace(s)
		if n, ok := Lookup(Services(), s); ok {
			return uint16(n)
		}
		n, wrong := strconv.ParseUint(s, 10, 16)
		if wrong != nil {
			err = wrong
		}
		return uint16(n)
	}
	low, high = port(from), port(to)
	if err != nil {
		return 0, 0, newError(text, "is neither a number up to 65535 nor a range", "write a port or a range such as 8000-8100")
	}
	if low > high {
		return 0, 0, newError(text, "ends before it begins", "write %d-%d", high, low)
	}
	return low, high, nil
}

const prefixFix = "write a prefix such as 203.0.113.0/24 or 2001:db8::/32"

// Prefix parses an address or a prefix, such as 203.0.113.0/24, 203.0.113.0/255.255.255.0,
// 2001:db8::1 or [2001:db8::1]. An address becomes a full-length prefix, and an IPv4-mapped address
// becomes IPv4. Host bits are not cleared.
func Prefix(text string) (netip.Prefix, error) {
	s := strings.TrimSpace(text)
	// A space may precede the length or the netmask, as in "203.0.113.0 /24".
	if address, length, found := strings.Cut(s, " "); found {
		s = address + "/" + strings.TrimLeft(length, " /")
	}
	switch {
	case s == "":
		return netip.Prefix{}, &Error{Problem: "it is empty", Fix: prefixFix}
	case strings.Contains(s, "%"):
		return netip.Prefix{}, newError(text, "has an IPv6 zone, which is valid only on one host", "leave out the %% and what follows")
	}
	address, length, hasLength := strings.Cut(s, "/")
	a, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(address, "["), "]"))
	if err != nil {
		if short := regexp.MustCompile(`\b0+([0-9])`).ReplaceAllString(address, "$1"); short != address {
			if a, err := netip.ParseAddr(short); err == nil {
				return netip.Prefix{}, newError(text, "has leading zeros, which some programs read as octal", "write %s", strings.Replace(s, address, a.String(), 1))
			}
		}
		return netip.Prefix{}, newError(text, "is not an IP prefix", prefixFix)
	}
	bits := a.BitLen()
	if hasLength {
		n, err := strconv.ParseUint(length, 10, 8)
		if mask, ok := maskLength(length); ok && a.Is4() {
			n, err = mask, nil
		}
		if err != nil || int(n) > bits {
			return netip.Prefix{}, newError(text, "has no valid prefix length", "write a length from 0 to %d after the /", bits)
		}
		bits = int(n)
	}
	if a.Is4In6() {
		if bits < 96 {
			return netip.Prefix{}, newError(text, "is an IPv4-mapped IPv6 prefix", "write it as an IPv4 prefix")
		}
		a, bits = a.Unmap(), bits-96
	}
	return netip.PrefixFrom(a, bits), nil
}

// maskLength returns the prefix length of an IPv4 netmask such as 255.255.255.0, and reports
// whether text is a netmask.
func maskLength(text string) (uint64, bool) {
	a, err := netip.ParseAddr(text)
	if err != nil || !a.Is4() {
		return 0, false
	}
	for n := range 33 {
		if p := netip.PrefixFrom(netip.AddrFrom4([4]byte{255, 255, 255, 255}), n).Masked(); p.Addr() == a {
			return uint64(n), true
		}
	}
	return 0, false
}
