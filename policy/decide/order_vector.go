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

// asPolicy has the draft of an order that names a vector do what the policy for it would do for this customer, as far as the order
// does not say otherwise.
func (p *draft) asPolicy(s *policy.State, r *StartRequest, match *flowspec.Match, scoped bool) reason.Reason {
	f := space.FamilyOf(p.targets[0])
	protocols, all := protocolsOf(match)
	if !all {
		return reason.UnsafeMatch.Textf("vector %s with %q makes no match: it names more than %d protocols; name fewer, or leave the vector out", r.Vector, match.String(), attack.MaxProtocols)
	}
	sig := &attack.Signal{Kind: attack.SignalStart, Vector: r.Vector, Targets: p.targets, Protocols: protocols, Confidence: 1}
	pol := policyForOrder(s, sig, p.customer)
	asked := r.Action != (attack.Action{})
	if pol == nil && !asked {
		return reason.NoPolicy.Textf("no policy answers vector %s for customer %s: say what to do, e.g. a rate of 10Mbps", r.Vector, p.customer.ID)
	}
	var notes []string
	if pol != nil {
		if !asked {
			p.action = pol.First().Action
			notes = append(notes, takenFrom(pol, r.Vector))
		}
		if len(p.groups) == 0 {
			p.groups = pol.Groups
		}
		if r.Lifetime == 0 {
			p.lifetime = pol.LifetimeUnder(s.Safeguards())
		}
	}
	if text := p.action.Mismatch(f); text != "" {
		return reason.ActionFamily.Textf("policy %s: %s", pol.Name, text)
	}
	if why := mayRequest(p.action); scoped && why.Code != "" {
		return why
	}
	var why reason.Reason
	p.variants, p.notes, why = orderedMatches(sig, match, p.action, f)
	if !asked && pol.Scales() && p.customer.Bottleneck() > 0 {
		rate, _ := newCircuitLoad(s, p.customer, sig, p.groups, attack.CommonShare(p.variants)).limit(pol.CapacityShare)
		p.action.Rate = policy.RoundLimit(rate)
		notes = []string{fmt.Sprintf("policy %s answers %s with %s for a capacity of %s", pol.Name, r.Vector, p.action, p.customer.Bottleneck())}
	}
	p.notes = slices.Concat(notes, p.notes)
	if asksClass(p.action) && why.Code == "" {
		p.attacked, _, why = orderedMatches(sig, match, attack.Action{Kind: attack.Discard}, f)
	}
	return why
}

// takenFrom says whose answer an order takes over, and which steps it does not take by itself.
func takenFrom(pol *inventory.Policy, v attack.Vector) string {
	text := fmt.Sprintf("action of policy %s for %s: %s", pol.Name, v, pol.First().Action)
	if len(pol.Ladder) > 1 {
		text += fmt.Sprintf("; its next step, %s, does not apply: manual mitigations do not escalate", pol.Ladder[1].Action)
	}
	return text
}

// policyForOrder returns the policy that answers the vector of an order. Nobody has measured the attack: the first policy that asks for no
// rate is taken, and if there is none the first that asks for one. Which detectors a policy listens to does not matter.
func policyForOrder(s *policy.State, sig *attack.Signal, c *inventory.Customer) *inventory.Policy {
	index := candidatesOf(s).byVector[sig.Vector]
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
			if inventory.Selects(cand.Customers, c.ID) && cand.takes(s, &reportedAttack{Signal: &like, confidence: like.Confidence}, c) {
				return cand.Policy
			}
		}
	}
	return nil
}

// protocolsOf returns the protocols that a match names, none if it says nothing of them; false if it names more than a signal may.
func protocolsOf(m *flowspec.Match) (out []uint8, all bool) {
	if _, has := m.Component(flowspec.IPProtocol); !has {
		return nil, true
	}
	for _, r := range m.Takes(flowspec.IPProtocol) {
		for n := r.Lo; n <= r.Hi; n++ {
			if out = append(out, uint8(n)); len(out) > attack.MaxProtocols {
				return nil, false
			}
		}
	}
	return out, true
}

// orderedMatches returns the matches of a vector, with the conditions of the order's own match in the place of the vector's.
func orderedMatches(sig *attack.Signal, own *flowspec.Match, a attack.Action, f flowspec.Family) ([]flowspec.Match, []string, reason.Reason) {
	if a.Kind == attack.RTBH && len(own.Components) > 0 {
		return nil, nil, reason.Contradiction.Textf("a blackhole route takes every packet to its destination, whatever the match says: %q; leave the match out, or name another action", own.String())
	}
	if a.Scrubber != "" && len(own.Components) == 0 {
		return policy.MatchAll(f), nil, reason.Reason{}
	}
	variants, notes, why := matchesOf(sig, a, f)
	if why.Code != "" || len(own.Components) == 0 {
		return variants, notes, why
	}
	var out []flowspec.Match
	conflict, later := "", false
	for i := range variants {
		_, fragments := variants[i].Component(flowspec.Fragment)
		m, err := withConditions(&variants[i], own, fragments)
		if err == nil {
			err = flowspec.CheckSafe(m)
		}
		if err != nil {
			return nil, nil, reason.UnsafeMatch.Textf("vector %s with %q makes no match: %v", sig.Vector, own.String(), err)
		}
		if text := m.Conflict(); text != "" {
			conflict = text
			continue
		}
		out, later = append(out, m), later || fragments
	}
	if len(out) == 0 {
		return nil, nil, reason.Contradiction.Textf("vector %s with %q: %s; leave the vector out to match that alone", sig.Vector, own.String(), conflict)
	}
	if !later {
		notes = append(notes, matchNotes(own)...)
	}
	slices.SortFunc(out, flowspec.Compare)
	return slices.CompactFunc(out, flowspec.Match.Equal), notes, reason.Reason{}
}

// withConditions returns m with the conditions of own in the place of its own. Fragments after the first have no transport header: what
// own asks of that says nothing of them.
func withConditions(m, own *flowspec.Match, fragments bool) (flowspec.Match, error) {
	comps := slices.Clone(m.Components)
	for _, c := range own.Components {
		if c.Type == flowspec.IPProtocol || fragments && needsHeader(&flowspec.Match{Components: []flowspec.Component{c}}) {
			continue // the vector's matches have the protocols already
		}
		comps = append(slices.DeleteFunc(comps, func(o flowspec.Component) bool { return o.Type == c.Type }), c)
	}
	if len(comps) == 0 {
		return flowspec.Match{Family: m.Family}, nil
	}
	out, err := flowspec.NewMatch(m.Family, comps...)
	return out.Canonical(), err
}
