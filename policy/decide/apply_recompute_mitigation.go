package decide

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// recomputedCut holds the destinations and matches that remain of a mitigation after a document
// change. It never covers more than the mitigation did.
type recomputedCut struct {
	cut      policy.Cut
	parts    []attack.Part // empty if nothing remains
	services []attack.Service
	notes    []string // notes about the exempt services
	// widelyExempt is true if the service exemptions apply to whole destinations, including
	// addresses that run no such service.
	widelyExempt bool
	// missingRules describes the packets that pass because a router cannot express their rule.
	missingRules []string
}

// recomputeParts recomputes the destinations of m against the state s, using the given matches. If
// the action exempts services, the customer's current services are exempted in addition to those
// exempted before. If the routers lack capacity, the smallest destinations are dropped first.
func recomputeParts(m *policy.Mitigation, s *policy.State, variants []flowspec.Match, b *routerBudget) recomputedCut {
	limit := max(s.Safeguards().MaxPieces, len(m.Cut.Pieces))
	services := m.Services
	if c, ok := s.Customer(m.Customer); ok && m.Action.SparesServices() {
		services = attack.WithServices(services, policy.ServicesOn(c, m.Targets))
	}
	if m.Action.Kind == attack.RTBH {
		services = servicesHitByBlackhole(s, m.Action, services, space.FamilyOf(m.Targets[0]))
	}
	switch {
	case len(services) == 0:
		cut := recomputeDestinations(s, m, limit)
		var given []netip.Prefix
		cut.Pieces, given = keepLargest(cut.Pieces, b.destinationCountToKeep(m, variants, cut.Pieces), m.Reported)
		if len(given) > 0 {
			cut.Unprotected, cut.Rounded = space.Fewest(slices.Concat(cut.Unprotected, given)), true
		}
		if len(cut.Pieces) == 0 {
			return recomputedCut{cut: cut}
		}
		return recomputedCut{cut: cut, parts: []attack.Part{{Pieces: cut.Pieces, Matches: variants}}}
	case m.Action.Kind == attack.RTBH:
		return recomputeBlackhole(m, s, services, limit)
	}
	// Merge the destinations that were split around services, so that they can be split afresh.
	whole := *m
	whole.Cut.Pieces = space.Fewest(m.Cut.Pieces)
	next := recomputedCut{cut: recomputeDestinations(s, &whole, limit)}
	all := next.cut.Pieces
	x, r := attack.LeaveServices(all, variants, services, limit)
	if r.Code != "" {
		// The services can no longer be separated, and matching nothing is safer than matching too
		// much.
		x = attack.Shaped{}
	}
	next.services = x.AtPieces(services)
	x.Parts, next.missingRules = enforceableParts(m, s, x.Parts)
	if len(x.Parts) > 0 {
		pieces := x.Pieces()
		if _, smallest := keepLargest(pieces, b.destinationCountWithinDepth(m, pieces), m.Reported); len(smallest) > 0 {
			x, next.cut.Rounded = x.Without(smallest), true
		}
	}
	for len(x.Parts) > 0 && !b.hasCapacityFor(m, x.Parts) {
		b.overflowed = true
		pieces := x.Pieces()
		_, smallest := keepLargest(pieces, len(pieces)-1, m.Reported)
		x, next.cut.Rounded = x.Without(smallest), true
	}
	next.notes, next.widelyExempt = x.Notes(string(m.Customer), next.services, variants), x.Wide
	next.parts, next.cut.Pieces = x.Parts, x.Pieces()
	next.cut.Unprotected = space.Fewest(slices.Concat(next.cut.Unprotected, space.Subtract(all, next.cut.Pieces)))
	return next
}

// recomputeBlackhole recomputes the routes of a blackhole, omitting those that cover an address of
// a service.
func recomputeBlackhole(m *policy.Mitigation, s *policy.State, services []attack.Service, limit int) recomputedCut {
	next := recomputedCut{cut: recomputeDestinations(s, m, limit), services: services}
	all := next.cut.Pieces
	next.cut.Pieces = slices.DeleteFunc(slices.Clone(all), func(p netip.Prefix) bool {
		servicesHere, _ := attack.ServicesOf(services, p)
		return len(servicesHere) > 0
	})
	next.cut.Unprotected = space.Fewest(slices.Concat(next.cut.Unprotected, space.Subtract(all, next.cut.Pieces)))
	if len(next.cut.Pieces) > 0 {
		next.parts = []attack.Part{{Pieces: next.cut.Pieces, Matches: m.Variants}}
	}
	return next
}

// enforceableParts adapts the matches of each part to the routers that receive m, and omits the
// parts that some router cannot enforce. It also returns a note for each rule that is missing from
// a remaining part.
func enforceableParts(m *policy.Mitigation, s *policy.State, parts []attack.Part) (out []attack.Part, missing []string) {
	for _, x := range parts {
		p := draft{origin: m.Origin, vector: m.Vector, action: m.Action, groups: m.Groups, targets: m.Targets, variants: x.Matches, cut: policy.Cut{Pieces: x.Pieces}}
		if p.fitMatchesToRouters(s).Code == "" {
			out = append(out, attack.Part{Pieces: x.Pieces, Matches: p.variants})
			missing = append(missing, p.missingRules...)
		}
	}
	return out, missing
}

// lostRuleNotes returns a note for each rule that a router cannot express, unless m already has
// that note.
func (next *recomputedCut) lostRuleNotes(m *policy.Mitigation) (texts []string) {
	for _, note := range next.missingRules {
		text := "loses a rule, so " + note
		if !slices.Contains(m.Notes, note) && !slices.Contains(m.Notes, text) {
			texts = append(texts, text)
		}
	}
	return texts
}

// noDestinationsText explains why no destination of m remains.
func (next *recomputedCut) noDestinationsText(m *policy.Mitigation) string {
	if m.Customer == policy.UnassignedID && len(next.cut.Exempt) == 0 {
		return "no Network document permits rules toward these unassigned addresses (mitigate_unassigned)"
	}
	text := "nothing is left to act on: exempt are " + space.ExemptList(next.cut.Exempt)
	if n := len(next.services); n > 0 && (n > len(m.Services) || len(next.cut.Exempt) == 0) {
		text = fmt.Sprintf("nothing is left to act on: customer %s keeps %s", m.Customer, reason.List(next.services, attack.Service.Text))
	}
	return text
}

// changeText describes how the destinations and exemptions of m change.
func (next *recomputedCut) changeText(m *policy.Mitigation) string {
	text := fmt.Sprintf("recomputed: %s instead of %d; exempt: %s", format.Plural(len(next.cut.Pieces), "destination"), len(m.Cut.Pieces), space.ExemptList(next.cut.Exempt))
	if !slices.EqualFunc(next.services, m.Services, attack.Service.Equal) {
		text += fmt.Sprintf("; allowed services of customer %s: %s", m.Customer, reason.List(next.services, attack.Service.Text))
	}
	return text
}

// hasCapacityFor reports whether the routers have capacity for m with the given parts. The capacity
// that m uses now always counts as available. A nil budget imposes no limit.
func (b *routerBudget) hasCapacityFor(m *policy.Mitigation, parts []attack.Part) bool {
	if b == nil {
		return true
	}
	x := attack.Shaped{Parts: parts}
	for i, r := range b.routers {
		if !m.Reaches(r) {
			continue
		}
		room := &b.rooms[i]
		if n := x.Rules() - len(advertisedRules(m)); n > 0 && room.Routes+n > room.RoutesStop {
			return false
		}
		if room.EntriesStop == 0 {
			continue
		}
		prof, n := b.s.Profile(r), 0
		for _, p := range parts {
			n += len(p.Pieces) * tableEntriesPerDestination(prof, p.Matches)
		}
		n -= policy.EntriesOfRules(prof, advertisedRules(m))
		if n > 0 && room.Entries+n > room.EntriesStop {
			return false
		}
	}
	return true
}
