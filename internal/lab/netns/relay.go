package netns

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
)

// Relay forwards TCP connections from a port in this process's network to a port inside a lab. It
// lets a BGP speaker in a test process reach the lab's routers, and a user reach the nodes. Close
// it before closing its Namespace.
type Relay struct {
	ns       *Namespace
	from     netip.Addr
	to       netip.AddrPort
	listener *net.TCPListener
	ctx      context.Context // done when the Relay is closed
	stop     context.CancelFunc
	accepted atomic.Int64
	wg       sync.WaitGroup
}

// Relay starts a Relay that listens in this process's network, on the address in the argument at.
// Port 0 selects a free port. For each accepted connection, the Relay connects to the address in
// the argument to, inside the namespace. The argument from is the source address of that
// connection. If it is not set, the kernel chooses one.
func (n *Namespace) Relay(at netip.AddrPort, from netip.Addr, to netip.AddrPort) (*Relay, error) {
	listener, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
	if err != nil {
		return nil, fmt.Errorf("cannot listen for a relay to %q: %w", to, err)
	}
	r := &Relay{ns: n, from: from, to: to, listener: listener}
	r.ctx, r.stop = context.WithCancel(context.Background())
	r.wg.Go(r.acceptLoop)
	return r, nil
}

// Addr returns the address on which the relay listens.
func (r *Relay) Addr() netip.AddrPort {
	a, _ := netip.ParseAddrPort(r.listener.Addr().String())
	return a
}

// Accepted returns the number of connections accepted so far. It reveals lost BGP sessions, because
// the speaker reconnects after each loss.
func (r *Relay) Accepted() int { return int(r.accepted.Load()) }

// Close stops listening, closes all connections, and waits until forwarding has stopped.
func (r *Relay) Close() error {
	r.stop()
	err := r.listener.Close()
	r.wg.Wait()
	return err
}

func (r *Relay) acceptLoop() {
	for {
		outside, err := r.listener.Accept()
		if err != nil {
			return
		}
		r.accepted.Add(1)
		r.wg.Go(func() { r.forward(outside) })
	}
}

// forward connects to the target inside the namespace, and copies data in both directions until one
// side closes. If it cannot connect, it closes the accepted connection, which makes a BGP speaker
// dial again.
func (r *Relay) forward(outside net.Conn) {
	var inside net.Conn
	err := r.ns.Do(func() error {
		// With a single literal address, DialTCP creates the socket on this goroutine, and
		// therefore inside the namespace.
		var from *net.TCPAddr
		if r.from.IsValid() {
			from = net.TCPAddrFromAddrPort(netip.AddrPortFrom(r.from, 0))
		}
		conn, err := net.DialTCP("tcp", from, net.TCPAddrFromAddrPort(r.to))
		if err == nil {
			inside = conn
		}
		return err
	})
	if err != nil {
		_ = outside.Close()
		return
	}
	end := func() { _ = errors.Join(outside.Close(), inside.Close()) } // stops both copies
	stop := context.AfterFunc(r.ctx, end)
	defer stop()
	var wg sync.WaitGroup
	for _, ends := range [][2]net.Conn{{outside, inside}, {inside, outside}} {
		wg.Go(func() {
			defer end()
			_, _ = io.Copy(ends[0], ends[1]) // a closed connection is expected
		})
	}
	wg.Wait()
}
