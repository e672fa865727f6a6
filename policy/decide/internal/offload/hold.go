package offload

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// withOffload returns a copy of m with a new offload to the upstream. If the previous offload's
// probe has just failed, the new hold is twice as long.
func withOffload(s *policy.State, m *record.Mitigation, upstream string, relief flowspec.BytesPerSecond, episode time.Time, e policy.Entry) *record.Mitigation {
	probed, _ := m.OffloadTo(upstream)
	length := lifecycle.NextHoldLength(probed.Hold.For, s.Safeguards())
	next := *m
	putOffload(s, &next, record.Offload{Upstream: upstream, Relief: relief, Since: e.At, Hold: record.Hold{For: length, Until: e.At.Add(length)}, Episode: episode}, e)
	return &next
}

// putOffload stores the offload o in m, which must be an unshared copy. It extends a policy's
// mitigation until the offload's probe ends, because the provider's filter may prevent the reports
// that would renew it. If the expected reduction of the load (o.Relief) is unknown, the mitigation
// may be unrelated to that load, and keeps its lifetime.
func putOffload(s *policy.State, m *record.Mitigation, o record.Offload, e policy.Entry) {
	removeOffload(m, o.Upstream)
	m.Offloads = append(m.Offloads, o)
	end := m.OffloadsEnd()
	if latest := e.At.Add(s.Safeguards().MaxLifetime); end.After(latest) {
		end = latest
	}
	end = m.CapByBreakGlass(end)
	if m.Origin == record.FromPolicy && o.Relief > 0 && end.After(m.Expires) {
		m.Expires = end
	}
	if m.Phase == record.Ending && end.After(m.EndsAt) {
		lifecycle.StartHoldDown(m, e)
	}
}

func removeOffload(m *record.Mitigation, upstream string) {
	var others []record.Offload
	for _, o := range m.Offloads {
		if o.Upstream != upstream {
			others = append(others, o)
		}
	}
	m.Offloads = others
}

// advanceOffloads returns a copy of m with the expired timers of its offloads handled: the end of a
// hold starts a probe, and the end of a probe removes the offload. It also updates the expected
// reduction of the load if the attack has grown. It returns nil if nothing changes. A freeze
// extends a hold, because the offload could not be restored after a probe.
func advanceOffloads(s *policy.State, m *record.Mitigation, rate flowspec.BytesPerSecond, loads []record.LinkLoad, e policy.Entry) *record.Mitigation {
	next := *m
	note := func(text string) {
		next.AddEvent(record.Event{At: e.At, What: record.EventOffloaded, By: e.By, Code: reason.Probe, Text: text})
	}
	for _, o := range m.Offloads {
		u, known := s.Upstream(o.Upstream)
		switch {
		case !known || len(u.FlowSpec) == 0 || m.OffloadableStep() == nil:
			cancelOffload(&next, o.Upstream, e)
			note(o.Upstream + " no longer receives the mitigation's rules: the Upstream document or the action has changed")
		case e.At.Before(o.Hold.Until):
			relief := offloadRelief(m, rate)
			// An offload that began without a known rate must first prove large enough to matter to
			// the circuit.
			capacity := presentCapacity(u, loads)
			burdens := o.Relief > 0 || (capacity > 0 && relief >= lifecycle.MinAttackShare*capacity)
			if burdens && relief > rerankFactor*o.Relief {
				o.Relief = relief
				putOffload(s, &next, o, e)
			}
		case o.Lifted:
			removeOffload(&next, o.Upstream)
			note(fmt.Sprintf("the probe has ended, and the rules were not sent to %s again", o.Upstream))
		default:
			o.Lifted = decision.CheckFreeze(s, e).Code == ""
			o.Hold.Until = e.At.Add(record.ProbeTime)
			putOffload(s, &next, o, e)
			if o.Lifted {
				note(fmt.Sprintf("the mitigation's rules are withdrawn from %s for a probe of %s: if the circuit fills again, they return for twice as long",
					o.Upstream, reason.Span(record.ProbeTime)))
			}
		}
	}
	if slices.Equal(next.Offloads, m.Offloads) {
		return nil
	}
	return &next
}

// presentCapacity returns the current capacity of an upstream's circuits, or 0 if it is unknown.
func presentCapacity(u *inventory.Upstream, loads []record.LinkLoad) flowspec.BytesPerSecond {
	for _, load := range loads {
		if load.Upstream == u.Name {
			return load.Present(u).Capacity
		}
	}
	return u.Capacity
}

// cancelOffload ends an offload of m without a probe, and shortens the lifetime of m to what it
// would be without offloads. m must be an unshared copy.
func cancelOffload(m *record.Mitigation, upstream string, e policy.Entry) {
	removeOffload(m, upstream)
	if m.Origin != record.FromPolicy || len(m.Offloads) > 0 || m.Hold.Until.After(e.At) {
		return
	}
	if end := e.At.Add(m.Lifetime); end.Before(m.Expires) {
		m.Expires = end
	}
	if m.Phase == record.Ending {
		lifecycle.StartHoldDown(m, e)
	}
}

// HandOverOffloads passes the offloads of superseded or replaced mitigations to their successors. A
// revised rule thus replaces the old one at the provider immediately, without the circuit having to
// fill again.
func HandOverOffloads(d *decision.Decision, s *policy.State, e policy.Entry) {
	if s.OffloadedCount() == 0 {
		return
	}
	for _, change := range d.Changes {
		end, ok := change.(*policy.EndMitigation)
		if !ok {
			continue
		}
		_, changed := decision.ParseChangedNote(end.Note)
		if end.Cause != record.EndSuperseded && !changed {
			continue
		}
		old, known := s.Mitigation(end.ID)
		if !known || len(old.Offloads) == 0 {
			continue
		}
		for _, heir := range successorsOf(d, s, old) {
			inheritOffloads(s, heir, old, e)
		}
	}
}

// successorsOf returns modifiable records of the mitigations that replace the ended mitigation old.
// These are the mitigations on its addresses that the decision writes. If there are none, it
// returns the same detector's running mitigations on those addresses, since a detector announces
// new rules before it ends the old ones. In that case it adds a change for each of them to d.
func successorsOf(d *decision.Decision, s *policy.State, old *record.Mitigation) []*record.Mitigation {
	succeeds := func(m *record.Mitigation) bool {
		usable := m.Phase == record.Active && m.OffloadableStep() != nil && !record.IsCustomerSource(m.Source)
		return usable && len(space.Intersect(space.Fewest(m.Cut.Pieces), space.Fewest(old.Cut.Pieces))) > 0
	}
	var heirs []*record.Mitigation
	for _, m := range lifecycle.LastWrittenMitigations(d.Changes) {
		if succeeds(m) {
			heirs = append(heirs, m)
		}
	}
	if len(heirs) > 0 {
		return heirs
	}
	for m := range s.ActiveNear(old.Customer, old.Cut.Pieces, true) {
		if m.Source == old.Source && succeeds(m) && !slices.Contains(lifecycle.IDsOf(d.Mitigations), m.ID) {
			heir := *m
			heirs = append(heirs, &heir)
			d.Changes = append(slices.Clip(d.Changes), &policy.PutMitigation{Mitigation: &heir})
		}
	}
	return heirs
}

// inheritOffloads copies the offloads of the old mitigation to its successor, except for upstreams
// at which the successor already has one. The successor must be an unshared copy.
func inheritOffloads(s *policy.State, successor, old *record.Mitigation, e policy.Entry) {
	for _, o := range old.Offloads {
		if _, has := successor.OffloadTo(o.Upstream); has {
			continue
		}
		sameTraffic := draft.SameMatches(old.AttackMatches(), successor.AttackMatches()) && draft.TargetsWithin(successor.Targets, old.Targets)
		if !sameTraffic {
			// The new rules get their own time to take effect before a blackhole follows.
			o.Since = e.At
		}
		putOffload(s, successor, o, e)
		text := fmt.Sprintf("the mitigation's rules replace those of M%d at %s", old.ID, o.Upstream)
		successor.AddEvent(record.Event{At: e.At, What: record.EventOffloaded, By: e.By, Code: reason.Escalated, Text: text})
	}
}
