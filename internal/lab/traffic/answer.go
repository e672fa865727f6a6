package traffic

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// idleTimeout closes server connections whose client has disappeared without closing them.
const idleTimeout = time.Minute

// serve runs the server for a.Kind at a.At until ctx is done.
func (a Answer) serve(ctx context.Context) error {
	if a.Kind == HTTPS {
		return a.serveHTTPS(ctx)
	}
	var cfg net.ListenConfig
	if a.Kind == DNS {
		c, err := cfg.ListenPacket(ctx, "udp", a.At.String())
		if err != nil {
			return fmt.Errorf("cannot serve %s: %w", a.Kind, err)
		}
		defer context.AfterFunc(ctx, func() { _ = c.Close() })()
		return ignoreShutdownError(ctx, answerDNS(c))
	}
	l, err := cfg.Listen(ctx, "tcp", a.At.String())
	if err != nil {
		return fmt.Errorf("cannot serve %s: %w", a.Kind, err)
	}
	var open sync.WaitGroup
	defer open.Wait()
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	for {
		c, err := l.Accept()
		if err != nil {
			return ignoreShutdownError(ctx, err)
		}
		open.Go(func() {
			defer context.AfterFunc(ctx, func() { _ = c.Close() })()
			// Echo the data, including BGP KEEPALIVE messages, so that the client can detect loss.
			buf := make([]byte, 512)
			for {
				_ = c.SetDeadline(time.Now().Add(idleTimeout)) // fails only if c is closed
				n, err := c.Read(buf)
				if err == nil {
					_, err = c.Write(buf[:n])
				}
				if err != nil {
					_ = c.Close() // the client has gone
					return
				}
			}
		})
	}
}

// ignoreShutdownError returns nil if ctx is done or err is io.EOF, and err otherwise.
func ignoreShutdownError(ctx context.Context, err error) error {
	if ctx.Err() != nil || errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// answerDNS responds to every DNS query on c with the address 192.0.2.1, until a read fails.
func answerDNS(c net.PacketConn) error {
	for buf := make([]byte, mtu); ; {
		n, from, err := c.ReadFrom(buf)
		if err != nil {
			return err
		}
		var m dnsmessage.Message
		if m.Unpack(buf[:n]) != nil || m.Response || len(m.Questions) != 1 {
			continue
		}
		m.Response = true
		m.Answers = []dnsmessage.Resource{{
			Header: dnsmessage.ResourceHeader{Name: m.Questions[0].Name, Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET, TTL: 1},
			Body:   &dnsmessage.AResource{A: [4]byte{192, 0, 2, 1}},
		}}
		m.Additionals = nil
		if b, err := m.Pack(); err == nil {
			_, _ = c.WriteTo(b, from) // the client counts lost responses
		}
	}
}
