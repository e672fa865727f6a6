package decide

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// draft is what a signal or an order would be turned into.
type draft struct {
	observes bool            // the policy only observes
	seen     *reportedAttack // the signal; nil for an operator's order
	asks     bool            // the policy asks for approval
	taken    *inventory.Policy
	origin   policy.Origin
	policy   string
	source   string // the detector
	perHour  int    // how many the policy may start; 0: no limit of its own
	vector   attack.Vector
	customer *inventory.Customer
	targets  []netip.Prefix // sorted, none inside another
	variants []flowspec.Match
	action   attack.Action
	ladder   []inventory.Step // nil: there is one step only
	groups   []string
	lifetime time.Duration
	asLong   bool // that is what is left of the one whose place it takes
	notes    []string
	cut      policy.Cut
	reason   reason.Reason
	has      []flowspec.Rule      // rules that are there already and whose place these take
	narrows  bool                 // it takes the place of itself, for fewer addresses
	services []attack.Service     // allowed services that are left out
	spares   bool                 // some of what would be taken is of them
	moved    []netip.Prefix       // what is left out as customers moved there from the addresses of their links
	excepted []netip.Prefix       // where the variants take legitimate traffic, also outside the targets
	parts    []attack.Part        // what is taken without them; nil: cut.Pieces × variants
	reported []netip.Prefix       // what the targets stand for, if they are wider; nil if not
	base     []flowspec.Match     // the variants as the routers take them
	gathered []*policy.Mitigation // what ends because the draft takes its place
	extra    bool                 // it may go beyond the share of its detector
	proposed bool                 // its rules cost legitimate traffic, so it is never joined with neighbours
	sole     bool                 // its detector is the only one and measured the outcome: it may fill the routers' tables
	quiet    time.Duration
	relax    inventory.Relax
	// confidence is that of all detectors together, floor what the first step asks for.
	confidence, floor float64
	atOnce            string // why an order goes to all routers at once; empty: an unusual one does not
	// attacked are the matches of the attack, for classes of providers to discard or for a fallback; nil if there is none, or if it is not known.
	attacked []flowspec.Match
	edges    []string      // the edge routers of the providers that are asked
	fallback attack.Action // see Diversion
	// limitShares divide a rate limit among the pieces; empty: by their size.
	limitShares []attack.LimitShare
	// missing are the notes about rules that some router cannot express.
	missing []string
}

// chosen is who answers a signal, and what is matched of it.
type chosen struct {
	targets  []netip.Prefix // outermost
	customer *inventory.Customer
	policy   *inventory.Policy
	action   attack.Action // of the first step
	proposed bool          // the variants are those of the signal's proposal
	variants []flowspec.Match
	attacked []flowspec.Match // see draft
	notes    []string
	// signatures are those that the variants come from.
	signatures []attack.Signature
	trusted    bool // the variants go beyond match_on
}

// chosenFor finds whose the targets are and the policy that takes the signal; false if there is no answer, with the reason.
func chosenFor(s *policy.State, sig *reportedAttack) (chosen, Decision, bool) {
	c := chosen{targets: space.Outermost(sig.Targets)}
	var r reason.Reason
	if c.customer, r = customerOf(s, c.targets, s.Safeguards()); r.Code != "" {
		return c, refuse(sig.onInfrastructure(s, r)), false
	}
	if r = c.customer.OptedOut(sig.Vector); r.Code != "" {
		return c, observed(r), false
	}
	if c.policy = policyFor(s, sig, c.customer); c.policy == nil {
		return c, noPolicy(s, sig, c.customer), false
	}
	c.action = c.policy.First().Action
	if sig.usesProposedAction(c.policy) {
		c.action = policy.ProposedActionFor(s, sig.Signal, c.policy.Groups)
	}
	action, family := c.action, space.FamilyOf(c.targets[0])
	if text := action.Mismatch(family); text != "" {
		return c, refuse(reason.ActionFamily.Textf("policy %s: %s", c.policy.Name, text)), false
	}
	if r = c.match(s, sig); r.Code != "" {
		return c, refuse(r), false
	}
	if asksClass(action) {
		if c.attacked, _, r = matchesOf(c.policy.Narrowed(sig.Signal), attack.Action{Kind: attack.Discard}, family); r.Code != "" {
			return c, refuse(r), false
		}
	}
	if r = c.policy.TooMany(len(c.variants)); r.Code != "" {
		return c, refuse(r), false
	}
	return c, Decision{}, true
}

// draft says what the signal is turned into, or, if that is nil, why it is refused.
func (c *chosen) draft(s *policy.State, sig *reportedAttack) (*draft, Decision) {
	pol, first := c.policy, c.policy.First()
	sg := s.Safeguards()
	p := &draft{
		observes: pol.Mode == inventory.ModeObserve, asks: pol.AsksAtStart(), seen: sig, taken: pol,
		origin: policy.FromPolicy, policy: pol.Name, source: sig.Source, perHour: pol.MaxPerHour, vector: sig.Vector, customer: c.customer, targets: c.targets,
		variants: c.variants, attacked: c.attacked, action: c.action, groups: pol.Groups, lifetime: pol.LifetimeUnder(sg), notes: c.notes,
		confidence: sig.confidence, floor: first.MinConfidence, quiet: pol.Quiet, relax: pol.Relax,
	}
	p.proposed = c.proposed
	if p.proposed && p.action.Kind == attack.Discard {
		p.quiet = min(p.quiet, proposedDiscardQuiet)
	}
	p.sole = sig.MeasuresOutcome() && s.IsSoleDetector(sig.Source)
	for _, w := range sig.warnings {
		if !slices.Contains(p.notes, w) {
			p.notes = append(p.notes, w)
		}
	}
	p.ladder = sig.ladderOf(pol, c.action)
	if p.proposed {
		p.limitShares = sig.Proposal.Shares
	}
	if asked := cmp.Or(pol.Lifetime, sg.DefaultLifetime); asked > p.lifetime {
		p.notes = append(p.notes, fmt.Sprintf("policy %s asks for %s, the safeguards permit %s", pol.Name, reason.Span(asked), reason.Span(p.lifetime)))
	}
	if beyond := beyondNotes(s, c.targets); len(beyond) > 0 {
		p.notes = slices.Concat(p.notes, beyond)
	}
	if r := p.aggregate(s); r.Code != "" {
		return nil, refuse(r)
	}
	return p, Decision{}
}

// why says what the mitigation is for. Most signals need none, so the text is made when one does.
func (p *draft) why() reason.Reason {
	if p.seen == nil {
		return p.reason
	}
	return reason.Mitigated.Textf("policy %s: %s reports %s on %s of customer %s%s%s", p.policy, p.source, p.vector,
		space.List(space.Outermost(p.seen.Targets)), p.customer.ID, measured(p.seen.Signal)+explained(p.seen.Signal), p.seen.agreement(p.taken))
}

// matchesOf returns the matches that answer a signal, without their destination, and what is to be known of them.
func matchesOf(sig *attack.Signal, a attack.Action, f flowspec.Family) ([]flowspec.Match, []string, reason.Reason) {
	switch a.RouteKind() {
	case wanted.RTBH:
		return policy.MatchAll(f), []string{blackholeNote}, reason.Reason{}
	case wanted.Upstream: // what is to be known of it depends on the upstreams: see upstreamNotes
		return policy.MatchAll(f), nil, reason.Reason{}
	case wanted.FlowSpec:
	}
	info, _ := attack.InfoOf(sig.Vector)
	sh, r := attack.ShapeOf(&info, sig, f)
	if r.Code != "" {
		return nil, nil, r
	}
	variants, r := sh.Variants()
	return variants, sh.Notes, r
}

// fits reports whether an active mitigation does for p's targets what p asks for, or did so at its first step.
func (p *draft) fits(m *policy.Mitigation) bool {
	samePolicy := m.Origin == policy.FromPolicy && m.Policy == p.policy
	if !samePolicy || !actsLike(m, p.action, p.groups, p.matches()) || !targetsWithin(p.targets, m.Targets) {
		return false
	}
	later := p.action.Holds() == attack.HoldSome && m.Action.Holds() == attack.HoldAll // a step that must leave services alone
	if !later && !attack.SparesNoMore(m.Services, p.services, p.targets) {
		return false
	}
	return space.Covered(p.cut.Pieces, m.Cut.Pieces) || space.Covered(p.cut.Pieces, space.Fewest(m.Cut.Pieces)) // its pieces may be parts
}

// matches are the matches that the attack called for, as Mitigation.AttackMatches.
func (p *draft) matches() []flowspec.Match {
	if len(p.attacked) > 0 {
		return p.attacked
	}
	return p.variants
}

// targetsWithin reports whether all of targets lie in those of a mitigation, which are a set: two halves hold the whole.
func targetsWithin(targets, recorded []netip.Prefix) bool {
	return space.Covered(targets, recorded) || len(recorded) > 1 && space.Covered(space.Fewest(targets), space.Fewest(recorded))
}

// actsLike reports whether m acts at its first step as is said, on the same packets but for their destination.
func actsLike(m *policy.Mitigation, a attack.Action, groups []string, variants []flowspec.Match) bool {
	return firstAction(m).Stated() == a.Stated() && slices.Equal(m.Groups, groups) && sameMatches(m.AttackMatches(), variants)
}

// sameMatches reports whether both lists have the same matches. One of a mitigation that an earlier version began may be written
// in other words, and in another place of its list for it.
func sameMatches(had, now []flowspec.Match) bool {
	if slices.EqualFunc(had, now, flowspec.Match.Equal) {
		return true
	}
	if len(had) != len(now) {
		return false
	}
	return !slices.ContainsFunc(had, func(m flowspec.Match) bool {
		m = m.Canonical()
		return !slices.ContainsFunc(now, func(n flowspec.Match) bool { return m.Equal(n.Canonical()) })
	})
}

// mitigation makes the record of a draft.
func (p *draft) mitigation(s *policy.State, e policy.Entry) (*policy.Mitigation, reason.Reason) {
	rules, r := makeRules(p.shaped(), p.action, p.limitShares)
	if r.Code != "" {
		return nil, r
	}
	var near []policy.NearMiss
	if p.seen != nil {
		near = nearMisses(s, p.seen, p.customer, p.taken)
	}
	m := &policy.Mitigation{
		NearMisses: near,
		ID:         s.NextID(), Customer: p.customer.ID, Origin: p.origin, Source: p.source,
		Targets: slices.Clone(p.targets), Variants: p.variants, Matches: p.attacked, Cut: p.cut, Rules: rules,
		Notes: slices.Concat(p.upstreamNotes(s), p.notes), Edges: p.edges,
		Lifetime: p.lifetime, Created: e.At, Expires: e.At.Add(p.lifetime), By: e.By, Reason: p.why(), Phase: policy.Active,
		Policy: p.policy, Vector: p.vector, Groups: slices.Clone(p.groups), Action: p.action,
		Ladder: slices.Clone(p.ladder), Quiet: p.quiet, Relax: p.relax, Diversion: p.diversion(),
	}
	m.Services, m.Reported = p.services, withReported(nil, p.reported)
	if len(p.ladder) > 0 {
		m.StepSince = e.At
	}
	if p.seen != nil {
		noteRevision(s, m, p.seen.Revision, e)
	}
	return m, reason.Reason{}
}
