package enforcer_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
)

const serviceFile = `listen: 127.0.0.1:1790
asn: 65010
router_id: 192.0.2.11
neighbours: [127.0.0.1]
interfaces: [in]
socket: enforce.sock
untracked: [203.0.113.240/28, "2001:db8:ffff::/124"]
metrics: 127.0.0.1:7495
`

// service runs "tidegate router enforce" on a router with the production configuration, and a node
// that announces a rule to discard traffic to 203.0.113.9.
type service struct {
	*clusterLab
	file          string
	node, process *routers.Process
}

// newService starts a service whose expire_after setting is expiry, and waits until it drops
// packets to 203.0.113.9 for the mitigation M1.
func newService(t *testing.T, expiry string) *service {
	t.Helper()
	s := &service{clusterLab: &clusterLab{testbed: newTestbed(t), t: t, binary: tidegateBinary(t)}}
	s.file = s.writeFile("enforce.yaml", serviceFile+"expire_after: "+expiry+"\n")
	files, err := filepath.Abs(productionFiles)
	must(t, err)
	s.command(files+".sh", "in")
	_, err = s.router.Start("bird", "bird", "-f", "-c", files+".conf", "-s", "bird.ctl")
	must(t, err)
	s.run()
	s.node = s.start("n1", "serve", "--config", s.writeFile("n1.yaml", nodeFile))
	s.retryAsAdmin("apply", "-f", s.writeFile("inventory.yaml", inventory), "--reason", "first inventory")
	s.retryAsAdmin("mitigation", "start", "--target", "203.0.113.9", "--discard", "--reason", "a test", "--request-id", "one")
	s.waitForDropping(true)
	return s
}

func (s *service) run() { s.process = s.start("enforce", "router", "enforce", "--config", s.file) }

// stop sends a signal to the process and waits for it to exit.
func (s *service) stop(signal syscall.Signal) {
	s.process.Signal(signal)
	<-s.process.Ended()
}

// drops sends one packet to 203.0.113.9, and reports whether the router dropped it.
func (s *service) drops() bool {
	s.t.Helper()
	through, err := s.sendPackets([]flowspec.Packet{{
		Src: netip.MustParseAddr("198.51.100.7"), Dst: netip.MustParseAddr("203.0.113.9"), Protocol: 17, HasPorts: true, SrcPort: 53, DstPort: 4242, Length: 100,
	}})
	if err != nil {
		s.t.Fatal(err)
	}
	_, passed := through[0] // neighbour discovery arrives too
	return !passed
}

func (s *service) waitForDropping(want bool) {
	s.t.Helper()
	s.waitFor(fmt.Sprint("dropping is ", want), func(context.Context) error {
		if s.drops() != want {
			return errors.New("not yet")
		}
		return nil
	})
}

// exchange opens a TCP connection between two loopback addresses of the router, sends text and
// returns the whole response.
func (s *service) exchange(from, to, text string) (answer string, err error) {
	err = s.router.Namespace().Do(func() error {
		dialer := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(from + ":0"))}
		conn, err := dialer.DialContext(s.t.Context(), "tcp", to)
		if err != nil {
			return err
		}
		defer conn.Close()
		if _, err := io.WriteString(conn, text); err != nil {
			return err
		}
		all, err := io.ReadAll(conn)
		answer = string(all)
		return err
	})
	return answer, err
}

func (s *service) checkMetric(line string) error {
	text, err := s.exchange("127.0.0.1", "127.0.0.1:7495", "GET /metrics HTTP/1.0\r\n\r\n")
	if !strings.Contains(text, "\ntidegate_enforce_"+line+"\n") {
		return errors.Join(err, fmt.Errorf("no %q in:\n%s", line, text))
	}
	return nil
}

func (s *service) waitForMetric(line string) {
	s.t.Helper()
	s.waitFor(line, func(context.Context) error { return s.checkMetric(line) })
}

func (s *service) command(argv ...string) {
	s.t.Helper()
	r, err := s.router.Run(s.t.Context(), nil, argv...)
	if err != nil || r.Code != 0 {
		s.t.Fatalf("running %v: error %v, exit code %d; want nil, 0\n%s", argv, err, r.Code, r.Stderr)
	}
}

// TestServiceRepairsItsTable damages the service's nftables table in several ways. It checks that
// the service drops packets and reports itself healthy again each time, and leaves another
// program's table alone.
//
//suite:root
func TestServiceRepairsItsTable(t *testing.T) {
	s := newService(t, "1m")
	s.waitForMetric("discarded_packets_total 1")
	s.waitForOutput(`of table "firewall" sees forwarded packets`, "router", "enforce", "status", "--config", s.file)
	damages := []string{
		"flush ruleset; add table inet filter; add chain inet filter mine",
		"flush table inet tidegate",
		"insert rule inet tidegate prerouting accept",
		"add table inet tidegate { flags dormant; }",
		"flush set inet tidegate interfaces",
		"flush set inet tidegate lease0; flush set inet tidegate lease1",
	}
	for _, damage := range damages {
		s.command("nft", damage)
		s.waitForDropping(true)
		s.waitForMetric("healthy 1") // the handover table drops packets before the repair is complete
	}
	s.waitForMetric("repairs_total 5") // a flushed lease is renewed, which is not counted as a repair
	s.command("nft", "list chain inet filter mine")
}

// TestServiceChecksNeighboursAndInterfaces checks that the service rejects a connection from an
// unknown neighbour, and becomes unhealthy when its interface is deleted. A second service must
// fail to start with an unknown interface or with the same status socket, without disturbing the
// first.
//
//suite:root
func TestServiceChecksNeighboursAndInterfaces(t *testing.T) {
	s := newService(t, "1m")
	if answer, _ := s.exchange("127.0.0.9", "127.0.0.1:1790", ""); answer != "" {
		t.Errorf("an unknown neighbour received %q, want nothing", answer)
	}
	s.waitForMetric("rejected_connections_total 1")

	// The second service names an unknown interface, or has another port but the same socket.
	for want, file := range map[string]string{
		`"inn"`:        strings.Replace(serviceFile, "[in]", "[inn]", 1),
		"enforce.sock": strings.Replace(serviceFile, ":1790", ":1791", 1),
	} {
		_, err := s.runAsAdmin(t.Context(), "router", "enforce", "--config", s.writeFile("second.yaml", file))
		if err == nil || !strings.Contains(err.Error(), want) || !s.drops() {
			t.Errorf("starting a second service: error %v, want one containing %q and the first service still dropping", err, want)
		}
	}
	s.waitForMetric("healthy 1")
	s.command("ip", "link", "delete", "in")
	s.waitForMetric("healthy 0")
}

// TestServiceFiltersAcrossRestarts checks that no packet passes while the service is stopped or
// killed and then restarted. A rule that was withdrawn while the service was down must end after
// the restart.
//
//suite:slow
func TestServiceFiltersAcrossRestarts(t *testing.T) {
	s := newService(t, "5m")
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		s.stop(signal)
		if !s.drops() {
			t.Fatalf("after signal %d: a packet passed while the service was down, want it dropped", signal)
		}
		s.run()
		sent := 0
		for began := time.Now(); s.checkMetric("sessions 1") != nil; sent++ {
			if !s.drops() || time.Since(began) > waitTimeout {
				t.Fatalf("after signal %d: packet %d passed or the session is still down after %s; want all packets dropped until it is up", signal, sent, waitTimeout)
			}
		}
		t.Logf("signal %d: all %d packets were dropped until the session was back", signal, sent)
	}
	s.stop(syscall.SIGKILL)
	s.retryAsAdmin("mitigation", "withdraw", "M1", "--reason", "while the service is down")
	s.run()
	s.waitForDropping(false)
}

// TestServiceRulesExpire checks that rules stay in effect while the service runs, and expire after
// it is killed, even if a saved ruleset is loaded again. A rule restored at a restart must also
// expire if no node announces it.
//
//suite:slow
func TestServiceRulesExpire(t *testing.T) {
	s := newService(t, "4s")
	// The rule outlives its lease of four seconds, because the service renews the lease.
	for began := time.Now(); time.Since(began) < 6*time.Second; {
		if !s.drops() {
			t.Fatal("a packet passed while the service was renewing its lease, want it dropped")
		}
	}
	// Without the service the rule expires, and a saved ruleset does not revive it.
	s.stop(syscall.SIGKILL)
	saved := s.nft(t, "list", "ruleset")
	s.waitForDropping(false)
	s.loadRuleset(t, saved)
	if s.drops() {
		t.Error("a reloaded ruleset with an expired lease drops a packet, want it forwarded")
	}

	// The service gets the rule from the node again, and then restarts while the node is dead.
	s.run()
	s.waitForDropping(true)
	s.stop(syscall.SIGTERM)
	s.node.Kill()
	s.run()
	s.waitForMetric("installed_rules 1")
	s.waitForDropping(false) // no node confirms the restored rule
}

// waitForOutput runs a tidegate command repeatedly until its output contains text. Runs of white
// space in the output count as one space.
func (s *service) waitForOutput(text string, args ...string) {
	s.t.Helper()
	s.waitFor(text, func(ctx context.Context) error {
		said, err := s.runAsAdmin(ctx, args...)
		if !strings.Contains(strings.Join(strings.Fields(said), " "), text) {
			return errors.Join(err, errors.New(said))
		}
		return nil
	})
}

// TestServiceReportsUnenforcedRulesToNode checks that the node shows a rule as not enforced, with
// the reason, while the filtered interface is bridged, renamed or replaced by its parent, or while
// GRO affects the rule. The rule must show as enforced again after each remedy.
//
//suite:slow
func TestServiceReportsUnenforcedRulesToNode(t *testing.T) {
	s := newService(t, "1m")
	s.retryAsAdmin("pki", "issue", "router/edge1", "--dir", "n1/pki/authority", "--out", "edge1")
	s.stop(syscall.SIGTERM)
	s.writeFile("enforce.yaml", serviceFile+`report: {servers: ["127.0.0.1:7400"], tls_dir: edge1}`)
	s.run()
	s.waitForMetric("sessions 1")
	for _, tt := range []struct{ change, undo, said string }{
		{"ip link add br0 type bridge; ip link set dev in master br0", "ip link delete br0", "member of a bridge"},
		{"ip link set dev in down; ip link set dev in name wan", "ip link set dev wan name in; ip link set dev in up", "cannot find"},
		{
			"ip link set dev in down; ip link set dev port down; ip link set dev in name sub; ip link set dev port name in",
			"ip link set dev in name port; ip link set dev sub name in; ip link set dev port up; ip link set dev in up", "stacked on",
		},
	} {
		s.command("sh", "-ec", tt.change)
		s.waitForOutput("edge1 enforces 0 of 1", "mitigation", "show", "M1")
		s.waitForOutput(tt.said, "router", "counters")
		s.command("sh", "-ec", tt.undo)
		s.waitForOutput("edge1 enforces 1 of 1", "mitigation", "show", "M1")
	}
	// GRO merges TCP segments, so a rule on their length is not enforced until GRO is turned off.
	s.retryAsAdmin("mitigation", "start", "--target", "203.0.113.10", "--match", "proto tcp len >=1000", "--discard", "--reason", "a test")
	s.waitForOutput("run ethtool -K port gro off", "mitigation", "show", "M2")
	s.waitForMetric("healthy 0")
	s.command("ethtool", "-K", "port", "gro", "off")
	s.waitForOutput("edge1 enforces 1 of 1", "mitigation", "show", "M2")
	s.waitForMetric("healthy 1")
}
