package profile

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// MatchNames returns the names by which a Router document states matches that its profile lacks, such as packet-length.
func MatchNames() []string {
	var names []string
	for t := flowspec.SourcePrefix; t <= flowspec.FlowLabel; t++ {
		names = append(names, string(MatchFeature(t)))
	}
	return names
}

// MatchNamed returns the component that one of MatchNames stands for.
func MatchNamed(name string) (flowspec.ComponentType, bool) {
	i := slices.Index(MatchNames(), name)
	if i < 0 {
		return 0, false
	}
	return flowspec.SourcePrefix + flowspec.ComponentType(i), true
}

// With returns the profile of a router that also matches these components, in each family that it takes. What the profile
// supports already keeps its limits, and what it excludes stays excluded. Without components it returns p.
func (p *Profile) With(extra ...flowspec.ComponentType) *Profile {
	if len(extra) == 0 {
		return p
	}
	out := *p
	out.Components = slices.Clone(p.Components)
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		for _, t := range extra {
			if !t.In(f) || !p.HasFamily(f) {
				continue
			}
			if out.Component(f, t).OK || p.Excludes(f, MatchFeature(t)) {
				continue
			}
			out.Components = slices.DeleteFunc(out.Components, func(c ComponentSupport) bool { return c.Family == f && c.Type == t })
			out.Components = append(out.Components, statedComponent(f, t))
		}
	}
	return &out
}

// statedComponent is a component that the operator vouches for. Of bitmasks it has only what every hardware profile has.
func statedComponent(f flowspec.Family, t flowspec.ComponentType) ComponentSupport {
	c := ComponentSupport{Family: f, Type: t, Support: assumed(Source{Title: "extra_matches of the Router document"})}
	c.OneMask = t.IsBitmask()
	if t == flowspec.Fragment {
		c.Bits = flowspec.IsFragment
		c.NoNot = true
	}
	return c
}
