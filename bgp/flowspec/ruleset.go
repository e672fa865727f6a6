package flowspec

import (
	"fmt"
	"iter"
	"slices"
)

// A RuleSet holds rules in the order in which a router applies them. It is created by NewRuleSet
// and is immutable. The zero RuleSet is empty and accepts every packet.
type RuleSet struct {
	rules []Rule // sorted by Compare; matches are unique
}

// NewRuleSet returns a set of the given rules, which may be of both families. It returns an error
// if Rule.Validate rejects a rule, if a match is longer than MaxNLRILength octets (ErrTooLong), or
// if two rules have the same Key (ErrDuplicate), because a router would replace the first with the
// second. It copies the slice, but not the matches and actions in it.
func NewRuleSet(rules []Rule) (RuleSet, error) {
	var stack [stackSize]byte
	for i := range rules {
		if err := rules[i].Validate(); err != nil {
			return RuleSet{}, fmt.Errorf("cannot make rule set: %q: %w", rules[i].String(), err)
		}
		if n := len(appendComponents(stack[:0], rules[i].Match)); n > MaxNLRILength {
			return RuleSet{}, fmt.Errorf("cannot make rule set: a match has %d octets, but the limit is %d: %w",
				n, MaxNLRILength, ErrTooLong)
		}
	}
	return newSortedRuleSet(rules)
}

// newSortedRuleSet sorts a copy of rules, which must be valid, into a RuleSet. It returns
// ErrDuplicate if two rules have the same match.
func newSortedRuleSet(rules []Rule) (RuleSet, error) {
	s := RuleSet{rules: slices.Clone(rules)}
	slices.SortFunc(s.rules, func(a, b Rule) int { return Compare(a.Match, b.Match) })
	for i := 1; i < len(s.rules); i++ {
		if Compare(s.rules[i-1].Match, s.rules[i].Match) == 0 {
			return RuleSet{}, fmt.Errorf("cannot make rule set: %q: %w", s.rules[i].Match.String(), ErrDuplicate)
		}
	}
	return s, nil
}

// Len returns the number of rules in s.
func (s RuleSet) Len() int { return len(s.rules) }

// Rule returns the rule with the zero-based index i. It panics if i is out of range.
func (s RuleSet) Rule(i int) Rule { return s.rules[i] }

// All returns an iterator over the rules and their indexes, in the order in which a router applies
// them (RFC 8955 section 5.1, RFC 8956 section 4).
func (s RuleSet) All() iter.Seq2[int, Rule] { return slices.All(s.rules) }

// find returns the index of the rule with match m, or the index at which it would be inserted, and
// reports whether the rule exists.
func (s RuleSet) find(m Match) (int, bool) {
	return slices.BinarySearchFunc(s.rules, m, func(r Rule, m Match) int { return Compare(r.Match, m) })
}

// An Outcome is the result of evaluating a RuleSet for one packet. The zero Outcome means that no
// rule matched and the packet is accepted.
type Outcome struct {
	// Rules holds the indexes of the applied rules in ascending order. It contains the first
	// matching rule, and the next matching rule after each one that has a TrafficAction with
	// Continue (RFC 8955 section 7.3).
	Rules []int
	// Actions holds the actions that take effect, in rule order, after interference has been
	// resolved (see RuleSet.Evaluate). If it is empty, the packet is accepted.
	Actions []Applied
	// Discarded reports whether the packet is dropped because one of the Actions is a rate of 0.
	Discarded bool
}

// Applied is an action that takes effect, together with the rule that it belongs to. The rule
// matters because each rule's rate limit is a separate policer.
type Applied struct {
	Rule   int // index in the RuleSet
	Action Action
}

// Equal reports whether o and p are the same.
func (o Outcome) Equal(p Outcome) bool {
	return o.Discarded == p.Discarded && slices.Equal(o.Rules, p.Rules) && slices.Equal(o.Actions, p.Actions)
}

// Evaluate returns the outcome of applying s to p as a router would. The first matching rule is
// applied and ends the evaluation, unless it has a TrafficAction with Continue (RFC 8955 section
// 7.3). Every rule sees the packet as it arrived, regardless of earlier actions. If no rule
// matches, or the matching rules have no actions, the packet is accepted (section 7).
//
// RFC 8955 section 7.7 leaves the handling of interfering actions to implementations, and asks them
// to document it. Evaluate combines the actions of all applied rules in rule order:
//   - Each rate is a separate policer, and the packet must pass all of them. A rate of 0 in any
//     applied rule discards the packet.
//   - Only the first redirect, to a VRF or to an address, takes effect. A copy is also sent to each
//     distinct copy address, even if the packet is discarded.
//   - Only the first marking takes effect.
//   - A packet is sampled at most once, even if it is discarded.
//   - For a discarded packet, other rates, redirects and markings are omitted.
func (s RuleSet) Evaluate(p *Packet) Outcome {
	var o Outcome
	for i := range s.rules {
		r := &s.rules[i]
		if !r.Match.Matches(p) {
			continue
		}
		o.applyRule(i, r.Actions)
		if !r.continuesEvaluation() {
			break
		}
	}
	o.pruneActionsIfDiscarded()
	return o
}

// continuesEvaluation reports whether rules after r are evaluated too (RFC 8955 section 7.3).
func (r *Rule) continuesEvaluation() bool {
	return slices.ContainsFunc(r.Actions, func(a Action) bool { return a.Type == TrafficAction && a.Continue })
}

// applyRule records rule i as applied, and adds those of its actions that no earlier action
// overrides.
func (o *Outcome) applyRule(i int, actions []Action) {
	o.Rules = append(o.Rules, i)
	for k := range actions {
		a := &actions[k]
		if a.Type == TrafficAction && !a.Sample || o.overridesAction(a) {
			continue
		}
		o.Actions = append(o.Actions, Applied{Rule: i, Action: *a})
		o.Discarded = o.Discarded || a.Discards()
	}
}

// overridesAction reports whether an action that is already in o prevents the given action from
// taking effect.
func (o *Outcome) overridesAction(a *Action) bool {
	for i := range o.Actions {
		b := &o.Actions[i].Action
		switch a.Type {
		case TrafficRateBytes, TrafficRatePackets:
			return false
		case TrafficAction, TrafficMarking:
			if b.Type == a.Type {
				return true
			}
		case RTRedirect, RedirectToIP:
			secondRedirect := a.redirectsOriginalPacket() && b.redirectsOriginalPacket()
			bothCopy := !a.redirectsOriginalPacket() && b.Type == a.Type && b.Copy
			if secondRedirect || bothCopy && b.Address == a.Address {
				return true
			}
		}
	}
	return false
}

// pruneActionsIfDiscarded removes the actions that have no effect on a discarded packet. It keeps
// the first discard, sampling and copies.
func (o *Outcome) pruneActionsIfDiscarded() {
	if !o.Discarded {
		return
	}
	discarded := false
	o.Actions = slices.DeleteFunc(o.Actions, func(a Applied) bool {
		switch a.Action.Type {
		case TrafficRateBytes, TrafficRatePackets:
			gone := discarded || !a.Action.Discards()
			discarded = discarded || !gone
			return gone
		case RTRedirect, RedirectToIP:
			return a.Action.redirectsOriginalPacket()
		case TrafficMarking:
			return true
		case TrafficAction:
			return false
		}
		return false
	})
}

// redirectsOriginalPacket reports whether the action redirects the packet itself, as opposed to a
// copy.
func (a *Action) redirectsOriginalPacket() bool {
	return a.Type == RTRedirect || a.Type == RedirectToIP && !a.Copy
}
