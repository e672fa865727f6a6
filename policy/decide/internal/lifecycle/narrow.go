package lifecycle

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// MinNarrowInterval is the minimum time between two narrowings of a mitigation, so that its rules
// do not flap with each update. In addition, a mitigation narrows only to less than half of its
// addresses.
const MinNarrowInterval = time.Minute

// maxAttacksToNarrow is the largest number of attacks with which a mitigation can still narrow,
// because each report of one attack examines all of them. It equals the maximum number of targets
// in a signal.
const maxAttacksToNarrow = inventory.MaxTargets

// MustNotNarrow reports whether the mitigation m, which covers the draft p, must stay as it is
// instead of narrowing to the draft's targets. That is so if the targets are the same, or if m is
// in an upstream hold or probe. An aggregated mitigation also stays if it changed too recently or
// would keep at least half of its addresses.
func MustNotNarrow(m *record.Mitigation, p *draft.Draft, e policy.Entry) bool {
	if slices.Equal(m.Targets, p.Targets) || m.Hold.Until.After(e.At) {
		return true
	}
	if len(m.Reported) == 0 {
		return false
	}
	return e.At.Sub(lastNarrowedAt(m)) < MinNarrowInterval || IsAtLeastHalfOf(p.Cut.Pieces, m)
}

// NotNarrowedText explains why, and until when, m stays unchanged although the reported targets
// differ from its own. It returns "" if they do not differ.
func NotNarrowedText(p *draft.Draft, m *record.Mitigation, onlyCause bool, e policy.Entry) string {
	if slices.Equal(m.Targets, p.Targets) || slices.Equal(draft.ReportedTargetsOf(m), space.Fewest(p.ReportedTargets())) {
		return ""
	}
	text := fmt.Sprintf("what is reported by now, %s, is less than the %s that it acts on", space.List(p.ReportedTargets()), space.List(m.Targets))
	switch until := lastNarrowedAt(m).Add(MinNarrowInterval); {
	case inUpstreamHold(m, e.At):
		return text + ", which proves nothing while the provider discards it: " + UpstreamHoldText(m)
	case len(m.OffloadedTo()) > 0:
		return text + ", which proves nothing while the provider filters it"
	case m.Hold.Until.After(e.At):
		return text + fmt.Sprintf(": it stays as it is until the probe is over at %s", m.Hold.Until.UTC().Format(time.RFC3339))
	case IsAtLeastHalfOf(p.Cut.Pieces, m):
		return text + ", but half of its addresses or more: it stays as it is, so that it does not flap"
	case e.At.Before(until):
		return text + fmt.Sprintf(": it stays as it is until %s, %s after it began or narrowed, so that it does not flap; then a report narrows it",
			until.UTC().Format(time.RFC3339), reason.Span(MinNarrowInterval))
	case !onlyCause:
		return text + ": its other attacks keep it as it is"
	}
	return text + ": it stays as it is"
}

// IsAtLeastHalfOf reports whether the given prefixes contain at least half as many addresses as the
// destinations of m.
func IsAtLeastHalfOf(pieces []netip.Prefix, m *record.Mitigation) bool {
	return space.SizeOf(pieces)*2 >= space.SizeOf(m.Cut.Pieces)
}

// DecideNarrowing narrows m, which has several attacks, to the targets that these now report
// together, and aggregates the targets again. It never widens m: targets outside m get a mitigation
// of their own. It returns false if m stays unchanged.
func DecideNarrowing(p *draft.Draft, s *policy.State, m *record.Mitigation, attack *policy.PutAttack, e policy.Entry) (decision.Decision, bool) {
	causes := len(m.Causes) + m.MoreCauses
	hidden := m.Hold.Until.After(e.At) || len(m.OffloadedTo()) > 0
	tooSoon := e.At.Sub(lastNarrowedAt(m)) < MinNarrowInterval
	eligible := causes >= 2 && causes <= maxAttacksToNarrow
	mustWait := hidden || tooSoon
	if !eligible || mustWait || IsAtLeastHalfOf(p.Cut.Pieces, m) {
		return decision.Decision{}, false
	}
	next, text := narrowToReported(p, s, m, &attack.Attack, e)
	if next == nil {
		return decision.Decision{}, false
	}
	attack.Attack.Mitigation = m.ID
	return decision.Decision{
		Verdict:     record.Verdict{Kind: record.Merged, Mitigation: m.ID, Reason: reason.Reason{Code: reason.Narrowed, Text: text}},
		Mitigations: []*record.Mitigation{next},
		Changes:     []policy.Change{&policy.PutMitigation{Mitigation: next}, attack},
	}, true
}

// narrowToReported returns a copy of m narrowed to the targets that its attacks report, and a
// description of the change. The argument latest overrides the stored record of one attack. It
// returns nil if m stays unchanged.
func narrowToReported(p *draft.Draft, s *policy.State, m *record.Mitigation, latest *record.Attack, e policy.Entry) (*record.Mitigation, string) {
	left, known := RemainingTargets(m, s, latest)
	left = space.Outermost(space.Intersect(space.Outermost(left), m.Targets))
	if !known || len(left) == 0 {
		return nil, ""
	}
	next := narrowedMitigation(p, s, m, left)
	if next == nil {
		return nil, ""
	}
	text := fmt.Sprintf("M%d narrows from %s to %s: its %s %s no more than that by now", m.ID, space.List(m.Targets), space.List(next.Targets), format.Plural(len(m.Causes)+m.MoreCauses, "attack"),
		reason.Choose(len(m.Causes)+m.MoreCauses, "reports", "report"))
	if len(next.Reported) > 0 {
		text += "; " + draft.CollateralText(next)
	}
	next.AddEvent(record.Event{At: e.At, What: record.EventNarrowed, By: e.By, Code: reason.Narrowed, Text: text})
	return next, text
}

// ScheduleNarrowing sets NarrowAt on the mitigations that lose an attack in this decision. The
// remaining attacks may never be reported again, so narrowing cannot wait for a report. Like the
// end of a mitigation, it waits for the hold-down time.
func ScheduleNarrowing(d *decision.Decision, s *policy.State, e policy.Entry) {
	for _, c := range d.Changes {
		put, ok := c.(*policy.PutMitigation)
		if !ok {
			continue
		}
		m := put.Mitigation
		old, known := s.Mitigation(m.ID)
		if !known || old.Phase != record.Active || m.Phase != record.Active {
			continue
		}
		lostCause := len(m.Causes)+m.MoreCauses < len(old.Causes)+old.MoreCauses
		singleAddress := len(m.Targets) == 1 && m.Targets[0].IsSingleIP()
		if !m.NarrowAt.IsZero() || !lostCause || singleAddress {
			continue
		}
		SetNarrowTime(m, e)
	}
}

// SetNarrowTime sets m.NarrowAt to the end of a hold-down time that starts now, or to the end of
// MinNarrowInterval if that is later. m must be an unshared copy.
func SetNarrowTime(m *record.Mitigation, e policy.Entry) {
	m.NarrowAt = slices.MaxFunc([]time.Time{e.At.Add(max(m.QuietTime(), time.Second)), lastNarrowedAt(m).Add(MinNarrowInterval)}, time.Time.Compare)
}

// AttackHasShrunk reports whether the attack no longer includes some of its targets, and now covers
// less than half of the addresses of m. The attack may never be reported again, so the caller
// schedules the narrowing.
func AttackHasShrunk(p *draft.Draft, s *policy.State, m *record.Mitigation, now *record.Attack) bool {
	was, known := s.Attack(now.Source, now.AttackID)
	if !known {
		return false
	}
	return !IsAtLeastHalfOf(p.Cut.Pieces, m) && !space.Covered(was.Targets, now.Targets)
}

// MustPersistNewTargets reports whether an attack's new targets must be logged immediately, because a
// scheduled narrowing of m uses the logged targets without waiting for a report. So does the
// revision of a rate limit that collectors share.
func MustPersistNewTargets(m *record.Mitigation, was, now *record.Attack) bool {
	if slices.Equal(was.Targets, now.Targets) {
		return false
	}
	shared := len(m.Causes)+m.MoreCauses > 1
	collectorLimit := IsCollectorAttack(now.AttackID) && draft.FirstAction(m).Kind == attack.RateLimit
	return !m.NarrowAt.IsZero() || shared && (collectorLimit || !space.Covered(now.Targets, was.Targets))
}

// NarrowOnSchedule returns a copy of m for the moment when its scheduled narrowing is due. The copy
// is narrowed if possible. The narrowing is postponed while an upstream hold, an offload or
// MinNarrowInterval lasts.
func NarrowOnSchedule(m *record.Mitigation, s *policy.State, e policy.Entry) *record.Mitigation {
	cp := *m
	cp.NarrowAt = slices.MaxFunc([]time.Time{m.Hold.Until, m.OffloadsEnd(), lastNarrowedAt(m).Add(MinNarrowInterval)}, time.Time.Compare)
	if cp.NarrowAt.After(e.At) {
		return &cp
	}
	cp.NarrowAt = time.Time{}
	p, refusal := draftFromMitigation(m, s, m.Action)
	if refusal.Code != "" || len(m.Causes)+m.MoreCauses > maxAttacksToNarrow {
		return &cp
	}
	var known bool
	p.SelectedPolicy, known = s.Policy(m.Policy)
	if !known {
		p.SelectedPolicy = &inventory.Policy{}
	}
	if next, _ := narrowToReported(p, s, &cp, &record.Attack{}, e); next != nil {
		return next
	}
	return &cp
}

// narrowedMitigation returns a copy of m restricted to the remaining targets, aggregated as its
// policy specifies. It returns nil if those targets cover at least half of the addresses of m. It
// also returns nil if the narrower mitigation is refused, has too many destinations, or would newly
// have to drop some.
func narrowedMitigation(p *draft.Draft, s *policy.State, m *record.Mitigation, remaining []netip.Prefix) *record.Mitigation {
	cp := *m
	cp.Targets = remaining
	if _, always := p.SelectedPolicy.Aggregates(p.Vector); always && m.Action.Kind != attack.RTBH {
		j := p.NewAggregator(s)
		cp.Targets = space.Intersect(space.Outermost(j.AggregateDense(remaining)), m.Targets)
	}
	cp.Reported = nil
	if !slices.Equal(cp.Targets, remaining) {
		cp.Reported = draft.MergeReported(nil, remaining)
	}
	if IsAtLeastHalfOf(space.Intersect(m.Cut.Pieces, cp.Targets), m) {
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
func lastNarrowedAt(m *record.Mitigation) time.Time {
	for _, ev := range slices.Backward(m.History) {
		switch ev.What {
		case record.EventNarrowed, record.EventApproved, record.EventBreakGlass:
			return ev.At
		default:
		}
	}
	return m.Created
}

// HasNotNarrowedEvent reports whether the history of m records, since its last narrowing, that m
// stays unchanged although fewer targets are reported. The event is added once, so that further
// reports cause no log entries.
func HasNotNarrowedEvent(m *record.Mitigation) bool {
	for _, ev := range slices.Backward(m.History) {
		switch {
		case ev.What == record.EventHeld && ev.Code == reason.Repetition:
			return true
		case ev.What == record.EventNarrowed:
			return false
		}
	}
	return false
}

// RemainingTargets returns the targets that the attacks of m currently report. The argument latest
// overrides the stored record of one attack. It returns false if the targets of some attack are
// unknown.
func RemainingTargets(m *record.Mitigation, s *policy.State, latest *record.Attack) ([]netip.Prefix, bool) {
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
	unlisted := s.UnlistedAttacks(m)
	for _, a := range unlisted {
		out = append(out, a.Targets...)
	}
	return out, len(unlisted) == m.MoreCauses
}
