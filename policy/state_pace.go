package policy

import (
	"encoding/binary"
	"iter"
	"time"

	"github.com/tidegate/tidegate/policy/table"
)

// The times over which it is counted what policies do.
const (
	paceShort = time.Minute
	paceLong  = time.Hour
)

// pace is what policies did lately: the mitigations that they started and the steps that these took. It follows from the
// mitigations of the State and its time alone, so a snapshot has no record of it.
type pace struct {
	minute, hour startCounts
}

func newPace() pace { return pace{minute: newStartCounts(paceShort), hour: newStartCounts(paceLong)} }

func (p *pace) commit() {
	p.minute.commit()
	p.hour.commit()
}

// change counts m, d being 1, or counts it no more, d being -1. A nil m is none.
func (p *pace) change(m *keyedMitigation, d int, now time.Time) {
	if m == nil {
		return
	}
	startedByOperator := m.Origin != FromPolicy && !IsCustomerSource(m.Source)
	if startedByOperator || m.NeverAnnounced() {
		return
	}
	for at, did := range m.policyStarts() {
		p.minute.change(at, m.ID, did, d, now)
		if !did.step {
			p.hour.change(at, m.ID, did, d, now)
		}
	}
}

// prune forgets what is too long ago.
func (p *pace) prune(now time.Time) {
	p.minute.prune(now)
	p.hour.prune(now)
}

// Pace returns what is counted in a scope for the minute before the State's time.
func (s *State) Pace(scope PaceScope) int {
	n, _ := s.pace.minute.counts.Get([]byte(scope))
	return n
}

// BeyondPace reports whether adds more in a scope would exceed a limit per span, which is time.Minute or time.Hour. A limit of 0 is
// none. Used is what is counted at now without them, and until how long the oldest of that still counts.
func (s *State) BeyondPace(span time.Duration, scope PaceScope, adds, limit int, now time.Time) (used int, until time.Duration, yes bool) {
	if span == paceLong {
		return s.pace.hour.beyond(scope, adds, limit, now)
	}
	return s.pace.minute.beyond(scope, adds, limit, now)
}

// samePace reports whether next, in the place of old, is counted the same: nothing was started, and no step taken.
func samePace(old, next *keyedMitigation) bool {
	if old == nil {
		return false
	}
	sameStart := old.NeverAnnounced() == next.NeverAnnounced() && old.Created.Equal(next.Created)
	sameStarter := old.Origin == next.Origin && old.Source == next.Source && old.Policy == next.Policy
	sameStep := len(old.Rules) == len(next.Rules) && old.Step == next.Step && old.StepSince.Equal(next.StepSince)
	return sameStart && sameStarter && sameStep
}

// policyStart is what a policy did at one moment.
type policyStart struct {
	step           bool // a step of a ladder; else a start
	source, policy string
	rules          int // as the mitigation has now
}

// policyStarts yields when what was done for m: its start, and the steps up its ladder.
func (m *Mitigation) policyStarts() iter.Seq2[time.Time, *policyStart] {
	return func(yield func(time.Time, *policyStart) bool) {
		if !yield(m.Created, &policyStart{source: m.Source, policy: m.Policy, rules: len(m.Rules)}) {
			return
		}
		for _, ev := range m.History {
			if ev.What == EventEscalated && !yield(ev.At, &policyStart{step: true, source: m.Source, policy: m.Policy, rules: len(m.Rules)}) {
				return
			}
		}
	}
}

// PaceScope says of what something is counted: the first octet tells the kinds apart.
type PaceScope string

// The scopes of all policies together: their starts and steps, and the rules of these.
const (
	PaceAll   PaceScope = "a"
	PaceRules PaceScope = "r"
)

// PaceOfSource is the scope of what one detector or customer started.
func PaceOfSource(name string) PaceScope { return PaceScope("s" + name) }

// PaceOfPolicy is the scope of what one policy started.
func PaceOfPolicy(name string) PaceScope { return PaceScope("p" + name) }

// weight is what the deed counts in a scope.
func (x *policyStart) weight(s PaceScope) int {
	if s[0] != 's' && IsCustomerSource(x.source) {
		return 0 // what customers do by themselves takes nothing from policies
	}
	switch s[0] {
	case PaceRules[0]:
		return x.rules
	case PaceAll[0]:
		return 1
	case 's':
		if x.source == string(s[1:]) {
			return 1
		}
	case 'p':
		if x.policy == string(s[1:]) {
			return 1
		}
	}
	return 0
}

// startCounts is what happened within a span before the State's time, and how much of it there is in each scope.
type startCounts struct {
	span   time.Duration
	byTime table.Table[*policyStart] // by time, then mitigation
	counts table.Table[int]
}

func newStartCounts(span time.Duration) startCounts {
	return startCounts{span: span, byTime: table.New[*policyStart](), counts: table.New[int]()}
}

func (w *startCounts) commit() {
	w.byTime.Commit()
	w.counts.Commit()
}

// change adds what was done for a mitigation, or takes it away again. What is as old as the span is in neither case there.
func (w *startCounts) change(at time.Time, id MitigationID, did *policyStart, d int, now time.Time) {
	if !at.After(now.Add(-w.span)) {
		return
	}
	k := binary.BigEndian.AppendUint64(table.AppendTime(make([]byte, 0, 20), at), uint64(id))
	old, there := w.byTime.Get(k)
	switch {
	case d > 0 && !there:
		w.byTime.Set(k, did)
		w.count(did, 1)
	case d < 0 && there:
		w.byTime.Remove(k)
		w.count(old, -1)
	}
}

func (w *startCounts) count(x *policyStart, d int) {
	for _, s := range [...]PaceScope{PaceAll, PaceRules, PaceOfSource(x.source), PaceOfPolicy(x.policy)} {
		if n := x.weight(s); n != 0 {
			count(&w.counts, string(s), d*n)
		}
	}
}

func (w *startCounts) prune(now time.Time) {
	limit := now.Add(-w.span)
	for w.byTime.N > 0 {
		k, did, _ := w.byTime.Min()
		if table.KeyTime(k).After(limit) {
			return
		}
		w.byTime.Remove(k)
		w.count(did, -1)
	}
}

// beyond reports whether more than limit would be counted in a scope with adds more of it at the time now, which may be
// later than the State's; used is what is counted without, and until how long the oldest of that counts. A limit of 0 is none.
func (w *startCounts) beyond(s PaceScope, adds, limit int, now time.Time) (used int, until time.Duration, yes bool) {
	used, _ = w.counts.Get([]byte(s))
	if limit == 0 || used+adds <= limit {
		return used, 0, false
	}
	old := now.Add(-w.span)
	for k, x := range w.byTime.Under(nil) {
		n := x.weight(s)
		if n == 0 {
			continue
		}
		if at := table.KeyTime(k); at.After(old) {
			until = at.Sub(old)
			break
		}
		used -= n
	}
	return used, until, used+adds > limit
}
