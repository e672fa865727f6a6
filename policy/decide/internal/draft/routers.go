package draft

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// MakeEnforceable adapts the draft so that every router that receives it enforces it exactly. It
// resolves the scrubber or upstreams, exempts services, splits blackhole destinations into
// permitted routes, and splits matches that some router would ignore or approximate.
//
// A split applies to all receiving routers, and its parts match exactly the packets of the
// original. A match that cannot be split is refused, or omitted with a note if it is one of several
// matches of a vector.
func (p *Draft) MakeEnforceable(s *policy.State) reason.Reason {
	refusal := p.checkUnassignedAction()
	if refusal.Code != "" {
		return refusal
	}
	p.Action, refusal = ResolveScrubber(s, p.Action, space.FamilyOf(p.Targets[0]))
	if refusal.Code != "" {
		return refusal
	}
	if r := p.CheckWidthForAction(s.Safeguards()); r.Code != "" {
		return r
	}
	if p.Action.Divert {
		return p.resolveDiversionRouters(s)
	}
	if r := p.excludeRenumberedAddresses(s); r.Code != "" {
		return r
	}
	if p.Action.RouteKind() != wanted.FlowSpec {
		if r := p.resolveUpstreams(s); r.Code != "" {
			return r
		}
		if r := p.exemptServices(s); r.Code != "" {
			return r
		}
		return p.splitIntoBlackholeRoutes(s.Safeguards())
	}
	if r := p.FitMatchesToRouters(s); r.Code != "" {
		return r
	}
	if r := p.exemptServices(s); r.Code != "" {
		return r
	}
	for i := range p.parts {
		// Exempting a service may have produced a match that some router does not support.
		trial := *p
		trial.Notes = nil
		trial.MissingRules = nil
		trial.Variants, trial.Cut.Pieces = p.parts[i].Matches, p.parts[i].Pieces
		if r := trial.FitMatchesToRouters(s); r.Code != "" {
			return r
		}
		p.parts[i].Matches = trial.Variants
		for _, note := range trial.MissingRules {
			p.noteMissingRule(note)
		}
	}
	return reason.Reason{}
}

// FitMatchesToRouters splits the draft's matches until every receiving router supports them, or
// returns a refusal.
func (p *Draft) FitMatchesToRouters(s *policy.State) reason.Reason {
	// A match that is split for one router may no longer suit a router that was checked earlier.
	// Splitting only simplifies matches, so a few rounds are enough.
	const rounds = 4
	for range rounds {
		before := p.Variants
		refusal := p.fitMatchesInOnePass(s)
		if refusal.Code != "" || slices.EqualFunc(before, p.Variants, flowspec.Match.Equal) {
			return refusal
		}
	}
	return reason.RouterProfile.Textf("no form of the rule suits the profiles of all its routers: name a router group")
}

// noteMissingRule adds a note, once, about packets that pass because a router cannot express their
// rule.
func (p *Draft) noteMissingRule(note string) {
	if !slices.Contains(p.MissingRules, note) {
		p.MissingRules = append(slices.Clip(p.MissingRules), note)
		p.Notes = append(slices.Clip(p.Notes), note)
	}
}

// fitMatchesInOnePass calls fitMatchesToRouter for the routers that enforce the draft, once for each set
// of routers with the same matching capabilities.
func (p *Draft) fitMatchesInOnePass(s *policy.State) reason.Reason {
	var seen []*inventory.Router
	for r := range s.RuleTables() {
		prof := s.Profile(r)
		enforces := prof != nil && r.Clients <= 0
		if !enforces || slices.ContainsFunc(seen, r.MatchesLike) || !r.Hears(wanted.FlowSpec, p.Groups, space.FamilyOf(p.Targets[0])) {
			continue
		}
		seen = append(seen, r)
		if reason := p.fitMatchesToRouter(r, prof); reason.Code != "" {
			return reason
		}
	}
	return reason.Reason{}
}

// fitMatchesToRouter splits or omits the draft's matches that router r, which has the profile prof,
// does not support, or returns a refusal.
func (p *Draft) fitMatchesToRouter(r *inventory.Router, prof *profile.Profile) reason.Reason {
	actions, _ := p.Action.Wire(1) // MakeRules validates the rate when it divides it.
	var out []flowspec.Match
	changed := false
	// A policy, or a request that names an attack vector, does not ask for specific rules. If some
	// of the vector's rules are unsupported, the others are still useful.
	ofVector := p.Origin == record.FromPolicy || p.Vector != ""
	var refusal reason.Reason // returned if no useful rule remains
	for _, v := range p.Variants {
		rule := flowspec.Rule{Actions: actions}
		var err error
		if rule.Match, err = v.WithDestination(p.Cut.Pieces[0]); err != nil {
			return reason.UnsafeMatch.Textf("the rule for %s cannot be announced safely: %v", p.Cut.Pieces[0], err)
		}
		findings := prof.Check(rule)
		if len(findings) == 0 {
			out = append(out, v)
			continue
		}
		changed = true
		pieces, err := prof.Split(rule)
		switch {
		case err == nil:
			for _, piece := range pieces {
				out = append(out, WithoutDestination(piece.Match))
			}
		case ofVector && canLimitToNonInitialFragments(&v, actions, prof):
			out = append(out, withNonInitialFragments(v))
			p.noteMissingRule("initial fragments pass unfiltered: " + unsupportedRuleText(r, &rule, withoutRemedy(err)))
		case ofVector && onlyNonInitialFragments(&v):
			refusal = cmp.Or(refusal, reason.Reason{Code: reason.RouterProfile, Text: unsupportedRuleText(r, &rule, err)})
			p.Notes = slices.DeleteFunc(slices.Clone(p.Notes), decision.IsFragmentsTakenNote)
			p.noteMissingRule("non-initial fragments pass unfiltered: " + unsupportedRuleText(r, &rule, withoutRemedy(err)))
		case ofVector:
			refusal = cmp.Or(refusal, reason.Reason{Code: reason.RouterProfile, Text: unsupportedRuleText(r, &rule, err)})
			p.noteMissingRule("a part of the attack passes unfiltered: " + unsupportedRuleText(r, &rule, withoutRemedy(err)))
		default:
			return reason.Reason{Code: reason.RouterProfile, Text: unsupportedRuleText(r, &rule, err)}
		}
	}
	if !changed {
		return reason.Reason{}
	}
	// The rule for non-initial fragments only complements the other rules. If it alone remained,
	// the attack would appear mitigated although nothing stops it.
	if refusal.Code != "" && !slices.ContainsFunc(out, func(m flowspec.Match) bool { return !onlyNonInitialFragments(&m) }) {
		return refusal
	}
	slices.SortFunc(out, flowspec.Compare)
	out = slices.CompactFunc(out, flowspec.Match.Equal)
	switch before := len(p.Variants); {
	case len(out) > attack.MatchLimit(p.Variants):
		return reason.TooManyVariants.Textf("router %s (profile %s) needs %d matches for each destination in place of %d, at most %d are permitted: "+
			"name fewer values", r.Name, prof.Name, len(out), before, attack.MatchLimit(p.Variants))
	case len(out) > before:
		p.Notes = append(p.Notes, fmt.Sprintf("split for router %s (profile %s): %d matches for each destination in place of %d, which take the same packets",
			r.Name, prof.Name, len(out), before))
	}
	p.Variants = out
	return reason.Reason{}
}

// onlyNonInitialFragments reports whether m matches only non-initial fragments. These have no
// transport header, so a vector matches them in addition to its ports.
func onlyNonInitialFragments(m *flowspec.Match) bool {
	c, ok := m.Component(flowspec.Fragment)
	return ok && len(c.Ops) == 1 && c.Ops[0].Flags&flowspec.Not == 0 && c.Ops[0].Value == flowspec.IsFragment
}

// canLimitToNonInitialFragments reports whether m matches all fragments, and the profile supports
// the same rule for non-initial fragments only.
func canLimitToNonInitialFragments(m *flowspec.Match, actions []flowspec.Action, prof *profile.Profile) bool {
	c, ok := m.Component(flowspec.Fragment)
	if all := attack.AnyFragment(); !ok || len(c.Ops) != 1 || c.Ops[0] != all.Ops[0] {
		return false
	}
	return len(prof.Check(flowspec.Rule{Match: withNonInitialFragments(*m), Actions: actions})) == 0
}

// withNonInitialFragments returns a copy of m whose fragment component matches only non-initial
// fragments.
func withNonInitialFragments(m flowspec.Match) flowspec.Match {
	out := flowspec.Match{Family: m.Family, Components: slices.Clone(m.Components)}
	for i := range out.Components {
		if out.Components[i].Type == flowspec.Fragment {
			out.Components[i] = flowspec.Fragments(flowspec.IsFragment)
		}
	}
	return out
}

// unsupportedRuleText explains that router r cannot enforce the rule. err is the profile's finding,
// which may include a remedy.
func unsupportedRuleText(r *inventory.Router, rule *flowspec.Rule, err error) string {
	return fmt.Sprintf("router %s (group %s, profile %s) cannot carry out %q: %v", r.Name, r.Group, r.Profile, rule.String(), err)
}

// withoutRemedy removes the suggested remedy from a profile finding. That remedy is to omit the
// unsupported condition, which would turn a vector's rule for fragments into a rule for all UDP.
func withoutRemedy(err error) error {
	var finding profile.Finding
	if !errors.As(err, &finding) {
		return err
	}
	finding.Fix = ""
	return finding
}

// WithoutDestination returns m without its destination prefix. The result need not be a valid match
// by itself.
func WithoutDestination(m flowspec.Match) flowspec.Match {
	out := flowspec.Match{Family: m.Family}
	for _, c := range m.Components {
		if c.Type != flowspec.DestinationPrefix {
			out.Components = append(out.Components, c)
		}
	}
	return out
}

// maxSuggestions limits the number of notes from CheaperMatchNotes.
const maxSuggestions = 3

// CheaperMatchNotes returns notes that suggest alternatives to the draft's matches which need fewer
// table entries, for the operator to consider.
func (p *Draft) CheaperMatchNotes(s *policy.State) []string {
	var out []string
	var seen []*inventory.Router
	for r := range s.RuleTables() {
		prof := s.Profile(r)
		enforces := prof != nil && r.Clients <= 0
		if !enforces || slices.ContainsFunc(seen, r.MatchesLike) || !r.Hears(p.Action.RouteKind(), p.Groups, space.FamilyOf(p.Targets[0])) {
			continue
		}
		seen = append(seen, r)
		for _, v := range p.Variants {
			m, err := v.WithDestination(p.Cut.Pieces[0])
			if err != nil {
				continue
			}
			for _, cheaper := range prof.Suggest(flowspec.Rule{Match: m}) {
				if text := fmt.Sprintf("cheaper on %s: %s", prof.Name, cheaper.Text); len(out) < maxSuggestions && !slices.Contains(out, text) {
					out = append(out, text)
				}
			}
		}
	}
	return out
}

// TableEntriesPerDestination returns the number of table entries that the matches need for one
// destination.
func TableEntriesPerDestination(prof *profile.Profile, variants []flowspec.Match) int {
	n := 0
	for _, m := range variants {
		host := netip.PrefixFrom(netip.IPv4Unspecified(), 32)
		if m.Family == flowspec.IPv6 {
			host = netip.PrefixFrom(netip.IPv6Unspecified(), 128)
		}
		if to, err := m.WithDestination(host); err == nil {
			// Price the rule with the longest possible destination prefix.
			m = to
		}
		n += prof.Price(flowspec.Rule{Match: m}).Entries
	}
	return n
}

// CheckActiveRulesSupported returns a refusal if a changed router, as described in s, would receive
// an active rule that it cannot enforce exactly. Each rule is checked once per profile, regardless
// of the number of routers.
func CheckActiveRulesSupported(s *policy.State, changed map[string]bool) reason.Reason {
	// routers holds one representative of each set of routers that receive and support the same
	// rules.
	var routers []*inventory.Router
	for r := range s.RuleTables() {
		if !changed[r.Name] {
			continue
		}
		enforcesFlowSpec := s.Profile(r) != nil && r.Clients <= 0 && r.Kind() == wanted.FlowSpec
		if !enforcesFlowSpec || slices.ContainsFunc(routers, func(o *inventory.Router) bool {
			return o.MatchesLike(r) && o.Group == r.Group && slices.Equal(o.Families, r.Families)
		}) {
			continue
		}
		routers = append(routers, r)
	}
	for i, r := range routers {
		prof := s.Profile(r)
		for m := range stepsInForce(s) {
			receives := func(r *inventory.Router) bool {
				return r.Hears(m.Action.RouteKind(), m.Groups, space.FamilyOf(m.Targets[0]))
			}
			if !receives(r) || slices.ContainsFunc(routers[:i], func(o *inventory.Router) bool { return o.MatchesLike(r) && receives(o) }) {
				continue
			}
			for j := range m.Rules {
				if findings := prof.Check(m.Rules[j]); len(findings) > 0 {
					return reason.RouterProfile.Textf("M%d is active: %s; or withdraw M%d first", m.ID, unsupportedRuleText(r, &m.Rules[j], findings[0]), m.ID)
				}
			}
		}
	}
	return reason.Reason{}
}
