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

// run asks again and again until the trip is over, and notes what became of each question under the time at which it was
// asked. It returns an error if the node has no address From.
func (t *Trip) run(ctx context.Context, l *ledger) error {
	if t.From.IsValid() {
		if err := t.own(); err != nil {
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
		every = usualEvery
		if t.Kind == Traceroute {
			every = time.Second
		}
	}
	ask, hangUp := t.question()
	var asked sync.WaitGroup
	defer hangUp()
	defer asked.Wait()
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
		asked.Go(func() {
			// A question that was asked is waited for, also when ctx ends: what became of it is not known before.
			ctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), at.Add(t.patience()))
			defer cancel()
			event := Answered
			if ask(ctx) != nil {
				event = Lost
			}
			l.add(at, t.Class, event, 1, 0)
		})
	}
	return nil
}

func (t *Trip) patience() time.Duration { return cmp.Or(t.Patience, time.Second) }

// randomSource returns an address of one of some IPv4 prefixes.
func randomSource(sources []Prefix) netip.Addr {
	prefix := sources[rand.N(len(sources))]
	octets := prefix.Addr().As4()
	binary.BigEndian.PutUint32(octets[:], binary.BigEndian.Uint32(octets[:])|rand.Uint32()>>prefix.Bits())
	return netip.AddrFrom4(octets)
}

// own sees whether From is an address of this node.
func (t *Trip) own() error {
	c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(t.From, 0)))
	if err != nil {
		return fmt.Errorf("cannot ask from %s: %w: is it an address of this node?", t.From, err)
	}
	return c.Close()
}

// question returns what asks once and returns nil if there was an answer, and what ends the asking.
func (t *Trip) question() (ask func(context.Context) error, hangUp func()) {
	nothing := func() {}
	switch t.Kind {
	case TCP:
		return t.askTCP, nothing
	case HTTPS, Bulk:
		return t.httpsClient()
	case BGP:
		s := &session{trip: t}
		return s.ask, s.close
	case DNS:
		return t.askDNS, nothing
	case Ping:
		return t.askPing, nothing
	default: // PMTUD, Traceroute
		return t.askRouter, nothing
	}
}

// dial connects a socket to where the trip goes.
func (t *Trip) dial(ctx context.Context, network string, usual uint16) (net.Conn, error) {
	d := net.Dialer{}
	if t.From.IsValid() {
		d.LocalAddr = net.UDPAddrFromAddrPort(netip.AddrPortFrom(t.From, 0))
		if network == "tcp" {
			d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(t.From, 0))
		}
	}
	c, err := d.DialContext(ctx, network, netip.AddrPortFrom(t.To, cmp.Or(t.Port, usual)).String())
	if err != nil {
		return nil, err
	}
	deadline, _ := ctx.Deadline()
	return c, errors.Join(c.SetDeadline(deadline))
}

// askTCP makes a whole session: handshake, request, answer, end.
func (t *Trip) askTCP(ctx context.Context) error {
	c, err := t.dial(ctx, "tcp", 80)
	if err != nil {
		return err
	}
	return errors.Join(echo(c, []byte("GET / HTTP/1.0\r\n\r\n")), c.Close())
}

// echo sends a message and wants the same back.
func echo(c net.Conn, message []byte) error {
	if _, err := c.Write(message); err != nil {
		return err
	}
	answer := make([]byte, len(message))
	if _, err := io.ReadFull(c, answer); err != nil {
		return err
	}
	if !bytes.Equal(answer, message) {
		return errors.New("another answer")
	}
	return nil
}

// session is a connection that is kept.
type session struct {
	trip *Trip
	mu   sync.Mutex // held while a message is on its way: answers come in order
	conn net.Conn
}

// ask sends a KEEPALIVE. A session on which an answer is missing is lost.
func (s *session) ask(ctx context.Context) error {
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
	if err := errors.Join(s.conn.SetDeadline(deadline), echo(s.conn, keepalive)); err != nil {
		err = errors.Join(err, s.conn.Close())
		s.conn = nil
		return err
	}
	return nil
}

func (s *session) close() {
	if s.conn != nil {
		_ = s.conn.Close() // everything was answered
	}
}

// askDNS asks for the address of a name that exists in examples only (RFC 2606).
func (t *Trip) askDNS(ctx context.Context) error {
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

// askPing sends an echo request and wants the reply to it.
func (t *Trip) askPing(ctx context.Context) error {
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

// askRouter sends a UDP packet that cannot arrive, and wants to be told why by ICMP: the kernel queues that message as an
// error of the socket from which the packet left (ip(7): IP_RECVERR).
func (t *Trip) askRouter(ctx context.Context) error {
	c, err := t.dial(ctx, "udp", 33434)
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // the answer is here, or never comes
	udpConn, ok := c.(*net.UDPConn)
	if !ok {
		return errors.New("this is no UDP")
	}
	raw, err := udpConn.SyscallConn()
	if err != nil {
		return err
	}
	var set error
	if err := raw.Control(func(fd uintptr) { set = t.prepare(int(fd)) }); err != nil || set != nil {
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
	told := errors.New("nothing came back")
	err = raw.Read(func(fd uintptr) bool {
		told = t.readError(int(fd))
		return !errors.Is(told, unix.EAGAIN)
	})
	if err != nil {
		// What wakes the reader is an error of the socket, which Go may take for its own. The queue knows, also at the end.
		err = raw.Control(func(fd uintptr) { told = t.readError(int(fd)) })
	}
	return errors.Join(err, told)
}

// prepare has the socket keep errors, and gives the packet what ends its way.
func (t *Trip) prepare(fd int) error {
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
	if t.Kind == PMTUD { // sent whole although the kernel remembers that the path is narrow
		return unix.SetsockoptInt(fd, level, discover, probe)
	}
	return unix.SetsockoptInt(fd, level, life, t.Hops)
}

// readError returns nil if the socket was told what the trip is about.
func (t *Trip) readError(fd int) error {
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
			continue // this node's own opinion
		}
		if tooBig := number == unix.EMSGSIZE; tooBig == (t.Kind == PMTUD) {
			return nil
		}
		return fmt.Errorf("told something else: %w", number)
	}
	return errors.New("told by nobody")
}
