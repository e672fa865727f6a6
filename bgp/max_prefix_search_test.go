package bgp

import (
	"encoding/binary"
	"log/slog"
	"math"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// limitSimulation is a peerWorker without GoBGP, and a simulated router that ends the session when
// it has more routes of a family than its max-prefix limit.
type limitSimulation struct {
	n              *peerWorker
	now            time.Time
	limits         map[flowspec.Family]int
	lag            time.Duration // delay until the router enforces its limit
	overLimitSince time.Time     // zero while the router is within its limits
	endedSessions  int
}

func newLimitSimulation(t *testing.T, wants, most map[flowspec.Family]int, lag time.Duration) *limitSimulation {
	t.Helper()
	l := &limitSimulation{now: time.Unix(1000, 0), limits: most, lag: lag}
	p := &plan.Plan{Number: 1}
	for f, count := range wants {
		for i := range count {
			a := netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, uint32(10<<24+i))))
			if f == flowspec.IPv6 {
				a = netip.AddrFrom16([16]byte(binary.BigEndian.AppendUint64([]byte{0x20, 1, 0xd, 0xb8, 0, 0, 0, 0}, uint64(i))))
			}
			dst := netip.PrefixFrom(a, a.BitLen())
			match := guard.MatchForDestination(dst)
			route := wanted.Route{Kind: wanted.FlowSpec, Key: match.Key(), Rule: flowspec.Rule{Match: match}, Groups: []string{"edge"}, NotAfter: math.MaxInt64}
			p.Routes = append(p.Routes, &guard.CheckedRoute{Dst: dst, Route: route})
		}
	}
	elapsed := func() wanted.Instant { return wanted.Instant(l.now.UnixNano()) }
	l.n = newPeerWorker("r1", Config{provenAfter: defaultProvenAfter}, Deps{Elapsed: elapsed}, slog.New(slog.DiscardHandler))
	l.n.assigned = &assignment{plan: p, router: wanted.Router{Name: "r1", Group: "edge", Carries: wanted.FlowSpec, IPv4: true, IPv6: true, MaxRoutes: 100_000}}
	l.n.rib.selectRoutes(l.now)
	return l
}

// routeCounts returns the number of routes of each family in the worker's table for the router.
func (l *limitSimulation) routeCounts() map[flowspec.Family]int {
	has := map[flowspec.Family]int{}
	for _, e := range l.n.rib.table {
		has[e.checked.Family()]++
	}
	return has
}

// advanceOneSecond simulates one second of the worker and the router.
func (l *limitSimulation) advanceOneSecond() {
	l.now = l.now.Add(time.Second)
	n := l.n
	if !n.peer.established {
		n.peer.upSince = l.now
		n.peer.conn = &fakeSession{}
		n.markSessionUp(session.Established{Families: []flowspec.Family{flowspec.IPv4, flowspec.IPv6}}, l.now)
	}
	n.peer.outbox = &outbox{}
	n.rib.pruneCompletedUpdates(l.now)
	for len(n.rib.obsolete) > 0 {
		n.rib.removeEntry(n.rib.obsolete[0])
		n.rib.obsolete = n.rib.obsolete[1:]
	}
	for len(n.rib.nextBatch(l.now)) > 0 {
		for _, e := range n.rib.table {
			n.markWritten(&e.announcement)
		}
	}
	for _, a := range n.rib.withdrawing {
		n.markWritten(a)
	}
	for _, e := range n.rib.table { // entries that were loaded before the session started
		n.markWritten(&e.announcement)
	}
	n.advanceLimitProbes(l.now)
	has := l.routeCounts()
	if has[flowspec.IPv4] <= l.limits[flowspec.IPv4] && has[flowspec.IPv6] <= l.limits[flowspec.IPv6] {
		l.overLimitSince = time.Time{}
		return
	}
	if l.overLimitSince.IsZero() {
		l.overLimitSince = l.now
	}
	if l.now.Sub(l.overLimitSince) < l.lag {
		return
	}
	l.endedSessions++
	l.overLimitSince = time.Time{}
	n.handleSessionEnded(maxPrefixExceeded, l.now)
	n.learnFromSessionEnd(l.now)
}

// TestUnreportedMaxPrefixLimitIsLearned uses a router whose Cease does not name the family or the
// limit. Within an hour, the router must have as many routes of each family as it accepts, and must
// have ended only a few sessions, even if it enforces the limit with a delay.
func TestUnreportedMaxPrefixLimitIsLearned(t *testing.T) {
	for _, row := range []struct {
		name string
		// The routes that the speaker wants to announce, and the router's limit, by family.
		wants, most map[flowspec.Family]int
		// Maximum session ends in an hour, including those from probing for a raised limit.
		ends int
	}{
		{"one family is over", map[flowspec.Family]int{flowspec.IPv4: 8, flowspec.IPv6: 2}, map[flowspec.Family]int{flowspec.IPv4: 5, flowspec.IPv6: 5}, 5},
		{"both are over", map[flowspec.Family]int{flowspec.IPv4: 600, flowspec.IPv6: 600}, map[flowspec.Family]int{flowspec.IPv4: 200, flowspec.IPv6: 200}, 16},
	} {
		for _, lag := range []time.Duration{0, 4 * time.Second, 12 * time.Second, 40 * time.Second} {
			t.Run(row.name+", noticed after "+lag.String(), func(t *testing.T) {
				l := newLimitSimulation(t, row.wants, row.most, lag)
				for range 3600 {
					l.advanceOneSecond()
				}
				want := map[flowspec.Family]int{}
				for f := range row.wants {
					want[f] = min(row.wants[f], row.most[f])
				}
				if diff := cmp.Diff(want, l.routeCounts()); diff != "" {
					t.Errorf("routes after an hour (-want +got):\n%s", diff)
				}
				if l.endedSessions > row.ends {
					t.Errorf("%d sessions ended in an hour, want at most %d", l.endedSessions, row.ends)
				}
			})
		}
	}
}

// TestLoweredMaxPrefixLimitIsLearnedSoon lowers a router's limit below the number of routes that it
// has held for half an hour. Two minutes later, it must have exactly as many routes as the new
// limit allows.
func TestLoweredMaxPrefixLimitIsLearnedSoon(t *testing.T) {
	for _, most := range []int{99, 90} {
		l := newLimitSimulation(t, map[flowspec.Family]int{flowspec.IPv4: 100}, map[flowspec.Family]int{flowspec.IPv4: 100}, 0)
		for range 1800 {
			l.advanceOneSecond()
		}
		l.limits[flowspec.IPv4] = most
		for range 120 {
			l.advanceOneSecond()
		}
		if got := l.routeCounts()[flowspec.IPv4]; got != most {
			t.Errorf("2 minutes after lowering the limit from 100 to %d: router has %d routes, want %d", most, got, most)
		}
	}
}
