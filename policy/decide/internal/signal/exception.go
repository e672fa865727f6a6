package signal

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// exceptionInEffect reports whether the exception has started and the signal's traffic is within
// the exception's rate bounds.
func (c *signalEvaluation) exceptionInEffect(x *record.Exception) bool {
	if c.e.At.Before(x.From) || slices.Contains(c.sig.ExceededExceptions, x.ID()) {
		return false
	}
	share := lifecycle.ExceptedShare(x, c.sig)
	bits := cmp.Or(c.sig.BitsPerSecond, 8*c.sig.MeanLength()*c.sig.PacketsPerSecond)
	tooManyBits := x.Bounds.BitsPerSecond > 0 && share*bits > x.Bounds.BitsPerSecond
	tooManyPackets := x.Bounds.PacketsPerSecond > 0 && share*c.sig.PacketsPerSecond > x.Bounds.PacketsPerSecond
	return !tooManyBits && !tooManyPackets
}

// exceptionApplies reports whether the exception is in effect, overlaps the signal's targets, and
// still concerns an official prefix of its customer.
func exceptionApplies(x *record.Exception, c *signalEvaluation) bool {
	if !lifecycle.WithdrawalOverlaps(&x.Withdrawal, c.sig.Targets) || !c.exceptionInEffect(x) {
		return false
	}
	if x.Customer == record.UnassignedID {
		return c.s.TargetsUnassigned(c.sig.Targets)
	}
	customer, ok := c.s.Customer(x.Customer)
	return ok && slices.ContainsFunc(customer.Official, x.Withdrawal.Targets[0].Overlaps)
}

// removeExceptedMatches removes legitimate traffic from the matches of a signal whose targets lie
// within an exception. It returns a decision and true if no match remains.
func (c *signalEvaluation) removeExceptedMatches() (decision.Decision, bool) {
	if !c.tracksSignatures() || c.sig.RenewOnly || c.sig.Doubtful {
		return decision.Decision{}, false
	}
	for x := range c.s.Exceptions(c.e.At) {
		if !exceptionApplies(x, c) || !draft.TargetsWithin(space.Outermost(c.sig.Targets), x.Withdrawal.Targets) {
			continue
		}
		w := x.Withdrawal
		w.Matches = lifecycle.ExceptedMatches(x, c.sig)
		// Without a vector, only the excepted traffic is removed from an overlapping match, not the
		// whole match. Days after the withdrawal, such a match may describe a new attack.
		w.Vector = ""
		if !c.excludeWithdrawnMatches(&w) {
			return c.observeAndDetach(lifecycle.ExceptionReason(x)), true
		}
	}
	return decision.Decision{}, false
}

// removeExceptedTargets removes the destinations at which the draft would still match traffic that
// an exception declares legitimate. It returns a decision and true if no destination remains. A
// coarse rule against a different attack vector keeps its destinations, because its match cannot be
// narrowed and the target is under attack.
func (c *signalEvaluation) removeExceptedTargets() (decision.Decision, bool) {
	p := c.draft
	for x := range c.s.Exceptions(c.e.At) {
		w := &x.Withdrawal
		if x.Customer != p.Customer.ID || !c.exceptionInEffect(x) {
			continue
		}
		overlaps := slices.ContainsFunc(p.Variants, func(m flowspec.Match) bool {
			return len(OverlappingMatches(m, lifecycle.ExceptedMatches(x, c.sig))) > 0
		})
		precise := len(c.selection.Signatures) > 0 || c.selection.Proposed
		mayBePlanned := lifecycle.IsPlannedException(x) && lifecycle.ResemblesBulkTransfer(p.Vector)
		sameVector := mayBePlanned || p.Vector == w.Vector
		sameTraffic := precise || sameVector || attack.NearlyCovers(w.Matches, p.Variants)
		if !overlaps || !sameTraffic {
			continue
		}
		p.Excepted = append(p.Excepted, w.Targets...)
		out := space.Intersect(p.Cut.Pieces, w.Targets)
		if len(out) == 0 {
			continue
		}
		p.ExcludeDestinations(out, c.s.Safeguards())
		if len(p.Cut.Pieces) == 0 {
			return c.observeAndDetach(lifecycle.ExceptionReason(x)), true
		}
		p.Notes = append(p.Notes, fmt.Sprintf("%s is left out: its traffic was declared legitimate (%s)", space.List(out), x.ID()))
	}
	return decision.Decision{}, false
}
