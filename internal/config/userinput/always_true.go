package userinput

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// AlwaysTrueWarning returns a warning about the first condition in the text's matches that holds
// for every value of its field, such as "dport !=53|!=443". It returns "" if there is none.
func AlwaysTrueWarning(text string) string {
	for _, piece := range trimmedMatches(text) {
		m, _ := parseMatch(piece) // An invalid match has no components.
		if warning := AlwaysTrueMatchWarning(m); warning != "" {
			return warning
		}
	}
	return ""
}

// AlwaysTrueMatchWarning is like AlwaysTrueWarning, but takes a parsed match.
func AlwaysTrueMatchWarning(m flowspec.Match) string {
	for _, c := range m.Components {
		if !isAlwaysTrue(m.Family, c) {
			continue
		}
		warning := fmt.Sprintf("the condition %q is always true, so it excludes no value", c)
		all := withAllPartsRequired(c)
		isUseful := !isAlwaysTrue(m.Family, all) && !matchOf(m.Family, all).Empty()
		switch {
		case c.Type == flowspec.Port:
			// The condition "port" holds if either port fits, so & would not spare a service.
			return warning + ". To exclude ports, join them with & under sport or dport"
		case isUseful:
			return fmt.Sprintf("%s. The sign | means OR: to require all parts, write %q", warning, all)
		}
		return warning
	}
	return ""
}

// isAlwaysTrue reports whether c matches every packet that has its field. It returns false for a
// prefix, because a length of 0 cannot be misunderstood.
func isAlwaysTrue(family flowspec.Family, c flowspec.Component) bool {
	if c.Type.IsPrefix() {
		return false
	}
	anyValue := flowspec.Component{Type: c.Type, Ops: []flowspec.Op{{Flags: flowspec.GT | flowspec.EQ}}}
	if c.Type.IsBitmask() {
		// Any bit is either set or clear. This one exists in TCP flags and in fragment flags.
		const bit = flowspec.IsFragment
		anyValue.Ops = []flowspec.Op{{Value: bit}, {Flags: flowspec.Not, Value: bit}}
	}
	return matchOf(family, anyValue).Inside(matchOf(family, c))
}

// withAllPartsRequired returns a copy of c in which every OR is replaced by AND.
func withAllPartsRequired(c flowspec.Component) flowspec.Component {
	c.Ops = slices.Clone(c.Ops)
	for i := 1; i < len(c.Ops); i++ {
		c.Ops[i].Flags |= flowspec.And
	}
	return c
}

func matchOf(family flowspec.Family, c flowspec.Component) flowspec.Match {
	return flowspec.Match{Family: family, Components: []flowspec.Component{c}}
}
