package decide

import (
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// joiner joins targets into prefixes that may be acted on: official space of the customer, no wider than permitted.
type joiner struct {
	s        *policy.State
	customer inventory.CustomerID
	how      inventory.Aggregate
	widest   int
}

func (p *draft) joiner(s *policy.State) joiner {
	how, _ := p.taken.Aggregates(p.vector)
	return p.joinerFor(s, how)
}

// joinerFor is the joiner of a policy that aggregates like this, within the bounds of the safeguards.
func (p *draft) joinerFor(s *policy.State, how inventory.Aggregate) joiner {
	f, sg := space.FamilyOf(p.targets[0]), s.Safeguards()
	j := joiner{s: s, customer: p.customer.ID, how: how, widest: max(int(how.WidestIPv4), int(sg.WidestIPv4))}
	if f == flowspec.IPv6 {
		j.widest = max(int(how.WidestIPv6), int(sg.WidestIPv6))
	}
	j.widest = max(j.widest, sg.Widest.Of(p.action).Bits(f))
	return j
}

// may reports whether the prefix may stand for targets inside of it.
func (j *joiner) may(p netip.Prefix) bool {
	if p.Bits() < j.widest {
		return false
	}
	c, ok := j.s.Customer(j.customer)
	return ok && j.s.Owns(c, p)
}

// dense joins targets, sorted and none inside another, wherever they are enough of a prefix: into the widest ones.
func (j *joiner) dense(targets []netip.Prefix) []netip.Prefix {
	if len(targets) < j.how.MinTargets {
		return targets
	}
	p := prefixAround(targets)
	if j.may(p) && shareOfPrefix(targets, p)*100 >= j.how.MinShare {
		return []netip.Prefix{p}
	}
	_, high := space.Halves(p)
	i, _ := slices.BinarySearchFunc(targets, high.Addr(), func(q netip.Prefix, a netip.Addr) int { return q.Addr().Compare(a) })
	return slices.Concat(j.dense(targets[:i]), j.dense(targets[i:]))
}

// fewer joins targets, those first that are nearest to one another, until there are at most n, or none that may be joined.
func (j *joiner) fewer(targets []netip.Prefix, n int) []netip.Prefix {
	targets = slices.Clone(targets)
	for len(targets) > n {
		best, at := netip.Prefix{}, -1
		for i := 1; i < len(targets); i++ {
			p := prefixAround(targets[i-1 : i+1])
			if (at < 0 || p.Bits() > best.Bits()) && j.may(p) {
				best, at = p, i
			}
		}
		if at < 0 {
			return targets
		}
		from, to := at-1, at+1
		for from > 0 && space.Inside(targets[from-1], best) {
			from--
		}
		for to < len(targets) && space.Inside(targets[to], best) {
			to++
		}
		targets = slices.Replace(targets, from, to, best)
	}
	return targets
}

// prefixAround returns the longest prefix that holds all of ps, which are sorted.
func prefixAround(ps []netip.Prefix) netip.Prefix {
	first, last := ps[0], ps[len(ps)-1]
	p, _ := first.Addr().Prefix(min(first.Bits(), last.Bits(), space.CommonBits(first.Addr(), last.Addr()))) // never beyond the address
	return p
}

// shareOfPrefix returns how much of p the targets inside of it are: of its addresses, in IPv6 of its /64s.
func shareOfPrefix(targets []netip.Prefix, p netip.Prefix) float64 {
	if space.FamilyOf(p) == flowspec.IPv4 {
		return space.SizeOf(targets) / math.Ldexp(1, -p.Bits())
	}
	if p.Bits() >= 64 {
		return 1
	}
	var subnets []netip.Prefix
	for _, t := range targets {
		q, _ := t.Addr().Prefix(min(t.Bits(), 64))
		subnets = append(subnets, q)
	}
	return space.SizeOf(space.Outermost(subnets)) / math.Ldexp(1, -p.Bits())
}

// aggregate answers many targets by prefixes: where they are dense, if the policy says so for the vector, and where there
// would be more destinations than permitted. It cuts the draft. Targets of a blackhole are never joined.
func (p *draft) aggregate(s *policy.State) reason.Reason {
	sg, j := s.Safeguards(), p.joiner(s)
	reported := p.targets
	joins := p.action.Kind != attack.RTBH && !p.proposed // nobody is blackholed for the neighbours' sake
	if _, always := p.taken.Aggregates(p.vector); always && joins {
		p.targets = space.Outermost(j.dense(reported))
	}
	var r reason.Reason
	p.cut, r = CutTarget(s, p.customer.ID, p.targets, sg)
	tooMany := r.Code == reason.TooManyPieces || p.cut.Rounded
	if joins && tooMany && len(p.targets) > 1 {
		r = p.squeeze(s, sg.MaxPieces, r)
	}
	if !slices.Equal(p.targets, reported) {
		p.reported = reported
	}
	return r
}

// squeeze joins the draft's targets until they fall into few enough destinations; otherwise stays what there was, with the
// reason before.
func (p *draft) squeeze(s *policy.State, most int, before reason.Reason) reason.Reason {
	j := p.joiner(s)
	for n := min(most, len(p.targets)-1); n >= 1; n /= 2 {
		targets := j.fewer(p.targets, n)
		if len(targets) > n {
			break
		}
		if cut, r := CutTarget(s, p.customer.ID, targets, s.Safeguards()); r.Code == "" && !cut.Rounded {
			p.targets, p.cut = targets, cut
			return reason.Reason{}
		}
	}
	return before
}

// extent is what was reported of the draft's targets.
func (p *draft) extent() []netip.Prefix {
	if p.reported != nil {
		return p.reported
	}
	return p.targets
}

// reportedExtent is what was reported of the targets of m.
func reportedExtent(m *policy.Mitigation) []netip.Prefix {
	if len(m.Reported) > 0 {
		return m.Reported
	}
	return m.Targets
}

// withReported adds what an attack reports to what was reported of a mitigation's targets. Beyond as much as one signal may name
// the rest is not kept: a prefix of IPv6 has room for any number of hosts, and the record is written anew with each of them.
func withReported(had, more []netip.Prefix) []netip.Prefix {
	if len(had) >= inventory.MaxTargets {
		return had
	}
	all := space.Fewest(slices.Concat(had, more))
	return slices.Clip(all[:min(len(all), inventory.MaxTargets)])
}

// collateralText tells of aggregation and its collateral.
func collateralText(m *policy.Mitigation) string {
	addresses, share := m.Collateral()
	reported := policy.AddressCount(m.Reported)
	return fmt.Sprintf("aggregated: %.10g reported %s became %s; %.10g official %s that %s not reported %s acted on as well (%.1f %%)",
		reported, reason.Choose(int(reported), "address", "addresses"), space.List(m.Targets), addresses, reason.Choose(int(addresses), "address", "addresses"),
		reason.Choose(int(addresses), "was", "were"), reason.Choose(int(addresses), "is", "are"), share*100)
}

// tellCollateral tells of aggregation in the verdict, and in the reason of m, which begins with it: it is no note, since m may narrow.
func (p *draft) tellCollateral(d *Decision, m *policy.Mitigation) {
	if n, _ := m.Collateral(); n == 0 {
		return
	}
	text := "; " + collateralText(m)
	m.Reason.Text += text
	d.Verdict.Reason.Text += text
}
