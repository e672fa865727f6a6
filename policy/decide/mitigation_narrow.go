package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// narrowEvery is the least time between two narrowings of a mitigation, so that it does not flap with each update; and it
// narrows only to less than half of its addresses.
const narrowEvery = time.Minute

// maxRemaining is how many attacks a mitigation may have and narrow: each report of one looks at all of them. It is as many targets
// as one signal may name.
const maxRemaining = inventory.MaxTargets

// holdsStill reports whether a report that m answers leaves it as it is: it is for the same targets; m asks a provider, or did until a probe
// that goes on; or m is aggregated, and has been so for too short a time, or would still be more than half.
func holdsStill(m *policy.Mitigation, p *draft, e policy.Entry) bool {
	if slices.Equal(m.Targets, p.targets) || m.Hold.Until.After(e.At) {
		return true
	}
	if len(m.Reported) == 0 {
		return false
	}
	return e.At.Sub(narrowedAt(m)) < narrowEvery || halfOrMore(p.cut.Pieces, m)
}

// whyUnchanged says why m stays as it is although what is reported is not what it acts on, and until when; empty if it is.
func (p *draft) whyUnchanged(m *policy.Mitigation, alone bool, e policy.Entry) string {
	if slices.Equal(m.Targets, p.targets) || slices.Equal(reportedExtent(m), space.Fewest(p.extent())) {
		return ""
	}
	text := fmt.Sprintf("what is reported by now, %s, is less than the %s that it acts on", space.List(p.extent()), space.List(m.Targets))
	switch until := narrowedAt(m).Add(narrowEvery); {
	case inHold(m, e.At):
		return text + ", which proves nothing while the provider discards it: " + holdText(m)
	case len(m.OffloadedTo()) > 0:
		return text + ", which proves nothing while the provider filters it"
	case m.Hold.Until.After(e.At):
		return text + fmt.Sprintf(": it stays as it is until the probe is over at %s", m.Hold.Until.UTC().Format(time.RFC3339))
	case halfOrMore(p.cut.Pieces, m):
		return text + ", but half of its addresses or more: it stays as it is, so that it does not flap"
	case e.At.Before(until):
		return text + fmt.Sprintf(": it stays as it is until %s, %s after it began or narrowed, so that it does not flap; then a report narrows it",
			until.UTC().Format(time.RFC3339), reason.Span(narrowEvery))
	case !alone:
		return text + ": its other attacks keep it as it is"
	}
	return text + ": it stays as it is"
}

func halfOrMore(pieces []netip.Prefix, m *policy.Mitigation) bool {
	return space.SizeOf(pieces)*2 >= space.SizeOf(m.Cut.Pieces)
}

// narrow is the decision on a report that m, which other attacks keep as well, answers for more than what is reported by
// now: it goes on for what all of its attacks report together, aggregated anew. The other way round it never goes: what is
// reported beyond m is another mitigation. False if m stays as it is.
func (p *draft) narrow(s *policy.State, m *policy.Mitigation, attack *policy.PutAttack, e policy.Entry) (Decision, bool) {
	causes := len(m.Causes) + m.MoreCauses
	hidden := m.Hold.Until.After(e.At) || len(m.OffloadedTo()) > 0
	tooSoon := e.At.Sub(narrowedAt(m)) < narrowEvery
	eligible := causes >= 2 && causes <= maxRemaining
	mustWait := hidden || tooSoon
	if !eligible || mustWait || halfOrMore(p.cut.Pieces, m) {
		return Decision{}, false
	}
	next, text := p.narrowTo(s, m, &attack.Attack, e)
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

// narrowTo returns m narrowed to what its attacks report, latest among them, and a sentence about it; nil if it stays as it is.
func (p *draft) narrowTo(s *policy.State, m *policy.Mitigation, latest *policy.Attack, e policy.Entry) (*policy.Mitigation, string) {
	left, known := remainingTargets(m, s, latest)
	if left = space.Outermost(space.Intersect(space.Outermost(left), m.Targets)); !known || len(left) == 0 {
		return nil, ""
	}
	next := p.narrowed(s, m, left)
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

// scheduleNarrowing sets NarrowAt on the mitigations that lose an attack by the decision. The remaining attacks may never be reported
// again, so narrowing cannot wait for a report. It waits for the hold-down time, as the end of a mitigation does.
func (d *Decision) scheduleNarrowing(s *policy.State, e policy.Entry) {
	for _, c := range d.Changes {
		put, ok := c.(*policy.PutMitigation)
		if !ok || !s.Composes() {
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
		narrowLater(m, e)
	}
}

// narrowLater sets NarrowAt of m, a private copy, to the end of a hold-down time.
func narrowLater(m *policy.Mitigation, e policy.Entry) {
	m.NarrowAt = slices.MaxFunc([]time.Time{e.At.Add(max(m.QuietTime(), time.Second)), narrowedAt(m).Add(narrowEvery)}, time.Time.Compare)
}

// shrinks reports whether the attack releases targets, and now has less than half of m. It may never be reported again.
func (p *draft) shrinks(s *policy.State, m *policy.Mitigation, now *policy.Attack) bool {
	was, known := s.Attack(now.Source, now.AttackID)
	if !s.Composes() || !known {
		return false
	}
	return !halfOrMore(p.cut.Pieces, m) && !space.Covered(was.Targets, now.Targets)
}

// narrowsBy reports whether the log needs an attack's new targets at once: m narrows to the logged ones without waiting for a report.
func narrowsBy(m *policy.Mitigation, s *policy.State, was, now *policy.Attack) bool {
	if !s.Composes() || slices.Equal(was.Targets, now.Targets) {
		return false
	}
	shared := len(m.Causes)+m.MoreCauses > 1
	return !m.NarrowAt.IsZero() || shared && !space.Covered(now.Targets, was.Targets)
}

// narrowToRemaining returns m after NarrowAt: narrowed, unchanged, or with a later NarrowAt while an upstream step holds.
func narrowToRemaining(m *policy.Mitigation, s *policy.State, e policy.Entry) *policy.Mitigation {
	cp := *m
	cp.NarrowAt = slices.MaxFunc([]time.Time{m.Hold.Until, m.OffloadsEnd(), narrowedAt(m).Add(narrowEvery)}, time.Time.Compare)
	if cp.NarrowAt.After(e.At) {
		return &cp
	}
	cp.NarrowAt = time.Time{}
	p, why := draftFor(m, s, m.Action)
	if why.Code != "" || len(m.Causes)+m.MoreCauses > maxRemaining {
		return &cp
	}
	var known bool
	if p.taken, known = s.Policy(m.Policy); !known {
		p.taken = &inventory.Policy{}
	}
	if next, _ := p.narrowTo(s, &cp, &policy.Attack{}, e); next != nil {
		return next
	}
	return &cp
}

// narrowed returns m for less than half of its addresses, those that are left and what they are aggregated to; nil if they
// are more than that, or if m cannot be told for them alone.
func (p *draft) narrowed(s *policy.State, m *policy.Mitigation, left []netip.Prefix) *policy.Mitigation {
	cp := *m
	cp.Targets = left
	if _, always := p.taken.Aggregates(p.vector); always && m.Action.Kind != attack.RTBH {
		j := p.joiner(s)
		cp.Targets = space.Intersect(space.Outermost(j.dense(left)), m.Targets)
	}
	if cp.Reported = nil; !slices.Equal(cp.Targets, left) {
		cp.Reported = withReported(nil, left)
	}
	if halfOrMore(space.Intersect(m.Cut.Pieces, cp.Targets), m) {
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

// narrowedAt is when m was narrowed last, or began to act: what awaited a second person acts from the approval on.
func narrowedAt(m *policy.Mitigation) time.Time {
	for _, ev := range slices.Backward(m.History) {
		switch ev.What {
		case policy.EventNarrowed, policy.EventApproved, policy.EventBreakGlass:
			return ev.At
		default:
		}
	}
	return m.Created
}

// notedUnchanged reports whether the history tells already that m stays as it is although less is reported: it is said once, so that
// reports cost no log.
func notedUnchanged(m *policy.Mitigation) bool {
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

// remainingTargets is what the attacks that keep m report by now, latest among them; false if that is not known of all of them.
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
