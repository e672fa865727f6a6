package policy

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

// maxAdded bounds the extra rules at one destination: n rate limits that all overlap can need 2^n.
const maxAdded = 256

// zone resolves the overlaps at one destination. Its rules sort before those of the destinations around it, so only they can shadow.
type zone struct {
	*composer
	at    netip.Prefix
	outer []owner // the advertised rules of the destinations around it

	withheld map[*flowspec.Rule]Overlap
	failed   map[rulePair]string // pairs for which no rule can be added, and why

	// The current attempt.
	own    []owner
	placed []placedRule // own and the added rules
	found  []foundOverlap
}

// rulePair is a weaker rule and a stronger one that it would shadow.
type rulePair struct{ weak, strong *flowspec.Rule }

type placedRule struct {
	owner
	cause rulePair // of an added rule
	with  MitigationID
}

type foundOverlap struct {
	of MitigationID
	Overlap
}

// resolve repeats attempts until one succeeds. Each failed attempt withholds a rule or gives up a pair, so it ends.
func (z *zone) resolve() {
	z.withheld, z.failed = map[*flowspec.Rule]Overlap{}, map[rulePair]string{}
	slices.SortStableFunc(z.rules[z.at], func(a, b owner) int { return cmp.Compare(a.weakness(), b.weakness()) })
	for mark := z.room.mark(); !z.attempt(); {
		z.room.rollback(mark)
	}
	z.rules[z.at] = z.own
	for _, f := range z.found {
		z.overlaps[f.of] = append(z.overlaps[f.of], f.Overlap)
	}
}

func (z *zone) note(of owner, o Overlap) {
	o.At, o.Rule = z.at, *of.rule
	z.found = append(z.found, foundOverlap{of.m.ID, o})
}

// attempt puts every rule ahead of the weaker ones that it overlaps. It goes from weak to strong, since an added rule can itself shadow
// a still stronger one.
func (z *zone) attempt() bool {
	z.own, z.placed, z.found = nil, nil, nil
	for _, o := range z.rules[z.at] {
		z.admit(o)
	}
	all := slices.Concat(z.outer, z.own)
	slices.SortStableFunc(all, func(a, b owner) int { return cmp.Compare(b.weakness(), a.weakness()) })
	for _, strong := range all {
		var weaker []placedRule
		for _, p := range z.placed {
			if p.shadows(strong) {
				weaker = append(weaker, p)
			}
		}
		slices.SortStableFunc(weaker, func(a, b placedRule) int { return flowspec.Compare(a.rule.Match, b.rule.Match) })
		for _, weak := range weaker {
			if !z.separate(weak, strong) {
				return false
			}
		}
	}
	z.noteMixedUnits()
	return true
}

// admit places one of the destination's own rules, unless it is suppressed. Stronger rules are admitted first.
func (z *zone) admit(o owner) {
	if held, ok := z.withheld[o.rule]; ok {
		z.note(o, held)
		return
	}
	for _, strong := range slices.Concat(z.outer, z.own) {
		if strong.covers(o) {
			z.note(o, Overlap{Kind: OverlapCovered, With: strong.m.ID, Via: strong.rule.Match})
			return
		}
	}
	if o.m.suppressed(o.rule) {
		if why := z.room.take(o, []flowspec.Match{o.rule.Match}, true); why != "" {
			z.note(o, Overlap{Kind: OverlapWithheld, Why: why})
			return
		}
	}
	z.own, z.placed = append(z.own, o), append(z.placed, placedRule{owner: o})
}

// shadows reports whether o would keep packets from a stronger rule. Rules with the same match are one route: see precedes.
func (o owner) shadows(strong owner) bool {
	return o.weakness() > strong.weakness() && !o.m.Action.Continue && flowspec.Compare(o.rule.Match, strong.rule.Match) < 0 && o.meets(strong)
}

func (o owner) meets(other owner) bool {
	if o.keepsOrderWith(other) {
		return false
	}
	return o.m.ID != other.m.ID && groupsMeet(o.m.Groups, other.m.Groups) && !o.rule.Match.Disjoint(other.rule.Match)
}

// covers reports whether o is a stricter limit on all packets of weak, at all its routers. Then weak is left out: a copy of o in its
// place would be a second policer, and let more through than o alone.
func (o owner) covers(weak owner) bool {
	return o.m.Action.Holds() == attack.HoldSome && !o.onTrial() && !weak.onTrial() && weak.shadows(o) && o.surelyStricter(weak) &&
		groupsInside(weak.m.Groups, o.m.Groups) && weak.rule.Match.Inside(o.rule.Match)
}

// separate gives the packets of both rules to strong, or records why it cannot. False means that the attempt must start over.
func (z *zone) separate(weak placedRule, strong owner) bool {
	pair, with := rulePair{weak.rule, strong.rule}, weak.m.ID
	if weak.extra {
		pair, with = weak.cause, weak.with
	}
	why := z.failed[pair]
	if why == "" {
		if why = z.add(weak.owner, strong, pair, with); why == "" {
			return true
		}
	}
	switch {
	case weak.extra:
		z.failed[pair] = why
	case z.yields(weak.owner, strong):
		z.withheld[weak.rule] = Overlap{Kind: OverlapWithheld, With: strong.m.ID, Why: why}
	default:
		z.note(strong, Overlap{Kind: OverlapShadowed, With: weak.m.ID, Via: weak.rule.Match, Why: why})
		return true
	}
	return false
}

// yields reports whether weak is left out when both rules cannot be served. A limit that already holds an attack back stays, unless it
// is a customer's and in the operator's way.
func (z *zone) yields(weak, strong owner) bool {
	old, _ := z.before.Mitigation(weak.m.ID)
	switch running := announcedRules(old) != nil; {
	case strong.onTrial():
		return false
	case weak.m.Action.Holds() == attack.HoldNothing, isCustomers(weak.m.Source) && !isCustomers(strong.m.Source):
		return true
	case isCustomers(strong.m.Source) && !isCustomers(weak.m.Source):
		return false
	case running:
		return slices.ContainsFunc(old.Overlaps, func(o Overlap) bool { return o.Kind == OverlapWithheld && o.Rule.Match.Equal(weak.rule.Match) })
	}
	return !z.replaces
}

// add places rules with the action of strong ahead of weak, or says why it cannot.
func (z *zone) add(weak, strong owner, cause rulePair, with MitigationID) (why string) {
	served := func(m flowspec.Match) bool {
		return slices.ContainsFunc(z.placed, func(p placedRule) bool {
			return p.m.ID == strong.m.ID && flowspec.Compare(p.rule.Match, weak.rule.Match) <= 0 && m.Inside(p.rule.Match)
		})
	}
	if served(narrowedTo(strong.rule.Match, weak.rule.Match.Components...)) {
		return ""
	}
	why = "FlowSpec has no rule for the overlap that sorts first"
	for _, matches := range overlapMatches(weak, strong) {
		matches = slices.DeleteFunc(matches, served)
		if len(z.placed)-len(z.own)+len(matches) > maxAdded {
			why = "too many rules overlap at this destination"
			continue
		}
		if why = z.room.take(strong, matches, false); why != "" {
			continue
		}
		for _, m := range matches {
			added := owner{m: strong.m, rule: &flowspec.Rule{Match: m, Actions: strong.rule.Actions}, extra: true}
			z.placed = append(z.placed, placedRule{added, cause, with})
			z.note(added, Overlap{Kind: OverlapAdded, With: with})
		}
		return ""
	}
	return why
}

// noteMixedUnits records where a limit loses to one that is not stricter at every packet size.
func (z *zone) noteMixedUnits() {
	for i, a := range z.own {
		if a.m.Action.Holds() != attack.HoldSome {
			continue
		}
		for _, b := range slices.Concat(z.outer, z.own[:i]) {
			for _, pair := range [...][2]owner{{a, b}, {b, a}} {
				winner, loser := pair[0], pair[1]
				if winner.weakness() <= loser.weakness() && !winner.surelyStricter(loser) && winner.meets(loser) {
					z.note(loser, Overlap{
						Kind: OverlapShadowed, With: winner.m.ID, Via: winner.rule.Match,
						Why: "a packet rate is involved, and a router applies only one limit; state both in bits per second",
					})
				}
			}
		}
	}
}
