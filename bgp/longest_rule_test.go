package bgp

import (
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
)

// LongestSafe returns the longest match that the safe subset allows. It has every component type,
// each with the maximum number of values.
func LongestSafe() flowspec.Match {
	m := guard.MatchForDestination(netip.MustParsePrefix("2001:db8::1/128"))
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
