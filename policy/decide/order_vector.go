package decide

import (
	"fmt"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// applyPolicyDefaults completes the draft of a manual request that names a vector. The vector
// supplies the matches, and the policy for that vector and customer supplies the action, groups and
// lifetime that the request leaves unset.
func (p *draft) applyPolicyDefaults(s *policy.State, r *StartRequest, match *flowspec.Match, byCustomer bool) reason.Reason {
	f := space.FamilyOf(p.targets[0])
	protocols, all := protocolsOf(match)
	if !all {
		return reason.UnsafeMatch.Textf("vector %s with %q gives no valid match: it names more than %d protocols; "+
			"name fewer, or leave the vector out", r.Vector, match.String(), attack.MaxProtocols)
	}
	sig := &attack.Signal{Kind: attack.SignalStart, Vector: r.Vector, Targets: p.targets, Protocols: protocols, Confidence: 1}
	pol := policyForManualStart(s, sig, p.customer)
	hasAction := r.Action != (attack.Action{})
	if pol == nil && !hasAction {
		return reason.NoPolicy.Textf("no policy covers vector %s for customer %s: specify an action, e.g. a rate of 10Mbps",
			r.Vector, p.customer.ID)
	}
	var notes []string
	if pol != nil {
		if !hasAction {
			p.action = pol.First().Action
			notes = append(notes, policyActionNote(pol, r.Vector))
		}
		if len(p.groups) == 0 {
			p.groups = pol.Groups
		}
		if r.Lifetime == 0 && !p.action.Divert { // A diversion has its own default lifetime.
			p.lifetime = pol.LifetimeUnder(s.Safeguards())
		}
	}
	if text := p.action.Mismatch(f); text != "" {
		return reason.ActionFamily.Textf("policy %s: %s", pol.Name, text)
	}
	if refusal := checkCustomerAction(p.action); byCustomer && refusal.Code != "" {
		return refusal
	}
	var refusal reason.Reason
	p.variants, p.notes, refusal = vectorMatchesWith(sig, match, p.action, f)
	if !hasAction && pol.Scales() && p.customer.Bottleneck() > 0 {
		rate, _ := newCircuitLoad(s, p.customer, sig, p.groups, attack.CommonShare(p.variants)).rateLimit(pol.CapacityShare)
		p.action.Rate = policy.RoundLimit(rate)
		notes = []string{fmt.Sprintf("policy %s answers %s with %s for a capacity of %s", pol.Name, r.Vector, p.action, p.customer.Bottleneck())}
	}
	p.notes = slices.Concat(notes, p.notes)
	if requestsTrafficClass(p.action) && refusal.Code == "" {
		p.originalMatches, _, refusal = vectorMatchesWith(sig, match, attack.Action{Kind: attack.Discard}, f)
	}
	return refusal
}

// policyActionNote returns a note that names the policy whose action a manual mitigation adopts,
// and points out that its escalation steps do not apply.
func policyActionNote(pol *inventory.Policy, v attack.Vector) string {
	text := fmt.Sprintf("action of policy %s for %s: %s", pol.Name, v, pol.First().Action)
	if len(pol.Ladder) > 1 {
		text += fmt.Sprintf("; its next step, %s, does not apply: manual mitigations do not escalate", pol.Ladder[1].Action)
	}
	return text
}

// policyForManualStart returns the policy for the vector of a manual request, or nil. The attack
// has not been measured, so it prefers the first policy without a minimum rate, and otherwise
// returns the first with one. It ignores which detectors a policy selects.
func policyForManualStart(s *policy.State, sig *attack.Signal, c *inventory.Customer) *inventory.Policy {
	index := compiledPoliciesOf(s).byVector[sig.Vector]
	if index == nil {
		return nil
	}
	for _, rate := range [...]float64{0, math.MaxFloat64} {
		for _, cand := range index.all {
			like := *sig
			like.BitsPerSecond, like.PacketsPerSecond = rate, rate
			if len(cand.Sources) > 0 {
				like.Source = cand.Sources[0]
			}
			if inventory.Selects(cand.Customers, c.ID) && cand.selectsSignal(s, &reportedAttack{Signal: &like, confidence: like.Confidence}, c) {
				return cand.Policy
			}
		}
	}
	return nil
}

// protocolsOf returns the IP protocols that m specifies, or nil if m has no protocol component. It
// returns false if there are more than attack.MaxProtocols.
func protocolsOf(m *flowspec.Match) (out []uint8, all bool) {
	if _, has := m.Component(flowspec.IPProtocol); !has {
		return nil, true
	}
	for _, r := range m.Takes(flowspec.IPProtocol) {
		for n := r.Lo; n <= r.Hi; n++ {
			out = append(out, uint8(n))
			if len(out) > attack.MaxProtocols {
				return nil, false
			}
		}
	}
	return out, true
}

// vectorMatchesWith returns the matches for the signal's vector, and notes about them. The
// components of the user's match (the argument own) override those of the vector.
func vectorMatchesWith(sig *attack.Signal, own *flowspec.Match, a attack.Action, f flowspec.Family) ([]flowspec.Match, []string, reason.Reason) {
	if a.Kind == attack.RTBH && len(own.Components) > 0 {
		return nil, nil, reason.Contradiction.Textf("a blackhole route discards every packet to its destination, "+
			"regardless of the match %q; leave the match out, or name another action", own.String())
	}
	if a.Scrubber != "" && len(own.Components) == 0 {
		return policy.MatchAll(f), nil, reason.Reason{}
	}
	variants, notes, refusal := matchesForSignal(sig, a, f)
	if refusal.Code != "" || len(own.Components) == 0 {
		return variants, notes, refusal
	}
	var out []flowspec.Match
	conflict, hasFragmentRule := "", false
	for i := range variants {
		_, fragments := variants[i].Component(flowspec.Fragment)
		m, err := overrideComponents(&variants[i], own, fragments)
		if err == nil {
			err = flowspec.CheckSafe(m)
		}
		if err != nil {
			return nil, nil, reason.UnsafeMatch.Textf("vector %s with %q gives no valid match: %v", sig.Vector, own.String(), err)
		}
		if text := m.Conflict(); text != "" {
			conflict = text
			continue
		}
		out, hasFragmentRule = append(out, m), hasFragmentRule || fragments
	}
	if len(out) == 0 {
		return nil, nil, reason.Contradiction.Textf("vector %s with %q: %s; leave the vector out to use only this match",
			sig.Vector, own.String(), conflict)
	}
	if !hasFragmentRule {
		notes = append(notes, matchNotes(own)...)
	}
	slices.SortFunc(out, flowspec.Compare)
	return slices.CompactFunc(out, flowspec.Match.Equal), notes, reason.Reason{}
}

// overrideComponents returns m with the components of the user's match (the argument own) added or
// substituted, except for the protocol. If the argument fragments is true, it also skips components
// that need a transport header, which non-initial fragments lack.
func overrideComponents(m, own *flowspec.Match, fragments bool) (flowspec.Match, error) {
	comps := slices.Clone(m.Components)
	for _, c := range own.Components {
		if c.Type == flowspec.IPProtocol || fragments && needsTransportHeader(&flowspec.Match{Components: []flowspec.Component{c}}) {
			continue // The vector's matches already have the protocols.
		}
		comps = append(slices.DeleteFunc(comps, func(o flowspec.Component) bool { return o.Type == c.Type }), c)
	}
	if len(comps) == 0 {
		return flowspec.Match{Family: m.Family}, nil
	}
	out, err := flowspec.NewMatch(m.Family, comps...)
	return out.Canonical(), err
}
