package signal

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// overlapApartFromSources reports whether two lists of matches have a packet in common if source
// prefixes are ignored. Collectors that sample different routers see different sources.
func overlapApartFromSources(a, b []flowspec.Match) bool {
	return slices.ContainsFunc(a, func(m flowspec.Match) bool {
		return len(OverlappingMatches(lifecycle.WithoutComponent(m, flowspec.SourcePrefix), b)) > 0
	})
}

// inheritCollectorWithdrawals applies the withdrawals of other collectors' reports of the attack to
// a collector's signal that has no active mitigation. Its results are those of respectWithdrawal.
func (c *signalEvaluation) inheritCollectorWithdrawals() (decision.Decision, bool) {
	if c.current != nil || !lifecycle.IsCollectorAttack(c.sig.AttackID) || c.sig.RenewOnly || c.sig.Doubtful {
		return decision.Decision{}, false
	}
	for _, target := range c.update.Attack.Targets {
		for _, a := range c.s.AttacksNear(target) {
			m, ok := c.s.Mitigation(a.Mitigation)
			if !ok || !lifecycle.IsCollectorAttack(a.AttackID) || min(c.e.At.Sub(a.At), c.e.At.Sub(m.EndedAt)) >= lifecycle.WithdrawalMemory {
				continue
			}
			if c.tracksSignatures() && draft.TargetsWithin(c.update.Attack.Targets, m.Targets) {
				c.inheritWithdrawals(a)
			} else if m.EndedByPerson() && m.Vector == c.sig.Vector {
				if d, done := c.respectWithdrawal(m); done {
					return d, true
				}
			}
		}
	}
	return decision.Decision{}, false
}

// withWithdrawnReportRecorded completes the decision on a collector's signal. If the attack stays
// withdrawn, it links the attack's record to the withdrawn mitigation and keeps its time current.
func (c *signalEvaluation) withWithdrawnReportRecorded(d decision.Decision) decision.Decision {
	code := d.Verdict.Reason.Code
	staysWithdrawn := d.Verdict.Kind == record.Observed && (code == reason.StaysWithdrawn || code == reason.NotApproved)
	if !staysWithdrawn || len(d.Changes) > 0 || !lifecycle.IsCollectorAttack(c.sig.AttackID) || c.sig.RenewOnly {
		return d
	}
	m, ok := c.s.Mitigation(d.Verdict.Mitigation)
	upToDate := c.stored.Mitigation == d.Verdict.Mitigation && c.e.At.Sub(c.stored.At) < lifecycle.WithdrawnLogInterval
	if !ok || !m.EndedByPerson() || upToDate {
		return d
	}
	next := c.update.Attack
	next.Mitigation = m.ID
	// The link already withdraws the targets of m. An entry in the list would also withdraw any
	// further targets that the attack spreads to.
	next.Signatures.Withdrawn = slices.DeleteFunc(slices.Clone(next.Signatures.Withdrawn), func(w record.Withdrawal) bool { return w.Mitigation == m.ID })
	// Discards that are not announced must not narrow the rules of other detectors.
	next.Signatures.Discards = nil
	d.Changes = []policy.Change{&policy.PutAttack{Attack: next}}
	return d
}

// shareRateLimit aligns a collector's draft with the rate limit that another collector has for the
// attack, so that the draft joins or replaces that limit instead of adding a second one. It never
// ends the evaluation.
//
// The collector whose attack is the limit's first cause sets the rate. Another collector takes over
// if it needs a clearly lower rate, or sees traffic that the limit misses. If collectors report
// different targets, and none of them sees all, the limit covers the targets of all of them.
func (c *signalEvaluation) shareRateLimit() (decision.Decision, bool) {
	p := c.draft
	c.sharedLimit = nil
	m := c.findSharedRateLimit()
	views := c.targetsOfOtherCollectors(m)
	if len(views) == 0 {
		return decision.Decision{}, false
	}
	unshared := *p
	peerTargets := space.Outermost(slices.Concat(views...))
	seesMore := func(view []netip.Prefix) bool {
		return draft.TargetsWithin(p.Targets, view) && !draft.TargetsWithin(view, p.Targets)
	}
	if !slices.ContainsFunc(views, seesMore) {
		addTargetsOfLimit(p, c.s, m, peerTargets)
	}
	if !draft.TargetsWithin(p.Targets, m.Targets) && !draft.TargetsWithin(peerTargets, p.Targets) {
		return decision.Decision{}, false // One mitigation cannot cover all the targets.
	}
	leads := c.update.Attack.IsCause(m.Causes[0])
	// A change must not leave out a target of the attack, or undo another collector's escalation.
	coversAttack := draft.TargetsWithin(m.Targets, p.Targets) || draft.TargetsWithin(peerTargets, p.Targets)
	mayChange := coversAttack && (leads || m.Step == 0)
	revises := mayChange && c.sig.Revision != "" && (leads || c.e.At.Sub(m.Created) >= lifecycle.LimitTakeoverAge)
	p.Variants = combineMatches(p.Variants, m.AttackMatches(), revises)
	// The matches of one collector may be excepted or withdrawn at the targets of another. Each then
	// keeps its limit.
	destinations := p.Cut.Pieces
	if _, nothingLeft := c.removeExceptedTargets(); nothingLeft || !slices.Equal(destinations, p.Cut.Pieces) || c.restoresWithdrawnTraffic(m) {
		*p = unshared
		return decision.Decision{}, false
	}
	rate := draft.FirstAction(m).Rate
	setsRate := mayChange && (leads || revises || p.Action.Rate < lifecycle.RetuneBelow*rate)
	if !setsRate {
		setRate(p, rate)
	}
	// A limit that is still needed for other targets stays, and the collectors move to the new one.
	if mayChange && c.coversAttackedTargetsOf(m) {
		c.sharedLimit = m
	}
	return decision.Decision{}, false
}

// restoresWithdrawnTraffic reports whether the draft matches traffic that an operator has withdrawn
// from the signal's attack, or from another cause of the shared rate limit m.
func (c *signalEvaluation) restoresWithdrawnTraffic(m *record.Mitigation) bool {
	withdrawals := slices.Clone(c.update.Attack.Signatures.Withdrawn)
	for _, cause := range m.Causes {
		if a, ok := c.s.Attack(cause.Source, cause.AttackID); ok {
			withdrawals = append(withdrawals, a.Signatures.Withdrawn...)
		}
	}
	return slices.ContainsFunc(withdrawals, func(w record.Withdrawal) bool {
		return lifecycle.WithdrawalOverlaps(&w, c.draft.Targets) && overlapsWithdrawnMatches(c.draft.Variants, &w)
	})
}

// addTargetsOfLimit adds targets that other collectors report to the draft, as far as their rate limit
// m acts on them already. It leaves the draft unchanged if the safeguards rule out the result.
func addTargetsOfLimit(p *draft.Draft, s *policy.State, m *record.Mitigation, targets []netip.Prefix) {
	added := space.Subtract(space.Intersect(targets, m.Targets), p.Targets)
	if len(added) == 0 {
		return
	}
	next := *p
	next.Targets = space.Outermost(slices.Concat(p.Targets, added))
	var refusal reason.Reason
	next.Cut, refusal = draft.CutTarget(s, p.Customer.ID, next.Targets, s.Safeguards())
	permitted := space.Outermost(slices.Concat(p.Cut.Pieces, space.Intersect(m.Cut.Pieces, added)))
	if excluded := space.Subtract(next.Cut.Pieces, permitted); len(excluded) > 0 {
		next.ExcludeDestinations(excluded, s.Safeguards())
	}
	if refusal.Code != "" || next.Cut.Rounded || len(next.Targets) > inventory.MaxTargets {
		return
	}
	if p.Reported != nil {
		next.Reported = draft.MergeReported(p.Reported, added)
	}
	next.LimitShares = nil // The collector has not measured the traffic to the added targets.
	next.Notes = append(slices.Clip(p.Notes), space.List(added)+" is included: another collector reports the same attack there")
	*p = next
}

// coversAttackedTargetsOf reports whether the draft covers all targets of m that are still attacked.
// Fewer reported targets prove nothing while a provider filters the traffic.
func (c *signalEvaluation) coversAttackedTargetsOf(m *record.Mitigation) bool {
	needed, known := lifecycle.RemainingTargets(m, c.s, &c.update.Attack)
	if hidden := m.Hold.Until.After(c.e.At) || len(m.OffloadedTo()) > 0; hidden || !known {
		needed = m.Targets
	}
	return draft.TargetsWithin(m.Targets, c.draft.Targets) || draft.TargetsWithin(space.Outermost(needed), c.draft.Targets)
}

// findSharedRateLimit returns the newest active rate limit against the traffic of a collector's
// draft. It returns nil if there is none.
func (c *signalEvaluation) findSharedRateLimit() *record.Mitigation {
	p := c.draft
	if p.Action.Kind != attack.RateLimit || !lifecycle.IsCollectorAttack(c.sig.AttackID) {
		return nil
	}
	var newest *record.Mitigation
	for m := range c.s.ActiveNear(p.Customer.ID, p.Cut.Pieces, true) {
		sameResponse := m.Phase == record.Active && m.Policy == p.PolicyName && draft.FirstAction(m).Kind == attack.RateLimit
		overlaps := len(space.Intersect(p.Targets, m.Targets)) > 0
		isNewer := newest == nil || m.ID > newest.ID
		if isNewer && sameResponse && overlaps && (m.Vector == p.Vector || overlapApartFromSources(p.Variants, m.AttackMatches())) {
			newest = m
		}
	}
	return newest
}

// targetsOfOtherCollectors returns the targets of each other collector among the causes of m that
// reports the draft's attack: they overlap the draft's targets, or those of another such collector.
// Causes on other addresses are other attacks. m may be nil.
func (c *signalEvaluation) targetsOfOtherCollectors(m *record.Mitigation) (views [][]netip.Prefix) {
	if m == nil {
		return nil
	}
	// The ID of each part of a collector's attack begins with the ID of the whole attack.
	ownAttack := cmp.Or(c.sig.PartOf, c.sig.AttackID)
	var candidates [][]netip.Prefix
	for _, cause := range m.Causes {
		targets := m.Targets
		if a, ok := c.s.Attack(cause.Source, cause.AttackID); ok && len(a.Targets) > 0 {
			targets = space.Outermost(a.Targets)
		}
		if lifecycle.IsCollectorAttack(cause.AttackID) && !strings.HasPrefix(cause.AttackID, ownAttack) {
			candidates = append(candidates, targets)
		}
	}
	for attacked := c.draft.Targets; ; {
		i := slices.IndexFunc(candidates, func(targets []netip.Prefix) bool { return len(space.Intersect(targets, attacked)) > 0 })
		if i < 0 {
			return views
		}
		views = append(views, candidates[i])
		attacked = space.Outermost(slices.Concat(attacked, candidates[i]))
		candidates = slices.Delete(candidates, i, i+1)
	}
}

// combineMatches adds a collector's own matches to those of a shared rate limit. An own match
// replaces the shared ones that it overlaps, because the rules of a limit divide its rate among
// them. Unless the collector revises the limit, a match is added only if that loses no traffic.
func combineMatches(own, shared []flowspec.Match, revises bool) []flowspec.Match {
	out := slices.DeleteFunc(slices.Clone(own), func(m flowspec.Match) bool {
		one := []flowspec.Match{m}
		extends := !attack.NearlyCovers(shared, one) && attack.NearlyCovers(one, OverlappingMatches(m, shared))
		return !revises && !extends
	})
	kept := slices.DeleteFunc(slices.Clone(shared), func(m flowspec.Match) bool { return len(OverlappingMatches(m, out)) > 0 })
	out = append(out, kept...)
	if len(out) > attack.MatchLimit(out) {
		return slices.Clone(shared)
	}
	slices.SortFunc(out, flowspec.Compare)
	return out
}
