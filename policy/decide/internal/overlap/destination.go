package overlap

import (
	"cmp"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/record"
)

// maxAddedRules limits the rules that composition adds at one destination, because n mutually
// overlapping rate limits can need 2^n.
const maxAddedRules = 256

// destinationResolver resolves the overlaps at one destination. The rules for that destination sort
// before those for enclosing destinations, so they can shadow the enclosing rules but cannot be
// shadowed by them.
type destinationResolver struct {
	*composer
	destination netip.Prefix
	// outer holds the advertised rules of the enclosing destinations.
	outer []record.Claim

	withheld map[*flowspec.Rule]record.Overlap
	// failed maps each pair of rules whose overlap cannot be resolved by an added rule to an
	// explanation.
	failed map[rulePair]string

	// The fields own, placed and found hold the state of the current call of tryPlaceRules. own
	// holds the destination's rules that are not suppressed.
	own []record.Claim
	// placed holds the rules from the field own, plus the rules that were added to resolve
	// overlaps.
	placed []placedRule
	found  []foundOverlap
}

// rulePair holds a weaker rule and a stronger rule that it would shadow.
type rulePair struct{ weak, strong *flowspec.Rule }

// placedRule is a rule that tryPlaceRules has chosen to advertise at the destination.
type placedRule struct {
	record.Claim
	// cause is the overlap that an added rule resolves. It is zero for other rules.
	cause rulePair
	with  record.MitigationID
}

type foundOverlap struct {
	owner record.MitigationID
	record.Overlap
}

// resolveOverlaps calls tryPlaceRules until it succeeds, and stores the resulting overlaps. The
// loop terminates because each failed attempt withholds a rule or marks a pair as failed.
func (z *destinationResolver) resolveOverlaps() {
	z.withheld, z.failed = map[*flowspec.Rule]record.Overlap{}, map[rulePair]string{}
	slices.SortStableFunc(z.rules[z.destination], func(a, b record.Claim) int { return cmp.Compare(a.Weakness(), b.Weakness()) })
	for mark := z.room.checkpoint(); !z.tryPlaceRules(); {
		z.room.rollback(mark)
	}
	z.rules[z.destination] = z.own
	for _, f := range z.found {
		z.overlaps[f.owner] = append(z.overlaps[f.owner], f.Overlap)
	}
}

func (z *destinationResolver) recordOverlap(claim record.Claim, o record.Overlap) {
	o.At, o.Rule = z.destination, *claim.Rule
	z.found = append(z.found, foundOverlap{claim.Mitigation.ID, o})
}

// tryPlaceRules ensures that no rule is shadowed by a weaker one that it overlaps, by adding or
// withholding rules where possible. It returns false if the attempt must be repeated. It proceeds
// from weak to strong rules, because an added rule can itself shadow a still stronger one.
func (z *destinationResolver) tryPlaceRules() bool {
	z.own = nil
	z.placed = nil
	z.found = nil
	for _, o := range z.rules[z.destination] {
		z.placeOwnRule(o)
	}
	all := slices.Concat(z.outer, z.own)
	slices.SortStableFunc(all, func(a, b record.Claim) int { return cmp.Compare(b.Weakness(), a.Weakness()) })
	for _, strong := range all {
		var weaker []placedRule
		for _, p := range z.placed {
			if shadows(p.Claim, strong) {
				weaker = append(weaker, p)
			}
		}
		slices.SortStableFunc(weaker, func(a, b placedRule) int { return flowspec.Compare(a.Rule.Match, b.Rule.Match) })
		for _, weak := range weaker {
			if !z.resolveShadowing(weak, strong) {
				return false
			}
		}
	}
	z.recordMixedUnitOverlaps()
	return true
}

// placeOwnRule places one of the destination's own rules, or records why it is suppressed. The
// caller must pass stronger rules first.
func (z *destinationResolver) placeOwnRule(o record.Claim) {
	if held, ok := z.excluded[o.Rule]; ok {
		z.recordOverlap(o, held)
		return
	}
	if held, ok := z.withheld[o.Rule]; ok {
		z.recordOverlap(o, held)
		return
	}
	for _, strong := range slices.Concat(z.outer, z.own) {
		if claimCovers(strong, o) {
			z.recordOverlap(o, record.Overlap{Kind: record.OverlapCovered, With: strong.Mitigation.ID, Via: strong.Rule.Match})
			return
		}
	}
	if o.Mitigation.Suppresses(o.Rule) {
		if problem := z.room.reserveCapacity(o, []flowspec.Match{o.Rule.Match}, true); problem != "" {
			z.recordOverlap(o, record.Overlap{Kind: record.OverlapWithheld, Why: problem})
			return
		}
	}
	z.own, z.placed = append(z.own, o), append(z.placed, placedRule{Claim: o})
}

// shadows reports whether the rule of the claim o is weaker than the other rule, sorts before it,
// and would stop some packets from reaching it. Rules with the same match do not shadow each other:
// they form one route, and package policy selects which action that route carries.
func shadows(o record.Claim, strong record.Claim) bool {
	weakerAndTerminal := o.Weakness() > strong.Weakness() && !o.Mitigation.Action.Continue
	return weakerAndTerminal && flowspec.Compare(o.Rule.Match, strong.Rule.Match) < 0 && claimsOverlap(o, strong)
}

// claimsOverlap reports whether the rules of two different mitigations match a common packet in a
// common router group. It returns false if both mitigations are marked Uncomposed, because they
// keep their original rule order.
func claimsOverlap(o record.Claim, other record.Claim) bool {
	if lifecycle.BothUncomposed(o, other) {
		return false
	}
	return o.Mitigation.ID != other.Mitigation.ID && draft.GroupsOverlap(o.Mitigation.Groups, other.Mitigation.Groups) && !o.Rule.Match.Disjoint(other.Rule.Match)
}

// claimCovers reports whether the rule of the claim o is a stricter rate limit on all packets of
// the weaker rule, at all routers that receive the weaker rule. The weaker rule is then suppressed.
// Adding a copy of the stricter rule in its place would create a second policer, and let more
// traffic through than the stricter rule alone.
func claimCovers(o record.Claim, weak record.Claim) bool {
	onTrial := o.OnTrial() || weak.OnTrial()
	if o.Mitigation.Action.Holds() != attack.HoldSome || onTrial {
		return false
	}
	if !shadows(weak, o) || !alwaysAsStrict(o, weak) {
		return false
	}
	return draft.GroupsSubset(weak.Mitigation.Groups, o.Mitigation.Groups) && weak.Rule.Match.Inside(o.Rule.Match)
}

// resolveShadowing applies the stronger rule's action to the packets that match both rules, or
// records why that is impossible. It returns false if tryPlaceRules must start again.
func (z *destinationResolver) resolveShadowing(weak placedRule, strong record.Claim) bool {
	pair, with := rulePair{weak.Rule, strong.Rule}, weak.Mitigation.ID
	if weak.Extra {
		pair, with = weak.cause, weak.with
	}
	problem := z.failed[pair]
	if problem == "" {
		problem = z.addOverlapRules(weak.Claim, strong, pair, with)
		if problem == "" {
			return true
		}
	}
	switch {
	case weak.Extra:
		z.failed[pair] = problem
	case z.shouldWithhold(weak.Claim, strong):
		z.withheld[weak.Rule] = record.Overlap{Kind: record.OverlapWithheld, With: strong.Mitigation.ID, Why: problem}
	default:
		z.recordOverlap(strong, record.Overlap{Kind: record.OverlapShadowed, With: weak.Mitigation.ID, Via: weak.Rule.Match, Why: problem})
		return true
	}
	return false
}

// shouldWithhold reports whether the weaker rule is withheld from the routers when it shadows the
// stronger one and no rule can be added for the overlap. A rate limit that is already in force
// stays, unless a customer started it and it shadows a rule that no customer started.
func (z *destinationResolver) shouldWithhold(weak, strong record.Claim) bool {
	old, _ := z.before.Mitigation(weak.Mitigation.ID)
	switch running := lifecycle.AnnouncedFlowSpecStep(old) != nil; {
	case strong.OnTrial():
		return false
	case weak.Mitigation.Action.Holds() == attack.HoldNothing, record.IsCustomerSource(weak.Mitigation.Source) && !record.IsCustomerSource(strong.Mitigation.Source):
		return true
	case record.IsCustomerSource(strong.Mitigation.Source) && !record.IsCustomerSource(weak.Mitigation.Source):
		return false
	case running:
		return slices.ContainsFunc(old.Overlaps, func(o record.Overlap) bool {
			return o.Kind == record.OverlapWithheld && o.Rule.Match.Equal(weak.Rule.Match)
		})
	}
	return !z.endsMitigation
}

// addOverlapRules adds rules that apply the stronger rule's action to the overlap and sort before
// the weaker rule. It returns "" on success, and otherwise a description of the problem.
func (z *destinationResolver) addOverlapRules(weak, strong record.Claim, cause rulePair, with record.MitigationID) (problem string) {
	served := func(m flowspec.Match) bool {
		return slices.ContainsFunc(z.placed, func(p placedRule) bool {
			return p.Mitigation.ID == strong.Mitigation.ID && flowspec.Compare(p.Rule.Match, weak.Rule.Match) <= 0 && m.Inside(p.Rule.Match)
		})
	}
	if served(narrowedTo(strong.Rule.Match, weak.Rule.Match.Components...)) {
		return ""
	}
	problem = "FlowSpec has no rule for the overlap that sorts first"
	for _, matches := range overlapMatches(weak, strong) {
		matches = slices.DeleteFunc(matches, served)
		if len(z.placed)-len(z.own)+len(matches) > maxAddedRules {
			problem = "too many rules overlap at this destination"
			continue
		}
		problem = z.room.reserveCapacity(strong, matches, false)
		if problem != "" {
			continue
		}
		for _, m := range matches {
			added := record.Claim{Mitigation: strong.Mitigation, Rule: &flowspec.Rule{Match: m, Actions: strong.Rule.Actions}, Extra: true}
			z.placed = append(z.placed, placedRule{added, cause, with})
			z.recordOverlap(added, record.Overlap{Kind: record.OverlapAdded, With: with})
		}
		return ""
	}
	return problem
}

// recordMixedUnitOverlaps records an overlap wherever one rate limit takes priority over another
// without being stricter at every packet size. That can happen if one limits bytes and the other
// packets.
func (z *destinationResolver) recordMixedUnitOverlaps() {
	for i, a := range z.own {
		if a.Mitigation.Action.Holds() != attack.HoldSome {
			continue
		}
		for _, b := range slices.Concat(z.outer, z.own[:i]) {
			for _, pair := range [...][2]record.Claim{{a, b}, {b, a}} {
				winner, loser := pair[0], pair[1]
				if winner.Weakness() <= loser.Weakness() && !alwaysAsStrict(winner, loser) && claimsOverlap(winner, loser) {
					z.recordOverlap(loser, record.Overlap{
						Kind: record.OverlapShadowed, With: winner.Mitigation.ID, Via: winner.Rule.Match,
						Why: "a packet rate is involved, and a router applies only one limit; state both in bits per second",
					})
				}
			}
		}
	}
}

func sameOverlap(o, p record.Overlap) bool {
	return o.Kind == p.Kind && o.At == p.At && o.With == p.With && o.Why == p.Why && o.Rule.Equal(p.Rule) && o.Via.Equal(p.Via)
}

// addedRulesRate returns the total rate that passes through the rules added to resolve the overlaps
// of m. This rate comes on top of the rate limit of m, because FlowSpec cannot share a policer
// between rules.
func addedRulesRate(m *record.Mitigation) (sum float64) {
	for i := range m.Overlaps {
		if o := &m.Overlaps[i]; o.Kind == record.OverlapAdded && !math.IsInf(record.RateOf(&o.Rule), 1) {
			sum += record.RateOf(&o.Rule)
		}
	}
	return sum
}

// alwaysAsStrict reports whether o lets no more traffic through than other, at any packet size.
func alwaysAsStrict(o record.Claim, other record.Claim) bool {
	if o.Mitigation.Action.Kind == other.Mitigation.Action.Kind {
		return o.Rate() <= other.Rate()
	}
	_, most := o.PassRange()
	least, _ := other.PassRange()
	return most <= least
}
