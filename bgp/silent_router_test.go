package bgp_test

import (
	"bytes"
	"errors"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// silentRouter listens on the returned address. It writes greeting to each connection that it
// accepts, and then neither reads nor writes. The channel receives a value for each connection.
func silentRouter(t *testing.T, greeting []byte) (netip.AddrPort, <-chan struct{}) {
	t.Helper()
	nearby := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error { // for TTL security
		var set error
		err := c.Control(func(fd uintptr) { set = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, syscall.IP_TTL, 255) })
		return errors.Join(err, set)
	}}
	l, err := nearby.Listen(t.Context(), "tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	dialled, done := make(chan struct{}, 100), make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			defer c.Close()
			if _, err := c.Write(greeting); err != nil {
				t.Error(err)
			}
			dialled <- struct{}{}
		}
	}()
	t.Cleanup(func() {
		l.Close()
		<-done
	})
	return l.Addr().(*net.TCPAddr).AddrPort(), dialled
}

// TestFailedHandshakeIsExplainedAndRedialled uses routers that accept the connection but send no
// OPEN, no KEEPALIVE, or only a NOTIFICATION. Each must be dialled again, at the latest after the
// hold time (RFC 4271 section 8.2.2), and the status must state the cause. GoBGP by itself would
// wait for minutes, or forever.
func TestFailedHandshakeIsExplainedAndRedialled(t *testing.T) {
	open := append(bytes.Repeat([]byte{0xff}, 16), 0, 29, 1, 4, 0xfd, 0xf2, 0, 90, 192, 0, 2, 9, 0) // AS 65010, 90 s (section 4.2)
	refusal := append(bytes.Repeat([]byte{0xff}, 16), 0, 21, 3, 2, 2)                               // Bad Peer AS (section 4.5)
	closed := append(append(bytes.Repeat([]byte{0xff}, 16), 0, 31, 3, 6, 2, 9), "back at 4"...)     // Administrative Shutdown (RFC 9003)
	rows := []struct {
		name string
		says []byte
		ttl  bool
		want string
	}{
		{"mute", nil, false, "no OPEN arrives"},
		{"unconfirmed", open, false, "sends an OPEN but does not confirm ours"},
		{"refusing without an OPEN", refusal, false, "set AS 65001 for this neighbour on the router"},
		{"refusing with TTL security", refusal, true, "set AS 65001 for this neighbour on the router"},
		{"shut down", closed, false, `administrative shutdown; shutdown message: "back at 4"`},
	}
	w := baseSet(1)
	dialled := map[string]<-chan struct{}{}
	for _, row := range rows {
		at, dials := silentRouter(t, row.says)
		dialled[row.name] = dials
		w.Routers = append(w.Routers, wanted.Router{
			Name: row.name, Address: at.Addr(), Port: at.Port(), ASN: 65010, Group: "edge", Carries: wanted.FlowSpec, IPv4: true, MaxRoutes: 100,
			TTLSecurity: row.ttl,
		})
	}
	b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.HoldTime = 3 * time.Second })
	b.set(w)
	ctx := timeoutContext(t, time.Minute)
	for _, row := range rows {
		for range 2 {
			select {
			case <-dialled[row.name]:
			case <-ctx.Done():
				t.Fatalf("router %q was dialled fewer than 2 times in a minute, want a second attempt; session: %+v", row.name, b.session(row.name))
			}
		}
		waitStatus(t, b, row.want, func() bool { return strings.Contains(b.session(row.name).LastError, row.want) })
	}
}
