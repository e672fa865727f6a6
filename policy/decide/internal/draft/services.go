package draft

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// exemptServices excludes the customer's declared services from a draft that drops or redirects
// packets. Rate limits may apply to services, but keep the exemptions that a running mitigation
// already has, including those made by an older version. A blackhole cannot distinguish packets, so
// the services' addresses are excluded instead.
func (p *Draft) exemptServices(s *policy.State) reason.Reason {
	switch {
	case p.Action.SparesServices():
		p.Services = attack.WithServices(p.Services, policy.ServicesOn(p.Customer, p.Targets))
	case p.Action.Holds() != attack.HoldSome:
		p.Services = nil
	}
	if p.Action.Kind == attack.RTBH {
		p.Services = ServicesHitByBlackhole(s, p.Action, p.Services, space.FamilyOf(p.Targets[0]))
	}
	if len(p.Services) == 0 {
		return reason.Reason{}
	}
	if p.Action.Kind != attack.RTBH {
		return p.exemptServicesFromMatches(s)
	}
	var at []netip.Prefix
	for _, v := range p.Services {
		if len(v.Prefixes) == 0 {
			at = p.Cut.Pieces
			break
		}
		at = append(at, v.Prefixes...)
	}
	out := space.Intersect(space.Fewest(p.Cut.Pieces), space.Fewest(at))
	if len(out) == 0 {
		p.Services = nil
		return reason.Reason{}
	}
	p.Cut.Pieces = space.Subtract(p.Cut.Pieces, out)
	if len(p.Cut.Pieces) == 0 {
		return reason.AllAllowed.Textf("a blackhole takes every packet, and customer %s keeps %s: discard by a rule, which can leave it out",
			p.Customer.ID, reason.List(p.Services, attack.Service.Text))
	}
	p.exemptsServices, p.Cut.Unprotected = true, space.Fewest(slices.Concat(p.Cut.Unprotected, out))
	p.Notes = append(p.Notes, fmt.Sprintf("%s is left out: a blackhole takes every packet, and customer %s keeps %s", space.List(out), p.Customer.ID, reason.List(p.Services, attack.Service.Text)))
	return reason.Reason{}
}

// exemptServicesFromMatches narrows the draft's matches so that they exclude its services. It
// returns a refusal if nothing remains.
func (p *Draft) exemptServicesFromMatches(s *policy.State) reason.Reason {
	x, r := attack.LeaveServices(p.Cut.Pieces, p.Variants, p.Services, max(s.Safeguards().MaxPieces, len(p.Cut.Pieces)))
	if r.Code != "" {
		return r
	}
	if len(x.Parts) == 0 {
		return reason.AllAllowed.Textf("nothing is left of what was asked for on %s: customer %s keeps %s; limit the rate, which a service permits, or name other packets",
			space.List(p.Targets), p.Customer.ID, reason.List(p.Services, attack.Service.Text))
	}
	p.Services = x.AtPieces(p.Services)
	p.parts = x.Parts
	p.Cut.Pieces = x.Pieces()
	p.Cut.Unprotected = space.Fewest(slices.Concat(p.Cut.Unprotected, x.Spared))
	notes := x.Notes(string(p.Customer.ID), p.Services, p.Variants)
	p.exemptsServices = len(notes) > 0
	p.Notes = append(p.Notes, notes...)
	return reason.Reason{}
}

// CheckNoNewlyExemptTraffic refuses a draft that replaces m but exempts traffic that m filters or
// limits, because that traffic would then pass at any rate. The exemptions concern the customer's
// declared services and the addresses to which it has renumbered.
func (p *Draft) CheckNoNewlyExemptTraffic(m *record.Mitigation) reason.Reason {
	if len(p.renumbered) > 0 && m.Action.Holds() != attack.HoldNothing {
		// The previous step filters traffic to these addresses.
		return p.renumberedAddressRefusal()
	}
	if !p.exemptsServices || m.Action.Holds() != attack.HoldSome || attack.SparesNoMore(p.Services, m.Services, p.Targets) {
		return reason.Reason{}
	}
	return reason.ServiceLimited.Textf("a %s leaves out %s, which customer %s keeps: the limit of %s would end there, so it stays",
		p.Action.Words().Noun, reason.List(p.Services, attack.Service.Text), p.Customer.ID, m.Action.RateText(m.Action.Limit()))
}

// ReportExemptServices returns d with a remark in the verdict if the signal reports an attack on a
// service that the mitigation exempts.
func ReportExemptServices(d decision.Decision, s *policy.State, sig *attack.Signal) decision.Decision {
	if d.Verdict.Kind != record.Mitigated && d.Verdict.Kind != record.Merged || len(sig.DestinationPorts) == 0 {
		return d
	}
	m, ok := s.Mitigation(d.Verdict.Mitigation)
	if i := slices.IndexFunc(d.Mitigations, func(m *record.Mitigation) bool { return m.ID == d.Verdict.Mitigation }); i >= 0 {
		m, ok = d.Mitigations[i], true
	}
	if !ok || len(m.Services) == 0 {
		return d
	}
	if out := attack.ServicesAttacked(m.Services, sig); len(out) > 0 {
		d.Verdict.Reason.Text += fmt.Sprintf("; %s is attacked and not in the rules, since customer %s keeps it: a manual rate limit may cover it",
			reason.List(out, attack.Service.Text), m.Customer)
	}
	return d
}

// RuleParts returns the draft's destinations, grouped with the matches that apply to them.
func (p *Draft) RuleParts() []attack.Part {
	if p.parts == nil {
		return []attack.Part{{Pieces: p.Cut.Pieces, Matches: p.Variants}}
	}
	return p.parts
}

// ruleCount returns the number of rules that the draft produces.
func (p *Draft) ruleCount() int {
	x := attack.Shaped{Parts: p.RuleParts()}
	return x.Rules()
}

// ScopedAction returns the draft's action together with the traffic that it applies to.
func (p *Draft) ScopedAction() ScopedAction {
	at := func(piece netip.Prefix) []flowspec.Match {
		for i := range p.parts {
			if slices.Contains(p.parts[i].Pieces, piece) {
				return p.parts[i].Matches
			}
		}
		return p.Variants
	}
	return ScopedAction{p.Action, p.Cut.Pieces, at, func(piece netip.Prefix) float64 {
		return float64(attack.ShareOf(p.Action.Limit(), newRateSplit(p.RuleParts(), p.Action, p.LimitShares).divisor(piece, len(at(piece)))))
	}, p.Groups}
}

// ScopedActionOf returns the action of m together with the traffic that it applies to.
func ScopedActionOf(m *record.Mitigation) ScopedAction {
	matches := func(piece netip.Prefix) []flowspec.Match { return matchesAt(m, piece) }
	rate := func(piece netip.Prefix) float64 { return rateAt(m, piece) }
	return ScopedAction{m.Action, m.Cut.Pieces, matches, rate, m.Groups}
}

// PartsOf returns one part for each destination of m, with the matches that apply there.
func PartsOf(m *record.Mitigation) []attack.Part {
	parts := make([]attack.Part, 0, len(m.Cut.Pieces))
	for _, p := range m.Cut.Pieces {
		parts = append(parts, attack.Part{Pieces: []netip.Prefix{p}, Matches: matchesAt(m, p)})
	}
	return parts
}

// rateAt returns the rate that each rule of m for the given destination lets through.
func rateAt(m *record.Mitigation, piece netip.Prefix) float64 {
	for i := range m.Rules {
		if dst, ok := m.Rules[i].Match.Destination(); ok && dst == piece {
			return record.RateOf(&m.Rules[i])
		}
	}
	return m.Action.Limit()
}

// matchesAt returns the matches that m applies at the given destination.
func matchesAt(m *record.Mitigation, piece netip.Prefix) []flowspec.Match {
	if len(m.Services) == 0 {
		return m.Variants
	}
	var out []flowspec.Match
	for i := range m.Rules {
		if dst, ok := m.Rules[i].Match.Destination(); ok && dst == piece {
			out = append(out, WithoutDestination(m.Rules[i].Match))
		}
	}
	return out
}
