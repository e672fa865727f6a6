package lifecycle

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// MaxExceptionLifetime limits how long a forgotten exception can leave its traffic unfiltered.
	MaxExceptionLifetime = 90 * 24 * time.Hour
	// MaxExceptions limits the number of stored exceptions, because every signal is checked against
	// each of them.
	MaxExceptions = 1000
)

// RemoveExceptionRequest removes an exception. An exception that was created by withdrawing a
// mitigation is identified by the field ID, and one from an AddExceptionRequest by the field
// Number.
type RemoveExceptionRequest struct {
	ID     record.MitigationID `level:"5"`
	Number uint64              `level:"6"`
}

// IsRequest marks the type as a request.
func (*RemoveExceptionRequest) IsRequest() {}

func exceptionRemoval(id record.MitigationID, number uint64) *policy.PutException {
	return &policy.PutException{Exception: record.Exception{Withdrawal: record.Withdrawal{Mitigation: id}, Number: number}}
}

// WithStoredException adds to d the changes that store the exception x and delete the expired ones,
// and returns the result. It returns a refusal if MaxExceptions is reached.
func WithStoredException(d decision.Decision, s *policy.State, x record.Exception, e policy.Entry) decision.Decision {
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
		return decision.Refusef(reason.TooLarge, "there are %d exceptions, which is the maximum: remove some first", held)
	}
	d.Changes = append(d.Changes, &policy.PutException{Exception: x})
	return d
}

// DecideRemoveException evaluates a RemoveExceptionRequest.
func DecideRemoveException(s *policy.State, r *RemoveExceptionRequest, e policy.Entry) decision.Decision {
	removal := exceptionRemoval(r.ID, r.Number)
	id := removal.Exception.ID()
	for x := range s.Exceptions(e.At) {
		if x.ID() == id {
			why := reason.Withdrawn.Textf("exception %s is removed: policies may act on its traffic in a new attack", id)
			return decision.Decision{Verdict: record.Verdict{Kind: record.Ended, Reason: why}, Changes: []policy.Change{removal}}
		}
	}
	return decision.Refusef(reason.UnknownException, "there is no exception %s: tidegate mitigation exception list shows all exceptions", id)
}

// ExceptedShare estimates the fraction of a signal's rate that belongs to the exception's traffic.
// A flood on other ports does not count, and a flood on several addresses is assumed to be spread
// evenly.
func ExceptedShare(x *record.Exception, sig *attack.Signal) float64 {
	targets := space.Outermost(sig.Targets)
	ofTargets := space.SizeOf(space.Intersect(targets, x.Withdrawal.Targets)) / space.SizeOf(targets)
	if ofTargets == 0 || (len(sig.Signatures) == 0 && sig.Proposal == nil) {
		return ofTargets
	}
	// A flood on the excepted ports counts even if it also has other sources and packet lengths.
	inside := func(m flowspec.Match) bool {
		return slices.ContainsFunc(x.Withdrawal.Matches, func(excepted flowspec.Match) bool {
			onPorts := WithoutComponent(WithoutComponent(excepted, flowspec.SourcePrefix), flowspec.PacketLength)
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

// ExceptedMatches returns the matches of the exception that apply to the signal. Unspecific matches
// do not apply to the signatures of another vector: an exception for all UDP must not admit NTP
// amplification.
func ExceptedMatches(x *record.Exception, sig *attack.Signal) []flowspec.Match {
	if IsPlannedException(x) {
		return matchesOfSources(plannedExceptionMatches(x, sig.Vector), sig)
	}
	if len(sig.Signatures) == 0 || sig.Vector == x.Withdrawal.Vector {
		return x.Withdrawal.Matches
	}
	return slices.DeleteFunc(slices.Clone(x.Withdrawal.Matches), attack.Unspecific)
}

// matchesOfSources returns the matches that admit at least one of the sources that the signal names.
// It returns all if the signal names none, or comes from a collector, which compares the flows itself.
func matchesOfSources(matches []flowspec.Match, sig *attack.Signal) []flowspec.Match {
	if len(sig.SourcePrefixes) == 0 || IsCollectorAttack(sig.AttackID) {
		return matches
	}
	return slices.DeleteFunc(slices.Clone(matches), func(m flowspec.Match) bool {
		source, ok := m.Component(flowspec.SourcePrefix)
		return ok && !slices.ContainsFunc(sig.SourcePrefixes, source.Prefix.Overlaps)
	})
}

// ExceptionReason returns the reason for starting no rule against traffic that x declares
// legitimate.
func ExceptionReason(x *record.Exception) reason.Reason {
	return reason.Excepted.Textf("no rule: %s declared this traffic legitimate until %s (tidegate mitigation exception remove %s)",
		x.By, x.Until.UTC().Format(time.RFC3339), x.ID())
}

// IsPlannedException reports whether the exception was added for planned traffic, before any
// detector reported it.
func IsPlannedException(x *record.Exception) bool {
	return x.Number != 0 && x.Withdrawal.Vector == ""
}

// ResemblesBulkTransfer reports whether v is a vector that detectors may report for legitimate bulk
// traffic.
func ResemblesBulkTransfer(v attack.Vector) bool {
	return slices.Contains([]attack.Vector{
		attack.VectorUDPFlood, attack.VectorTCPFlood, attack.VectorACKFlood, attack.VectorFragmentFlood,
		attack.VectorGREFlood, attack.VectorESPFlood, attack.VectorUnknown,
	}, v)
}

// plannedExceptionMatches returns the matches of a planned exception that apply to vector v. An
// exception for a transfer must not admit amplification or a SYN flood. For such vectors, a match
// therefore applies only if it specifies a source port, TCP flags, or a protocol other than TCP and
// UDP.
func plannedExceptionMatches(x *record.Exception, v attack.Vector) []flowspec.Match {
	if ResemblesBulkTransfer(v) {
		return x.Withdrawal.Matches
	}
	return slices.DeleteFunc(slices.Clone(x.Withdrawal.Matches), func(m flowspec.Match) bool {
		_, namesSourcePort := m.Component(flowspec.SourcePort)
		_, namesFlags := m.Component(flowspec.TCPFlags)
		const tcp, udp = 6, 17
		namesOtherProtocol := m.Disjoint(flowspec.Match{Family: m.Family, Components: []flowspec.Component{flowspec.Proto(tcp, udp)}})
		return !namesSourcePort && !namesFlags && !namesOtherProtocol
	})
}

// WithoutComponent returns a copy of m without the component of type t.
func WithoutComponent(m flowspec.Match, t flowspec.ComponentType) flowspec.Match {
	m.Components = slices.DeleteFunc(slices.Clone(m.Components), func(c flowspec.Component) bool { return c.Type == t })
	return m
}

// NewWithdrawalRecord returns the record that describes the traffic of m after a person has
// withdrawn it.
func NewWithdrawalRecord(m *record.Mitigation) record.Withdrawal {
	return record.Withdrawal{Mitigation: m.ID, Vector: m.Vector, Targets: space.Fewest(m.Targets), Matches: m.AttackMatches()}
}

// WithdrawalOverlaps reports whether the targets of w intersect the given targets.
func WithdrawalOverlaps(w *record.Withdrawal, targets []netip.Prefix) bool {
	return len(space.Intersect(space.Outermost(targets), w.Targets)) > 0
}
