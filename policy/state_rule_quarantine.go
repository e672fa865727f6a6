package policy

import (
	"fmt"
	"iter"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/table"
)

// QuarantinedRule is a route that one router does not accept: it ended its session after it, and did so again when the route was tried
// alone. One node found that out; by this record all of them keep the route off that router, and announce it to the others.
type QuarantinedRule struct {
	Router string // its name
	Key    flowspec.Key
	Said   string    // what the router said when it ended the session
	By     Principal // the node that found out
	Since  time.Time
	Until  time.Time // then it is tried anew: routers are upgraded
}

// PutQuarantinedRule keeps a route off a router. State.Apply sets Since and By.
type PutQuarantinedRule struct{ Rule QuarantinedRule }

// EndQuarantinedRule lets a route in at a router again; one that is not kept off is no error.
type EndQuarantinedRule struct {
	Router string
	Key    flowspec.Key
}

func (*PutQuarantinedRule) isChange() {}
func (*PutQuarantinedRule) isRecord() {}
func (*EndQuarantinedRule) isChange() {}

func (c *PutQuarantinedRule) auditObject() string { return "Router/" + c.Rule.Router }
func (c *EndQuarantinedRule) auditObject() string { return "Router/" + c.Router }

func quarantinedRuleKey(router string, k flowspec.Key) []byte {
	return append(table.AppendText(nil, router), k...)
}

// QuarantinedRules yields what is kept off routers that do not accept it, by router and key.
func (s *State) QuarantinedRules() iter.Seq[QuarantinedRule] {
	return func(yield func(QuarantinedRule) bool) {
		for u := range s.quarantinedRules.Values() {
			if BlamesRule(u.Said) && !yield(*u) {
				return
			}
		}
	}
}

// AllQuarantinedRules is QuarantinedRules with those that have no effect: see BlamesRule.
func (s *State) AllQuarantinedRules() iter.Seq[*QuarantinedRule] { return s.quarantinedRules.Values() }

// QuarantinedRuleCount returns how many there are.
func (s *State) QuarantinedRuleCount() int { return s.quarantinedRules.N }

// IsQuarantined reports whether a route is quarantined at a router that does not accept it.
func (s *State) IsQuarantined(router string, k flowspec.Key) bool {
	u, ok := s.quarantinedRules.Get(quarantinedRuleKey(router, k))
	return ok && BlamesRule(u.Said)
}

func (s *State) putQuarantinedRule(u *QuarantinedRule) error {
	if u.Router == "" || u.Key == "" {
		return fmt.Errorf("cannot quarantine a rule without its key and a router: %w", ErrBadChange)
	}
	s.quarantinedRules.Set(quarantinedRuleKey(u.Router, u.Key), u)
	return nil
}

// changeQuarantinedRule carries out a change of what routers do not accept.
func (s *State) changeQuarantinedRule(c Change, e Entry) error {
	switch c := c.(type) {
	case *PutQuarantinedRule:
		if c == nil {
			return fmt.Errorf("cannot quarantine a rule: %w", ErrBadChange)
		}
		u := c.Rule
		u.Since, u.By = s.at, e.By
		return s.putQuarantinedRule(&u)
	case *EndQuarantinedRule:
		if c == nil {
			return fmt.Errorf("cannot release a rule: %w", ErrBadChange)
		}
		s.quarantinedRules.Remove(quarantinedRuleKey(c.Router, c.Key))
		return nil
	}
	return fmt.Errorf("cannot carry out change of type %T: %w", c, ErrUnknownChange)
}

// pruneQuarantinedRules forgets what nobody wants any more, what has lasted its time, and routers that are gone.
func (s *State) pruneQuarantinedRules() {
	if s.quarantinedRules.N == 0 {
		return
	}
	var over []*QuarantinedRule
	for u := range s.quarantinedRules.Values() {
		_, wanted := s.routes.Get([]byte(u.Key))
		_, there := s.Router(u.Router)
		if !wanted || !there || !s.at.Before(u.Until) {
			over = append(over, u)
		}
	}
	for _, u := range over {
		s.quarantinedRules.Remove(quarantinedRuleKey(u.Router, u.Key))
	}
}

// withheld is what a speaker is told of it.
func (s *State) withheld() []wanted.Withheld {
	if s.quarantinedRules.N+s.canaries.N == 0 {
		return nil
	}
	out := make([]wanted.Withheld, 0, s.quarantinedRules.N)
	for u := range s.QuarantinedRules() {
		out = append(out, wanted.Withheld{Router: u.Router, Key: u.Key, Code: wanted.RefusedQuarantined, Why: u.Said})
	}
	return s.heldForCanary(out)
}
