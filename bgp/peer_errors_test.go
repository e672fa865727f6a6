package bgp

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestExplainFailedAttempt checks that the explanation of a failed session attempt names the cause
// or the remedy, and includes the router's shutdown communication if there is one.
func TestExplainFailedAttempt(t *testing.T) {
	// heard and said return a session end with a NOTIFICATION that was received or sent. The
	// arguments are the code, the subcode and the data.
	heard := func(body ...byte) session.Ended {
		return session.Ended{Received: &session.Notification{Code: body[0], Subcode: body[1], Data: body[2:]}}
	}
	said := func(body ...byte) session.Ended {
		return session.Ended{Sent: &session.Notification{Code: body[0], Subcode: body[1], Data: body[2:]}}
	}
	rows := []struct {
		name string
		ev   session.Ended
		want string
	}{
		{"our AS", heard(2, 2), "set AS 65001 for this neighbour on the router"},
		{"our AS, in place of an OPEN", session.Ended{Received: heard(2, 2).Received, Sent: said(5, 1).Sent}, "set AS 65001 for this neighbour on the router"},
		{"our hold time", heard(2, 6), "longer hold time than the proposed 30s"},
		{"family", heard(2, 7), "activate FlowSpec for this neighbour on the router"},
		{"router id", heard(2, 3), "change bgp.router_id"},
		{"shut down", heard([]byte("\x06\x02\x07until 4")...), `administrative shutdown; shutdown message: "until 4"`},
		{"shut down, with a text that ends early", heard([]byte("\x06\x02\x07un")...), `shutdown message: "un"`},
		{"two speakers of one address", heard(6, 7), "give each node a bgp.local_address of its own"},
		{"its AS", said(2, 2), "the router is not in AS 65010 as configured"},
		{"no OPEN", said(5, 1), "replied to our OPEN with an unexpected message"},
		{"closed", session.Ended{}, "closed the connection"},
		{"GoBGP", session.Ended{Failed: errors.New("no luck")}, "GoBGP failed: no luck"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			if got := explainFailedAttempt(r.ev, &wanted.Router{ASN: 65010}, &Config{ASN: 65001, HoldTime: 30 * time.Second}).text; !strings.Contains(got, r.want) {
				t.Errorf("explainFailedAttempt = %q, want it to contain %q", got, r.want)
			}
		})
	}
}

// TestCollisionErrorNamesSourceAddressKey checks the explanation of a connection collision (Cease,
// subcode 7). The router already has a session with our address, so the text must name the source
// address setting for that kind of session.
func TestCollisionErrorNamesSourceAddressKey(t *testing.T) {
	for carries, want := range map[wanted.Kind]string{
		wanted.FlowSpec: "bgp.local_address of its own", wanted.RTBH: "bgp.rtbh_address of its own", wanted.Upstream: "bgp.upstream_address of its own",
	} {
		f := session.Ended{Received: &session.Notification{Code: 6, Subcode: 7}}
		if got := explainFailedAttempt(f, &wanted.Router{Carries: carries}, &Config{}).text; !strings.Contains(got, want) {
			t.Errorf("explainFailedAttempt for kind %s = %q, want it to contain %q", carries, got, want)
		}
	}
	f := session.Ended{Received: &session.Notification{Code: 6, Subcode: 7}}
	r := &wanted.Router{Carries: wanted.Upstream, Address: netip.MustParseAddr("2001:db8:1::31")}
	if got, want := explainFailedAttempt(f, r, &Config{}).text, "bgp.upstream_address_ipv6 of its own"; !strings.Contains(got, want) {
		t.Errorf("explainFailedAttempt for an IPv6 router = %q, want it to contain %q", got, want)
	}
}
