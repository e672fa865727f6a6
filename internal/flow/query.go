package flow

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/space"
)

// Check validates the query. An error indicates a bug in the caller, not a mistake by an operator.
func (q SumQuery) Check() error {
	if !q.From.Before(q.To) {
		return fmt.Errorf("cannot query flows from %s to %s: the end must be after the start",
			q.From.UTC().Format(time.RFC3339), q.To.UTC().Format(time.RFC3339))
	}
	if slices.Contains(q.By, Time) && !isValidStep(q.Step) {
		return fmt.Errorf("cannot query flows in steps of %s: use whole minutes, hours or days", q.Step)
	}
	seen := map[Column]bool{}
	for _, column := range q.By {
		if seen[column] {
			return fmt.Errorf("cannot group flows by column %d twice: name each column once", column)
		}
		seen[column] = true
	}
	for _, m := range q.Where {
		if err := m.Validate(); err != nil {
			return fmt.Errorf("cannot query flows: %w", err)
		}
	}
	if q.Most < 0 {
		return errors.New("cannot query flows: the row limit is negative")
	}
	return nil
}

// isValidStep reports whether step is a whole number of minutes that divides a day, or a whole
// number of days.
func isValidStep(step time.Duration) bool {
	if step < time.Minute || step%time.Minute != 0 {
		return false
	}
	return 24*time.Hour%step == 0 || step%(24*time.Hour) == 0
}

// RowLimit returns the maximum number of rows in the query's result.
func (q SumQuery) RowLimit() int {
	if q.Most == 0 || q.Most > MaxRows {
		return MaxRows
	}
	return q.Most
}

// Group combines matches that differ only in one prefix. A store looks up all prefixes of a group
// at once, instead of evaluating the matches one by one.
type Group struct {
	// Of specifies whether the field Prefixes holds destination or source prefixes. It is 0 if the
	// group has no prefixes.
	Of       flowspec.ComponentType
	Prefixes []netip.Prefix // minimal list, in ascending order
	// Common holds the components that all matches of the group share. It may have none.
	Common flowspec.Match
}

// GroupMatches combines the matches that differ only in their destination prefix, or those that differ
// only in their source prefix, whichever yields fewer groups. The groups select exactly the same
// flows as the original matches.
func GroupMatches(where []flowspec.Match) []Group {
	byDestination := groupByPrefix(where, flowspec.DestinationPrefix, flowspec.SourcePrefix)
	bySource := groupByPrefix(where, flowspec.SourcePrefix, flowspec.DestinationPrefix)
	if len(bySource) < len(byDestination) {
		return bySource
	}
	return byDestination
}

// groupByPrefix groups the matches that are equal apart from one prefix component. For each match,
// that component is of the type in the argument first or, if the match has none, of the type in the
// argument second. Prefixes with a bit offset are not considered.
func groupByPrefix(where []flowspec.Match, first, second flowspec.ComponentType) []Group {
	type key struct {
		of   flowspec.ComponentType
		rest flowspec.Key
	}
	var out []Group
	at := map[key]int{}
	for _, m := range where {
		g := Group{Common: m}
		for _, of := range [...]flowspec.ComponentType{first, second} {
			if c, ok := m.Component(of); ok && c.Offset == 0 {
				g = Group{Of: of, Prefixes: []netip.Prefix{c.Prefix}, Common: withoutComponent(m, of)}
				break
			}
		}
		k := key{g.Of, g.Common.Key()}
		if i, ok := at[k]; ok {
			out[i].Prefixes = append(out[i].Prefixes, g.Prefixes...)
			continue
		}
		at[k] = len(out)
		out = append(out, g)
	}
	for i := range out {
		out[i].Prefixes = space.Fewest(out[i].Prefixes)
	}
	return out
}

func withoutComponent(m flowspec.Match, t flowspec.ComponentType) flowspec.Match {
	m.Components = slices.DeleteFunc(slices.Clone(m.Components), func(c flowspec.Component) bool { return c.Type == t })
	return m
}
