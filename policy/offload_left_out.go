package policy

import (
	"errors"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// maxWaitingMitigations limits the mitigations without an offload that RulesLeftOut examines, which
// bounds its run time during a large carpet-bombing attack.
const maxWaitingMitigations = 512

// RulesLeftOut says how many rules of running mitigations the router r of the upstream u does not
// get, and why. It returns one clause for each kind of reason, which begins with the router's name.
//
// The leader records no offload of which the provider would get nothing. If the circuit is full,
// the mitigations without an offload are therefore examined too.
func (s *State) RulesLeftOut(u *inventory.Upstream, r *inventory.Router, full bool) []string {
	var waiting []*record.Mitigation
	if full {
		waiting = s.waitingMitigations(u)
	}
	isWaiting := func(rule record.ProviderRule) bool { return slices.Contains(waiting, rule.Mitigation) }
	rules := s.ProviderRules(r, waiting...)
	// While the quota has room for a waiting mitigation, it is not the quota that keeps them out.
	hasRoom := slices.ContainsFunc(rules, func(rule record.ProviderRule) bool { return rule.Omitted == "" && isWaiting(rule) })
	var overQuota, unsupported, others []record.ProviderRule
	for _, rule := range rules {
		// The victims of a part without room are counted by their own rules.
		isPartWithoutRoom := rule.Merged != nil && rule.OverQuota
		switch {
		case rule.Omitted == "", isPartWithoutRoom, rule.Mitigation.Phase != record.Active:
		case rule.Unsupported:
			unsupported = append(unsupported, rule)
		case isWaiting(rule) && (hasRoom || !rule.OverQuota):
		case rule.OverQuota:
			overQuota = append(overQuota, rule)
		default:
			others = append(others, rule)
		}
	}
	var clauses []string
	add := func(group []record.ProviderRule, why string) {
		clauses = append(clauses, fmt.Sprintf("%s does not get %s: %s", r.Name, format.Plural(len(group), "rule"), why))
	}
	if len(overQuota) > 0 {
		why := overQuota[0].Omitted
		if !u.MergeRules {
			why += ", and merge_rules is off"
		}
		add(overQuota, why)
	}
	if len(unsupported) > 0 {
		add(unsupported, whyUnsupported(s.Profile(r), unsupported[0]))
	}
	if len(others) > 0 {
		add(others, others[0].Omitted)
	}
	return clauses
}

// waitingMitigations returns copies of the running mitigations that could be offloaded to u but are
// not, each with a tentative offload that has the lowest claim to the quota.
func (s *State) waitingMitigations(u *inventory.Upstream) []*record.Mitigation {
	var waiting []*record.Mitigation
	for m := range s.Active() {
		_, offloaded := m.OffloadTo(u.Name)
		if offloaded || m.Phase != record.Active || m.OffloadableStep() == nil || record.IsCustomerSource(m.Source) {
			continue
		}
		trial := *m
		trial.Offloads = []record.Offload{{Upstream: u.Name}}
		trial.Merged = nil
		if waiting = append(waiting, &trial); len(waiting) == maxWaitingMitigations {
			break
		}
	}
	return waiting
}

// whyUnsupported explains why a provider with the given profile cannot take the rule.
func whyUnsupported(prof *profile.Profile, rule record.ProviderRule) string {
	_, err := prof.Split(rule.Rule)
	finding, ok := errors.AsType[profile.Finding](err)
	if !ok || finding.Code != profile.CodeComponent {
		return rule.Omitted
	}
	return fmt.Sprintf("profile %s lacks the match %s for %s, and a wider rule is not known to spare the usual traffic "+
		"(if the provider supports that match, add it to the router's extra_matches)", prof.Name, profile.MatchFeature(finding.Component), rule.Rule.Match.Family)
}
