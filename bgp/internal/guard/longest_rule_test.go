package guard

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// LongestSafe returns the longest match that the safe subset allows. It has every component type,
// each with the maximum number of values.
func LongestSafe() flowspec.Match {
	m := MatchForDestination(netip.MustParsePrefix("2001:db8::1/128"))
	m.Components = append(m.Components, flowspec.Source(netip.MustParsePrefix("2001:db8::2/128")))
	for c := flowspec.IPProtocol; c <= flowspec.FlowLabel; c++ {
		values := flowspec.Component{Type: c}
		for i := range flowspec.MaxSafeValues {
			op := flowspec.Op{Flags: flowspec.EQ, Value: uint64(i + 1)}
			switch c {
			case flowspec.TCPFlags:
				op.Flags = 0
			case flowspec.Fragment:
				op = flowspec.Op{Value: 2 << (i % 3)} // there is no don't-fragment in IPv6
			default:
			}
			values.Ops = append(values.Ops, op)
		}
		m.Components = append(m.Components, values)
	}
	return m
}

// TestLongestSafeRuleHasOneOctetLength checks that the longest rule that CheckRoute accepts is
// shorter than 240 octets, the length from which the NLRI length field needs a second octet.
func TestLongestSafeRuleHasOneOctetLength(t *testing.T) {
	g, err := New(prefixes("2001:db8::/32"), nil, wanted.Lengths{})
	if err != nil {
		t.Fatal(err)
	}
	judgement := func(m flowspec.Match) *CheckedRoute {
		return CheckRoute(g, &wanted.Route{
			Kind: wanted.FlowSpec, Key: m.Key(), Rule: flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}},
		})
	}
	m := LongestSafe()
	j := judgement(m)
	if j.Refusal != nil {
		t.Fatalf("checkRoute(LongestSafe()) refused the rule: %s; want it accepted", j.Refusal.Text)
	}
	// The rule has two prefixes with type, length and offset, five components with one-octet
	// values, five with two-octet values, and the flow label with four-octet values.
	if want := 2*(3+16) + 5*(1+5*2) + 5*(1+5*3) + (1 + 5*5); len(j.NLRI) != want || want >= 240 {
		t.Errorf("NLRI has %d octets, want %d, which must be below 240", len(j.NLRI), want)
	}
	for i := range m.Components {
		if len(m.Components[i].Ops) == 0 {
			continue
		}
		more := LongestSafe()
		ops := &more.Components[i].Ops
		*ops = append(*ops, (*ops)[0])
		if j := judgement(more); j.Refusal == nil || j.Refusal.Code != wanted.RefusedUnsafe {
			t.Errorf("with one more value of %s: refusal = %+v, want RefusedUnsafe", m.Components[i].Type, j.Refusal)
		}
	}
}
