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
// code in this file restores the previous order. It runs only while the cluster level is below
// policy.LevelDefence; from that level on, withOverlapsResolved resolves overlaps.

// maxSplits limits how often one apply splits the destinations of one mitigation.
const maxSplits = 8

// preserveRuleOrder corrects each case in which the recomputed rules of a weaker mitigation would
// newly sort before those of a stronger one.
func (r *recomputation) preserveRuleOrder() {
	splits := map[policy.MitigationID]int{}
	queue := slices.Clone(r.results)
	for len(queue) > 0 {
		m := queue[0].original
		queue = queue[1:]
		if !r.keepsFlowSpecRules(m) {
			continue
		}
		for other := range r.after.ActiveNear(m.Customer, m.Cut.Pieces, true) {
			if other.ID == m.ID || !r.keepsFlowSpecRules(other) {
				continue
			}
			if r.fixRuleOrder(m, other, splits) || r.fixRuleOrder(other, m, splits) {
				queue = append(queue, r.byID[m.ID]) // One correction may make another necessary.
				if changed := r.byID[other.ID]; changed != nil {
					queue = append(queue, changed)
				}
				break
			}
		}
	}
}

// fixRuleOrder finds the destinations at which the rules of the weaker mitigation would newly sort
// before those of the stronger one. It splits the stronger mitigation's destinations there or, if
// that is impossible, calls yieldDestinations. It reports whether it changed any destinations.
func (r *recomputation) fixRuleOrder(weak, strong *policy.Mitigation, splits map[policy.MitigationID]int) bool {
	weakNow, strongNow := scopedActionOf(r.currentVersion(weak)), scopedActionOf(r.currentVersion(strong))
	weakBefore, strongBefore := scopedActionOf(weak), scopedActionOf(strong)
	var at []netip.Prefix
	for _, p := range weakNow.pieces {
		if weakNow.precedesAt(strongNow, p) && !weakBefore.precedesAt(strongBefore, p) {
			at = append(at, p)
		}
	}
	if len(at) == 0 {
		return false
	}
	splits[strong.ID]++
	if splits[strong.ID] <= maxSplits && r.splitDestinations(strong, weak.ID, at) {
		return true
	}
	return r.yieldDestinations(weak, strong, at)
}

// splitDestinations halves the destinations of m at the given prefixes, so that its rules there are
// more specific and sort before those of the weaker mitigation. It returns false if one of the
// prefixes is a single address or the routers lack capacity.
func (r *recomputation) splitDestinations(m *policy.Mitigation, weaker policy.MitigationID, at []netip.Prefix) bool {
	if slices.ContainsFunc(at, netip.Prefix.IsSingleIP) {
		return false
	}
	parts := partsOf(r.currentVersion(m))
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
	if !r.setDestinations(m, parts) {
		return false
	}
	o := r.resultFor(m)
	o.eventTexts = append(o.eventTexts, fmt.Sprintf("split into longer prefixes at %s, so that routers still match its rules before those of M%d", space.List(at), weaker))
	return true
}

// yieldDestinations removes the given destinations from the weaker mitigation, whose rules there
// would sort before those of the stronger one. It reports whether it removed any. The removal is
// permanent, because restoring a destination would need a new evaluation.
//
// A rate limit keeps a destination at which the stronger mitigation does not match all of its
// packets, since the other packets would pass unlimited. A note then states the rate that passes.
func (r *recomputation) yieldDestinations(weak, strong *policy.Mitigation, at []netip.Prefix) bool {
	weakScope, strongScope := scopedActionOf(r.currentVersion(weak)), scopedActionOf(r.currentVersion(strong))
	var yielded, covered, stays []netip.Prefix
	rate := 0.0
	for _, p := range at {
		weakScope.pieces = []netip.Prefix{p}
		switch {
		case weakScope.isCoveredBy(strongScope) && strong.Canary.Router == "":
			yielded, covered = append(yielded, p), append(covered, p)
		case weakScope.action.Holds() == attack.HoldNothing:
			yielded = append(yielded, p)
		default:
			stays = append(stays, p)
			rate += weakScope.rateAt(p) * float64(len(weakScope.matchesAt(p)))
		}
	}
	o := r.resultFor(weak)
	if len(stays) > 0 {
		note := fmt.Sprintf("comes before M%d at %s (%s): up to %s of what both take passes there",
			strong.ID, space.List(stays), addressCountText(stays), weakScope.action.RateText(rate))
		o.setPrecedenceNote(strong.ID, note)
	}
	if len(yielded) == 0 {
		return false
	}
	o.yielded = append(o.yielded, covered...)
	text := fmt.Sprintf("leaves %s to M%d (%s), which holds back more there; it does not come back when that ends", space.List(yielded), strong.ID, strong.Action)
	parts := slices.DeleteFunc(partsOf(o.updated), func(p attack.Part) bool { return slices.Contains(yielded, p.Pieces[0]) })
	if !r.setDestinations(weak, parts) {
		r.endMitigation(weak, r.budget, policy.EndNothingLeft, text)
		return true
	}
	o.updated.Cut.Unprotected = space.Fewest(slices.Concat(o.updated.Cut.Unprotected, yielded))
	o.eventTexts = append(o.eventTexts, text)
	addNotes(o.updated, text)
	return true
}

// setPrecedenceNote records that the mitigation's rules sort before those of a stronger one. The
// note replaces an earlier note about the same stronger mitigation.
func (o *recomputedMitigation) setPrecedenceNote(stronger policy.MitigationID, note string) {
	if earlier, ok := o.precedenceNotes[stronger]; ok {
		o.weakenings = slices.DeleteFunc(o.weakenings, func(text string) bool { return text == earlier })
	}
	if o.precedenceNotes == nil {
		o.precedenceNotes = map[policy.MitigationID]string{}
	}
	o.precedenceNotes[stronger] = note
	o.weakenings = append(o.weakenings, note)
}

// setDestinations replaces the destinations and rules of m with those built from the given parts.
// It returns false and changes nothing if there are no parts, the rules cannot be built, or the
// routers lack capacity.
func (r *recomputation) setDestinations(m *policy.Mitigation, parts []attack.Part) bool {
	now := r.currentVersion(m)
	rules, refusal := makeRules(parts, now.Action, limitSharesOf(now))
	if len(parts) == 0 || refusal.Code != "" || !r.budget.hasCapacityFor(now, parts) {
		return false
	}
	before, x := *now, attack.Shaped{Parts: parts}
	o := r.resultFor(m)
	o.updated.Cut.Pieces, o.updated.Rules = x.Pieces(), rules
	r.budget.replaceUsage(&before, o.updated)
	return true
}
