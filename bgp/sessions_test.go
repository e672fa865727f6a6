package bgp

import (
	"net/netip"
	"testing"
	"time"

	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Ends of a session.
var (
	lineBroke = ending{}
	complaint = ending{heard: &notification{code: gobgp.BGP_ERROR_UPDATE_MESSAGE_ERROR}}
	overLimit = ending{heard: &notification{code: gobgp.BGP_ERROR_CEASE, subcode: gobgp.BGP_ERROR_SUB_MAXIMUM_NUMBER_OF_PREFIXES_REACHED}}
)

// sessions takes a neighbour through sessions by hand. Its clock moves only by wait.
type sessions struct {
	*twin
	t    *testing.T
	last *difference
	most int    // routes
	pace int    // rules a second
	med  uint32 // of the rules from now on
	at   wanted.Instant
}

func newSessions(t *testing.T) *sessions {
	s := &sessions{t: t, twin: newTwin(t), most: 40, at: wanted.Instant(time.Hour)}
	s.n.elapsed, s.n.cfg.provenAfter = func() wanted.Instant { return s.at }, defaultProvenAfter
	return s
}

func (s *sessions) wait(d time.Duration) { s.at += wanted.Instant(d) }

func (s *sessions) now() time.Time { return time.Unix(0, int64(s.at)) }

func hostMatch(host byte) flowspec.Match {
	return destinationOnly(netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, host}), 32))
}

// offer puts a plan with a rule for each host into the mailbox.
func (s *sessions) offer(hosts ...byte) {
	const never = wanted.Instant(100 * time.Hour)
	set := &wanted.Set{LeaseUntil: never, Official: prefixes("10.0.0.0/8")}
	for _, h := range hosts {
		m := hostMatch(h)
		set.Routes = append(set.Routes, &wanted.Route{
			Kind: wanted.FlowSpec, Key: m.Key(), MED: s.med, NotAfter: never, Groups: []string{"edge"},
			Rule: flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}},
		})
	}
	d, err := checkChange(s.last, set)
	if err != nil {
		s.t.Fatal(err)
	}
	s.b.follow(set, d)
	s.last = d
	s.n.assign(&assignment{plan: s.b.plan(s.at), router: wanted.Router{Name: "r", Group: "edge", Carries: wanted.FlowSpec, IPv4: true, MaxRoutes: s.most, RulesPerSecond: s.pace}})
}

// want hands over a rule for each host, and withdraws the others.
func (s *sessions) want(hosts ...byte) {
	s.offer(hosts...)
	s.n.takeAssignment(s.now())
	s.n.handOver(s.now())
}

// up begins a session. Nothing is written yet.
func (s *sessions) up() { s.upFor(gobgp.RF_FS_IPv4_UC) }

func (s *sessions) upFor(f gobgp.Family) {
	s.n.loadTable(s.now())
	s.n.markUp(established{conn: unconnected(), offer: offer{families: []gobgp.Family{f}}}, s.now())
	s.n.session.outbox = &outbox{}
}

// write does what the outbox does.
func (s *sessions) write() {
	for _, e := range s.n.unread {
		s.n.written(&e.a)
	}
	s.n.reap(s.now())
}

func (s *sessions) end(ev ending) {
	s.n.ended(ev, s.now())
	s.n.followEnd(s.now())
}

// endWhileItWaits ends a session that has not had its turn.
func (s *sessions) endWhileItWaits(ev ending) {
	s.n.confirmed(established{holdTime: time.Minute}, s.now())
	s.end(ev)
}
