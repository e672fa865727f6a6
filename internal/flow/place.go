package flow

import (
	"net/netip"
	"strings"
)

// Place identifies a router interface by normalized names, so that different spellings compare
// equal. Create one with PlaceOf. The zero value identifies no interface.
type Place struct{ Router, Interface string }

// PlaceOf returns the Place for a router name and an interface name, as spelled in a flow store or
// a configuration document. For example, GigabitEthernet0/0/1 on pe1.example.net and Gi0/0/1 on PE1
// yield the same Place.
func PlaceOf(router, iface string) Place {
	if _, err := netip.ParseAddr(router); err != nil {
		router, _, _ = strings.Cut(router, ".")
	}
	// On Junos, unit 0 is equivalent to the port itself.
	iface = strings.TrimSuffix(strings.ToLower(iface), ".0")
	if number := strings.IndexAny(iface, "0123456789"); number > 2 {
		iface = abbreviateInterfaceType(iface[:number]) + iface[number:]
	}
	return Place{Router: strings.ToLower(router), Interface: iface}
}

// abbreviateInterfaceType returns the two-letter abbreviation of a vendor's interface type, or of a
// prefix of such a type. It does not shorten other names, so that transit0 and trunk0 stay
// distinct.
func abbreviateInterfaceType(kind string) string {
	for _, t := range [...]struct{ long, short string }{
		{"ethernet", "et"},
		{"fastethernet", "fa"},
		{"gigabitethernet", "gi"},
		{"gige", "gi"},
		{"twogigabitethernet", "tw"},
		{"fivegigabitethernet", "fi"},
		{"tengigabitethernet", "te"},
		{"ten-gigabitethernet", "te"},
		{"tengige", "te"},
		{"twentyfivegige", "tf"},
		{"twentyfivegigabitethernet", "tf"},
		{"fortygigabitethernet", "fo"},
		{"fortygige", "fo"},
		{"fiftygige", "fi"},
		{"hundredgigabitethernet", "hu"},
		{"hundredgige", "hu"},
		{"twohundredgige", "th"},
		{"fourhundredgige", "fh"},
		{"eighthundredgige", "eh"},
		{"bundle-ether", "be"},
		{"port-channel", "po"},
		{"portchannel", "po"},
		{"vlan", "vl"},
		{"loopback", "lo"},
		{"tunnel", "tu"},
		{"serial", "se"},
		{"management", "ma"},
		{"mgmteth", "mg"},
		{"multilink", "mu"},
		{"dialer", "di"},
		{"bvi", "bv"},
		{"bdi", "bd"},
		{"atm", "at"},
	} {
		kind = strings.TrimSpace(kind)
		if len(kind) >= 2 && strings.HasPrefix(t.long, kind) {
			return t.short
		}
	}
	return kind
}
