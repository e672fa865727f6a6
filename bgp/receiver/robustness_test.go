package receiver

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestEndOfRIBEndsRestart checks that no timer is left that would later report the old session of a
// healthy neighbour as down.
func TestEndOfRIBEndsRestart(t *testing.T) {
	r := startRouter(t, Config{ASN: 65010, Restart: time.Minute})
	n := connect(t, r, 60, true)
	n.announce(100, discard(t, "203.0.113.1/32"))
	wait(t, r, func(tab Table, _ []Session) bool { return tab.Len() == 1 })
	n.disconnect()
	wait(t, r, func(_ Table, s []Session) bool { return !s[0].KeptUntil.IsZero() })
	n = connect(t, r, 60, true)
	defer n.disconnect()
	n.write(typeUpdate, updateBody([]byte{0x80, attrUnreach, 3, 0, 1, flowspec.SAFI}))
	wait(t, r, func(tab Table, _ []Session) bool { return tab.Len() == 0 })
	if until := r.Sessions()[0].KeptUntil; !until.IsZero() {
		t.Errorf("after End-of-RIB: KeptUntil = %v, want the zero time", until)
	}
}

func TestMalformedAttributeWithdrawsOnlyItsRoutes(t *testing.T) {
	errs := make(chan error, 1)
	r := startRouter(t, Config{ASN: 65010, OnError: func(err error) { errs <- err }})
	a, b := discard(t, "203.0.113.1/32"), discard(t, "203.0.113.2/32")
	n := connect(t, r, 0, false)
	defer n.disconnect()
	n.announce(100, a, b)
	wait(t, r, func(tab Table, _ []Session) bool { return tab.Len() == 2 })
	body, err := marshalAnnouncement(Route{Rule: flowspec.Rule{Match: a.Match}}, 65001, true)
	if err != nil {
		t.Fatal(err)
	}
	nineOctets := append([]byte{0xc0, attrExtended, 9}, make([]byte, 9)...)
	n.write(typeUpdate, updateBody(append(body[4:], nineOctets...)))
	wait(t, r, func(tab Table, _ []Session) bool { return !tab.Has(a.Match.Key()) })
	if s := r.Sessions()[0]; !s.Down.IsZero() || !r.Table().Has(b.Match.Key()) {
		t.Fatalf("the session ended with %q, want it to stay up with the other rule", s.Why)
	}
	if err := <-errs; !errors.Is(err, ErrMalformed) {
		t.Errorf("OnError got %v, want ErrMalformed", err)
	}
}

func TestFlappingNeighbourLeavesFewSessions(t *testing.T) {
	r := startRouter(t, Config{ASN: 65010, Restart: time.Minute, ForgetSessions: true})
	for id := SessionID(1); id <= 10; id++ {
		n := connect(t, r, 60, true)
		n.announce(100, discard(t, "203.0.113.1/32"))
		wait(t, r, func(_ Table, s []Session) bool { return len(s) > 0 && s[len(s)-1].ID == id })
		n.disconnect()
		wait(t, r, func(_ Table, s []Session) bool { return !s[len(s)-1].Down.IsZero() })
	}
	if got := len(r.Sessions()); got != 2 {
		t.Errorf("after 10 sessions, the Router remembers %d, want 2", got)
	}
}

// exhaustedListener fails to accept its first connection.
type exhaustedListener struct {
	net.Listener
	failed bool
}

func (l *exhaustedListener) Accept() (net.Conn, error) {
	if !l.failed {
		l.failed = true
		return nil, syscall.EMFILE
	}
	return l.Listener.Accept()
}

func TestRouterSurvivesFailedAccept(t *testing.T) {
	r, err := NewRouter(Config{ASN: 65010})
	if err != nil {
		t.Fatal(err)
	}
	r.listener = &exhaustedListener{Listener: r.listener}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	connect(t, r, 0, false).disconnect()
	cancel()
	if err := <-done; err != nil {
		t.Errorf("Run() = %v, want nil", err)
	}
}
