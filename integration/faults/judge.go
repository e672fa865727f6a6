package faults

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
)

const (
	// propagationGrace is how long after the response to a write a rule may take to reach or leave
	// a router. It allows for a loss of the leader and for a slow machine.
	grace = 20 * time.Second
	// gracefulRestartTime is how long a router retains the rules of a speaker that has disappeared
	// (RFC 4724).
	helperTime = 60 * time.Second
	// clockSkew is how much earlier than its lifetime a rule may expire. A new leader continues
	// from its estimate of the previous leader's clock, or of an earlier leader's clock if it was
	// restarted. After many restarts, 28 ms were measured.
	clockSkew = 100 * time.Millisecond
)

// ruleLifecycle pairs the writes that started and ended a mitigation or one of its rules, as the
// clients observed them.
type life struct {
	// start and end are the acknowledged writes that started and ended the rules. end is nil if no
	// write ended them.
	start, end *write
	// shared is true if another mitigation has a rule with the same key.
	shared bool
}

// buildLifecycles pairs the successful starts with their withdrawals, and returns the lifecycles by
// mitigation ID and by rule key.
func (b *book) lives() (map[string]*life, map[flowspec.Key]*life) {
	byID, byKey := make(map[string]*life), make(map[flowspec.Key]*life)
	for _, x := range b.writes {
		if x.withdra || x.refused != "" {
			continue
		}
		if known := byID[x.id]; known != nil {
			// Several starts returned this mitigation. Keep the one with the lowest log index.
			if x.index > 0 && (known.start.index == 0 || x.index < known.start.index) {
				known.start = x
			}
			continue
		}
		m := &life{start: x}
		byID[x.id] = m
		for _, k := range x.keys {
			if other := byKey[k]; other != nil {
				other.shared, m.shared = true, true
			}
			byKey[k] = m
		}
	}
	for _, x := range b.writes {
		successfulWithdrawal := x.withdra && x.refused == ""
		if m := byID[x.id]; m != nil && successfulWithdrawal && m.end == nil {
			m.end = x
		}
	}
	for _, x := range b.links {
		// Adding a link ends the mitigation's original rule and starts the narrower rules.
		m := byID[x.id]
		byKey[m.start.keys[0]] = &life{start: m.start, end: x}
		for _, k := range x.keys {
			byKey[k] = &life{start: x, end: m.end}
		}
	}
	return byID, byKey
}

// requiredUntil returns the time until which the rules must be present: the earliest of now, the
// call that ended them, and their earliest possible expiry.
func (m *life) due(now time.Time) time.Time {
	until := now
	if m.end != nil {
		until = m.end.invoke
	}
	if e := m.start.invoke.Add(m.start.lifetime - clockSkew); e.Before(until) {
		until = e
	}
	return until
}

// endedAt returns the time at which the clients knew that the rules had been withdrawn or had
// expired. It returns zero if the rules are still active.
func (m *life) over(now time.Time) time.Time {
	var at time.Time
	if m.end != nil {
		at = m.end.respond
	}
	if e := m.start.respond.Add(m.start.lifetime); e.Before(now) && (at.IsZero() || e.Before(at)) {
		at = e
	}
	return at
}

// withdrawalDeadline returns the time until which a node may still announce rules that ended at t.
// The deadline is propagationGrace after t or, if the node was impaired, after its recovery. It is
// capped at the mitigation's expiry plus gracefulRestartTime and propagationGrace.
func (b *book) bound(m *life, t time.Time, at netip.Addr) time.Time {
	bound := t.Add(grace)
	for changed := true; changed; {
		changed = false
		for _, s := range b.impaired {
			otherNode := s.node.IsValid() && s.node != at
			endedEarlier := !s.end.IsZero() && s.end.Before(t)
			if otherNode || s.start.After(bound) || endedEarlier {
				continue
			}
			end := s.end.Add(grace)
			if s.end.IsZero() {
				end = time.Now()
			}
			if end.After(bound) {
				bound, changed = end, true
			}
		}
	}
	if latest := m.start.respond.Add(m.start.lifetime + helperTime + grace); latest.Before(bound) {
		return latest
	}
	return bound
}

// ruleTrace records when, and from which nodes, one router held one rule.
type trace struct {
	// anyNode records when the first node announced the rule and when the last one stopped.
	any   []edge
	of    map[netip.Addr][]edge // transitions of each node
	nodes map[netip.Addr]bool   // nodes that announce the rule now
	// twoNodesAt is the first time at which two nodes announced the rule.
	twice time.Time
	// threeNodesAt is the first time at which three nodes announced the rule.
	thrice time.Time
	// withdrawals lists the explicit withdrawals, excluding rules lost with a session.
	pulled []routers.Heard
}

// transition is a moment at which a rule became announced or stopped being announced.
type edge struct {
	at time.Time
	on bool
}

// setAnnounced records that a node started or stopped announcing the rule at the given time.
func (t *trace) set(at time.Time, node netip.Addr, on bool) {
	if t.nodes[node] == on {
		return
	}
	before := len(t.nodes)
	if on {
		t.nodes[node] = true
	} else {
		delete(t.nodes, node)
	}
	t.of[node] = append(t.of[node], edge{at, on})
	if len(t.nodes) > 1 && t.twice.IsZero() {
		t.twice = at
	}
	if len(t.nodes) > 2 && t.thrice.IsZero() {
		t.thrice = at
	}
	if (before > 0) != (len(t.nodes) > 0) {
		t.any = append(t.any, edge{at, on})
	}
}

// buildTraces replays the router's events and returns a trace for each rule key.
func (v *witness) traces() map[flowspec.Key]*trace {
	out := make(map[flowspec.Key]*trace)
	for _, h := range v.heard {
		if h.Kind == routers.SessionDown && v.clears {
			for _, t := range out {
				t.set(h.At, h.From, false)
			}
		}
		if h.Kind == routers.SessionUp || h.Kind == routers.SessionDown {
			continue
		}
		t := out[h.Key]
		if t == nil {
			t = &trace{of: make(map[netip.Addr][]edge), nodes: make(map[netip.Addr]bool)}
			out[h.Key] = t
		}
		t.set(h.At, h.From, h.Kind == routers.Announced)
		if h.Kind == routers.Withdrawn {
			t.pulled = append(t.pulled, h)
		}
	}
	return out
}

// timeInState returns how long during [from, to] the rule was announced (if on is true) or not
// announced (if on is false).
func sum(edges []edge, from, to time.Time, on bool) time.Duration {
	var total time.Duration
	state, since := false, from
	for _, e := range append(slices.Clone(edges), edge{to, false}) {
		at := e.at
		if at.After(to) {
			at = to
		}
		if at.After(since) {
			if state == on {
				total += at.Sub(since)
			}
			since = at
		}
		if state = e.on; e.at.After(to) {
			break
		}
	}
	return total
}

// Finish stops the clients, waits for the routers to converge, and returns the evaluation of the
// run.
func (w *World) Finish(ctx context.Context) (Score, error) {
	w.work.quiesce()
	if err := w.calm(ctx); err != nil {
		return Score{}, err
	}
	last, cancel := context.WithTimeout(ctx, calmWithin)
	defer cancel()
	for _, n := range w.nodes {
		if err := routers.Until(last, look, func(ctx context.Context) error {
			if !w.work.readAt(ctx, n) {
				return fmt.Errorf("%s does not tell what is active at the end", n.id)
			}
			return nil
		}); err != nil {
			return Score{}, err
		}
	}
	settled := w.settle(ctx)
	w.book.mu.Lock()
	defer w.book.mu.Unlock()
	s := w.book.judge(time.Now())
	if settled != nil {
		s.Findings = append(s.Findings, settled.Error())
	}
	s.Faults = w.tally
	s.Gaps = slices.Sorted(slices.Values(w.gaps))
	s.Stalls = w.stalls
	return s, nil
}

// waitForExpectedRules waits until each rule that a router has seen is either active and announced
// by every node, or ended and announced by none. It ignores rules that are close to their expiry.
func (w *World) settle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*grace)
	defer cancel()
	return routers.Until(ctx, look, func(context.Context) error {
		w.book.mu.Lock()
		defer w.book.mu.Unlock()
		now := time.Now()
		byID, _ := w.book.lives()
		want := make(map[flowspec.Key]bool)
		unsure := make(map[flowspec.Key]bool) // rules close to their expiry
		for _, m := range byID {
			for _, k := range m.start.keys {
				if m.over(now).IsZero() {
					want[k] = true
				}
				if e := m.start.respond.Add(m.start.lifetime); now.Sub(e).Abs() < grace {
					unsure[k] = true
				}
			}
		}
		for _, v := range w.book.witnesses {
			for k, t := range v.traces() {
				if !want[k] && len(t.nodes) > 0 && !unsure[k] {
					return fmt.Errorf("at the end %s still has %x", v.name, string(k))
				}
				if want[k] && len(t.nodes) != len(w.nodes) && !unsure[k] {
					return fmt.Errorf("at the end %s has %x of %d nodes", v.name, string(k), len(t.nodes))
				}
			}
		}
		return nil
	})
}

// evaluate checks the recorded writes, reads and router events against each other, and returns the
// score. The caller must hold mu.
func (b *book) judge(now time.Time) Score {
	s := Score{Findings: slices.Clone(b.problems), Reads: len(b.reads), Links: len(b.links)}
	byID, byKey := b.lives()
	for _, x := range b.writes {
		if x.refused == "" {
			s.Writes++
		}
		if x.refused != "" && x.refused != "mitigation_over" {
			s.find("client %d was refused: %s %s: %s", x.client, x.slot, x.id, x.refused)
		}
	}
	b.judgeReads(&s, byID)
	for _, v := range b.witnesses {
		s.Updates += len(v.heard)
		traces := v.traces()
		b.judgeUpdates(&s, v, byKey)
		for k, t := range traces {
			m := byKey[k]
			if m == nil {
				s.Unasked++
				s.find("%s heard %x, which nobody asked for", v.name, string(k))
				continue
			}
			if !m.shared {
				b.judgeRule(&s, v, k, t, m, now)
				b.judgeAnswer(&s, v, t, m, now)
			}
		}
		for k, m := range byKey {
			if traces[k] == nil && m.due(now).Sub(m.start.respond) > grace {
				s.Absent += m.due(now).Sub(m.start.respond.Add(grace))
				s.find("%s never heard %x of %s", v.name, string(k), m.start.id)
			}
		}
	}
	if slot := contradiction(b.writes); slot != "" {
		s.find("no order explains the answers to the writes of %q", slot)
	} else {
		s.Linearizable = true
	}
	return s
}

// checkRule checks one router's trace of a rule that belongs to a single mitigation. It counts
// premature withdrawals, the time for which the rule was missing, and the time for which it
// remained after its deadline.
func (b *book) judgeRule(s *Score, v *witness, k flowspec.Key, t *trace, m *life, now time.Time) {
	until := m.due(now)
	for _, h := range t.pulled {
		if h.At.Before(until) {
			s.WrongWithdrawals++
			s.find("%s: %s withdrew %x of %s at %s, which is due until %s", v.name, h.From, string(k), m.start.id,
				h.At.Format(stamp), until.Format(stamp))
		}
	}
	from := b.standsFrom(t, m)
	if from.Before(until) {
		absent := sum(t.any, from, until, false)
		for _, d := range b.dark {
			end := d.end
			if end.IsZero() {
				end = now
			}
			if lo, hi := later(d.start, from), earlier(end, until); lo.Before(hi) {
				absent -= sum(t.any, lo, hi, false)
				s.Dark += sum(t.any, lo, hi, false)
			}
		}
		if absent > 0 {
			s.Absent += absent
			s.find("%s was %v without %x of %s: %v", v.name, absent, string(k), m.start.id, t.any)
		}
	}
	over := m.over(now)
	if over.IsZero() {
		return
	}
	for node, edges := range t.of {
		bound := b.bound(m, over, node)
		if late := sum(edges, bound, now, true); bound.Before(now) && late > 0 {
			s.PastBound += late
			s.find("%s had %x of %s from %s %v past %s", v.name, string(k), m.start.id, node, late, bound.Format(stamp))
		}
	}
}

// requiredFrom returns the time from which a router must hold a rule without interruption.
func (b *book) standsFrom(t *trace, m *life) time.Time {
	from := m.start.respond.Add(grace)
	if !t.twice.IsZero() && t.twice.Before(from) {
		if !t.thrice.IsZero() {
			from = earlier(from, t.thrice)
		}
		if !b.twoAtOnce(t.twice, from) {
			from = t.twice // Once two nodes announce the rule, it survives the loss of either one.
		}
	}
	return from
}

// twoNodesImpairedAtOnce reports whether the fault periods of two different nodes overlap within
// [from, to]. A rule that only these two had announced then disappears until the third node
// announces it. A follower learns of a commit up to about 0.2 s after the leader.
func (b *book) twoAtOnce(from, to time.Time) bool {
	for i, x := range b.impaired {
		for _, y := range b.impaired[:i] {
			lo, hi := later(later(x.start, y.start), from), to
			for _, end := range []time.Time{x.end, y.end} {
				if !end.IsZero() {
					hi = earlier(hi, end)
				}
			}
			differentNodes := x.node.IsValid() && y.node.IsValid() && x.node != y.node
			if differentNodes && !hi.Before(lo) {
				return true
			}
		}
	}
	return false
}

// checkReads checks each read against the writes by log index. A read must list the unexpired
// mitigations that had started and had not been withdrawn at its index, and must not list those
// that started later or were withdrawn.
func (b *book) judgeReads(s *Score, lives map[string]*life) {
	for _, r := range b.reads {
		for id, m := range lives {
			if m.start.index == 0 {
				continue // A signal started this mitigation, and verdicts have no log index.
			}
			began := m.start.index <= r.index
			ended := m.end != nil && m.end.index != 0 && m.end.index <= r.index
			mayBeOver := r.at.After(m.start.invoke.Add(m.start.lifetime - clockSkew))
			mustBeActive := began && !ended && !mayBeOver
			switch {
			case mustBeActive && !r.active[id]:
				s.Lost++
				s.find("%s at index %d does not show %s, which began at %d", r.node, r.index, id, m.start.index)
			case (!began || ended) && r.active[id]:
				s.Lost++
				s.find("%s at index %d shows %s, which began at %d and was withdrawn", r.node, r.index, id, m.start.index)
			}
		}
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
