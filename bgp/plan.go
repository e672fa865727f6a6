package bgp

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// plan is what may be announced at one moment, to whomever. It is shared by the neighbours and never changed.
type plan struct {
	number   uint64 // of the plans of this speaker, from 1
	revision uint64
	guard    *guard
	routes   []*judged                  // in order: most urgent first, then by key
	gone     map[flowspec.Key][]*judged // in the Set, but refused or past NotAfter: withdrawn without waiting
	whole    bool                       // no route is past its NotAfter
	ended    bool                       // the lease is over, or out: everything is withdrawn without waiting
	out      bool                       // by an operator's order
	verdicts []*judged                  // of the Set, in order of key
	classes  classes                    // of verdicts

	incompleteUntil wanted.Instant // see wanted.Set

	// steps lead from earlier plans to this one, under the same guard; the last one from the plan before it.
	steps []planStep
}

// planStep is how the routes of a plan differ from those of the one before.
type planStep struct{ removed, added []*judged }

// mostSteps is how many plans a router's goroutine may miss and still adjust its table.
const mostSteps = 512

// follow notes how p differs from the plan before it, which no other plan follows: the two share the array of their steps. Steps that are
// together longer than the routes are of no use.
func (p *plan) follow(last *plan, s planStep) {
	p.steps = append(last.steps[max(0, len(last.steps)+1-mostSteps):], s)
	size := 0
	for i, s := range slices.Backward(p.steps) {
		if size += len(s.removed) + len(s.added); size > len(p.routes)+mostSteps {
			p.steps = slices.Clone(p.steps[i+1:])
			return
		}
	}
}

// since returns how the routes of p differ from those of an earlier plan; false: that is not known.
func (p *plan) since(last *plan) (d planStep, known bool) {
	if last.number > p.number || p.number-last.number > uint64(len(p.steps)) {
		return d, false
	}
	missed := p.steps[len(p.steps)-int(p.number-last.number):]
	if len(missed) == 1 {
		return missed[0], true
	}
	changed := make(netChanges)
	for _, s := range missed {
		for _, j := range s.removed {
			changed[j]--
		}
		for _, j := range s.added {
			changed[j]++
		}
	}
	return changed.step(), true
}

// netChanges are how often each route was added, minus how often it was removed.
type netChanges map[*judged]int

// step returns the routes that were added or removed in the end.
func (c netChanges) step() (d planStep) {
	for j, n := range c {
		switch {
		case n < 0:
			d.removed = append(d.removed, j)
		case n > 0:
			d.added = append(d.added, j)
		}
	}
	return d
}

// of are the routes of one key. The caller must not change the result.
func (p *plan) of(k flowspec.Key) []*judged {
	if p.ended {
		return nil
	}
	all := (&view{verdicts: p.verdicts}).of(k)
	if len(p.gone[k]) == 0 {
		return all
	}
	return missing(p.gone[k], all)
}

// goneFor reports whether key may not be announced to group any more, whatever other groups hear.
func (p *plan) goneFor(key flowspec.Key, group string) bool {
	return p.ended || slices.ContainsFunc(p.gone[key], func(j *judged) bool { return slices.Contains(j.route.Groups, group) })
}

// heldBack is the state of j, which the router cannot hear because of no, if it is kept off the wire; else it is empty. A
// nil plan is one before the first.
func (p *plan) heldBack(j *judged, no *refusal) wanted.RouteState {
	switch {
	case no != nil:
		return wanted.RouteRefused
	case p != nil && p.out:
		return wanted.RouteOut
	case p == nil:
		return ""
	case p.ended || j.refusal == nil && slices.Contains(p.gone[j.route.Key], j):
		return wanted.RouteExpired
	default:
		return ""
	}
}

// board turns Sets into plans. It belongs to Run's goroutine.
type board struct {
	speaker *Speaker
	wg      *sync.WaitGroup
	attrs   *session.Attributes
	routers int // ever

	set      *wanted.Set // the one that verdicts and sorted were made from
	ordered  bool        // its routes are in order of key
	guard    *guard
	verdicts []*judged      // one for each route, in order of key
	sorted   []*judged      // those not refused, most urgent first, then by key
	classes  classes        // of verdicts
	first    wanted.Instant // the earliest end of a route of set, refused or not
	deadline wanted.Instant // when the plan in force has to be made anew
	inForce  bool
	out      *wanted.Out    // the order that the plan in force obeys; nil for none
	reminded wanted.Instant // when the log was last told of out; 0: not yet

	// removed and added are what changed in sorted since planned was made, unless unknown is set.
	removed, added []*judged
	unknown        bool
	planned        *plan
	plans          uint64
}

// update takes over the newest Set or makes a new plan when a deadline has passed, and says when to look again.
func (b *board) update(ctx context.Context) time.Duration {
	s := b.speaker
	s.mu.Lock()
	set := s.newest
	change := s.change
	out := s.out
	s.mu.Unlock()
	now := s.deps.Elapsed()
	b.obey(out, now)
	if set == nil {
		return recheck
	}
	if set != b.set {
		b.follow(set, change)
		b.inForce = false
	}
	if !b.inForce || now >= b.deadline {
		b.publish(ctx, b.plan(now))
		b.inForce = true
	}
	return min(recheck, max(time.Millisecond, time.Duration(b.deadline-now)))
}

// follow takes a Set over, by what changed if that is known to be little.
func (b *board) follow(set *wanted.Set, d *difference) {
	if d = b.since(set, d); d == nil || !b.sameGuard(set) {
		b.take(set)
		return
	}
	b.change(d)
	b.use(set)
}

// since returns how set differs from the Set that b has, if that is known to be little; else nil. The Set before may have been another one.
func (b *board) since(set *wanted.Set, d *difference) *difference {
	inOrder := b.ordered
	b.ordered = d != nil && d.to == set && d.ordered
	switch {
	case !inOrder || !b.ordered || b.set == nil:
		return nil
	case d.from == b.set:
		return d
	}
	hunks, few := wanted.Diff(b.set.Routes, set.Routes, fewChanges)
	if !few {
		return nil
	}
	return &difference{from: b.set, to: set, hunks: hunks, ordered: true}
}

// sameGuard reports whether the guard of b is that of set.
func (b *board) sameGuard(set *wanted.Set) bool {
	if b.set == nil || b.guard == nil {
		return false
	}
	samePrefixes := wanted.SamePrefixes(b.set.Protected, set.Protected) && wanted.SamePrefixes(b.set.Official, set.Official)
	return samePrefixes && b.set.ShortestRTBH == set.ShortestRTBH && wanted.SameServices(b.set.Upstreams, set.Upstreams)
}

// use makes set the one whose verdicts b has.
func (b *board) use(set *wanted.Set) {
	b.set = set
	b.speaker.mu.Lock()
	b.speaker.verdicts = b.verdicts
	b.speaker.mu.Unlock()
}

// take judges a Set. Verdicts of the Set before are used again while the guard stays the same.
func (b *board) take(set *wanted.Set) {
	s := b.speaker
	same := b.sameGuard(set)
	if !same {
		b.guard = s.guardOf(set)
	}
	var old []*judged
	if same {
		old = b.verdicts
	}
	before := old
	routes := slices.Clone(set.Routes)
	slices.SortStableFunc(routes, func(a, b *wanted.Route) int { return cmp.Compare(a.Key, b.Key) })
	// A new slice each time: Status reads the one before.
	b.verdicts = make([]*judged, 0, len(routes))
	b.sorted = make([]*judged, 0, len(routes))
	for _, r := range routes {
		for len(before) > 0 && before[0].route.Key < r.Key {
			before = before[1:]
		}
		j := b.verdict(r, before)
		b.verdicts = append(b.verdicts, j)
		if j.refusal == nil {
			b.sorted = append(b.sorted, j)
		}
	}
	slices.SortFunc(b.sorted, mostUrgent)
	b.classes = classes(nil).with(b.verdicts, 1)
	b.first = firstEnd(routes)
	b.removed = allowed(missing(b.verdicts, old))
	b.added = allowed(missing(old, b.verdicts))
	b.unknown = !same
	b.use(set)
}

// missing returns those of list that are not in from.
func missing(from, list []*judged) []*judged {
	has := make(map[*judged]bool, len(from))
	for _, j := range from {
		has[j] = true
	}
	return slices.DeleteFunc(slices.Clone(list), func(j *judged) bool { return has[j] })
}

// verdict is that of judge, with all that routers share.
func (b *board) verdict(r *wanted.Route, before []*judged) *judged {
	j := b.judge(r, before)
	if j.refusal == nil && j.path == nil {
		j.path = b.attrs.Path(&j.route, j.nlri, j.actions, j.tags)
	}
	return j
}

// judge judges r, or finds among the first of before, which are in order of key, that it was judged before.
func (b *board) judge(r *wanted.Route, before []*judged) *judged {
	for _, o := range before {
		if o.route.Key != r.Key {
			break
		}
		if j := o.reuse(r); j != nil {
			return j
		}
	}
	j := judge(b.guard, r)
	s := b.speaker
	if j.refusal != nil {
		s.refused.Add(1)
		s.log.Error("route refused", "key", r.Key.String(), "code", string(j.refusal.code), "why", j.refusal.sentence)
		return j
	}
	for router, no := range j.refusedAt {
		s.refused.Add(1)
		s.log.Error("route refused at a router", "router", router, "key", r.Key.String(), "code", string(no.code), "why", no.sentence)
	}
	return j
}

// guardOf makes the guard of a Set and proves it on that Set; nil, which refuses everything, if that fails.
func (s *Speaker) guardOf(set *wanted.Set) *guard {
	g, err := newGuard(set.Official, set.Protected, set.ShortestRTBH, set.Upstreams...)
	if err == nil {
		err = g.prove(set.Protected)
	}
	if err != nil {
		s.log.Error("guard cannot be used, every route is refused", "err", err)
		return nil
	}
	return g
}

// plan is what may be announced at now. It sets deadline.
func (b *board) plan(now wanted.Instant) *plan {
	b.plans++
	late := now >= b.set.LeaseUntil
	p := &plan{number: b.plans, revision: b.set.Revision, guard: b.guard, out: b.out != nil, ended: late || b.out != nil, verdicts: b.verdicts, classes: b.classes}
	last := b.planned
	b.planned = p
	b.deadline = wanted.Instant(1<<63 - 1)
	if p.ended {
		if late && len(b.set.Routes) > 0 {
			b.speaker.log.Error("lease has ended, all routes are withdrawn", "revision", p.revision)
		}
		return p
	}
	p.incompleteUntil = b.set.IncompleteUntil
	p.gone = make(map[flowspec.Key][]*judged)
	if len(b.sorted) < len(b.verdicts) {
		for _, j := range b.verdicts {
			if j.refusal != nil {
				p.gone[j.route.Key] = append(p.gone[j.route.Key], j)
			}
		}
	}
	if b.first > now {
		p.routes, p.whole = b.sorted, true
		b.deadline = min(b.set.LeaseUntil, b.first)
	} else {
		b.leaveOut(p, now)
	}
	switch {
	case last == nil || last.ended || b.unknown:
	case last.whole && p.whole:
		p.follow(last, planStep{b.removed, b.added})
	default: // routes end by themselves, too
		p.follow(last, planStep{missing(p.routes, last.routes), missing(last.routes, p.routes)})
	}
	b.removed = nil
	b.added = nil
	b.unknown = false
	return p
}

// firstEnd is the earliest NotAfter; without routes the end of all time.
func firstEnd(routes []*wanted.Route) wanted.Instant {
	first := wanted.Instant(1<<63 - 1)
	for _, r := range routes {
		first = min(first, r.NotAfter)
	}
	return first
}

// leaveOut fills the routes of p with those of sorted whose time has not passed at now. It sets deadline.
func (b *board) leaveOut(p *plan, now wanted.Instant) {
	b.deadline = b.set.LeaseUntil
	p.routes = make([]*judged, 0, len(b.sorted))
	for _, j := range b.sorted {
		if j.route.NotAfter <= now {
			p.gone[j.route.Key] = append(p.gone[j.route.Key], j)
			continue
		}
		b.deadline = min(b.deadline, j.route.NotAfter)
		p.routes = append(p.routes, j)
	}
}

// publish hands p to the neighbours, after starting and ending those that the Set adds and leaves out.
func (b *board) publish(ctx context.Context, p *plan) {
	s := b.speaker
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = p
	names := make(map[string]bool, len(b.set.Routers))
	keptOff := make(map[string][]wanted.Withheld)
	for _, k := range b.set.Withheld {
		keptOff[k.Router] = append(keptOff[k.Router], k)
	}
	for i := range b.set.Routers {
		r := &b.set.Routers[i]
		names[r.Name] = true
		m := s.neighbours[r.Name]
		if m == nil {
			m = &member{neighbour: newNeighbour(r.Name, s.cfg, s.deps, s.log)}
			b.routers++
			m.peer.label = strconv.Itoa(b.routers)
			m.turns = s.turns
			m.peer.updates = &s.updates
			if s.cfg.Restarted && p.number == 1 {
				m.rib.confirm.lost(s.deps.Elapsed()+wanted.Instant(s.cfg.holdTime(r)+s.cfg.RestartTime), true)
			}
			memberCtx, cancel := context.WithCancel(ctx)
			m.cancel = cancel
			s.neighbours[r.Name] = m
			b.wg.Go(func() { m.run(memberCtx) })
		}
		m.assign(&assignment{plan: p, router: *r, keptOff: keptOff[r.Name]})
	}
	maps.DeleteFunc(s.neighbours, func(name string, m *member) bool {
		if names[name] {
			return false
		}
		m.cancel()
		return true
	})
}
