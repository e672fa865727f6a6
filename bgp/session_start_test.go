package bgp_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestRoutersAreDialledWithoutDelay checks that ten sessions are established within 500 ms. GoBGP
// by itself would wait for a random time of up to a second.
func TestRoutersAreDialledWithoutDelay(t *testing.T) {
	const routers, tries, within = 10, 5, 500 * time.Millisecond
	quickest := time.Hour // the best of several tries, since the machine may be busy
	for try := 0; try < tries && quickest > within; try++ {
		w := baseSet(1)
		var all []*receiver.Router
		for i := range routers {
			all = append(all, startRouter(t))
			w.Routers = append(w.Routers, routerConfig(fmt.Sprint("r", i), all[i]))
		}
		began, b := time.Now(), startSpeaker(t)
		b.set(w)
		for _, r := range all {
			if _, err := r.WaitSession(timeoutContext(t, waitTimeout), netip.MustParseAddr("192.0.2.101")); err != nil {
				t.Fatal(err)
			}
		}
		quickest = min(quickest, time.Since(began))
		b.stop()
	}
	if quickest > within {
		t.Errorf("%d sessions were up after %s, want %s at most", routers, quickest, within)
	}
}

// TestSessionSendsUrgentRuleFirstEndOfRIBLast checks that a session begins with the most urgent
// rule. End-of-RIB must be sent once per family, after all rules, and only if graceful restart was
// negotiated.
func TestSessionSendsUrgentRuleFirstEndOfRIBLast(t *testing.T) {
	restarts := startRouter(t, func(c *receiver.Config) { c.Restart, c.KeepUpdates = time.Minute, true })
	plain := startRouter(t, func(c *receiver.Config) { c.KeepUpdates = true })
	b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.RestartTime = time.Minute })
	w := baseSet(1, routerConfig("restarts", restarts), routerConfig("plain", plain))
	w.Routes = hosts(5000)
	urgent := w.Routes[4321]
	urgent.Urgency++
	b.set(w)
	for _, r := range []*receiver.Router{restarts, plain} {
		waitRoutes(t, r, "all rules", has(keysOf(w.Routes...)...))
	}
	// The withdrawal of one rule marks a point by which any End-of-RIB must have arrived.
	w.Revision, w.Routes = 2, w.Routes[1:]
	b.set(w)
	for r, want := range map[*receiver.Router][]flowspec.Family{restarts: {flowspec.IPv4, flowspec.IPv6}, plain: nil} {
		waitRoutes(t, r, "a withdrawal", has(keysOf(w.Routes...)...))
		var markers []flowspec.Family
		for i, u := range r.Updates() {
			switch {
			case i == 0 && (len(u.Announced) == 0 || u.Announced[0].Key != urgent.Key):
				t.Errorf("first UPDATE has %d announcements and does not begin with the most urgent rule, want %s first", len(u.Announced), urgent.Key)
			case u.EndOfRIB != 0:
				markers = append(markers, u.EndOfRIB)
			case len(u.Announced) > 0 && len(markers) > 0:
				t.Errorf("UPDATE %d announces routes after End-of-RIB, want all announcements before it", u.Seq)
			}
		}
		if !slices.Equal(markers, want) {
			t.Errorf("End-of-RIB for %v, want %v", markers, want)
		}
	}
}

// TestRouteRefreshResendsOnlyRequestedFamily checks that a ROUTE-REFRESH makes the speaker resend
// the current routes of that family, and no others (RFC 2918).
func TestRouteRefreshResendsOnlyRequestedFamily(t *testing.T) {
	r := startRouter(t, func(c *receiver.Config) { c.RouteRefresh = true })
	b := startParallelSpeaker(t)
	w := baseSet(1, routerConfig("r1", r))
	const rules = 2500 // more than two batches
	w.Routes = append(hosts(rules+1), discard(t, "2001:db8::1/128"))
	b.set(w)
	waitRoutes(t, r, "all rules", has(keysOf(w.Routes...)...))
	w.Revision, w.Routes = 2, w.Routes[1:]
	b.set(w)
	waitRoutes(t, r, "one rule less", has(keysOf(w.Routes...)...))
	waitStatus(t, b, "all rules sent", func() bool { return b.session("r1").Sent == rules+1 })
	if err := r.Refresh(1, flowspec.IPv4); err != nil {
		t.Fatal(err)
	}
	// The first Set caused rules+2 announcements. The refresh adds the remaining IPv4 rules, but
	// neither the withdrawn rule nor the IPv6 rule.
	waitStatus(t, b, "the IPv4 rules again", func() bool { announced, _ := r.UpdateCounts(); return announced >= 2*rules+2 })
	w.Revision, w.Routes = 3, []*wanted.Route{}
	b.set(w)
	waitRoutes(t, r, "nothing", has())
	if announced, withdrawn := r.UpdateCounts(); announced != 2*rules+2 || withdrawn != rules+2 {
		t.Errorf("%d announcements and %d withdrawals, want %d and %d", announced, withdrawn, 2*rules+2, rules+2)
	}
}
