package detect

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

// With NetFlow or IPFIX, each change of an attack passes the rules until its flow records arrive.
// The rules follow seconds later, so the leader's harm check, which applies the current rules to
// the samples, finds nothing wrong. This file recognizes such outages, so that they cause a page.

// ruleSet holds the rules of one attack at some time.
type ruleSet struct {
	targets []netip.Prefix
	matches []flowspec.Match
}

// evasion describes the latest time at which a customer's rules missed a part of an attack.
type evasion struct {
	// missedBy holds the rules from before that time.
	missedBy []ruleSet
	// at and outrunUntil are ages of the anomaly. The latter is 0 unless there has been an outage.
	at, outrunUntil float64
}

// isOutrun reports whether a change of an attack has recently caused an outage. It returns false if
// e is nil.
func (e *anomaly) isOutrun() bool { return e != nil && e.age < e.evasion.outrunUntil }

// settledRules returns the customer's rules if they have had time to take effect, and otherwise nil.
func (s *customerState) settledRules() (rules []ruleSet) {
	if s.secondsSinceRulesSettled() <= 0 {
		return nil
	}
	for _, attack := range s.attacks {
		if attack.affectsLine() {
			rules = append(rules, ruleSet{attack.targets, attack.matches()})
		}
	}
	return rules
}

// checkEvasion records whether this analysis has extended the given earlier rules because of
// delayed flow records, and whether the traffic that such rules missed was harmful. The first
// records understate that traffic, so it is measured again in the following analyses.
func (a *analysis) checkEvasion(settled []ruleSet) {
	e := a.customer.anomaly
	if settled != nil && a.hasExportDelay() && a.rateMissedBy(settled).Packets > 0 {
		e.evasion.missedBy = settled
		e.evasion.at = e.age
	}
	if e.evasion.missedBy == nil || e.age-e.evasion.at > lifecycle.FilterDelay {
		return
	}
	missed := a.rateMissedBy(e.evasion.missedBy)
	line := a.customer.estimatedBottleneck()
	line = line.WithAssumedCapacity()
	fillsLine := line.Utilization(missed, line.Usual) >= congestion.NearlyFull
	displacesUsual := a.assessment.health >= signature.Impaired && missed.WireBits() > line.Usual.WireBits()
	if fillsLine || displacesUsual {
		e.evasion.outrunUntil = e.evasion.at + outrunningTime
	}
}

// rateMissedBy returns the rate of the current traffic that the customer's rules match, but that
// the given earlier rules do not.
func (a *analysis) rateMissedBy(earlier []ruleSet) signature.Rate {
	var missed []*sample
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		matchesSample := func(r ruleSet) bool { return anyContains(r.targets, s.destination()) && s.matches(r.matches) }
		if s.link || slices.ContainsFunc(earlier, matchesSample) {
			continue
		}
		if attack, p := a.customer.matchingAttack(s, false); p != nil && attack.affectsLine() {
			missed = append(missed, s)
		}
	}
	return rateOf(missed, a.current.Seconds)
}
