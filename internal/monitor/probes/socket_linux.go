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
	// socketBuffer holds the replies of several ticks. The kernel may grant less.
	socketBuffer = 1 << 20
	// maxReads bounds the work of one tick under a flood of forged replies.
	maxReads = 4096
)

// sockets has one socket for each family; true is IPv6. The kernel stamps replies on arrival, so they can be read later.
type sockets map[bool]*socket

type socket struct {
	fd        int
	ipv6, raw bool
	sequence  uint16
	// A reply is read only as far as its token.
	packet, control [128]byte
}

// NewNetwork returns this machine's network. It is not safe for concurrent use.
func NewNetwork() Network { return sockets{} }

// Open prefers an unprivileged ICMP socket (icmp(7)). A raw one needs CAP_NET_RAW.
func (all sockets) Open(ipv6 bool) error {
	if all[ipv6] != nil {
		return nil
	}
	domain := unix.AF_INET
	if ipv6 {
		domain = unix.AF_INET6
	}
	const flags = unix.SOCK_NONBLOCK | unix.SOCK_CLOEXEC
	protocol := int(icmpOf(ipv6).protocol)
	fd, err := unix.Socket(domain, unix.SOCK_DGRAM|flags, protocol)
	raw := err != nil
	if raw {
		fd, err = unix.Socket(domain, unix.SOCK_RAW|flags, protocol)
	}
	if errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("may not open an ICMP socket; allow its group with: %s", permitCommand(os.Getegid()))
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

// configure asks for the arrival time, TTL and destination of replies. Requests are never fragmented, whatever ICMP errors claim.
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

// Send is part of Network.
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

// Receive is part of Network.
func (all sockets) Receive() []Reply {
	var out []Reply
	for _, s := range all {
		for range maxReads {
			n, controlLength, _, from, err := unix.Recvmsg(s.fd, s.packet[:], s.control[:], 0)
			if err != nil {
				break // nothing waits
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
	messages, _ := unix.ParseSocketControlMessage(control) // the kernel wrote them
	for _, m := range messages {
		type kind struct{ level, name int32 }
		switch (kind{m.Header.Level, m.Header.Type}) {
		case kind{unix.SOL_SOCKET, unix.SCM_TIMESTAMPNS}:
			stamp := decode[unix.Timespec](m.Data)
			waited := r.At.Sub(time.Unix(stamp.Unix()))
			r.At = r.At.Add(-max(waited, 0)) // keeps the monotonic clock
		case kind{unix.SOL_IP, unix.IP_TTL}, kind{unix.SOL_IPV6, unix.IPV6_HOPLIMIT}:
			r.Hops = hopsOf(int(decode[int32](m.Data)))
		case kind{unix.SOL_IP, unix.IP_PKTINFO}:
			to = netip.AddrFrom4(decode[unix.Inet4Pktinfo](m.Data).Addr)
		case kind{unix.SOL_IPV6, unix.IPV6_PKTINFO}:
			to = netip.AddrFrom16(decode[unix.Inet6Pktinfo](m.Data).Addr)
		}
	}
	if to == r.From { // the kernel sends to a local address from that address
		r.Hops = 0
	}
	return r
}

func decode[T any](data []byte) (value T) {
	_, _ = binary.Decode(data, binary.NativeEndian, &value) // a truncated message leaves the zero value
	return value
}

// Close is part of Network.
func (all sockets) Close() {
	for _, s := range all {
		_ = unix.Close(s.fd) // nothing is buffered
	}
	clear(all)
}
