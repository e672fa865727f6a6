package enforcer_test

import (
	"encoding/binary"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/router/enforcer/enforcertest"
)

// testbed consists of a router namespace and a "world" namespace, connected by veth pairs. The
// router forwards packets that arrive on "in" to "out", unless its kernel discards them. Packets
// that arrive on "beside" bypass the rules for "in".
type testbed struct {
	router, world *routers.Lab
	send          map[string]int // packet sockets in the world namespace, by router interface
	receive       int
}

const (
	largestFrame = 1 << 17
	worldMAC     = "02:00:00:00:00:01"
	routerMAC    = "02:00:00:00:00:02"
)

// newTestbed returns a testbed that is removed when the test ends. It requires root and iproute2.
func newTestbed(t testing.TB) *testbed {
	t.Helper()
	routers.Require(t)
	c := &testbed{send: map[string]int{}}
	for _, l := range []**routers.Lab{&c.router, &c.world} {
		made, err := routers.New(routers.Config{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := made.Close(); err != nil {
				t.Error(err)
			}
		})
		*l = made
	}
	r, w := c.router.Namespace().Name(), c.world.Namespace().Name()
	for _, name := range []string{"in", "beside", "out"} {
		mustRun(t, "ip", "-n", r, "link", "add", name, "address", routerMAC, "mtu", "65535", "type", "veth", "peer", "name", name, "address", worldMAC, "mtu", "65535", "netns", w)
		mustRun(t, "ip", "-n", r, "link", "set", name, "up")
		mustRun(t, "ip", "-n", w, "link", "set", name, "up")
	}
	for _, argv := range [][]string{
		{"sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1", "net.ipv4.conf.all.rp_filter=0", "net.ipv4.conf.default.rp_filter=0", "net.ipv4.conf.in.rp_filter=0", "net.ipv4.conf.beside.rp_filter=0"},
		{"ip", "address", "add", "192.0.2.1/30", "dev", "out"},
		{"ip", "address", "add", "2001:db8:ffff::1/126", "dev", "out", "nodad"},
		{"ip", "neigh", "add", "192.0.2.2", "lladdr", worldMAC, "dev", "out"},
		{"ip", "neigh", "add", "2001:db8:ffff::2", "lladdr", worldMAC, "dev", "out"},
		{"ip", "route", "add", "default", "via", "192.0.2.2"},
		{"ip", "-6", "route", "add", "default", "via", "2001:db8:ffff::2"},
	} {
		mustRun(t, append([]string{"ip", "netns", "exec", r}, argv...)...)
	}
	err := c.world.Namespace().Do(func() error {
		// Pin the thread to one CPU. A CPU has a single packet queue, so packets arrive in order.
		var one unix.CPUSet
		one.Set(0)
		if err := unix.SchedSetaffinity(0, &one); err != nil {
			return err
		}
		for _, name := range []string{"in", "beside"} {
			fd, err := packetSocket(name, 0)
			if err != nil {
				return err
			}
			c.send[name] = fd
		}
		fd, err := packetSocket("out", unix.ETH_P_ALL)
		c.receive = fd
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for _, fd := range []int{c.send["in"], c.send["beside"], c.receive} {
			if err := unix.Close(fd); err != nil {
				t.Error(err)
			}
		}
	})
	return c
}

func mustRun(t testing.TB, argv ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), argv[0], argv[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("cannot run %s: %v: %s", strings.Join(argv, " "), err, out)
	}
}

// packetSocket opens an AF_PACKET socket that sends and receives whole frames on the named
// interface.
func packetSocket(name string, protocol uint16) (int, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, int(protocol<<8|protocol>>8))
	if err != nil {
		return 0, err
	}
	ifreq, err := unix.NewIfreq(name)
	if err != nil {
		return 0, err
	}
	if err := unix.IoctlIfreq(fd, unix.SIOCGIFINDEX, ifreq); err != nil {
		return 0, err
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 64<<20); err != nil {
		return 0, err
	}
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 10}); err != nil {
		return 0, err
	}
	return fd, unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: protocol<<8 | protocol>>8, Ifindex: int(ifreq.Uint32())})
}

// ethernetFrame wraps an IP packet in an Ethernet frame addressed to the router.
func ethernetFrame(packet []byte) []byte {
	kind := uint16(unix.ETH_P_IP)
	if packet[0]>>4 == 6 {
		kind = unix.ETH_P_IPV6
	}
	b := binary.BigEndian.AppendUint16([]byte{2, 0, 0, 0, 0, 2, 2, 0, 0, 0, 0, 1}, kind)
	return append(b, packet...)
}

// endMarkerTag is the tag of the packet that ends a batch.
const endMarkerTag = 1<<64 - 1

// sendPackets sends packets to the interface "in", tagged with their indexes. It returns the DSCP
// of each forwarded packet by tag.
func (c *testbed) sendPackets(packets []flowspec.Packet) (map[uint64]int, error) {
	out := map[uint64]int{}
	err := c.world.Namespace().Do(func() error {
		for i := range packets {
			if _, err := unix.Write(c.send["in"], ethernetFrame(enforcertest.EncodePacket(&packets[i], uint64(i)))); err != nil {
				return fmt.Errorf("packet %+v: %w", packets[i], err)
			}
		}
		end := packets[0]
		end.Fragment, end.Length = 0, 200
		if _, err := unix.Write(c.send["beside"], ethernetFrame(enforcertest.EncodePacket(&end, endMarkerTag))); err != nil {
			return err
		}
		buffer := make([]byte, largestFrame)
		for {
			n, err := unix.Read(c.receive, buffer)
			if err != nil {
				return fmt.Errorf("the last packet does not arrive: %w", err)
			}
			if kind := binary.BigEndian.Uint16(buffer[12:]); n < 14+28 || kind != unix.ETH_P_IP && kind != unix.ETH_P_IPV6 {
				continue
			}
			p := buffer[14:n]
			tag := binary.BigEndian.Uint64(p[len(p)-8:])
			if tag == endMarkerTag {
				return nil
			}
			if dscp := int(p[1] >> 2); p[0]>>4 == 4 {
				out[tag] = dscp
			} else {
				out[tag] = int(binary.BigEndian.Uint16(p) >> 6 & 63)
			}
		}
	})
	return out, err
}
