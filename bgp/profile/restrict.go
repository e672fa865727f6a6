package profile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Restrictions holds the features that a Profile document removes from a built-in profile, and the
// limits that it lowers.
type Restrictions struct {
	// Without lists the features that are removed from both address families. The fields
	// WithoutIPv4 and WithoutIPv6 each apply to one family.
	Without, WithoutIPv4, WithoutIPv6 []Feature
	// MaxRuleOctets limits the encoded length of a match (see RuleOctets), and MaxRules limits the
	// number of rules. A value of 0 keeps the limit of the base profile.
	MaxRuleOctets, MaxRules int
}

// Restrict returns a copy of p with the given name and the restrictions r applied. The copy never
// permits more than p.
func (p *Profile) Restrict(name string, r Restrictions) *Profile {
	out := *p
	out.Name = name
	out.base = p.Base()
	out.evidenceProfile = cmp.Or(p.evidenceProfile, p.Name)
	out.Components = slices.Clone(p.Components)
	out.Actions = slices.Clone(p.Actions)
	out.restrict(r, unsupported(Assumed, Source{Title: "the Profile document " + name}, "excludes it"))
	return &out
}

// Base returns the name of the built-in profile that p is, or is derived from.
func (p *Profile) Base() string { return cmp.Or(p.base, p.Name) }

// restrict applies the restrictions r to p in place, so p must not be shared yet. The argument
// removed is the Support to record for excluded features.
func (p *Profile) restrict(r Restrictions, removed Support) {
	p.withoutIPv4 = slices.Concat(p.withoutIPv4, r.Without, r.WithoutIPv4)
	p.withoutIPv6 = slices.Concat(p.withoutIPv6, r.Without, r.WithoutIPv6)
	p.exclusion = removed
	p.Limits.MaxRuleOctets = lowerLimit(p.Limits.MaxRuleOctets, r.MaxRuleOctets)
	if lowerLimit(p.Limits.MaxRules, r.MaxRules) != p.Limits.MaxRules {
		p.Limits.MaxRules = r.MaxRules
		p.Limits.MaxRulesSource = removed.Source
	}
	for i := range p.Components {
		c := &p.Components[i]
		if c.OK && p.Excludes(c.Family, MatchFeature(c.Type)) {
			c.Support = removed
		}
		c.NoNot = c.NoNot || p.Excludes(c.Family, MatchFeature(c.Type).Negation())
	}
	for i := range p.Actions {
		a := &p.Actions[i]
		ipv6 := a.In(flowspec.IPv6)
		if p.Excludes(flowspec.IPv4, a.Ability.Feature()) {
			a.Support = removed
		}
		if p.Excludes(flowspec.IPv6, a.Ability.Feature()) {
			ipv6 = removed
		}
		if ipv6 != a.In(flowspec.IPv6) {
			a.NotIPv6 = ipv6
		}
	}
}

// lowerLimit returns the stricter of two limits, where 0 means unlimited.
func lowerLimit(a, b int) int { return min(cmp.Or(a, b), cmp.Or(b, a)) }

func (p *Profile) excludedFeatures(f flowspec.Family) []Feature {
	if f == flowspec.IPv4 {
		return p.withoutIPv4
	}
	return p.withoutIPv6
}

// Excludes reports whether restrictions have removed feature for family f. It does not cover
// features that the base profile lacks; use Component and Action for those.
func (p *Profile) Excludes(f flowspec.Family, feature Feature) bool {
	without := p.excludedFeatures(f)
	isList := strings.HasSuffix(string(feature), ":list")
	return slices.Contains(without, feature) || isList && slices.Contains(without, Lists)
}

// Permits reports whether the router supports each of the rules as it is, and all of them together:
// they must not exceed Limits.MaxRules, or overlap if the profile excludes that. It does not add up
// their table entries; see Spend.
func (p *Profile) Permits(rules []flowspec.Rule) bool {
	if p.Limits.MaxRules > 0 && len(rules) > p.Limits.MaxRules {
		return false
	}
	for i, r := range rules {
		overlaps := func(other flowspec.Rule) bool { return NeedOrder(r, other) }
		if len(p.Check(r)) > 0 || p.Excludes(r.Match.Family, Overlaps) && slices.ContainsFunc(rules[:i], overlaps) {
			return false
		}
	}
	return true
}

// checkExcludedForms returns a finding for each form that component c uses, such as a list or a
// range, and that the profile excludes.
func (p *Profile) checkExcludedForms(f flowspec.Family, c flowspec.Component) []Finding {
	if len(p.excludedFeatures(f)) == 0 {
		return nil
	}
	var out []Finding
	match := MatchFeature(c.Type)
	for _, form := range operatorFormFeatures(c) {
		if !p.Excludes(f, form) {
			continue
		}
		fix := "match other values, or leave the condition out"
		splits := form == match.List() || form == match.Range() && len(splitByValue(c)) <= maxSplitRules
		if splits {
			fix = "split it into one rule for each value"
		}
		support := p.exclusion
		support.Instead = "excludes " + string(form)
		out = append(out, p.unsupportedFinding(CodeValues, c.Type, support, c.String(), fix, splits))
	}
	return out
}

// checkWholeMatch returns the findings about m as a whole: a missing protocol condition, and
// excessive length.
func (p *Profile) checkWholeMatch(m flowspec.Match) []Finding {
	var out []Finding
	support := p.exclusion
	if !p.withExplicitProtocol(m).Equal(m) {
		support.Instead = "needs the protocol beside ports, TCP flags and ICMP fields"
		out = append(out, p.unsupportedFinding(CodeCombination, flowspec.IPProtocol, support, m.String(), "name the protocol", true))
	}
	if p.isTooLong(m) {
		support.Instead = fmt.Sprintf("takes rules of up to %d octets, and this one has %d", p.Limits.MaxRuleOctets, RuleOctets(m))
		out = append(out, p.unsupportedFinding(CodeSize, 0, support, m.String(), "leave a condition out", true))
	}
	return out
}

func (p *Profile) isTooLong(m flowspec.Match) bool {
	return p.Limits.MaxRuleOctets > 0 && RuleOctets(m) > p.Limits.MaxRuleOctets
}

// withExplicitProtocol returns an equivalent match whose protocol condition lists only the
// protocols that have the ports, TCP flags or ICMP fields that m tests. It returns m unchanged
// unless the profile excludes the feature ImpliedProtocol.
func (p *Profile) withExplicitProtocol(m flowspec.Match) flowspec.Match {
	if !p.Excludes(m.Family, ImpliedProtocol) {
		return m
	}
	protocols, admitsOthers := impliedProtocols(m)
	if !admitsOthers {
		return m
	}
	return replaceComponent(m, fromIntervals(flowspec.IPProtocol, protocols))
}

// replaceComponent returns a copy of m that contains c, replacing any component of the same type.
func replaceComponent(m flowspec.Match, c flowspec.Component) flowspec.Match {
	others := slices.DeleteFunc(slices.Clone(m.Components), func(old flowspec.Component) bool { return old.Type == c.Type })
	return flowspec.Match{Family: m.Family, Components: insertComponent(others, c)}
}

// splitToFitSize repeatedly halves the longest list in m, until each resulting match fits the
// router's size limit or has no list left to split.
func (p *Profile) splitToFitSize(m flowspec.Match) []flowspec.Match {
	if !p.isTooLong(m) {
		return []flowspec.Match{m}
	}
	var longest []interval
	var component flowspec.ComponentType
	for _, c := range m.Components {
		// The "port" component is not split, because its halves would overlap.
		divisible := !c.Type.IsPrefix() && !c.Type.IsBitmask() && c.Type != flowspec.Port
		if divisible && len(matchedIntervals(c)) > len(longest) {
			longest = matchedIntervals(c)
			component = c.Type
		}
	}
	half := len(longest) / 2
	if half == 0 {
		return []flowspec.Match{m}
	}
	low := replaceComponent(m, fromIntervals(component, longest[:half]))
	high := replaceComponent(m, fromIntervals(component, longest[half:]))
	return append(p.splitToFitSize(low), p.splitToFitSize(high)...)
}
