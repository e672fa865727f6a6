package lifecycle

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// UnlimitedDepth is the routerBudget.maxDepth that permits destinations of any size.
const UnlimitedDepth = 128

// RecomputedCut holds the destinations and matches that remain of a mitigation after a document
// change. It never covers more than the mitigation did.
type RecomputedCut struct {
	Cut      record.Cut
	Parts    []attack.Part // empty if nothing remains
	Services []attack.Service
	Notes    []string // notes about the exempt services
	// WidelyExempt is true if the service exemptions apply to whole destinations, including
	// addresses that run no such service.
	WidelyExempt bool
	// missingRules describes the packets that pass because a router cannot express their rule.
	missingRules []string
}

// RecomputeParts recomputes the destinations of m against the state s, using the given matches. If
// the action exempts services, the customer's current services are exempted in addition to those
// exempted before. If the routers lack capacity, the smallest destinations are dropped first.
func RecomputeParts(m *record.Mitigation, s *policy.State, variants []flowspec.Match, b *RouterBudget) RecomputedCut {
	limit := max(s.Safeguards().MaxPieces, len(m.Cut.Pieces))
	services := m.Services
	if c, ok := s.Customer(m.Customer); ok && m.Action.SparesServices() {
		services = attack.WithServices(services, policy.ServicesOn(c, m.Targets))
	}
	if m.Action.Kind == attack.RTBH {
		services = draft.ServicesHitByBlackhole(s, m.Action, services, space.FamilyOf(m.Targets[0]))
	}
	switch {
	case len(services) == 0:
		cut := draft.RecomputeDestinations(s, m, limit)
		var given []netip.Prefix
		cut.Pieces, given = draft.KeepLargest(cut.Pieces, b.destinationCountToKeep(m, variants, cut.Pieces), m.Reported)
		if len(given) > 0 {
			cut.Unprotected, cut.Rounded = space.Fewest(slices.Concat(cut.Unprotected, given)), true
		}
		if len(cut.Pieces) == 0 {
			return RecomputedCut{Cut: cut}
		}
		return RecomputedCut{Cut: cut, Parts: []attack.Part{{Pieces: cut.Pieces, Matches: variants}}}
	case m.Action.Kind == attack.RTBH:
		return recomputeBlackhole(m, s, services, limit)
	}
	// Merge the destinations that were split around services, so that they can be split afresh.
	whole := *m
	whole.Cut.Pieces = space.Fewest(m.Cut.Pieces)
	next := RecomputedCut{Cut: draft.RecomputeDestinations(s, &whole, limit)}
	all := next.Cut.Pieces
	x, r := attack.LeaveServices(all, variants, services, limit)
	if r.Code != "" {
		// The services can no longer be separated, and matching nothing is safer than matching too
		// much.
		x = attack.Shaped{}
	}
	next.Services = x.AtPieces(services)
	x.Parts, next.missingRules = enforceableParts(m, s, x.Parts)
	if len(x.Parts) > 0 {
		pieces := x.Pieces()
		if _, smallest := draft.KeepLargest(pieces, b.destinationCountWithinDepth(m, pieces), m.Reported); len(smallest) > 0 {
			x, next.Cut.Rounded = x.Without(smallest), true
		}
	}
	for len(x.Parts) > 0 && !b.HasCapacityFor(m, x.Parts) {
		b.Overflowed = true
		pieces := x.Pieces()
		_, smallest := draft.KeepLargest(pieces, len(pieces)-1, m.Reported)
		x, next.Cut.Rounded = x.Without(smallest), true
	}
	next.Notes, next.WidelyExempt = x.Notes(string(m.Customer), next.Services, variants), x.Wide
	next.Parts, next.Cut.Pieces = x.Parts, x.Pieces()
	next.Cut.Unprotected = space.Fewest(slices.Concat(next.Cut.Unprotected, space.Subtract(all, next.Cut.Pieces)))
	return next
}

// recomputeBlackhole recomputes the routes of a blackhole, omitting those that cover an address of
// a service.
func recomputeBlackhole(m *record.Mitigation, s *policy.State, services []attack.Service, limit int) RecomputedCut {
	next := RecomputedCut{Cut: draft.RecomputeDestinations(s, m, limit), Services: services}
	all := next.Cut.Pieces
	next.Cut.Pieces = slices.DeleteFunc(slices.Clone(all), func(p netip.Prefix) bool {
		servicesHere, _ := attack.ServicesOf(services, p)
		return len(servicesHere) > 0
	})
	next.Cut.Unprotected = space.Fewest(slices.Concat(next.Cut.Unprotected, space.Subtract(all, next.Cut.Pieces)))
	if len(next.Cut.Pieces) > 0 {
		next.Parts = []attack.Part{{Pieces: next.Cut.Pieces, Matches: m.Variants}}
	}
	return next
}

// enforceableParts adapts the matches of each part to the routers that receive m, and omits the
// parts that some router cannot enforce. It also returns a note for each rule that is missing from
// a remaining part.
func enforceableParts(m *record.Mitigation, s *policy.State, parts []attack.Part) (out []attack.Part, missing []string) {
	for _, x := range parts {
		p := draft.Draft{Origin: m.Origin, Vector: m.Vector, Action: m.Action, Groups: m.Groups, Targets: m.Targets, Variants: x.Matches, Cut: record.Cut{Pieces: x.Pieces}}
		if p.FitMatchesToRouters(s).Code == "" {
			out = append(out, attack.Part{Pieces: x.Pieces, Matches: p.Variants})
			missing = append(missing, p.MissingRules...)
		}
	}
	return out, missing
}

// LostRuleNotes returns a note for each rule that a router cannot express, unless m already has
// that note.
func (next *RecomputedCut) LostRuleNotes(m *record.Mitigation) (texts []string) {
	for _, note := range next.missingRules {
		text := "loses a rule, so " + note
		if !slices.Contains(m.Notes, note) && !slices.Contains(m.Notes, text) {
			texts = append(texts, text)
		}
	}
	return texts
}

// HasCapacityFor reports whether the routers have capacity for m with the given parts. The capacity
// that m uses now always counts as available. A nil budget imposes no limit.
func (b *RouterBudget) HasCapacityFor(m *record.Mitigation, parts []attack.Part) bool {
	if b == nil {
		return true
	}
	x := attack.Shaped{Parts: parts}
	for i, r := range b.Routers {
		if !m.Reaches(r) {
			continue
		}
		room := &b.Rooms[i]
		if n := x.Rules() - len(advertisedRules(m)); n > 0 && room.Routes+n > room.RoutesStop {
			return false
		}
		if room.EntriesStop == 0 {
			continue
		}
		prof, n := b.S.Profile(r), 0
		for _, p := range parts {
			n += len(p.Pieces) * draft.TableEntriesPerDestination(prof, p.Matches)
		}
		n -= policy.EntriesOfRules(prof, advertisedRules(m))
		if n > 0 && room.Entries+n > room.EntriesStop {
			return false
		}
	}
	return true
}

// advertisedRules returns m.Rules without the rules that composition suppresses.
func advertisedRules(m *record.Mitigation) []flowspec.Rule {
	if len(m.Overlaps) == 0 {
		return m.Rules
	}
	return slices.DeleteFunc(slices.Clone(m.Rules), func(r flowspec.Rule) bool { return m.Suppresses(&r) })
}

// This file holds the admission checks for new rules, whether they result from a signal, a manual
// request, an approval, an escalation step, an extension or the end of a canary trial. The new
// rules must not act on currently protected space, and must fit the budgets. WithOverlapsResolved
// resolves overlaps afterwards.

// ReevaluateMitigation evaluates m with the given action as if it were started now, without
// widening its destinations. The argument old is the mitigation that the result replaces: either m
// itself, or the mitigation that currently handles the attacks of m. oldEnds specifies whether that
// mitigation ends as a result.
func ReevaluateMitigation(m *record.Mitigation, s *policy.State, old *record.Mitigation, oldEnds bool, action attack.Action) (*draft.Draft, draft.RelatedMitigations, reason.Reason) {
	p, refusal := draftFromMitigation(m, s, action)
	if refusal.Code == "" {
		refusal = p.Customer.RefusesAll()
	}
	if refusal.Code != "" {
		return nil, draft.RelatedMitigations{}, refusal
	}
	if draft.RequestsTrafficClass(action) {
		p.OriginalMatches = draft.KnownAttackMatches(m)
	}
	itself := old != nil && old.ID == m.ID
	if step := m.StepOfKind(action.RouteKind()); itself && step != nil && action.Upstreams == step.Action.Upstreams {
		p.ReplacedRules = step.Rules
		if !slices.Equal(m.Targets, old.Targets) {
			// A rule that another mitigation also has frees no capacity.
			p.ReplacedRules, p.IsNarrowing = p.ExclusiveRules(s, []*record.Mitigation{old}), true
		}
	}
	refusal = p.MakeEnforceable(s)
	if refusal.Code != "" {
		return nil, draft.RelatedMitigations{}, refusal
	}
	found := draft.FindRelatedMitigations(s, p, old, oldEnds)
	if itself {
		// When a running mitigation is evaluated again, the weaker ones that it supersedes do not
		// count as freed capacity.
		found.Weaker = nil
	}
	return p, found, found.CheckAdmission(s, p)
}

// stepsKeptInForce returns the escalation steps of m whose rules stay announced when m moves to the
// given action, such as FlowSpec rules that remain beside a blackhole.
func stepsKeptInForce(m *record.Mitigation, action attack.Action) []record.KeptStep {
	var kept []record.KeptStep
	for step := range m.InForce {
		if step.Action.RouteKind() < action.RouteKind() {
			kept = append(kept, record.KeptStep{Action: step.Action, Pieces: step.Cut.Pieces, Rules: step.Rules, Services: step.Services})
		}
	}
	return kept
}

// RecomputeKeptSteps recomputes the earlier escalation steps that m keeps in force, for its current
// targets and the protected space of the later state. It reports whether any rule changed, and
// describes the coverage that the steps lose. It modifies m, which must be an unshared copy.
func RecomputeKeptSteps(m *record.Mitigation, before, after *policy.State, b *RouterBudget) (changed bool, lost []string) {
	var kept []record.KeptStep
	var sources []flowspec.Match
	for _, k := range m.Kept {
		was := m.AtKeptStep(k)
		variants := slices.DeleteFunc(slices.Clone(was.Variants), func(v flowspec.Match) bool { return draft.SourceNewlyProtected(before, after, v) })
		now := record.KeptStep{Action: k.Action}
		if len(variants) > 0 && (k.Action.Scrubber != "" || draft.CheckRedirectTarget(after, k.Action, m.Targets).Code == "") {
			next := RecomputeParts(was, after, variants, b)
			if rules, refusal := draft.MakeRules(next.Parts, k.Action, draft.LimitSharesOf(was)); refusal.Code == "" && len(rules) > 0 {
				now = record.KeptStep{Action: k.Action, Pieces: next.Cut.Pieces, Rules: rules, Services: next.Services}
				kept = append(kept, now)
				lost = append(lost, next.LostRuleNotes(m)...)
			}
		}
		if len(variants) < len(was.Variants) && len(variants) > 0 {
			sources = variants
			lost = append(lost, fmt.Sprintf("no longer applies its earlier step (%s) to sources that are now protected", k.Action))
		}
		allowed := space.Intersect(draft.ExcludeProtectedSpace(after, m.Customer, m.Targets).Pieces, k.Pieces)
		if gone := space.Subtract(allowed, now.Pieces); len(gone) > 0 {
			lost = append(lost, fmt.Sprintf("no longer applies its earlier step (%s) to %s", k.Action, space.List(gone)))
		}
		b.ReplaceUsage(was, m.AtKeptStep(now))
		changed = changed || !slices.EqualFunc(k.Rules, now.Rules, flowspec.Rule.Equal)
	}
	m.Kept = kept
	if sources != nil {
		m.Matches = sources
	}
	return changed, lost
}
