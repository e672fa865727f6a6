package decide

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// Rules change by a signal, an order, an approval, a step, an extension or the end of a canary. All of them are judged here: the new rules
// act on nothing that is protected now. Overlaps are resolved afterwards, by compose. Below LevelDefence a rule that would shadow a stronger
// one is refused here instead, and after a change of documents the weaker rule gives way (see keepOrder).

// rejudge judges what m is to do from now on as if it were started now, on no more than it was meant for. It takes the place of old: of
// itself, or of what its attacks keep alive so far, which ends by that if ends says so.
func rejudge(m *policy.Mitigation, s *policy.State, old *policy.Mitigation, ends bool, action attack.Action) (*draft, surveyed, reason.Reason) {
	p, reason := draftFor(m, s, action)
	if reason.Code == "" {
		reason = p.customer.RefusesAll()
	}
	if reason.Code != "" {
		return nil, surveyed{}, reason
	}
	if asksClass(action) {
		p.attacked = attackedMatches(m)
	}
	itself := old != nil && old.ID == m.ID
	if step := m.StepOfKind(action.RouteKind()); itself && step != nil && action.Upstreams == step.Action.Upstreams {
		if p.has = step.Rules; !slices.Equal(m.Targets, old.Targets) {
			p.has, p.narrows = p.soleRules(s, []*policy.Mitigation{old}), true // a rule that another one has as well makes no room
		}
	}
	if reason = p.fit(s); reason.Code != "" {
		return nil, surveyed{}, reason
	}
	found := findOverlaps(s, p, old, ends)
	if itself {
		found.weaker = nil // what it supersedes makes no room for it
	}
	return p, found, found.admit(s, p)
}

// surveyed is what was found among the customer's active mitigations.
type surveyed struct {
	active   int                // the customer's that stay
	leaving  int                // how many end by this decision
	ends     *policy.Mitigation // that one; nil if none
	gathered int                // of the policy, which the draft takes the place of
	cover    *policy.Mitigation // does what is asked for
	shield   *policy.Mitigation // holds back more, and the draft would shield packets from it
	at       netip.Prefix
	how      overlap // of the draft with shield
	notes    []string
	weaker   []*policy.Mitigation // what the draft supersedes
}

// findOverlaps looks at the customer's active mitigations: it counts them all, and asks those that overlap the draft. Leaving
// says that current ends by this decision.
//
// What covers the draft, or would be shielded by it, has a piece around each or some of its pieces; only what comes
// before something that holds back more has pieces inside of its own.
func findOverlaps(s *policy.State, p *draft, current *policy.Mitigation, leaving bool) surveyed {
	f := surveyed{active: s.ActiveCountOf(p.customer.ID)}
	if leaving {
		if f.ends = current; current.Customer == p.customer.ID {
			f.leaving = 1
			f.active--
		}
	}
	f.active = f.active - len(p.gathered)
	f.leaving = f.leaving + len(p.gathered)
	f.gathered = len(p.gathered)
	inner := p.action.Holds() > attack.HoldNothing && p.action.RouteKind() == wanted.FlowSpec
	for m := range s.ActiveNear(p.customer.ID, p.cut.Pieces, inner) {
		if m == f.ends || slices.Contains(p.gathered, m) || p.ignores(m) {
			continue
		}
		preferred := f.cover == nil || f.cover.Phase == policy.Ending && m.Phase == policy.Active
		if p.origin == policy.FromPolicy && preferred && p.fits(m) {
			f.cover = m
		}
		if text := p.tellJoined(m); text != "" && len(f.notes) < reason.MaxListed {
			f.notes = append(f.notes, text)
		}
		// A blackhole is a route, and no rule comes before it or after it.
		if p.action.RouteKind() == wanted.FlowSpec && m.Action.RouteKind() == wanted.FlowSpec {
			if s.Composes() {
				f.overlaps(p, m)
			} else {
				f.shields(p, m)
			}
		}
	}
	f.notes = append(f.notes, p.sums(s, f.ends)...)
	if s.Composes() && len(f.weaker) > 0 { // they stay for when the draft ends, unless it needs their quota
		beside := f
		if beside.weaker = nil; beside.budgets(s, p).Code == "" && policyLimit(s, p.policy, beside.leavingOf(p.policy)).Code == "" {
			return beside
		}
	}
	return f
}

// overlaps notes that the draft and m will be composed.
func (f *surveyed) overlaps(p *draft, m *policy.Mitigation) {
	mine, its := p.acting(), actingOf(m)
	at, how := shielded(mine, its)
	advice := ""
	if how != apart && p.precedence() == policy.FromOperator && mine.inside(its) {
		advice = fmt.Sprintf("; to relax M%d, use tidegate mitigation change M%d", m.ID, m.ID)
	}
	if how == apart {
		if at, how = shielded(its, mine); how == before && yieldsTo(m, mine) && !policy.IsCustomerSource(p.source) {
			f.weaker = append(f.weaker, m)
		}
	}
	if how != apart && len(f.notes) < reason.MaxListed {
		f.notes = append(f.notes, fmt.Sprintf("overlaps M%d (%s) at %s: while both are active, the stronger action applies to packets that match both%s",
			m.ID, m.Action, space.Text(at), advice))
	}
}

// ignores reports whether the draft is made as if m were not there: most routers do not hear yet what is on trial at one, so it
// is no answer to an attack. What is suspended has no rules.
func (p *draft) ignores(m *policy.Mitigation) bool {
	return p.origin == policy.FromPolicy && m.Canary.Router != "" || m.Suspended()
}

// shields finds out which of the draft and m would come before the other and let through what that holds back. A rule
// that has later rules evaluated as well shields nothing from them.
func (f *surveyed) shields(p *draft, m *policy.Mitigation) {
	mine, its := p.acting(), actingOf(m)
	if f.shield == nil {
		if at, how := shielded(mine, its); how == sameKey || how == before && !p.action.Continue {
			f.shield = m
			f.at, f.how = at, how
			return
		}
	}
	at, how := shielded(its, mine)
	if how == before && yieldsTo(m, mine) {
		f.weaker = append(f.weaker, m)
		return
	}
	if text := p.tellOverlap(m, at, how); text != "" && len(f.notes) < reason.MaxListed {
		f.notes = append(f.notes, text)
	}
}

// tellOverlap says what becomes of the draft where m, which holds back less, meets it; nothing if that is no matter.
func (p *draft) tellOverlap(m *policy.Mitigation, at netip.Prefix, how overlap) string {
	mine, its := p.action.Words(), m.Action.Words()
	all := mine.To + " all"
	if p.action.Holds() == attack.HoldSome {
		all = mine.To + " of all to that of this"
	}
	switch {
	case how == before && !m.Action.Continue:
		return fmt.Sprintf("M%d %s a part of this at %s and comes before it there%s: withdraw it to %s", m.ID, its.ItTo, space.Text(at), ratesText(p, m, at), all)
	case how == sameKey && m.Precedence() > p.precedence():
		return fmt.Sprintf("M%d %s by the same rule at %s, and an operator's mitigation goes first: "+
			"while both are active routers %s there; withdraw M%d to %s", m.ID, its.It, space.Text(at), its.To, m.ID, all)
	case how == sameKey:
		return fmt.Sprintf("M%d %s by the same rule at %s: while both are active routers %s there, "+
			"and M%d has no effect there until this ends", m.ID, its.It, space.Text(at), mine.To, m.ID)
	}
	return ""
}

// shieldText says how the draft would shield packets from f.shield, and what to do instead.
func (f *surveyed) shieldText(p *draft) string {
	if p.origin != policy.FromOperator || policy.IsCustomerSource(p.source) {
		return f.whyShielded(p)
	}
	return fmt.Sprintf("%s; or change it without a gap: tidegate mitigation change M%d", f.whyShielded(p), f.shield.ID)
}

func (f *surveyed) whyShielded(p *draft) string {
	m := f.shield
	mine, its := p.action.Words(), f.shield.Action.Words()
	rates, instead := ratesText(p, m, f.at), its.To+" as well"
	if rates != "" {
		instead = "ask for no more than that"
	}
	switch {
	case f.how == sameKey && p.precedence() > m.Precedence():
		return fmt.Sprintf("M%d %s by the same rule on %s; an operator's %s would replace it and weaken M%d%s: "+
			"withdraw M%d, or %s", m.ID, its.It, space.Text(f.at), mine.Noun, m.ID, rates, m.ID, instead)
	case f.how == sameKey && (p.action.Holds() < m.Action.Holds() || p.action.Kind == m.Action.Kind):
		return fmt.Sprintf("M%d %s by the same rule on %s; a %s there would have no effect while M%d is active%s: withdraw M%d first",
			m.ID, its.It, space.Text(f.at), mine.Noun, m.ID, rates, m.ID)
	case f.how == sameKey: // a rate of bytes and one of packets
		return fmt.Sprintf("M%d %s by the same rule on %s, and a router has one of the two only%s: withdraw M%d first",
			m.ID, its.It, space.Text(f.at), rates, m.ID)
	}
	return fmt.Sprintf("M%d %s on %s; a %s there would match first and weaken M%d%s: "+
		"withdraw M%d, or %s", m.ID, its.It, space.Text(f.at), mine.Noun, m.ID, rates, m.ID, instead)
}

// admit holds a new mitigation against the limits, with the numbers.
func (f *surveyed) admit(s *policy.State, p *draft) reason.Reason {
	if f.shield != nil {
		return reason.Reason{Code: reason.ShieldsStronger, Text: f.shieldText(p)}
	}
	if !p.addsNothing() {
		if r := policyLimit(s, p.policy, f.leavingOf(p.policy)); r.Code != "" {
			return r
		}
		if r := f.budgets(s, p); r.Code != "" {
			return r
		}
	}
	if r := f.upstreams(s, p); r.Code != "" {
		return r
	}
	if r := checkRedirectTarget(s, p.action, p.targets); r.Code != "" {
		return r
	}
	if r := checkSources(s, p.variants); r.Code != "" && p.origin == policy.FromPolicy { // an operator's awaits a second person
		return r
	}
	return p.replacing(s, f.ends).checkRouters(s)
}

// replacing returns the draft with credit for the rules of the mitigation that its detector gives up for it, which may be nil.
// Without that, no rule on a full router could be corrected, or exchanged for a cheaper one.
func (p *draft) replacing(s *policy.State, old *policy.Mitigation) *draft {
	measuresOutcome := p.seen != nil && p.seen.MeasuresOutcome()
	if old == nil || !measuresOutcome || len(p.gathered) > 0 {
		return p
	}
	if old.Source != p.source || !slices.Equal(old.Groups, p.groups) {
		return p
	}
	credited := *p
	credited.has = p.soleRules(s, []*policy.Mitigation{old})
	return &credited
}

// addsNothing reports whether the draft narrows a mitigation and takes no more rules for that. Then it is no matter that a limit is exceeded, as
// one that was lowered may be: else what is wide would stay wide.
func (p *draft) addsNothing() bool { return p.narrows && p.ruleCount() <= len(p.has) }

// checkRedirectTarget refuses to forward the packets of an attack to where they do harm: to a link or other protected
// space, or back to what is attacked. A scrubber may stand in the operator's own infrastructure.
func checkRedirectTarget(s *policy.State, action attack.Action, targets []netip.Prefix) reason.Reason {
	if action.Kind != attack.RedirectIP {
		return reason.Reason{}
	}
	a := action.Address
	for _, t := range targets {
		if t.Contains(a) {
			return reason.RedirectTarget.Textf("%s is inside the target %s: the packets would come back; name the address of the scrubber", a, space.Text(t))
		}
	}
	for _, over := range s.ProtectedOverlapping(netip.PrefixFrom(a, a.BitLen())) {
		if b, ok := s.Block(over.Name); ok && over.Kind == space.ExemptBlock && b.Kind == inventory.BlockInfrastructure {
			continue
		}
		return reason.RedirectTarget.Textf("%s is protected: %s; the attack would be sent there: name the address of the scrubber", a, space.ExemptList([]space.Exemption{over}))
	}
	return reason.Reason{}
}

// checkSources refuses source prefixes that overlap protected space: sources are spoofed, and a rule on them hits
// what the links and the infrastructure really send.
func checkSources(s *policy.State, variants []flowspec.Match) reason.Reason {
	for _, v := range variants {
		src, ok := v.Component(flowspec.SourcePrefix)
		if !ok {
			continue
		}
		if over := s.ProtectedOverlapping(src.Prefix); len(over) > 0 {
			return reason.SourceProtected.Textf("source %s overlaps protected space: %s; sources are spoofed, and the rule would "+
				"take what is really sent from there", src.Prefix, space.ExemptList(over))
		}
	}
	return reason.Reason{}
}

// overlap says how the rules of one mitigation meet those of a discard on a router.
type overlap uint8

const (
	apart   overlap = iota // the discard comes first, or no packet is in both
	sameKey                // they are one rule on the wire: the route has one owner (see precedes)
	before                 // they come before the discard and take packets that it takes
)

// shielded finds out where rules of mine come before those of d and keep back less, or may do so: what a rate of bytes lets pass in
// small packets may be above a rate of packets, and the reverse. Of several meetings the worst counts: before, then sameKey.
func shielded(mine, d acting) (at netip.Prefix, how overlap) {
	a, b := mine.action, d.action
	switch {
	case a.Holds() < b.Holds(), a.Scrubber != "" && b.SparesServices():
		return overlapOf(mine, d, anyRate)
	case a.Holds() != attack.HoldSome || b.Holds() != attack.HoldSome:
		return netip.Prefix{}, apart
	case a.Kind != b.Kind:
		return overlapOf(mine, d, anyRate)
	}
	return overlapOf(mine, d, func(p, over netip.Prefix) bool { return mine.rate(p) > d.rate(over) })
}

func anyRate(_, _ netip.Prefix) bool { return true }

// overlapOf finds out how rules of mine meet those of d, at those of the destinations that count.
func overlapOf(mine, d acting, counts func(p, over netip.Prefix) bool) (at netip.Prefix, how overlap) {
	if !groupsMeet(mine.groups, d.groups) {
		return netip.Prefix{}, apart
	}
	for _, p := range mine.pieces {
		over, found := space.Holding(d.pieces, p)
		if !found || !counts(p, over) {
			continue
		}
		switch overlapAt(mine, d, p, over) {
		case before:
			return p, before
		case sameKey:
			if how == apart {
				at, how = p, sameKey
			}
		case apart:
		}
	}
	return at, how
}

// overlapAt is overlapOf for one destination of mine, which lies in the destination over of d.
func overlapAt(mine, d acting, p, over netip.Prefix) overlap {
	how := apart
	variants, others := mine.at(p), d.at(over)
	for i := range variants {
		for j := range others {
			switch {
			case p == over && variants[i].Equal(others[j]):
				how = sameKey
			case p == over && flowspec.Compare(variants[i], others[j]) > 0:
			case !variants[i].Disjoint(others[j]):
				return before
			}
		}
	}
	return how
}

func groupsMeet(a, b []string) bool {
	return len(a) == 0 || len(b) == 0 || slices.ContainsFunc(a, func(g string) bool { return slices.Contains(b, g) })
}

// newlyProtected reports whether the source of v overlaps protected space that it did not overlap before: what it did, a second
// person approved.
func newlyProtected(before, after *policy.State, v flowspec.Match) bool {
	src, ok := v.Component(flowspec.SourcePrefix)
	if !ok {
		return false
	}
	known := before.ProtectedOverlapping(src.Prefix)
	return slices.ContainsFunc(after.ProtectedOverlapping(src.Prefix), func(e space.Exemption) bool { return !slices.Contains(known, e) })
}

// first reports whether the rules of a, which keeps back less than o or may do so, are asked before those of o for packets to p.
func (a acting) first(o acting, p netip.Prefix) bool {
	stronger := a.action.Holds() > o.action.Holds()
	equallyStrong := a.action.Holds() == o.action.Holds() && a.action.Holds() != attack.HoldSome
	mayBeWeaker := !stronger && !equallyStrong
	if a.action.Continue || !mayBeWeaker || !groupsMeet(a.groups, o.groups) {
		return false
	}
	at, found := space.Holding(a.pieces, p)
	over, around := space.Holding(o.pieces, p)
	if !found || !around || !space.Inside(at, over) {
		return false
	}
	how := overlapAt(a, o, at, over)
	return how == before || how == sameKey && a.rank > o.rank
}

// acting is what a mitigation, or a draft of one, does, and to which packets.
type acting struct {
	action attack.Action
	pieces []netip.Prefix // sorted, none inside another
	at     func(piece netip.Prefix) []flowspec.Match
	rate   func(piece netip.Prefix) float64 // what each rule of a piece lets pass
	groups []string
	rank   policy.Origin // of two rules that are the same on the wire the higher one counts
}
