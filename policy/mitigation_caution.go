package policy

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// CutsOff says that a mitigation discards the first packet of every TCP connection to a port, whoever sends it: then the attack has
// reached its goal. Empty if it does not, or if it discards every packet, which nobody orders without knowing.
func (m *Mitigation) CutsOff() string {
	if m.Action.Kind != attack.Discard {
		return ""
	}
	for i := range m.Rules {
		if ports, yes := cutsOff(&m.Rules[i].Match); yes {
			return fmt.Sprintf("this discards every new TCP connection to %s of %s, also those of legitimate clients; a rate limit lets some through", ports, space.List(m.Cut.Pieces))
		}
	}
	return ""
}

// cutsOff reports whether a match takes a SYN as any client sends it, and to which ports.
func cutsOff(m *flowspec.Match) (ports string, yes bool) {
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

// CutsOffMovedText warns that discarding at these prefixes cuts off a customer that moved there from its link addresses.
func CutsOffMovedText(at []netip.Prefix, customer string) string {
	return fmt.Sprintf("customer %s moves from the addresses of its links to %s, and discarding everything there cuts off all who are behind it", customer, space.List(at))
}

// CutsOff says whom a mitigation cuts off that its target alone does not tell of: see Mitigation.CutsOff, and customers that send from there.
func (s *State) CutsOff(m *Mitigation) string {
	if text := m.CutsOff(); text != "" || !m.TakesAll() {
		return text
	}
	if at := s.MovedPrefixes(m.Customer, m.Cut.Pieces); len(at) > 0 {
		return CutsOffMovedText(at, string(m.Customer))
	}
	return ""
}
