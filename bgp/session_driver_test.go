package bgp

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// The ways in which a session ends in these tests.
var (
	connectionLost    = session.Ended{}
	updateRejected    = session.Ended{Received: &session.Notification{Code: 3}}
	maxPrefixExceeded = session.Ended{Received: &session.Notification{Code: 6, Subcode: 1}}
)

// sessionDriver steps a peerWorker through sessions by hand. Its clock moves only when advance is
// called.
type sessionDriver struct {
	*workerFixture
	t         *testing.T
	last      *plan.SetDiff
	revision  uint64
	maxRoutes int
	pace      int    // rules per second
	med       uint32 // MED of the rules in later plans
	at        wanted.Instant
}

func newSessionDriver(t *testing.T) *sessionDriver {
	s := &sessionDriver{t: t, workerFixture: newWorkerFixture(t), maxRoutes: 40, at: wanted.Instant(time.Hour)}
	s.n.elapsed, s.n.cfg.provenAfter = func() wanted.Instant { return s.at }, defaultProvenAfter
	return s
}

func (s *sessionDriver) advance(d time.Duration) { s.at += wanted.Instant(d) }

func (s *sessionDriver) now() time.Time { return time.Unix(0, int64(s.at)) }

func hostMatch(host byte) flowspec.Match {
	return guard.MatchForDestination(netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, host}), 32))
}

// assignRules assigns the worker a plan with one rule for each host. The worker does not apply it
// yet.
func (s *sessionDriver) assignRules(hosts ...byte) {
	const never = wanted.Instant(100 * time.Hour)
	s.revision++
	set := &wanted.Set{Revision: s.revision, LeaseUntil: never, Official: prefixes("10.0.0.0/8")}
	for _, h := range hosts {
		m := hostMatch(h)
		set.Routes = append(set.Routes, &wanted.Route{
			Kind: wanted.FlowSpec, Key: m.Key(), MED: s.med, NotAfter: never, Groups: []string{"edge"},
			Rule: flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}},
		})
	}
	d, err := plan.ValidateAndDiffSet(s.last, set)
	if err != nil {
		s.t.Fatal(err)
	}
	s.b.loadSet(set, d)
	s.last = d
	s.n.assign(&assignment{plan: s.b.buildPlan(s.at), router: wanted.Router{Name: "r", Group: "edge", Carries: wanted.FlowSpec, IPv4: true, MaxRoutes: s.maxRoutes, RulesPerSecond: s.pace}})
}

// applyRules assigns and applies a plan with one rule for each host, and queues the resulting
// announcements and withdrawals.
func (s *sessionDriver) applyRules(hosts ...byte) {
	s.assignRules(hosts...)
	s.n.applyAssignment(s.now())
	s.n.rib.queueUpdates(s.now())
}

// establish starts an IPv4 session. It writes no updates.
func (s *sessionDriver) establish() { s.establishFor(flowspec.IPv4) }

func (s *sessionDriver) establishFor(f flowspec.Family) {
	s.n.rib.loadTable(s.now())
	s.n.peer.conn = &fakeSession{}
	s.n.markSessionUp(session.Established{Families: []flowspec.Family{f}}, s.now())
	s.n.peer.outbox = &outbox{}
}

// write marks all queued announcements as written, as the outbox would.
func (s *sessionDriver) write() {
	for _, e := range s.n.rib.unacked {
		s.n.markWritten(&e.announcement)
	}
	s.n.rib.pruneCompletedUpdates(s.now())
}

func (s *sessionDriver) end(ev session.Ended) {
	s.n.handleSessionEnded(ev, s.now())
	s.n.learnFromSessionEnd(s.now())
}

// endBeforeTurn establishes a session and ends it before the worker has had a turn to send the
// table.
func (s *sessionDriver) endBeforeTurn(ev session.Ended) {
	s.n.handleEstablished(session.Established{HoldTime: time.Minute}, s.now())
	s.end(ev)
}
