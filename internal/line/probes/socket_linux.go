package probes

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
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
	// socketLifetime is how long a socket sends requests before a new one, with another ICMP
	// identifier, replaces it. After an outage, a firewall may keep a dead session for an
	// identifier as long as that is in use. The lifetime must exceed replyTimeout, because a
	// replaced socket receives replies for only one more lifetime.
	socketLifetime = 5 * time.Second
	// keptTokens is the number of requests whose tokens are kept. It covers more than replyTimeout
	// at the highest probing rate, and divides the number of sequence numbers.
	keptTokens = 2048
	// sendAttempts is how often a request with a limited TTL is sent before the error is returned.
	// Linux fails a send to report an ICMP error for an earlier request.
	sendAttempts = 3
)

// sockets implements Network. The kernel timestamps replies on arrival, so reading them later does
// not distort round-trip times.
type sockets struct {
	sources           []netip.Addr
	current, replaced map[socketKind]*socket
	sequence          uint16
	// tokens holds the tokens of the latest requests by sequence number, because a Time Exceeded
	// message may quote only the ICMP header of a request (RFC 792).
	tokens [keptTokens]Token
}

type socketKind struct {
	ipv6 bool
	// limited is true for a socket that sends requests with a limited TTL. Only such a socket
	// receives ICMP errors, so that they cannot disturb the measurements.
	limited bool
}

type socket struct {
	socketKind
	fd     int
	raw    bool
	opened time.Time
	// id is the ICMP identifier of a raw socket. The kernel chooses that of other sockets.
	id int
	// packet and control are receive buffers. They are small because a reply is needed only up to
	// its token.
	packet  [128]byte
	control [256]byte
}

// NewNetwork returns a Network that uses ICMP sockets. Each request is sent from the first of the
// sources that has its address family. If there is none, the kernel chooses the source. The Network
// is not safe for concurrent use.
func NewNetwork(sources ...netip.Addr) Network {
	return &sockets{sources: sources, current: map[socketKind]*socket{}, replaced: map[socketKind]*socket{}}
}

// Open implements Network.
func (all *sockets) Open(ipv6 bool) error {
	_, err := all.socketFor(socketKind{ipv6: ipv6})
	return err
}

// socketFor returns the socket that sends the requests of the given kind. It opens a new one if
// there is none, or if the current one has reached socketLifetime.
func (all *sockets) socketFor(kind socketKind) (*socket, error) {
	old := all.current[kind]
	if old != nil && time.Since(old.opened) < socketLifetime {
		return old, nil
	}
	s, err := openSocket(kind, all.configuredSource(kind.ipv6))
	if err != nil {
		return nil, err
	}
	if old != nil {
		all.replaced[kind].close()
		all.replaced[kind] = old
	}
	all.current[kind] = s
	return s, nil
}

// configuredSource returns the configured source address of an address family, or the zero value.
func (all *sockets) configuredSource(ipv6 bool) netip.Addr {
	for _, source := range all.sources {
		if source.IsValid() && source.Is6() == ipv6 {
			return source
		}
	}
	return netip.Addr{}
}

// Source implements Network.
func (all *sockets) Source(to netip.Addr) (netip.Addr, bool) {
	if source := all.configuredSource(to.Is6()); source.IsValid() {
		return source, true
	}
	return routeSource(to)
}

// routeSource returns the source address that the kernel chooses for a destination. It connects a
// UDP socket for that, which sends no packet.
func routeSource(to netip.Addr) (netip.Addr, bool) {
	const discardPort = 9
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, discardPort)))
	if err != nil {
		return netip.Addr{}, false
	}
	defer func() { _ = conn.Close() }()
	local, err := netip.ParseAddrPort(conn.LocalAddr().String())
	return local.Addr(), err == nil
}

// openSocket tries an unprivileged ICMP socket first (see icmp(7)), and falls back to a raw socket,
// which requires CAP_NET_RAW. The source may be the zero value.
func openSocket(kind socketKind, source netip.Addr) (*socket, error) {
	domain := unix.AF_INET
	if kind.ipv6 {
		domain = unix.AF_INET6
	}
	const flags = unix.SOCK_NONBLOCK | unix.SOCK_CLOEXEC
	protocol := int(icmpNumbersFor(kind.ipv6).protocol)
	fd, err := unix.Socket(domain, unix.SOCK_DGRAM|flags, protocol)
	raw := err != nil
	if raw {
		fd, err = unix.Socket(domain, unix.SOCK_RAW|flags, protocol)
	}
	if errors.Is(err, os.ErrPermission) {
		return nil, fmt.Errorf("is not permitted to open an ICMP socket; allow its group with: %s", pingGroupSysctlCommand(os.Getegid()))
	}
	if err != nil {
		return nil, fmt.Errorf("cannot open an ICMP socket: %w", err)
	}
	s := &socket{socketKind: kind, fd: fd, raw: raw, opened: time.Now(), id: rand.IntN(1 << 16)}
	if err := s.configure(); err != nil {
		s.close()
		return nil, fmt.Errorf("cannot configure an ICMP socket: %w", err)
	}
	if source.IsValid() {
		if err := unix.Bind(fd, toSockaddr(source)); err != nil {
			s.close()
			return nil, fmt.Errorf("cannot send probes from %s: %w; set probes.source_address to an address of the node", source, err)
		}
	}
	return s, nil
}

// configure makes the kernel report the arrival time and destination address of replies. It also
// disables fragmentation of requests, regardless of any path MTU that ICMP errors report.
func (s *socket) configure() error {
	set := func(level, option, value int) error { return unix.SetsockoptInt(s.fd, level, option, value) }
	err := errors.Join(
		set(unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1),
		set(unix.SOL_SOCKET, unix.SO_RCVBUF, socketBuffer),
		set(unix.SOL_SOCKET, unix.SO_SNDBUF, socketBuffer),
	)
	receiveErrors := 0
	if s.limited {
		receiveErrors = 1
	}
	if s.ipv6 {
		return errors.Join(err,
			set(unix.SOL_IPV6, unix.IPV6_RECVERR, receiveErrors),
			set(unix.SOL_IPV6, unix.IPV6_RECVPKTINFO, 1),
			set(unix.SOL_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_PROBE),
		)
	}
	return errors.Join(err,
		set(unix.SOL_IP, unix.IP_RECVERR, receiveErrors),
		set(unix.SOL_IP, unix.IP_PKTINFO, 1),
		set(unix.SOL_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE),
	)
}

// Send implements Network.
func (all *sockets) Send(r Request) error {
	s, err := all.socketFor(socketKind{ipv6: r.To.Is6(), limited: r.TTL > 0})
	if err != nil {
		return err
	}
	all.sequence++
	all.tokens[all.sequence%keptTokens] = r.Token
	message, err := echoRequest(s.ipv6, r.Size, s.id, int(all.sequence), r.Token)
	if err != nil {
		return err
	}
	if !s.limited {
		return unix.Sendto(s.fd, message, 0, toSockaddr(r.To))
	}
	level, option := unix.SOL_IP, unix.IP_TTL
	if s.ipv6 {
		level, option = unix.SOL_IPV6, unix.IPV6_UNICAST_HOPS
	}
	if err := unix.SetsockoptInt(s.fd, level, option, r.TTL); err != nil {
		return err
	}
	for range sendAttempts {
		if err = unix.Sendto(s.fd, message, 0, toSockaddr(r.To)); err == nil {
			break
		}
	}
	return err
}

func toSockaddr(a netip.Addr) unix.Sockaddr {
	if a.Is6() {
		return &unix.SockaddrInet6{Addr: a.As16()}
	}
	return &unix.SockaddrInet4{Addr: a.As4()}
}

// Receive implements Network.
func (all *sockets) Receive() []Reply {
	var out []Reply
	for _, group := range []map[socketKind]*socket{all.replaced, all.current} {
		for _, s := range group {
			if s.limited {
				s.readQueue(unix.MSG_ERRQUEUE, func(request []byte, r Reply) {
					if r.Expired && len(request) >= echoHeaderLen {
						const sequenceOffset = 6
						r.Token = all.tokens[binary.BigEndian.Uint16(request[sequenceOffset:])%keptTokens]
						out = append(out, r)
					}
				})
			}
			s.readQueue(0, func(packet []byte, r Reply) {
				if token, ok := replyToken(packet, s.ipv6, s.raw); ok {
					r.Token = token
					r.Local = r.Local || (s.limited && isLocal(r.From))
					out = append(out, r)
				}
			})
		}
	}
	return out
}

// isLocal reports whether an address belongs to this machine. Unlike the test in newReply, it works
// with a configured source address, but it is too slow to be used for every reply.
func isLocal(a netip.Addr) bool {
	source, _ := routeSource(a)
	return source == a
}

// readQueue calls handle for each packet in the queue that the flags of recvmsg(2) select. The
// Reply that it passes has no token.
func (s *socket) readQueue(flags int, handle func(packet []byte, r Reply)) {
	for range maxReads {
		n, controlLength, _, from, err := unix.Recvmsg(s.fd, s.packet[:], s.control[:], flags)
		if errors.Is(err, unix.EAGAIN) {
			return
		}
		if err == nil {
			handle(s.packet[:n], newReply(from, s.control[:controlLength]))
		}
	}
}

func newReply(from unix.Sockaddr, control []byte) Reply {
	r := Reply{At: time.Now()}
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
		case kind{unix.SOL_IP, unix.IP_RECVERR}, kind{unix.SOL_IPV6, unix.IPV6_RECVERR}:
			r.Expired = decodeControlMessage[unix.SockExtendedErr](m.Data).Type == icmpNumbersFor(r.From.Is6()).timeExceeded
		case kind{unix.SOL_IP, unix.IP_PKTINFO}:
			to = netip.AddrFrom4(decodeControlMessage[unix.Inet4Pktinfo](m.Data).Addr)
		case kind{unix.SOL_IPV6, unix.IPV6_PKTINFO}:
			to = netip.AddrFrom16(decodeControlMessage[unix.Inet6Pktinfo](m.Data).Addr)
		}
	}
	// A request to one of this machine's own addresses is sent from that same address, unless a
	// source is configured.
	r.Local = to == r.From
	return r
}

func decodeControlMessage[T any](data []byte) (value T) {
	// A truncated message leaves the zero value.
	_, _ = binary.Decode(data, binary.NativeEndian, &value)
	return value
}

// Close implements Network.
func (all *sockets) Close() {
	for kind, s := range all.current {
		s.close()
		all.replaced[kind].close()
	}
	clear(all.current)
	clear(all.replaced)
}

// close closes the socket, which may be nil.
func (s *socket) close() {
	if s != nil {
		_ = unix.Close(s.fd) // There is no buffered data that could be lost.
	}
}
