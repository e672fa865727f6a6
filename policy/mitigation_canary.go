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

// Canary describes a canary trial, in which only one router receives the rules of a mitigation, to
// check that the rules do not crash it or reset its session. In 2013, a rule for an impossible
// packet length took down every edge router of a network at once.
type Canary struct {
	// Router is the name of the canary router. It is empty if the rules go to all routers for which
	// they are meant.
	Router string
	// The field For is the time for which the router must keep its session up with the rules. See
	// Canary.Trial.
	For time.Duration
	// The field Until is the time at which the next router becomes the canary if the trial still
	// has no result.
	Until time.Time
}

// proposedHoldTime is the BGP hold time that speakers propose. A router can only shorten it (RFC
// 4271 section 4.2), so a router that fails silently is detected within this time.
const proposedHoldTime = 30 * time.Second

// Trial returns how long the canary router must keep the rules in an uninterrupted session for them
// to count as accepted. It adds the BGP hold time to c.For, because a router that crashes just
// before c.For has passed still appears alive for one hold time.
func (c Canary) Trial() time.Duration { return c.For + proposedHoldTime }

// Canaries yields the mitigations that are in a canary trial, in ID order, each with the keys of
// its rules.
func (s *State) Canaries() iter.Seq2[*Mitigation, []flowspec.Key] {
	return func(yield func(*Mitigation, []flowspec.Key) bool) {
		for h := range s.canaries.Values() {
			if !yield(h.Mitigation, h.keys) {
				return
			}
		}
	}
}

// CanaryCount returns the number of mitigations that are in a canary trial.
func (s *State) CanaryCount() int { return s.canaries.N }

// appendCanaryWithheld appends an entry for each router that must not yet receive a rule, because
// the rule is in a canary trial at another router. If several mitigations in a trial share a rule,
// the message in the entry names the one with the highest precedence.
func (s *State) appendCanaryWithheld(out []wanted.Withheld) []wanted.Withheld {
	for h := range s.canaries.Values() {
		why := fmt.Sprintf("not yet: M%d is on trial at the canary %s, and is sent to this router once the canary has accepted it for %s",
			h.ID, h.Canary.Router, reason.Span(h.Canary.Trial()))
		for _, k := range h.keys {
			r, ok := s.routes.Get([]byte(k))
			if !ok || r.canaryMitigationID() != h.ID {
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

// canaryMitigationID returns the ID of the first mitigation that claims route r and is in a canary
// trial, or 0 if there is none.
func (r *route) canaryMitigationID() MitigationID {
	for _, o := range r.owners {
		if o.OnTrial() {
			return o.Mitigation.ID
		}
	}
	return 0
}

// OnTrial reports whether the claiming mitigation is in a canary trial.
func (o Claim) OnTrial() bool { return o.Mitigation.Canary.Router != "" }

// AtRouter reports whether the claim's rule may be sent to the given router now. During a canary
// trial, this is true only for the canary. Otherwise it is true for each router for which the
// mitigation is meant.
func (o Claim) AtRouter(to *inventory.Router) bool {
	if o.OnTrial() {
		return o.Mitigation.Canary.Router == to.Name
	}
	return o.Mitigation.Reaches(to)
}

// CanaryUndecided reports whether the canary trial of m has reached its deadline without a result
// at the given time.
func (m *Mitigation) CanaryUndecided(at time.Time) bool {
	inTrial := m.Announced() && m.Canary.Router != ""
	deadlinePassed := !m.Canary.Until.IsZero() && !m.Canary.Until.After(at)
	return inTrial && deadlinePassed
}
