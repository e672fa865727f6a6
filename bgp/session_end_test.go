package bgp

import (
	"maps"
	"net/netip"
	"slices"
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

// A rule that a router had for long before its session broke is no suspect in the next session. One that it had only just got is.
func TestSuspectsAfterABrokenSession(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(s *sessions)
		suspects  []byte
	}{
		"nothing else happens":          {func(*sessions) {}, []byte{2}},
		"the rules go and come back":    {func(s *sessions) { s.want(); s.want(1, 2) }, []byte{2}},
		"the rules are replaced":        {func(s *sessions) { s.med++; s.want(1, 2) }, []byte{2}},
		"a session breaks as it waits":  {func(s *sessions) { s.endWhileItWaits(lineBroke) }, []byte{2}},
		"a session breaks before write": {func(s *sessions) { s.up(); s.wait(time.Minute); s.end(lineBroke) }, []byte{2}},
		"a complaint as it waits":       {func(s *sessions) { s.endWhileItWaits(complaint) }, []byte{1, 2}},
		"a session is reset":            {func(s *sessions) { s.up(); s.write(); s.wait(time.Minute); s.n.reset(s.now()) }, []byte{2}},
		"proofs are forgotten":          {func(s *sessions) { s.n.forgetProofs() }, []byte{1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSessions(t)
			s.want(1)
			s.up()
			s.write()
			s.wait(time.Minute)
			s.want(1, 2)
			s.write()
			s.wait(time.Second)
			s.end(lineBroke)
			s.wait(time.Minute)
			c.meanwhile(s)
			s.up()
			s.write()
			s.end(complaint)
			var want []flowspec.Key
			for _, h := range c.suspects {
				want = append(want, hostMatch(h).Key())
			}
			if got := slices.Concat(s.n.suspicion.queue...); !slices.Equal(got, want) {
				t.Errorf("suspects are %s, want %s", got, want)
			}
		})
	}
}

// A session that has not had its turn has sent nothing, whatever the one before it sent.
func TestSessionThatWaitedSentNothing(t *testing.T) {
	s := newSessions(t)
	s.want(1, 2, 3)
	s.up()
	s.write()
	s.end(lineBroke)
	if s.endWhileItWaits(overLimit); len(s.n.limits) > 0 {
		t.Errorf("a limit of %d routes was learned", s.n.limits[flowspec.IPv4].most)
	}
	if s.endWhileItWaits(complaint); s.n.suspicion.any() {
		t.Errorf("suspects are %s", s.n.suspicion.queue)
	}
	s.med++
	s.offer(1, 2, 3)
	s.n.takeAssignment(s.now())
	if got, want := s.n.pending()[hostMatch(1).Key()], (standing{state: wanted.RouteNoSession}); got != want {
		t.Errorf("a rule that waits to be replaced stands at %+v, want %+v", got, want)
	}
}

// What a broken session had not written is not owed in the next one: the router would count as one that has stopped reading.
func TestNextSessionOwesOnlyItsOwn(t *testing.T) {
	for family, want := range map[gobgp.Family]int64{gobgp.RF_FS_IPv4_UC: 2, gobgp.RF_FS_IPv6_UC: 0} {
		s := newSessions(t)
		s.want(1, 2, 3)
		s.up()
		s.want(1, 2)
		s.end(lineBroke)
		s.want(1, 4)
		s.upFor(family)
		if owed := s.n.ledger.owed.Load(); owed != want {
			t.Errorf("%s: %d announcements are owed, want %d", family, owed, want)
		}
		if s.write(); s.n.ledger.owed.Load() != 0 {
			t.Errorf("%s: %d are owed after all were written", family, s.n.ledger.owed.Load())
		}
	}
}

// Neither a broken line nor a new plan makes a router go through its table, whatever keeps rules from it.
func TestEndReadsNoEntry(t *testing.T) {
	for name, prepare := range map[string]func(s *sessions){
		"it hears all rules": func(*sessions) {},
		"it is paced":        func(s *sessions) { s.pace = 2 },
		"it is full":         func(s *sessions) { s.most = 2 },
		"it has a limit":     func(s *sessions) { s.want(1, 3, 4, 5); s.up(); s.write(); s.end(overLimit) },
		"it has suspects":    func(s *sessions) { s.want(4, 5); s.up(); s.write(); s.end(complaint) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSessions(t)
			prepare(s)
			s.want(1, 3, 4, 5)
			s.up()
			s.write()
			s.wait(time.Second)
			s.n.table[hostMatch(1).Key()] = nil // whoever reads it panics, or loads the rule again
			s.offer(1, 2, 3, 4, 5)
			s.n.eng = &engine{cancel: func() {}, events: []event{lineBroke}}
			s.n.step(t.Context(), s.now())
			if s.n.session.established || s.n.table[hostMatch(2).Key()] == nil {
				t.Fatal("the step missed the end or the plan")
			}
			if s.n.table[hostMatch(1).Key()] != nil {
				t.Error("all rules were chosen again")
			}
		})
	}
}

// A paced router's session begins with one second's worth of the most urgent rules, whatever it had before. The others follow in batches.
func TestPacedSessionBegins(t *testing.T) {
	hosts := func(from, to byte) (out []byte) {
		for h := from; h <= to; h++ {
			out = append(out, h)
		}
		return out
	}
	s := newSessions(t)
	s.want(hosts(11, 35)...)
	s.up()
	s.write()
	s.pace = 20
	s.want(hosts(11, 35)...)
	s.end(lineBroke)
	s.want(hosts(1, 35)...)
	has := func(when string, last byte) {
		t.Helper()
		var want []flowspec.Key
		for _, h := range hosts(1, last) {
			want = append(want, hostMatch(h).Key())
		}
		if got := slices.Sorted(maps.Keys(s.n.table)); !slices.Equal(got, want) {
			t.Errorf("%s: the table has %s, want the first %d", when, got, last)
		}
	}
	after := func(d time.Duration) {
		s.wait(d)
		s.n.handOver(s.now())
	}
	s.up()
	has("at the start", 20)
	after(time.Second / 10)
	has("after a tenth of a second", 22)
}

// A pace that is used up lets the next batch leave after paceStep, not each rule by itself. A few rules that are all that waits leave at once.
func TestPaceMakesBatches(t *testing.T) {
	var p pacer
	now := time.Unix(1000, 0)
	p.set(1000, now)
	p.take(p.available(5000, now))
	now = now.Add(paceStep / 4)
	if many, few, wait := p.available(4000, now), p.available(2, now), p.wait(1, now); many != 0 || few != 2 || wait != paceStep*3/4 {
		t.Errorf("%d of many may leave, and %d of 2; the next batch is due in %v", many, few, wait)
	}
	if got := p.available(4000, now.Add(paceStep*3/4)); got != 20 {
		t.Errorf("the next batch has %d rules, want 20", got)
	}
}

// A route of the backlog that is renewed stays in it. A new one, or one that has become more urgent, lets one more leave without a turn.
func TestRenewalKeepsTheBacklog(t *testing.T) {
	route := func(key flowspec.Key, urgency uint32) *judged {
		return &judged{route: wanted.Route{Key: key, Urgency: urgency}}
	}
	a, b, c := route("a", 0), route("b", 0), route("c", 0)
	n := &neighbour{todo: rankedOf(a, b, c), backlog: 3}
	n.requeue([]*judged{a, b, c}, []*judged{route("a", 0), route("c", 1), route("d", 0)})
	if n.todo.size != 3 || n.backlog != 1 || n.todo.first().route.Key != "c" {
		t.Errorf("%d of %d routes are the backlog, and the first is %q", n.backlog, n.todo.size, string(n.todo.first().route.Key))
	}
}

// An operator's release is not undone by the end of a session that was not followed yet.
func TestReleaseOutlastsAnEnd(t *testing.T) {
	s := newSessions(t)
	s.want(1, 2, 3)
	s.up()
	s.write()
	s.n.ended(overLimit, s.now())
	s.n.released.Store(true)
	s.n.step(t.Context(), s.now())
	if len(s.n.limits) > 0 || s.n.budget.over() > 0 {
		t.Errorf("%d routes are over a limit", s.n.budget.over())
	}
}

// A rule that fails its trials together with new ones is quarantined after mostFailures. A bad rule that another node finds among those clears it.
func TestFailuresInARow(t *testing.T) {
	for name, found := range map[string]bool{"new rules are good": false, "another node finds them bad": true} {
		t.Run(name, func(t *testing.T) {
			s := newSessions(t)
			s.want(1)
			s.up()
			s.write()
			s.wait(time.Minute)
			s.want(1, 2)
			s.write()
			s.end(complaint)
			for i := range byte(mostFailures) {
				s.up()
				s.wait(2 * time.Second)
				for len(s.n.woken) > 0 {
					<-s.n.woken
				}
				if s.n.try(s.now()); len(s.n.woken) == 0 {
					t.Error("no step follows the start of a trial")
				}
				s.want(1, 2, 10+i)
				s.write()
				s.end(complaint)
				if found {
					s.n.assigned.keptOff = []wanted.Withheld{{Key: hostMatch(10 + i).Key(), Code: wanted.RefusedQuarantined}}
					s.n.chooseRules(s.now())
				}
				s.want(1, 2)
			}
			if _, is := s.n.suspicion.quarantined[hostMatch(2).Key()]; is == found || len(s.n.suspicion.quarantined) > 1 {
				t.Errorf("these are quarantined: %q", s.n.suspicion.quarantined)
			}
			if old := s.n.table[hostMatch(1).Key()]; s.n.accepted(old) != found {
				t.Errorf("the old rule is beyond suspicion: %t", !found)
			}
		})
	}
}

// What the Set says while an end waits for its turn decides what is learned from that end.
func TestSetChangesWhileAnEndWaits(t *testing.T) {
	paced := func(a *assignment) { a.router.RulesPerSecond = 9 }
	old := hostMatch(1).Key()
	for name, c := range map[string]struct {
		end    ending
		change func(*assignment)
		holds  func(*neighbour) bool
	}{
		"a complaint outlasts an edit": {complaint, paced, func(n *neighbour) bool { return n.suspicion.any() }},
		"a limit does not":             {overLimit, paced, func(n *neighbour) bool { return len(n.limits) == 0 }},
		"another router has proven nothing": {complaint, func(a *assignment) { a.router.ASN++ }, func(n *neighbour) bool {
			return !n.suspicion.any() && !n.accepted(n.table[old])
		}},
		"a rule that another node found explains a failure": {complaint, func(a *assignment) {
			a.keptOff = []wanted.Withheld{{Key: hostMatch(3).Key(), Code: wanted.RefusedQuarantined}}
		}, func(n *neighbour) bool { return len(n.suspicion.quarantined) == 0 }},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSessions(t)
			s.want(1)
			s.up()
			s.write()
			s.wait(time.Minute)
			s.want(1, 2, 3)
			s.write()
			tried := hostMatch(2).Key()
			s.n.suspicion = suspicion{trial: map[flowspec.Key]bool{tried: true}, failed: tried, failures: mostFailures - 1}
			s.n.ended(c.end, s.now())
			a := *s.n.assigned
			c.change(&a)
			s.n.assign(&a)
			s.n.takeAssignment(s.now())
			if s.n.followEnd(s.now()); !c.holds(s.n) {
				t.Errorf("suspicion is %+v, and %d limits are known", s.n.suspicion, len(s.n.limits))
			}
		})
	}
}
