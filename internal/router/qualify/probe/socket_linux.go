package probe

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// captureBuffer is the receive buffer size of the capture socket in bytes. It holds several seconds
// of probes, in case the receiver's process is not scheduled.
const captureBuffer = 4 << 20

// openRaw returns a socket that sends whole IP packets (IPPROTO_RAW). The kernel chooses the next
// hop.
func openRaw(ipv4 bool) (net.PacketConn, error) {
	if !ipv4 {
		return net.ListenPacket("ip6:255", "::")
	}
	// IP_NODEFRAG stops connection tracking on this host from holding back fragments for
	// reassembly. IPv6 has no such option.
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var optionErr error
		err := c.Control(func(fd uintptr) { optionErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_NODEFRAG, 1) })
		return errors.Join(err, optionErr)
	}}
	return config.ListenPacket(context.Background(), "ip4:255", "0.0.0.0")
}

// isLocalDrop reports whether err means that this host's firewall or send queue dropped a packet.
// The sender treats that like a loss on the path.
func isLocalDrop(err error) bool { return errors.Is(err, unix.EPERM) || errors.Is(err, unix.ENOBUFS) }

// openCapture returns a packet socket that reads the incoming packets of all interfaces, before the
// host's firewall filters them.
func openCapture() (*os.File, error) {
	everyProtocol := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, int(everyProtocol))
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), "packet socket")
	err = errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, captureBuffer),
	)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}
