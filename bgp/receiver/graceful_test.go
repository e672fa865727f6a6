package receiver

import (
	"bufio"
	"net"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// restartingPeer is a hand-written BGP peer that requests graceful restart. A Router cannot play
// this part, because it never restarts gracefully itself.
type restartingPeer struct {
	net.Conn
	t *testing.T
}

// connect opens a session with the given restart time. If the argument kept is true, the peer sets
// the Forwarding State flag.
func connect(t *testing.T, r *Router, seconds byte, kept bool) *restartingPeer {
	t.Helper()
	return connectAs(t, r, "192.0.2.2", seconds, kept)
}

func connectAs(t *testing.T, r *Router, routerID string, seconds byte, kept bool) *restartingPeer {
	t.Helper()
	conn, err := net.Dial("tcp", r.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	n := &restartingPeer{conn, t}
	o := openMessage{asn: 65001, holdTime: 90 * time.Second, routerID: id(routerID), families: []flowspec.Family{flowspec.IPv4}, offersRestart: true}
	b := o.marshal() // ends with the capability: time (2 octets), AFI (2), SAFI, flags
	b[len(b)-5] = seconds
	if kept {
		b[len(b)-1] = forwardingStateFlag
	}
	n.write(typeOpen, b)
	in := bufio.NewReader(conn)
	for _, want := range []byte{typeOpen, typeKeepalive} {
		if kind, _, err := readMessage(in, maxMessageLength); err != nil || kind != want {
			t.Fatalf("readMessage() = type %d, %v; want type %d", kind, err, want)
		}
		n.write(typeKeepalive, nil)
	}
	return n
}

func (n *restartingPeer) write(kind byte, body []byte) {
	n.t.Helper()
	if _, err := n.Write(marshalMessage(kind, body)); err != nil {
		n.t.Fatal(err)
	}
}

func (n *restartingPeer) announce(med uint32, rules ...flowspec.Rule) {
	n.t.Helper()
	for _, rule := range rules {
		b, err := marshalAnnouncement(Route{Rule: rule, MED: med, HasMED: true}, 65001, true)
		if err != nil {
			n.t.Fatal(err)
		}
		n.write(typeUpdate, b)
	}
}

func (n *restartingPeer) disconnect() {
	n.t.Helper()
	if err := n.Close(); err != nil {
		n.t.Fatal(err)
	}
}

// TestGracefulRestartRetainsRoutesForLimitedTime checks that a Router retains the routes of a peer
// whose session has ended until the peer sends End-of-RIB, returns without forwarding state or
// exceeds its restart time (RFC 4724 section 4.2). Routes are also retained after a Hold Timer
// Expired notification, but not after a Cease.
func TestGracefulRestartRetainsRoutesForLimitedTime(t *testing.T) {
	a, b := discard(t, "203.0.113.1/32"), discard(t, "203.0.113.2/32")
	// begin returns a router that has the rules a and b from a peer with the given restart time.
	begin := func(t *testing.T, seconds byte) (*Router, *restartingPeer) {
		t.Helper()
		r := startRouter(t, Config{ASN: 65010, Restart: time.Minute})
		n := connect(t, r, seconds, true)
		n.announce(100, a, b)
		wait(t, r, func(tab Table, _ []Session) bool { return tab.Len() == 2 })
		return r, n
	}
	broken := func(_ Table, s []Session) bool { return !s[0].Down.IsZero() }

	t.Run("peer returns with forwarding state", func(t *testing.T) {
		r, n := begin(t, 60)
		n.disconnect()
		wait(t, r, broken)
		if s := r.Sessions()[0]; r.Table().Len() != 2 || s.KeptUntil.IsZero() {
			t.Fatalf("after the disconnect: got %d rules, KeptUntil = %v; want 2 rules and a non-zero time", r.Table().Len(), s.KeptUntil)
		}
		n = connect(t, r, 60, true)
		n.announce(200, a)
		wait(t, r, func(tab Table, _ []Session) bool { best, _ := tab.Best(a.Match.Key()); return best.MED == 200 })
		if !r.Table().Has(b.Match.Key()) {
			t.Error("a stale rule was removed before End-of-RIB, want it retained")
		}
		// End-of-RIB (an empty MP_UNREACH_NLRI) removes b, which was not announced again.
		n.write(typeUpdate, updateBody([]byte{0x80, attrUnreach, 3, 0, 1, flowspec.SAFI}))
		wait(t, r, func(tab Table, _ []Session) bool { return tab.Len() == 1 && len(tab.Paths(a.Match.Key())) == 1 })
		n.disconnect()
	})
	t.Run("peer returns without forwarding state", func(t *testing.T) {
		r, n := begin(t, 60)
		n.disconnect()
		wait(t, r, broken)
		n = connect(t, r, 60, false)
		wait(t, r, func(tab Table, _ []Session) bool { return tab.Len() == 0 })
		n.disconnect()
	})
	t.Run("peer never returns", func(t *testing.T) {
		r, n := begin(t, 1)
		n.disconnect()
		wait(t, r, broken)
		if got := r.Table().Len(); got != 2 {
			t.Errorf("after the disconnect: got %d rules, want 2", got)
		}
		wait(t, r, func(tab Table, s []Session) bool { return tab.Len() == 0 && s[0].KeptUntil.IsZero() })
	})
	t.Run("an expired hold timer", func(t *testing.T) {
		r, n := begin(t, 60)
		// After Hold Timer Expired (code 4), a and b stay, even when another peer connects.
		n.write(typeNotification, []byte{4, 0})
		wait(t, r, broken)
		late := connectAs(t, r, "192.0.2.3", 60, true) // the first peer to connect after the outage
		late.announce(100, discard(t, "203.0.113.3/32"))
		wait(t, r, func(tab Table, _ []Session) bool { return tab.Len() == 3 })
		n.disconnect()
		late.disconnect()
	})
	t.Run("only one neighbour times out", func(t *testing.T) {
		r, n := begin(t, 60)
		other := connectAs(t, r, "192.0.2.3", 60, true)
		other.announce(100, a)
		wait(t, r, func(tab Table, _ []Session) bool { return len(tab.Paths(a.Match.Key())) == 2 })
		n.write(typeNotification, []byte{4, 0})
		wait(t, r, broken)
		// A KEEPALIVE on a session that stayed up shows that only the first peer has failed, so its
		// stale routes are dropped. The other peer's path for a remains.
		other.write(typeKeepalive, nil)
		wait(t, r, func(tab Table, _ []Session) bool { return tab.Len() == 1 })
		n.disconnect()
		other.disconnect()
	})
	t.Run("peer sends Cease", func(t *testing.T) {
		r, n := begin(t, 60)
		n.write(typeNotification, []byte{6, 2})
		wait(t, r, broken)
		if got := r.Table().Len(); got != 0 {
			t.Errorf("after a Cease notification: got %d rules, want 0", got)
		}
		n.disconnect()
	})
}

func wait(t *testing.T, r *Router, cond func(Table, []Session) bool) {
	t.Helper()
	if err := r.Wait(timeoutContext(t), cond); err != nil {
		t.Fatal(err)
	}
}
