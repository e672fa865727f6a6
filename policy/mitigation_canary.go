package policy

import (
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// Canary says that the rules of a mitigation are with one router only, to see whether it bears them. In 2013 a rule for a packet
// length that no packet has took down every edge router of a network at once.
type Canary struct {
	Router string        // its name; empty: the rules are with all routers that they are meant for
	For    time.Duration // how long that router must live with them; see Trial
	Until  time.Time     // when the next router tries them if nobody knows by then whether this one bears them
}

// missedAfter is the hold time that speakers propose, and a router can only shorten it (RFC 4271 section 4.2): a router that
// died silently is missed no later.
const missedAfter = 30 * time.Second

// Trial is how long the first router must have had the rules, in a session that did not end, to have accepted them: one that dies of
// them at the end of For is still taken to live for the hold time.
func (c Canary) Trial() time.Duration { return c.For + missedAfter }

// Canaries yields the mitigations whose rules are with one router only, by id, with the keys of the rules.
func (s *State) Canaries() iter.Seq2[*Mitigation, []flowspec.Key] {
	return func(yield func(*Mitigation, []flowspec.Key) bool) {
		for h := range s.canaries.Values() {
			if !yield(h.Mitigation, h.keys) {
				return
			}
		}
	}
}

// CanaryCount returns their number.
func (s *State) CanaryCount() int { return s.canaries.N }

// heldForCanary appends what the other routers must not hear yet. Of several mitigations with one rule the first on trial tells it.
func (s *State) heldForCanary(out []wanted.Withheld) []wanted.Withheld {
	for h := range s.canaries.Values() {
		why := fmt.Sprintf("not yet: M%d goes to the canary %s first, and here when that has accepted it for %s", h.ID, h.Canary.Router, reason.Span(h.Canary.Trial()))
		for _, k := range h.keys {
			r, ok := s.routes.Get([]byte(k))
			if !ok || r.trial() != h.ID {
				continue
			}
			for to := range s.Routers() {
				if to.Hears(r.kind(), r.groups(), r.rule().Match.Family) && !slices.ContainsFunc(r.owners, func(o Claim) bool { return o.AtRouter(to) }) {
					out = append(out, wanted.Withheld{Router: to.Name, Key: k, Code: wanted.RefusedCanary, Why: why})
				}
			}
		}
	}
	return out
}

// trial is the first mitigation that has the rule on trial; 0 for none.
func (r *route) trial() MitigationID {
	for _, o := range r.owners {
		if o.OnTrial() {
			return o.Mitigation.ID
		}
	}
	return 0
}

// OnTrial reports whether only a canary has the rule so far.
func (o Claim) OnTrial() bool { return o.Mitigation.Canary.Router != "" }

// AtRouter reports whether the owner has its rule at a router already: at its first one, or wherever it is meant for if it is not on trial.
func (o Claim) AtRouter(to *inventory.Router) bool {
	if o.OnTrial() {
		return o.Mitigation.Canary.Router == to.Name
	}
	return o.Mitigation.Reaches(to)
}

// CanaryUndecided reports whether m is with one router for so long that nobody will find out any more how that bears it.
func (m *Mitigation) CanaryUndecided(at time.Time) bool {
	inTrial := m.Announced() && m.Canary.Router != ""
	deadlinePassed := !m.Canary.Until.IsZero() && !m.Canary.Until.After(at)
	return inTrial && deadlinePassed
}
