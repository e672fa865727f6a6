package manual

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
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
	Bounds   record.ExceptionBounds `level:"6"`
}

// IsRequest marks the type as a request.
func (*AddExceptionRequest) IsRequest() {}

// DecideAddException evaluates an AddExceptionRequest.
func DecideAddException(s *policy.State, r *AddExceptionRequest, e policy.Entry) decision.Decision {
	var vs decision.Violations
	vs.CheckTargets(r.Targets)
	if len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	x := record.Exception{
		Withdrawal: record.Withdrawal{Vector: r.Vector, Targets: space.Fewest(r.Targets), Matches: checkExceptionMatches(&vs, r)},
		Customer:   checkSoleOwner(&vs, s, r.Targets),
		By:         e.By,
		Reason:     e.Reason,
		Number:     nextExceptionNumber(s),
		Bounds:     r.Bounds,
	}
	x.From, x.Until = checkExceptionPeriod(&vs, r, e.At)
	if len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	why := reason.Excepted.Textf("exception %s is stored: this traffic to %s counts as legitimate from %s until %s",
		x.ID(), space.List(x.Withdrawal.Targets), x.From.Format(time.RFC3339), x.Until.Format(time.RFC3339))
	var running []record.MitigationID
	for m := range s.ActiveOf(x.Customer) {
		if lifecycle.WithdrawalOverlaps(&x.Withdrawal, m.Targets) {
			running = append(running, m.ID)
		}
	}
	if len(running) > 0 {
		why.Text += "; it does not withdraw " + record.MitigationList(running)
	}
	return lifecycle.WithStoredException(decision.Decision{Verdict: record.Verdict{Kind: record.Merged, Reason: why}}, s, x, e)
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
func checkSoleOwner(vs *decision.Violations, s *policy.State, targets []netip.Prefix) inventory.CustomerID {
	const fix = "name official addresses of one customer"
	var owner inventory.CustomerID
	for _, t := range targets {
		_, c, ok := s.Owner(t)
		switch {
		case !ok:
			vs.Add("targets", fix, "%s is not within a customer's official prefixes", space.Text(t))
		case owner != "" && c.ID != owner:
			vs.Add("targets", fix, "the targets belong to two customers, %s and %s", owner, c.ID)
		default:
			owner = c.ID
		}
	}
	return owner
}

// checkExceptionMatches validates the request's matches and returns them in canonical form.
func checkExceptionMatches(vs *decision.Violations, r *AddExceptionRequest) []flowspec.Match {
	if len(r.Matches) == 0 || len(r.Matches) > MaxExceptionMatches {
		vs.Add("match", fmt.Sprintf("specify 1 to %d matches", MaxExceptionMatches), "there are %d matches", len(r.Matches))
		return nil
	}
	var out []flowspec.Match
	for _, m := range r.Matches {
		checked, found := lifecycle.ValidateStart(&lifecycle.StartRequest{Targets: r.Targets, Match: m, Action: attack.Action{Kind: attack.Discard}})
		if len(found) > 0 {
			*vs = append(*vs, found...)
			return nil
		}
		narrows := func(c flowspec.Component) bool { return c.Type != flowspec.SourcePrefix || c.Prefix.Bits() > 0 }
		if !slices.ContainsFunc(checked.Components, narrows) {
			vs.Add("match", "specify source prefixes, or the protocol and port",
				"the exception would cover every packet and disable all automatic mitigation for its targets")
		}
		out = append(out, checked)
	}
	return out
}

// checkExceptionPeriod validates the requested period and returns its start and end in UTC.
func checkExceptionPeriod(vs *decision.Violations, r *AddExceptionRequest, now time.Time) (from, until time.Time) {
	from = cmp.Or(r.From, now).UTC()
	until = cmp.Or(r.Until, from.Add(r.Lifetime)).UTC()
	switch {
	case r.Until.IsZero() == (r.Lifetime == 0):
		vs.Add("expires", "specify either an end time or a lifetime", "the request has both an end time and a lifetime, or neither")
	case !until.After(from):
		vs.Add("expires", "write a later time", "the end is not after the start")
	case !until.After(now):
		vs.Add("expires", "write a later time", "the end is in the past")
	case until.Sub(from) > lifecycle.MaxExceptionLifetime:
		vs.Add("expires", "write an earlier time", "an exception lasts at most 90 days")
	case from.Sub(now) > maxExceptionLead:
		vs.Add("starts", "check the year", "the start is more than a year ahead")
	}
	return from, until
}

// withException adds to d, the decision that withdraws m, an exception that declares the traffic of
// m legitimate, and returns the result. It returns a refusal if the duration is invalid or m
// matches every packet.
func withException(d decision.Decision, s *policy.State, m *record.Mitigation, r *WithdrawRequest, e policy.Entry) decision.Decision {
	lifetime := r.LegitimateFor
	if lifetime < 0 || lifetime > lifecycle.MaxExceptionLifetime {
		var vs decision.Violations
		vs.Add("legitimate_for", "write a duration of up to 90 days", "the duration %s is out of range", reason.Span(lifetime))
		return decision.RefuseMalformed(vs)
	}
	if slices.ContainsFunc(m.AttackMatches(), func(match flowspec.Match) bool { return len(match.Components) == 0 }) {
		return decision.Refusef(reason.TooVague, "M%d matches every packet to %s, so an exception would disable all automatic mitigation there: "+
			"withdraw it without --legitimate",
			m.ID, space.List(m.Targets))
	}
	x := record.Exception{Withdrawal: lifecycle.NewWithdrawalRecord(m), Customer: m.Customer, Until: e.At.Add(lifetime), By: e.By, Reason: e.Reason, Bounds: r.Bounds}
	d.Verdict.Reason.Text += "; its traffic counts as legitimate until " + x.Until.UTC().Format(time.RFC3339)
	return lifecycle.WithStoredException(d, s, x, e)
}
