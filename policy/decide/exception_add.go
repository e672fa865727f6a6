package decide

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// MaxExceptionMatches bounds the matches of an added exception, since collectors hold each sample against them.
	MaxExceptionMatches = 16
	// maxExceptionLead is how far ahead an exception may start. A later start is probably a mistyped year.
	maxExceptionLead = 365 * 24 * time.Hour
)

// AddExceptionRequest declares traffic legitimate that has no mitigation, such as a planned transfer.
type AddExceptionRequest struct {
	Targets  []netip.Prefix         `level:"6"`
	Matches  []flowspec.Match       `level:"6"` // without a destination
	Vector   attack.Vector          `level:"6"` // that a detector took the traffic for; empty for planned traffic
	From     time.Time              `level:"6"` // zero: at once
	Until    time.Time              `level:"6"`
	Lifetime time.Duration          `level:"6"` // from the start, instead of Until
	Bounds   policy.ExceptionBounds `level:"6"`
}

func (*AddExceptionRequest) isRequest() {}

func decideAddException(s *policy.State, r *AddExceptionRequest, e policy.Entry) Decision {
	var vs violations
	vs.targets(r.Targets)
	if len(vs) > 0 {
		return malformed(vs)
	}
	x := policy.Exception{
		Withdrawal: policy.Withdrawal{Vector: r.Vector, Targets: space.Fewest(r.Targets), Matches: vs.exceptionMatches(r)},
		Customer:   vs.soleOwner(s, r.Targets),
		By:         e.By,
		Reason:     e.Reason,
		Number:     nextExceptionNumber(s),
		Bounds:     r.Bounds,
	}
	x.From, x.Until = vs.exceptionPeriod(r, e.At)
	if len(vs) > 0 {
		return malformed(vs)
	}
	why := reason.Excepted.Textf("exception %s is stored: this traffic to %s counts as legitimate from %s until %s",
		x.ID(), space.List(x.Withdrawal.Targets), x.From.Format(time.RFC3339), x.Until.Format(time.RFC3339))
	var running []policy.MitigationID
	for m := range s.ActiveOf(x.Customer) {
		if withdrawalConcerns(&x.Withdrawal, m.Targets) {
			running = append(running, m.ID)
		}
	}
	if len(running) > 0 {
		why.Text += "; it does not withdraw " + policy.MitigationList(running)
	}
	return Decision{Verdict: policy.Verdict{Kind: policy.Merged, Reason: why}}.storingException(s, x, e)
}

// nextExceptionNumber follows the log index, so that the number of a removed exception is not used again.
func nextExceptionNumber(s *policy.State) uint64 {
	highest := uint64(s.Index())
	for x := range s.Exceptions(time.Time{}) {
		highest = max(highest, x.Number)
	}
	return highest + 1
}

// soleOwner returns the customer that owns all targets.
func (vs *violations) soleOwner(s *policy.State, targets []netip.Prefix) inventory.CustomerID {
	const fix = "name official addresses of one customer"
	var owner inventory.CustomerID
	for _, t := range targets {
		_, c, ok := s.Owner(t)
		switch {
		case !ok:
			vs.add("targets", fix, "%s is not within a customer's official prefixes", space.Text(t))
		case owner != "" && c.ID != owner:
			vs.add("targets", fix, "they belong to %s and to %s", owner, c.ID)
		default:
			owner = c.ID
		}
	}
	return owner
}

// exceptionMatches returns the request's matches in their canonical form.
func (vs *violations) exceptionMatches(r *AddExceptionRequest) []flowspec.Match {
	if len(r.Matches) == 0 || len(r.Matches) > MaxExceptionMatches {
		vs.add("match", fmt.Sprintf("write 1 to %d", MaxExceptionMatches), "there are %d matches", len(r.Matches))
		return nil
	}
	var out []flowspec.Match
	for _, m := range r.Matches {
		checked, found := validateStart(&StartRequest{Targets: r.Targets, Match: m, Action: attack.Action{Kind: attack.Discard}})
		if len(found) > 0 {
			*vs = append(*vs, found...)
			return nil
		}
		narrows := func(c flowspec.Component) bool { return c.Type != flowspec.SourcePrefix || c.Prefix.Bits() > 0 }
		if !slices.ContainsFunc(checked.Components, narrows) {
			vs.add("match", "name the senders, or the protocol and port", "the exception would cover every packet, and end all defence of its targets")
		}
		out = append(out, checked)
	}
	return out
}

// exceptionPeriod returns when the exception starts and ends.
func (vs *violations) exceptionPeriod(r *AddExceptionRequest, now time.Time) (from, until time.Time) {
	from = cmp.Or(r.From, now).UTC()
	until = cmp.Or(r.Until, from.Add(r.Lifetime)).UTC()
	switch {
	case r.Until.IsZero() == (r.Lifetime == 0):
		vs.add("expires", "give an end or a lifetime", "exactly one of the two is required")
	case !until.After(from):
		vs.add("expires", "write a later time", "the end is not after the start")
	case !until.After(now):
		vs.add("expires", "write a later time", "the end is in the past")
	case until.Sub(from) > maxExceptionLifetime:
		vs.add("expires", "write an earlier time", "an exception lasts at most 90 days")
	case from.Sub(now) > maxExceptionLead:
		vs.add("starts", "check the year", "the start is more than a year ahead")
	}
	return from, until
}

// isPlanned reports whether the exception was added before any detector reported its traffic.
func isPlanned(x *policy.Exception) bool {
	return x.Number != 0 && x.Withdrawal.Vector == ""
}

// resemblesTransfer reports whether detectors give this name to legitimate bulk traffic.
func resemblesTransfer(v attack.Vector) bool {
	return slices.Contains([]attack.Vector{
		attack.VectorUDPFlood, attack.VectorTCPFlood, attack.VectorACKFlood, attack.VectorFragmentFlood,
		attack.VectorGREFlood, attack.VectorESPFlood, attack.VectorUnknown,
	}, v)
}

// plannedMatches returns the matches of a planned exception that hold against a vector. An exception for a transfer must not let
// amplification or a SYN flood in, so against these only a match holds that names their source port, TCP flags or protocol.
func plannedMatches(x *policy.Exception, v attack.Vector) []flowspec.Match {
	if resemblesTransfer(v) {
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
