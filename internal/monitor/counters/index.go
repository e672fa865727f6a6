package counters

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
)

// indexedRule is one of tidegate's FlowSpec rules, with the keys by which it is recognised in a
// router's table.
type route struct {
	key                flowspec.Key
	hex                string
	match              flowspec.Match
	canonical, meaning flowspec.Key
}

// ruleIndex finds the FlowSpec rules of a policy.State by their match. It is immutable once built.
type index struct {
	state                  *policy.State
	routes                 []*route
	byKey                  map[flowspec.Key]*route
	byCanonical, byMeaning map[flowspec.Key][]*route
}

// newRuleIndex builds the index for st. It reuses the entries of the earlier index old, which may
// be nil.
func newIndex(st *policy.State, old *index) *index {
	n := st.RuleCount()
	x := &index{state: st, byKey: make(map[flowspec.Key]*route, n), byCanonical: make(map[flowspec.Key][]*route, n), byMeaning: make(map[flowspec.Key][]*route, n)}
	for key, state := range st.Routes() {
		if state.Kind != wanted.FlowSpec {
			continue
		}
		var r *route
		if old != nil {
			r = old.byKey[key]
		}
		if m := state.Rule.Match; r == nil {
			r = &route{key: key, hex: key.String(), match: m, canonical: m.Canonical().Key(), meaning: meaning(m)}
		}
		x.routes = append(x.routes, r)
		x.byKey[key] = r
		x.byCanonical[r.canonical] = append(x.byCanonical[r.canonical], r)
		x.byMeaning[r.meaning] = append(x.byMeaning[r.meaning], r)
	}
	return x
}

// find returns the rules that match the same packets as m. It prefers an identical match, then one
// with the same canonical form, and then one with the same semanticKey.
func (x *index) find(m flowspec.Match) []*route {
	if r := x.byKey[m.Key()]; r != nil {
		return []*route{r}
	}
	if found := x.byCanonical[m.Canonical().Key()]; found != nil {
		return found
	}
	return x.byMeaning[meaning(m)]
}

// semanticKey returns a key that is equal for matches of the same packets. It ignores an upper
// bound of 65535 on the packet length, because routers add that bound to an open range, although an
// IPv6 packet can be longer.
func meaning(m flowspec.Match) flowspec.Key {
	m.Components = slices.Clone(m.Components)
	for i, c := range m.Components {
		if c.Type == flowspec.PacketLength {
			m.Components[i].Ops = slices.DeleteFunc(slices.Clone(c.Ops), func(op flowspec.Op) bool {
				return op == flowspec.Op{Flags: flowspec.And | flowspec.LT | flowspec.EQ, Value: math.MaxUint16}
			})
		}
	}
	if simple, err := m.Simplify(); err == nil {
		return simple.Key()
	}
	return m.Key()
}
