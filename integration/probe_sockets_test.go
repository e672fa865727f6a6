package integration_test

import (
	"context"
	"fmt"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/line/probes"
)

// TestProbeSocketsReportExpiredRequests sends requests with a TTL of 1 to the node's own address,
// to a Linux router, and to an address behind that router. It checks the responses for both address
// families, with unprivileged and with raw sockets. The router has a route back to the configured
// source addresses only.
func TestProbeSocketsReportExpiredRequests(t *testing.T) {
	newNamespace := func() *netns.Namespace {
		return newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) }).Namespace()
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	node := newNamespace()
	router := newNamespace()
	must(node.Batch(
		"link add probe address 02:00:00:00:00:01 type veth peer name probe address 02:00:00:00:00:02 netns "+router.Name(),
		"address add 192.0.2.9/24 dev probe", "address add 2001:db8::9/64 dev probe nodad", "link set probe up",
		"address add 198.51.100.1/32 dev lo", "address add 2001:db8:1::1/128 dev lo",
		"neigh add 192.0.2.2 lladdr 02:00:00:00:00:02 dev probe", "neigh add 2001:db8::2 lladdr 02:00:00:00:00:02 dev probe",
		"route add 203.0.113.0/24 via 192.0.2.2", "route add 2001:db8:2::/64 via 2001:db8::2"))
	must(router.Batch(
		"address add 192.0.2.2/32 dev probe", "address add 2001:db8::2/128 dev probe nodad", "link set probe up",
		"neigh add 198.51.100.1 lladdr 02:00:00:00:00:01 dev probe", "neigh add 2001:db8:1::1 lladdr 02:00:00:00:00:01 dev probe",
		"route add 198.51.100.1/32 dev probe", "route add 2001:db8:1::1/128 dev probe",
		"route add 203.0.113.0/24 dev probe", "route add 2001:db8:2::/64 dev probe"))
	for _, key := range []string{"net.ipv4.ip_forward", "net.ipv6.conf.all.forwarding"} {
		must(router.Do(func() error { return netns.SetSysctl(key, "1") }))
	}
	want := map[string]string{
		"192.0.2.9": "local", "192.0.2.2": "answered", "203.0.113.1": "expired",
		"2001:db8::9": "local", "2001:db8::2": "answered", "2001:db8:2::1": "expired",
	}
	// The range "0 0" permits unprivileged ICMP sockets for the test's group (root). The range "1
	// 0" is empty, which leaves only raw sockets.
	for sockets, groups := range map[string]string{"unprivileged": "0 0", "raw": "1 0"} {
		must(node.Do(func() error { return netns.SetSysctl("net.ipv4.ping_group_range", groups) }))
		network := probes.NewNetwork(netip.MustParseAddr("198.51.100.1"), netip.MustParseAddr("2001:db8:1::1"))
		got := map[string]string{}
		eventually(t, "responses to "+sockets+" sockets", func(context.Context) error {
			return node.Do(func() error {
				for _, reply := range network.Receive() {
					got[reply.From.String()] = describeProbeReply(reply)
				}
				for address := range want {
					to := netip.MustParseAddr(address)
					if got[address] != "" {
						continue
					}
					if err := network.Send(probes.Request{To: to, Token: to.As16(), Size: 64, TTL: 1}); err != nil {
						return err
					}
				}
				if diff := cmp.Diff(want, got); diff != "" {
					return fmt.Errorf("the responses differ (-want +got):\n%s", diff)
				}
				return nil
			})
		})
		network.Close()
	}
}

// describeProbeReply names the kind of a reply to a request whose token is its destination.
func describeProbeReply(r probes.Reply) string {
	switch {
	case r.Token != r.From.As16():
		return "wrong token"
	case r.Expired:
		return "expired"
	case r.Local:
		return "local"
	}
	return "answered"
}
