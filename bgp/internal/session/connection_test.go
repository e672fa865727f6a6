package session

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// message returns a BGP message of the given type: 1 is OPEN, 2 UPDATE, 3 NOTIFICATION, 4 KEEPALIVE
// and 5 ROUTE-REFRESH.
func message(kind byte, body ...byte) []byte {
	head := binary.BigEndian.AppendUint16(bytes.Repeat([]byte{0xff}, 16), uint16(gobgp.BGP_HEADER_LENGTH+len(body)))
	return append(append(head, kind), body...)
}

// FuzzMessageScanner checks that the scanner finds the same messages however the stream is split
// into reads, and that inspectMessage does not panic on any of them.
func FuzzMessageScanner(f *testing.F) {
	f.Add(slices.Concat(message(1, 4, 0xfd, 0xf2, 0, 90, 192, 0, 2, 9, 0), message(4), message(5, 0, 1, 0, 133)), uint8(1))
	f.Add(slices.Concat(message(2, make([]byte, 1000)...), message(3, 6, 2, 200, 'x'), message(3)), uint8(7))
	f.Add(make([]byte, 40), uint8(255))
	f.Fuzz(func(t *testing.T, stream []byte, step uint8) {
		const header = gobgp.BGP_HEADER_LENGTH
		// The expected messages come from splitting the whole stream at its length fields.
		var want, got [][]byte
		for rest := stream; len(rest) >= header; {
			length := max(header, int(binary.BigEndian.Uint16(rest[16:])))
			if length > len(rest) {
				break
			}
			want, rest = append(want, rest[header-1:min(length, maxScannedBytes)]), rest[length:]
		}
		c := &connection{onRouteRefresh: func(gobgp.Family) {}}
		for part := range slices.Chunk(stream, int(step)+1) {
			c.scanner.scan(part, func(kind byte, body []byte) {
				got = append(got, append([]byte{kind}, body...))
				c.inspectMessage(kind, body)
				c.receivedNotification.Load().ShutdownCommunication()
			})
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("scanned messages (-want +got):\n%s", diff)
		}
	})
}

// dialLoopback returns a connection to a local listener, and a function that closes the connection
// and returns all bytes that were written to it.
func dialLoopback(t *testing.T) (*connection, func() []byte) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	at := l.Addr().(*net.TCPAddr).AddrPort()
	c, err := dial(t.Context(), &Config{Router: wanted.Router{Address: at.Addr(), Port: at.Port()}})
	if err != nil {
		t.Fatal(err)
	}
	other, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return c, func() []byte {
		defer other.Close()
		c.Close()
		all, err := io.ReadAll(other)
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
}

// TestConnectionDropsGoBGPEndOfRIBAndLateUpdates checks that a connection drops the End-of-RIB that
// GoBGP writes, and sends no UPDATE after a NOTIFICATION from either side.
func TestConnectionDropsGoBGPEndOfRIBAndLateUpdates(t *testing.T) {
	// GoBGP writes its messages with Write, and the speaker writes its UPDATEs with send. The
	// marker is an End-of-RIB, and ours stands for any UPDATE.
	keepalive, marker, cease, ours := message(4), message(2, 0, 0, 0, 0), message(3, 6, 3), message(2, 1, 2, 3)
	for name, row := range map[string]struct {
		end  func(*connection)
		last []byte
	}{
		"our NOTIFICATION":          {func(c *connection) { _, _ = c.Write(cease) }, cease},
		"the router's NOTIFICATION": {func(c *connection) { c.scanner.scan(cease, c.inspectMessage) }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			c, written := dialLoopback(t)
			_, _ = c.Write(keepalive)
			_, _ = c.Write(marker)
			if err := c.send(ours, false); err != nil {
				t.Fatal(err)
			}
			row.end(c)
			if err := c.send(ours, false); !errors.Is(err, errClosed) {
				t.Errorf("send after the NOTIFICATION = %v, want errClosed", err)
			}
			if diff := cmp.Diff(slices.Concat(keepalive, ours, row.last), written()); diff != "" {
				t.Errorf("written bytes (-want +got):\n%s", diff)
			}
		})
	}
}

// TestCloseDuringSessionStartClosesConnection calls Close at different points of a session's start.
// GoBGP must not fail, and the connection must be closed.
func TestCloseDuringSessionStartClosesConnection(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	at := l.Addr().(*net.TCPAddr).AddrPort()
	for i := range 200 {
		reached := make(chan struct{})
		cfg := Config{ASN: 65001, RouterID: netip.MustParseAddr("192.0.2.1"), Connecting: func(string, wanted.Router) { close(reached) }}
		cfg.Router = wanted.Router{Address: at.Addr(), Port: at.Port(), ASN: 65010, Carries: wanted.FlowSpec, IPv4: true}
		cfg.HoldTime, cfg.Log, cfg.Wake = time.Minute, slog.New(slog.DiscardHandler), func() {}
		e := Dial(t.Context(), cfg)
		<-reached
		for range i {
			runtime.Gosched()
		}
		e.Close()
		for _, ev := range e.Events() {
			if end, is := ev.(Ended); is && end.Failed != nil {
				t.Fatalf("Close after %d yields: Ended.Failed = %v, want nil", i, end.Failed)
			}
		}
		other, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		_, err = io.Copy(io.Discard, other) // returns when the session closes the connection
		if err := errors.Join(err, other.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

// TestSendEndOfRIBWritesEmptyMPUnreach checks that End-of-RIB for IPv4 FlowSpec is written as an
// UPDATE whose only attribute is an MP_UNREACH_NLRI without routes.
func TestSendEndOfRIBWritesEmptyMPUnreach(t *testing.T) {
	c, written := dialLoopback(t)
	s := &Session{conn: c, encoder: encoder{endOfRIBFamilies: []gobgp.Family{gobgp.RF_FS_IPv4_UC}}}
	err := s.SendEndOfRIB()
	if diff := cmp.Diff(message(2, 0, 0, 0, 6, 0x80, 15, 3, 0, 1, 133), written()); diff != "" || err != nil { // MP_UNREACH_NLRI without routes
		t.Errorf("SendEndOfRIB() = %v, want nil; written bytes (-want +got):\n%s", err, diff)
	}
}
