package decide

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// maxExceptionLifetime limits how long a forgotten exception can leave its traffic unfiltered.
	maxExceptionLifetime = 90 * 24 * time.Hour
	// MaxExceptions limits the number of stored exceptions, because every signal is checked against
	// each of them.
	MaxExceptions = 1000
)

// RemoveExceptionRequest removes an exception. An exception that was created by withdrawing a
// mitigation is identified by the field ID, and one from an AddExceptionRequest by the field
// Number.
type RemoveExceptionRequest struct {
	ID     policy.MitigationID `level:"5"`
	Number uint64              `level:"6"`
}

func (*RemoveExceptionRequest) isRequest() {}

func exceptionRemoval(id policy.MitigationID, number uint64) *policy.PutException {
	return &policy.PutException{Exception: policy.Exception{Withdrawal: policy.Withdrawal{Mitigation: id}, Number: number}}
}

// withException adds to d, the decision that withdraws m, an exception that declares the traffic of
// m legitimate, and returns the result. It returns a refusal if the duration is invalid or m
// matches every packet.
func (d Decision) withException(s *policy.State, m *policy.Mitigation, r *WithdrawRequest, e policy.Entry) Decision {
	lifetime := r.LegitimateFor
	if lifetime < 0 || lifetime > maxExceptionLifetime {
		var vs violations
		vs.add("legitimate_for", "write a duration of up to 90 days", "the duration %s is out of range", reason.Span(lifetime))
		return refuseMalformed(vs)
	}
	if slices.ContainsFunc(m.AttackMatches(), func(match flowspec.Match) bool { return len(match.Components) == 0 }) {
		return refusef(reason.TooVague, "M%d matches every packet to %s, so an exception would disable all automatic mitigation there: "+
			"withdraw it without --legitimate",
			m.ID, space.List(m.Targets))
	}
	x := policy.Exception{Withdrawal: newWithdrawalRecord(m), Customer: m.Customer, Until: e.At.Add(lifetime), By: e.By, Reason: e.Reason, Bounds: r.Bounds}
	d.Verdict.Reason.Text += "; its traffic counts as legitimate until " + x.Until.UTC().Format(time.RFC3339)
	return d.withStoredException(s, x, e)
}

// withStoredException adds to d the changes that store the exception x and delete the expired ones,
// and returns the result. It returns a refusal if MaxExceptions is reached.
func (d Decision) withStoredException(s *policy.State, x policy.Exception, e policy.Entry) Decision {
	held := 0
	for old := range s.Exceptions(time.Time{}) {
		// The zero time also yields the expired exceptions.
		if old.Until.After(e.At) {
			held++
		} else {
			d.Changes = append(d.Changes, exceptionRemoval(old.Withdrawal.Mitigation, old.Number))
		}
	}
	if held >= MaxExceptions {
		return refusef(reason.TooLarge, "there are %d exceptions, which is the maximum: remove some first", held)
	}
	d.Changes = append(d.Changes, &policy.PutException{Exception: x})
	return d
}

func decideRemoveException(s *policy.State, r *RemoveExceptionRequest, e policy.Entry) Decision {
	removal := exceptionRemoval(r.ID, r.Number)
	id := removal.Exception.ID()
	for x := range s.Exceptions(e.At) {
		if x.ID() == id {
			why := reason.Withdrawn.Textf("exception %s is removed: policies may act on its traffic in a new attack", id)
			return Decision{Verdict: policy.Verdict{Kind: policy.Ended, Reason: why}, Changes: []policy.Change{removal}}
		}
	}
	return refusef(reason.UnknownException, "there is no exception %s: tidegate mitigation exception list shows all exceptions", id)
}

// exceptionInEffect reports whether the exception has started and the signal's traffic is within
// the exception's rate bounds.
func (c *signalEvaluation) exceptionInEffect(x *policy.Exception) bool {
	if c.e.At.Before(x.From) || slices.Contains(c.sig.ExceededExceptions, x.ID()) {
		return false
	}
	share := exceptedShare(x, c.sig)
	bits := cmp.Or(c.sig.BitsPerSecond, 8*c.sig.MeanLength()*c.sig.PacketsPerSecond)
	tooManyBits := x.Bounds.BitsPerSecond > 0 && share*bits > x.Bounds.BitsPerSecond
	tooManyPackets := x.Bounds.PacketsPerSecond > 0 && share*c.sig.PacketsPerSecond > x.Bounds.PacketsPerSecond
	return !tooManyBits && !tooManyPackets
}

// exceptedShare estimates the fraction of a signal's rate that belongs to the exception's traffic.
// A flood on other ports does not count, and a flood on several addresses is assumed to be spread
// evenly.
func exceptedShare(x *policy.Exception, sig *attack.Signal) float64 {
	targets := space.Outermost(sig.Targets)
	ofTargets := space.SizeOf(space.Intersect(targets, x.Withdrawal.Targets)) / space.SizeOf(targets)
	if ofTargets == 0 || (len(sig.Signatures) == 0 && sig.Proposal == nil) {
		return ofTargets
	}
	// A flood on the excepted ports counts even if it also has other sources and packet lengths.
	inside := func(m flowspec.Match) bool {
		return slices.ContainsFunc(x.Withdrawal.Matches, func(excepted flowspec.Match) bool {
			onPorts := withoutComponent(withoutComponent(excepted, flowspec.SourcePrefix), flowspec.PacketLength)
			return !m.Disjoint(excepted) && attack.NearlyCovers([]flowspec.Match{onPorts}, []flowspec.Match{m})
		})
	}
	if sig.Proposal != nil && slices.ContainsFunc(sig.Proposal.Matches, inside) {
		return ofTargets
	}
	ofMatches := 0.0
	for _, g := range sig.Signatures {
		if inside(g.Match) {
			ofMatches += cmp.Or(g.AttackShare, 1)
		}
	}
	return ofTargets * min(ofMatches, 1)
}

// exceptionApplies reports whether the exception is in effect, overlaps the signal's targets, and
// still concerns an official prefix of its customer.
func exceptionApplies(x *policy.Exception, c *signalEvaluation) bool {
	if !withdrawalOverlaps(&x.Withdrawal, c.sig.Targets) || !c.exceptionInEffect(x) {
		return false
	}
	if x.Customer == policy.UnassignedID {
		return c.s.TargetsUnassigned(c.sig.Targets)
	}
	customer, ok := c.s.Customer(x.Customer)
	return ok && slices.ContainsFunc(customer.Official, x.Withdrawal.Targets[0].Overlaps)
}

// exceptedMatches returns the matches of the exception that apply to the signal. Unspecific matches
// do not apply to the signatures of another vector: an exception for all UDP must not admit NTP
// amplification.
func exceptedMatches(x *policy.Exception, sig *attack.Signal) []flowspec.Match {
	if isPlannedException(x) {
		return plannedExceptionMatches(x, sig.Vector)
	}
	if len(sig.Signatures) == 0 || sig.Vector == x.Withdrawal.Vector {
		return x.Withdrawal.Matches
	}
	return slices.DeleteFunc(slices.Clone(x.Withdrawal.Matches), attack.Unspecific)
}

// removeExceptedMatches removes legitimate traffic from the matches of a signal whose targets lie
// within an exception. It returns a decision and true if no match remains.
func (c *signalEvaluation) removeExceptedMatches() (Decision, bool) {
	if !c.tracksSignatures() || c.sig.RenewOnly || c.sig.Doubtful {
		return Decision{}, false
	}
	for x := range c.s.Exceptions(c.e.At) {
		if !exceptionApplies(x, c) || !targetsWithin(space.Outermost(c.sig.Targets), x.Withdrawal.Targets) {
			continue
		}
		w := x.Withdrawal
		w.Matches = exceptedMatches(x, c.sig)
		// Without a vector, only the excepted traffic is removed from an overlapping match, not the
		// whole match. Days after the withdrawal, such a match may describe a new attack.
		w.Vector = ""
		if !c.excludeWithdrawnMatches(&w) {
			return c.observeAndDetach(exceptionReason(x)), true
		}
	}
	return Decision{}, false
}

// removeExceptedTargets removes the destinations at which the draft would still match traffic that
// an exception declares legitimate. It returns a decision and true if no destination remains. A
// coarse rule against a different attack vector keeps its destinations, because its match cannot be
// narrowed and the target is under attack.
func (c *signalEvaluation) removeExceptedTargets() (Decision, bool) {
	p := c.draft
	for x := range c.s.Exceptions(c.e.At) {
		w := &x.Withdrawal
		if x.Customer != p.customer.ID || !c.exceptionInEffect(x) {
			continue
		}
		overlaps := slices.ContainsFunc(p.variants, func(m flowspec.Match) bool { return len(overlappingMatches(m, exceptedMatches(x, c.sig))) > 0 })
		precise := len(c.selection.signatures) > 0 || c.selection.proposed
		mayBePlanned := isPlannedException(x) && resemblesBulkTransfer(p.vector)
		sameVector := mayBePlanned || p.vector == w.Vector
		sameTraffic := precise || sameVector || attack.NearlyCovers(w.Matches, p.variants)
		if !overlaps || !sameTraffic {
			continue
		}
		p.excepted = append(p.excepted, w.Targets...)
		out := space.Intersect(p.cut.Pieces, w.Targets)
		if len(out) == 0 {
			continue
		}
		p.excludeDestinations(out, c.s.Safeguards())
		if len(p.cut.Pieces) == 0 {
			return c.observeAndDetach(exceptionReason(x)), true
		}
		p.notes = append(p.notes, fmt.Sprintf("%s is left out: its traffic was declared legitimate (%s)", space.List(out), x.ID()))
	}
	return Decision{}, false
}

// excludeExceptedTargets removes the addresses covered by an exception from a draft whose targets
// were aggregated. It returns false if the removal leaves no destination, or leaves the draft with
// destinations dropped to stay within the limit on their number.
func (p *draft) excludeExceptedTargets(s *policy.State) bool {
	out := space.Intersect(p.cut.Pieces, space.Fewest(p.excepted))
	if len(out) == 0 {
		return true
	}
	p.excludeDestinations(out, s.Safeguards())
	return len(p.cut.Pieces) > 0 && !p.cut.Rounded
}

func exceptionReason(x *policy.Exception) reason.Reason {
	return reason.Excepted.Textf("no rule: %s declared this traffic legitimate until %s (tidegate mitigation exception remove %s)",
		x.By, x.Until.UTC().Format(time.RFC3339), x.ID())
}
