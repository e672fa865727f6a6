package detect

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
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
	at       float64 // the anomaly's age at that time
}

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
	// Probes are not delayed, so they would still show an outage.
	mayBeOffline := a.assessment.State != congestion.Clear || a.assessment.Source != congestion.ByProbes
	if settled != nil && mayBeOffline && a.hasExportDelay() {
		if _, attacks := a.trafficMissedBy(settled); len(attacks) > 0 {
			e.evasion = evasion{settled, e.age}
		}
	}
	elapsed := e.age - e.evasion.at
	if e.evasion.missedBy == nil || elapsed > lifecycle.FilterDelay {
		return
	}
	missed, attacks := a.trafficMissedBy(e.evasion.missedBy)
	line := a.customer.estimatedBottleneck()
	fillsLine := line.Utilization(missed, line.Usual) >= congestion.NearlyFull
	displacesUsual := a.assessment.health >= signature.Impaired && missed.WireBits() > line.Usual.WireBits()
	if missed.Reaches(a.customer.threshold) && (fillsLine || displacesUsual) {
		for attack := range attacks {
			attack.outrunsFor = outrunningTime - elapsed
		}
	}
}

// trafficMissedBy returns the rate of the current traffic that the customer's rules match, but that
// the given earlier rules do not, and the attacks to which that traffic belongs.
func (a *analysis) trafficMissedBy(earlier []ruleSet) (signature.Rate, map[*attackState]bool) {
	attacks := map[*attackState]bool{}
	var missed []*sample
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		matchesSample := func(r ruleSet) bool { return anyContains(r.targets, s.destination()) && s.matches(r.matches) }
		if s.link || slices.ContainsFunc(earlier, matchesSample) {
			continue
		}
		if attack, p := a.customer.matchingAttack(s, false); p != nil && attack.affectsLine() {
			missed = append(missed, s)
			attacks[attack] = true
		}
	}
	return rateOf(missed, a.current.Seconds), attacks
}
