package policy

import (
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

const (
	// DefaultExceptionLifetime is long enough for a weekly event to recur, and for baselines to learn it.
	DefaultExceptionLifetime = 7 * 24 * time.Hour
	// maxExceptionLifetime bounds how long a forgotten exception leaves a signature undefended.
	maxExceptionLifetime = 90 * 24 * time.Hour
	// maxExceptions bounds the exceptions that each signal is held against.
	maxExceptions = 1000
)

// Exception is traffic that an operator declared legitimate by withdrawing its mitigation. It holds for every attack ID and
// detector, until it expires.
type Exception struct {
	Withdrawal Withdrawal           `level:"5"`
	Customer   inventory.CustomerID `level:"5"`
	Until      time.Time            `level:"5"` // zero: the exception is removed
	By         Principal            `level:"5"`
	Reason     string               `level:"5"`
}

// PutException adds, replaces or removes an exception.
type PutException struct {
	Exception Exception `level:"5"`
}

func (*PutException) isChange() {}
func (*PutException) isRecord() {}

func (c *PutException) auditObject() string {
	return fmt.Sprintf("Exception/M%d", c.Exception.Withdrawal.Mitigation)
}

// RemoveExceptionRequest removes the exception that the withdrawal of a mitigation stored.
type RemoveExceptionRequest struct {
	ID MitigationID `level:"5"`
}

func (*RemoveExceptionRequest) isRequest() {}

// Exceptions yields the exceptions that hold at a time, the oldest first.
func (s *State) Exceptions(at time.Time) iter.Seq[*Exception] {
	return func(yield func(*Exception) bool) {
		for c := range s.exceptions.Values() {
			if c.Exception.Until.After(at) && !yield(&c.Exception) {
				return
			}
		}
	}
}

// HasException reports whether the exception that the withdrawal of a mitigation stored still holds.
func (s *State) HasException(id MitigationID) bool {
	c, ok := s.exceptions.Get(table.NumberKey(uint64(id)))
	return ok && c.Exception.Until.After(s.at)
}

func (s *State) putException(c *PutException) error {
	if c == nil || c.Exception.Withdrawal.Mitigation == 0 {
		return fmt.Errorf("cannot store an exception without its mitigation: %w", ErrBadChange)
	}
	key := table.NumberKey(uint64(c.Exception.Withdrawal.Mitigation))
	if c.Exception.Until.IsZero() {
		s.exceptions.Remove(key)
	} else {
		s.exceptions.Set(key, c)
	}
	return nil
}

func removalOfException(id MitigationID) *PutException {
	return &PutException{Exception{Withdrawal: Withdrawal{Mitigation: id}}}
}

// withException adds an exception for the traffic of m to its withdrawal, and clears away those that have expired.
func (d Decision) withException(s *State, m *Mitigation, lifetime time.Duration, e Entry) Decision {
	if lifetime < 0 || lifetime > maxExceptionLifetime {
		var vs violations
		vs.add("legitimate_for", "write a duration of up to 90 days", "%s is not permitted", reason.Span(lifetime))
		return malformed(vs)
	}
	if slices.ContainsFunc(m.matches(), func(match flowspec.Match) bool { return len(match.Components) == 0 }) {
		return refusef(reason.TooVague, "M%d takes every packet to %s, so an exception would end all defence there: withdraw it without --legitimate",
			m.ID, space.List(m.Targets))
	}
	held := 0
	for c := range s.exceptions.Values() {
		if c.Exception.Until.After(e.At) {
			held++
		} else {
			d.Changes = append(d.Changes, removalOfException(c.Exception.Withdrawal.Mitigation))
		}
	}
	if held >= maxExceptions {
		return refusef(reason.TooLarge, "there are %d exceptions, the most that is kept: remove some, or withdraw without --legitimate", held)
	}
	x := Exception{Withdrawal: withdrawalOf(m), Customer: m.Customer, Until: e.At.Add(lifetime), By: e.By, Reason: e.Reason}
	d.Changes = append(d.Changes, &PutException{x})
	d.Verdict.Reason.Text += "; its traffic counts as legitimate until " + x.Until.UTC().Format(time.RFC3339)
	return d
}

func decideRemoveException(s *State, r *RemoveExceptionRequest, e Entry) Decision {
	for x := range s.Exceptions(e.At) {
		if x.Withdrawal.Mitigation == r.ID {
			why := reason.Withdrawn.Textf("the exception of M%d is removed: policies may act on its traffic in a new attack", r.ID)
			return Decision{Verdict: Verdict{Kind: Ended, Reason: why}, Changes: []Change{removalOfException(r.ID)}}
		}
	}
	return refusef(reason.UnknownException, "no exception of M%d holds: tidegate mitigation exception list shows all", r.ID)
}

// appliesTo reports whether the exception is about some of the signal's targets, and these still belong to its customer.
func (x *Exception) appliesTo(c *signalCase) bool {
	if !x.Withdrawal.concerns(c.sig.Targets) {
		return false
	}
	customer, ok := c.s.Customer(x.Customer)
	return ok && slices.ContainsFunc(customer.Official, x.Withdrawal.Targets[0].Overlaps)
}

// matchesFor returns the matches of the exception that hold against a signal. An exception for all UDP must not let NTP amplification in.
func (x *Exception) matchesFor(sig *attack.Signal) []flowspec.Match {
	if len(sig.Signatures) == 0 || sig.Vector == x.Withdrawal.Vector {
		return x.Withdrawal.Matches
	}
	return slices.DeleteFunc(slices.Clone(x.Withdrawal.Matches), attack.Unspecific)
}

// excepted takes legitimate traffic out of the matches of a signal whose targets lie in an exception. It has an answer if nothing
// is left.
func (c *signalCase) excepted() (Decision, bool) {
	if !c.remembersSignatures() || c.sig.RenewOnly || c.sig.Doubtful {
		return Decision{}, false
	}
	for x := range c.s.Exceptions(c.e.At) {
		if !x.appliesTo(c) || !targetsWithin(space.Outermost(c.sig.Targets), x.Withdrawal.Targets) {
			continue
		}
		w := x.Withdrawal
		w.Matches = x.matchesFor(c.sig)
		w.Vector = "" // days later, an overlapping match of the same vector is another attack
		if !c.leaveOutWithdrawn(&w) {
			return c.standDown(x.why()), true
		}
	}
	return Decision{}, false
}

// sparesExceptions leaves out the targets at which the plan would still take legitimate traffic. A coarse rule against another
// vector goes ahead: its signal cannot be narrowed, and the target is under attack.
func (c *signalCase) sparesExceptions() (Decision, bool) {
	p := c.plan
	for x := range c.s.Exceptions(c.e.At) {
		w := &x.Withdrawal
		out := space.Intersect(p.cut.Pieces, w.Targets)
		if len(out) == 0 || x.Customer != p.customer.ID {
			continue
		}
		overlaps := slices.ContainsFunc(p.variants, func(m flowspec.Match) bool { return len(meeting(m, x.matchesFor(c.sig))) > 0 })
		precise := len(c.chosen.signatures) > 0 || c.chosen.proposed
		sameTraffic := precise || p.vector == w.Vector || attack.NearlyCovers(w.Matches, p.variants)
		if !overlaps || !sameTraffic {
			continue
		}
		p.leaveOut(out, c.s.Safeguards())
		if len(p.cut.Pieces) == 0 {
			return c.standDown(x.why()), true
		}
		p.notes = append(p.notes, fmt.Sprintf("%s is left out: its traffic was declared legitimate (M%d)", space.List(out), w.Mitigation))
	}
	return Decision{}, false
}

func (x *Exception) why() reason.Reason {
	return reason.Excepted.Textf("no rule: %s declared this traffic legitimate until %s (tidegate mitigation exception remove M%d)",
		x.By, x.Until.UTC().Format(time.RFC3339), x.Withdrawal.Mitigation)
}
