// Package qualifytest builds the network for a router qualification from Linux network namespaces:
// a sender, a router and a receiver. It is used by tests that send real probes with packages
// qualify and probe.
package qualifytest

import (
	"errors"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/netns"
)

// These are the addresses in the test network. IPv4 and IPv6 are the test prefixes.
const (
	Router   = "192.0.2.1" // address on the interface "front"
	Receiver = "198.51.100.2:7409"
	IPv4     = "203.0.113.240/28"
	IPv6     = "2001:db8:ffff::/124"
)

// Connect links the sender to the router and the router to the receiver with veth pairs, and routes
// the test prefixes to the receiver. The sender gets the addresses 192.0.2.10 to 192.0.2.13.
func Connect(t testing.TB, sender, router, receiver *netns.Namespace) {
	t.Helper()
	forward := func() error {
		return errors.Join(
			netns.SetSysctl("net.ipv4.ip_forward", "1"),
			netns.SetSysctl("net.ipv6.conf.all.forwarding", "1"),
			netns.SetSysctl("net.ipv6.conf.default.accept_dad", "0"),
		)
	}
	err := errors.Join(
		router.Do(forward),
		router.Batch(
			"link add front type veth peer name front netns "+sender.Name(),
			"link add back type veth peer name back netns "+receiver.Name(),
			"link set front up",
			"link set back up",
			"address add "+Router+"/24 dev front",
			"address add 2001:db8:1::1/64 dev front nodad",
			"address add 198.51.100.1/24 dev back",
			"address add 2001:db8:2::1/64 dev back nodad",
			"route add "+IPv4+" via 198.51.100.2",
			"route add "+IPv6+" via 2001:db8:2::2",
		),
		sender.Batch(
			"link set front up",
			"address add 192.0.2.10/24 dev front",
			"address add 192.0.2.11/24 dev front",
			"address add 192.0.2.12/24 dev front",
			"address add 192.0.2.13/24 dev front",
			"address add 2001:db8:1::10/64 dev front nodad",
			"route add 198.51.100.0/24 via "+Router,
			"route add "+IPv4+" via "+Router,
			"route add "+IPv6+" via 2001:db8:1::1",
		),
		receiver.Batch(
			"link set back up",
			"address add 198.51.100.2/24 dev back",
			"address add 2001:db8:2::2/64 dev back nodad",
			"route add 192.0.2.0/24 via 198.51.100.1",
		),
	)
	if err != nil {
		t.Fatal(err)
	}
}
