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

// unenforced finds the active mitigations for which there was a router before and is none now.
func (a *applying) unenforced(s, after *policy.State) {
	if len(a.routers) == 0 {
		return
	}
	before, now := slices.Collect(s.Routers()), slices.Collect(after.Routers())
	for m := range s.Active() {
		if a.touchesUpstream(m) { // it goes on with others, or ends
			continue
		}
		if slices.ContainsFunc(before, m.Reaches) && !slices.ContainsFunc(now, m.Reaches) && !slices.Contains(a.plan.Ended, m.ID) {
			a.plan.Unenforced = append(a.plan.Unenforced, m.ID)
		}
	}
}

// recutting is what an apply makes of the mitigations that run or await approval.
type recutting struct {
	*applying
	after  *policy.State // with the documents as they will be, and the mitigations as they are
	budget *budget
	e      policy.Entry
	all    []*recutOne
	of     map[policy.MitigationID]*recutOne
}

// recutOne is what becomes of one mitigation.
type recutOne struct {
	was, now *policy.Mitigation // now is a copy that nobody else has seen yet
	end      policy.EndCause    // empty: it goes on
	why      string             // of the end
	said     []string
	more     []string       // of said: what lets more through than before
	wider    []string       // of said: what gives up more than before
	left     []netip.Prefix // to a stronger one, which takes all that this took there

	// precedenceNotes holds the entry of more for each stronger mitigation that this one precedes.
	precedenceNotes map[policy.MitigationID]string

	keptChanged bool
}

// goesOn reports whether routers go on to ask rules of m.
func (r *recutting) goesOn(m *policy.Mitigation) bool {
	o := r.of[m.ID]
	ended := o != nil && o.end != ""
	return !ended && m.Announced() && r.current(m).Action.RouteKind() == wanted.FlowSpec
}

// current is m as far as it was changed.
func (r *recutting) current(m *policy.Mitigation) *policy.Mitigation {
	if o := r.of[m.ID]; o != nil {
		return o.now
	}
	return m
}

// deepest is the budget depth at which no destination is too small.
const deepest = 128

// recut judges every mitigation that the change touches. If the routers have no room for all of them, each gives up its smallest
// destinations, down to the same depth, so that none loses much.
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
			r.recutMitigation(m, nil) // no router holds anything of it
		}
	}
	return r
}

// one returns what becomes of m, which goes on as it is if nothing was said of it yet.
func (r *recutting) one(m *policy.Mitigation) *recutOne {
	o := r.of[m.ID]
	if o == nil {
		cp := *m
		o = &recutOne{was: m, now: &cp}
		r.all, r.of[m.ID] = append(r.all, o), o
	}
	return o
}

// recutMitigation cuts m again under the state as it will be.
func (r *recutting) recutMitigation(m *policy.Mitigation, b *budget) {
	switch {
	case r.customers[m.Customer]:
		r.over(m, b, policy.EndNothingLeft, fmt.Sprintf("customer %s was removed", m.Customer))
		return
	case r.optedOut[m.Customer]: // its attacks stay known, as after any withdrawal
		r.over(m, b, policy.EndWithdrawn, fmt.Sprintf("customer %s has opted out (mitigation: none)", m.Customer))
		return
	}
	if reason := checkRedirectTarget(r.after, m.Action, m.Targets); reason.Code != "" && m.Action.Scrubber == "" { // see settleScrubbers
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
	if len(m.Rules) == 0 { // it announces nothing for a while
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

// recutKept cuts the kept steps of m again.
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

// stepBack has m do again what its policy did before it sent packets to where they must not go any more: the attack stays mitigated.
// False if there was no such step, or it would be refused.
func (r *recutting) stepBack(m *policy.Mitigation, b *budget, why string) bool {
	for to := min(m.Step, len(m.Ladder)) - 1; to >= 0 && m.Ladder[to].Action.Holds() > attack.HoldNothing; to-- {
		next, reason := atStep(m, r.after, to, r.e)
		if reason.Code != "" {
			continue
		}
		had := m.StepOfKind(next.Action.RouteKind())
		if had == nil { // these routers hold nothing of it yet
			had = &policy.Mitigation{Action: next.Action, Targets: next.Targets, Groups: next.Groups, Edges: next.Edges}
		}
		if !b.room(had, partsOf(next)) {
			continue
		}
		if next.Awaits.Kind == policy.AskStep || next.Awaits.Kind == policy.AskRelax { // of what was before
			next.Awaits = policy.PendingApproval{}
		}
		if m.Action.Upstreams != "" && next.Action.Upstreams == "" { // else a probe goes on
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

// over ends m.
func (r *recutting) over(m *policy.Mitigation, b *budget, cause policy.EndCause, why string) {
	o := r.one(m)
	b.move(o.now, &policy.Mitigation{})
	o.end, o.why = cause, why
}

// lost says how much that may be acted on is without this mitigation from now on, and at what rate it passes; empty if it is nothing,
// or was never acted on.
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

// rateAt says at what rate the packets of m pass where it does not act any more: that of another one's limit, or any.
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

// unchanged reports whether the mitigation came out as it was: what was joined for the cut may have been cut finer again.
func (o *recutOne) unchanged() bool {
	sameAction := o.now.Action == o.was.Action && slices.Equal(o.now.Edges, o.was.Edges)
	sameScope := equalCuts(&o.now.Cut, &o.was.Cut) && slices.EqualFunc(o.now.Services, o.was.Services, attack.Service.Equal)
	sameRules := !o.keptChanged && slices.EqualFunc(o.now.Rules, o.was.Rules, flowspec.Rule.Equal)
	return sameAction && sameScope && sameRules
}

// decide adds to the decision what becomes of the mitigations, and to the plan what of it is to be told.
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
