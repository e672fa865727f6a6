package controller

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// carpet aims an attack at many addresses of one prefix.
func (w *world) carpet(a *realAttack) {
	r, p := w.r, w.smallPrefix()
	a.targets = nil
	for range 4 + r.IntN(16) {
		t := netip.PrefixFrom(addressIn(r, p), p.Addr().BitLen())
		if !t.Addr().Is4() {
			t = netip.PrefixFrom(t.Addr(), 64).Masked()
		}
		if !slices.Contains(a.targets, t) {
			a.targets = append(a.targets, t)
		}
	}
}

// smallPrefix returns a small random prefix, usually in the official space of a customer.
func (w *world) smallPrefix() netip.Prefix {
	r := w.r
	space := region(pick(r, flowspec.IPv4, flowspec.IPv4, flowspec.IPv6))
	if cs := w.model.customers(); len(cs) > 0 {
		if c := pick(r, cs...); len(c.Official) > 0 {
			space = pick(r, c.Official...)
		}
	}
	bits := 26 + r.IntN(3)
	if !space.Addr().Is4() {
		bits = 58 + r.IntN(4)
	}
	return netip.PrefixFrom(addressIn(r, space), max(space.Bits(), bits)).Masked()
}

// startAttacksOnNeighbours starts several attacks of one kind on neighbouring addresses. The
// detectors report each as a separate attack.
func (w *world) startAttacksOnNeighbours() {
	r, p := w.r, w.smallPrefix()
	var shape attack.Signal
	for i := range 3 + r.IntN(8) {
		a := w.newAttack()
		a.to = a.from + time.Duration(8+r.IntN(40))*time.Minute
		a.beat, a.pause = 0, 0
		a.targets = []netip.Prefix{netip.PrefixFrom(addressIn(r, p), p.Addr().BitLen())}
		if i == 0 {
			w.chooseTraffic(a)
			if shape = a.shape; r.IntN(2) == 0 {
				shape = attack.Signal{Vector: attack.VectorCarpetBombing, Protocols: []uint8{17}, BitsPerSecond: 1e9, PacketsPerSecond: 1e6}
			}
		}
		a.shape = shape
		w.startDetection(a)
	}
}

// shrink reduces the number of targets of an attack.
func (w *world) shrink(a *realAttack) {
	if len(a.targets) > 1 {
		a.targets = a.targets[:1+w.r.IntN(max(1, len(a.targets)/4))]
		w.note("attack %s shrinks to %v", a.name, a.targets)
	}
}

// checkAggregate checks a new mitigation that has targets other than the reported ones. Each such
// target must pass checkAggregateTarget, and for IPv4 the verdict must state the exact number of
// unreported addresses that are affected.
func (w *world) checkAggregate(s *attack.Signal, v record.Verdict, m *record.Mitigation) error {
	const name = "an aggregate is what was permitted, and told"
	rec := w.oracle.records[m.ID]
	rec.reported = slices.Clone(s.Targets)
	blurred := false
	for _, old := range w.replacedBy(m.ID) {
		o := w.oracle.records[old.ID]
		rec.reported = append(rec.reported, o.reported...)
		blurred = blurred || o.reportedInexact || o.source == "" || o.reported == nil
		w.count["gathered"]++
	}
	rec.reportedInexact = blurred
	wide := false
	for _, t := range m.Targets {
		if slices.ContainsFunc(rec.reported, func(q netip.Prefix) bool { return q == t }) {
			continue
		}
		wide = true
		if err := w.checkAggregateTarget(name, t, m, rec, blurred); err != nil {
			return err
		}
	}
	if !wide || blurred || familyOf(m.Targets[0]) == flowspec.IPv6 || len(m.Targets) == 0 {
		return nil
	}
	w.count["aggregated"]++
	// If another write in the same entry has narrowed the mitigation, it covers fewer addresses
	// than the verdict states.
	if c := w.checks.before[m.ID]; c == nil && !w.checks.documentsChanged {
		n := addresses(m.Cut.Pieces, rec.reported)
		if told := fmt.Sprintf(" %d official ", n); n > 0 && !strings.Contains(v.Reason.Text, told) {
			return broken(name, "M%d covers %d unreported addresses, but its verdict does not state that number: %s", m.ID, n, v.Reason.Text)
		}
	}
	return nil
}

// anyRouterHalfFull reports whether some router has more than half of its maximum number of rules.
func (w *world) anyRouterHalfFull() bool {
	return slices.ContainsFunc(w.model.routers, func(d *inventory.Router) bool {
		n := 0
		for _, r := range w.checks.prevRoutes {
			if r.Kind == d.Kind() && slices.Contains(r.Groups, d.Group) {
				n++
			}
		}
		return 2*n > d.MaxRules()
	})
}

// replacedBy returns the mitigations that the mitigation id replaced.
func (w *world) replacedBy(id record.MitigationID) (out []*record.Mitigation) {
	for other := range w.oracle.records {
		old, ok := w.newest().Mitigation(other)
		if ok && other != id && old.End == record.EndSuperseded && strings.HasPrefix(old.EndNote, fmt.Sprintf("M%d takes its place", id)) {
			out = append(out, old)
		}
	}
	return out
}

// checkAggregateTarget checks that the aggregate t is no wider than the policy or the safeguards
// permit, lies in an official prefix of the customer, and contains at least two reported targets.
func (w *world) checkAggregateTarget(name string, t netip.Prefix, m *record.Mitigation, rec *mitigationRecord, blurred bool) error {
	least := [2]uint8{22, 48}
	if p := w.model.policies[m.Policy]; p != nil && p.Aggregate != (inventory.Aggregate{}) {
		least = [2]uint8{p.Aggregate.WidestIPv4, p.Aggregate.WidestIPv6}
	} else if w.anyRouterHalfFull() { // aggregation to save router capacity is bounded by the safeguards
		least = [2]uint8{w.model.safeguards.WidestIPv4, w.model.safeguards.WidestIPv6}
	}
	bits := least[0]
	if familyOf(t) == flowspec.IPv6 {
		bits = least[1]
	}
	if t.Bits() < int(bits) {
		return broken(name, "M%d has the aggregate %s, but policy %s permits at most /%d", m.ID, t, m.Policy, bits)
	}
	if !slices.ContainsFunc(w.model.officials, func(o official) bool {
		return o.owner == m.Customer && o.prefix.Bits() <= t.Bits() && o.prefix.Contains(t.Addr())
	}) {
		return broken(name, "M%d has the aggregate %s, which is not within an official prefix of customer %s", m.ID, t, m.Customer)
	}
	n := 0
	for _, q := range rec.reported {
		if t.Contains(q.Addr()) {
			n++
		}
	}
	if n < 2 && !blurred {
		return broken(name, "M%d has the aggregate %s for %d reported targets, want at least 2", m.ID, t, n)
	}
	return nil
}

// checkNarrows records a signal for an active mitigation. It returns an error if the mitigation has
// not narrowed for more than two minutes although couldNarrow reports that it could.
func (k *oracle) checkNarrows(w *world, rec *mitigationRecord, m *record.Mitigation, s *attack.Signal) error {
	rec.reported = append(rec.reported, s.Targets...)
	if m.Reported != nil || m.Phase != record.Active {
		rec.reportedInexact = rec.reportedInexact || m.Phase != record.Active
	}
	if space := spaceOf(m.Cut.Pieces); space != rec.space {
		if rec.narrowed.Equal(w.logTime()) {
			w.count["narrowed back"]++
		}
		rec.reportedInexact, rec.seenWide, rec.space = rec.reportedInexact || space < rec.space, 0, space
	}
	if len(rec.reported) > 400 {
		rec.reported, rec.reportedInexact = nil, true
	}
	now := w.logTime()
	if !k.couldNarrow(w, rec, m) {
		rec.seenWide = 0
		return nil
	}
	if rec.seenWide++; rec.seenWide == 1 {
		rec.wideSince = now
	}
	if rec.seenWide > 2 && now.Sub(rec.wideSince) > 2*time.Minute && now.Sub(rec.wideAt) > 2*time.Minute {
		return broken("what is wide narrows back", "M%d still covers %v, although for %s, in %d reports, its %d attacks have targeted less than half of it", m.ID, m.Cut.Pieces, now.Sub(rec.wideSince), rec.seenWide, len(rec.causes))
	}
	return nil
}

// couldNarrow reports whether all attacks of m have for some time reported the same single prefix,
// which is less than half of m's destinations and overlaps no protected space, foreign space or
// other mitigation.
func (k *oracle) couldNarrow(w *world, rec *mitigationRecord, m *record.Mitigation) bool {
	if len(rec.causes) < 2 || m.Action.Kind == attack.RTBH || w.logTime().Sub(rec.liftedAt) < worldProbe || len(m.Services) > 0 || m.MoreCauses > 0 || len(m.Causes) != len(rec.causes) {
		return false
	}
	var one netip.Prefix
	for key := range rec.causes {
		said := k.signals[key]
		if len(said) == 0 || len(said[len(said)-1].Targets) != 1 || k.restrictions.isQuarantined(key.Source, w.logTime()) {
			return false
		}
		last := said[len(said)-1]
		if one.IsValid() && last.Targets[0] != one {
			return false
		}
		one = last.Targets[0]
		first := last
		for i := len(said) - 1; i >= 0 && slices.Equal(said[i].Targets, last.Targets); i-- {
			first = said[i]
		}
		if last.at.Sub(first.at) < 20*time.Second {
			// Changes of an attack are logged every ten seconds.
			return false
		}
	}
	if _, hit := w.model.protectedOverlap(one); hit || spaceOf([]netip.Prefix{one})*2 >= spaceOf(m.Cut.Pieces) || !within([]netip.Prefix{one}, m.Cut.Pieces) {
		return false
	}
	if _, foreign := w.model.foreignAddress(one, m.Customer); foreign {
		return false
	}
	for o := range w.newest().Active() {
		if o.ID != m.ID && slices.ContainsFunc(o.Cut.Pieces, one.Overlaps) {
			return false
		}
	}
	return true
}
