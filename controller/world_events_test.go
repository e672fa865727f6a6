package controller

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// detector is a simulated source of signals, with its kinds of misbehaviour.
type detector struct {
	name    string
	liar    bool // reports wrong targets, wrong vectors and reused sequence numbers
	doubles bool // sends some signals twice
	slow    bool // delays some signals, which reorders them
	forgets bool // loses some end signals
	dead    bool
}

// realAttack is the ground truth of a simulated attack: its targets, traffic and duration. It
// pulses if pause is not zero.
type realAttack struct {
	name        string
	from, to    time.Duration
	beat, pause time.Duration // duration of a pulse, and time between two pulses
	targets     []netip.Prefix
	shape       attack.Signal // vector, protocols, ports and rates
	views       []*view
}

// view is an attack as one detector sees it.
type view struct {
	of         *realAttack
	by         *detector
	id         string
	seq        uint64
	every      time.Duration
	confidence float64
	reported   bool // whether a start was reported since the last end
}

// scheduleEvents schedules the attacks, operator requests, document changes and failures of the
// simulation.
func (w *world) scheduleEvents() {
	r := w.r
	for i, name := range []string{"flowmon", "fastnet", "honeypot"} {
		w.detectors = append(w.detectors, &detector{
			name: name, liar: i == 2 || r.IntN(6) == 0, doubles: r.IntN(3) == 0, slow: r.IntN(3) == 0, forgets: r.IntN(4) == 0,
		})
	}
	for range 24 + r.IntN(40) {
		w.at(time.Duration(r.Int64N(int64(worldLength*3/4))), w.startAttack)
	}
	w.repeat(20*time.Minute, w.changeDocuments)
	w.repeat(25*time.Minute, w.operate)
	w.repeat(40*time.Minute, w.loseLeaderIfAny)
	w.repeat(2*time.Hour, w.changeRestrictions)
	w.repeat(4*time.Minute, w.answerPending)
	w.repeat(50*time.Minute, w.holdBack)
	w.repeat(2*time.Hour, w.restartOne)
	w.repeat(90*time.Minute, w.killDetector)
	w.repeat(3*time.Hour, func() { w.checks.failed = w.checks.checkReplicasAgree() })
}

// repeat calls the function repeatedly, at random intervals whose mean is roughly the given
// duration.
func (w *world) repeat(every time.Duration, do func()) {
	w.after(every/8+time.Duration(w.r.Int64N(int64(every*2))), func() {
		if w.checks.failed == nil {
			do()
		}
		w.repeat(every, do)
	})
}

func (w *world) loseLeaderIfAny() {
	if w.leader != nil {
		w.note("the leader is lost")
		w.loseLeader()
	}
}

// holdBack stops one follower from applying new entries for a while.
func (w *world) holdBack() {
	p := w.replicas[w.r.IntN(len(w.replicas))]
	if w.leader == nil || p == w.leader || p == w.shadow || p.paused {
		return
	}
	p.paused = true
	w.note("%s is held back", p.name)
	name := p.name
	w.after(time.Duration(w.r.Int64N(int64(20*time.Minute))), func() {
		for _, p := range w.replicas {
			if p.name == name {
				w.checks.addFailure(p.catchUp())
			}
		}
	})
}

func (w *world) restartOne() {
	p := w.replicas[w.r.IntN(len(w.replicas))]
	w.note("%s restarts", p.name)
	if p == w.leader || p == w.shadow {
		if w.leader == nil {
			return
		}
		w.loseLeader()
	}
	w.checks.addFailure(p.restart())
}

// killDetector stops a random detector, for an hour or permanently. It sends no end signals for the
// attacks that it reported.
func (w *world) killDetector() {
	d := pick(w.r, w.detectors...)
	if d.dead {
		return
	}
	d.dead = true
	w.note("detector %s dies", d.name)
	if w.r.IntN(4) > 0 {
		w.after(time.Hour, func() { d.dead = false })
	}
}

// startAttack starts a random attack.
func (w *world) startAttack() {
	r := w.r
	if r.IntN(10) == 0 {
		w.startAttacksOnNeighbours()
		return
	}
	a := w.newAttack()
	a.to = a.from + pick(r, 4*time.Minute, 20*time.Minute, time.Hour, 3*time.Hour, 6*time.Hour, 10*time.Hour)*time.Duration(2+r.IntN(3))/3
	if r.IntN(3) == 0 {
		a.beat, a.pause = time.Duration(1+r.IntN(8))*time.Minute, time.Duration(1+r.IntN(12))*time.Minute
		if a.to-a.from > time.Hour {
			a.beat, a.pause = 4*a.beat, 2*a.pause
		}
	}
	if r.IntN(8) == 0 {
		w.carpet(a)
	} else {
		w.chooseTargets(a)
	}
	w.chooseTraffic(a)
	w.startDetection(a)
	if r.IntN(3) == 0 { // later, change its targets or traffic, or shrink it
		w.at(a.from+time.Duration(r.Int64N(int64(a.to-a.from))), func() {
			switch w.r.IntN(3) {
			case 0:
				w.chooseTargets(a)
			case 1:
				w.chooseTraffic(a)
			default:
				w.shrink(a)
			}
			w.note("attack %s goes on against %v: %s", a.name, a.targets, a.shape.Vector)
		})
	}
}

// newAttack registers an attack that starts now and has no targets or traffic yet.
func (w *world) newAttack() *realAttack {
	a := &realAttack{name: fmt.Sprint("a", len(w.attacks)), from: w.now}
	w.attacks = append(w.attacks, a)
	return a
}

// startDetection makes the first detector, and possibly others, observe the attack.
func (w *world) startDetection(a *realAttack) {
	r := w.r
	w.note("attack %s on %v: %s until %s, pulses of %s with pauses of %s", a.name, a.targets, a.shape.Vector, a.to, a.beat, a.pause)
	for i, d := range w.detectors {
		if i > 0 && r.IntN(3) > 0 {
			continue
		}
		v := &view{of: a, by: d, id: a.name, every: pick(r, 30*time.Second, time.Minute, 2*time.Minute, 5*time.Minute), confidence: pick(r, 0, 0.2, 0.6, 0.95)}
		if a.to-a.from > time.Hour && r.IntN(6) > 0 {
			v.every = pick(r, 3*time.Minute, 5*time.Minute, 10*time.Minute)
		}
		a.views = append(a.views, v)
		w.after(time.Duration(r.Int64N(int64(30*time.Second))), func() { w.observe(v) })
	}
}

// chooseTargets sets random targets, mostly single addresses of one customer.
func (w *world) chooseTargets(a *realAttack) {
	r := w.r
	a.targets = nil
	cs := w.model.customers()
	c := &inventory.Customer{}
	if len(cs) > 0 {
		c = pick(r, cs...)
	}
	space := region(pick(r, flowspec.IPv4, flowspec.IPv6))
	if len(c.Official) > 0 {
		space = pick(r, c.Official...)
	}
	whole := space.Addr().BitLen() - space.Bits()
	for range pick(r, 1, 1, 1, 2, 5) {
		p := netip.PrefixFrom(addressIn(r, space), space.Addr().BitLen())
		if r.IntN(3) == 0 {
			p = narrower(r, space, whole/3, whole)
		}
		if !slices.Contains(a.targets, p) {
			a.targets = append(a.targets, p)
		}
	}
}

// chooseTraffic sets a random vector, rate and packet properties.
func (w *world) chooseTraffic(a *realAttack) {
	r := w.r
	vs := attack.Vectors()
	s := attack.Signal{Vector: vs[r.IntN(len(vs))].Name, BitsPerSecond: pick(r, 1e7, 1e9, 4e10), PacketsPerSecond: pick(r, 1e3, 1e6)}
	if s.Vector == attack.VectorUnknown || s.Vector == attack.VectorCarpetBombing || r.IntN(10) == 0 {
		// Other vectors imply their protocol.
		s.Protocols = pick(r, []uint8{17}, []uint8{6}, []uint8{6, 17}, nil)
	}
	switch r.IntN(6) {
	case 0:
		if s.Vector != attack.VectorGREFlood && s.Vector != attack.VectorICMPFlood || r.IntN(4) == 0 {
			s.DestinationPorts = pick(r, []flowspec.Range{{Lo: 80, Hi: 80}, {Lo: 443, Hi: 443}}, []flowspec.Range{{Lo: uint64(r.IntN(1000)), Hi: 2000}})
		}
	case 1:
		s.PacketLengths = []flowspec.Range{{Lo: 60, Hi: uint64(100 + r.IntN(1400))}}
	}
	if r.IntN(8) == 0 {
		s.SourcePrefixes = []netip.Prefix{pick(r, pfx("203.0.113.0/24"), pfx("198.18.3.0/24"))}
		if !a.targets[0].Addr().Is4() {
			s.SourcePrefixes = []netip.Prefix{pick(r, pfx("2001:db8:f000::/40"), pfx("2001:db8::/50"))}
		}
	}
	a.shape = s
}

// isActiveAt reports whether the attack sends traffic at t.
func (a *realAttack) isActiveAt(t time.Duration) bool {
	return t < a.to && (a.pause == 0 || (t-a.from)%(a.beat+a.pause) < a.beat)
}

// observe makes a detector report the current state of an attack, and schedules its next
// observation.
func (w *world) observe(v *view) {
	on := v.of.isActiveAt(w.now)
	if v.by.dead {
		v.reported = v.reported && on // a dead detector loses its state
	} else {
		switch {
		case on && !v.reported:
			v.reported = true
			w.report(v, attack.SignalStart)
		case on:
			w.report(v, attack.SignalUpdate)
		case v.reported:
			v.reported = false
			if v.by.forgets && w.r.IntN(2) == 0 {
				w.note("%s loses the end of %s", v.by.name, v.id)
				break
			}
			w.report(v, attack.SignalEnd)
			if w.r.IntN(4) == 0 { // report the next pulse under a new attack ID
				v.id, v.seq = v.id+"'", 0
			}
		}
	}
	if w.now < v.of.to+time.Minute {
		next := v.every
		if v.of.pause > 0 {
			next = min(next, v.of.beat, v.of.pause)
		}
		w.after(next, func() { w.observe(v) })
	}
}

// report sends a signal for the attack, subject to the detector's misbehaviour.
func (w *world) report(v *view, k attack.SignalKind) {
	r := w.r
	v.seq++
	s := v.of.shape
	s.Source, s.AttackID, s.Seq, s.Kind, s.Confidence = v.by.name, v.id, v.seq, k, v.confidence
	s.Targets, s.DetectedAt = slices.Clone(v.of.targets), w.wall()
	if r.IntN(16) == 0 { // occasionally report an additional target
		s.Targets = append(s.Targets, narrower(r, region(pick(r, flowspec.IPv4, flowspec.IPv6)), 8, 14))
	}
	if r.IntN(16) == 0 && len(s.Targets) > 1 {
		s.Targets = s.Targets[:1]
	}
	s.Drill = r.IntN(60) == 0
	if w.fault.proposals {
		w.propose(v, &s)
	}
	if v.by.liar && r.IntN(5) == 0 {
		w.lie(&s)
	}
	delay := time.Duration(r.IntN(300)) * time.Millisecond
	if v.by.slow && r.IntN(6) == 0 {
		delay = time.Duration(r.Int64N(int64(4 * time.Minute)))
	}
	w.send(v.by, &s, delay)
	if v.by.doubles && r.IntN(6) == 0 {
		w.send(v.by, &s, delay+time.Duration(r.Int64N(int64(time.Minute))))
	}
}

// lie falsifies a signal in a random way.
func (w *world) lie(s *attack.Signal) {
	r := w.r
	switch r.IntN(8) {
	case 0: // a target of another customer, or of none
		s.Targets = []netip.Prefix{narrower(r, region(pick(r, flowspec.IPv4, flowspec.IPv6)), 0, 14)}
	case 1: // a protected target
		if p := pick(r, w.model.protected...); p.Bits() > 8 {
			s.Targets = []netip.Prefix{p}
		}
	case 2:
		s.Targets = []netip.Prefix{pick(r, pfx("0.0.0.0/0"), pfx("::/0"), pfx("198.18.0.0/15"), pfx("224.0.0.1/32"))}
	case 3: // a reused sequence number
		s.Seq = max(1, s.Seq-1)
	case 4:
		s.Vector = "made_up"
	case 5:
		s.Protocols, s.SourcePorts = []uint8{6, 17, 1}, []flowspec.Range{{Lo: 7, Hi: 9}}
	case 6:
		s.Kind = attack.SignalEnd
	case 7: // another attack's ID
		if len(w.attacks) > 0 {
			s.AttackID, s.Seq = pick(r, w.attacks...).name, uint64(1+r.IntN(1000))
		}
	}
}

func (w *world) send(by *detector, s *attack.Signal, delay time.Duration) {
	l := inFlightSignal{from: by, sig: *s}
	w.after(delay, func() {
		if w.leader == nil { // without a leader, the detector usually retries
			w.resend(l)
			return
		}
		w.inFlight = append(w.inFlight, l)
	})
}

// operate submits a random operator request.
func (w *world) operate() {
	r := w.r
	m := w.anyActive()
	if cs := w.model.customers(); w.fault.latest && r.IntN(12) == 0 && len(cs) > 0 {
		w.move(pick(r, cs...))
		return
	}
	if m != nil && w.fault.latest && r.IntN(4) == 0 {
		w.submit(pick(r, people()...), w.randomChangeRequest(m))
		return
	}
	switch n := r.IntN(12); {
	case n < 5 || m == nil:
		a := &realAttack{}
		w.chooseTargets(a)
		order := &decide.StartRequest{Targets: a.targets, Action: w.action(), Lifetime: w.lifetime(), Match: w.match(a.targets[0])}
		if r.IntN(4) == 0 {
			order.Action, order.Match = attack.Action{Kind: attack.RTBH}, flowspec.Match{}
		}
		if r.IntN(5) == 0 { // redirect to a scrubber
			order.Action = attack.Action{Kind: attack.RedirectIP, Address: addressIn(r, region(familyOf(a.targets[0])))}
		}
		if r.IntN(4) == 0 {
			order.Groups = []string{pick(r, "edge", "transit")}
		}
		order.BreakGlass = r.IntN(6) == 0
		if m != nil && r.IntN(3) == 0 { // overlap with an active mitigation
			order.Targets = slices.Clone(m.Targets)
			if order.Match.Family = familyOf(m.Targets[0]); len(order.Match.Components) == 0 {
				order.Match = flowspec.Match{}
			}
		}
		if w.last != nil && r.IntN(3) == 0 { // repeat the last request
			order = w.last
		}
		w.last = order
		w.submit(pick(r, people()...), order)
	case n < 8:
		w.submit(operator, &decide.WithdrawRequest{ID: m.ID})
	case n < 11:
		w.submit(pick(r, people()...), &decide.ExtendRequest{ID: m.ID, Lifetime: pick(r, 10*time.Second, 10*time.Minute, 2*time.Hour)})
	case r.IntN(4) > 0:
		w.submit(pick(r, people()...), &decide.WithdrawAllRequest{Customer: m.Customer, BreakGlass: r.IntN(4) == 0})
	default:
		w.submit(pick(r, people()...), &decide.WithdrawAllRequest{Freeze: r.IntN(2) == 0, FreezeFor: 10 * time.Minute})
	}
}

// randomChangeRequest returns a request that changes one or more properties of m.
func (w *world) randomChangeRequest(m *record.Mitigation) *decide.ChangeRequest {
	r := w.r
	order := &decide.ChangeRequest{ID: m.ID, Action: w.action(), BreakGlass: r.IntN(6) == 0, AtOnce: "nobody tells of a canary here"}
	if r.IntN(3) == 0 {
		order.Lifetime = w.lifetime()
	}
	switch r.IntN(4) {
	case 0:
		match := w.match(m.Targets[0])
		order.Match = &match
	case 1:
		order.Vector = pick(r, attack.Vectors()...).Name
	case 2:
		order.Targets = append(slices.Clone(m.Targets), netip.PrefixFrom(lastOf(m.Targets[0]).Next(), m.Targets[0].Bits()))[r.IntN(2):]
	default:
	}
	if order.Match != nil || order.Vector != "" || len(order.Targets) > 0 {
		order.Action = pick(r, attack.Action{}, order.Action)
	}
	return order
}

func familyOf(p netip.Prefix) flowspec.Family {
	if p.Addr().Is4() {
		return flowspec.IPv4
	}
	return flowspec.IPv6
}

func (w *world) match(p netip.Prefix) flowspec.Match {
	f := familyOf(p)
	m := flowspec.Match{Family: f}
	switch w.r.IntN(4) {
	case 0:
		m.Components = []flowspec.Component{flowspec.Proto(17)}
	case 1:
		m.Components = []flowspec.Component{flowspec.Proto(17), flowspec.Ports(flowspec.SourcePort, flowspec.One(53))}
	case 2:
		m.Components = []flowspec.Component{flowspec.Proto(6)}
	default:
		return flowspec.Match{}
	}
	if w.fault.latest && w.r.IntN(3) == 0 {
		m.Components = slices.Insert(m.Components, 0, flowspec.Source(narrower(w.r, region(f), 3, 9)))
	}
	return m
}
