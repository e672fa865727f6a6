package collector

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

const (
	// receiveBufferSize is the requested size of the kernel's receive buffer, in octets. It holds
	// several hundred thousand flows. With less than minReceiveBufferSize, bursts are lost.
	receiveBufferSize, minReceiveBufferSize = 32 << 20, 8 << 20
	// maxDatagramSize is the size of the largest UDP datagram, in octets.
	maxDatagramSize = 1 << 16
	// maxReadInterval is the time from one round of reading to the next, during which datagrams
	// accumulate. Waking up for each datagram would cost more than decoding it. A full-size buffer
	// covers this interval at 280,000 datagrams a second, and a smaller buffer shortens the
	// interval.
	maxReadInterval = 100 * time.Millisecond
	// maxBacklog is how long a reader may fail to empty its socket before the collector counts as
	// overloaded.
	maxBacklog = 2 * maxReadInterval
	// dropConfirmPeriod is how long after a datagram drop reported by the kernel the decoder treats
	// gaps in sequence numbers as confirmed loss.
	dropConfirmPeriod = time.Second
)

// datagram is a UDP datagram read from a socket. Its data is valid until the next read.
type datagram struct {
	from netip.AddrPort
	data []byte
	// drops is the socket's cumulative count of dropped datagrams, or 0 if the kernel does not
	// report it.
	drops uint32
}

// socket holds a listening UDP socket and the state of its reader.
type socket struct {
	reader       *batchReader
	address      net.Addr
	readInterval time.Duration  // 0 if the receive buffer is small
	behind       bool           // true while the reader has a backlog
	inputs       []decode.Input // datagrams of the current batch

	// The following fields are guarded by the intake's lock.
	drops    uint32
	lastDrop time.Time // when the drop count last increased
	loss     decode.Corrector
	// busy counts the microseconds that the reader has worked. It uses only the "received" counters
	// of the history.
	busy deliveryHistory
}

// listen opens a UDP socket with a large receive buffer. It logs a warning if the kernel grants
// only a small one.
func listen(address string, log *slog.Logger) (*socket, error) {
	a, err := net.ResolveUDPAddr("udp", address)
	if err != nil {
		return nil, fmt.Errorf("cannot listen for datagrams on %q: %w", address, err)
	}
	s, err := net.ListenUDP("udp", a)
	if err != nil {
		return nil, fmt.Errorf("cannot listen for datagrams on %q: %w", address, err)
	}
	got, err := configureSocket(s, receiveBufferSize)
	var gathering time.Duration
	if err == nil && got >= minReceiveBufferSize {
		gathering = maxReadInterval / time.Duration(max(receiveBufferSize/got, 1))
	} else {
		log.Warn("the socket receive buffer is small, so datagrams may be lost: run sysctl -w net.core.rmem_max=33554432 and restart",
			"address", address, "octets", got, "error", err)
	}
	reader, err := newBatchReader(s)
	if err != nil {
		return nil, fmt.Errorf("cannot listen for datagrams on %q: %w", address, err)
	}
	return &socket{reader: reader, address: s.LocalAddr(), readInterval: gathering}, nil
}

// readSocket receives and processes the datagrams of the socket with the given index until ctx is
// done.
func (c *Collector) readSocket(ctx context.Context, number int) error {
	s := c.sockets[number]
	var backlogSince time.Time // time since which the socket has had data
	var busyUntil time.Time    // end of the reader's last work
	for {
		batch, more, err := s.reader.read()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("cannot receive datagrams on %s: %w", s.address, err)
		}
		now := c.now()
		// A full batch does not show whether the socket is now empty. If it was, this read had to
		// wait for data, which ends the backlog.
		if waited := backlogSince.IsZero() || now.Sub(busyUntil) > maxReadInterval/2; waited {
			backlogSince = now
			busyUntil = now
		}
		s.behind = now.Sub(backlogSince) > maxBacklog/2
		c.receiveBatch(number, batch, now)
		c.in.mu.Lock()
		if now.Sub(backlogSince) > maxBacklog {
			c.in.shedder.markOverloaded(now)
		}
		if !more && len(c.queue) == 0 { // While the store is busy, let the chunk fill up.
			c.flushPending()
		}
		done := c.now()
		s.busy.add(now, decode.Delivery{Received: uint32(max(done.Sub(busyUntil), 0).Microseconds())})
		c.in.mu.Unlock()
		busyUntil = done
		if more {
			continue
		}
		if s.readInterval > 0 && batchSize > 1 {
			// Start each round of reading at a multiple of readInterval, so that every second has
			// the same number of rounds.
			next := backlogSince.Truncate(s.readInterval).Add(s.readInterval)
			time.Sleep(min(next.Sub(done), s.readInterval)) // The clock may have been set back.
		}
		backlogSince = time.Time{}
	}
}

// receiveBatch accounts for the kernel's drops, and decodes the datagrams of one read from a
// socket.
func (c *Collector) receiveBatch(number int, batch []datagram, now time.Time) {
	s := c.sockets[number]
	s.inputs = s.inputs[:0]
	c.in.mu.Lock()
	for _, d := range batch {
		var dropped uint32
		if d.drops != 0 {
			dropped = d.drops - s.drops
			s.drops = d.drops
		}
		if dropped > 0 {
			s.lastDrop = now
			c.in.lost += uint64(dropped)
			c.in.shedder.markOverloaded(now)
		}
		c.in.deliveries.add(now, decode.Delivery{Sent: 1 + dropped, Received: 1})
		s.inputs = append(s.inputs, decode.Input{
			From: d.from, At: now, Data: d.data,
			Dropping: now.Sub(s.lastDrop) < dropConfirmPeriod, Weight: s.loss.Add(now, 1+float64(dropped), 1, true),
		})
	}
	c.in.mu.Unlock()
	if s.behind {
		c.receiveInParallel(number, s.inputs, now)
	} else {
		c.receiveSequentially(number, s.inputs, now)
	}
}
