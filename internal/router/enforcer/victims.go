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
func (c *compiler) compileVictimsChain(set flowspec.RuleSet) Chain {
	chain := Chain{Name: victimsChain}
	planned := c.out.Rules[len(c.out.Rules)-set.Len():] // Skip RTBH, which drops whole datagrams.
	for _, f := range ipFamilies() {
		everywhere := netip.PrefixFrom(netip.IPv4Unspecified(), 0)
		otherProtocol := Condition{Field: Network, Offset: 9, Length: 1, Not: true}
		if f == flowspec.IPv6 {
			everywhere = netip.PrefixFrom(netip.IPv6Unspecified(), 0)
			otherProtocol = Condition{Field: FragmentHeader, Length: 1, Not: true}
		}
		groups := [][]uint64{{}, {protoTCP}, {protoUDP}, {protoTCP, protoUDP}}
		destinations := make([]netipx.IPSetBuilder, len(groups))
		for _, zone := range set.Zones(f) {
			if spared, dropsFragments := unaffectedProtocols(planned[zone.Begin:zone.End]); dropsFragments {
				group := slices.IndexFunc(groups, func(g []uint64) bool { return slices.Equal(g, spared) })
				destinations[group].AddPrefix(cmp.Or(zone.Prefix, everywhere))
			}
		}
		for group, spared := range groups {
			addresses, _ := destinations[group].IPSet() // all prefixes are valid
			var targets []DestinationRange
			for _, r := range addresses.Ranges() {
				targets = append(targets, DestinationRange{First: r.From(), Last: r.To(), Chain: bypassChain})
			}
			for _, rule := range c.destinationMapRules(f, targets) {
				for _, protocol := range spared {
					otherProtocol.Equal = bigEndianBytes(protocol, 1)
					rule.Tests = append(rule.Tests, otherProtocol)
				}
				chain.Lines = append(chain.Lines, rule)
			}
		}
	}
	return chain
}

// unaffectedProtocols determines which fragments the rules can drop. The result spared lists TCP
// and UDP, each only if the rules cannot drop its fragments. The result dropsFragments is true if
// the rules can drop fragments of at least one protocol.
func unaffectedProtocols(rules []CompiledRule) (spared []uint64, dropsFragments bool) {
	spared = []uint64{protoTCP, protoUDP}
	isFragment := func(bits uint8) bool { return bits&^flowspec.DontFragment != 0 }
	for i := range rules {
		r := &rules[i].Rule
		drops := rules[i].Refused == "" && decodeActions(r).rate != nil
		if drops && slices.ContainsFunc(r.Match.TakesFragments(), isFragment) {
			dropsFragments = true
			protocols, _ := protocolsOf(r.Match)
			spared = slices.DeleteFunc(spared, func(p uint64) bool { return len(intersectValues(protocols, p)) > 0 })
		}
	}
	return spared, dropsFragments
}
