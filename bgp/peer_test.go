package bgp

import (
	"errors"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// newDiallingWorker returns a worker for router r that has no established session.
func newDiallingWorker(r wanted.Router, elapsed func() wanted.Instant) *peerWorker {
	n := newPeerWorker("r1", Config{HoldTime: time.Hour}, Deps{Elapsed: elapsed}, slog.New(slog.DiscardHandler))
	n.assigned = &assignment{router: r}
	return n
}

// deliverEvents makes the worker handle the given events of a connection attempt.
func (n *peerWorker) deliverEvents(now time.Time, events ...session.Event) {
	n.peer.conn = &fakeSession{events: events}
	n.handleEvents(now)
}

// TestClosedConnectionIsNotReportedAsTimeout checks that a connection that the router closed is not
// reported as a handshake timeout, even a minute later.
func TestClosedConnectionIsNotReportedAsTimeout(t *testing.T) {
	n, begin := newDiallingWorker(wanted.Router{}, func() wanted.Instant { return 1 }), time.Now()
	// An Ended event without details means that the router closed the connection.
	n.deliverEvents(begin, session.Connected{}, session.Ended{})
	if n.peer.checkHandshakeTimeout(begin.Add(time.Minute)); !strings.Contains(n.peer.lastError, "closed the connection") {
		t.Errorf("lastError = %q, want it to contain %q", n.peer.lastError, "closed the connection")
	}
}

// TestGoBGPFailureEndsSessionAndRedials checks that a GoBGP failure ends the session, is reported
// and counted, and is followed by an immediate new attempt.
func TestGoBGPFailureEndsSessionAndRedials(t *testing.T) {
	n, now := newDiallingWorker(wanted.Router{}, func() wanted.Instant { return 1 }), time.Now()
	n.assigned.plan, n.peer.established = &plan.Plan{}, true
	n.deliverEvents(now, session.Ended{Failed: errors.New("no luck")})
	if s := n.peer; s.established || n.peer.conn != nil || s.lastError != "GoBGP failed: no luck" || n.counters.engineFailures != 1 || s.connectAt.After(now) {
		t.Errorf("engineFailures = %d, peer = %+v; want 1, and a closed session that has the GoBGP error and is due to be redialled", n.counters.engineFailures, s)
	}
}

// TestRedialBacksOffToTwoSeconds checks that the delay after a failed attempt starts at 250 ms and
// doubles up to two seconds.
func TestRedialBacksOffToTwoSeconds(t *testing.T) {
	n, now := newDiallingWorker(wanted.Router{}, func() wanted.Instant { return 1 }), time.Now()
	for i := range 100 {
		n.deliverEvents(now, session.Ended{})
		want := []time.Duration{250 * time.Millisecond, 500 * time.Millisecond, time.Second, 2 * time.Second}[min(i, 3)]
		if got := n.peer.connectAt.Sub(now); got != want {
			t.Fatalf("delay after attempt %d = %s, want %s", i+1, got, want)
		}
	}
}

// TestLastErrorKeepsOurNotificationAfterClose checks that the reason for our NOTIFICATION stays the
// last error when the router closes the next connection. Many routers reject connections for a
// while after a NOTIFICATION.
func TestLastErrorKeepsOurNotificationAfterClose(t *testing.T) {
	n := newDiallingWorker(wanted.Router{ASN: 65010}, func() wanted.Instant { return 1 })
	// We send Bad Peer AS (2/2), and the router closes the next connection without a message.
	n.deliverEvents(time.Now(), session.Ended{Sent: &session.Notification{Code: 2, Subcode: 2}})
	if n.deliverEvents(time.Now(), session.Ended{}); !strings.Contains(n.peer.lastError, "wrong AS") {
		t.Errorf("after a closed connection: lastError = %q, want it to contain %q", n.peer.lastError, "wrong AS")
	}
}

// TestLastErrorKeepsHandshakeTimeoutAfterClose checks that a handshake timeout stays the last error
// when the router closes the next connection, because the timeout is more informative. Another kind
// of failure replaces it at once, and a close replaces it after a minute.
func TestLastErrorKeepsHandshakeTimeoutAfterClose(t *testing.T) {
	closed, refused := session.Ended{}, session.Ended{DialError: syscall.ECONNREFUSED}
	rows := []struct {
		name    string
		opened  bool          // the router sent an OPEN but no KEEPALIVE
		before  time.Duration // time from the handshake timeout to the next failure
		failure session.Ended
		want    string
	}{
		{"closed a second later", false, time.Second, closed, "no OPEN arrives"},
		{"refused a second later", false, time.Second, refused, "refuses connections"},
		{"closed a minute later", false, time.Minute, closed, "closed the connection"},
		{"an OPEN, closed a second later", true, time.Second, closed, "does not confirm ours"},
		{"an OPEN, closed a minute later", true, time.Minute, closed, "closed the connection"},
	}
	for _, c := range rows {
		t.Run(c.name, func(t *testing.T) {
			now := wanted.Instant(1)
			n, begin := newDiallingWorker(wanted.Router{TTLSecurity: true}, func() wanted.Instant { return now }), time.Now()
			silence, events := "no OPEN arrives", []session.Event{session.Connected{}}
			if c.opened {
				silence, events = "does not confirm ours", append(events, session.Opened{})
			}
			n.deliverEvents(begin, events...)
			n.peer.checkHandshakeTimeout(begin.Add(handshakeWarnAfter))
			if got := n.peer.lastError; !strings.Contains(got, silence) {
				t.Fatalf("after the handshake timeout: lastError = %q, want it to contain %q", got, silence)
			}
			now += wanted.Instant(c.before)
			n.deliverEvents(begin.Add(handshakeWarnAfter+c.before), c.failure)
			if got := n.peer.lastError; !strings.Contains(got, c.want) {
				t.Errorf("after the next failure: lastError = %q, want it to contain %q", got, c.want)
			}
		})
	}
}
