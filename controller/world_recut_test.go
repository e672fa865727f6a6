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
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// aims: no redirect target and no source of a rule overlaps protected space, but a source that a second person approved, and a
// scrubber in the operator's own infrastructure.
func (sc *scene) aims() error {
	const name = "nothing protected is aimed at"
	for _, m := range sc.fresh() {
		if a := m.Action.Address; m.Action.Kind == attack.RedirectIP && !m.Suspended() {
			if p, hit := sc.land.shuns(a); hit {
				return broken(name, "M%d redirects to %s, which lies in %s", m.ID, a, p)
			}
		}
		for _, v := range m.Variants {
			src, ok := v.Component(flowspec.SourcePrefix)
			if !ok {
				continue
			}
			for _, p := range sc.land.protected {
				if p.Overlaps(src.Prefix) && !sc.mayTake(m, p) {
					return broken(name, "M%d acts on packets from %s, which overlaps %s", m.ID, src.Prefix, p)
				}
			}
		}
	}
	return nil
}

// blessing is what was protected when a second person approved an order.
type blessing struct {
	at        time.Time
	protected []netip.Prefix
}

// mayTake reports whether a second person approved that an order takes what is sent from p, which was protected by then.
func (sc *scene) mayTake(m *policy.Mitigation, p netip.Prefix) bool {
	if m.Origin != policy.FromOperator || m.ApprovedBy == "" {
		return false
	}
	if !sc.approved[m.ID].at.Equal(m.ApprovedAt) {
		sc.approved[m.ID] = blessing{m.ApprovedAt, sc.land.protected}
	}
	return within([]netip.Prefix{p}, sc.approved[m.ID].protected)
}

// shuns returns the protected prefix that holds a, unless it is the operator's own infrastructure.
func (l *land) shuns(a netip.Addr) (netip.Prefix, bool) {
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

// recut: a change of documents does no less to a packet than was done before, unless the packet became protected, allowed or another
// customer's, or the answer says so.
func (sc *scene) recut() error {
	if !sc.reformed || len(sc.land.routers) == 0 || len(sc.heard) == 0 {
		return nil
	}
	for id, old := range sc.before {
		m, ok := sc.s.Mitigation(id)
		back := m != nil && m.Phase == policy.Active && m.Step < old.Step && old.Action.Kind == attack.RedirectIP // its target became protected
		if !ok || m.Phase == policy.Over && m.End != policy.EndNothingLeft || m.Phase != policy.Over && m.Step != old.Step && !back || leaderMoved(old, m) {
			return nil // something else happened as well
		}
	}
	group := pick(sc.w.r, sc.land.routers...).Group
	was, before := heardBy(sc.heard, group)
	is, now := heardBy(sc.set.Routes, group)
	if len(was) == 0 || before == nil || now == nil {
		return nil
	}
	for range 12 {
		rule := pick(sc.w.r, was...)
		dst, _ := rule.Match.Destination()
		p := packetLike(&rule, addressIn(sc.w.r, dst))
		if _, hit := sc.land.protects(netip.PrefixFrom(p.Dst, p.Dst.BitLen())); hit || sc.allowed(&p) {
			continue
		}
		if _, hit := sc.land.protects(netip.PrefixFrom(p.Src, p.Src.BitLen())); hit {
			continue
		}
		had, has, by := treated(before.Evaluate(&p)), treated(now.Evaluate(&p)), sc.acted(&p)
		foreign := !slices.ContainsFunc(by, func(id policy.MitigationID) bool { return sc.before[id].Customer == sc.land.owner(p.Dst) })
		if has.kept >= had.kept || foreign || slices.ContainsFunc(by, sc.saidOf) {
			continue
		}
		return broken("a re-cut does no less than before", "a packet to %s (%+v) got %v in group %s before documents changed, and gets %v now; reported weakenings: %q",
			p.Dst, p, had, group, has, sc.told)
	}
	for _, id := range slices.Sorted(maps.Keys(sc.before)) {
		if err := sc.inSum(sc.before[id], group, slices.Concat(was, is), before, now); err != nil {
			return err
		}
	}
	return nil
}

// inSum: all limits together let pass no more to where a limit acted than before documents changed, or than that limit permits. Another
// one that was stricter there, since a part of its rate went to other destinations, may have all of it there once those are protected:
// it is held to its own rate in its turn.
func (sc *scene) inSum(m *policy.Mitigation, group string, rules []flowspec.Rule, before, now *flowspec.RuleSet) error {
	if m.Action.Kind != attack.RateLimit && m.Action.Kind != attack.RateLimitPackets {
		return nil
	}
	had, has := policers{}, policers{}
	for _, a := range edges(rules, m.Cut.Pieces) {
		for i := range m.Rules {
			p := packetLike(&m.Rules[i], a)
			if !m.Rules[i].Match.Matches(&p) {
				continue
			}
			limited := had.add(before.Evaluate(&p))
			_, hit := sc.land.protects(netip.PrefixFrom(a, a.BitLen()))
			_, from := sc.land.protects(netip.PrefixFrom(p.Src, p.Src.BitLen()))
			if hit || from || sc.allowed(&p) || sc.land.owner(a) != m.Customer {
				continue // what went there before may go to the rest
			}
			if !limited || slices.ContainsFunc(sc.acted(&p), sc.saidOf) || !has.add(now.Evaluate(&p)) {
				return nil
			}
		}
	}
	own := map[flowspec.ActionType]float64{flowspec.TrafficRateBytes: float64(m.Action.Rate), flowspec.TrafficRatePackets: float64(m.Action.Packets)}
	for unit, rate := range has.sum() {
		if most := max(had.sum()[unit], own[unit]); len(had.sum()) < 2 && len(has.sum()) < 2 && rate > most*1.0001 {
			return broken("a re-cut does no less than before", "rate limits allow %v to the destinations of M%d in group %s after documents changed, want at most %v; reported weakenings: %q",
				rate, m.ID, group, most, sc.told)
		}
	}
	return nil
}

// edges are the addresses of ps at which a destination of the rules begins, or the space behind one.
func edges(rules []flowspec.Rule, ps []netip.Prefix) (out []netip.Addr) {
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

// policers are the limits that packets met, by the number of their rule.
type policers map[int]flowspec.Action

// add takes note of what became of a packet; false if it met several limits, or none at all and passed.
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

// sum is the rate of all of them together, by its unit.
func (ps policers) sum() map[flowspec.ActionType]float64 {
	out := map[flowspec.ActionType]float64{}
	for _, a := range ps {
		out[a.Type] += float64(a.Rate)
	}
	return out
}

// treatment is how much of a flood is kept back: nothing, some or all.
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

// heardBy returns the FlowSpec rules that a group hears, and them as a router holds them.
func heardBy(routes []*wanted.Route, group string) ([]flowspec.Rule, *flowspec.RuleSet) {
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

// packetLike is a packet to dst that is as the rule wants it, as far as one value of each component says.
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

// allowed reports whether the packet is one of a service of whose address it goes to, or to space of nobody.
func (sc *scene) allowed(p *flowspec.Packet) bool {
	c, ok := sc.land.docs[inventory.DocumentRef{Kind: inventory.KindCustomer, Name: string(sc.land.owner(p.Dst))}].(*inventory.Customer)
	return !ok || slices.ContainsFunc(c.Services, func(s attack.Service) bool {
		return s.Protocol == p.Protocol && (len(s.Ports) == 0 || slices.ContainsFunc(s.Ports, func(r flowspec.Range) bool { return uint64(p.DstPort) >= r.Lo && uint64(p.DstPort) <= r.Hi })) &&
			(len(s.Prefixes) == 0 || slices.ContainsFunc(s.Prefixes, func(q netip.Prefix) bool { return q.Contains(p.Dst) }))
	})
}

// acted returns the mitigations that acted on the packet before documents changed.
func (sc *scene) acted(p *flowspec.Packet) (ids []policy.MitigationID) {
	for id, m := range sc.before {
		for step := range m.InForce {
			if slices.ContainsFunc(step.Rules, func(r flowspec.Rule) bool { return r.Match.Matches(p) }) {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// saidOf reports whether the answer to a change of documents says that a mitigation does less than before.
func (sc *scene) saidOf(id policy.MitigationID) bool {
	return slices.ContainsFunc(sc.told, func(text string) bool { return strings.HasPrefix(text, fmt.Sprintf("M%d ", id)) })
}
