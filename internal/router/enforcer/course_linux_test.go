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

// course is a router with a wire on either side, both of which end in one other namespace: what is sent in at "in" is
// forwarded to "out", unless the router's kernel discards it. "beside" is a way around the rules.
type course struct {
	router, world *routers.Lab
	send          map[string]int // sockets in the world, by the router's interface
	receive       int
}

const (
	largestFrame = 1 << 17
	worldMAC     = "02:00:00:00:00:01"
	routerMAC    = "02:00:00:00:00:02"
)

// newCourse needs root and iproute2. It ends with the test.
func newCourse(t testing.TB) *course {
	t.Helper()
	routers.Require(t)
	c := &course{send: map[string]int{}}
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
		command(t, "ip", "-n", r, "link", "add", name, "address", routerMAC, "mtu", "65535", "type", "veth", "peer", "name", name, "address", worldMAC, "mtu", "65535", "netns", w)
		command(t, "ip", "-n", r, "link", "set", name, "up")
		command(t, "ip", "-n", w, "link", "set", name, "up")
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
		command(t, append([]string{"ip", "netns", "exec", r}, argv...)...)
	}
	err := c.world.Namespace().Do(func() error {
		// One processor has one queue of packets, so that what is sent first is seen first.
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

func command(t testing.TB, argv ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), argv[0], argv[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("cannot run %s: %v: %s", strings.Join(argv, " "), err, out)
	}
}

// packetSocket opens a socket for whole frames of an interface.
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

// frame puts an IP packet on its way to the router.
func frame(packet []byte) []byte {
	kind := uint16(unix.ETH_P_IP)
	if packet[0]>>4 == 6 {
		kind = unix.ETH_P_IPV6
	}
	b := binary.BigEndian.AppendUint16([]byte{2, 0, 0, 0, 0, 2, 2, 0, 0, 0, 0, 1}, kind)
	return append(b, packet...)
}

// last marks the packet after which nothing comes.
const last = 1<<64 - 1

// pass sends packets in, numbered from 0, and returns the DSCP of each that came out.
func (c *course) pass(packets []flowspec.Packet) (map[uint64]int, error) {
	out := map[uint64]int{}
	err := c.world.Namespace().Do(func() error {
		for i := range packets {
			if _, err := unix.Write(c.send["in"], frame(enforcertest.Bytes(&packets[i], uint64(i)))); err != nil {
				return fmt.Errorf("packet %+v: %w", packets[i], err)
			}
		}
		end := packets[0]
		end.Fragment, end.Length = 0, 200
		if _, err := unix.Write(c.send["beside"], frame(enforcertest.Bytes(&end, last))); err != nil {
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
			if tag == last {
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
