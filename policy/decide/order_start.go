package decide

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// decideStart evaluates a request for a manual mitigation. If an identical one (same targets,
// matches, action and groups) is already active, the request is merged into it and its lifetime
// does not change; ExtendRequest exists for that.
func decideStart(s *policy.State, r *StartRequest, e policy.Entry) Decision {
	resolved := *r
	resolved.Action = s.ResolveDiversion(r.Action)
	r = &resolved
	matches, vs := validateMatches(r)
	vs = append(vs, validateBreakGlassReason(r.BreakGlass, e)...)
	if len(vs) > 0 {
		return refuseMalformed(vs)
	}
	p, refusal := draftFromRequest(s, r, matches, nil, e)
	if refusal.Code != "" {
		return refuse(refusal)
	}
	for m := range s.ActiveNear(p.customer.ID, p.cut.Pieces[:1], true) {
		// Pieces is never empty, because CutTarget refuses that.
		if p.identicalTo(m) {
			if r.AtOnce != "" && m.Canary.Router != "" {
				return promoteToAllRouters(m, s, r.AtOnce, e)
			}
			return Decision{
				Verdict:     policy.Verdict{Kind: policy.Merged, Mitigation: m.ID, Reason: reason.AlreadyActive.Textf("M%d already does exactly this, started by %s: extend it to change its lifetime", m.ID, m.By)},
				Mitigations: []*policy.Mitigation{m},
			}
		}
	}
	p.atOnce = r.AtOnce
	return p.startUnlessPending(s, r.BreakGlass, e)
}

// startUnlessPending calls startManual, unless the draft needs approval, breakGlass is false, and
// an identical mitigation is already pending.
func (p *draft) startUnlessPending(s *policy.State, breakGlass bool, e policy.Entry) Decision {
	need, pending := p.approvalReason(s), p.findIdenticalPending(s)
	if need.Code != "" && pending != nil && !breakGlass {
		return pendingDecision(pending, fmt.Sprintf("M%d is an identical request by %s and already awaits approval: %s",
			pending.ID, pending.By, pending.Awaits.Why.Text))
	}
	return p.startManual(s, breakGlass, need, pending, e)
}

// replacedID returns the ID of the mitigation that a manual draft replaces, or 0 if there is none.
func (p *draft) replacedID() policy.MitigationID {
	if len(p.replaced) == 0 {
		return 0
	}
	return p.replaced[0].ID
}

// draftFromRequest builds the draft for a manual request, without checking budgets or other active
// mitigations. old is the mitigation that it replaces, or nil.
func draftFromRequest(s *policy.State, r *StartRequest, variants []flowspec.Match, old *policy.Mitigation, e policy.Entry) (*draft, reason.Reason) {
	sg := s.Safeguards()
	p := &draft{
		origin: policy.FromOperator, targets: space.Outermost(r.Targets), variants: variants, action: r.Action, vector: r.Vector,
		groups: space.SortedSet(r.Groups, strings.Compare), lifetime: r.Lifetime, reason: reason.Reason{Code: reason.Started, Text: e.Reason},
	}
	if refusal := p.widenForDiversion(s); refusal.Code != "" {
		return nil, refusal
	}
	if p.lifetime == 0 {
		p.lifetime = sg.DefaultLifetime
	}
	id, scoped := e.By.Scope()
	if reason := checkMaxLifetime(p.lifetime, sg, !scoped); reason.Code != "" {
		return nil, reason
	}
	if scoped {
		p.source = customerSource(id)
	}
	var refusal reason.Reason
	p.customer, refusal = customerOf(s, p.targets, sg)
	if refusal.Code != "" {
		return nil, refusal
	}
	refusal = p.customer.RefusesAll()
	if refusal.Code != "" {
		return nil, refusal
	}
	p.cut, refusal = CutTarget(s, p.customer.ID, p.targets, sg)
	if refusal.Code != "" {
		return nil, refusal
	}
	if old != nil {
		p.replaced = []*policy.Mitigation{old}
		if requestsTrafficClass(p.action) {
			p.originalMatches = knownAttackMatches(old)
		}
	}
	for _, m := range variants {
		if text := m.Conflict(); text != "" {
			return nil, reason.Reason{Code: reason.Contradiction, Text: text}
		}
	}
	switch {
	case r.Vector != "":
		refusal = p.applyPolicyDefaults(s, r, &variants[0], scoped)
		if refusal.Code != "" {
			return nil, refusal
		}
	case p.action.Scrubber != "" && len(variants[0].Components) == 0:
	case p.action.RouteKind() == wanted.RTBH:
		p.notes = []string{blackholeNote}
	case p.action.RouteKind() == wanted.FlowSpec && len(variants) == 1:
		// Several matches usually come from a vector, and then include one for fragments.
		p.notes = matchNotes(&variants[0])
	}
	// This must follow applyPolicyDefaults, which may choose the action.
	p.replacedRules = p.exclusiveRules(s, p.replaced)
	p.notes = append(p.notes, unownedSpaceNotes(s, p.targets)...)
	refusal = p.makeEnforceable(s)
	if refusal.Code != "" {
		return nil, refusal
	}
	refusal = p.prepareManualScrubbing(s, old, e)
	if refusal.Code != "" {
		return nil, refusal
	}
	return p, reason.Reason{}
}

// startManual starts the manual mitigation that the draft describes. If the argument need gives a
// reason for approval and breakGlass is false, the mitigation awaits approval instead. The argument
// pending is an identical mitigation that already awaits approval, or nil.
func (p *draft) startManual(s *policy.State, breakGlass bool, need reason.Reason, pending *policy.Mitigation, e policy.Entry) Decision {
	if bad := checkSources(s, p.variants); breakGlass && bad.Code != "" {
		return refuse(reason.Reason{Code: bad.Code, Text: bad.Text + ": that needs approval, even with --break-glass"})
	}
	found := findRelatedMitigations(s, p, nil, false)
	if reason := found.checkAdmission(s, p); reason.Code != "" {
		return refuse(reason)
	}
	m, refusal := p.newMitigation(s, e)
	if refusal.Code != "" {
		return refuse(refusal)
	}
	if text := s.CutsOff(m); text != "" {
		m.Notes = append([]string{text}, m.Notes...)
	}
	m.Notes = slices.Concat(m.Notes, p.cheaperMatchNotes(s), found.notes)
	m.Replaces = p.replacedID()
	if m.Replaces != 0 {
		m.Notes = append(m.Notes, lostRouterNotes(s, p.replaced[0], m)...)
	}
	proven := routersHaveMatches(s, m)
	if awaits := need.Code != "" && !breakGlass; awaits || !proven {
		// A mitigation that awaits approval is always considered for a canary trial, because the
		// routers may no longer have these matches by the time it is approved.
		startCanary(m, s, canaryMatch(p.variants), p.atOnce, e)
	}
	if !proven {
		if reason := found.keepReplacedDuringTrial(s, p, m); reason.Code != "" {
			return refuse(reason)
		}
	}
	if reason := p.checkCustomerStartRate(s, e); reason.Code != "" {
		return refuse(reason)
	}
	if need.Code != "" && !breakGlass {
		return p.makeStartPending(s, m, need, e)
	}
	d := p.startedDecision(m)
	if policy.IsCustomerSource(p.source) && len(found.notes) > 0 {
		// Customers do not see notes, so mention the overlap in the verdict.
		d.Verdict.Reason.Text += "; where it overlaps another mitigation, the stronger action applies"
	}
	if old := mitigationReplacedBy(m, s); old != nil && old.BreakGlass() {
		m.BreakGlassUntil = old.BreakGlassUntil
		m.Expires = m.CapByBreakGlass(m.Expires)
	}
	if need.Code != "" {
		markBreakGlass(m, s.Safeguards(), need, e)
		d.Verdict.Reason = reason.BreakGlass.Textf("%s; approval was bypassed, and it ends at %s at the latest: %s", d.Verdict.Reason.Text,
			m.Expires.UTC().Format(time.RFC3339), need.Text)
	}
	if pending != nil {
		d.endMitigation(pending, policy.EndSuperseded, fmt.Sprintf("replaced by the identical mitigation M%d", m.ID), e)
		recordReplacement(m, []*policy.Mitigation{pending}, ", which awaited approval", e)
	}
	d.endReplacedMitigation(s, m, e)
	return d.withSupersededEnded(s, m, found.weaker, e)
}

// startedDecision returns the decision that starts the manual mitigation m.
func (p *draft) startedDecision(m *policy.Mitigation) Decision {
	return Decision{
		Verdict: policy.Verdict{Kind: policy.Mitigated, Mitigation: m.ID, Reason: reason.Started.Textf("M%d: %s (%s × %s) for customer %s", m.ID,
			format.Plural(len(m.Rules), m.Action.RouteWord()), format.Plural(len(m.Cut.Pieces), "destination"), format.Plural(len(m.Variants), "match"), m.Customer)},
		Mitigations: []*policy.Mitigation{m},
		Changes:     []policy.Change{&policy.PutMitigation{Mitigation: m}},
	}
}

// validateStart validates a StartRequest, ignoring the field Others, and returns the field Match in
// canonical form with the address family set.
func validateStart(r *StartRequest) (flowspec.Match, []reason.Violation) {
	var vs violations
	vs.checkTargets(r.Targets)
	family := flowspec.Family(0)
	if len(r.Targets) > 0 && r.Targets[0].IsValid() {
		family = space.FamilyOf(r.Targets[0])
	}
	if r.Vector != "" && !r.Vector.Known() {
		vs.add("vector", attack.VectorFix("write", r.Vector), "%q is not a known vector", inventory.Clip(string(r.Vector)))
	}
	if r.Vector == "" || r.Action != (attack.Action{}) {
		// With a vector and no action, the policy for the vector supplies the action.
		vs.checkAction(r.Action, family)
	}
	vs.checkLifetime(r.Lifetime, true)
	m := r.Match
	if len(vs) > 0 {
		return m, vs
	}
	f := family
	if len(m.Components) > 0 && r.Action.Kind == attack.RTBH {
		consequence := "a blackhole route discards every packet to its destination"
		if r.Action.Divert {
			consequence = "a diversion applies to every packet to its prefix"
		} else if !r.Action.GivesUp() {
			consequence = "the provider discards the packets of its class"
		}
		vs.add("match", "leave the match out, or discard with a FlowSpec rule", "%s, regardless of the match %q", consequence, m.String())
		return m, vs
	}
	if len(r.Groups) > 0 && r.Action.RouteKind() == wanted.Upstream {
		vs.add("groups", "leave groups out", "the Upstream document determines which routers are used")
		return m, vs
	}
	if len(m.Components) == 0 {
		return flowspec.Match{Family: f}, vs
	}
	if dst, has := m.Component(flowspec.DestinationPrefix); has {
		vs.add("match", "move the destination to the targets", "the match must not contain a destination, but has %q", dst.String())
		return m, vs
	}
	if m.Family != f {
		vs.add("match", fmt.Sprintf("write an %s match", f), "the match is %s, but %s is %s", m.Family, r.Targets[0], f)
		return m, vs
	}
	protocols, _ := protocolsOf(&m)
	onlyICMPv4 := slices.Contains(protocols, 1) && !slices.Contains(protocols, 58)
	if r.Vector == "" && f == flowspec.IPv6 && onlyICMPv4 {
		vs.add("match", "write proto icmpv6", "proto icmp is ICMP for IPv4, but %s is IPv6", r.Targets[0])
		return m, vs
	}
	// Equivalent matches must yield equal rules. The method Canonical returns a copy, so the
	// request is not modified.
	m = m.Canonical()
	if err := flowspec.CheckSafe(m); err != nil {
		vs.add("match", "", "%v", err) // The error already includes the remedy.
		return m, vs
	}
	own, err := flowspec.NewMatch(f, m.Components...)
	if err != nil {
		vs.add("match", "", "%v", err)
	}
	return own, vs
}

// identicalTo reports whether m is a manual mitigation with exactly the effect of p. A customer's
// mitigation never counts as identical to an operator's draft, because the customer could withdraw
// it.
func (p *draft) identicalTo(m *policy.Mitigation) bool {
	if m.Origin != policy.FromOperator || m.Precedence() < p.precedence() || m.Suspended() {
		return false
	}
	sameAction := m.Diversion.Scrubber == p.action.Scrubber && m.Action == p.action
	// Each victim in a diverted prefix has its own mitigation, so the route stays until the last ends.
	sameVictims := !p.action.Divert || slices.Equal(m.Reported, mergeReported(nil, p.reported))
	if !sameAction || !sameVictims || !slices.Equal(m.Groups, p.groups) {
		return false
	}
	sameAddresses := slices.Equal(space.Fewest(m.Targets), space.Fewest(p.targets)) &&
		slices.Equal(space.Fewest(m.Cut.Pieces), space.Fewest(p.cut.Pieces))
	return sameAddresses && slices.EqualFunc(m.Variants, p.variants, flowspec.Match.Equal) &&
		slices.EqualFunc(m.Services, p.services, attack.Service.Equal)
}

// matchNotes returns a warning about a likely surprise in a manually written match, or nil if there
// is none.
func matchNotes(m *flowspec.Match) []string {
	if len(m.Components) == 0 {
		return []string{"every packet to the destinations is taken, whatever its protocol: also path MTU discovery, " +
			"and the answers to connections that the customer opened itself"}
	}
	if protocols, _ := protocolsOf(m); m.Family == flowspec.IPv4 && slices.Equal(protocols, []uint8{58}) {
		return []string{"caution: proto icmpv6 does not match the ICMP of an IPv4 target; write proto icmp"}
	}
	if slices.ContainsFunc([]flowspec.ComponentType{flowspec.Port, flowspec.SourcePort, flowspec.DestinationPort}, func(t flowspec.ComponentType) bool {
		return attack.HasPortZero(m.Takes(t))
	}) {
		return []string{"caution: flow records show non-initial fragments as port 0, but no port matches them; start another mitigation with frag is-fragment"}
	}
	if _, has := m.Component(flowspec.Fragment); !has && needsTransportHeader(m) {
		return []string{"non-initial fragments carry no ports, flags or ICMP type and pass unfiltered"}
	}
	return nil
}
