package probe

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/netutil"
	"golang.org/x/sync/errgroup"
)

const (
	// maxSenders is the maximum number of control connections. Normally one is in use; the others
	// allow for senders that have vanished without closing theirs.
	maxSenders = 8
	// arrivalQueueSize is enough for several seconds of arrival messages. A sender that lags
	// further behind is disconnected, because a lost message would look like a dropped probe.
	arrivalQueueSize = 8 * PacketsPerSecond
)

// Receiver captures the probes that reach this host, and reports to each sender which of its probes
// arrived. It never replies to a probe, and reports only hashes and DSCP values. The host does not
// need an address in the test prefixes.
type Receiver struct {
	prefixes []netip.Prefix
	listener net.Listener
	capture  *os.File

	mu      sync.Mutex // guards senders
	senders map[*subscriber]bool
}

// subscriber is a connected sender, with the queue of arrival messages for it.
type subscriber struct {
	key        uint32
	arrivals   chan arrivalMessage
	disconnect context.CancelFunc
}

// Listen returns a Receiver that accepts control connections at address, and captures probes to the
// given prefixes. It opens the sockets, and Serve closes them.
func Listen(address string, prefixes []netip.Prefix) (*Receiver, error) {
	capture, err := openCapture()
	if err != nil {
		return nil, fmt.Errorf("cannot capture packets, which needs root or CAP_NET_RAW: %w", err)
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("cannot listen for the sender: %w", err), capture.Close())
	}
	return &Receiver{prefixes: prefixes, listener: netutil.LimitListener(listener, maxSenders), capture: capture, senders: map[*subscriber]bool{}}, nil
}

// Serve captures probes and serves senders until ctx is done. It calls logEvent with a message when
// a sender connects or disconnects, possibly from several goroutines.
func (r *Receiver) Serve(ctx context.Context, logEvent func(string)) error {
	group, running := errgroup.WithContext(ctx)
	group.Go(func() error {
		<-running.Done()
		return errors.Join(r.listener.Close(), r.capture.Close())
	})
	group.Go(r.readPackets)
	group.Go(func() error {
		for {
			conn, err := r.listener.Accept()
			if err != nil {
				return fmt.Errorf("cannot accept a sender: %w", err)
			}
			group.Go(func() error {
				r.serveSender(running, conn, logEvent)
				return nil
			})
		}
	})
	err := group.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (r *Receiver) readPackets() error {
	buffer := make([]byte, 1<<16) // The buffer is large because receive offload may merge probes.
	for {
		n, err := r.capture.Read(buffer)
		if err != nil {
			return fmt.Errorf("cannot capture packets: %w", err)
		}
		dst, seen, ok := parsePacket(buffer[:n])
		if ok && slices.ContainsFunc(r.prefixes, func(p netip.Prefix) bool { return p.Contains(dst) }) {
			r.queueArrivals(buffer[:n], dst, seen)
		}
	}
}

// queueArrivals queues arrival messages for each sender whose key or probe labels appear in the
// packet. It disconnects a sender whose queue is full.
func (r *Receiver) queueArrivals(packet []byte, dst netip.Addr, seen arrivalMessage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for s := range r.senders {
		found := findLabels(packet, dst.AsSlice(), s.key)
		if len(found) == 0 && bytes.Contains(packet, binary.BigEndian.AppendUint32(nil, s.key)) {
			found = append(found, seen.Fingerprint)
		}
		for _, one := range found {
			select {
			case s.arrivals <- arrivalMessage{Fingerprint: one, DSCP: seen.DSCP}:
			default:
				s.disconnect()
			}
		}
	}
}

func (r *Receiver) subscribe(s *subscriber) (unsubscribe func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.senders[s] = true
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.senders, s)
	}
}

func (r *Receiver) serveSender(ctx context.Context, conn net.Conn, logEvent func(string)) {
	var reader sync.WaitGroup
	defer reader.Wait()
	defer conn.Close() //nolint:errcheck // The sender detects a broken connection itself.
	in := bufio.NewReaderSize(conn, maxHelloSize)
	theirs, err := exchangeHello(conn, in, hello{Prefixes: r.prefixes})
	if err != nil {
		logEvent(fmt.Sprintf("handshake with %s failed: %v", conn.RemoteAddr(), err))
		return
	}
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	s := &subscriber{key: theirs.Key, arrivals: make(chan arrivalMessage, arrivalQueueSize), disconnect: disconnect}
	defer r.subscribe(s)()
	reader.Go(func() {
		// The sender writes nothing after its hello, so this read returns when it disconnects.
		_, _ = in.ReadByte()
		disconnect()
	})
	logEvent(fmt.Sprintf("sender %s connected", conn.RemoteAddr()))
	arrived := 0
	for ctx.Err() == nil && err == nil {
		select {
		case <-ctx.Done():
		case seen := <-s.arrivals:
			arrived++
			err = errors.Join(conn.SetWriteDeadline(time.Now().Add(controlTimeout)), binary.Write(conn, binary.BigEndian, seen))
		}
	}
	logEvent(fmt.Sprintf("sender %s disconnected; %d of its probes arrived", conn.RemoteAddr(), arrived))
}
