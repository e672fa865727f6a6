package controller

import (
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// checkRedirectsAndSources checks that no redirect target and no source prefix overlaps protected
// space. Approved sources are exempt, as are redirects into the operator's own infrastructure.
func (sc *scene) checkRedirectsAndSources() error {
	const name = "nothing protected is aimed at"
	for _, m := range sc.unchecked() {
		if a := m.Action.Address; m.Action.Kind == attack.RedirectIP && !m.Suspended() {
			if p, hit := sc.model.forbiddenRedirectTarget(a); hit {
				return broken(name, "M%d redirects to %s, which lies in %s", m.ID, a, p)
			}
		}
		for _, v := range m.Variants {
			src, ok := v.Component(flowspec.SourcePrefix)
			if !ok {
				continue
			}
			for _, p := range sc.model.protected {
				if p.Overlaps(src.Prefix) && !sc.isSourceApproved(m, p) {
					return broken(name, "M%d acts on packets from %s, which overlaps %s", m.ID, src.Prefix, p)
				}
			}
		}
	}
	return nil
}

// approvalSnapshot records which prefixes were protected when an operator's mitigation was
// approved.
type approvalSnapshot struct {
	at        time.Time
	protected []netip.Prefix
}

// isSourceApproved reports whether m is an approved operator mitigation, and p was already
// protected at the time of the approval.
func (sc *scene) isSourceApproved(m *record.Mitigation, p netip.Prefix) bool {
	if m.Origin != record.FromOperator || m.ApprovedBy == "" {
		return false
	}
	if !sc.approved[m.ID].at.Equal(m.ApprovedAt) {
		sc.approved[m.ID] = approvalSnapshot{m.ApprovedAt, sc.model.protected}
	}
	return within([]netip.Prefix{p}, sc.approved[m.ID].protected)
}

// forbiddenRedirectTarget returns a protected prefix that contains a and is not an infrastructure
// block, if there is one.
func (l *inventoryModel) forbiddenRedirectTarget(a netip.Addr) (netip.Prefix, bool) {
	for _, p := range l.protected {
		own := false
		for _, d := range l.docs {
			b, ok := d.(*inventory.ProtectedBlock)
			own = own || ok && b.Kind == inventory.BlockInfrastructure && slices.Contains(b.Prefixes, p)
		}
		if p.Contains(a) && !own {
			return p, true
		}
	}
	return netip.Prefix{}, false
}

// checkNoWeakerAfterApply checks that a document change does not weaken the treatment of a packet,
// unless the packet is now protected, allowed or another customer's, or the response to the apply
// reports the weakening.
func (sc *scene) checkNoWeakerAfterApply() error {
	if !sc.documentsChanged || len(sc.model.routers) == 0 || len(sc.prevRoutes) == 0 {
		return nil
	}
	for id, old := range sc.before {
		m, ok := sc.s.Mitigation(id)
		// The mitigation went back a step because its redirect target became protected.
		back := m != nil && m.Phase == record.Active && m.Step < old.Step && old.Action.Kind == attack.RedirectIP
		if !ok || m.Phase == record.Over && m.End != record.EndNothingLeft || m.Phase != record.Over && m.Step != old.Step && !back || leaderMoved(old, m) {
			return nil // something else happened as well
		}
	}
	group := pick(sc.w.r, sc.model.routers...).Group
	was, before := rulesForGroup(sc.prevRoutes, group)
	is, now := rulesForGroup(sc.set.Routes, group)
	if len(was) == 0 || before == nil || now == nil {
		return nil
	}
	for range 12 {
		rule := pick(sc.w.r, was...)
		dst, _ := rule.Match.Destination()
		p := packetLike(&rule, addressIn(sc.w.r, dst))
		if _, hit := sc.model.protectedOverlap(netip.PrefixFrom(p.Dst, p.Dst.BitLen())); hit || sc.allowed(&p) {
			continue
		}
		if _, hit := sc.model.protectedOverlap(netip.PrefixFrom(p.Src, p.Src.BitLen())); hit {
			continue
		}
		had, has, by := treated(before.Evaluate(&p)), treated(now.Evaluate(&p)), sc.previousMatchers(&p)
		foreign := !slices.ContainsFunc(by, func(id record.MitigationID) bool { return sc.before[id].Customer == sc.model.owner(p.Dst) })
		if has.kept >= had.kept || foreign || slices.ContainsFunc(by, sc.weakeningWasReported) {
			continue
		}
		return broken("a re-cut does no less than before", "a packet to %s (%+v) got %v in group %s before documents changed, and gets %v now; reported weakenings: %q",
			p.Dst, p, had, group, has, sc.givesUp)
	}
	for _, id := range slices.Sorted(maps.Keys(sc.before)) {
		if err := sc.checkCombinedRate(sc.before[id], group, slices.Concat(was, is), before, now); err != nil {
			return err
		}
	}
	return nil
}

// checkCombinedRate checks that after a document change, all rate limits together allow no more
// traffic to the destinations of m than before, or than m's own rate. Another limit may have been
// stricter there because part of its rate went to destinations that are now protected. That limit
// is checked against its own rate separately.
func (sc *scene) checkCombinedRate(m *record.Mitigation, group string, rules []flowspec.Rule, before, now *flowspec.RuleSet) error {
	if m.Action.Kind != attack.RateLimit && m.Action.Kind != attack.RateLimitPackets {
		return nil
	}
	had, has := policers{}, policers{}
	for _, a := range boundaryAddresses(rules, m.Cut.Pieces) {
		for i := range m.Rules {
			p := packetLike(&m.Rules[i], a)
			if !m.Rules[i].Match.Matches(&p) {
				continue
			}
			limited := had.add(before.Evaluate(&p))
			_, hit := sc.model.protectedOverlap(netip.PrefixFrom(a, a.BitLen()))
			_, from := sc.model.protectedOverlap(netip.PrefixFrom(p.Src, p.Src.BitLen()))
			if hit || from || sc.allowed(&p) || sc.model.owner(a) != m.Customer {
				continue // its share of the rate may go to the other destinations
			}
			if !limited || slices.ContainsFunc(sc.previousMatchers(&p), sc.weakeningWasReported) || !has.add(now.Evaluate(&p)) {
				return nil
			}
		}
	}
	own := map[flowspec.ActionType]float64{flowspec.TrafficRateBytes: float64(m.Action.Rate), flowspec.TrafficRatePackets: float64(m.Action.Packets)}
	for unit, rate := range has.sum() {
		if most := max(had.sum()[unit], own[unit]); len(had.sum()) < 2 && len(has.sum()) < 2 && rate > most*1.0001 {
			return broken("a re-cut does no less than before", "rate limits allow %v to the destinations of M%d in group %s after documents changed, want at most %v; reported weakenings: %q",
				rate, m.ID, group, most, sc.givesUp)
		}
	}
	return nil
}

// boundaryAddresses returns the addresses in ps that are the first address of a rule's destination,
// or the first address after it.
func boundaryAddresses(rules []flowspec.Rule, ps []netip.Prefix) (out []netip.Addr) {
	for i := range rules {
		dst, _ := rules[i].Match.Destination()
		for _, a := range [...]netip.Addr{dst.Addr(), lastOf(dst).Next()} {
			if a.IsValid() && !slices.Contains(out, a) && slices.ContainsFunc(ps, func(p netip.Prefix) bool { return p.Contains(a) }) {
				out = append(out, a)
			}
		}
	}
	return out
}

// policers holds the rate limits that packets matched, by rule index.
type policers map[int]flowspec.Action

// add records the rate limits that a packet matched. It returns false if the packet matched
// several, or matched none and was not discarded or redirected.
func (ps policers) add(o flowspec.Outcome) bool {
	n := 0
	for _, a := range o.Actions {
		if t := a.Action.Type; a.Action.Rate > 0 && (t == flowspec.TrafficRateBytes || t == flowspec.TrafficRatePackets) {
			ps[a.Rule] = a.Action
			n++
		}
	}
	return n == 1 || n == 0 && treated(o).kept == 2
}

// sum returns the total rate of the policers for each unit.
func (ps policers) sum() map[flowspec.ActionType]float64 {
	out := map[flowspec.ActionType]float64{}
	for _, a := range ps {
		out[a.Type] += float64(a.Rate)
	}
	return out
}

// treatment describes how much of a flood the rules block. The field kept is 0 if they block
// nothing, 1 if they block some and 2 if they block all.
type treatment struct {
	kept int
	by   []flowspec.Applied
}

func treated(o flowspec.Outcome) treatment {
	t := treatment{by: o.Actions}
	for _, a := range o.Actions {
		switch a.Action.Type {
		case flowspec.TrafficRateBytes, flowspec.TrafficRatePackets:
			t.kept = max(t.kept, 1)
		case flowspec.RTRedirect:
			t.kept = 2
		case flowspec.RedirectToIP:
			if !a.Action.Copy {
				t.kept = 2
			}
		default:
		}
	}
	if o.Discarded {
		t.kept = 2
	}
	return t
}

// rulesForGroup returns the FlowSpec rules that a router group receives, as a slice and as a
// RuleSet.
func rulesForGroup(routes []*wanted.Route, group string) ([]flowspec.Rule, *flowspec.RuleSet) {
	var rules []flowspec.Rule
	for _, r := range routes {
		if r.Kind == wanted.FlowSpec && slices.Contains(r.Groups, group) {
			rules = append(rules, r.Rule)
		}
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil {
		return nil, nil
	}
	return rules, &set
}

// packetLike returns a packet to dst that is built from the first value of each component of r.
func packetLike(r *flowspec.Rule, dst netip.Addr) flowspec.Packet {
	p := flowspec.Packet{Src: netip.MustParseAddr("8.8.8.8"), Dst: dst, Protocol: 17, HasPorts: true, SrcPort: 4000, DstPort: 7, Length: 900, ICMPType: 8}
	if !dst.Is4() {
		p.Src = netip.MustParseAddr("2600::1")
	}
	for i := range r.Match.Components {
		c := &r.Match.Components[i]
		if c.Type == flowspec.SourcePrefix {
			p.Src = c.Prefix.Addr()
		}
		if len(c.Ops) == 0 {
			continue
		}
		switch v := c.Ops[0].Value; c.Type {
		case flowspec.IPProtocol:
			p.Protocol = uint8(v)
		case flowspec.SourcePort:
			p.SrcPort = uint16(v)
		case flowspec.DestinationPort:
			p.DstPort = uint16(v)
		case flowspec.PacketLength:
			p.Length = uint32(min(v, math.MaxUint16))
		case flowspec.TCPFlags:
			p.TCPFlags = uint16(v)
		default:
		}
	}
	return p
}

// allowed reports whether p goes to an allowed service of the customer that owns its destination,
// or to unowned space.
func (sc *scene) allowed(p *flowspec.Packet) bool {
	c, ok := sc.model.docs[inventory.DocumentRef{Kind: inventory.KindCustomer, Name: string(sc.model.owner(p.Dst))}].(*inventory.Customer)
	return !ok || slices.ContainsFunc(c.Services, func(s attack.Service) bool {
		return s.Protocol == p.Protocol && (len(s.Ports) == 0 || slices.ContainsFunc(s.Ports, func(r flowspec.Range) bool { return uint64(p.DstPort) >= r.Lo && uint64(p.DstPort) <= r.Hi })) &&
			(len(s.Prefixes) == 0 || slices.ContainsFunc(s.Prefixes, func(q netip.Prefix) bool { return q.Contains(p.Dst) }))
	})
}

// previousMatchers returns the mitigations that matched p before documents changed.
func (sc *scene) previousMatchers(p *flowspec.Packet) (ids []record.MitigationID) {
	for id, m := range sc.before {
		for step := range m.InForce {
			if slices.ContainsFunc(step.Rules, func(r flowspec.Rule) bool { return r.Match.Matches(p) }) {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// weakeningWasReported reports whether the response to an apply stated that the mitigation does
// less than before.
func (sc *scene) weakeningWasReported(id record.MitigationID) bool {
	return slices.ContainsFunc(sc.givesUp, func(text string) bool { return strings.HasPrefix(text, fmt.Sprintf("M%d ", id)) })
}
