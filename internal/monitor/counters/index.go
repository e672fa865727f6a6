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
type indexedRule struct {
	key                 flowspec.Key
	hex                 string
	match               flowspec.Match
	canonical, semantic flowspec.Key
}

// ruleIndex finds the FlowSpec rules of a policy.State by their match. It is immutable once built.
type ruleIndex struct {
	state                   *policy.State
	routes                  []*indexedRule
	byKey                   map[flowspec.Key]*indexedRule
	byCanonical, bySemantic map[flowspec.Key][]*indexedRule
}

// newRuleIndex builds the index for st. It reuses the entries of an earlier index, unless the
// argument old is nil.
func newRuleIndex(st *policy.State, old *ruleIndex) *ruleIndex {
	n := st.RuleCount()
	x := &ruleIndex{state: st, byKey: make(map[flowspec.Key]*indexedRule, n), byCanonical: make(map[flowspec.Key][]*indexedRule, n), bySemantic: make(map[flowspec.Key][]*indexedRule, n)}
	for key, state := range st.Routes() {
		if state.Kind != wanted.FlowSpec {
			continue
		}
		var r *indexedRule
		if old != nil {
			r = old.byKey[key]
		}
		if m := state.Rule.Match; r == nil {
			r = &indexedRule{key: key, hex: key.String(), match: m, canonical: m.Canonical().Key(), semantic: semanticKey(m)}
		}
		x.routes = append(x.routes, r)
		x.byKey[key] = r
		x.byCanonical[r.canonical] = append(x.byCanonical[r.canonical], r)
		x.bySemantic[r.semantic] = append(x.bySemantic[r.semantic], r)
	}
	return x
}

// find returns the rules that match the same packets as m. It prefers an identical match, then one
// with the same canonical form, and then one with the same semanticKey.
func (x *ruleIndex) find(m flowspec.Match) []*indexedRule {
	if r := x.byKey[m.Key()]; r != nil {
		return []*indexedRule{r}
	}
	if found := x.byCanonical[m.Canonical().Key()]; found != nil {
		return found
	}
	return x.bySemantic[semanticKey(m)]
}

// semanticKey returns a key that is equal for matches of the same packets. It ignores an upper
// bound of 65535 on the packet length, because routers add that bound to an open range, although an
// IPv6 packet can be longer.
func semanticKey(m flowspec.Match) flowspec.Key {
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
