package decide

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/space"
)

// A router applies the first FlowSpec rule that matches a packet, and more specific destinations
// sort first. When an apply excludes a prefix from a mitigation, the remaining destinations are
// more specific than before, so their rules may move ahead of those of a stronger mitigation. The
// code in this file restores the previous order. It runs only below policy.LevelDefence; from that
// cluster level on, composeOverlaps resolves overlaps.

// maxSplits limits how often one apply splits the destinations of one mitigation.
const maxFiner = 8

// preserveRuleOrder corrects each case in which the recomputed rules of a weaker mitigation would
// newly sort before those of a stronger one.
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
				queue = append(queue, r.of[m.ID]) // One correction may make another necessary.
				if changed := r.of[other.ID]; changed != nil {
					queue = append(queue, changed)
				}
				break
			}
		}
	}
}

// fixRuleOrder finds the destinations at which weak would newly sort before strong, and splits the
// destinations of strong there. If that is impossible, weak yields those destinations. It reports
// whether it changed any destinations.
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

// splitDestinations splits the destinations of m into halves at the prefixes in at, so that its
// rules sort before those of the weaker mitigation there. It returns false if a prefix is a single
// address or the routers lack capacity.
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

// yieldDestinations removes the destinations in at, where weak would sort before strong, from weak.
// The removal is permanent, because restoring them would need a new evaluation. A rate limit stays
// wherever strong does not cover all of its packets, since the rest would otherwise pass unlimited;
// a note then states the rate that passes. It reports whether it removed any destination.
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

// setPrecedenceNote records that the mitigation's rules sort before those of a stronger one. The
// note replaces an earlier note about the same stronger mitigation.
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

// setDestinations replaces the destinations and rules of m with those of parts. It returns false
// and changes nothing if parts is empty, the rules cannot be built, or the routers lack capacity.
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
