package decide

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/space"
)

// Routers stop at the first rule that takes a packet, and that is the most specific one. A mitigation that is cut around something has
// more specific rules than before, and some of them may come before the rules of a stronger mitigation that were asked first until
// then. An apply does not let that happen.

// maxFiner bounds how often one mitigation is cut finer in one apply.
const maxFiner = 8

// keepOrder mends every place where a milder mitigation would come before a stronger one and did not before.
func (r *recutting) keepOrder() {
	finer := map[policy.MitigationID]int{}
	queue := slices.Clone(r.all)
	for len(queue) > 0 {
		m := queue[0].was
		queue = queue[1:]
		if !r.goesOn(m) {
			continue
		}
		for other := range r.after.ActiveNear(m.Customer, m.Cut.Pieces, true) {
			if other.ID == m.ID || !r.goesOn(other) {
				continue
			}
			if r.mend(m, other, finer) || r.mend(other, m, finer) {
				queue = append(queue, r.of[m.ID]) // one change may make another one necessary
				if changed := r.of[other.ID]; changed != nil {
					queue = append(queue, changed)
				}
				break
			}
		}
	}
}

// mend cuts strong finer where weak would come before it from now on and did not before, or has weak give way there if that cannot be
// done. It reports whether it changed anything.
func (r *recutting) mend(weak, strong *policy.Mitigation, finer map[policy.MitigationID]int) bool {
	now, its := actingOf(r.current(weak)), actingOf(r.current(strong))
	was, had := actingOf(weak), actingOf(strong)
	var at []netip.Prefix
	for _, p := range now.pieces {
		if now.first(its, p) && !was.first(had, p) {
			at = append(at, p)
		}
	}
	if len(at) == 0 {
		return false
	}
	if finer[strong.ID]++; finer[strong.ID] <= maxFiner && r.cutFiner(strong, weak.ID, at) {
		return true
	}
	return r.giveWay(weak, strong, at)
}

// cutFiner halves the destinations of m at these prefixes, so that routers ask its rules there before those of another mitigation.
// False if that cannot be done: a single address has no halves, and routers may have no room.
func (r *recutting) cutFiner(m *policy.Mitigation, than policy.MitigationID, at []netip.Prefix) bool {
	if slices.ContainsFunc(at, netip.Prefix.IsSingleIP) {
		return false
	}
	parts := partsOf(r.current(m))
	for i, q := range parts {
		inner := space.Intersect(q.Pieces, at)
		if len(inner) == 0 {
			continue
		}
		parts[i].Pieces = space.Subtract(q.Pieces, inner)
		for _, p := range inner {
			low, high := space.Halves(p)
			parts[i].Pieces = append(parts[i].Pieces, low, high)
		}
		slices.SortFunc(parts[i].Pieces, space.Compare)
	}
	if !r.reshape(m, parts) {
		return false
	}
	o := r.one(m)
	o.said = append(o.said, fmt.Sprintf("cut finer at %s, so that routers go on to ask it before M%d", space.List(at), than))
	return true
}

// giveWay takes weak away from where it would come before strong, for good: what comes back would need a judgement of its own. A
// limit stays where strong does not take all that it takes, or the rest would pass at any rate; then it is said what passes.
func (r *recutting) giveWay(weak, strong *policy.Mitigation, at []netip.Prefix) bool {
	mine, its := actingOf(r.current(weak)), actingOf(r.current(strong))
	var gives, all, stays []netip.Prefix
	rate := 0.0
	for _, p := range at {
		mine.pieces = []netip.Prefix{p}
		switch {
		case mine.inside(its) && strong.Canary.Router == "":
			gives, all = append(gives, p), append(all, p)
		case mine.action.Holds() == attack.HoldNothing:
			gives = append(gives, p)
		default:
			stays = append(stays, p)
			rate += mine.rate(p) * float64(len(mine.at(p)))
		}
	}
	o := r.one(weak)
	if len(stays) > 0 {
		note := fmt.Sprintf("comes before M%d at %s (%s): up to %s of what both take passes there",
			strong.ID, space.List(stays), counted(stays), mine.action.RateText(rate))
		o.setPrecedenceNote(strong.ID, note)
	}
	if len(gives) == 0 {
		return false
	}
	o.left = append(o.left, all...)
	text := fmt.Sprintf("leaves %s to M%d (%s), which holds back more there; it does not come back when that ends", space.List(gives), strong.ID, strong.Action)
	parts := slices.DeleteFunc(partsOf(o.now), func(p attack.Part) bool { return slices.Contains(gives, p.Pieces[0]) })
	if !r.reshape(weak, parts) {
		r.over(weak, r.budget, policy.EndNothingLeft, text)
		return true
	}
	o.now.Cut.Unprotected = space.Fewest(slices.Concat(o.now.Cut.Unprotected, gives))
	o.said = append(o.said, text)
	addNotes(o.now, text)
	return true
}

// setPrecedenceNote records that the mitigation precedes a stronger one. The note replaces an
// earlier note about the same stronger mitigation.
func (o *recutOne) setPrecedenceNote(stronger policy.MitigationID, note string) {
	if earlier, ok := o.precedenceNotes[stronger]; ok {
		o.more = slices.DeleteFunc(o.more, func(text string) bool { return text == earlier })
	}
	if o.precedenceNotes == nil {
		o.precedenceNotes = map[policy.MitigationID]string{}
	}
	o.precedenceNotes[stronger] = note
	o.more = append(o.more, note)
}

// reshape gives m other destinations. False if none are left, or they cannot be told in rules for which routers have room.
func (r *recutting) reshape(m *policy.Mitigation, parts []attack.Part) bool {
	now := r.current(m)
	rules, why := makeRules(parts, now.Action, limitSharesOf(now))
	if len(parts) == 0 || why.Code != "" || !r.budget.room(now, parts) {
		return false
	}
	before, x := *now, attack.Shaped{Parts: parts}
	o := r.one(m)
	o.now.Cut.Pieces, o.now.Rules = x.Pieces(), rules
	r.budget.move(&before, o.now)
	return true
}
