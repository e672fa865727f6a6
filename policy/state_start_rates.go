package policy

import (
	"encoding/binary"
	"iter"
	"time"

	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// These are the sliding windows over which starts and escalations are counted.
const (
	shortRateWindow = time.Minute
	longRateWindow  = time.Hour
)

// startRates counts the recent starts and escalation steps of mitigations that policies or
// customers started. The hourly window counts only starts. The counts are derived from the State's
// mitigations and time, so snapshots do not store them.
type startRates struct {
	minute, hour startCounts
}

func newStartRates() startRates {
	return startRates{minute: startCounts{span: shortRateWindow}, hour: startCounts{span: longRateWindow}}
}

// update adds the start and the escalations of m to the counts if d is 1, and removes them if d is
// -1. It ignores a nil m, operators' mitigations and mitigations that were never announced.
func (p *startRates) update(m *keyedMitigation, d int, now time.Time) {
	if m == nil {
		return
	}
	startedByOperator := m.Origin != record.FromPolicy && !record.IsCustomerSource(m.Source)
	if startedByOperator || m.NeverAnnounced() {
		return
	}
	for at, start := range startsAndEscalations(m.Mitigation) {
		p.minute.update(at, m.ID, start, d, now)
		if !start.isEscalation {
			p.hour.update(at, m.ID, start, d, now)
		}
	}
}

// prune removes the starts and escalations that have left their windows.
func (p *startRates) prune(now time.Time) {
	p.minute.prune(now)
	p.hour.prune(now)
}

// Pace returns the counter of recent starts and escalations that scope names, for the minute before
// the State's time.
func (s *State) Pace(scope PaceScope) int {
	n, _ := s.startRates.minute.counts.Get([]byte(scope))
	return n
}

// BeyondPace reports whether further starts or escalations would exceed a rate limit. The argument
// scope names the counter, span is the window (time.Minute or time.Hour), and adds is the amount to
// be added. A limit of 0 means unlimited. If the limit would be exceeded, it also returns the
// current count and the time until the oldest counted item leaves the window.
func (s *State) BeyondPace(span time.Duration, scope PaceScope, adds, limit int, now time.Time) (used int, until time.Duration, yes bool) {
	if span == longRateWindow {
		return s.startRates.hour.exceedsLimit(scope, adds, limit, now)
	}
	return s.startRates.minute.exceedsLimit(scope, adds, limit, now)
}

// sameStartCounts reports whether two versions of a mitigation contribute equally to the counts of
// starts and escalations. It returns false if there is no old version.
func sameStartCounts(old, next *keyedMitigation) bool {
	if old == nil {
		return false
	}
	sameStart := old.NeverAnnounced() == next.NeverAnnounced() && old.Created.Equal(next.Created)
	sameStarter := old.Origin == next.Origin && old.Source == next.Source && old.Policy == next.Policy
	sameStep := len(old.Rules) == len(next.Rules) && old.Step == next.Step && old.StepSince.Equal(next.StepSince)
	return sameStart && sameStarter && sameStep
}

// policyStart describes one start or escalation step of a mitigation for rate limiting.
type policyStart struct {
	isEscalation   bool // false for the initial start
	source, policy string
	rules          int // the mitigation's current rule count
}

// startsAndEscalations yields the start of m and each escalation step in its history, with their
// times.
func startsAndEscalations(m *record.Mitigation) iter.Seq2[time.Time, *policyStart] {
	return func(yield func(time.Time, *policyStart) bool) {
		if !yield(m.Created, &policyStart{source: m.Source, policy: m.Policy, rules: len(m.Rules)}) {
			return
		}
		for _, ev := range m.History {
			if ev.What == record.EventEscalated && !yield(ev.At, &policyStart{isEscalation: true, source: m.Source, policy: m.Policy, rules: len(m.Rules)}) {
				return
			}
		}
	}
}

// PaceScope names a counter of recent starts and escalations. Its first byte identifies the kind of
// scope.
type PaceScope string

// These scopes cover all policies together. PaceAll counts their starts and escalation steps, and
// PaceRules counts the rules involved.
const (
	PaceAll   PaceScope = "a"
	PaceRules PaceScope = "r"
)

// PaceOfSource returns the scope that counts the starts and escalations of one detector or
// customer.
func PaceOfSource(name string) PaceScope { return PaceScope("s" + name) }

// PaceOfPolicy returns the scope that counts the starts and escalations of one policy.
func PaceOfPolicy(name string) PaceScope { return PaceScope("p" + name) }

// weight returns the amount that the start or escalation x adds to the counter s: its number of
// rules for PaceRules, 1 for any other counter that covers it, and otherwise 0.
func (x *policyStart) weight(s PaceScope) int {
	if s[0] != 's' && record.IsCustomerSource(x.source) {
		return 0 // Mitigations that customers start do not use the budget of policies.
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

// startCounts is a sliding window over recent starts and escalations, with a total for each
// PaceScope. The window has the length in the field span and ends at the State's time.
type startCounts struct {
	span   time.Duration
	byTime table.Table[*policyStart] // keyed by time, then mitigation ID
	counts table.Table[int]
}

// update adds a start or escalation to the window if d is positive, and removes it if d is
// negative. It ignores items that are already too old for the window.
func (w *startCounts) update(at time.Time, id record.MitigationID, start *policyStart, d int, now time.Time) {
	if !at.After(now.Add(-w.span)) {
		return
	}
	k := binary.BigEndian.AppendUint64(table.AppendTime(make([]byte, 0, 20), at), uint64(id))
	old, there := w.byTime.Get(k)
	switch {
	case d > 0 && !there:
		w.byTime.Set(k, start)
		w.addToScopes(start, 1)
	case d < 0 && there:
		w.byTime.Remove(k)
		w.addToScopes(old, -1)
	}
}

func (w *startCounts) addToScopes(x *policyStart, d int) {
	for _, s := range [...]PaceScope{PaceAll, PaceRules, PaceOfSource(x.source), PaceOfPolicy(x.policy)} {
		if n := x.weight(s); n != 0 {
			addCount(&w.counts, string(s), d*n)
		}
	}
}

func (w *startCounts) prune(now time.Time) {
	limit := now.Add(-w.span)
	for w.byTime.N > 0 {
		k, start, _ := w.byTime.Min()
		if table.KeyTime(k).After(limit) {
			return
		}
		w.byTime.Remove(k)
		w.addToScopes(start, -1)
	}
}

// exceedsLimit reports whether the counter s, increased by the argument adds, would exceed the
// limit at the given time, which may be later than the State's time. A limit of 0 means unlimited.
// If the limit would be exceeded, it also returns the count without the increase, and the time
// until the oldest counted item leaves the window.
func (w *startCounts) exceedsLimit(s PaceScope, adds, limit int, now time.Time) (used int, until time.Duration, yes bool) {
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
