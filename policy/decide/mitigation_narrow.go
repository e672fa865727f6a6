package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// minNarrowInterval is the minimum time between two narrowings of a mitigation, so that its rules
// do not flap with each update. In addition, a mitigation narrows only to less than half of its
// addresses.
const minNarrowInterval = time.Minute

// maxAttacksToNarrow is the largest number of attacks with which a mitigation can still narrow,
// because each report of one attack examines all of them. It equals the maximum number of targets
// in a signal.
const maxAttacksToNarrow = inventory.MaxTargets

// mustNotNarrow reports whether the mitigation m, which covers the draft p, must stay as it is
// instead of narrowing to the draft's targets. That is so if the targets are the same, or if m is
// in an upstream hold or probe. An aggregated mitigation also stays if it changed too recently or
// would keep at least half of its addresses.
func mustNotNarrow(m *policy.Mitigation, p *draft, e policy.Entry) bool {
	if slices.Equal(m.Targets, p.targets) || m.Hold.Until.After(e.At) {
		return true
	}
	if len(m.Reported) == 0 {
		return false
	}
	return e.At.Sub(lastNarrowedAt(m)) < minNarrowInterval || isAtLeastHalfOf(p.cut.Pieces, m)
}

// notNarrowedText explains why, and until when, m stays unchanged although the reported targets
// differ from its own. It returns "" if they do not differ.
func (p *draft) notNarrowedText(m *policy.Mitigation, onlyCause bool, e policy.Entry) string {
	if slices.Equal(m.Targets, p.targets) || slices.Equal(reportedTargetsOf(m), space.Fewest(p.reportedTargets())) {
		return ""
	}
	text := fmt.Sprintf("what is reported by now, %s, is less than the %s that it acts on", space.List(p.reportedTargets()), space.List(m.Targets))
	switch until := lastNarrowedAt(m).Add(minNarrowInterval); {
	case inUpstreamHold(m, e.At):
		return text + ", which proves nothing while the provider discards it: " + upstreamHoldText(m)
	case len(m.OffloadedTo()) > 0:
		return text + ", which proves nothing while the provider filters it"
	case m.Hold.Until.After(e.At):
		return text + fmt.Sprintf(": it stays as it is until the probe is over at %s", m.Hold.Until.UTC().Format(time.RFC3339))
	case isAtLeastHalfOf(p.cut.Pieces, m):
		return text + ", but half of its addresses or more: it stays as it is, so that it does not flap"
	case e.At.Before(until):
		return text + fmt.Sprintf(": it stays as it is until %s, %s after it began or narrowed, so that it does not flap; then a report narrows it",
			until.UTC().Format(time.RFC3339), reason.Span(minNarrowInterval))
	case !onlyCause:
		return text + ": its other attacks keep it as it is"
	}
	return text + ": it stays as it is"
}

// isAtLeastHalfOf reports whether the given prefixes contain at least half as many addresses as the
// destinations of m.
func isAtLeastHalfOf(pieces []netip.Prefix, m *policy.Mitigation) bool {
	return space.SizeOf(pieces)*2 >= space.SizeOf(m.Cut.Pieces)
}

// decideNarrowing narrows m, which has several attacks, to the targets that these now report
// together, and aggregates the targets again. It never widens m: targets outside m get a mitigation
// of their own. It returns false if m stays unchanged.
func (p *draft) decideNarrowing(s *policy.State, m *policy.Mitigation, attack *policy.PutAttack, e policy.Entry) (Decision, bool) {
	causes := len(m.Causes) + m.MoreCauses
	hidden := m.Hold.Until.After(e.At) || len(m.OffloadedTo()) > 0
	tooSoon := e.At.Sub(lastNarrowedAt(m)) < minNarrowInterval
	eligible := causes >= 2 && causes <= maxAttacksToNarrow
	mustWait := hidden || tooSoon
	if !eligible || mustWait || isAtLeastHalfOf(p.cut.Pieces, m) {
		return Decision{}, false
	}
	next, text := p.narrowToReported(s, m, &attack.Attack, e)
	if next == nil {
		return Decision{}, false
	}
	attack.Attack.Mitigation = m.ID
	return Decision{
		Verdict:     policy.Verdict{Kind: policy.Merged, Mitigation: m.ID, Reason: reason.Reason{Code: reason.Narrowed, Text: text}},
		Mitigations: []*policy.Mitigation{next},
		Changes:     []policy.Change{&policy.PutMitigation{Mitigation: next}, attack},
	}, true
}

// narrowToReported returns a copy of m narrowed to the targets that its attacks report, and a
// description of the change. The argument latest overrides the stored record of one attack. It
// returns nil if m stays unchanged.
func (p *draft) narrowToReported(s *policy.State, m *policy.Mitigation, latest *policy.Attack, e policy.Entry) (*policy.Mitigation, string) {
	left, known := remainingTargets(m, s, latest)
	left = space.Outermost(space.Intersect(space.Outermost(left), m.Targets))
	if !known || len(left) == 0 {
		return nil, ""
	}
	next := p.narrowedMitigation(s, m, left)
	if next == nil {
		return nil, ""
	}
	text := fmt.Sprintf("M%d narrows from %s to %s: its %s %s no more than that by now", m.ID, space.List(m.Targets), space.List(next.Targets), format.Plural(len(m.Causes)+m.MoreCauses, "attack"),
		reason.Choose(len(m.Causes)+m.MoreCauses, "reports", "report"))
	if len(next.Reported) > 0 {
		text += "; " + collateralText(next)
	}
	next.AddEvent(policy.Event{At: e.At, What: policy.EventNarrowed, By: e.By, Code: reason.Narrowed, Text: text})
	return next, text
}

// scheduleNarrowing sets NarrowAt on the mitigations that lose an attack in this decision. The
// remaining attacks may never be reported again, so narrowing cannot wait for a report. Like the
// end of a mitigation, it waits for the hold-down time.
func (d *Decision) scheduleNarrowing(s *policy.State, e policy.Entry) {
	for _, c := range d.Changes {
		put, ok := c.(*policy.PutMitigation)
		if !ok {
			continue
		}
		m := put.Mitigation
		old, known := s.Mitigation(m.ID)
		if !known || old.Phase != policy.Active || m.Phase != policy.Active {
			continue
		}
		lostCause := len(m.Causes)+m.MoreCauses < len(old.Causes)+old.MoreCauses
		singleAddress := len(m.Targets) == 1 && m.Targets[0].IsSingleIP()
		if !m.NarrowAt.IsZero() || !lostCause || singleAddress {
			continue
		}
		setNarrowTime(m, e)
	}
}

// setNarrowTime sets m.NarrowAt to the end of a hold-down time that starts now, or to the end of
// minNarrowInterval if that is later. m must be an unshared copy.
func setNarrowTime(m *policy.Mitigation, e policy.Entry) {
	m.NarrowAt = slices.MaxFunc([]time.Time{e.At.Add(max(m.QuietTime(), time.Second)), lastNarrowedAt(m).Add(minNarrowInterval)}, time.Time.Compare)
}

// attackHasShrunk reports whether the attack no longer includes some of its targets, and now covers
// less than half of the addresses of m. The attack may never be reported again, so the caller
// schedules the narrowing.
func (p *draft) attackHasShrunk(s *policy.State, m *policy.Mitigation, now *policy.Attack) bool {
	was, known := s.Attack(now.Source, now.AttackID)
	if !known {
		return false
	}
	return !isAtLeastHalfOf(p.cut.Pieces, m) && !space.Covered(was.Targets, now.Targets)
}

// mustPersistNewTargets reports whether an attack's new targets must be logged immediately, because a
// scheduled narrowing of m uses the logged targets without waiting for a report. So does the
// revision of a rate limit that collectors share.
func mustPersistNewTargets(m *policy.Mitigation, was, now *policy.Attack) bool {
	if slices.Equal(was.Targets, now.Targets) {
		return false
	}
	shared := len(m.Causes)+m.MoreCauses > 1
	collectorLimit := isCollectorAttack(now.AttackID) && firstAction(m).Kind == attack.RateLimit
	return !m.NarrowAt.IsZero() || shared && (collectorLimit || !space.Covered(now.Targets, was.Targets))
}

// narrowOnSchedule returns a copy of m for the moment when its scheduled narrowing is due. The copy
// is narrowed if possible. The narrowing is postponed while an upstream hold, an offload or
// minNarrowInterval lasts.
func narrowOnSchedule(m *policy.Mitigation, s *policy.State, e policy.Entry) *policy.Mitigation {
	cp := *m
	cp.NarrowAt = slices.MaxFunc([]time.Time{m.Hold.Until, m.OffloadsEnd(), lastNarrowedAt(m).Add(minNarrowInterval)}, time.Time.Compare)
	if cp.NarrowAt.After(e.At) {
		return &cp
	}
	cp.NarrowAt = time.Time{}
	p, refusal := draftFromMitigation(m, s, m.Action)
	if refusal.Code != "" || len(m.Causes)+m.MoreCauses > maxAttacksToNarrow {
		return &cp
	}
	var known bool
	p.selectedPolicy, known = s.Policy(m.Policy)
	if !known {
		p.selectedPolicy = &inventory.Policy{}
	}
	if next, _ := p.narrowToReported(s, &cp, &policy.Attack{}, e); next != nil {
		return next
	}
	return &cp
}

// narrowedMitigation returns a copy of m restricted to the remaining targets, aggregated as its
// policy specifies. It returns nil if those targets cover at least half of the addresses of m. It
// also returns nil if the narrower mitigation is refused, has too many destinations, or would newly
// have to drop some.
func (p *draft) narrowedMitigation(s *policy.State, m *policy.Mitigation, remaining []netip.Prefix) *policy.Mitigation {
	cp := *m
	cp.Targets = remaining
	if _, always := p.selectedPolicy.Aggregates(p.vector); always && m.Action.Kind != attack.RTBH {
		j := p.newAggregator(s)
		cp.Targets = space.Intersect(space.Outermost(j.aggregateDense(remaining)), m.Targets)
	}
	cp.Reported = nil
	if !slices.Equal(cp.Targets, remaining) {
		cp.Reported = mergeReported(nil, remaining)
	}
	if isAtLeastHalfOf(space.Intersect(m.Cut.Pieces, cp.Targets), m) {
		return nil
	}
	next, reason := withAction(&cp, s, m, m.Action)
	if reason.Code != "" {
		return nil
	}
	newlyRounded := next.Cut.Rounded && !m.Cut.Rounded
	if newlyRounded || len(next.Cut.Pieces) > max(s.Safeguards().MaxPieces, len(m.Cut.Pieces)) {
		return nil
	}
	return next
}

// lastNarrowedAt returns the time at which m was last narrowed or took effect. A mitigation that
// needed approval takes effect when it is approved.
func lastNarrowedAt(m *policy.Mitigation) time.Time {
	for _, ev := range slices.Backward(m.History) {
		switch ev.What {
		case policy.EventNarrowed, policy.EventApproved, policy.EventBreakGlass:
			return ev.At
		default:
		}
	}
	return m.Created
}

// hasNotNarrowedEvent reports whether the history of m records, since its last narrowing, that m
// stays unchanged although fewer targets are reported. The event is added once, so that further
// reports cause no log entries.
func hasNotNarrowedEvent(m *policy.Mitigation) bool {
	for _, ev := range slices.Backward(m.History) {
		switch {
		case ev.What == policy.EventHeld && ev.Code == reason.Repetition:
			return true
		case ev.What == policy.EventNarrowed:
			return false
		}
	}
	return false
}

// remainingTargets returns the targets that the attacks of m currently report. The argument latest
// overrides the stored record of one attack. It returns false if the targets of some attack are
// unknown.
func remainingTargets(m *policy.Mitigation, s *policy.State, latest *policy.Attack) ([]netip.Prefix, bool) {
	out := slices.Clone(latest.Targets)
	for _, c := range m.Causes {
		if latest.IsCause(c) {
			continue
		}
		a, ok := s.Attack(c.Source, c.AttackID)
		if !ok || a.Mitigation != m.ID || len(a.Targets) == 0 {
			return nil, false
		}
		out = append(out, a.Targets...)
	}
	if m.MoreCauses == 0 {
		return out, true
	}
	unlisted := m.UnlistedAttacks(s)
	for _, a := range unlisted {
		out = append(out, a.Targets...)
	}
	return out, len(unlisted) == m.MoreCauses
}
