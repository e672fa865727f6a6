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
	propagationGrace = 20 * time.Second
	// gracefulRestartTime is how long a router retains the rules of a speaker that has disappeared
	// (RFC 4724).
	gracefulRestartTime = 60 * time.Second
	// clockSkew is how much earlier than its lifetime a rule may expire. The cause is that a new
	// leader continues from its estimate of the previous leader's clock, or of an earlier leader's
	// clock if it was restarted. A skew of 28 ms was measured after many restarts.
	clockSkew = 100 * time.Millisecond
)

// ruleLifecycle pairs the writes that started and ended a mitigation or one of its rules, as the
// clients observed them.
type ruleLifecycle struct {
	// start and end are the acknowledged writes that started and ended the rules. end is nil if no
	// write ended them.
	start, end *write
	// shared is true if another mitigation has a rule with the same key.
	shared bool
}

// buildLifecycles pairs the successful starts with their withdrawals, and returns the lifecycles by
// mitigation ID and by rule key.
func (b *history) buildLifecycles() (map[string]*ruleLifecycle, map[flowspec.Key]*ruleLifecycle) {
	byID, byKey := make(map[string]*ruleLifecycle), make(map[flowspec.Key]*ruleLifecycle)
	for _, x := range b.writes {
		if x.isWithdrawal || x.refusalReason != "" {
			continue
		}
		if known := byID[x.id]; known != nil {
			// Several starts returned this mitigation. Keep the one with the lowest log index.
			if x.index > 0 && (known.start.index == 0 || x.index < known.start.index) {
				known.start = x
			}
			continue
		}
		m := &ruleLifecycle{start: x}
		byID[x.id] = m
		for _, k := range x.keys {
			if other := byKey[k]; other != nil {
				other.shared, m.shared = true, true
			}
			byKey[k] = m
		}
	}
	for _, x := range b.writes {
		successfulWithdrawal := x.isWithdrawal && x.refusalReason == ""
		if m := byID[x.id]; m != nil && successfulWithdrawal && m.end == nil {
			m.end = x
		}
	}
	for _, x := range b.linkWrites {
		// Adding a link ends the mitigation's original rule and starts the narrower rules.
		m := byID[x.id]
		byKey[m.start.keys[0]] = &ruleLifecycle{start: m.start, end: x}
		for _, k := range x.keys {
			byKey[k] = &ruleLifecycle{start: x, end: m.end}
		}
	}
	return byID, byKey
}

// requiredUntil returns the time until which the rules must be present at the routers. That is the
// earliest of three times: the current time, the call that ended the rules, and their earliest
// possible expiry.
func (m *ruleLifecycle) requiredUntil(now time.Time) time.Time {
	until := now
	if m.end != nil {
		until = m.end.calledAt
	}
	if e := m.start.calledAt.Add(m.start.lifetime - clockSkew); e.Before(until) {
		until = e
	}
	return until
}

// endedAt returns the time at which the clients knew that the rules had been withdrawn or had
// expired. It returns zero if the rules are still active.
func (m *ruleLifecycle) endedAt(now time.Time) time.Time {
	var at time.Time
	if m.end != nil {
		at = m.end.respondedAt
	}
	if e := m.start.respondedAt.Add(m.start.lifetime); e.Before(now) && (at.IsZero() || e.Before(at)) {
		at = e
	}
	return at
}

// withdrawalDeadline returns the time until which a node may still announce rules that ended at t.
// The deadline is propagationGrace after t or, if the node was impaired, after its recovery. It is
// capped at the mitigation's expiry plus gracefulRestartTime and propagationGrace.
func (b *history) withdrawalDeadline(m *ruleLifecycle, t time.Time, at netip.Addr) time.Time {
	bound := t.Add(propagationGrace)
	for changed := true; changed; {
		changed = false
		for _, s := range b.impaired {
			otherNode := s.node.IsValid() && s.node != at
			endedEarlier := !s.end.IsZero() && s.end.Before(t)
			if otherNode || s.start.After(bound) || endedEarlier {
				continue
			}
			end := s.end.Add(propagationGrace)
			if s.end.IsZero() {
				end = time.Now()
			}
			if end.After(bound) {
				bound, changed = end, true
			}
		}
	}
	if latest := m.start.respondedAt.Add(m.start.lifetime + gracefulRestartTime + propagationGrace); latest.Before(bound) {
		return latest
	}
	return bound
}

// ruleTrace records when, and from which nodes, one router held one rule.
type ruleTrace struct {
	// anyNode records when the first node announced the rule and when the last one stopped.
	anyNode    []transition
	byNode     map[netip.Addr][]transition // transitions of each node
	announcers map[netip.Addr]bool         // nodes that announce the rule now
	// twoNodesAt is the first time at which two nodes announced the rule.
	twoNodesAt time.Time
	// threeNodesAt is the first time at which three nodes announced the rule.
	threeNodesAt time.Time
	// withdrawals lists the explicit withdrawals, excluding rules lost with a session.
	withdrawals []routers.Heard
}

// transition is a moment at which a rule became announced or stopped being announced.
type transition struct {
	at        time.Time
	announced bool
}

// setAnnounced records that a node started or stopped announcing the rule at the given time.
func (t *ruleTrace) setAnnounced(at time.Time, node netip.Addr, on bool) {
	if t.announcers[node] == on {
		return
	}
	before := len(t.announcers)
	if on {
		t.announcers[node] = true
	} else {
		delete(t.announcers, node)
	}
	t.byNode[node] = append(t.byNode[node], transition{at, on})
	if len(t.announcers) > 1 && t.twoNodesAt.IsZero() {
		t.twoNodesAt = at
	}
	if len(t.announcers) > 2 && t.threeNodesAt.IsZero() {
		t.threeNodesAt = at
	}
	if (before > 0) != (len(t.announcers) > 0) {
		t.anyNode = append(t.anyNode, transition{at, on})
	}
}

// buildTraces replays the router's events and returns a trace for each rule key.
func (v *routerLog) buildTraces() map[flowspec.Key]*ruleTrace {
	out := make(map[flowspec.Key]*ruleTrace)
	for _, h := range v.events {
		if h.Kind == routers.SessionDown && v.clearsOnSessionDown {
			for _, t := range out {
				t.setAnnounced(h.At, h.From, false)
			}
		}
		if h.Kind == routers.SessionUp || h.Kind == routers.SessionDown {
			continue
		}
		t := out[h.Key]
		if t == nil {
			t = &ruleTrace{byNode: make(map[netip.Addr][]transition), announcers: make(map[netip.Addr]bool)}
			out[h.Key] = t
		}
		t.setAnnounced(h.At, h.From, h.Kind == routers.Announced)
		if h.Kind == routers.Withdrawn {
			t.withdrawals = append(t.withdrawals, h)
		}
	}
	return out
}

// timeInState returns how long a rule was in a state during the interval [from, to], according to
// its transitions. The argument on selects the state: true for announced, false for not announced.
func timeInState(edges []transition, from, to time.Time, on bool) time.Duration {
	var total time.Duration
	state, since := false, from
	for _, e := range append(slices.Clone(edges), transition{to, false}) {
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
		state = e.announced
		if e.at.After(to) {
			break
		}
	}
	return total
}

// Finish stops the clients, waits for the routers to converge, and returns the evaluation of the
// run.
func (w *World) Finish(ctx context.Context) (Score, error) {
	w.workload.stopClients()
	if err := w.waitForRecovery(ctx); err != nil {
		return Score{}, err
	}
	last, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	for _, n := range w.nodes {
		if err := routers.Until(last, pollInterval, func(ctx context.Context) error {
			if !w.workload.readActiveMitigations(ctx, n) {
				return fmt.Errorf("cannot list the active mitigations on %s at the end of the run", n.id)
			}
			return nil
		}); err != nil {
			return Score{}, err
		}
	}
	settled := w.waitForExpectedRules(ctx)
	w.history.mu.Lock()
	defer w.history.mu.Unlock()
	s := w.history.evaluate(time.Now())
	if settled != nil {
		s.Findings = append(s.Findings, settled.Error())
	}
	s.Faults = w.faultCounts
	s.Gaps = slices.Sorted(slices.Values(w.writeGaps))
	s.Stalls = w.diskStalls
	return s, nil
}

// waitForExpectedRules waits until each rule that a router has seen is either active and announced
// by every node, or ended and announced by none. It ignores rules that are close to their expiry.
func (w *World) waitForExpectedRules(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*propagationGrace)
	defer cancel()
	return routers.Until(ctx, pollInterval, func(context.Context) error {
		w.history.mu.Lock()
		defer w.history.mu.Unlock()
		now := time.Now()
		byID, _ := w.history.buildLifecycles()
		want := make(map[flowspec.Key]bool)
		unsure := make(map[flowspec.Key]bool) // rules close to their expiry
		for _, m := range byID {
			for _, k := range m.start.keys {
				if m.endedAt(now).IsZero() {
					want[k] = true
				}
				if e := m.start.respondedAt.Add(m.start.lifetime); now.Sub(e).Abs() < propagationGrace {
					unsure[k] = true
				}
			}
		}
		for _, v := range w.history.routerLogs {
			for k, t := range v.buildTraces() {
				if !want[k] && len(t.announcers) > 0 && !unsure[k] {
					return fmt.Errorf("at the end of the run, %s still has rule %x", v.name, string(k))
				}
				if want[k] && len(t.announcers) != len(w.nodes) && !unsure[k] {
					return fmt.Errorf("at the end of the run, %s has rule %x from only %d nodes", v.name, string(k), len(t.announcers))
				}
			}
		}
		return nil
	})
}

// evaluate checks the recorded writes, reads and router events against each other, and returns the
// score. The caller must hold mu.
func (b *history) evaluate(now time.Time) Score {
	s := Score{Findings: slices.Clone(b.problems), Reads: len(b.reads), Links: len(b.linkWrites)}
	byID, byKey := b.buildLifecycles()
	for _, x := range b.writes {
		if x.refusalReason == "" {
			s.Writes++
		}
		if x.refusalReason != "" && x.refusalReason != "mitigation_over" {
			s.addFinding("client %d was refused: %s %s: %s", x.client, x.slot, x.id, x.refusalReason)
		}
	}
	b.checkReads(&s, byID)
	for _, v := range b.routerLogs {
		s.Updates += len(v.events)
		traces := v.buildTraces()
		b.checkAdvertisements(&s, v, byKey)
		for k, t := range traces {
			m := byKey[k]
			if m == nil {
				s.Unasked++
				s.addFinding("%s received rule %x, which no client requested", v.name, string(k))
				continue
			}
			if !m.shared {
				b.checkRule(&s, v, k, t, m, now)
				b.checkEndedRuleHolders(&s, v, t, m, now)
			}
		}
		for k, m := range byKey {
			if traces[k] == nil && m.requiredUntil(now).Sub(m.start.respondedAt) > propagationGrace {
				s.Absent += m.requiredUntil(now).Sub(m.start.respondedAt.Add(propagationGrace))
				s.addFinding("%s never received rule %x of %s", v.name, string(k), m.start.id)
			}
		}
	}
	if slot := findNonLinearizableSlot(b.writes); slot != "" {
		s.addFinding("the writes to slot %q are not linearizable", slot)
	} else {
		s.Linearizable = true
	}
	return s
}

// checkRule checks one router's trace of a rule that belongs to a single mitigation. It counts
// premature withdrawals, the time for which the rule was missing, and the time for which it
// remained after its deadline.
func (b *history) checkRule(s *Score, v *routerLog, k flowspec.Key, t *ruleTrace, m *ruleLifecycle, now time.Time) {
	until := m.requiredUntil(now)
	for _, h := range t.withdrawals {
		if h.At.Before(until) {
			s.WrongWithdrawals++
			s.addFinding("%s: %s withdrew rule %x of %s at %s, but the rule was required until %s", v.name, h.From, string(k), m.start.id,
				h.At.Format(timeLayout), until.Format(timeLayout))
		}
	}
	from := b.requiredFrom(t, m)
	if from.Before(until) {
		absent := timeInState(t.anyNode, from, until, false)
		for _, d := range b.outages {
			end := d.end
			if end.IsZero() {
				end = now
			}
			if lo, hi := laterTime(d.start, from), earlierTime(end, until); lo.Before(hi) {
				absent -= timeInState(t.anyNode, lo, hi, false)
				s.Dark += timeInState(t.anyNode, lo, hi, false)
			}
		}
		if absent > 0 {
			s.Absent += absent
			s.addFinding("%s spent %v without rule %x of %s: %v", v.name, absent, string(k), m.start.id, t.anyNode)
		}
	}
	over := m.endedAt(now)
	if over.IsZero() {
		return
	}
	for node, edges := range t.byNode {
		bound := b.withdrawalDeadline(m, over, node)
		if late := timeInState(edges, bound, now, true); bound.Before(now) && late > 0 {
			s.PastBound += late
			s.addFinding("%s kept rule %x of %s from %s for %v after the deadline %s", v.name, string(k), m.start.id, node, late, bound.Format(timeLayout))
		}
	}
}

// requiredFrom returns the time from which a router must hold a rule without interruption.
func (b *history) requiredFrom(t *ruleTrace, m *ruleLifecycle) time.Time {
	from := m.start.respondedAt.Add(propagationGrace)
	if !t.twoNodesAt.IsZero() && t.twoNodesAt.Before(from) {
		if !t.threeNodesAt.IsZero() {
			from = earlierTime(from, t.threeNodesAt)
		}
		if !b.twoNodesImpairedAtOnce(t.twoNodesAt, from) {
			from = t.twoNodesAt // Once two nodes announce the rule, it survives the loss of either one.
		}
	}
	return from
}

// twoNodesImpairedAtOnce reports whether the fault periods of two different nodes overlap within
// [from, to]. A rule that only these two nodes had announced then disappears until the third node
// announces it. The third node may be late because a follower learns of a commit up to about 0.2 s
// after the leader.
func (b *history) twoNodesImpairedAtOnce(from, to time.Time) bool {
	for i, x := range b.impaired {
		for _, y := range b.impaired[:i] {
			lo, hi := laterTime(laterTime(x.start, y.start), from), to
			for _, end := range []time.Time{x.end, y.end} {
				if !end.IsZero() {
					hi = earlierTime(hi, end)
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
func (b *history) checkReads(s *Score, lives map[string]*ruleLifecycle) {
	for _, r := range b.reads {
		for id, m := range lives {
			if m.start.index == 0 {
				continue // A signal started this mitigation, and verdicts have no log index.
			}
			began := m.start.index <= r.index
			ended := m.end != nil && m.end.index != 0 && m.end.index <= r.index
			mayBeOver := r.at.After(m.start.calledAt.Add(m.start.lifetime - clockSkew))
			mustBeActive := began && !ended && !mayBeOver
			switch {
			case mustBeActive && !r.active[id]:
				s.Lost++
				s.addFinding("%s at index %d does not list %s, which started at index %d", r.node, r.index, id, m.start.index)
			case (!began || ended) && r.active[id]:
				s.Lost++
				s.addFinding("%s at index %d lists %s, which is not active at that index (start index %d)", r.node, r.index, id, m.start.index)
			}
		}
	}
}

func laterTime(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func earlierTime(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
