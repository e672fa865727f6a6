package incident

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// findManualMitigation returns an active or pending mitigation that an operator started against the
// attack, or nil. The mitigation must cover all of the attack's targets. It must also cover
// the attack's prepared rules, match all packets, or have the attack's vector and match its traffic.
func (a *SignalRecord) findManualMitigation(s *policy.State) *record.Mitigation {
	targets := a.allTargets()
	if len(targets) == 0 {
		return nil
	}
	coversAttack := func(m *record.Mitigation) bool {
		if m.Policy != "" {
			return false
		}
		if a.preparedRulesCoveredBy(m) && !a.Link.IsValid() && !a.TargetsInfrastructure() {
			// Compare with m.Targets, which still include the protected addresses that the rules
			// exclude.
			return space.Covered(targets, m.Targets)
		}
		matchesAll := m.TakesAll() || m.ScrubsAll() || m.Action.Divert
		matchesTraffic := matchesAll || m.Vector == a.Vector && a.isMatchedBy(m)
		return matchesTraffic && !slices.ContainsFunc(targets, func(target netip.Prefix) bool {
			return !slices.ContainsFunc(m.Cut.Pieces, func(p netip.Prefix) bool { return space.Inside(target, p) })
		})
	}
	// The destination prefixes of a mitigation started from prepared rules may be narrower than the
	// attack's target.
	prepared := a.Proposal != nil || len(a.Signatures) > 0
	for m := range s.ActiveNear(a.Customer, a.Targets[:1], prepared) {
		if coversAttack(m) {
			return m
		}
	}
	for m := range s.PendingOf(a.Customer) {
		if coversAttack(m) {
			return m
		}
	}
	return nil
}

// isMatchedBy reports whether the rules of m match the traffic that the detector has described.
//
// An operator who responds to an attack may know more than its detector, so a rule that is newer
// than the report may have further conditions. An older rule was written for other traffic, and
// counts only if it matches all packets that fit the description.
func (a *SignalRecord) isMatchedBy(m *record.Mitigation) bool {
	isResponse := !m.Created.Before(a.firstInLog())
	described := a.describedTraffic()
	for _, traffic := range described {
		rules := slices.Clone(m.AttackMatches())
		for i := range rules {
			rules[i].Components = slices.DeleteFunc(slices.Clone(rules[i].Components), func(c flowspec.Component) bool {
				_, named := traffic.Component(c.Type)
				return isResponse && !named
			})
		}
		if !attack.NearlyCovers(rules, []flowspec.Match{traffic}) {
			return false
		}
	}
	return isResponse || len(described) > 0
}

// isUnaffectedBy reports whether the reports of an attack show that the manual mitigation m is for
// other traffic: it matches none of their packets, or is older and matches only a part.
func (row *MergedAttack) isUnaffectedBy(m *record.Mitigation) bool {
	rules := m.AttackMatches()
	for _, a := range row.Reports {
		described := a.describedTraffic()
		overlaps := slices.ContainsFunc(described, func(traffic flowspec.Match) bool {
			return slices.ContainsFunc(rules, func(rule flowspec.Match) bool { return !rule.Disjoint(traffic) })
		})
		isResponse := !m.Created.Before(a.firstInLog())
		if len(described) == 0 || overlaps && (isResponse || a.isMatchedBy(m)) {
			return false
		}
	}
	return len(rules) > 0 && len(row.Reports) > 0
}

// storeMatches copies the signal's description of its packets into the report, unless a policy
// mitigates the attack.
func (a *SignalRecord) storeMatches(sig *attack.Signal) {
	if a.Verdict.Kind == record.Mitigated || a.Verdict.Kind == record.Merged {
		return
	}
	for _, m := range trafficOf(sig) {
		a.Matches = append(a.Matches, m.String())
	}
}

// describedTraffic returns the matches that describe the attack's packets. If the report has none,
// they follow from its vector.
func (a *SignalRecord) describedTraffic() []flowspec.Match {
	if len(a.Matches) == 0 {
		return trafficOf(&attack.Signal{Vector: a.Vector, Targets: a.Targets})
	}
	var out []flowspec.Match
	for _, text := range a.Matches {
		if m, err := flowspec.ParseMatch(text); err == nil {
			out = append(out, m)
		}
	}
	return out
}

// trafficOf returns the matches that describe the packets of a signal: its signatures or its
// proposal, or else its vector narrowed by its hints. It returns nil if the signal describes no packets.
func trafficOf(sig *attack.Signal) []flowspec.Match {
	var out []flowspec.Match
	for _, signature := range sig.Signatures {
		matches, _ := signature.Matches()
		out = append(out, matches...)
	}
	if sig.Proposal != nil {
		out = append(out, sig.Proposal.Matches...)
	}
	info, known := attack.InfoOf(sig.Vector)
	if len(out) == 0 && known && len(sig.Targets) > 0 {
		if shape, _ := attack.ShapeOf(&info, sig, space.FamilyOfFirst(sig.Targets)); shape != nil {
			out, _ = shape.Variants()
		}
	}
	// Later fragments accompany an attack, but do not identify it.
	whole := slices.DeleteFunc(slices.Clone(out), func(m flowspec.Match) bool {
		_, fragments := m.Component(flowspec.Fragment)
		return fragments
	})
	if len(whole) > 0 {
		return whole
	}
	return out
}
