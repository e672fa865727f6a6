package qualify

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/policy/record"
)

// This file measures how many rules a router accepts, and how long a rule may be.

// countCheckRules is the number of rules that the count check announces, which is enough for an
// attack on a dozen victims. Filling the router's table would endanger its other filters.
const countCheckRules = 100

// ruleCountCheck returns a check that announces up to countCheckRules rules at once. The argument
// maxRules is the number of test rules that the router may hold.
func ruleCountCheck(maxRules int) check {
	c := check{name: "many rules at once", kind: countKind}
	for i := range max(min(countCheckRules, maxRules-1), 1) { // Leave room on the router for the marker rule.
		c.rules = append(c.rules, fmt.Sprintf("proto udp dport %d", 26000+2*i))
	}
	return c
}

// measureRuleCount measures t, the check that announces many rules at once. It halves the number of
// rules for as long as they reset the session or stop the router from processing updates.
// Afterwards t holds the result for the smallest number that failed.
func (r *run) measureRuleCount(ctx context.Context, t *trial) error {
	if err := r.measureRound(ctx, []*trial{t}); err != nil {
		return err
	}
	for t.disruptedRouter() && len(t.Rules) > 1 {
		half, err := t.addrs.newTrial(ruleCountCheck(len(t.Rules)/2+1), t.slot)
		if err != nil {
			return err
		}
		if err := r.measureAlone(ctx, half, t.Outcome); err != nil {
			return err
		}
		if half.Outcome == record.CheckExact {
			t.workingRuleCount = len(half.Rules)
			t.Detail += fmt.Sprintf(" with %d rules; %s", len(t.Rules), half.Detail)
		}
		if !half.Outcome.Differs() {
			return nil
		}
		*t = *half
	}
	if t.Outcome == record.CheckTooLittle {
		t.workingRuleCount = t.enforced
	}
	return nil
}

// conditionForms lists alternative forms of one match condition in a long rule, from the longest
// encoding to the shortest.
type conditionForms []string

// longRules returns the conditions of the test rules for family f that probe the router's limit on
// rule length. The longest is as long as the longest rule that tidegate derives from an attack.
// Some routers are known to accept at most 63 octets, which makes 64 with the length field.
func longRules(f flowspec.Family) [][]conditionForms {
	source := conditionForms{"src $SENDER"}
	protocols := conditionForms{"proto tcp|udp", "proto tcp"}
	dport := conditionForms{"dport 26000|26002|26004|26006|26008", "dport 26000-26008", "dport 26000"}
	sport := conditionForms{"sport 26100|26102|26104|26106|26108", "sport 26100-26108", "sport 26100"}
	flags := conditionForms{"tcp-flags ack&!any:syn", "tcp-flags ack"}
	lengths := func(list string) conditionForms { return conditionForms{"len " + list, "len 300-308", "len 300"} }
	withAll := func(list string) []conditionForms {
		return []conditionForms{source, {"proto tcp"}, dport, sport, flags, lengths(list)}
	}
	if f == flowspec.IPv4 {
		return [][]conditionForms{{protocols, dport, sport, lengths("300|302|304|306|308")}, withAll("300|302|304")}
	}
	return [][]conditionForms{{protocols, dport, sport, lengths("300|302")}, {source, protocols, dport, sport}, withAll("300|302|304|306")}
}

func ruleLengthCheck(name, rule string) check {
	return check{name: name, kind: sizeKind, rules: []string{rule}}
}

func ruleLengthChecks(f flowspec.Family) (all []check) {
	for _, conditions := range longRules(f) {
		rule := "dst $A"
		for _, forms := range conditions {
			rule += " " + forms[0]
		}
		all = append(all, ruleLengthCheck("rule", rule))
	}
	return all
}

// longestPermittedTrial returns a trial for a rule that has each of the conditions in the longest
// form that profile p permits. It omits a condition if p permits none of its forms.
func (s testAddresses) longestPermittedTrial(conditions []conditionForms, p *profile.Profile) (*trial, error) {
	const name = "simpler rule"
	rule := "dst $A"
	for _, forms := range conditions {
		for _, form := range forms {
			t, err := s.newTrial(ruleLengthCheck(name, rule+" "+form), 0)
			if err != nil {
				return nil, err
			}
			if p.Permits(t.Rules) {
				rule += " " + form
				break
			}
		}
	}
	return s.newTrial(ruleLengthCheck(name, rule), 0)
}

// addSimplerRules adds trials for long rules that profile p permits, as substitutes for the long
// rules that it excludes. For example, the substitutes use ranges instead of lists.
func (r *run) addSimplerRules(s testAddresses, p *profile.Profile) error {
	for _, conditions := range longRules(s.family()) {
		simpler, err := s.longestPermittedTrial(conditions, p)
		if err != nil {
			return err
		}
		covers := func(t *trial) bool {
			worked := t.Outcome == record.CheckExact && t.Octets() >= simpler.Octets()
			planned := t.check.kind == sizeKind && t.Octets() == simpler.Octets() && p.Permits(t.Rules)
			return t.addrs == s && (worked || planned)
		}
		if !slices.ContainsFunc(r.trials, covers) {
			r.trials = append(r.trials, simpler)
		}
	}
	return nil
}

// measureRuleLengths runs the rule length checks of both families, shortest rule first. It skips the
// longer rules once one has disrupted the router.
func (r *run) measureRuleLengths(ctx context.Context) error {
	anyLength := r.restrictedProfile()
	anyLength.Limits.MaxRuleOctets = 0
	isSize := func(t *trial) bool { return t.check.kind == sizeKind }
	for _, t := range slices.CompactFunc(r.pendingTrials(isSize), func(a, b *trial) bool { return a.addrs == b.addrs }) {
		if err := r.addSimplerRules(t.addrs, anyLength); err != nil {
			return err
		}
	}
	sizes := r.pendingTrials(isSize)
	slices.SortStableFunc(sizes, func(a, b *trial) int { return a.Octets() - b.Octets() })
	for _, t := range sizes {
		err := r.measureRound(ctx, []*trial{t})
		// With Config.All, a rule may also fail because the router misinterprets one of its
		// conditions, which does not show that it is too long.
		t.TooLong = t.disruptedRouter() || t.needsRestriction() && anyLength.Permits(t.Rules)
		if err != nil {
			return err
		}
		if t.disruptedRouter() {
			recordResultForPendingTrials(sizes, notMeasured("not tried, since a shorter rule failed"))
			break
		}
	}
	return nil
}
