package decide

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// exemptServices excludes the customer's declared services from a draft that drops or redirects
// packets. Rate limits may apply to services, but keep the exemptions that a running mitigation
// already has, including those made by an older version. A blackhole cannot distinguish packets, so
// the services' addresses are excluded instead.
func (p *draft) exemptServices(s *policy.State) reason.Reason {
	switch {
	case p.action.SparesServices():
		p.services = attack.WithServices(p.services, policy.ServicesOn(p.customer, p.targets))
	case p.action.Holds() != attack.HoldSome:
		p.services = nil
	}
	if p.action.Kind == attack.RTBH {
		p.services = servicesHitByBlackhole(s, p.action, p.services, space.FamilyOf(p.targets[0]))
	}
	if len(p.services) == 0 {
		return reason.Reason{}
	}
	if p.action.Kind != attack.RTBH {
		return p.exemptServicesFromMatches(s)
	}
	var at []netip.Prefix
	for _, v := range p.services {
		if len(v.Prefixes) == 0 {
			at = p.cut.Pieces
			break
		}
		at = append(at, v.Prefixes...)
	}
	out := space.Intersect(space.Fewest(p.cut.Pieces), space.Fewest(at))
	if len(out) == 0 {
		p.services = nil
		return reason.Reason{}
	}
	p.cut.Pieces = space.Subtract(p.cut.Pieces, out)
	if len(p.cut.Pieces) == 0 {
		return reason.AllAllowed.Textf("a blackhole takes every packet, and customer %s keeps %s: discard by a rule, which can leave it out",
			p.customer.ID, reason.List(p.services, attack.Service.Text))
	}
	p.exemptsServices, p.cut.Unprotected = true, space.Fewest(slices.Concat(p.cut.Unprotected, out))
	p.notes = append(p.notes, fmt.Sprintf("%s is left out: a blackhole takes every packet, and customer %s keeps %s", space.List(out), p.customer.ID, reason.List(p.services, attack.Service.Text)))
	return reason.Reason{}
}

// exemptServicesFromMatches narrows the draft's matches so that they exclude its services. It
// returns a refusal if nothing remains.
func (p *draft) exemptServicesFromMatches(s *policy.State) reason.Reason {
	x, r := attack.LeaveServices(p.cut.Pieces, p.variants, p.services, max(s.Safeguards().MaxPieces, len(p.cut.Pieces)))
	if r.Code != "" {
		return r
	}
	if len(x.Parts) == 0 {
		return reason.AllAllowed.Textf("nothing is left of what was asked for on %s: customer %s keeps %s; limit the rate, which a service permits, or name other packets",
			space.List(p.targets), p.customer.ID, reason.List(p.services, attack.Service.Text))
	}
	p.services = x.AtPieces(p.services)
	p.parts = x.Parts
	p.cut.Pieces = x.Pieces()
	p.cut.Unprotected = space.Fewest(slices.Concat(p.cut.Unprotected, x.Spared))
	notes := x.Notes(string(p.customer.ID), p.services, p.variants)
	p.exemptsServices = len(notes) > 0
	p.notes = append(p.notes, notes...)
	return reason.Reason{}
}

// checkNoNewlyExemptTraffic refuses a draft that replaces m but exempts traffic that m filters or
// limits, because that traffic would then pass at any rate. The exemptions concern the customer's
// declared services and the addresses to which it has renumbered.
func (p *draft) checkNoNewlyExemptTraffic(m *policy.Mitigation) reason.Reason {
	if len(p.renumbered) > 0 && m.Action.Holds() != attack.HoldNothing {
		// The previous step filters traffic to these addresses.
		return p.renumberedAddressRefusal()
	}
	if !p.exemptsServices || m.Action.Holds() != attack.HoldSome || attack.SparesNoMore(p.services, m.Services, p.targets) {
		return reason.Reason{}
	}
	return reason.ServiceLimited.Textf("a %s leaves out %s, which customer %s keeps: the limit of %s would end there, so it stays",
		p.action.Words().Noun, reason.List(p.services, attack.Service.Text), p.customer.ID, m.Action.RateText(m.Action.Limit()))
}

// reportExemptServices returns d with a remark in the verdict if the signal reports an attack on a
// service that the mitigation exempts.
func (d Decision) reportExemptServices(s *policy.State, sig *attack.Signal) Decision {
	if d.Verdict.Kind != policy.Mitigated && d.Verdict.Kind != policy.Merged || len(sig.DestinationPorts) == 0 {
		return d
	}
	m, ok := s.Mitigation(d.Verdict.Mitigation)
	if i := slices.IndexFunc(d.Mitigations, func(m *policy.Mitigation) bool { return m.ID == d.Verdict.Mitigation }); i >= 0 {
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

// ruleParts returns the draft's destinations, grouped with the matches that apply to them.
func (p *draft) ruleParts() []attack.Part {
	if p.parts == nil {
		return []attack.Part{{Pieces: p.cut.Pieces, Matches: p.variants}}
	}
	return p.parts
}

// ruleCount returns the number of rules that the draft produces.
func (p *draft) ruleCount() int {
	x := attack.Shaped{Parts: p.ruleParts()}
	return x.Rules()
}

func (p *draft) scopedAction() scopedAction {
	at := func(piece netip.Prefix) []flowspec.Match {
		for i := range p.parts {
			if slices.Contains(p.parts[i].Pieces, piece) {
				return p.parts[i].Matches
			}
		}
		return p.variants
	}
	return scopedAction{p.action, p.cut.Pieces, at, func(piece netip.Prefix) float64 {
		return float64(attack.ShareOf(p.action.Limit(), newRateSplit(p.ruleParts(), p.action, p.limitShares).divisor(piece, len(at(piece)))))
	}, p.groups}
}

func scopedActionOf(m *policy.Mitigation) scopedAction {
	matches := func(piece netip.Prefix) []flowspec.Match { return matchesAt(m, piece) }
	rate := func(piece netip.Prefix) float64 { return rateAt(m, piece) }
	return scopedAction{m.Action, m.Cut.Pieces, matches, rate, m.Groups}
}

// partsOf returns one part for each destination of m, with the matches that apply there.
func partsOf(m *policy.Mitigation) []attack.Part {
	parts := make([]attack.Part, 0, len(m.Cut.Pieces))
	for _, p := range m.Cut.Pieces {
		parts = append(parts, attack.Part{Pieces: []netip.Prefix{p}, Matches: matchesAt(m, p)})
	}
	return parts
}

// rateAt returns the rate that each rule of m for the given destination lets through.
func rateAt(m *policy.Mitigation, piece netip.Prefix) float64 {
	for i := range m.Rules {
		if dst, ok := m.Rules[i].Match.Destination(); ok && dst == piece {
			return policy.RateOf(&m.Rules[i])
		}
	}
	return m.Action.Limit()
}

// matchesAt returns the matches that m applies at the given destination.
func matchesAt(m *policy.Mitigation, piece netip.Prefix) []flowspec.Match {
	if len(m.Services) == 0 {
		return m.Variants
	}
	var out []flowspec.Match
	for i := range m.Rules {
		if dst, ok := m.Rules[i].Match.Destination(); ok && dst == piece {
			out = append(out, withoutDestination(m.Rules[i].Match))
		}
	}
	return out
}
