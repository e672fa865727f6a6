package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"sort"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// findUnenforced adds to the plan the active mitigations that reach a router before the apply and
// none after it.
func (a *applying) unenforced(s, after *policy.State) {
	if len(a.routers) == 0 {
		return
	}
	before, now := slices.Collect(s.Routers()), slices.Collect(after.Routers())
	for m := range s.Active() {
		if a.touchesUpstream(m) { // Such a mitigation continues with other upstreams, or ends.
			continue
		}
		if slices.ContainsFunc(before, m.Reaches) && !slices.ContainsFunc(now, m.Reaches) && !slices.Contains(a.plan.Ended, m.ID) {
			a.plan.Unenforced = append(a.plan.Unenforced, m.ID)
		}
	}
}

// recomputation recomputes the active and pending mitigations that an apply affects.
type recutting struct {
	*applying
	// after is the state with the new documents and the unchanged mitigations.
	after  *policy.State
	budget *budget
	e      policy.Entry
	all    []*recutOne
	of     map[policy.MitigationID]*recutOne
}

// recomputedMitigation holds the result of recomputing one mitigation.
type recutOne struct {
	// original is the stored mitigation. updated is an unshared copy that may be modified.
	was, now *policy.Mitigation
	end      policy.EndCause // empty if the mitigation continues
	why      string          // explanation of endCause
	// eventTexts holds the descriptions of the changes, for the mitigation's history.
	said []string
	// weakenings describes the changes that let more traffic through than before.
	more []string
	// widenings describes the changes that extend the mitigation to more edge routers.
	wider []string
	// yielded holds the destinations left to a stronger mitigation that covers the same packets.
	left []netip.Prefix

	// precedenceNotes holds the entry in weakenings for each stronger mitigation that this one
	// sorts before.
	precedenceNotes map[policy.MitigationID]string

	keptChanged bool
}

// keepsFlowSpecRules reports whether m is announced, is not ended by the apply, and still has a
// FlowSpec action.
func (r *recutting) goesOn(m *policy.Mitigation) bool {
	o := r.of[m.ID]
	ended := o != nil && o.end != ""
	return !ended && m.Announced() && r.current(m).Action.RouteKind() == wanted.FlowSpec
}

// current returns m with the changes that the recomputation has made so far.
func (r *recutting) current(m *policy.Mitigation) *policy.Mitigation {
	if o := r.of[m.ID]; o != nil {
		return o.now
	}
	return m
}

// unlimitedDepth is the routerBudget.maxDepth that permits destinations of any size.
const deepest = 128

// recomputeMitigations recomputes every mitigation that the document changes affect. If the routers
// lack capacity for the result, all of these mitigations drop their smallest destinations beyond a
// common depth, so that none loses much.
func (a *applying) recut(after *policy.State, e policy.Entry) *recutting {
	r := a.recutTo(after, deepest, e)
	if r.budget.short {
		tooDeep := sort.Search(deepest, func(depth int) bool { return a.recutTo(after, depth, e).budget.short })
		r = a.recutTo(after, max(tooDeep-1, 0), e)
	}
	if !after.Composes() {
		r.keepOrder()
	}
	return r
}

// recomputeToDepth recomputes the affected mitigations with depth as the routerBudget.maxDepth.
func (a *applying) recutTo(after *policy.State, depth int, e policy.Entry) *recutting {
	r := &recutting{applying: a, after: after, budget: newBudget(after, depth), e: e, of: map[policy.MitigationID]*recutOne{}}
	for m := range a.base.Active() {
		if a.touches(m) {
			r.recutMitigation(m, r.budget)
			r.recutKept(m)
		}
	}
	for m := range a.base.Pending() {
		if a.touches(m) {
			r.recutMitigation(m, nil) // A pending mitigation uses no router capacity.
		}
	}
	return r
}

// resultFor returns the result for m. On first use it creates one that leaves m unchanged.
func (r *recutting) one(m *policy.Mitigation) *recutOne {
	o := r.of[m.ID]
	if o == nil {
		cp := *m
		o = &recutOne{was: m, now: &cp}
		r.all, r.of[m.ID] = append(r.all, o), o
	}
	return o
}

// recomputeMitigation recomputes the destinations, matches and rules of m under the new documents.
// If m cannot continue, it reverts m to an earlier escalation step where possible, or ends it.
func (r *recutting) recutMitigation(m *policy.Mitigation, b *budget) {
	switch {
	case r.customers[m.Customer]:
		r.over(m, b, policy.EndNothingLeft, fmt.Sprintf("customer %s was removed", m.Customer))
		return
	case r.optedOut[m.Customer]: // The attacks remain recorded, as after any withdrawal.
		r.over(m, b, policy.EndWithdrawn, fmt.Sprintf("customer %s has opted out (mitigation: none)", m.Customer))
		return
	}
	if reason := checkRedirectTarget(r.after, m.Action, m.Targets); reason.Code != "" && m.Action.Scrubber == "" {
		// reconcileScrubbers handles redirects to a named scrubber.
		if !r.stepBack(m, b, reason.Text) {
			r.over(m, b, policy.EndNothingLeft, reason.Text)
		}
		return
	}
	if r.touchesUpstream(m) && !r.reask(m, b) {
		return
	}
	was := *r.current(m)
	variants := slices.DeleteFunc(slices.Clone(m.Variants), func(v flowspec.Match) bool { return newlyProtected(r.base, r.after, v) })
	if len(variants) == 0 {
		r.over(m, b, policy.EndNothingLeft, "every source prefix now overlaps protected space")
		return
	}
	next := recutMitigation(&was, r.after, variants, b)
	if len(next.parts) == 0 {
		if len(m.Kept) == 0 || !r.stepBack(m, b, next.nothing(m)) {
			r.over(m, b, policy.EndNothingLeft, next.nothing(m))
		}
		return
	}
	sparing := !slices.EqualFunc(next.services, m.Services, attack.Service.Equal)
	if equalCuts(&next.cut, &m.Cut) && len(variants) == len(m.Variants) && !sparing {
		return
	}
	rules := m.Rules
	recut := !slices.Equal(next.cut.Pieces, m.Cut.Pieces) || len(variants) != len(m.Variants) || sparing
	if recut {
		var reason reason.Reason
		rules, reason = makeRules(next.parts, m.Action, limitSharesOf(m))
		if reason.Code != "" {
			r.over(m, b, policy.EndNothingLeft, reason.Text)
			return
		}
	}
	if len(m.Rules) == 0 { // m currently announces no rules, and must not start to.
		rules = nil
	}
	o := r.one(m)
	o.now.Variants = variants
	o.now.Cut = next.cut
	o.now.Rules = rules
	o.now.Services = next.services
	if !recut {
		return
	}
	o.said = append(o.said, next.text(m))
	if gone := len(m.Variants) - len(variants); gone > 0 {
		o.more = append(o.more, fmt.Sprintf("leaves out %s by source, since the source overlaps protected space now: what comes from there passes", format.Plural(gone, "match")))
	}
	o.more = append(o.more, next.lostRules(m)...)
	if next.wide {
		o.more = append(o.more, "exempts allowed services at whole destinations, also at addresses that have none, to stay within the limit of destinations")
	}
	addNotes(o.now, next.notes...)
	b.move(&was, o.now)
}

// recomputeKeptSteps recomputes the earlier escalation steps that m keeps in force, unless the
// apply ends m.
func (r *recutting) recutKept(m *policy.Mitigation) {
	if o := r.of[m.ID]; len(r.current(m).Kept) == 0 || o != nil && o.end != "" {
		return
	}
	o := r.one(m)
	changed, lost := recutKept(o.now, r.base, r.after, r.budget)
	if o.keptChanged, o.more = changed, append(o.more, lost...); changed {
		o.said = append(o.said, "the rules of its earlier steps are cut again")
	}
}

// revertToEarlierStep returns m to the latest permitted earlier escalation step when its current
// step is no longer possible, so that the attack stays mitigated. It returns false if no earlier
// step that filters traffic is permitted and fits on the routers.
func (r *recutting) stepBack(m *policy.Mitigation, b *budget, why string) bool {
	for to := min(m.Step, len(m.Ladder)) - 1; to >= 0 && m.Ladder[to].Action.Holds() > attack.HoldNothing; to-- {
		next, reason := atStep(m, r.after, to, r.e)
		if reason.Code != "" {
			continue
		}
		had := m.StepOfKind(next.Action.RouteKind())
		if had == nil { // The routers for this kind of route hold no rules of m yet.
			had = &policy.Mitigation{Action: next.Action, Targets: next.Targets, Groups: next.Groups, Edges: next.Edges}
		}
		if !b.room(had, partsOf(next)) {
			continue
		}
		if next.Awaits.Kind == policy.AskStep || next.Awaits.Kind == policy.AskRelax {
			// The approval request concerned the previous step.
			next.Awaits = policy.PendingApproval{}
		}
		if m.Action.Upstreams != "" && next.Action.Upstreams == "" {
			// Otherwise a probe that is in progress continues.
			forgetHold(next, r.e)
		}
		o := r.one(m)
		o.now = next
		text := fmt.Sprintf("goes back to step %d of %d, %s instead of %s: %s", to+1, len(m.Ladder), next.Action, m.Action, why)
		if next.Action.Holds() < m.Action.Holds() || m.Action.RouteKind() == wanted.Upstream {
			o.more = append(o.more, text)
		} else {
			o.said = append(o.said, text)
		}
		if b.move(m, next); had != m {
			b.move(had, &policy.Mitigation{})
		}
		return true
	}
	return false
}

// endMitigation marks m as ended by the apply, and releases its router capacity.
func (r *recutting) over(m *policy.Mitigation, b *budget, cause policy.EndCause, why string) {
	o := r.one(m)
	b.move(o.now, &policy.Mitigation{})
	o.end, o.why = cause, why
}

// lostProtectionText describes the addresses that the mitigation no longer covers although they may
// still be acted on, and the rate at which their traffic passes. It returns "" if there are none,
// or if the mitigation was not announced or is withdrawn.
func (r *recutting) lost(o *recutOne) string {
	if !o.was.Announced() || o.end == policy.EndWithdrawn {
		return ""
	}
	had := space.Intersect(cutOutProtected(r.after, o.was.Customer, o.was.Targets).Pieces, space.Fewest(o.was.Cut.Pieces))
	gone := had
	if o.end == "" {
		gone = space.Subtract(had, slices.Concat(o.now.Cut.Pieces, o.left))
	}
	if len(gone) == 0 {
		return ""
	}
	did, rate := fmt.Sprintf("there is no %s there any more", o.was.Action.Words().Noun), r.rateAt(o.was, gone)
	switch o.was.Action.Holds() {
	case attack.HoldAll:
		did = "what it kept back there passes " + rate
	case attack.HoldSome:
		did = fmt.Sprintf("what is sent there passes %s, where all had %s in sum", rate, o.was.Action.RateText(o.was.Action.Limit()))
	case attack.HoldNothing:
	}
	return fmt.Sprintf("%s (%.3g %%) without protection, %s: %s", counted(gone), 100*space.SizeOf(gone)/space.SizeOf(had), space.List(gone), did)
}

// passingRateText describes the rate at which the traffic matched by m passes to the destinations
// in gone, which m no longer covers: at the limit of another mitigation, or unlimited.
func (r *recutting) rateAt(m *policy.Mitigation, gone []netip.Prefix) string {
	mine := actingOf(m)
	mine.pieces, mine.at = gone, func(netip.Prefix) []flowspec.Match { return m.AttackMatches() }
	for other := range r.after.ActiveNear(m.Customer, gone, false) {
		if other.ID == m.ID || !r.goesOn(other) {
			continue
		}
		if now := r.current(other); now.Action.Holds() == attack.HoldSome && mine.inside(actingOf(now)) {
			return fmt.Sprintf("at up to %s, which M%d permits", now.Action.RateText(now.Action.Limit()), now.ID)
		}
	}
	return "at any rate"
}

// unchanged reports whether the recomputed mitigation equals the original. That can happen after a
// recomputation too, because destinations that were merged for it may have been split again.
func (o *recutOne) unchanged() bool {
	sameAction := o.now.Action == o.was.Action && slices.Equal(o.now.Edges, o.was.Edges)
	sameScope := equalCuts(&o.now.Cut, &o.was.Cut) && slices.EqualFunc(o.now.Services, o.was.Services, attack.Service.Equal)
	sameRules := !o.keptChanged && slices.EqualFunc(o.now.Rules, o.was.Rules, flowspec.Rule.Equal)
	return sameAction && sameScope && sameRules
}

// addToDecision adds the changed and ended mitigations to d, and describes the effects in the plan.
func (r *recutting) decide(d *Decision) {
	for _, o := range r.all {
		lost := r.lost(o)
		if o.end != "" {
			r.plan.Ended = append(r.plan.Ended, o.was.ID)
			d.end(o.was, o.end, o.why, r.e)
			if lost != "" {
				r.plan.GivesUp = append(r.plan.GivesUp, fmt.Sprintf("M%d ends (%s) and leaves %s", o.was.ID, o.why, lost))
			}
			continue
		}
		if lost != "" {
			o.more = append(o.more, "leaves "+lost)
		}
		if len(o.more) == 0 && o.unchanged() {
			continue
		}
		for _, text := range o.wider {
			o.said = append(o.said, text)
			if o.was.Announced() {
				r.plan.Cautions = append(slices.Clip(r.plan.Cautions), fmt.Sprintf("M%d %s", o.was.ID, text))
			}
		}
		for _, text := range o.more {
			o.said = append(o.said, text)
			addNotes(o.now, text)
			if o.was.Announced() {
				r.plan.GivesUp = append(r.plan.GivesUp, fmt.Sprintf("M%d %s", o.was.ID, text))
			}
		}
		if len(o.said) > 0 {
			r.plan.Narrowed = append(r.plan.Narrowed, o.was.ID)
			o.now.AddEvent(policy.Event{At: r.e.At, What: policy.EventNarrowed, By: r.e.By, Code: reason.Applied, Text: strings.Join(o.said, "; ")})
		}
		d.Mitigations = append(d.Mitigations, o.now)
		d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: o.now})
	}
}
