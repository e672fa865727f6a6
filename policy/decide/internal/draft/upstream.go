package draft

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// An upstream blackhole asks a provider to discard traffic that would otherwise fill the transit
// circuit. It consists of host routes, and all checks for blackholes apply to it. This file holds
// the additional checks.

// UpstreamRefusal explains why an upstream cannot be used to discard traffic.
type UpstreamRefusal struct {
	code    reason.Code
	Problem string
	remedy  string
}

// asReason returns the problem and the remedy as one reason.
func (r *UpstreamRefusal) asReason() reason.Reason {
	return r.code.Textf("%s: %s", r.Problem, r.remedy)
}

// resolveUpstreams validates the draft against the documents of its upstreams, and stores the edge
// routers that forward its routes in p.edges.
func (p *Draft) resolveUpstreams(s *policy.State) reason.Reason {
	f, names := space.FamilyOf(p.Targets[0]), p.Action.Upstream()
	var edges []string
	for _, name := range names {
		reach, r := edgeRoutersFor(s, name, f)
		if r != nil {
			return r.asReason()
		}
		edges = append(edges, reach...)
	}
	p.Edges = nil
	if len(edges) > 0 {
		p.Edges = space.SortedSet(edges, strings.Compare)
	}
	leaks, r := checkClassesCoverAttack(s, names, p.OriginalMatches, f)
	if r != nil {
		return r.asReason()
	}
	if leaks != "" {
		p.Notes = append(slices.Clip(p.Notes), leaks)
	}
	return reason.Reason{}
}

// edgeRoutersFor returns the edge routers that forward blackhole routes to an upstream, or the
// reason why it cannot blackhole single addresses of family f. upstream is a provider, such as
// "transit-a", or one of its traffic classes, such as "transit-a/ntp".
func edgeRoutersFor(s *policy.State, upstream string, f flowspec.Family) ([]string, *UpstreamRefusal) {
	if problem, fix := s.CheckAsked(upstream); problem != "" {
		return nil, &UpstreamRefusal{code: reason.UnknownUpstream, Problem: problem, remedy: fix}
	}
	d, _ := s.Upstream(record.ProviderOf(upstream))
	if !d.TakesHosts(f) {
		return nil, &UpstreamRefusal{
			code: reason.UpstreamUnfit,
			Problem: fmt.Sprintf("upstream %s takes no route for a single %s address, "+
				"and a wider one would cut off addresses that nobody attacks", d.Name, f),
			remedy: "ask another upstream, or call the provider",
		}
	}
	return edgeRoutersOf(s, d, f)
}

// edgeRoutersOf returns the edge routers of d, or a refusal if none takes routes of family f.
func edgeRoutersOf(s *policy.State, d *inventory.Upstream, f flowspec.Family) ([]string, *UpstreamRefusal) {
	edges := policy.EdgeRouters(d)
	if !slices.ContainsFunc(edges, func(name string) bool {
		r, ok := s.Router(name)
		return ok && r.Hears(wanted.Upstream, []string{name}, f)
	}) {
		return nil, &UpstreamRefusal{
			code:    reason.NoRouter,
			Problem: fmt.Sprintf("no edge router takes %s routes for upstream %s", f, d.Name),
			remedy: fmt.Sprintf("its document names %s; add carries: upstream and a discard address of the family "+
				"to one of these, or ask another upstream", NameList(edges)),
		}
	}
	return edges, nil
}

// RevalidateUpstream returns the edge routers for one of the requested upstreams of m, or the
// reason why that upstream can no longer be used for m.
func RevalidateUpstream(m *record.Mitigation, s *policy.State, upstream string, requested []string) ([]string, *UpstreamRefusal) {
	f := space.FamilyOf(m.Targets[0])
	edges, refusal := edgeRoutersFor(s, upstream, f)
	if refusal == nil {
		_, refusal = checkClassesCoverAttack(s, record.OfProvider(requested, record.ProviderOf(upstream)), KnownAttackMatches(m), f)
	}
	return edges, refusal
}

// WithUsableUpstreams returns the given escalation action of m without the upstreams that can no
// longer be used or that drop RPKI-invalid routes. If no upstream would remain, it returns the
// action unchanged, so that a later check refuses it with the specific reason.
func WithUsableUpstreams(m *record.Mitigation, s *policy.State, a attack.Action) attack.Action {
	asked := a.Upstream()
	left := slices.DeleteFunc(slices.Clone(asked), func(service string) bool {
		_, refusal := RevalidateUpstream(m, s, service, asked)
		d, ok := s.Upstream(record.ProviderOf(service))
		return refusal != nil || ok && d.RPKI == inventory.RPKIOrigin
	})
	if len(left) == 0 {
		return a
	}
	return attack.AskUpstream(left...)
}

// RequestsTrafficClass reports whether the action asks a provider to discard a class of traffic
// rather than everything. The class must then cover the attack.
func RequestsTrafficClass(a attack.Action) bool { return strings.Contains(a.Upstreams, "/") }

// KnownAttackMatches returns the matches of the attacks that m mitigates, or nil if m is a
// blackhole for which they are unknown.
func KnownAttackMatches(m *record.Mitigation) []flowspec.Match {
	if all := m.AttackMatches(); m.Action.Kind != attack.RTBH || len(all) > 0 && len(all[0].Components) > 0 {
		return all
	}
	return nil
}

// discardedByUpstreams returns the matches for the traffic that the given upstreams or traffic
// classes discard. An empty list denotes a local blackhole, which discards everything.
func discardedByUpstreams(s *policy.State, upstreams []string, f flowspec.Family) []flowspec.Match {
	var out []flowspec.Match
	for _, name := range upstreams {
		if name == record.ProviderOf(name) {
			return record.MatchAll(f)
		}
		if m, ok := classMatchByName(s, name, f); ok {
			out = append(out, m)
		}
	}
	if len(upstreams) == 0 {
		return record.MatchAll(f)
	}
	return out
}

// checkClassesCoverAttack refuses the upstreams if the traffic classes requested from any one
// provider do not cover the attack. If only non-initial fragments would pass, it returns a note
// instead of a refusal, because such fragments carry no ports and few classes match them.
func checkClassesCoverAttack(s *policy.State, upstreams []string, attacked []flowspec.Match, f flowspec.Family) (leakNote string, r *UpstreamRefusal) {
	for _, name := range upstreams {
		provider := record.ProviderOf(name)
		discarded := discardedByUpstreams(s, record.OfProvider(upstreams, provider), f)
		for i := range attacked {
			m := &attacked[i]
			switch {
			case slices.ContainsFunc(discarded, m.Inside):
			case onlyNonInitialFragments(m) && len(attacked) > 1:
				leakNote = fmt.Sprintf("fragments after the first carry no ports: %s does not discard them", name)
			default:
				return "", &UpstreamRefusal{
					code:    reason.UpstreamUnfit,
					Problem: fmt.Sprintf("%s discards %s only, and the attack is also %s", name, reason.List(discarded, matchText), matchText(*m)),
					remedy:  fmt.Sprintf("ask %s, which discards everything to the address, or for a class that covers it", provider),
				}
			}
		}
	}
	return leakNote, nil
}

func matchText(m flowspec.Match) string {
	if len(m.Components) == 0 {
		return "every packet"
	}
	return fmt.Sprintf("%q", m.String())
}

// ServicesHitByBlackhole returns the customer's services whose traffic the blackhole action a
// discards. That is all of them, unless the providers discard only traffic classes.
func ServicesHitByBlackhole(s *policy.State, a attack.Action, services []attack.Service, f flowspec.Family) []attack.Service {
	if a.GivesUp() || len(services) == 0 {
		return services
	}
	discarded := discardedByUpstreams(s, a.Upstream(), f)
	return slices.DeleteFunc(slices.Clone(services), func(v attack.Service) bool {
		packets, ok := classMatch(&inventory.UpstreamClass{Protocol: v.Protocol, DestinationPorts: v.Ports}, f)
		return ok && !slices.ContainsFunc(discarded, func(m flowspec.Match) bool { return !m.Disjoint(packets) })
	})
}

// UpstreamNotes returns notes on the traffic that an upstream blackhole discards, who benefits, and
// what happens when it ends. It returns nil for other actions.
func (p *Draft) UpstreamNotes(s *policy.State) []string {
	if p.Action.Divert {
		return []string{record.DiversionEndCaution}
	}
	var notes, whole, full, partial, drop []string
	for _, name := range p.Action.Upstream() {
		provider := record.ProviderOf(name)
		if name != provider {
			notes = append(notes, fmt.Sprintf("%s discards %s to these addresses, and nothing else; our edge routers pass that on, and discard nothing",
				name, reason.List(discardedByUpstreams(s, []string{name}, space.FamilyOf(p.Targets[0])), matchText)))
		}
		switch d, ok := s.Upstream(provider); {
		case ok && d.RPKI == inventory.RPKIOrigin:
			drop = append(drop, provider)
		case ok && d.Effect == inventory.EffectPartial:
			partial = append(partial, provider)
		default:
			full = append(full, provider)
			if name == provider {
				whole = append(whole, name)
			}
		}
	}
	if p.Action.Upstreams != "" && p.Action.GivesUp() {
		subject := "our edge routers that pass it on discard everything to these addresses"
		if n := len(whole); n > 0 {
			subject = fmt.Sprintf("%s %s everything to these addresses, and so do our edge routers that pass it on", NameList(whole), reason.Choose(n, "discards", "discard"))
		}
		notes = append(notes, subject+", from every side: as far as these addresses go, the attack has reached its aim")
	}
	full = slices.Compact(full)
	if len(full) > 0 {
		saved := fmt.Sprintf("all other addresses of customer %s keep", p.Customer.ID)
		if n := s.CustomerCount() - 1; n > 0 {
			saved = fmt.Sprintf("up to %s %s", format.Plural(n, "other customer"), reason.Choose(n, "keeps", "keep"))
		}
		notes = append(notes, fmt.Sprintf("%s the %s to %s", saved, reason.Choose(len(full), "transit circuit", "transit circuits"), NameList(full)))
	}
	partial = slices.Compact(partial)
	if len(partial) > 0 {
		notes = append(notes, fmt.Sprintf("%s %s only a part of what is sent to these addresses: the rest still fills the circuit", NameList(partial),
			reason.Choose(len(partial), "discards", "discard")))
	}
	drop = slices.Compact(drop)
	if len(drop) > 0 {
		notes = append(notes, fmt.Sprintf("%s %s routes that are invalid by RPKI, and a route for a single address nearly always is", NameList(drop),
			reason.Choose(len(drop), "drops", "drop")))
	}
	if len(notes) > 0 {
		notes = append(notes, "when this ends all of it arrives again, also the attack if it still lasts")
	}
	return notes
}

// NameList formats names as a list for a message.
func NameList(names []string) string { return reason.List(names, strings.Clone) }

// sharedBlackholeNote returns a note stating that m also blackholes some of the draft's addresses,
// which therefore stay unreachable until both mitigations end. It returns "" unless both discard
// all traffic and at least one is an upstream blackhole.
func (p *Draft) sharedBlackholeNote(m *record.Mitigation) string {
	eitherUpstream := p.Action.RouteKind() == wanted.Upstream || m.Action.RouteKind() == wanted.Upstream
	if !eitherUpstream || !p.Action.GivesUp() || !m.Action.GivesUp() {
		return ""
	}
	both := space.Intersect(space.Fewest(p.Cut.Pieces), space.Fewest(m.Cut.Pieces))
	return fmt.Sprintf("M%d (%s) blackholes %s as well: it comes back when both are over", m.ID, m.Action, space.List(both))
}

// lastAddressText returns a warning if the draft is an upstream blackhole that would cut off the
// customer's last reachable official address of its family. Otherwise it returns "". Protected
// addresses do not count. It ignores the mitigation in the argument ending, and those that the
// draft replaces.
func (p *Draft) lastAddressText(s *policy.State, ending *record.Mitigation) string {
	if p.Action.RouteKind() != wanted.Upstream || !p.Action.GivesUp() {
		return ""
	}
	f := space.FamilyOf(p.Targets[0])
	official := slices.DeleteFunc(slices.Clone(p.Customer.Official), func(at netip.Prefix) bool { return space.FamilyOf(at) != f })
	blackholed := slices.Clone(p.Cut.Pieces)
	for m := range s.ActiveOf(p.Customer.ID) {
		// A mitigation without rules currently announces nothing.
		blocksAll := m.TakesAll() && len(m.Rules) > 0
		if blocksAll && m != ending && !slices.Contains(p.Replaced, m) {
			blackholed = append(blackholed, m.Cut.Pieces...)
		}
	}
	if !space.Covered(ExcludeProtectedSpace(s, p.Customer.ID, space.Outermost(official)).Pieces, space.Fewest(blackholed)) {
		return ""
	}
	return fmt.Sprintf("%s is the last %s address that customer %s has: without it, nothing reaches the customer over %[2]s any more", space.List(p.Cut.Pieces), f, p.Customer.ID)
}

// checkUpstreams returns a refusal if the draft exceeds a provider's route limit, or if a policy
// would blackhole the customer's last address.
func (f *RelatedMitigations) checkUpstreams(s *policy.State, p *Draft) reason.Reason {
	if text := p.lastAddressText(s, f.Ending); text != "" && p.Origin == record.FromPolicy {
		return reason.LastAddress.Textf("%s; no policy does that: start it manually, which takes a second person", text)
	}
	var seen []string
	for _, name := range p.Action.Upstream() {
		d, ok := s.Upstream(record.ProviderOf(name))
		if !ok || d.MaxRoutes == 0 || slices.Contains(seen, d.Name) {
			continue
		}
		seen = append(seen, d.Name)
		b := budgetDemand{
			code: reason.UpstreamRoutes, owner: "upstream " + d.Name, unit: "route", adds: len(p.Cut.Pieces), limit: d.MaxRoutes,
			setting: "max_routes of the upstream, if the provider takes more",
		}
		started := 0 // routes from the draft's source
		for claims := range s.UpstreamClaims(d.Name) {
			stays := slices.DeleteFunc(slices.Clone(claims), func(o record.Claim) bool {
				return !o.Mitigation.AsksUpstream(d.Name) || o.Mitigation == f.Ending || slices.Contains(p.Replaced, o.Mitigation)
			})
			if len(stays) == 0 {
				b.frees++
				continue
			}
			b.used++
			if slices.ContainsFunc(stays, func(o record.Claim) bool { return o.Mitigation.Source == p.Source }) {
				started++
			}
			if at, _ := claims[0].Rule.Match.Destination(); slices.Contains(p.Cut.Pieces, at) {
				b.adds--
			}
		}
		if b.adds == 0 {
			continue
		}
		if r := b.checkLimit(s.Safeguards(), p.LimitedToBudgetShare()); r.Code != "" {
			return r
		}
		if p.LimitedToBudgetShare() {
			if r := b.checkSourceShare(s.Safeguards(), p, started); r.Code != "" {
				return r
			}
		}
	}
	return reason.Reason{}
}

// classMatchByName returns the match of family f for a provider's traffic class, such as
// "transit-a/ntp". It returns false if there is no such class or it has no valid match.
func classMatchByName(s *policy.State, name string, f flowspec.Family) (flowspec.Match, bool) {
	provider, class, _ := strings.Cut(name, "/")
	if d, ok := s.Upstream(provider); ok {
		for i := range d.Classes {
			if d.Classes[i].Name == class {
				return classMatch(&d.Classes[i], f)
			}
		}
	}
	return flowspec.Match{}, false
}

// classMatch returns the match of family f for a traffic class. ok is false if the class does not
// form a valid match.
func classMatch(c *inventory.UpstreamClass, f flowspec.Family) (m flowspec.Match, ok bool) {
	var comps []flowspec.Component
	if c.Protocol != 0 {
		comps = append(comps, flowspec.Proto(c.Protocol))
	}
	if len(c.SourcePorts) > 0 {
		comps = append(comps, flowspec.Ports(flowspec.SourcePort, c.SourcePorts...))
	}
	if len(c.DestinationPorts) > 0 {
		comps = append(comps, flowspec.Ports(flowspec.DestinationPort, c.DestinationPorts...))
	}
	m, err := flowspec.NewMatch(f, comps...)
	return m, err == nil
}
