package lifecycle

import (
	"fmt"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// applyPolicyDefaults completes the draft of a manual request that names a vector. The vector
// supplies the matches, and the policy for that vector and customer supplies the action, groups and
// lifetime that the request leaves unset.
func applyPolicyDefaults(p *draft.Draft, s *policy.State, r *StartRequest, match *flowspec.Match, byCustomer bool) reason.Reason {
	f := space.FamilyOf(p.Targets[0])
	protocols, all := protocolsOf(match)
	if !all {
		return reason.UnsafeMatch.Textf("vector %s with %q gives no valid match: it names more than %d protocols; "+
			"name fewer, or leave the vector out", r.Vector, match.String(), attack.MaxProtocols)
	}
	sig := &attack.Signal{Kind: attack.SignalStart, Vector: r.Vector, Targets: p.Targets, Protocols: protocols, Confidence: 1}
	pol := policyForManualStart(s, sig, p.Customer)
	hasAction := r.Action != (attack.Action{})
	if pol == nil && !hasAction {
		return reason.NoPolicy.Textf("no policy covers vector %s for customer %s: specify an action, e.g. a rate of 10Mbps",
			r.Vector, p.Customer.ID)
	}
	var notes []string
	if pol != nil {
		if !hasAction {
			p.Action = pol.First().Action
			notes = append(notes, policyActionNote(pol, r.Vector))
		}
		if len(p.Groups) == 0 {
			p.Groups = pol.Groups
		}
		if r.Lifetime == 0 && !p.Action.Divert { // A diversion has its own default lifetime.
			p.Lifetime = pol.LifetimeUnder(s.Safeguards())
		}
	}
	if text := p.Action.Mismatch(f); text != "" {
		return reason.ActionFamily.Textf("policy %s: %s", pol.Name, text)
	}
	if refusal := CheckCustomerAction(p.Action); byCustomer && refusal.Code != "" {
		return refusal
	}
	var refusal reason.Reason
	p.Variants, p.Notes, refusal = vectorMatchesWith(sig, match, p.Action, f)
	if !hasAction && pol.Scales() && p.Customer.Bottleneck() > 0 {
		rate, _ := NewCircuitLoad(s, p.Customer, sig, p.Groups, attack.CommonShare(p.Variants)).RateLimit(pol.CapacityShare)
		p.Action.Rate = record.RoundLimit(rate)
		notes = []string{fmt.Sprintf("policy %s answers %s with %s for a capacity of %s", pol.Name, r.Vector, p.Action, p.Customer.Bottleneck())}
	}
	p.Notes = slices.Concat(notes, p.Notes)
	if draft.RequestsTrafficClass(p.Action) && refusal.Code == "" {
		p.OriginalMatches, _, refusal = vectorMatchesWith(sig, match, attack.Action{Kind: attack.Discard}, f)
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
	index := selection.CompiledPoliciesOf(s).ByVector[sig.Vector]
	if index == nil {
		return nil
	}
	for _, rate := range [...]float64{0, math.MaxFloat64} {
		for _, cand := range index.All {
			like := *sig
			like.BitsPerSecond, like.PacketsPerSecond = rate, rate
			if len(cand.Sources) > 0 {
				like.Source = cand.Sources[0]
			}
			if inventory.Selects(cand.Customers, c.ID) && cand.SelectsSignal(s, &selection.ReportedAttack{Signal: &like, JointConfidence: like.Confidence}, c) {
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
		return record.MatchAll(f), nil, reason.Reason{}
	}
	variants, notes, refusal := draft.MatchesForSignal(sig, a, f)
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
		if c.Type == flowspec.IPProtocol || fragments && draft.NeedsTransportHeader(&flowspec.Match{Components: []flowspec.Component{c}}) {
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

// A saturated policer drops legitimate and attack packets alike. A rate limit on a match that
// includes a service is therefore set as high as the customer's circuit allows, and only has to
// leave capacity for the other services.
const (
	// HeadroomShare is the fraction of the circuit's capacity that a rate limit always leaves free.
	// Under overload, the limit also leaves free this fraction of the attack's rate. Compared with
	// congestion, the matched service then loses at most this additional fraction of its traffic.
	HeadroomShare = 0.05
	// BaselineFactor is the minimum ratio of a rate limit to the legitimate traffic that it
	// matches.
	BaselineFactor = 2
	// ImitationShare is the fraction of a service's traffic that a flood's match must cover for the
	// flood to count as an imitation of that service.
	ImitationShare = 0.9
	// RetuneBelow is the threshold for replacing a running rate limit. The limit is replaced if the
	// computed limit is below this fraction of it, or if it is below this fraction of the computed
	// lower bound.
	RetuneBelow = 0.75
)

// CircuitLoad holds the inputs for computing a rate limit. Rates are in bits per second, and 0
// means unknown.
type CircuitLoad struct {
	Capacity, Attack, Baseline float64
	// Collateral is the fraction of the most affected legitimate service's traffic that the rules
	// match.
	Collateral float64
	// routers is the number of enforcing routers, each of which polices separately.
	routers float64
}

// NewCircuitLoad returns the load that sig describes on the customer's bottleneck.
func NewCircuitLoad(s *policy.State, customer *inventory.Customer, sig *attack.Signal, groups []string, collateral float64) CircuitLoad {
	routers, clients := s.Enforcing(s.Receivers(&record.Mitigation{Targets: sig.Targets, Groups: groups}))
	l := CircuitLoad{8 * float64(customer.Bottleneck()), sig.BitsPerSecond, sig.BaselineBitsPerSecond, collateral, float64(max(routers+clients, 1))}
	length := sig.MeanLength()
	if l.Attack == 0 {
		l.Attack = 8 * length * sig.PacketsPerSecond
	}
	if length > 0 {
		// Ethernet sizes in bytes. The framing is the header, checksum, preamble and gap.
		const minPayload, framing = 46, 38
		l.Capacity *= length / (max(length, minPayload) + framing)
	}
	return l
}

// RateLimit returns the rate limit for each router and its lower bound, in bits per second.
// minShare is the policy's capacity_share, in percent.
func (l CircuitLoad) RateLimit(minShare float64) (rate, floor float64) {
	ceiling := (1 - HeadroomShare) * l.Capacity
	floor = min(max(minShare/100*l.Capacity/l.routers, BaselineFactor*l.Baseline*l.Collateral), ceiling)
	switch offered := l.Attack + l.Baseline; {
	case l.Collateral <= attack.AuxiliaryShare:
	case l.Attack == 0:
		rate = l.Capacity / 2 / l.routers
	case offered <= l.Capacity:
		// The traffic may be one legitimate transfer through a single router.
		rate = ceiling
	case l.Collateral < min(0.5, 1-l.Capacity/offered):
		// Congestion costs the service more than losing all of the matched traffic.
	default:
		rate = min(ceiling, l.Capacity-max(HeadroomShare*l.Attack, l.Baseline)) / l.routers
	}
	return max(rate, floor), floor
}
