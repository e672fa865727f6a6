package probes

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// socketBuffer is the requested socket buffer size in bytes, enough for the replies of several
	// ticks. The kernel may grant less.
	socketBuffer = 1 << 20
	// maxReads limits the packets that are read per socket and tick, which bounds the work during a
	// flood of forged replies.
	maxReads = 4096
)

// sockets implements Network with one socket per address family. The key is true for IPv6. The
// kernel timestamps replies on arrival, so reading them later does not distort round-trip times.
type sockets map[bool]*socket

type socket struct {
	fd        int
	ipv6, raw bool
	sequence  uint16
	// packet and control are receive buffers. They are small because a reply is needed only up to
	// its token.
	packet, control [128]byte
}

// NewNetwork returns a Network that uses ICMP sockets. It is not safe for concurrent use.
func NewNetwork() Network { return sockets{} }

// Open implements Network. It tries an unprivileged ICMP socket first (see icmp(7)), and falls back
// to a raw socket, which requires CAP_NET_RAW.
func (all sockets) Open(ipv6 bool) error {
	if all[ipv6] != nil {
		return nil
	}
	domain := unix.AF_INET
	if ipv6 {
		domain = unix.AF_INET6
	}
	const flags = unix.SOCK_NONBLOCK | unix.SOCK_CLOEXEC
	protocol := int(icmpNumbersFor(ipv6).protocol)
	fd, err := unix.Socket(domain, unix.SOCK_DGRAM|flags, protocol)
	raw := err != nil
	if raw {
		fd, err = unix.Socket(domain, unix.SOCK_RAW|flags, protocol)
	}
	if errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("is not permitted to open an ICMP socket; allow its group with: %s", pingGroupSysctlCommand(os.Getegid()))
	}
	if err != nil {
		return fmt.Errorf("cannot open an ICMP socket: %w", err)
	}
	s := &socket{fd: fd, ipv6: ipv6, raw: raw}
	if err := s.configure(); err != nil {
		return errors.Join(fmt.Errorf("cannot configure an ICMP socket: %w", err), unix.Close(fd))
	}
	all[ipv6] = s
	return nil
}

// configure makes the kernel report the arrival time, TTL and destination address of replies. It
// also disables fragmentation of requests, regardless of any path MTU that ICMP errors report.
func (s *socket) configure() error {
	set := func(level, option, value int) error { return unix.SetsockoptInt(s.fd, level, option, value) }
	err := errors.Join(
		set(unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1),
		set(unix.SOL_SOCKET, unix.SO_RCVBUF, socketBuffer),
		set(unix.SOL_SOCKET, unix.SO_SNDBUF, socketBuffer),
	)
	if s.ipv6 {
		return errors.Join(err,
			set(unix.SOL_IPV6, unix.IPV6_RECVHOPLIMIT, 1),
			set(unix.SOL_IPV6, unix.IPV6_RECVPKTINFO, 1),
			set(unix.SOL_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_PROBE),
		)
	}
	return errors.Join(err,
		set(unix.SOL_IP, unix.IP_RECVTTL, 1),
		set(unix.SOL_IP, unix.IP_PKTINFO, 1),
		set(unix.SOL_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE),
	)
}

// Send implements Network.
func (all sockets) Send(to netip.Addr, size int, token Token) error {
	s := all[to.Is6()]
	if s == nil {
		return os.ErrClosed
	}
	s.sequence++
	message, err := echoRequest(s.ipv6, size, os.Getpid(), int(s.sequence), token)
	if err != nil {
		return err
	}
	if s.ipv6 {
		return unix.Sendto(s.fd, message, 0, &unix.SockaddrInet6{Addr: to.As16()})
	}
	return unix.Sendto(s.fd, message, 0, &unix.SockaddrInet4{Addr: to.As4()})
}

// Receive implements Network.
func (all sockets) Receive() []Reply {
	var out []Reply
	for _, s := range all {
		for range maxReads {
			n, controlLength, _, from, err := unix.Recvmsg(s.fd, s.packet[:], s.control[:], 0)
			if err != nil {
				break // No more packets are queued.
			}
			if token, ok := replyToken(s.packet[:n], s.ipv6, s.raw); ok {
				out = append(out, newReply(token, from, s.control[:controlLength]))
			}
		}
	}
	return out
}

func newReply(token Token, from unix.Sockaddr, control []byte) Reply {
	r := Reply{Token: token, At: time.Now()}
	switch from := from.(type) {
	case *unix.SockaddrInet4:
		r.From = netip.AddrFrom4(from.Addr)
	case *unix.SockaddrInet6:
		r.From = netip.AddrFrom16(from.Addr)
	}
	var to netip.Addr
	// The kernel wrote these messages, so they are well-formed.
	messages, _ := unix.ParseSocketControlMessage(control)
	for _, m := range messages {
		type kind struct{ level, name int32 }
		switch (kind{m.Header.Level, m.Header.Type}) {
		case kind{unix.SOL_SOCKET, unix.SCM_TIMESTAMPNS}:
			stamp := decodeControlMessage[unix.Timespec](m.Data)
			waited := r.At.Sub(time.Unix(stamp.Unix()))
			// Adjusting r.At instead of replacing it preserves its monotonic clock reading.
			r.At = r.At.Add(-max(waited, 0))
		case kind{unix.SOL_IP, unix.IP_TTL}, kind{unix.SOL_IPV6, unix.IPV6_HOPLIMIT}:
			r.Hops = hopsFromTTL(int(decodeControlMessage[int32](m.Data)))
		case kind{unix.SOL_IP, unix.IP_PKTINFO}:
			to = netip.AddrFrom4(decodeControlMessage[unix.Inet4Pktinfo](m.Data).Addr)
		case kind{unix.SOL_IPV6, unix.IPV6_PKTINFO}:
			to = netip.AddrFrom16(decodeControlMessage[unix.Inet6Pktinfo](m.Data).Addr)
		}
	}
	if to == r.From {
		// A request to one of this machine's own addresses is sent from that same address, so this
		// reply came from this machine.
		r.Hops = 0
	}
	return r
}

func decodeControlMessage[T any](data []byte) (value T) {
	// A truncated message leaves the zero value.
	_, _ = binary.Decode(data, binary.NativeEndian, &value)
	return value
}

// Close implements Network.
func (all sockets) Close() {
	for _, s := range all {
		_ = unix.Close(s.fd) // There is no buffered data that could be lost.
	}
	clear(all)
}
