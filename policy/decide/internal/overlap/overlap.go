// Package overlap resolves the overlaps between mitigations after each decision, so that a weaker
// rule never shields traffic from a stronger one.
package overlap

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/signal"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// A router applies the first matching rule, in an order that ignores actions (RFC 8955 section
// 5.1). Mitigation.Rules holds the rules that each mitigation needs in isolation. After every
// decision the leader composes the mitigations at the affected destinations: it computes which
// rules must be added or suppressed so that each packet gets the strongest action, and logs the
// result in Mitigation.Overlaps. Followers only read the result.

// composer resolves the overlaps between mitigations that result from one decision.
type composer struct {
	before, after *policy.State
	room          *overlapBudget
	// endsMitigation is true if the decision ends a mitigation. A mitigation that the same decision
	// starts may then be the only defence left against the attack.
	endsMitigation bool
	// rules holds the rules of all mitigations, by destination. When the overlaps at a destination
	// are resolved, its suppressed rules are removed.
	rules    map[netip.Prefix][]record.Claim
	overlaps map[record.MitigationID][]record.Overlap // the result, by mitigation

	// unorderedRouters holds the routers that do not apply overlapping rules in the standard order,
	// according to their profile.
	unorderedRouters []*inventory.Router
	// excluded holds the rules that are suppressed because they overlap another rule at one of the
	// unorderedRouters.
	excluded map[*flowspec.Rule]record.Overlap
}

// WithOverlapsResolved resolves the overlaps between mitigations at the destinations that d affects, and
// returns d with the resulting changes added.
func WithOverlapsResolved(s *policy.State, r decision.Request, d decision.Decision, e policy.Entry) decision.Decision {
	region := affectedDestinations(s, d.Changes)
	if len(region) == 0 {
		return d
	}
	for range 2 { // The second pass can use the router capacity that the first one freed.
		var changes []policy.Change
		c := composer{before: s}
		for _, change := range d.Changes {
			switch change.(type) {
			case *policy.EndMitigation:
				changes, c.endsMitigation = append(changes, change), true
			case *policy.PutMitigation, *policy.PutLevel:
				changes = append(changes, change)
			default:
				if policy.AffectsRouters(change) {
					changes = append(changes, change)
				}
			}
		}
		var err error
		if c.after, err = s.Apply(policy.Entry{Index: s.Index() + 1, At: e.At, By: e.By}, changes); err != nil {
			return decision.Refusef(reason.Internal, "cannot resolve overlapping mitigations: %v", err)
		}
		c.room = newOverlapBudget(c.after, mayUseOperatorShare(r, e))
		c.resolveOverlaps(region)
		if !c.recordOverlaps(&d) || !c.room.exhausted {
			break
		}
	}
	return reportPartialEnforcement(d, s, e)
}

// mayUseOperatorShare reports whether the request may use the part of a router's budget that is
// reserved for operators.
func mayUseOperatorShare(r decision.Request, e policy.Entry) bool {
	switch r.(type) {
	case *signal.Request, *lifecycle.EscalateRequest, *lifecycle.ExpireRequest, *lifecycle.ScrubberRequest:
		return false
	}
	_, customer := e.By.Scope()
	return !customer
}

// affectedDestinations returns the destinations whose overlaps the changes may affect. For most
// decisions it returns nil.
func affectedDestinations(s *policy.State, changes []policy.Change) []netip.Prefix {
	var region []netip.Prefix
	all, overlapping := false, false
	puts := 0
	touch := func(m *record.Mitigation) {
		if step := lifecycle.AnnouncedFlowSpecStep(m); step != nil {
			region = append(region, step.Cut.Pieces...)
			overlapping = overlapping || len(m.Overlaps) > 0 ||
				slices.ContainsFunc(s.Overlapping(step.Cut.Pieces), func(id record.MitigationID) bool { return id != m.ID })
		}
	}
	for _, change := range changes {
		switch c := change.(type) {
		case *policy.PutMitigation:
			if old, _ := s.Mitigation(c.Mitigation.ID); !sameRules(lifecycle.AnnouncedFlowSpecStep(old), lifecycle.AnnouncedFlowSpecStep(c.Mitigation)) {
				touch(old)
				touch(c.Mitigation)
				puts++
			}
		case *policy.EndMitigation:
			old, _ := s.Mitigation(c.ID)
			touch(old)
		case *policy.PutLevel:
			all = true
		default:
			all = all || policy.AffectsRouters(c)
		}
	}
	if all {
		for m := range s.Active() {
			touch(m)
		}
	}
	if len(region) > 0 && s.PartlyEnforcedCount() > 0 && !onlyStartsMitigations(s, changes) {
		// The changes may have freed router capacity for partly enforced mitigations.
		for m := range s.PartlyEnforced() {
			touch(m)
		}
	}
	if !overlapping && puts < 2 {
		return nil
	}
	return space.Outermost(region)
}

// onlyStartsMitigations reports whether the changes neither modify nor end an existing mitigation.
func onlyStartsMitigations(s *policy.State, changes []policy.Change) bool {
	return !slices.ContainsFunc(changes, func(c policy.Change) bool {
		put, puts := c.(*policy.PutMitigation)
		_, ends := c.(*policy.EndMitigation)
		return ends || puts && put.Mitigation.ID < s.NextID()
	})
}

func sameRules(a, b *record.Mitigation) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Canary.Router == b.Canary.Router && slices.Equal(a.Groups, b.Groups) && slices.EqualFunc(a.Rules, b.Rules, flowspec.Rule.Equal)
}

// resolveOverlaps recomputes the overlaps at every destination inside the prefixes of region. It
// visits an enclosing destination before the destinations inside it.
func (c *composer) resolveOverlaps(region []netip.Prefix) {
	c.unorderedRouters = unorderedRouters(c.after)
	if len(c.unorderedRouters) > 0 {
		region = c.withOuterDestinations(region)
	}
	inside := func(p netip.Prefix) bool { _, ok := space.Holding(region, p); return ok }
	c.rules, c.overlaps = map[netip.Prefix][]record.Claim{}, map[record.MitigationID][]record.Overlap{}
	for _, id := range c.after.Overlapping(region) {
		m, _ := c.after.Mitigation(id)
		c.overlaps[id] = slices.DeleteFunc(slices.Clone(m.Overlaps), func(o record.Overlap) bool { return inside(o.At) })
		step := m.FlowSpecStep()
		if step == nil {
			continue
		}
		for i := range step.Rules {
			rule := &step.Rules[i]
			if at, _ := rule.Match.Destination(); inside(at) || !m.Suppresses(rule) {
				c.rules[at] = append(c.rules[at], record.Claim{Mitigation: step, Rule: rule})
			}
		}
	}
	if len(c.unorderedRouters) > 0 {
		c.excludeOverlaps(region)
	}
	var around []netip.Prefix
	for _, at := range slices.SortedFunc(maps.Keys(c.rules), space.Compare) {
		around = slices.DeleteFunc(around, func(p netip.Prefix) bool { return !space.Inside(at, p) })
		if inside(at) {
			z := destinationResolver{composer: c, destination: at}
			for _, p := range around {
				z.outer = append(z.outer, c.rules[p]...)
			}
			z.resolveOverlaps()
		}
		around = append(around, at)
	}
}

// recordOverlaps writes the computed overlaps into d, and reports whether any of them changed.
func (c *composer) recordOverlaps(d *decision.Decision) (changed bool) {
	puts := lifecycle.LastWrittenMitigations(d.Changes)
	for _, id := range slices.Sorted(maps.Keys(c.overlaps)) {
		list := c.overlaps[id]
		slices.SortStableFunc(list, func(a, b record.Overlap) int { return space.Compare(a.At, b.At) })
		m, _ := c.after.Mitigation(id)
		if slices.EqualFunc(list, m.Overlaps, sameOverlap) {
			continue
		}
		if puts[id] == nil {
			cp := *m
			puts[id] = &cp
			d.Changes = append(slices.Clip(d.Changes), &policy.PutMitigation{Mitigation: &cp})
		}
		puts[id].Overlaps, changed = append([]record.Overlap(nil), list...), true
	}
	return changed
}

// reportPartialEnforcement reports the mitigations that overlaps have newly left only partly
// enforced. It does so in the verdict, in the plan and in each mitigation's history. It also warns
// if the rules added for an overlap let traffic exceed a rate limit. If none of the rules of a
// starting mitigation can be advertised, it returns a refusal instead.
func reportPartialEnforcement(d decision.Decision, s *policy.State, e policy.Entry) decision.Decision {
	puts := lifecycle.LastWrittenMitigations(d.Changes)
	var cautions []string
	for _, id := range slices.Sorted(maps.Keys(puts)) {
		m := puts[id]
		old, known := s.Mitigation(id)
		if extra := addedRulesRate(m); extra > 0 && (!known || extra > addedRulesRate(old)) {
			cautions = append(cautions, fmt.Sprintf("M%d needs separate policers where it overlaps weaker rules: up to %s may pass beyond its limit", id, m.FlowSpecStep().Action.RateText(extra)))
		}
		fresh := slices.DeleteFunc(slices.Clone(m.Overlaps), func(o record.Overlap) bool {
			return !o.IsShortfall() || known && slices.ContainsFunc(old.Overlaps, func(old record.Overlap) bool { return sameOverlap(o, old) })
		})
		if len(fresh) == 0 {
			continue
		}
		text := reason.List(fresh, record.Overlap.Describe)
		if lifecycle.AnnouncedFlowSpecStep(old) == nil && id == d.Verdict.Mitigation && len(m.Keys()) == 0 {
			return decision.Refusef(reason.ShieldsStronger, "%s; withdraw or change the other mitigation, or make room on the router", text)
		}
		m.AddEvent(record.Event{At: e.At, What: record.EventHeld, By: e.By, Code: reason.PartlyEnforced, Text: text})
		cautions = append(cautions, fmt.Sprintf("M%d is only partly enforced: %s", id, text))
	}
	if len(cautions) > 0 {
		if _, customer := e.By.Scope(); customer {
			// The details name routers, which customers must not see.
			cautions = []string{"overlapping mitigations are only partly enforced; ask the operator"}
		}
		d.Verdict.Reason.Text += "; caution: " + reason.List(cautions, func(s string) string { return s })
		if d.Plan != nil {
			d.Plan.GivesUp = slices.Concat(d.Plan.GivesUp, cautions)
		}
	}
	return d
}
