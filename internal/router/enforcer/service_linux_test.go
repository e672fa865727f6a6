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
