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
	// MaxExceptionMatches limits the number of matches in an added exception, because collectors
	// check each flow sample against them.
	MaxExceptionMatches = 16
	// maxExceptionLead is how far in the future an exception may start. A later start is probably a
	// mistyped year.
	maxExceptionLead = 365 * 24 * time.Hour
)

// AddExceptionRequest declares traffic legitimate without reference to a mitigation, for example a
// planned transfer.
type AddExceptionRequest struct {
	Targets []netip.Prefix   `level:"6"`
	Matches []flowspec.Match `level:"6"` // matches without a destination
	// Vector is the vector that a detector mistook the traffic for. It is empty for planned
	// traffic.
	Vector attack.Vector `level:"6"`
	// The field From is the start time. The zero value means now.
	From  time.Time `level:"6"`
	Until time.Time `level:"6"`
	// Lifetime is the duration counted from the start. It is an alternative to the field Until.
	Lifetime time.Duration          `level:"6"`
	Bounds   policy.ExceptionBounds `level:"6"`
}

func (*AddExceptionRequest) isRequest() {}

func decideAddException(s *policy.State, r *AddExceptionRequest, e policy.Entry) Decision {
	var vs violations
	vs.checkTargets(r.Targets)
	if len(vs) > 0 {
		return refuseMalformed(vs)
	}
	x := policy.Exception{
		Withdrawal: policy.Withdrawal{Vector: r.Vector, Targets: space.Fewest(r.Targets), Matches: vs.checkExceptionMatches(r)},
		Customer:   vs.checkSoleOwner(s, r.Targets),
		By:         e.By,
		Reason:     e.Reason,
		Number:     nextExceptionNumber(s),
		Bounds:     r.Bounds,
	}
	x.From, x.Until = vs.checkExceptionPeriod(r, e.At)
	if len(vs) > 0 {
		return refuseMalformed(vs)
	}
	why := reason.Excepted.Textf("exception %s is stored: this traffic to %s counts as legitimate from %s until %s",
		x.ID(), space.List(x.Withdrawal.Targets), x.From.Format(time.RFC3339), x.Until.Format(time.RFC3339))
	var running []policy.MitigationID
	for m := range s.ActiveOf(x.Customer) {
		if withdrawalOverlaps(&x.Withdrawal, m.Targets) {
			running = append(running, m.ID)
		}
	}
	if len(running) > 0 {
		why.Text += "; it does not withdraw " + policy.MitigationList(running)
	}
	return Decision{Verdict: policy.Verdict{Kind: policy.Merged, Reason: why}}.withStoredException(s, x, e)
}

// nextExceptionNumber returns a number above the log index and all stored exception numbers, so
// that the number of a removed exception is not reused.
func nextExceptionNumber(s *policy.State) uint64 {
	highest := uint64(s.Index())
	for x := range s.Exceptions(time.Time{}) {
		highest = max(highest, x.Number)
	}
	return highest + 1
}

// checkSoleOwner returns the customer that owns all targets. It adds a violation for each target
// that has no owner or a different one.
func (vs *violations) checkSoleOwner(s *policy.State, targets []netip.Prefix) inventory.CustomerID {
	const fix = "name official addresses of one customer"
	var owner inventory.CustomerID
	for _, t := range targets {
		_, c, ok := s.Owner(t)
		switch {
		case !ok:
			vs.add("targets", fix, "%s is not within a customer's official prefixes", space.Text(t))
		case owner != "" && c.ID != owner:
			vs.add("targets", fix, "the targets belong to two customers, %s and %s", owner, c.ID)
		default:
			owner = c.ID
		}
	}
	return owner
}

// checkExceptionMatches validates the request's matches and returns them in canonical form.
func (vs *violations) checkExceptionMatches(r *AddExceptionRequest) []flowspec.Match {
	if len(r.Matches) == 0 || len(r.Matches) > MaxExceptionMatches {
		vs.add("match", fmt.Sprintf("specify 1 to %d matches", MaxExceptionMatches), "there are %d matches", len(r.Matches))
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
			vs.add("match", "specify source prefixes, or the protocol and port",
				"the exception would cover every packet and disable all automatic mitigation for its targets")
		}
		out = append(out, checked)
	}
	return out
}

// checkExceptionPeriod validates the requested period and returns its start and end in UTC.
func (vs *violations) checkExceptionPeriod(r *AddExceptionRequest, now time.Time) (from, until time.Time) {
	from = cmp.Or(r.From, now).UTC()
	until = cmp.Or(r.Until, from.Add(r.Lifetime)).UTC()
	switch {
	case r.Until.IsZero() == (r.Lifetime == 0):
		vs.add("expires", "specify either an end time or a lifetime", "the request has both an end time and a lifetime, or neither")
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

// isPlannedException reports whether the exception was added for planned traffic, before any
// detector reported it.
func isPlannedException(x *policy.Exception) bool {
	return x.Number != 0 && x.Withdrawal.Vector == ""
}

// resemblesBulkTransfer reports whether v is a vector that detectors may report for legitimate bulk
// traffic.
func resemblesBulkTransfer(v attack.Vector) bool {
	return slices.Contains([]attack.Vector{
		attack.VectorUDPFlood, attack.VectorTCPFlood, attack.VectorACKFlood, attack.VectorFragmentFlood,
		attack.VectorGREFlood, attack.VectorESPFlood, attack.VectorUnknown,
	}, v)
}

// plannedExceptionMatches returns the matches of a planned exception that apply to vector v. An
// exception for a transfer must not admit amplification or a SYN flood. For such vectors, a match
// therefore applies only if it specifies a source port, TCP flags, or a protocol other than TCP and
// UDP.
func plannedExceptionMatches(x *policy.Exception, v attack.Vector) []flowspec.Match {
	if resemblesBulkTransfer(v) {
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
