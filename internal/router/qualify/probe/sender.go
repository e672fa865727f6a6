package probe

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// lastProbeWait is how long Exchange waits for the arrival of its last probe to be reported.
	lastProbeWait = time.Second
	// reorderWait is how long Exchange waits for reordered probes after the last probe has arrived.
	reorderWait = 20 * time.Millisecond
)

// Sender sends probes from this host's own addresses, and learns from a Receiver which of them
// arrived. It is not safe for concurrent use.
type Sender struct {
	control net.Conn
	paths   []probePath
	key     uint32
	serial  uint32

	progress chan struct{} // signalled on each arrival message
	// ended is closed when the control connection has ended.
	ended chan struct{}
	// mu guards the map expected and the Fate values that it points to.
	mu       sync.Mutex
	expected map[fingerprint]*Fate
}

// probePath holds the source address and the raw socket for sending probes to one test prefix.
type probePath struct {
	prefix netip.Prefix
	source netip.Addr
	socket net.PacketConn
}

// Dial connects to the Receiver at the given address, which must capture probes for all the
// prefixes. The returned Sender refuses to send to any other destination.
func Dial(ctx context.Context, receiver string, prefixes []netip.Prefix) (*Sender, error) {
	dialer := net.Dialer{Timeout: controlTimeout}
	control, err := dialer.DialContext(ctx, "tcp", receiver)
	if err != nil {
		return nil, fmt.Errorf("cannot reach the receiver: %w; start tidegate router receiver behind the router", err)
	}
	s := &Sender{control: control, key: rand.Uint32(), progress: make(chan struct{}, 1), ended: make(chan struct{})}
	in := bufio.NewReaderSize(control, maxHelloSize)
	theirs, err := exchangeHello(control, in, hello{Key: s.key})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("cannot use %s as the receiver: %w", receiver, err), control.Close())
	}
	go s.readArrivals(in)
	for _, prefix := range prefixes {
		if err := s.openPath(prefix, theirs.Prefixes); err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	return s, nil
}

// exchangeHello sends our hello message on a control connection and returns the peer's. It fails if
// the peer does not use protocolName.
func exchangeHello(conn net.Conn, in *bufio.Reader, ours hello) (hello, error) {
	ours.Protocol = protocolName
	err := errors.Join(conn.SetDeadline(time.Now().Add(controlTimeout)), json.NewEncoder(conn).Encode(ours))
	if err != nil {
		return hello{}, err
	}
	var theirs hello
	line, err := in.ReadSlice('\n')
	if err != nil || json.Unmarshal(line, &theirs) != nil || theirs.Protocol != protocolName {
		return hello{}, errors.New("the peer does not speak the protocol " + protocolName)
	}
	return theirs, conn.SetDeadline(time.Time{})
}

// openPath opens a raw socket for probes to the given prefix. The argument received lists the
// prefixes that the receiver captures. It fails if none of them covers the prefix, or if the prefix
// contains the receiver's or this host's address.
func (s *Sender) openPath(prefix netip.Prefix, received []netip.Prefix) error {
	covers := func(p netip.Prefix) bool { return p.Bits() <= prefix.Bits() && p.Contains(prefix.Addr()) }
	if !slices.ContainsFunc(received, covers) {
		return fmt.Errorf("the receiver listens for %v, not for %s: start it with the router's test prefixes", received, prefix)
	}
	if prefix.Contains(addressOf(s.control.RemoteAddr())) {
		return fmt.Errorf("the receiver's address is in %s, where test rules would cut the connection: use another address of that host", prefix)
	}
	// Connecting a UDP socket sends no packet, but reveals the source address that the kernel would
	// use.
	route, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(prefix.Addr().Next(), DefaultPort)))
	if err != nil {
		return fmt.Errorf("cannot send to %s: %w; this host needs a route to it through the router", prefix, err)
	}
	source := addressOf(route.LocalAddr())
	if err := route.Close(); err != nil {
		return err
	}
	if prefix.Contains(source) {
		return fmt.Errorf("the test address %s belongs to this host: run the command on a host in front of the router", source)
	}
	socket, err := openRaw(source.Is4())
	if err != nil {
		return fmt.Errorf("cannot open a raw socket, which needs root or CAP_NET_RAW: %w", err)
	}
	s.paths = append(s.paths, probePath{prefix: prefix, source: source, socket: socket})
	return nil
}

func addressOf(a net.Addr) netip.Addr {
	socket, ok := a.(interface{ AddrPort() netip.AddrPort })
	if !ok {
		return netip.Addr{}
	}
	return socket.AddrPort().Addr().Unmap().WithZone("")
}

func (s *Sender) pathTo(dst netip.Addr) (probePath, bool) {
	for _, p := range s.paths {
		if p.prefix.Contains(dst) {
			return p, true
		}
	}
	return probePath{}, false
}

// Source returns the source address of probes to dst.
func (s *Sender) Source(dst netip.Addr) netip.Addr {
	p, _ := s.pathTo(dst)
	return p.source
}

func (s *Sender) readArrivals(in io.Reader) {
	defer close(s.ended)
	var r arrivalMessage
	for binary.Read(in, binary.BigEndian, &r) == nil {
		s.mu.Lock()
		if fate, ok := s.expected[r.Fingerprint]; ok {
			fate.Arrived = true
			fate.DSCP = r.DSCP
		}
		s.mu.Unlock()
		select {
		case s.progress <- struct{}{}:
		default:
		}
	}
}

// Exchange sends the bursts in order, paced to PacketsPerSecond, and returns one Fate per packet.
// After sending, it waits until the last packet has arrived, but no longer than lastProbeWait.
func (s *Sender) Exchange(ctx context.Context, bursts []Burst) ([]Fate, error) {
	fates := make([]Fate, len(slices.Concat(bursts...)))
	s.setExpected(map[fingerprint]*Fate{})
	defer s.setExpected(nil)
	pace := time.NewTicker(time.Second / PacketsPerSecond)
	defer pace.Stop()
	sent := 0
	for _, burst := range bursts {
		for range burst {
			if _, err := s.waitForTimerOrEvent(ctx, pace.C, nil); err != nil {
				return nil, err
			}
		}
		if err := s.send(burst, fates[sent:]); err != nil {
			return nil, err
		}
		sent += len(burst)
	}
	timeout := time.After(lastProbeWait)
	for len(fates) > 0 && !s.hasArrived(&fates[len(fates)-1]) {
		timedOut, err := s.waitForTimerOrEvent(ctx, timeout, s.progress)
		if timedOut || err != nil {
			return fates, err
		}
	}
	_, err := s.waitForTimerOrEvent(ctx, time.After(reorderWait), nil)
	return fates, err
}

func (s *Sender) setExpected(fates map[fingerprint]*Fate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expected = fates
}

func (s *Sender) hasArrived(f *Fate) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return f.Arrived
}

func (s *Sender) waitForTimerOrEvent(ctx context.Context, timer <-chan time.Time, event <-chan struct{}) (timedOut bool, err error) {
	select {
	case <-ctx.Done():
		return false, context.Cause(ctx)
	case <-s.ended:
		return false, errors.New("the connection to the receiver was closed")
	case <-event:
		return false, nil
	case <-timer:
		return true, nil
	}
}

func (s *Sender) send(burst Burst, fates []Fate) error {
	dst := burst[0].Dst
	via, ok := s.pathTo(dst)
	for _, p := range burst {
		if !ok || p.Src != via.source || p.Dst != dst {
			return fmt.Errorf("cannot send from %s to %s: probes must go from this host to a test prefix", p.Src, p.Dst)
		}
		labelFits := len(burst) == 1 || int(p.Length) >= headerLength(&p)+labelOffset+labelLength
		if p.Length < MinLength(&p) || p.Length > MaxLength || !labelFits {
			return fmt.Errorf("cannot send a probe of %d octets", p.Length)
		}
	}
	packets := encodeBurst(burst, s.key, s.serial+1)
	s.serial += uint32(len(packets))
	s.mu.Lock()
	for i, b := range packets {
		_, whole, _ := parsePacket(b)
		fates[i].Sent = time.Now()
		for _, one := range append(findLabels(b, dst.AsSlice(), s.key), whole.Fingerprint) {
			// Also expect the fingerprint of the whole packet, because older receivers do not
			// support labels.
			s.expected[one] = &fates[i]
		}
	}
	s.mu.Unlock()
	for _, b := range packets {
		_, err := via.socket.WriteTo(b, &net.IPAddr{IP: dst.AsSlice()}) //nolint:forbidigo // Raw sockets do not accept a netip.Addr.
		if err != nil && !isLocalDrop(err) {
			return fmt.Errorf("cannot send a probe: %w", err)
		}
	}
	return nil
}

// Close closes the control connection and the raw sockets.
func (s *Sender) Close() error {
	err := s.control.Close()
	<-s.ended
	for _, p := range s.paths {
		err = errors.Join(err, p.socket.Close())
	}
	return err
}
