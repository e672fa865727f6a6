package inventory

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// ExtraComponents returns the sorted FlowSpec component types that ExtraMatches names. It skips
// unknown names, which a later version may have written.
func (d *Router) ExtraComponents() []flowspec.ComponentType {
	var types []flowspec.ComponentType
	for _, name := range d.ExtraMatches {
		if t, ok := profile.MatchNamed(name); ok {
			types = append(types, t)
		}
	}
	slices.Sort(types)
	return types
}

// MatchesLike reports whether both routers have the same profile and extra matches, and therefore
// support the same rules.
func (d *Router) MatchesLike(other *Router) bool {
	return d.Profile == other.Profile && slices.Equal(d.ExtraComponents(), other.ExtraComponents())
}

func (c *documentValidator) validateExtraMatches(d *Router) {
	if len(d.ExtraMatches) > 0 && d.Kind() != wanted.FlowSpec {
		c.addViolation("extra_matches", "this setting applies only to FlowSpec rules, but the session carries blackhole routes",
			"omit extra_matches")
		return
	}
	c.validateListLength("extra_matches", len(d.ExtraMatches), int(flowspec.FlowLabel))
	for i, name := range d.ExtraMatches[:min(len(d.ExtraMatches), int(flowspec.FlowLabel))] {
		_, known := profile.MatchNamed(name)
		switch {
		case !known:
			c.addViolation(indexedField("extra_matches", i), fmt.Sprintf("%q is not a known match component", Clip(name)),
				"write one of "+strings.Join(profile.MatchNames(), ", "))
		case slices.Contains(d.ExtraMatches[:i], name):
			c.addViolation(indexedField("extra_matches", i), "the match is listed twice", "remove the duplicate")
		}
	}
}
