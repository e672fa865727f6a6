package profile

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// MatchNames returns the names, such as "packet-length", with which a Router document can add match
// components that its profile lacks.
func MatchNames() []string {
	var names []string
	for t := flowspec.SourcePrefix; t <= flowspec.FlowLabel; t++ {
		names = append(names, string(MatchFeature(t)))
	}
	return names
}

// MatchNamed returns the component type for one of MatchNames, and reports whether the name is
// known.
func MatchNamed(name string) (flowspec.ComponentType, bool) {
	i := slices.Index(MatchNames(), name)
	if i < 0 {
		return 0, false
	}
	return flowspec.SourcePrefix + flowspec.ComponentType(i), true
}

// With returns a profile that also supports the extra components, in each address family that p
// supports. Components that p already supports keep their limits, and components that Restrict has
// excluded stay excluded. If no component is given, With returns p.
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
			out.Components = append(out.Components, userDeclaredComponentSupport(f, t))
		}
	}
	return &out
}

// userDeclaredComponentSupport returns the support entry for a component that the operator declares as
// supported. A bitmask component is limited to the forms that every hardware profile supports.
func userDeclaredComponentSupport(f flowspec.Family, t flowspec.ComponentType) ComponentSupport {
	c := ComponentSupport{Family: f, Type: t, Support: assumedSupport(Source{Title: "extra_matches of the Router document"})}
	c.OneMask = t.IsBitmask()
	if t == flowspec.Fragment {
		c.Bits = flowspec.IsFragment
		c.NoNot = true
	}
	return c
}
