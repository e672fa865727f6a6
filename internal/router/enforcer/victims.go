package enforcer

import (
	"cmp"
	"net/netip"
	"slices"

	"go4.org/netipx"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// compileVictimsChain returns the chain that selects fragments whose datagram may have lost another
// fragment to a rule. It excludes unaffected protocols instead of listing the affected ones,
// because a non-initial IPv6 fragment may name an extension header instead of its protocol.
func (c *compiler) victims(set flowspec.RuleSet) Chain {
	chain := Chain{Name: victimsChain}
	planned := c.out.Rules[len(c.out.Rules)-set.Len():] // Skip RTBH, which drops whole datagrams.
	for _, f := range both() {
		everywhere := netip.PrefixFrom(netip.IPv4Unspecified(), 0)
		otherProtocol := Condition{Field: Network, Offset: 9, Length: 1, Not: true}
		if f == flowspec.IPv6 {
			everywhere = netip.PrefixFrom(netip.IPv6Unspecified(), 0)
			otherProtocol = Condition{Field: FragmentBox, Length: 1, Not: true}
		}
		groups := [][]uint64{{}, {protoTCP}, {protoUDP}, {protoTCP, protoUDP}}
		destinations := make([]netipx.IPSetBuilder, len(groups))
		for _, zone := range set.Zones(f) {
			if spared, cuts := sparedProtocols(planned[zone.Begin:zone.End]); cuts {
				group := slices.IndexFunc(groups, func(g []uint64) bool { return slices.Equal(g, spared) })
				destinations[group].AddPrefix(cmp.Or(zone.Prefix, everywhere))
			}
		}
		for group, spared := range groups {
			addresses, _ := destinations[group].IPSet() // all prefixes are valid
			var ways []Way
			for _, r := range addresses.Ranges() {
				ways = append(ways, Way{First: r.From(), Last: r.To(), Chain: bypassChain})
			}
			for _, line := range c.enter(f, ways) {
				for _, protocol := range spared {
					otherProtocol.Equal = number(protocol, 1)
					line.Tests = append(line.Tests, otherProtocol)
				}
				chain.Lines = append(chain.Lines, line)
			}
		}
	}
	return chain
}

// unaffectedProtocols returns those of TCP and UDP whose fragments the rules cannot drop, and
// whether the rules can drop fragments of any protocol.
func sparedProtocols(rules []Planned) (spared []uint64, cuts bool) {
	spared = []uint64{protoTCP, protoUDP}
	isFragment := func(bits uint8) bool { return bits&^flowspec.DontFragment != 0 }
	for i := range rules {
		r := &rules[i].Rule
		drops := rules[i].Refused == "" && wishOf(r).rate != nil
		if drops && slices.ContainsFunc(r.Match.TakesFragments(), isFragment) {
			cuts = true
			protocols, _ := protocolsOf(r.Match)
			spared = slices.DeleteFunc(spared, func(p uint64) bool { return len(meet(protocols, p)) > 0 })
		}
	}
	return spared, cuts
}
