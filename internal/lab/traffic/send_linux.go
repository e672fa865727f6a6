package traffic

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// Send sends the flows and runs the trips of s, and writes Samples to w, until all have ended or
// ctx is done. It requires root. A packet that cannot be sent, for example because a link is down,
// counts as Lost. If a flow's destination has no route at the start, Send returns an error.
func Send(ctx context.Context, s Spec, w io.Writer) error {
	if err := s.Check(); err != nil {
		return err
	}
	if len(s.Flows)+len(s.Trips) == 0 {
		return errors.New("there is nothing to send: add flows or trips to the spec")
	}
	out := &rawSender{v4: -1, v6: -1}
	defer out.close()
	for _, f := range s.Flows {
		for _, p := range f.Destinations {
			if err := out.open(p.Addr()); err != nil {
				return err
			}
		}
	}
	l := newRecorder(s.Totals)
	return l.writeWhileRunning(ctx, w, func(ctx context.Context) error {
		g, ctx := errgroup.WithContext(ctx)
		for i := range s.Trips {
			g.Go(func() error { return s.Trips[i].run(ctx, l) })
		}
		if len(s.Flows) > 0 {
			g.Go(func() error {
				sendFlows(ctx, s.Flows, out, l)
				return nil
			})
		}
		return g.Wait()
	})
}

// sendFlows sends the packets of all flows on schedule. It uses a single goroutine, so that one
// rateLimiter covers them all.
func sendFlows(ctx context.Context, flows []Flow, out *rawSender, l *recorder) {
	type stream struct {
		schedule
		*packetGenerator
	}
	var streams []*stream
	var end time.Duration
	for i := range flows {
		f := &flows[i]
		streams = append(streams, &stream{schedule{flow: f}, newPacketGenerator(f, uint64(i))})
		end = max(end, f.Start+f.Duration)
	}
	var g rateLimiter
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	var packets [][]byte
	for {
		now := time.Since(l.begin)
		for _, s := range streams {
			due := s.packetsDue(now)
			var sent, lost packetCount
			for due > 0 {
				packets = s.appendNextDatagram(packets[:0])
				if len(packets) > g.remainingPackets(now) {
					break
				}
				g.consume(len(packets))
				for _, p := range packets {
					c := &sent
					if out.send(p) != nil {
						c = &lost
					}
					c.packets++
					c.bytes += uint64(len(p))
				}
				due -= len(packets)
				s.sent += float64(len(packets))
			}
			l.recordSendResult(s.schedule.flow.Class, sent, lost)
		}
		if now >= end {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// recordSendResult counts the packets of a class that were just sent, and those that could not be
// sent.
func (l *recorder) recordSendResult(class string, sent, lost packetCount) {
	now := time.Now()
	if sent.packets > 0 {
		l.add(now, class, Sent, sent.packets, sent.bytes)
	}
	if lost.packets > 0 {
		l.add(now, class, Lost, lost.packets, lost.bytes)
	}
}

// rawSender sends complete IP packets through raw sockets. The kernel chooses the route and the
// next hop, but does not change the source address or the fragmentation.
type rawSender struct{ v4, v6 int }

// open creates the raw socket for the family of the given address, if necessary, and returns an
// error if there is no route to that address.
func (o *rawSender) open(to netip.Addr) error {
	fd, family := &o.v4, unix.AF_INET
	if to.Is6() {
		fd, family = &o.v6, unix.AF_INET6
	}
	if *fd < 0 {
		var err error
		if *fd, err = unix.Socket(family, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW); err != nil {
			*fd = -1
			return wrapWithPrivilegeHint("cannot send packets", err)
		}
	}
	probe, err := unix.Socket(family, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("cannot look up the route to %s: %w", to, err)
	}
	defer unix.Close(probe) //nolint:errcheck // nothing was sent
	if err := unix.Connect(probe, sockaddr(to, 9)); err != nil {
		return fmt.Errorf("there is no route to %s: %w", to, err)
	}
	return nil
}

func (o *rawSender) close() {
	for _, fd := range []int{o.v4, o.v6} {
		if fd >= 0 {
			_ = unix.Close(fd) // there is nothing to flush
		}
	}
}

// send sends one IP packet to the destination in its header.
func (o *rawSender) send(p []byte) error {
	if p[0]>>4 == 4 {
		return unix.Sendto(o.v4, p, 0, &unix.SockaddrInet4{Addr: [4]byte(p[16:20])})
	}
	return unix.Sendto(o.v6, p, 0, &unix.SockaddrInet6{Addr: [16]byte(p[24:40])})
}

func sockaddr(a netip.Addr, port int) unix.Sockaddr {
	if a.Is4() {
		return &unix.SockaddrInet4{Addr: a.As4(), Port: port}
	}
	return &unix.SockaddrInet6{Addr: a.As16(), Port: port}
}
