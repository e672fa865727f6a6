package profile

import (
	"fmt"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// maxSplitRules is the maximum number of rules into which Split splits one rule. A rule that needs
// more is considered unsuitable for the router.
const maxSplitRules = 64

// Split returns rules that the router supports and that together match exactly the same packets as
// r. If the router supports r, it is returned unchanged. Conditions are split at their
// alternatives: "port" into source and destination port, long lists into shorter ones, and flags
// into single masks. The error is a Finding that explains why r cannot be split.
//
// Each resulting rule has the actions of r. Each rate limit is therefore a separate policer, and
// together they pass a multiple of the rate, so the caller must divide it. The rules that replace
// "port" overlap, because a packet may have the port on both sides. If r has traffic-action
// continue, such a packet would be acted on twice, so Split rejects that case. No other resulting
// rules overlap.
//
// The resulting rules may sort differently from r in the order of RFC 8955 section 5.1, so check
// shadowing on them and not on r.
func (p *Profile) Split(r flowspec.Rule) ([]flowspec.Rule, error) {
	findings := p.Check(r)
	if len(findings) == 0 {
		return []flowspec.Rule{r}, nil
	}
	for _, f := range findings {
		if !f.Splits {
			return nil, f
		}
	}
	r.Match = p.withExplicitProtocol(r.Match)
	bases := [][]flowspec.Component{r.Match.Components}
	if port, ok := r.Match.Component(flowspec.Port); ok && p.mustSplitPort(r.Match) {
		if hasContinueAction(r) {
			return nil, Finding{
				Code: CodeComponent, Component: flowspec.Port,
				Text: fmt.Sprintf("%q: the two rules that %s needs for it would both act on a packet with such a port on both sides, since the rule lets later rules act",
					port.String(), p.Name),
				Fix: "name the source port or the destination port, or leave out traffic-action continue",
			}
		}
		bases = splitPort(r.Match.Components, port)
	}
	var out []flowspec.Rule
	for _, base := range bases {
		pieces, err := p.splitLists(r.Match.Family, base)
		if err != nil {
			return nil, err
		}
		var matches []flowspec.Match
		for _, comps := range pieces {
			matches = append(matches, p.splitToFitSize(flowspec.Match{Family: r.Match.Family, Components: comps})...)
		}
		for _, m := range matches {
			piece := flowspec.Rule{Match: m, Actions: r.Actions}
			if left := p.Check(piece); len(left) > 0 {
				return nil, left[0]
			}
			out = append(out, piece)
		}
		if len(out) > maxSplitRules {
			return nil, tooManyRulesFinding(p, r.Match)
		}
	}
	if len(out) == 0 {
		return nil, Finding{Code: CodeInvalid, Text: fmt.Sprintf("%q matches no packet", r.Match.String()), Fix: "leave the rule out"}
	}
	return out, nil
}

func tooManyRulesFinding(p *Profile, m flowspec.Match) Finding {
	return Finding{
		Code: CodeValues, Text: fmt.Sprintf("%q would have to be split into more than %d rules for %s", m.String(), maxSplitRules, p.Name),
		Fix: "shorten the lists",
	}
}

func hasContinueAction(r flowspec.Rule) bool {
	for _, a := range r.Actions {
		if a.Type == flowspec.TrafficAction && a.Continue {
			return true
		}
	}
	return false
}

// mustSplitPort reports whether the "port" component of m must be replaced by source and
// destination port components for this router.
func (p *Profile) mustSplitPort(m flowspec.Match) bool {
	return !p.Component(m.Family, flowspec.Port).OK || len(p.checkCombinations(m)) > 0
}

// splitPort replaces the "port" component with up to two component lists: one that applies its
// condition to the destination port, and one that applies it to the source port. It omits a list
// whose port condition matches no value.
func splitPort(comps []flowspec.Component, port flowspec.Component) [][]flowspec.Component {
	var out [][]flowspec.Component
	for _, side := range [...]flowspec.ComponentType{flowspec.DestinationPort, flowspec.SourcePort} {
		// The operators are kept as written, unless they must be intersected with an existing
		// condition on that port.
		c := flowspec.Component{Type: side, Ops: port.Ops}
		var piece []flowspec.Component
		for _, old := range comps {
			switch old.Type {
			case flowspec.Port:
			case side:
				c = fromIntervals(side, intersectIntervals(matchedIntervals(old), matchedIntervals(port)))
			default:
				piece = append(piece, old)
			}
		}
		if len(c.Ops) > 0 {
			out = append(out, insertComponent(piece, c))
		}
	}
	return out
}

// insertComponent returns a copy of comps, which is sorted by type, with c inserted in order.
func insertComponent(comps []flowspec.Component, c flowspec.Component) []flowspec.Component {
	var out []flowspec.Component
	for i, old := range comps {
		if old.Type > c.Type {
			return append(append(out, c), comps[i:]...)
		}
		out = append(out, old)
	}
	return append(out, c)
}

// splitLists splits each component into as many components as the router requires. It returns one
// component list, which makes one rule, for each combination of the resulting components.
func (p *Profile) splitLists(f flowspec.Family, comps []flowspec.Component) ([][]flowspec.Component, error) {
	out := [][]flowspec.Component{nil}
	for _, c := range comps {
		variants := p.splitComponent(f, c)
		if len(out)*len(variants) > maxSplitRules {
			return nil, tooManyRulesFinding(p, flowspec.Match{Family: f, Components: comps})
		}
		var next [][]flowspec.Component
		for _, piece := range out {
			for _, v := range variants {
				next = append(next, append(piece[:len(piece):len(piece)], v))
			}
		}
		out = next
	}
	return out, nil
}

// splitComponent returns supported components that are disjoint and together match the same values
// as c. If the router supports c, it is returned unchanged.
func (p *Profile) splitComponent(f flowspec.Family, c flowspec.Component) []flowspec.Component {
	s := p.Component(f, c.Type)
	asIs := len(p.checkComponent(flowspec.Match{Family: f}, c)) == 0 && isInSafeSubset(f, c)
	switch {
	case asIs, c.Type.IsPrefix():
		return []flowspec.Component{c}
	case p.Excludes(f, MatchFeature(c.Type).List()) && c.Equal(flowspec.Fragments(flowspec.IsFragment|flowspec.FirstFragment)):
		// No packet has both bits set, so the two components are disjoint without a negation.
		return []flowspec.Component{flowspec.Fragments(flowspec.IsFragment), flowspec.Fragments(flowspec.FirstFragment)}
	case c.Type.IsBitmask():
		return splitByMask(c)
	case s.OneValue, p.Excludes(f, MatchFeature(c.Type).Range()):
		return splitByValue(c)
	case p.Excludes(f, MatchFeature(c.Type).List()):
		return splitByRange(c)
	}
	return splitIntoSafeLists(c)
}

// splitByRange returns one component for each value or range in c.
func splitByRange(c flowspec.Component) []flowspec.Component {
	var out []flowspec.Component
	for _, v := range matchedIntervals(c) {
		out = append(out, fromIntervals(c.Type, []interval{v}))
	}
	return out
}

// isInSafeSubset reports whether a match with only the component c passes flowspec.CheckSafe.
func isInSafeSubset(f flowspec.Family, c flowspec.Component) bool {
	return flowspec.CheckSafe(flowspec.Match{Family: f, Components: []flowspec.Component{c}}) == nil
}

// splitByMask splits the bitmask component c into components that each test a single value under a
// mask, and that do not overlap.
func splitByMask(c flowspec.Component) []flowspec.Component {
	var out []flowspec.Component
	for _, e := range makeDisjoint(maskEntries(c)) {
		out = append(out, maskComponent(c.Type, e))
	}
	return out
}

// maskComponent converts the TCAM entry e into a bitmask component. The component requires the bits
// of e.value to be set, and the other bits of e.mask to be clear.
func maskComponent(t flowspec.ComponentType, e ternaryEntry) flowspec.Component {
	c := flowspec.Component{Type: t}
	if e.value != 0 || e.mask == 0 {
		c.Ops = append(c.Ops, flowspec.Op{Flags: flowspec.All, Value: e.value})
	}
	if unset := e.mask &^ e.value; unset != 0 {
		op := flowspec.Op{Flags: flowspec.Not, Value: unset}
		if len(c.Ops) > 0 {
			op.Flags |= flowspec.And
		}
		c.Ops = append(c.Ops, op)
	}
	return c
}

// splitByValue returns one component for each value that c matches. It stops once it has more than
// maxSplitRules components, because the caller rejects that many.
func splitByValue(c flowspec.Component) []flowspec.Component {
	var out []flowspec.Component
	for _, v := range matchedIntervals(c) {
		for n := v.lo; n <= v.hi && len(out) <= maxSplitRules; n++ {
			out = append(out, flowspec.Values(c.Type, flowspec.One(n)))
		}
	}
	return out
}

// splitIntoSafeLists splits the numeric component c into components of at most
// flowspec.MaxSafeValues operators.
func splitIntoSafeLists(c flowspec.Component) []flowspec.Component {
	var out []flowspec.Component
	var part []interval
	for _, v := range matchedIntervals(c) {
		if len(fromIntervals(c.Type, append(part[:len(part):len(part)], v)).Ops) > flowspec.MaxSafeValues {
			out = append(out, fromIntervals(c.Type, part))
			part = nil
		}
		part = append(part, v)
	}
	if len(part) > 0 {
		out = append(out, fromIntervals(c.Type, part))
	}
	return out
}

// fromIntervals returns a component of type t that matches the values in the given intervals. An
// interval that extends to the field's maximum becomes a single ">=" operator, so that it also
// matches packet lengths above 65535, which an operator's value cannot express.
func fromIntervals(t flowspec.ComponentType, list []interval) flowspec.Component {
	c := flowspec.Component{Type: t}
	for _, v := range list {
		switch most := uint64(1)<<fieldBits(t) - 1; {
		case v.lo > most: // only lengths above 65535
			c.Ops = append(c.Ops, flowspec.Op{Flags: flowspec.GT, Value: most})
		case v.lo == v.hi:
			c.Ops = append(c.Ops, flowspec.Op{Flags: flowspec.EQ, Value: v.lo})
		case v.hi == maxFieldValue(t):
			c.Ops = append(c.Ops, flowspec.Op{Flags: flowspec.GT | flowspec.EQ, Value: v.lo})
		default:
			c.Ops = append(
				c.Ops,
				flowspec.Op{Flags: flowspec.GT | flowspec.EQ, Value: v.lo},
				flowspec.Op{Flags: flowspec.And | flowspec.LT | flowspec.EQ, Value: v.hi},
			)
		}
	}
	return c
}
