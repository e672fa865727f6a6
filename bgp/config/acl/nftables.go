package acl

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// writeNFTables writes the filter as a separate nftables table. Its chain runs before connection
// tracking, which would reassemble fragments.
func (p *filterWriter) writeNFTables() {
	table := "table inet " + p.baseName()
	p.writeHeader("For nft 1.0 or newer.",
		func() {
			if p.attackEntries != nil && !p.Provider {
				p.writeComment("First replace IFACE below with the interface names. Otherwise the filter loads but matches nothing.")
			}
			p.writeCommentedCommands("nft -c -f FILE && nft -f FILE")
		},
		func() { p.writeCommentedCommands("nft list %s", table) },
		func() { p.writeCommentedCommands("nft delete %s", table) })
	if p.denying {
		p.writeComment("ICMP and traceroute are limited to %dMbps per rule.", limitMbps)
	}
	p.writeLine("%s\ndelete %[1]s\n%[1]s {", table)
	// A provider's filter applies on every interface. The blocks of a request may overlap, so a
	// packet that returns from one block's chain continues with the next block.
	inbound, verdict := "", "goto"
	if !p.Provider {
		inbound = "iifname @outside "
		p.writeLine("\tset outside {\n\t\ttype ifname\n\t\telements = { \"%s\" }\n\t}", strings.Join(p.Outside, `", "`))
	} else if p.attackEntries != nil {
		verdict = "jump"
	}
	p.forEachFamily(func(f flowspec.Family, _ string) {
		for _, b := range p.blocksOfFamily(f) {
			var prefixes []string
			for _, to := range b.Prefixes {
				prefixes = append(prefixes, to.String())
			}
			p.writeLine("\tset %s-links {\n\t\ttype %s_addr\n\t\tflags interval\n\t\tauto-merge\n\t\telements = { %s }\n\t}", p.nftChainName(f, b), familyKeyword(f), strings.Join(prefixes, ", "))
			if kbps := p.limitOf(b); kbps > 0 {
				p.writeLine("\tlimit %s {\n\t\trate over %d bytes/second\n\t}", p.nftChainName(f, b), kbps*1000/8)
			}
			p.writeLine("\tchain %s {", p.nftChainName(f, b))
			for _, e := range p.entriesFor(f, b) {
				for _, guard := range p.nftFragmentGuards(f, e) {
					p.writeNFTRule(f, b, e, guard)
				}
			}
			p.writeLine("\t}")
		}
	})
	p.writeLine("\tchain arriving {\n\t\ttype filter hook prerouting priority -450; policy accept;")
	p.forEachFamily(func(f flowspec.Family, _ string) {
		for _, b := range p.blocksOfFamily(f) {
			p.writeLine("\t\t%s%s daddr @%s-links %s %[3]s", inbound, nftFamilyKeyword(f), p.nftChainName(f, b), verdict)
		}
	})
	p.writeLine("\t}\n}")
}

func (p *filterWriter) nftChainName(f flowspec.Family, b Block) string {
	if len(p.Blocks) == 1 && !p.All {
		return familyKeyword(f)
	}
	return familyKeyword(f) + "-" + b.Name
}

// nftFragmentGuards returns the beginning of each rule that entry e needs. Before 2026, Linux read
// ports from the payload of non-initial fragments, so these conditions exclude them.
func (p *filterWriter) nftFragmentGuards(f flowspec.Family, e entry) []string {
	switch {
	case !p.needsFragmentGuard(e.match):
		return []string{""}
	case f == flowspec.IPv6:
		return []string{"exthdr frag missing ", "frag frag-off 0 "}
	}
	return []string{"ip frag-off & 0x1fff == 0 "}
}

// writeNFTRule writes the rules for entry e, which begin with guard. Packets that return from the
// chain are accepted.
func (p *filterWriter) writeNFTRule(f flowspec.Family, b Block, e entry, guard string) {
	var conditions []string
	add := func(format string, args ...any) { conditions = append(conditions, fmt.Sprintf(format, args...)) }
	if e.source.IsValid() {
		add("%s saddr %s", nftFamilyKeyword(f), e.source)
	}
	if e.fragments && e.protocol != "" {
		add("meta l4proto %s", e.protocol)
	}
	switch {
	case e.fragments && f == flowspec.IPv6:
		add("frag frag-off != 0")
	case e.fragments:
		add("ip frag-off & 0x1fff != 0")
	case len(e.icmp) > 0:
		word := map[flowspec.Family]string{flowspec.IPv4: "icmp", flowspec.IPv6: "icmpv6"}[f]
		add("%s type { %s }", word, strings.ReplaceAll(strings.Trim(fmt.Sprint(e.icmp), "[]"), " ", ", "))
	case e.established:
		add("tcp flags & (ack | rst) != 0")
	case e.sourcePort.isSet() && e.port.isSet():
		add("%s sport %s %[1]s dport %[3]s", e.protocol, e.sourcePort, e.port)
	case e.sourcePort.isSet():
		add("%s sport %s", e.protocol, e.sourcePort)
	case e.port.isSet():
		add("%s dport %s", e.protocol, e.port)
	case e.protocol == "icmp" && f == flowspec.IPv6:
		add("meta l4proto ipv6-icmp")
	case e.protocol != "":
		add("meta l4proto %s", e.protocol)
	}
	if tested := e.flagsSet | e.flagsClear; tested != 0 {
		add("tcp flags & %#x == %#x", tested, e.flagsSet)
	}
	if e.length.isSet() {
		add("meta length %s", e.length)
	}
	if e.limitKbps > 0 {
		add("limit name %q", p.nftChainName(f, b))
	}
	matched := guard + strings.Join(append(conditions, ""), " ")
	switch {
	case b.Denying && !e.needed:
		p.writeLine("\t\t%scounter drop comment \"%s\"", matched, e.counter)
		return
	case b.Denying && e.isRateLimited():
		p.writeLine("\t\t%slimit rate over %d kbytes/second counter drop comment \"%s, above the limit\"", matched, limitMbps*1000/8, e.counter)
	}
	p.writeLine("\t\t%scounter return comment \"%s\"", matched, e.counter)
}

// nftFamilyKeyword returns "ip" or "ip6", the nftables keyword for address matches in family f.
func nftFamilyKeyword(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "ip6"
	}
	return "ip"
}
