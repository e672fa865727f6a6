package overlap

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// overlapMatches returns alternative sets of matches, cheapest first, for applying the stronger
// rule's action to the packets that both rules match. In each set, the matches lie within the
// stronger rule, together cover all of the shared packets, and do not sort after the weaker rule.
func overlapMatches(weak, strong record.Claim) [][]flowspec.Match {
	w, s := weak.Rule.Match, strong.Rule.Match
	dst, _ := w.Destination()
	wide := narrowedTo(s, flowspec.Destination(dst))
	usable := w.Components
	if weak.OnTrial() {
		// The unusual components of a rule on canary trial must not reach other routers through an
		// added rule.
		usable = slices.DeleteFunc(slices.Clone(usable), func(c flowspec.Component) bool {
			return lifecycle.UnusualComponents(singleComponentMatch(w.Family, c)) != ""
		})
	}
	tight := narrowedTo(s, usable...)

	var alternatives [][]flowspec.Match
	if !weak.OnTrial() && w.Inside(s) {
		alternatives = append(alternatives, []flowspec.Match{w})
	}
	alternatives = append(alternatives, []flowspec.Match{wide}, []flowspec.Match{tight})

	// Values sort by their encoding, so port 53 sorts after ports 1-1000. A longer prefix or a
	// component of a lower type always sorts first.
	halves := func(p netip.Prefix, component func(netip.Prefix) flowspec.Component) {
		if !p.IsSingleIP() {
			low, high := space.Halves(p)
			alternatives = append(alternatives, []flowspec.Match{narrowedTo(wide, component(low)), narrowedTo(wide, component(high))})
		}
	}
	if strong.Mitigation.Action.SparesServices() {
		// Split the destination only for discard-like actions, since a weaker action could shadow
		// other rules for the halves.
		halves(dst, flowspec.Destination)
	}
	src, ok := tight.Source()
	if !ok {
		src = netip.PrefixFrom(dst.Addr(), 0).Masked()
	}
	halves(src, flowspec.Source)
	for _, t := range [...]flowspec.ComponentType{flowspec.DestinationPort, flowspec.SourcePort} {
		if ports, ok := tight.Component(t); ok {
			alternatives = append(alternatives, []flowspec.Match{narrowedTo(tight, flowspec.Component{Type: flowspec.Port, Ops: ports.Ops})})
		}
	}
	return slices.DeleteFunc(alternatives, func(way []flowspec.Match) bool {
		return slices.ContainsFunc(way, func(m flowspec.Match) bool { return flowspec.Compare(m, w) > 0 || flowspec.CheckSafe(m) != nil })
	})
}

// narrowedTo returns m restricted by the given components. A component is used if m has none of its
// type, or if it lies within the one that m has. The result never matches more than m.
func narrowedTo(m flowspec.Match, components ...flowspec.Component) flowspec.Match {
	out := slices.Clone(m.Components)
	for _, c := range components {
		i, has := slices.BinarySearchFunc(out, c, func(a, b flowspec.Component) int { return cmp.Compare(a.Type, b.Type) })
		if !has {
			out = slices.Insert(out, i, c)
		} else if singleComponentMatch(m.Family, c).Inside(*singleComponentMatch(m.Family, out[i])) {
			out[i] = c
		}
	}
	return flowspec.Match{Family: m.Family, Components: out}
}

func singleComponentMatch(f flowspec.Family, c flowspec.Component) *flowspec.Match {
	return &flowspec.Match{Family: f, Components: []flowspec.Component{c}}
}
