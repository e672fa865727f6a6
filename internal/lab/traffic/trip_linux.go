package traffic

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"
)

// run sends the trip's requests on schedule, and records the outcome of each under the time at
// which it was sent. It returns an error if this node cannot use the trip's source addresses or
// socket options.
func (t *Trip) run(ctx context.Context, l *recorder) error {
	if t.From.IsValid() {
		if err := t.checkSourceAddress(); err != nil {
			return err
		}
	}
	if t.UsesTLS() {
		if err := t.checkClient(); err != nil {
			return err
		}
	}
	every := t.Every
	if every == 0 {
		every = defaultTripInterval
		if t.Kind == Traceroute {
			every = time.Second
		}
	}
	sendRequest, closeConn := t.newRequester()
	var inFlight sync.WaitGroup
	defer closeConn()
	defer inFlight.Wait()
	next := time.NewTimer(t.Start - time.Since(l.begin))
	defer next.Stop()
	for n := time.Duration(0); t.Start+n*every < t.Start+t.Duration; n++ {
		next.Reset(t.Start + n*every - time.Since(l.begin))
		select {
		case <-ctx.Done():
			return nil
		case <-next.C:
		}
		at := time.Now()
		l.add(at, t.Class, Sent, 1, 0)
		inFlight.Go(func() {
			// Wait for the response even if ctx is done, because the request's outcome is unknown
			// until then.
			ctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), at.Add(t.timeout()))
			defer cancel()
			event := Answered
			if sendRequest(ctx) != nil {
				event = Lost
			}
			l.add(at, t.Class, event, 1, 0)
		})
	}
	return nil
}

func (t *Trip) timeout() time.Duration { return cmp.Or(t.Patience, time.Second) }

// randomSource returns a random address from one of the given IPv4 prefixes.
func randomSource(sources []Prefix) netip.Addr {
	prefix := sources[rand.N(len(sources))]
	octets := prefix.Addr().As4()
	binary.BigEndian.PutUint32(octets[:], binary.BigEndian.Uint32(octets[:])|rand.Uint32()>>prefix.Bits())
	return netip.AddrFrom4(octets)
}

// checkSourceAddress returns an error if t.From is not an address of this node.
func (t *Trip) checkSourceAddress() error {
	c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(t.From, 0)))
	if err != nil {
		return fmt.Errorf("cannot send from %s: %w: is it an address of this node?", t.From, err)
	}
	return c.Close()
}

// newRequester returns a function that sends one request of the trip's kind and returns nil if it
// is answered. It also returns a function that closes any persistent connection.
func (t *Trip) newRequester() (sendRequest func(context.Context) error, closeConn func()) {
	nothing := func() {}
	switch t.Kind {
	case TCP:
		return t.probeTCP, nothing
	case HTTPS, Bulk:
		return t.httpsClient()
	case BGP:
		s := &bgpSession{trip: t}
		return s.exchangeKeepalive, s.close
	case DNS:
		return t.probeDNS, nothing
	case Ping:
		return t.probePing, nothing
	default: // PMTUD, Traceroute
		return t.probeICMPError, nothing
	}
}

// dial connects to the trip's destination, at defaultPort unless t.Port is set. The connection gets
// the deadline of ctx.
func (t *Trip) dial(ctx context.Context, network string, defaultPort uint16) (net.Conn, error) {
	d := net.Dialer{}
	if t.From.IsValid() {
		d.LocalAddr = net.UDPAddrFromAddrPort(netip.AddrPortFrom(t.From, 0))
		if network == "tcp" {
			d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(t.From, 0))
		}
	}
	c, err := d.DialContext(ctx, network, netip.AddrPortFrom(t.To, cmp.Or(t.Port, defaultPort)).String())
	if err != nil {
		return nil, err
	}
	deadline, _ := ctx.Deadline()
	return c, errors.Join(c.SetDeadline(deadline))
}

// probeTCP opens a TCP connection, sends a request, waits for its echo and closes the connection.
func (t *Trip) probeTCP(ctx context.Context) error {
	c, err := t.dial(ctx, "tcp", 80)
	if err != nil {
		return err
	}
	return errors.Join(expectEcho(c, []byte("GET / HTTP/1.0\r\n\r\n")), c.Close())
}

// expectEcho sends a message and returns an error unless the same bytes come back.
func expectEcho(c net.Conn, message []byte) error {
	if _, err := c.Write(message); err != nil {
		return err
	}
	answer := make([]byte, len(message))
	if _, err := io.ReadFull(c, answer); err != nil {
		return err
	}
	if !bytes.Equal(answer, message) {
		return errors.New("the reply differs from the request")
	}
	return nil
}

// bgpSession holds the persistent TCP connection of a BGP trip.
type bgpSession struct {
	trip *Trip
	mu   sync.Mutex // held during an exchange, to keep order
	conn net.Conn
}

// exchangeKeepalive sends a BGP KEEPALIVE and waits for its echo, connecting first if necessary.
// After a failure, it closes the connection, so the next call reconnects.
func (s *bgpSession) exchangeKeepalive(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	if s.conn == nil {
		c, err := s.trip.dial(ctx, "tcp", 179)
		if err != nil {
			return err
		}
		s.conn = c
	}
	deadline, _ := ctx.Deadline()
	keepalive := append(bytes.Repeat([]byte{0xff}, 16), 0, 19, 4)
	if err := errors.Join(s.conn.SetDeadline(deadline), expectEcho(s.conn, keepalive)); err != nil {
		err = errors.Join(err, s.conn.Close())
		s.conn = nil
		return err
	}
	return nil
}

func (s *bgpSession) close() {
	if s.conn != nil {
		_ = s.conn.Close() // no exchange is in progress
	}
}

// probeDNS sends a DNS query for a reserved example name (RFC 2606) and waits for the response.
func (t *Trip) probeDNS(ctx context.Context) error {
	c, err := t.dial(ctx, "udp", 53)
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // the answer is here, or never comes
	id := uint16(rand.Uint32())
	question := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: id, RecursionDesired: true},
		Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName("www.example."), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}},
	}
	b, err := question.Pack()
	if err != nil {
		return err
	}
	if _, err := c.Write(b); err != nil {
		return err
	}
	for buf := make([]byte, mtu); ; {
		n, err := c.Read(buf)
		if err != nil {
			return err
		}
		var answer dnsmessage.Message
		if answer.Unpack(buf[:n]) == nil && answer.ID == id && answer.Response {
			return nil
		}
	}
}

// probePing sends an ICMP echo request and waits for the matching reply.
func (t *Trip) probePing(ctx context.Context) error {
	network := "ip4:icmp"
	any4or6 := "0.0.0.0"
	request, reply := icmp.Type(ipv4.ICMPTypeEcho), icmp.Type(ipv4.ICMPTypeEchoReply)
	protocol := protoICMP
	if t.To.Is6() {
		network = "ip6:ipv6-icmp"
		any4or6 = "::"
		request, reply = ipv6.ICMPTypeEchoRequest, ipv6.ICMPTypeEchoReply
		protocol = protoICMPv6
	}
	if t.From.IsValid() {
		any4or6 = t.From.String()
	}
	c, err := icmp.ListenPacket(network, any4or6)
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // the answer is here, or never comes
	id, number := int(rand.Uint32()&0xffff), int(rand.Uint32()&0xffff)
	b, err := (&icmp.Message{Type: request, Body: &icmp.Echo{ID: id, Seq: number, Data: make([]byte, 56)}}).Marshal(nil)
	if err != nil {
		return err
	}
	deadline, _ := ctx.Deadline()
	if err := c.SetDeadline(deadline); err != nil {
		return err
	}
	if _, err := c.WriteTo(b, &net.IPAddr{IP: t.To.AsSlice()}); err != nil { //nolint:forbidigo // the connection takes nothing else
		return err
	}
	for buf := make([]byte, mtu); ; {
		n, _, err := c.ReadFrom(buf)
		if err != nil {
			return err
		}
		m, err := icmp.ParseMessage(protocol, buf[:n])
		if err != nil || m.Type != reply {
			continue
		}
		if e, ok := m.Body.(*icmp.Echo); ok && e.ID == id && e.Seq == number {
			return nil
		}
	}
}

// probeICMPError sends the UDP packet of a PMTUD or Traceroute trip and waits for the ICMP error
// that it provokes. The kernel delivers that error to the sending socket's error queue (see
// IP_RECVERR in ip(7)).
func (t *Trip) probeICMPError(ctx context.Context) error {
	c, err := t.dial(ctx, "udp", 33434)
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // the answer is here, or never comes
	udpConn, ok := c.(*net.UDPConn)
	if !ok {
		return errors.New("not a UDP socket")
	}
	raw, err := udpConn.SyscallConn()
	if err != nil {
		return err
	}
	var set error
	if err := raw.Control(func(fd uintptr) { set = t.setProbeOptions(int(fd)) }); err != nil || set != nil {
		return errors.Join(err, set)
	}
	length := 32
	if t.Kind == PMTUD {
		length = cmp.Or(t.Size, mtu) - ipv4Header - udpHeader
		if t.To.Is6() {
			length -= ipv6Header - ipv4Header
		}
	}
	if _, err := c.Write(make([]byte, length)); err != nil && !errors.Is(err, unix.EMSGSIZE) {
		return err
	}
	result := errors.New("no reply")
	err = raw.Read(func(fd uintptr) bool {
		result = t.readErrorQueue(int(fd))
		return !errors.Is(result, unix.EAGAIN)
	})
	if err != nil {
		// The reader is woken by a socket error, which the Go runtime may treat as a failed read.
		// The error queue is authoritative, also after the deadline, so check it once more.
		err = raw.Control(func(fd uintptr) { result = t.readErrorQueue(int(fd)) })
	}
	return errors.Join(err, result)
}

// setProbeOptions enables the socket's error queue. It then forbids fragmentation for a PMTUD trip,
// or sets the TTL for a Traceroute trip.
func (t *Trip) setProbeOptions(fd int) error {
	level := unix.IPPROTO_IP
	report := unix.IP_RECVERR
	discover, probe := unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE
	life := unix.IP_TTL
	if t.To.Is6() {
		level = unix.IPPROTO_IPV6
		report = unix.IPV6_RECVERR
		discover, probe = unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_PROBE
		life = unix.IPV6_UNICAST_HOPS
	}
	if err := unix.SetsockoptInt(fd, level, report, 1); err != nil {
		return err
	}
	if t.Kind == PMTUD { // ignore the kernel's cached path MTU
		return unix.SetsockoptInt(fd, level, discover, probe)
	}
	return unix.SetsockoptInt(fd, level, life, t.Hops)
}

// readErrorQueue reads one message from the socket's error queue. It returns nil if that is the
// ICMP error that the trip expects: "packet too big" for PMTUD, and any other for Traceroute.
func (t *Trip) readErrorQueue(fd int) error {
	control := make([]byte, 512)
	_, n, _, _, err := unix.Recvmsg(fd, make([]byte, mtu), control, unix.MSG_ERRQUEUE)
	if err != nil {
		return err
	}
	messages, err := unix.ParseSocketControlMessage(control[:n])
	if err != nil {
		return err
	}
	for _, m := range messages {
		if len(m.Data) < 16 { // struct sock_extended_err
			continue
		}
		number, origin := syscall.Errno(uint32(m.Data[0])|uint32(m.Data[1])<<8), m.Data[4]
		if origin != unix.SO_EE_ORIGIN_ICMP && origin != unix.SO_EE_ORIGIN_ICMP6 {
			continue // a local error, not an ICMP message
		}
		if tooBig := number == unix.EMSGSIZE; tooBig == (t.Kind == PMTUD) {
			return nil
		}
		return fmt.Errorf("unexpected ICMP error: %w", number)
	}
	return errors.New("no ICMP error received")
}
