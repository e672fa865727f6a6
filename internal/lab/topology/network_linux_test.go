//go:build root

package topology

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/netns"
)

// tidegateBinary returns the path in $TIDEGATE_BIN, or builds tidegate if the variable is not set.
func tidegateBinary(t *testing.T) string {
	t.Helper()
	if path := os.Getenv("TIDEGATE_BIN"); path != "" {
		return path
	}
	path := filepath.Join(t.TempDir(), "tidegate")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", path, "github.com/tidegate/tidegate/cmd/tidegate")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("cannot build tidegate: %v\n%s", err, out)
	}
	return path
}

// requireLab skips the test if this machine cannot run a lab. In CI, it fails the test instead.
func requireLab(t *testing.T) {
	t.Helper()
	if missing := missingRequirements(); len(missing) > 0 {
		routers.Missing(t, missing...)
	}
	if _, err := exec.LookPath("bird"); err != nil {
		routers.Missing(t, "the Debian package bird2 (bird is not in PATH)")
	}
}

// waitTimeout is far longer than any step of these tests takes.
const waitTimeout = 30 * time.Second

// waitFor calls try until it succeeds, and fails the test after waitTimeout.
func waitFor(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(t.Context(), waitTimeout, errors.New("timed out waiting until: "+what))
	defer cancel()
	if err := routers.Until(ctx, 50*time.Millisecond, try); err != nil {
		t.Fatal(err)
	}
}

// TestShippedLabInNamespaces starts the shipped topology and exercises every operation that a drill
// applies to it.
func TestShippedLabInNamespaces(t *testing.T) {
	requireLab(t)
	shape, err := Load(shippedTopology)
	if err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	n, err := Up(t.Context(), shape, Options{Binary: tidegateBinary(t)})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("up after %v", time.Since(start))
	defer func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
		checkLabRemoved(t, n)
	}()
	t.Run("addresses", func(t *testing.T) { testAddresses(t, n) })
	t.Run("copies", func(t *testing.T) { testMirroring(t, n) })
	t.Run("cut", func(t *testing.T) { testDisconnectAndPartition(t, n) })
	t.Run("limit", func(t *testing.T) { testLimit(t, n) })
	t.Run("edge routers", func(t *testing.T) { testEdges(t, n) })
	t.Run("cluster", func(t *testing.T) { testCluster(t, n) })
}

// checkLabRemoved checks that the namespaces and the directory of a closed lab no longer exist.
func checkLabRemoved(t *testing.T, n *Network) {
	t.Helper()
	for _, node := range n.Nodes() {
		if _, err := os.Stat(node.ns.Path()); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("after Close: Stat(namespace %s) = %v, want ErrNotExist", node.ns.Name(), err)
		}
	}
	if _, err := os.Stat(n.Dir()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("after Close: Stat(%s) = %v, want ErrNotExist", n.Dir(), err)
	}
}

// connectAndGetSource opens a TCP connection from the first node to an address of the second node.
// It returns the source address that the second node sees.
func connectAndGetSource(ctx context.Context, from, at *Node, address string) (netip.Addr, error) {
	var l net.Listener
	err := at.Do(func() (err error) {
		// Listen on the wildcard address, because a node answers for whole prefixes that it cannot
		// bind to.
		l, err = net.Listen("tcp", ":0")
		return err
	})
	if err != nil {
		return netip.Addr{}, err
	}
	defer l.Close()
	_, port, err := net.SplitHostPort(l.Addr().String())
	if err != nil {
		return netip.Addr{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	out, err := from.Dial(ctx, net.JoinHostPort(address, port))
	if err != nil {
		return netip.Addr{}, err
	}
	defer out.Close()
	in, err := l.Accept()
	if err != nil {
		return netip.Addr{}, err
	}
	defer in.Close()
	seen, err := netip.ParseAddrPort(in.RemoteAddr().String())
	return seen.Addr().Unmap(), err
}

// testAddresses checks that the nodes reach each other over IPv4 and IPv6 with the expected source
// addresses, including the office's NAT address.
func testAddresses(t *testing.T, n *Network) {
	for _, tt := range []struct{ name, from, to, address, seen string }{
		{"the visitor reaches a customer", "visitor", "customer1", "203.0.113.10", "198.19.0.2"},
		{"at every official address", "visitor", "customer1", "203.0.113.200", "198.19.0.2"},
		{"over IPv6", "visitor", "customer1", "2001:db8:113:7::9", "2001:db8:900d::2"},
		{"and the other customer", "visitor", "customer2", "198.51.100.77", "198.19.0.2"},
		{"over IPv6 too", "visitor", "customer2", "2001:db8:100::9", "2001:db8:900d::2"},
		{"its second half by way of edge1", "visitor", "customer2", "198.51.100.200", "198.19.0.2"},
		{"the link answers", "visitor", "customer1", "192.0.2.1", "198.19.0.2"},
		{"customers reach each other", "customer2", "customer1", "203.0.113.10", "192.0.2.3"},
		{"the office leaves with the address of the link", "office", "visitor", "198.19.0.2", "192.0.2.1"},
		{"the attacker reaches everybody", "attacker", "customer1", "203.0.113.10", "198.18.0.2"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var seen netip.Addr
			waitFor(t, tt.name, func(ctx context.Context) (err error) {
				seen, err = connectAndGetSource(ctx, n.Node(tt.from), n.Node(tt.to), tt.address)
				return err
			})
			if seen.String() != tt.seen {
				t.Errorf("%s saw the source address %s, want %s", tt.to, seen, tt.seen)
			}
		})
	}
}

// testMirroring checks that the detector receives a copy of a packet that is sent to a customer.
func testMirroring(t *testing.T, n *Network) {
	for port, customer := range map[string]string{"eth1": "203.0.113.99", "eth2": "198.51.100.99"} {
		const word = "a packet of the attacker"
		var sniffer int
		err := n.Node("detector").Do(func() (err error) {
			sniffer, err = listenPackets(port)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		file := os.NewFile(uintptr(sniffer), port)
		defer file.Close()
		err = n.Node("attacker").Do(func() error {
			c, err := net.Dial("udp", net.JoinHostPort(customer, "9"))
			if err != nil {
				return err
			}
			_, err = io.WriteString(c, word)
			return errors.Join(err, c.Close())
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := file.SetReadDeadline(time.Now().Add(waitTimeout / 6)); err != nil {
			t.Fatal(err)
		}
		for frame := make([]byte, 2000); ; {
			size, err := file.Read(frame)
			if err != nil {
				t.Fatalf("waiting for the mirrored packet on %s: %v", port, err)
			}
			const protocol, udp = 14 + 9, 17 // the customer's ICMP error quotes the payload too
			if size > protocol && frame[protocol] == udp && strings.Contains(string(frame[:size]), word) {
				break
			}
		}
	}
}

// testLimit checks that a rate-limited link drops most of a burst, and none of it once the limit is
// removed.
func testLimit(t *testing.T, n *Network) {
	const packets, size = 200, 1000
	// arrived sends a burst and returns the number of bytes that crossed the link. A later
	// connection is queued behind the burst, so its success shows that the queue is empty.
	arrived := func() uint64 {
		count := func() (octets uint64) {
			err := n.Node("edge1").Do(func() (err error) {
				octets, err = netns.ReceivedBytes("eth1")
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			return octets
		}
		before := count()
		err := n.Node("attacker").Do(func() error {
			c, err := net.ListenPacket("udp4", ":0")
			for i := 0; i < packets && err == nil; i++ {
				_, err = c.WriteTo(make([]byte, size), net.UDPAddrFromAddrPort(netip.MustParseAddrPort("203.0.113.99:9")))
			}
			return errors.Join(err, c.Close())
		})
		if err != nil {
			t.Fatal(err)
		}
		waitFor(t, "the queue is empty", func(ctx context.Context) error {
			_, err := connectAndGetSource(ctx, n.Node("visitor"), n.Node("customer1"), "203.0.113.10")
			return err
		})
		return count() - before
	}
	if err := n.Limit(t.Context(), "upstream", "edge1", 1_000_000); err != nil {
		t.Fatal(err)
	}
	if got := arrived(); got > packets*size/2 || got < 10*size {
		t.Errorf("with a limit: %d of %d bytes arrived, want %d to %d", got, packets*size, 10*size, packets*size/2)
	}
	if err := n.Limit(t.Context(), "upstream", "edge1", 0); err != nil {
		t.Fatal(err)
	}
	if got := arrived(); got < packets*size {
		t.Errorf("after removing the limit: %d bytes arrived, want at least %d", got, packets*size)
	}
	if err := n.Limit(t.Context(), "edge1", "attacker", 1_000_000); err == nil {
		t.Error("Limit(nonexistent link) succeeded, want an error")
	}
}

// testDisconnectAndPartition checks that DisconnectLinks and Partition block exactly the intended
// connections, and that ReconnectLinks and Heal restore them.
func testDisconnectAndPartition(t *testing.T, n *Network) {
	reach := func(ctx context.Context) error {
		_, err := connectAndGetSource(ctx, n.Node("visitor"), n.Node("customer1"), "203.0.113.10")
		return err
	}
	if err := n.DisconnectLinks("customer1", "edge1"); err != nil {
		t.Fatal(err)
	}
	if err := reach(t.Context()); err == nil {
		t.Error("after DisconnectLinks: connecting to the customer succeeded, want an error")
	}
	if err := n.ReconnectLinks("edge1", "customer1"); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the link works again", reach)
	if err := n.DisconnectLinks("customer1", "customer2"); err == nil {
		t.Error("DisconnectLinks(nonexistent link) succeeded, want an error")
	}

	meet := func(to string) error {
		_, err := connectAndGetSource(t.Context(), n.Node("attacker"), n.Node(to), n.Node(to).Address().String())
		return err
	}
	if err := n.Partition("attacker", "visitor"); err != nil {
		t.Fatal(err)
	}
	if err := meet("visitor"); err == nil {
		t.Error("after Partition(attacker, visitor): connecting to visitor succeeded, want an error")
	}
	if err := meet("detector"); err != nil {
		t.Errorf("after Partition(attacker, visitor): connecting to detector = %v, want success", err)
	}
	if err := n.Partition("attacker", "detector"); err != nil {
		t.Fatal(err)
	}
	if err := n.Heal("visitor", "attacker"); err != nil {
		t.Fatal(err)
	}
	if err := meet("visitor"); err != nil {
		t.Errorf("after Heal(visitor, attacker): connecting to visitor = %v, want success", err)
	}
	if err := meet("detector"); err == nil {
		t.Error("after Heal(visitor, attacker): connecting to detector succeeded, want its partition to remain")
	}
	if err := n.Heal("attacker", "detector"); err != nil {
		t.Fatal(err)
	}
	if err := n.DisconnectLinks("detector", ManagementLAN); err != nil {
		t.Fatal(err)
	}
	if err := meet("detector"); err == nil {
		t.Error("after cutting detector from the management LAN: connecting succeeded, want an error")
	}
	if err := n.ReconnectLinks("detector", ManagementLAN); err != nil {
		t.Fatal(err)
	}
}

// testEdges applies the inventory and checks that both edge routers get a session with each of the
// three controllers.
func testEdges(t *testing.T, n *Network) {
	inventory, err := filepath.Abs("../../../internal/lab/network/inventory")
	if err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the inventory is applied", func(ctx context.Context) error {
		out, err := n.Node("witness").Command(ctx, "/tidegate", "apply", "-f", inventory, "--reason", "test",
			"--server", "10.250.0.1:7400", "--tls-dir", n.TLSDir("admin")).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	for _, name := range []string{"edge1", "edge2"} {
		waitFor(t, name+" has three sessions", func(ctx context.Context) error {
			out, err := n.Node(name).Command(ctx, "/tidegate", "lab", "edge", "status", "--config", "/lab/edge.yaml").Output()
			if got := strings.Count(string(out), `"remote"`); err != nil || got != 3 {
				return fmt.Errorf("%d sessions (%w): %s", got, err, out)
			}
			return nil
		})
	}
}

// testCluster checks the cluster status while one member is killed, restarted, paused and resumed,
// and then stops that member.
func testCluster(t *testing.T, n *Network) {
	ask := func(words string) func(context.Context) error {
		return func(ctx context.Context) error {
			out, err := n.Node("witness").Command(ctx, "/tidegate", "cluster", "status",
				"--server", "10.250.0.1:7400", "--server", "10.250.0.2:7400", "--tls-dir", n.TLSDir("operator")).CombinedOutput()
			if got := strings.Count(string(out), "serving"); err != nil || fmt.Sprint(got) != words {
				return fmt.Errorf("%d nodes serve, want %s (%w):\n%s", got, words, err, out)
			}
			return nil
		}
	}
	waitFor(t, "three nodes serve", ask("3"))
	n3 := n.Node("n3")
	if err := n3.Kill(); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "two nodes serve", ask("2"))
	if n3.Running() {
		t.Error("after Kill: Running() = true, want false")
	}
	if err := n3.Start(); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the node is back", ask("3"))
	if err := n3.Pause(); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "two nodes serve while one is paused", ask("2"))
	if err := n3.Resume(); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the resumed node serves", ask("3"))
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := n3.Stop(ctx); err != nil {
		t.Fatal(err)
	}
}

// TestLabUpAndDownCommands starts the lab with "tidegate lab up". It checks that Ctrl-C removes the
// lab, and that "tidegate lab down" removes what is left after SIGKILL.
func TestLabUpAndDownCommands(t *testing.T) {
	requireLab(t)
	program := tidegateBinary(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	up := func() (*exec.Cmd, string) {
		cmd := exec.CommandContext(ctx, program, "lab", "up", shippedTopology)
		// Cancel with SIGINT, so that the command removes its namespaces.
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGINT) }
		cmd.WaitDelay = waitTimeout
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		var text strings.Builder
		for lines := bufio.NewScanner(out); lines.Scan(); {
			text.WriteString(lines.Text() + "\n")
			if strings.HasPrefix(lines.Text(), "Ctrl-C") {
				return cmd, text.String()
			}
		}
		t.Fatalf("lab up exited before it was ready: %v\n%s", cmd.Wait(), text.String())
		return nil, ""
	}
	ours := func(cmd *exec.Cmd) []string {
		found, err := filepath.Glob(fmt.Sprintf("/run/netns/tidegate-lab-%d-*", cmd.Process.Pid))
		more, err2 := filepath.Glob(fmt.Sprintf("%s/tidegate-lab-%d-*", os.TempDir(), cmd.Process.Pid))
		if err := errors.Join(err, err2); err != nil {
			t.Fatal(err)
		}
		return append(found, more...)
	}

	// While a lab runs, a second one must be refused. Ctrl-C then removes the lab.
	cmd, text := up()
	if !strings.Contains(text, "export TIDEGATE_SERVER=127.0.0.1:17401,127.0.0.1:17402,127.0.0.1:17403\n") {
		t.Errorf("lab up printed:\n%s\nwant an export TIDEGATE_SERVER line with the three nodes", text)
	}
	if out, err := exec.CommandContext(ctx, program, "lab", "up", shippedTopology).CombinedOutput(); err == nil || !strings.Contains(string(out), "another lab") {
		t.Errorf("second lab up on the same ports: error %v, want a failure that mentions \"another lab\":\n%s", err, out)
	}
	if err := cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("after Ctrl-C: Wait() = %v, want nil", err)
	}
	if left := ours(cmd); len(left) > 0 {
		t.Errorf("after Ctrl-C: found leftovers %s, want none", left)
	}

	// A killed lab leaves its namespaces behind for "lab down".
	cmd, _ = up()
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // it was killed
	if len(ours(cmd)) == 0 {
		t.Error("after SIGKILL: found no leftovers, want some for lab down to remove")
	}
	if out, err := exec.CommandContext(ctx, program, "lab", "down").CombinedOutput(); err != nil {
		t.Errorf("lab down: %v\n%s", err, out)
	}
	if left := ours(cmd); len(left) > 0 {
		t.Errorf("after lab down: found leftovers %s, want none", left)
	}
}
