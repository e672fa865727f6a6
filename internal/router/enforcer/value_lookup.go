package enforcer

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

const (
	// minLookupGroups is the minimum number of distinct values for which the kernel should look up
	// a packet's value in a map instead of trying one rule after another. Trying ten rules that are
	// adjacent in memory costs less than jumping to a rule elsewhere.
	minLookupGroups = 16
	// maxLookupLevels limits the nesting of value lookups. The kernel follows at most 16 chains per
	// packet, and destinations use up to maxChainDepth of them.
	maxLookupLevels = 2
	// maxLookahead is the number of rules that groupLeadingRules examines before it gives up on
	// finding minLookupGroups groups.
	maxLookahead = 64
)

// groupIntoLookups replaces runs of consecutive rules that match disjoint values of one field, such
// as different ports of one host, with a single map lookup. The rules move into one new chain per
// value. A packet then traverses just the rules for its own value, in their original order, and
// continues after the lookup.
func (c *compiler) groupIntoLookups(name string, rules []NftRule, level int) []NftRule {
	if level == 0 || c.defersActions { // Deferred actions must return straight to the base chain.
		return rules
	}
	var out []NftRule
	occurrences := map[string]int{}
	for len(rules) > 0 {
		at, groups, n := groupLeadingRules(rules)
		if len(groups) < minLookupGroups {
			out, rules = append(out, rules[0]), rules[1:]
			continue
		}
		first := &rules[0]
		by := first.Tests[at]
		by.Equal, by.In = nil, nil
		lookupKey := fmt.Sprint(first.Tests[:at], by)
		occurrences[lookupKey]++ // Count, so that equal runs of rules get distinct chain names.
		lookupRule := NftRule{Tests: slices.Clone(first.Tests[:at]), By: &by}
		for _, g := range groups {
			chain := objectName(name+"_", lookupKey, fmt.Sprint(occurrences[lookupKey], g.values))
			c.out.Chains = append(c.out.Chains, Chain{Name: chain, Lines: c.groupIntoLookups(chain, g.rules, level-1)})
			for _, v := range g.values {
				lookupRule.Cases = append(lookupRule.Cases, Case{Values: v, Chain: chain})
			}
		}
		slices.SortFunc(lookupRule.Cases, func(a, b Case) int { return compareRangeStarts(a.Values, b.Values) })
		out, rules = append(out, lookupRule), rules[n:]
	}
	return out
}

// ruleGroup holds the nftables rules that match the same values of a lookup field. The conditions
// that the lookup covers have been removed from them.
type ruleGroup struct {
	values []flowspec.Range
	rules  []NftRule
}

// groupLeadingRules groups the rules at the start of the slice by the first condition in which they
// differ. It returns the index of that condition, the groups, and the number of rules in the
// groups.
func groupLeadingRules(rules []NftRule) (at int, groups []ruleGroup, n int) {
	next := slices.IndexFunc(rules, func(l NftRule) bool { return !slices.EqualFunc(l.Tests, rules[0].Tests, equalConditions) })
	if next < 0 {
		return 0, nil, 0
	}
	for at < min(len(rules[0].Tests), len(rules[next].Tests)) && equalConditions(rules[0].Tests[at], rules[next].Tests[at]) {
		at++
	}
	if at == len(rules[0].Tests) || !supportsLookup(&rules[0].Tests[at]) {
		return 0, nil, 0
	}
	var used []flowspec.Range // values that already have a group, ascending
	for ; n < len(rules) && (n < maxLookahead || len(groups) >= minLookupGroups); n++ {
		l := &rules[n]
		if len(l.Tests) <= at || l.Map != nil {
			break
		}
		sameLeadingConditions := slices.EqualFunc(l.Tests[:at], rules[0].Tests[:at], equalConditions)
		if !sameLeadingConditions || !sameFieldAndPolarity(&l.Tests[at], &rules[0].Tests[at]) {
			break
		}
		values := comparedValues(&l.Tests[at])
		i := len(groups)
		var free bool
		used, free = addDisjointRanges(used, values)
		if free {
			groups = append(groups, ruleGroup{values: values})
		} else if i = slices.IndexFunc(groups, func(g ruleGroup) bool { return slices.Equal(g.values, values) }); i < 0 {
			break
		}
		rest := *l
		rest.Tests = slices.Clone(l.Tests[at+1:])
		groups[i].rules = append(groups[i].rules, rest)
	}
	return at, groups, n
}

// equalConditions reports whether a and b compare the same field with the same values.
func equalConditions(a, b Condition) bool {
	return sameFieldAndPolarity(&a, &b) && bytes.Equal(a.Equal, b.Equal) && slices.Equal(a.In, b.In)
}

// sameFieldAndPolarity reports whether a and b read the same bits of a packet, and are both negated
// or both not negated.
func sameFieldAndPolarity(a, b *Condition) bool {
	return a.Field == b.Field && a.Offset == b.Offset && a.Length == b.Length && a.Not == b.Not && bytes.Equal(a.Mask, b.Mask)
}

// supportsLookup reports whether the field of t can be the integer key of an nftables map.
func supportsLookup(t *Condition) bool {
	isPacketField := t.Field == Network || t.Field == Transport || t.Field == Protocol
	isInteger := t.Length == 1 || t.Length == 2 || t.Length == 4
	return !t.Not && isPacketField && isInteger
}

// comparedValues returns the values with which t compares its field, as ranges.
func comparedValues(t *Condition) []flowspec.Range {
	if t.Equal == nil {
		return t.In
	}
	return []flowspec.Range{flowspec.One(binary.BigEndian.Uint64(append(make([]byte, 8-len(t.Equal)), t.Equal...)))}
}

func compareRangeStarts(a, b flowspec.Range) int {
	switch {
	case a.Lo < b.Lo:
		return -1
	case a.Lo > b.Lo:
		return 1
	default:
		return 0
	}
}

// addDisjointRanges inserts the ranges in the argument values into the sorted list used. If any of
// them overlaps a range that is already in the list, it inserts nothing and returns false.
func addDisjointRanges(used, values []flowspec.Range) ([]flowspec.Range, bool) {
	for _, v := range values {
		i, found := slices.BinarySearchFunc(used, v, compareRangeStarts)
		overlapsPrevious := i > 0 && used[i-1].Hi >= v.Lo
		overlapsNext := i < len(used) && used[i].Lo <= v.Hi
		if found || overlapsPrevious || overlapsNext {
			return used, false
		}
	}
	for _, v := range values {
		i, _ := slices.BinarySearchFunc(used, v, compareRangeStarts)
		used = slices.Insert(used, i, v)
	}
	return used, true
}
