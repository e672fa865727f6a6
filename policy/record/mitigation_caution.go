package record

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// Cautions for the person who starts, approves or ends a diversion.
const (
	// DiversionROACaution applies to every start. The nodes do not know whether a client has checked
	// the ROA, which may also have changed since.
	DiversionROACaution = "its ROA is not checked now, and an RPKI-invalid route draws no traffic (tidegate plan --vrps checks it)"
	// DiversionEndCaution says how to end a diversion without an outage.
	DiversionEndCaution = "the end of a diversion can lose traffic for minutes: " +
		"first announce the same prefix to the transit providers, and wait ten minutes"
)

// CutsOff returns a warning if m discards the SYN of every new TCP connection to a port, regardless
// of the sender, which achieves the attacker's goal. It returns "" otherwise, and also for a rule
// that discards all packets, because that effect is obvious to the requester.
func (m *Mitigation) CutsOff() string {
	if m.Action.Kind != attack.Discard {
		return ""
	}
	for i := range m.Rules {
		if ports, yes := matchesNewConnections(&m.Rules[i].Match); yes {
			return fmt.Sprintf("this discards every new TCP connection to %s of %s, also those of legitimate clients; a rate limit lets some through", ports, space.List(m.Cut.Pieces))
		}
	}
	return ""
}

// matchesNewConnections reports whether m matches an ordinary TCP SYN from any client, and
// describes the affected destination ports. It returns false for a match that has only a
// destination.
func matchesNewConnections(m *flowspec.Match) (ports string, yes bool) {
	dst, _ := m.Destination()
	if _, from := m.Component(flowspec.SourcePrefix); from || len(m.Components) < 2 {
		return "", false
	}
	ranges, text := m.Takes(flowspec.DestinationPort), "every port"
	_, named := m.Component(flowspec.DestinationPort)
	if _, either := m.Component(flowspec.Port); either && !named {
		ranges, named = m.Takes(flowspec.Port), true
	}
	if len(ranges) == 0 {
		return "", false
	}
	if named {
		text = "port " + reason.List(ranges, attack.RangeText)
	}
	syn := flowspec.Packet{
		Src: dst.Addr(), Dst: dst.Addr(), Protocol: attack.ProtoTCP, HasPorts: true, SrcPort: 50000, DstPort: uint16(ranges[0].Lo), TCPFlags: flowspec.SYN, Length: 60,
	}
	return text, m.Matches(&syn)
}

// CutsOffMovedText returns a warning that discarding all traffic to the given prefixes disconnects
// a customer, because the customer is renumbering from its link addresses to those prefixes.
func CutsOffMovedText(at []netip.Prefix, customer string) string {
	return fmt.Sprintf("customer %s moves from the addresses of its links to %s, and discarding everything there cuts off all who are behind it", customer, space.List(at))
}
