package integration_test

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/lab/netns"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const probedCustomers = `{kind: Customer, id: four, official: [203.0.113.0/24], links: [{prefix: 192.0.2.0/31}]}
---
{kind: Customer, id: six, links: [{prefix: "2001:db8::/126"}]}
---
{kind: Customer, id: private, links: [{prefix: 192.0.2.2/31}], probe: off}
`

// countEchoes is an nftables ruleset with three counters. "forbidden" counts packets to the customer
// that opted out and echo requests above the rate limit. "expected" counts the large echo requests,
// and "answered6" those over IPv6.
const countEchoes = `table inet echoes {
	counter forbidden {}
	counter expected {}
	counter answered6 {}
	chain input {
		type filter hook input priority 0
		ip daddr 192.0.2.3 counter name forbidden
		icmp type echo-request limit rate over 4/second burst 2 packets counter name forbidden
		icmpv6 type echo-request limit rate over 4/second burst 2 packets counter name forbidden
		icmpv6 type echo-request counter name answered6
		icmp type echo-request ip length 1400 counter name expected
	}
}
`

// TestUnprivilegedNodesProbeLinks runs three nodes as an unprivileged user, in a namespace that
// holds the provider's end of the links and has no other route. It checks that the nodes name the
// sysctl that probing needs, then probe the links within the rate limit, and skip a customer that
// opted out. A new leader must detect a line that is down. Finally, the command "customer
// adopt-capacity" must accept only a capacity that probes measured.
func TestUnprivilegedNodesProbeLinks(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	customers := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	shell := func(l *routers.Lab, script string, args ...string) string {
		t.Helper()
		r, err := l.Run(t.Context(), nil, append([]string{"sh", "-ec", script}, args...)...)
		if err != nil || r.Code != 0 {
			t.Fatalf("%s: exit code %d, error %v; want 0 and no error\n%s", script, r.Code, err, r.Stderr)
		}
		return r.Stdout
	}
	if err := netns.IP("-n", c.lab.Namespace().Name(), "link", "add", "line", "type", "veth", "peer", "name", "line", "netns", customers.Namespace().Name()); err != nil {
		t.Fatal(err)
	}
	const addresses = `ip address add $0/31 dev line; ip address add $1/31 dev line; ip address add $2/126 dev line nodad; ip link set line up`
	shell(c.lab, addresses, "192.0.2.0", "192.0.2.2", "2001:db8::2")
	shell(customers, addresses, "192.0.2.1", "192.0.2.3", "2001:db8::1")
	shell(customers, `nft -f "$0"`, writeFile(t, customers, "echoes.nft", countEchoes))

	shell(c.lab, `cp "$0" "$1/tidegate"`, binary, c.lab.Dir())
	c.program = []string{"sh", "-c", `chown -fR nobody "$0"; exec setpriv --reuid nobody --regid nogroup --clear-groups "$0/tidegate" "$@"`, c.lab.Dir()}
	c.extraConfig = "probes: {enabled: true}\n"
	c.startNodes("in-process")
	c.waitReady()
	c.as("admin").mustRun("apply", "-f", c.write("customers.yaml", probedCustomers))
	leader := c.leader()
	followers := slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m == leader })
	// shows reruns the command args against the node m until its output contains want.
	shows := func(m *member, want string, args ...string) {
		t.Helper()
		eventually(t, m.id+" shows "+want, func(context.Context) error {
			r := c.asOn([]*member{m}, "admin").run(args...)
			if out := strings.Join(strings.Fields(r.Stdout+r.Stderr), " "); !strings.Contains(out, want) {
				time.Sleep(4 * pollInterval)
				return fmt.Errorf("tidegate %s printed %q, want it to contain %q", strings.Join(args, " "), out, want)
			}
			return nil
		})
	}
	// The user nobody (group 65534) cannot send probes until permit-probes sets the sysctl.
	shows(leader, `sysctl -w net.ipv4.ping_group_range="65534 65534"`, "detector", "status")
	shell(c.lab, `"$0" permit-probes nobody --config "$1"`, binary, leader.file)
	for _, m := range followers {
		shows(m, "measured for 2 of 3 customers Not measured for private: the customer has opted out", "detector", "status")
	}

	leader.process.Kill()
	detector, err := client.New(client.Config{
		Servers: []string{followers[0].api}, TLSDir: filepath.Join(c.lab.Dir(), "detector"), RetryFor: waitTimeout, Dial: c.lab.Namespace().Dial,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = detector.Close() }()
	// A link counts as down only if it has answered the current leader before.
	shell(customers, "nft reset counter inet echoes answered6")
	eventually(t, "the new leader probes the IPv6 link", func(context.Context) error {
		if got := shell(customers, "nft list counter inet echoes answered6"); strings.Contains(got, "packets 0 ") {
			return fmt.Errorf("the counter answered6 has no packets, want at least one: %s", got)
		}
		return nil
	})
	shell(customers, "nft add rule inet echoes input icmpv6 type echo-request drop")
	shows(followers[0], "The line is down (measured by probes)", "customer", "traffic", "six")
	shows(followers[0], "clear (measured by probes)", "customer", "traffic", "four")
	for counter, want := range map[string]string{"forbidden": `packets 0 `, "expected": `packets \d\d+ `} {
		if got := shell(customers, "nft list counter inet echoes "+counter); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("nft counter %s is\n%s\nwant a match for %q", counter, got, want)
		}
	}

	// A collector reports two capacities, of which only the first was measured by probes.
	now := timestamppb.Now()
	measured := []*pb.CustomerDetection{
		{Customer: "four", Line: &pb.Line{CapacityBitsPerSecond: 939.6e6, CapacitySource: "probes"}},
		{Customer: "six", Line: &pb.Line{CapacityBitsPerSecond: 500e6, CapacitySource: "usual_traffic"}},
	}
	report := &pb.ReportCollectorRequest{SentAt: now, Collector: &pb.Collector{Name: "paris", Started: now, LastTick: now, Customers: measured}}
	if _, err := detector.Detection.ReportCollector(t.Context(), report); err != nil {
		t.Fatal(err)
	}
	shows(followers[0], "1 changed", "customer", "adopt-capacity", "four")
	shows(followers[0], "no working collector has measured it", "customer", "adopt-capacity", "six")
	shows(followers[1], "940Mbps", "customer", "show", "four")
	t.Log("\n" + c.asOn(followers[:1], "admin").mustRun("detector", "status"))
}
