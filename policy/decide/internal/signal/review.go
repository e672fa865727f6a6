package signal

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// maxWithdrawals limits the withdrawn mitigations whose matches are excluded individually for one
// attack. Beyond this limit, the attack gets no further rules on the withdrawn targets.
const maxWithdrawals = 16

// partsOfSameAttack reports whether both records are parts of the same attack from the same
// detector.
func partsOfSameAttack(a *record.Attack, other *record.Attack) bool {
	return a.Source == other.Source && cmp.Or(a.Signatures.PartOf, a.AttackID) == cmp.Or(other.Signatures.PartOf, other.AttackID)
}

// tracksSignatures reports whether the signal has signatures or a proposal.
func (c *signalEvaluation) tracksSignatures() bool {
	return len(c.sig.Signatures) > 0 || c.sig.Proposal != nil
}

// recordSignatures fills in the Signatures of the attack's next record: its earlier withdrawals,
// and the matches that the signal wants discarded.
func (c *signalEvaluation) recordSignatures() {
	out := &c.update.Attack.Signatures
	out.Withdrawn = c.stored.Signatures.Withdrawn
	if !c.tracksSignatures() {
		return
	}
	out.PartOf = c.sig.PartOf
	for _, g := range c.sig.Signatures {
		if g.Measured && g.LegitimateShare <= attack.CleanShare {
			out.Discards = append(out.Discards, g.Match)
		}
	}
	if p := c.sig.Proposal; p != nil && p.LimitBitsPerSecond == 0 && !c.sig.Doubtful {
		out.Discards = p.Matches
	}
}

// narrowSignalMatches removes from the signal's matches the traffic that a person withdrew, and the
// services that another collector exempts. It returns a decision and true if all matches were
// withdrawn.
func (c *signalEvaluation) narrowSignalMatches() (decision.Decision, bool) {
	if !c.tracksSignatures() || c.sig.RenewOnly {
		return decision.Decision{}, false
	}
	siblings, peers := c.relatedAttacks()
	if c.current == nil {
		// A new part of an attack must not restore matches that were withdrawn from another part.
		for _, a := range siblings {
			c.inheritWithdrawals(a)
		}
	}
	if !c.sig.Doubtful {
		for _, w := range c.update.Attack.Signatures.Withdrawn {
			if !c.excludeWithdrawnMatches(&w) {
				return c.observeWithdrawn(&w), true
			}
		}
	}
	if len(c.update.Attack.Signatures.Discards) > 0 {
		c.exemptPeerServices(peers)
	}
	return decision.Decision{}, false
}

// relatedAttacks returns the other attacks on the signal's targets. siblings are the other parts of
// the same attack, and peers are recent attacks with discards from other detectors or collectors.
func (c *signalEvaluation) relatedAttacks() (siblings, peers []*record.Attack) {
	own := &c.update.Attack
	for _, t := range own.Targets {
		for _, a := range c.s.AttacksNear(t) {
			itself := a.Source == own.Source && a.AttackID == own.AttackID
			recent := c.e.At.Sub(a.At) < policy.AttackWindow && selection.StillReported(a, c.s, c.e.At) && selection.DetectorTrust(c.s, a.Source) > 0
			switch {
			case itself || slices.Contains(siblings, a) || slices.Contains(peers, a):
			case partsOfSameAttack(a, own):
				siblings = append(siblings, a)
			case recent && len(a.Signatures.Discards) > 0 && len(peers) < record.MaxCauses:
				peers = append(peers, a)
			}
		}
	}
	return siblings, peers
}

func (c *signalEvaluation) inheritWithdrawals(from *record.Attack) {
	for _, w := range from.Signatures.Withdrawn {
		c.recordWithdrawal(w)
	}
	if m, ok := c.s.Mitigation(from.Mitigation); ok && m.EndedByPerson() {
		c.recordWithdrawal(lifecycle.NewWithdrawalRecord(m))
	}
}

func (c *signalEvaluation) recordWithdrawal(w record.Withdrawal) {
	list := &c.update.Attack.Signatures.Withdrawn
	if !slices.ContainsFunc(*list, func(known record.Withdrawal) bool { return known.Mitigation == w.Mitigation }) {
		*list = append(slices.Clip(*list), w)
	}
}

func overlapsWithdrawnMatches(matches []flowspec.Match, w *record.Withdrawal) bool {
	return slices.ContainsFunc(matches, func(m flowspec.Match) bool { return len(OverlappingMatches(m, w.Matches)) > 0 })
}

// excludeWithdrawnMatches narrows the signal's matches so that they exclude the traffic of the
// withdrawal w, and reports whether any match remains. A match that overlaps the withdrawn traffic
// and has the same vector describes the same attack, so it is removed entirely.
func (c *signalEvaluation) excludeWithdrawnMatches(w *record.Withdrawal) bool {
	if !lifecycle.WithdrawalOverlaps(w, c.sig.Targets) {
		return true
	}
	if len(c.update.Attack.Signatures.Withdrawn) > maxWithdrawals {
		return false
	}
	changed, left := c.rewriteMatches(func(m flowspec.Match) []flowspec.Match {
		if attack.NearlyCovers(w.Matches, []flowspec.Match{m}) {
			return nil
		}
		for _, gone := range w.Matches {
			rest, ok := attack.Avoiding(m, gone)
			overlaps := !m.Disjoint(gone)
			if lifecycle.IsCollectorAttack(c.sig.AttackID) {
				overlaps = overlapApartFromSources([]flowspec.Match{m}, []flowspec.Match{gone})
			}
			if !ok || (c.sig.Vector == w.Vector && overlaps) {
				return nil
			}
			m = rest
		}
		return []flowspec.Match{m}
	})
	if changed {
		c.remarks = append(c.remarks, "what "+record.MitigationList([]record.MitigationID{w.Mitigation})+" matched is left out, since a person ended it")
	}
	return left
}

// findOverlappingWithdrawal returns a withdrawal of the attack whose traffic overlaps the matches, or nil if
// there is none.
func (c *signalEvaluation) findOverlappingWithdrawal(matches []flowspec.Match) *record.Withdrawal {
	for _, w := range c.update.Attack.Signatures.Withdrawn {
		if overlapsWithdrawnMatches(matches, &w) && lifecycle.WithdrawalOverlaps(&w, c.sig.Targets) {
			return &w
		}
	}
	return nil
}

// observeWithdrawn returns the decision for a signal that reports only traffic whose mitigation was
// withdrawn (w). It also detaches the attack from its current mitigation, which was started later
// for another vector that the signal no longer reports.
func (c *signalEvaluation) observeWithdrawn(w *record.Withdrawal) decision.Decision {
	why := reason.StaysWithdrawn.Textf("M%d for attack %q was withdrawn: start one manually, or send the attack under another id",
		w.Mitigation, c.sig.AttackID)
	if m, ok := c.s.Mitigation(w.Mitigation); ok {
		why = stillWithdrawnDecision(c.sig, m).Verdict.Reason
	}
	d := c.observeAndDetach(why)
	d.Verdict.Mitigation = w.Mitigation
	return d
}

// linkToWithdrawnMitigation links an attack that no longer has a running mitigation to its most
// recently withdrawn one, and reports whether there is one. Without this link, the attack would be
// forgotten within minutes, together with its withdrawals.
func (c *signalEvaluation) linkToWithdrawnMitigation() bool {
	for _, w := range slices.Backward(c.update.Attack.Signatures.Withdrawn) {
		if _, ok := c.s.Mitigation(w.Mitigation); ok {
			c.update.Attack.Mitigation = w.Mitigation
			return true
		}
	}
	return false
}

// hasOtherVector reports whether the signal has a signature that matches no packet of m.
func (c *signalEvaluation) hasOtherVector(m *record.Mitigation) bool {
	return c.tracksSignatures() &&
		slices.ContainsFunc(c.sig.Signatures, func(g attack.Signature) bool { return len(OverlappingMatches(g.Match, m.AttackMatches())) == 0 })
}

// OverlappingMatches returns the elements of matches that have some packet in common with m.
func OverlappingMatches(m flowspec.Match, matches []flowspec.Match) []flowspec.Match {
	var out []flowspec.Match
	for _, other := range matches {
		if !m.Disjoint(other) {
			out = append(out, other)
		}
	}
	return out
}

// rewriteMatches applies the function rewrite to each signature and each proposed match of the
// signal. It reports whether any match changed and whether any remain. If some remain, it replaces
// c.sig with the rewritten copy.
func (c *signalEvaluation) rewriteMatches(rewrite func(flowspec.Match) []flowspec.Match) (changed, left bool) {
	noting := func(m flowspec.Match) []flowspec.Match {
		out := rewrite(m)
		changed = changed || len(out) != 1 || !out[0].Equal(m)
		left = left || len(out) > 0
		return out
	}
	sig := *c.sig
	sig.Signatures = nil
	for _, g := range c.sig.Signatures {
		parts := noting(g.Match)
		for _, m := range parts {
			part := g
			part.Match = m
			part.AttackShare /= float64(len(parts))
			sig.Signatures = append(sig.Signatures, part)
		}
	}
	if c.sig.Proposal != nil {
		proposal := *c.sig.Proposal
		proposal.Matches = nil
		for _, m := range c.sig.Proposal.Matches {
			proposal.Matches = append(proposal.Matches, noting(m)...)
		}
		sig.Proposal = &proposal
	}
	if left {
		c.sig = &sig
	}
	return changed, left
}

// preventWidening keeps a signal from widening the response to its attack. If an operator withdrew
// the attack's mitigation, it removes that mitigation's targets from the draft. Otherwise it
// removes the addresses that the current mitigation targets but does not act on. If no destination
// remains, it returns the resulting decision and true.
//
// The draft keeps the signal's targets, and lists the removed addresses as unprotected. Later
// signals of the attack therefore find the exclusion in the current mitigation, however their
// targets grow, for as long as the attack has a mitigation.
func preventWidening(p *draft.Draft, s *policy.State, sig *attack.Signal, current, withdrawn *record.Mitigation) (d decision.Decision, nothingLeft bool) {
	switch {
	case withdrawn != nil:
		out := space.Intersect(p.Cut.Pieces, withdrawn.Targets)
		if len(out) == 0 {
			return decision.Decision{}, false
		}
		p.ExcludeDestinations(out, s.Safeguards())
		p.Notes = append(p.Notes, fmt.Sprintf("%s is left out: %s %s M%d for this attack", space.List(out), withdrawn.EndedBy,
			endedByPersonVerb(withdrawn), withdrawn.ID))
		return stillWithdrawnDecision(sig, withdrawn), len(p.Cut.Pieces) == 0
	case current != nil && current.Customer == p.Customer.ID:
		out := newDestinationsWithinTargets(p, current)
		if len(out) == 0 {
			return decision.Decision{}, false
		}
		p.ExcludeDestinations(out, s.Safeguards())
		p.Notes = append(p.Notes, fmt.Sprintf("%s is left out, as it was of M%d: a signal never widens what acts on an attack's targets", space.List(out), current.ID))
		return decision.Refusef(reason.NothingLeft, "M%d acts on nothing of %s, and a further signal of attack %q does not widen it: start one manually",
			current.ID, space.List(p.Targets), sig.AttackID), len(p.Cut.Pieces) == 0
	}
	return decision.Decision{}, false
}

// newDestinationsWithinTargets returns the draft's destinations that the current mitigation targets
// but does not act on, because they used to be protected or an operator withdrew them. It returns
// nil if that mitigation dropped destinations to stay within their limit and the targets have
// changed since. An attack that narrows to the dropped addresses is therefore mitigated.
func newDestinationsWithinTargets(p *draft.Draft, current *record.Mitigation) []netip.Prefix {
	if space.Covered(p.Cut.Pieces, current.Cut.Pieces) || current.Cut.Rounded && !slices.Equal(p.Targets, current.Targets) {
		return nil
	}
	known := space.Intersect(p.Cut.Pieces, current.Targets)
	if len(known) == 0 {
		return nil
	}
	return space.Subtract(known, current.Cut.Pieces)
}
