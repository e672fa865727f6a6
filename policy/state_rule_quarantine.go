package policy

import (
	"fmt"
	"iter"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// QuarantinedRule records a route that one router does not accept: the router closed its session
// after receiving the route, and did so again when the route was sent alone. One node detects this,
// and the record makes all nodes withhold the route from that router. The other routers still
// receive it.
type QuarantinedRule struct {
	Router string // name of the router
	Key    flowspec.Key
	// The field Said is the reason that the router gave for closing the session.
	Said  string
	By    record.Principal // the node that detected the problem
	Since time.Time
	// Until is the time at which the route is tried again, since the router may have been upgraded.
	Until time.Time
}

// PutQuarantinedRule withholds a route from a router. State.Apply sets Since and By.
type PutQuarantinedRule struct{ Rule QuarantinedRule }

// EndQuarantinedRule lets a router receive a quarantined route again. It has no effect if the route
// is not quarantined.
type EndQuarantinedRule struct {
	Router string
	Key    flowspec.Key
}

func (c *PutQuarantinedRule) applyTo(s *State, e Entry) error {
	u := c.Rule
	u.Since, u.By = s.at, e.By
	return s.putQuarantinedRule(&u)
}

func (c *PutQuarantinedRule) restoreTo(b *restorer) error {
	u := c.Rule
	return b.s.putQuarantinedRule(&u)
}

func (c *EndQuarantinedRule) applyTo(s *State, _ Entry) error {
	s.quarantinedRules.Remove(quarantinedRuleKey(c.Router, c.Key))
	return nil
}

func (c *PutQuarantinedRule) auditObject() string { return "Router/" + c.Rule.Router }
func (c *EndQuarantinedRule) auditObject() string { return "Router/" + c.Router }

func quarantinedRuleKey(router string, k flowspec.Key) []byte {
	return append(table.AppendText(nil, router), k...)
}

// QuarantinedRules yields the rule quarantines that are in effect, ordered by router and key.
func (s *State) QuarantinedRules() iter.Seq[QuarantinedRule] {
	return func(yield func(QuarantinedRule) bool) {
		for u := range s.quarantinedRules.Values() {
			if record.BlamesRule(u.Said) && !yield(*u) {
				return
			}
		}
	}
}

// AllQuarantinedRules is like QuarantinedRules, but includes the records that have no effect (see
// BlamesRule).
func (s *State) AllQuarantinedRules() iter.Seq[*QuarantinedRule] { return s.quarantinedRules.Values() }

// QuarantinedRuleCount returns the number of stored rule quarantines, including those that have no
// effect.
func (s *State) QuarantinedRuleCount() int { return s.quarantinedRules.N }

// IsQuarantined reports whether the route with key k is quarantined at the named router.
func (s *State) IsQuarantined(router string, k flowspec.Key) bool {
	u, ok := s.quarantinedRules.Get(quarantinedRuleKey(router, k))
	return ok && record.BlamesRule(u.Said)
}

func (s *State) putQuarantinedRule(u *QuarantinedRule) error {
	if u.Router == "" || u.Key == "" {
		return fmt.Errorf("cannot quarantine a rule without its key and a router: %w", ErrBadChange)
	}
	s.quarantinedRules.Set(quarantinedRuleKey(u.Router, u.Key), u)
	return nil
}

// pruneQuarantinedRules removes the rule quarantines that have expired, or whose route or router no
// longer exists. Split and merged rules depend on router profiles, which may differ between the
// builds of two nodes, so a provider's quarantines stay while any mitigation is offloaded.
func (s *State) pruneQuarantinedRules() {
	if s.quarantinedRules.N == 0 {
		return
	}
	var obsolete []*QuarantinedRule
	for u := range s.quarantinedRules.Values() {
		_, wanted := s.routes.Get([]byte(u.Key))
		router, routerExists := s.Router(u.Router)
		mayBeDerived := routerExists && router.Provider && s.offloaded.N > 0 && s.keepsDerivedQuarantines()
		needed := routerExists && (wanted || mayBeDerived)
		if !needed || !s.at.Before(u.Until) {
			obsolete = append(obsolete, u)
		}
	}
	for _, u := range obsolete {
		s.quarantinedRules.Remove(quarantinedRuleKey(u.Router, u.Key))
	}
}

// withheldRoutes returns the routes that the speaker must withhold from individual routers because
// of quarantines or canary trials.
func (s *State) withheldRoutes() []wanted.Withheld {
	if s.quarantinedRules.N+s.canaries.N == 0 {
		return nil
	}
	out := make([]wanted.Withheld, 0, s.quarantinedRules.N)
	for u := range s.QuarantinedRules() {
		out = append(out, wanted.Withheld{Router: u.Router, Key: u.Key, Code: wanted.RefusedQuarantined, Why: u.Said})
	}
	return s.appendCanaryWithheld(out)
}
