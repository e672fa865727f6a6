package enforcer

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

const (
	// minLookupGroups is the number of distinct values from which the kernel should look a value up
	// in a map instead of trying one rule after another. Trying ten rules that are adjacent in
	// memory costs less than jumping to a rule elsewhere.
	crowd = 16
	// maxLookupLevels limits the nesting of value lookups. The kernel follows at most 16 chains per
	// packet, and destinations use up to maxChainDepth of them.
	levels = 2
	// maxLookahead is the number of rules that groupLeadingRules examines before it gives up on
	// finding minLookupGroups groups.
	patient = 64
)

// groupIntoLookups replaces runs of consecutive rules that match disjoint values of one field, such
// as different ports of one host, with a single map lookup. The rules move into one new chain per
// value. A packet then traverses just the rules for its own value, in their original order, and
// continues after the lookup.
func (c *compiler) sortOut(name string, lines []NftRule, level int) []NftRule {
	if level == 0 || c.remembers { // Deferred actions must return straight to the base chain.
		return lines
	}
	var out []NftRule
	times := map[string]int{}
	for len(lines) > 0 {
		at, groups, n := crowdOf(lines)
		if len(groups) < crowd {
			out, lines = append(out, lines[0]), lines[1:]
			continue
		}
		first := &lines[0]
		by := first.Tests[at]
		by.Equal, by.In = nil, nil
		crowded := fmt.Sprint(first.Tests[:at], by)
		times[crowded]++ // Another run may have the same key and values.
		line := NftRule{Tests: slices.Clone(first.Tests[:at]), By: &by}
		for _, g := range groups {
			chain := objectName(name+"_", crowded, fmt.Sprint(times[crowded], g.values))
			c.out.Chains = append(c.out.Chains, Chain{Name: chain, Lines: c.sortOut(chain, g.lines, level-1)})
			for _, v := range g.values {
				line.Cases = append(line.Cases, Case{Values: v, Chain: chain})
			}
		}
		slices.SortFunc(line.Cases, func(a, b Case) int { return compare(a.Values, b.Values) })
		out, lines = append(out, line), lines[n:]
	}
	return out
}

// ruleGroup holds the nftables rules that match the same values of a lookup field. The conditions
// that the lookup covers have been removed from them.
type group struct {
	values []flowspec.Range
	lines  []NftRule
}

// groupLeadingRules groups the rules at the start of the slice by the first condition in which they
// differ. It returns the index of that condition, the groups, and the number of rules in the
// groups.
func crowdOf(lines []NftRule) (at int, groups []group, n int) {
	next := slices.IndexFunc(lines, func(l NftRule) bool { return !slices.EqualFunc(l.Tests, lines[0].Tests, same) })
	if next < 0 {
		return 0, nil, 0
	}
	for at < min(len(lines[0].Tests), len(lines[next].Tests)) && same(lines[0].Tests[at], lines[next].Tests[at]) {
		at++
	}
	if at == len(lines[0].Tests) || !countable(&lines[0].Tests[at]) {
		return 0, nil, 0
	}
	var taken []flowspec.Range // ascending
	for ; n < len(lines) && (n < patient || len(groups) >= crowd); n++ {
		l := &lines[n]
		if len(l.Tests) <= at || l.Map != nil {
			break
		}
		sameLeadingConditions := slices.EqualFunc(l.Tests[:at], lines[0].Tests[:at], same)
		if !sameLeadingConditions || !alike(&l.Tests[at], &lines[0].Tests[at]) {
			break
		}
		values := valuesOf(&l.Tests[at])
		i := len(groups)
		var free bool
		if taken, free = take(taken, values); free {
			groups = append(groups, group{values: values})
		} else if i = slices.IndexFunc(groups, func(g group) bool { return slices.Equal(g.values, values) }); i < 0 {
			break
		}
		rest := *l
		rest.Tests = slices.Clone(l.Tests[at+1:])
		groups[i].lines = append(groups[i].lines, rest)
	}
	return at, groups, n
}

// equalConditions reports whether a and b compare the same field with the same values.
func same(a, b Condition) bool {
	return alike(&a, &b) && bytes.Equal(a.Equal, b.Equal) && slices.Equal(a.In, b.In)
}

// sameFieldAndPolarity reports whether a and b read the same bits of a packet, and are both negated
// or both not negated.
func alike(a, b *Condition) bool {
	return a.Field == b.Field && a.Offset == b.Offset && a.Length == b.Length && a.Not == b.Not && bytes.Equal(a.Mask, b.Mask)
}

// supportsLookup reports whether the field of t can be the integer key of an nftables map.
func countable(t *Condition) bool {
	isPacketField := t.Field == Network || t.Field == Transport || t.Field == Protocol
	isInteger := t.Length == 1 || t.Length == 2 || t.Length == 4
	return !t.Not && isPacketField && isInteger
}

// comparedValues returns the values with which t compares its field, as ranges.
func valuesOf(t *Condition) []flowspec.Range {
	if t.Equal == nil {
		return t.In
	}
	return []flowspec.Range{flowspec.One(binary.BigEndian.Uint64(append(make([]byte, 8-len(t.Equal)), t.Equal...)))}
}

func compare(a, b flowspec.Range) int {
	switch {
	case a.Lo < b.Lo:
		return -1
	case a.Lo > b.Lo:
		return 1
	default:
		return 0
	}
}

// addDisjointRanges inserts values into the sorted ranges in used. If any of them overlaps a range
// in used, it inserts nothing and returns false.
func take(taken, values []flowspec.Range) ([]flowspec.Range, bool) {
	for _, v := range values {
		i, found := slices.BinarySearchFunc(taken, v, compare)
		overlapsPrevious := i > 0 && taken[i-1].Hi >= v.Lo
		overlapsNext := i < len(taken) && taken[i].Lo <= v.Hi
		if found || overlapsPrevious || overlapsNext {
			return taken, false
		}
	}
	for _, v := range values {
		i, _ := slices.BinarySearchFunc(taken, v, compare)
		taken = slices.Insert(taken, i, v)
	}
	return taken, true
}
