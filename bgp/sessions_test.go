package bgp

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Ends of a session.
var (
	lineBroke = session.Ended{}
	complaint = session.Ended{Received: &session.Notification{Code: 3}}
	overLimit = session.Ended{Received: &session.Notification{Code: 6, Subcode: 1}}
)

// sessions takes a neighbour through sessions by hand. Its clock moves only by wait.
type sessions struct {
	*twin
	t        *testing.T
	last     *setDiff
	revision uint64
	most     int    // routes
	pace     int    // rules a second
	med      uint32 // of the rules from now on
	at       wanted.Instant
}

func newSessions(t *testing.T) *sessions {
	s := &sessions{t: t, twin: newTwin(t), most: 40, at: wanted.Instant(time.Hour)}
	s.n.elapsed, s.n.cfg.provenAfter = func() wanted.Instant { return s.at }, defaultProvenAfter
	return s
}

func (s *sessions) wait(d time.Duration) { s.at += wanted.Instant(d) }

func (s *sessions) now() time.Time { return time.Unix(0, int64(s.at)) }

func hostMatch(host byte) flowspec.Match {
	return matchForDestination(netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, host}), 32))
}

// offer puts a plan with a rule for each host into the mailbox.
func (s *sessions) offer(hosts ...byte) {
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
	d, err := validateAndDiffSet(s.last, set)
	if err != nil {
		s.t.Fatal(err)
	}
	s.b.loadSet(set, d)
	s.last = d
	s.n.assign(&assignment{plan: s.b.buildPlan(s.at), router: wanted.Router{Name: "r", Group: "edge", Carries: wanted.FlowSpec, IPv4: true, MaxRoutes: s.most, RulesPerSecond: s.pace}})
}

// want hands over a rule for each host, and withdraws the others.
func (s *sessions) want(hosts ...byte) {
	s.offer(hosts...)
	s.n.applyAssignment(s.now())
	s.n.rib.queueUpdates(s.now())
}

// up begins a session. Nothing is written yet.
func (s *sessions) up() { s.upFor(flowspec.IPv4) }

func (s *sessions) upFor(f flowspec.Family) {
	s.n.rib.loadTable(s.now())
	s.n.peer.conn = &fakeSession{}
	s.n.markUp(session.Established{Families: []flowspec.Family{f}}, s.now())
	s.n.peer.outbox = &outbox{}
}

// write does what the outbox does.
func (s *sessions) write() {
	for _, e := range s.n.rib.unacked {
		s.n.written(&e.announcement)
	}
	s.n.rib.pruneCompletedUpdates(s.now())
}

func (s *sessions) end(ev session.Ended) {
	s.n.handleEnded(ev, s.now())
	s.n.learnFromSessionEnd(s.now())
}

// endWhileItWaits ends a session that has not had its turn.
func (s *sessions) endWhileItWaits(ev session.Ended) {
	s.n.handleEstablished(session.Established{HoldTime: time.Minute}, s.now())
	s.end(ev)
}
