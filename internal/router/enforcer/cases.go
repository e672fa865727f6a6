package enforcer

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

const (
	// crowd is from how many different values on the kernel looks a value up, in place of trying one line after the other. To
	// try ten lines that lie side by side in memory costs less than the way to one that lies elsewhere.
	crowd = 16
	// levels is how often it does so for one packet; the kernel follows 16 chains, and deepest of them are destinations.
	levels = 2
	// patient bounds how many lines are looked at for a crowd that does not come.
	patient = 64
)

// sortOut looks for lines in a row that differ in the value of one field and never take the same packet by it, such as those
// of rules for different ports of one host. They move into chains of their own, one for each value, and a single line leads
// there: so a packet meets only those that its value has, in their order, and then goes on behind that line.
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
		times[crowded]++ // another crowd like this one may have the same values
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

// group is the lines of a crowd that have the same values, without the tests that lead to them.
type group struct {
	values []flowspec.Range
	lines  []NftRule
}

// crowdOf returns in which test the first lines differ, the groups that they make by it, and how many lines are in those.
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

// same reports whether two tests ask the same.
func same(a, b Condition) bool {
	return alike(&a, &b) && bytes.Equal(a.Equal, b.Equal) && slices.Equal(a.In, b.In)
}

// alike reports whether two tests look at the same bits, and want or do not want what they name.
func alike(a, b *Condition) bool {
	return a.Field == b.Field && a.Offset == b.Offset && a.Length == b.Length && a.Not == b.Not && bytes.Equal(a.Mask, b.Mask)
}

// countable reports whether the kernel can look up what a test looks at as a number.
func countable(t *Condition) bool {
	isPacketField := t.Field == Network || t.Field == Transport || t.Field == Protocol
	isInteger := t.Length == 1 || t.Length == 2 || t.Length == 4
	return !t.Not && isPacketField && isInteger
}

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

// take adds values to those that are taken; it reports false, and adds nothing, if one of them is taken already.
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
