package apply

import (
	"fmt"
	"net/netip"
	"slices"
	"sort"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// findUnenforced adds to the plan the active mitigations that reach a router before the apply and
// none after it.
func (a *applyOperation) findUnenforced(s, after *policy.State) {
	if len(a.changedRouters) == 0 {
		return
	}
	before, now := slices.Collect(s.Routers()), slices.Collect(after.Routers())
	for m := range s.Active() {
		if a.affectsUpstream(m) { // Such a mitigation continues with other upstreams, or ends.
			continue
		}
		if slices.ContainsFunc(before, m.Reaches) && !slices.ContainsFunc(now, m.Reaches) && !slices.Contains(a.plan.Ended, m.ID) {
			a.plan.Unenforced = append(a.plan.Unenforced, m.ID)
		}
	}
}

// recomputation recomputes the active and pending mitigations that an apply affects.
type recomputation struct {
	*applyOperation
	// after is the state with the new documents and the unchanged mitigations.
	after   *policy.State
	budget  *lifecycle.RouterBudget
	e       policy.Entry
	results []*recomputedMitigation
	byID    map[record.MitigationID]*recomputedMitigation
}

// recomputedMitigation holds the result of recomputing one mitigation.
type recomputedMitigation struct {
	// original is the stored mitigation. updated is an unshared copy that may be modified.
	original, updated *record.Mitigation
	endCause          record.EndCause // empty if the mitigation continues
	endNote           string          // explanation of endCause
	// eventTexts holds the descriptions of the changes, for the mitigation's history.
	eventTexts []string
	// weakenings describes the changes that let more traffic through than before.
	weakenings []string
	// widenings describes the changes that extend the mitigation to more edge routers.
	widenings []string

	// keptChanged is true if the rules of an earlier escalation step that stays in force have
	// changed.
	keptChanged bool
}

// keepsFlowSpecRules reports whether m is announced, is not ended by the apply, and still has a
// FlowSpec action.
func (r *recomputation) keepsFlowSpecRules(m *record.Mitigation) bool {
	o := r.byID[m.ID]
	ended := o != nil && o.endCause != ""
	return !ended && m.Announced() && r.currentVersion(m).Action.RouteKind() == wanted.FlowSpec
}

// currentVersion returns m with the changes that the recomputation has made so far.
func (r *recomputation) currentVersion(m *record.Mitigation) *record.Mitigation {
	if o := r.byID[m.ID]; o != nil {
		return o.updated
	}
	return m
}

// recomputeMitigations recomputes every mitigation that the document changes affect. If the routers
// lack capacity for the result, all of these mitigations drop their smallest destinations under the
// same size limit (routerBudget.maxDepth), so that no single mitigation loses much.
func (a *applyOperation) recomputeMitigations(after *policy.State, e policy.Entry) *recomputation {
	r := a.recomputeWithDepthLimit(after, lifecycle.UnlimitedDepth, e)
	if r.budget.Overflowed {
		tooDeep := sort.Search(lifecycle.UnlimitedDepth, func(depth int) bool { return a.recomputeWithDepthLimit(after, depth, e).budget.Overflowed })
		r = a.recomputeWithDepthLimit(after, max(tooDeep-1, 0), e)
	}
	return r
}

// recomputeWithDepthLimit recomputes the affected mitigations. A destination may be dropped if its
// prefix is more than depth bits longer than that of the mitigation's largest destination.
func (a *applyOperation) recomputeWithDepthLimit(after *policy.State, depth int, e policy.Entry) *recomputation {
	r := &recomputation{applyOperation: a, after: after, budget: lifecycle.NewRouterBudget(after, depth), e: e, byID: map[record.MitigationID]*recomputedMitigation{}}
	for m := range a.base.Active() {
		if a.affectsMitigation(m) {
			r.recomputeMitigation(m, r.budget)
			r.recomputeKeptSteps(m)
		}
	}
	for m := range a.base.Pending() {
		if a.affectsMitigation(m) {
			r.recomputeMitigation(m, nil) // A pending mitigation uses no router capacity.
		}
	}
	return r
}

// resultFor returns the result for m. On first use it creates one that leaves m unchanged.
func (r *recomputation) resultFor(m *record.Mitigation) *recomputedMitigation {
	o := r.byID[m.ID]
	if o == nil {
		cp := *m
		o = &recomputedMitigation{original: m, updated: &cp}
		r.results, r.byID[m.ID] = append(r.results, o), o
	}
	return o
}

// recomputeMitigation recomputes the destinations, matches and rules of m under the new documents.
// If m cannot continue, it reverts m to an earlier escalation step where possible, or ends it.
func (r *recomputation) recomputeMitigation(m *record.Mitigation, b *lifecycle.RouterBudget) {
	switch {
	case r.removedCustomers[m.Customer]:
		r.endMitigation(m, b, record.EndNothingLeft, fmt.Sprintf("customer %s was removed", m.Customer))
		return
	case r.optedOut[m.Customer]: // The attacks remain recorded, as after any withdrawal.
		r.endMitigation(m, b, record.EndWithdrawn, fmt.Sprintf("customer %s has opted out (mitigation: none)", m.Customer))
		return
	case m.Action.Divert:
		r.revalidateDiversion(m, b)
		return
	}
	if reason := draft.CheckRedirectTarget(r.after, m.Action, m.Targets); reason.Code != "" && m.Action.Scrubber == "" {
		// reconcileScrubbers handles redirects to a named scrubber.
		if !r.revertToEarlierStep(m, b, reason.Text) {
			r.endMitigation(m, b, record.EndNothingLeft, reason.Text)
		}
		return
	}
	if r.affectsUpstream(m) && !r.revalidateUpstreams(m, b) {
		return
	}
	was := *r.currentVersion(m)
	variants := slices.DeleteFunc(slices.Clone(m.Variants), func(v flowspec.Match) bool { return draft.SourceNewlyProtected(r.base, r.after, v) })
	if len(variants) == 0 {
		r.endMitigation(m, b, record.EndNothingLeft, "every source prefix now overlaps protected space")
		return
	}
	next := lifecycle.RecomputeParts(&was, r.after, variants, b)
	if len(next.Parts) == 0 {
		if len(m.Kept) == 0 || !r.revertToEarlierStep(m, b, noDestinationsText(&next, m)) {
			r.endMitigation(m, b, record.EndNothingLeft, noDestinationsText(&next, m))
		}
		return
	}
	servicesChanged := !slices.EqualFunc(next.Services, m.Services, attack.Service.Equal)
	if draft.EqualCuts(&next.Cut, &m.Cut) && len(variants) == len(m.Variants) && !servicesChanged {
		return
	}
	rules := m.Rules
	rulesChanged := !slices.Equal(next.Cut.Pieces, m.Cut.Pieces) || len(variants) != len(m.Variants) || servicesChanged
	if rulesChanged {
		var reason reason.Reason
		rules, reason = draft.MakeRules(next.Parts, m.Action, draft.LimitSharesOf(m))
		if reason.Code != "" {
			r.endMitigation(m, b, record.EndNothingLeft, reason.Text)
			return
		}
	}
	if len(m.Rules) == 0 { // m currently announces no rules, and must not start to.
		rules = nil
	}
	o := r.resultFor(m)
	o.updated.Variants = variants
	o.updated.Cut = next.Cut
	o.updated.Rules = rules
	o.updated.Services = next.Services
	if !rulesChanged {
		return
	}
	o.eventTexts = append(o.eventTexts, changeText(&next, m))
	if gone := len(m.Variants) - len(variants); gone > 0 {
		o.weakenings = append(o.weakenings, fmt.Sprintf("leaves out %s by source, since the source overlaps protected space now: what comes from there passes", format.Plural(gone, "match")))
	}
	o.weakenings = append(o.weakenings, next.LostRuleNotes(m)...)
	if next.WidelyExempt {
		o.weakenings = append(o.weakenings, "exempts allowed services at whole destinations, also at addresses that have none, to stay within the limit of destinations")
	}
	lifecycle.AddNotes(o.updated, next.Notes...)
	b.ReplaceUsage(&was, o.updated)
}

// recomputeKeptSteps recomputes the earlier escalation steps that m keeps in force, unless the
// apply ends m.
func (r *recomputation) recomputeKeptSteps(m *record.Mitigation) {
	if o := r.byID[m.ID]; len(r.currentVersion(m).Kept) == 0 || o != nil && o.endCause != "" {
		return
	}
	o := r.resultFor(m)
	changed, lost := lifecycle.RecomputeKeptSteps(o.updated, r.base, r.after, r.budget)
	o.keptChanged, o.weakenings = changed, append(o.weakenings, lost...)
	if changed {
		o.eventTexts = append(o.eventTexts, "the rules of its earlier escalation steps were recomputed")
	}
}

// revertToEarlierStep returns m to the latest permitted earlier escalation step when its current
// step is no longer possible, so that the attack stays mitigated. It returns false if no earlier
// step that filters traffic is permitted and fits on the routers.
func (r *recomputation) revertToEarlierStep(m *record.Mitigation, b *lifecycle.RouterBudget, explanation string) bool {
	for to := min(m.Step, len(m.Ladder)) - 1; to >= 0 && m.Ladder[to].Action.Holds() > attack.HoldNothing; to-- {
		next, reason := lifecycle.WithStep(m, r.after, to, r.e)
		if reason.Code != "" {
			continue
		}
		had := m.StepOfKind(next.Action.RouteKind())
		if had == nil { // The routers for this kind of route hold no rules of m yet.
			had = &record.Mitigation{Action: next.Action, Targets: next.Targets, Groups: next.Groups, Edges: next.Edges}
		}
		if !b.HasCapacityFor(had, draft.PartsOf(next)) {
			continue
		}
		if next.Awaits.Kind == record.AskStep || next.Awaits.Kind == record.AskRelax {
			// The approval request concerned the previous step.
			next.Awaits = record.PendingApproval{}
		}
		if m.Action.Upstreams != "" && next.Action.Upstreams == "" {
			// If an upstream step was already lifted for a probe, this is skipped and the probe
			// continues.
			lifecycle.ClearUpstreamHold(next, r.e)
		}
		o := r.resultFor(m)
		o.updated = next
		text := fmt.Sprintf("goes back to step %d of %d, %s instead of %s: %s", to+1, len(m.Ladder), next.Action, m.Action, explanation)
		if next.Action.Holds() < m.Action.Holds() || m.Action.RouteKind() == wanted.Upstream {
			o.weakenings = append(o.weakenings, text)
		} else {
			o.eventTexts = append(o.eventTexts, text)
		}
		b.ReplaceUsage(m, next)
		if had != m {
			b.ReplaceUsage(had, &record.Mitigation{})
		}
		return true
	}
	return false
}

// endMitigation marks m as ended by the apply, and releases its router capacity.
func (r *recomputation) endMitigation(m *record.Mitigation, b *lifecycle.RouterBudget, cause record.EndCause, note string) {
	o := r.resultFor(m)
	b.ReplaceUsage(o.updated, &record.Mitigation{})
	o.endCause, o.endNote = cause, note
}

// lostProtectionText describes the addresses that the mitigation no longer covers even though the
// new documents permit mitigating them, and the rate at which their traffic now passes. It returns
// "" if there are none, or if the mitigation was not announced or is withdrawn.
func (r *recomputation) lostProtectionText(o *recomputedMitigation) string {
	if !o.original.Announced() || o.endCause == record.EndWithdrawn {
		return ""
	}
	had := space.Intersect(draft.ExcludeProtectedSpace(r.after, o.original.Customer, o.original.Targets).Pieces, space.Fewest(o.original.Cut.Pieces))
	gone := had
	if o.endCause == "" {
		gone = space.Subtract(had, o.updated.Cut.Pieces)
	}
	if len(gone) == 0 {
		return ""
	}
	did, rate := fmt.Sprintf("there is no %s there any more", o.original.Action.Words().Noun), r.passingRateText(o.original, gone)
	switch o.original.Action.Holds() {
	case attack.HoldAll:
		did = "what it kept back there passes " + rate
	case attack.HoldSome:
		did = fmt.Sprintf("what is sent there passes %s, where all had %s in sum", rate, o.original.Action.RateText(o.original.Action.Limit()))
	case attack.HoldNothing:
	}
	return fmt.Sprintf("%s (%.3g %%) without protection, %s: %s", draft.AddressCountText(gone), 100*space.SizeOf(gone)/space.SizeOf(had), space.List(gone), did)
}

// passingRateText describes the rate at which the traffic that m matches now reaches the
// destinations that m has lost (the argument gone): either the limit of another mitigation, or
// unlimited.
func (r *recomputation) passingRateText(m *record.Mitigation, gone []netip.Prefix) string {
	lostScope := draft.ScopedActionOf(m)
	lostScope.Pieces, lostScope.MatchesAt = gone, func(netip.Prefix) []flowspec.Match { return m.AttackMatches() }
	for other := range r.after.ActiveNear(m.Customer, gone, false) {
		if other.ID == m.ID || !r.keepsFlowSpecRules(other) {
			continue
		}
		if now := r.currentVersion(other); now.Action.Holds() == attack.HoldSome && lostScope.IsCoveredBy(draft.ScopedActionOf(now)) {
			return fmt.Sprintf("at up to %s, which M%d permits", now.Action.RateText(now.Action.Limit()), now.ID)
		}
	}
	return "at any rate"
}

// equalsOriginal reports whether the recomputed mitigation has the same action, destinations and
// rules as the original. This can be true even after a recomputation, which may merge destinations
// and then split them again in the same way.
func (o *recomputedMitigation) equalsOriginal() bool {
	sameAction := o.updated.Action == o.original.Action && slices.Equal(o.updated.Edges, o.original.Edges)
	sameScope := draft.EqualCuts(&o.updated.Cut, &o.original.Cut) && slices.EqualFunc(o.updated.Services, o.original.Services, attack.Service.Equal)
	sameRules := !o.keptChanged && slices.EqualFunc(o.updated.Rules, o.original.Rules, flowspec.Rule.Equal)
	return sameAction && sameScope && sameRules
}

// addToDecision adds the changed and ended mitigations to d, and describes the effects in the plan.
func (r *recomputation) addToDecision(d *decision.Decision) {
	for _, o := range r.results {
		lost := r.lostProtectionText(o)
		if o.endCause != "" {
			r.plan.Ended = append(r.plan.Ended, o.original.ID)
			d.EndMitigation(o.original, o.endCause, o.endNote, r.e)
			if lost != "" {
				r.plan.GivesUp = append(r.plan.GivesUp, fmt.Sprintf("M%d ends (%s) and leaves %s", o.original.ID, o.endNote, lost))
			}
			continue
		}
		if lost != "" {
			o.weakenings = append(o.weakenings, "leaves "+lost)
		}
		if len(o.weakenings) == 0 && o.equalsOriginal() {
			continue
		}
		for _, text := range o.widenings {
			o.eventTexts = append(o.eventTexts, text)
			if o.original.Announced() {
				r.plan.Cautions = append(slices.Clip(r.plan.Cautions), fmt.Sprintf("M%d %s", o.original.ID, text))
			}
		}
		for _, text := range o.weakenings {
			o.eventTexts = append(o.eventTexts, text)
			lifecycle.AddNotes(o.updated, text)
			if o.original.Announced() {
				r.plan.GivesUp = append(r.plan.GivesUp, fmt.Sprintf("M%d %s", o.original.ID, text))
			}
		}
		if len(o.eventTexts) > 0 {
			r.plan.Narrowed = append(r.plan.Narrowed, o.original.ID)
			o.updated.AddEvent(record.Event{At: r.e.At, What: record.EventNarrowed, By: r.e.By, Code: reason.Applied, Text: strings.Join(o.eventTexts, "; ")})
		}
		d.Mitigations = append(d.Mitigations, o.updated)
		d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: o.updated})
	}
}

// checkChangedRouters returns a refusal if the active rules exceed the route limit or the table
// size of a changed router.
func checkChangedRouters(b *lifecycle.RouterBudget, changed map[string]bool) reason.Reason {
	for i, r := range b.Routers {
		room := &b.Rooms[i]
		switch {
		case !changed[r.Name]:
		case room.Routes > room.RoutesStop:
			return reason.RouterBudget.Textf("router %s (group %s) would have %s, above its limit of %d (%s): "+
				"withdraw mitigations first, or raise the limit", r.Name, r.Group, format.Plural(room.Routes, "active "+record.RouteWord(r.Kind())), room.RoutesStop, draft.RouteLimitText(r, *room))
		case room.EntriesStop > 0 && room.Entries > room.EntriesStop:
			return reason.RouterEntries.Textf("router %s (group %s, profile %s) would hold %d table entries, "+
				"above its limit of %d (80 %% of its table): "+
				"withdraw mitigations first, or raise max_entries", r.Name, r.Group, r.Profile, room.Entries, room.EntriesStop)
		}
	}
	return reason.Reason{}
}

// noDestinationsText explains why no destination of m remains.
func noDestinationsText(next *lifecycle.RecomputedCut, m *record.Mitigation) string {
	if m.Customer == record.UnassignedID && len(next.Cut.Exempt) == 0 {
		return "no Network document permits rules toward these unassigned addresses (mitigate_unassigned)"
	}
	text := "nothing is left to act on: exempt are " + space.ExemptList(next.Cut.Exempt)
	if n := len(next.Services); n > 0 && (n > len(m.Services) || len(next.Cut.Exempt) == 0) {
		text = fmt.Sprintf("nothing is left to act on: customer %s keeps %s", m.Customer, reason.List(next.Services, attack.Service.Text))
	}
	return text
}

// changeText describes how the destinations and exemptions of m change.
func changeText(next *lifecycle.RecomputedCut, m *record.Mitigation) string {
	text := fmt.Sprintf("recomputed: %s instead of %d; exempt: %s", format.Plural(len(next.Cut.Pieces), "destination"), len(m.Cut.Pieces), space.ExemptList(next.Cut.Exempt))
	if !slices.EqualFunc(next.Services, m.Services, attack.Service.Equal) {
		text += fmt.Sprintf("; allowed services of customer %s: %s", m.Customer, reason.List(next.Services, attack.Service.Text))
	}
	return text
}
