package acl

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// writeIOSXR writes the filter in the format of an IOS XR running configuration. The syntax was
// checked against the documents that the output cites, and against the YANG modules of IOS XR
// 24.1.1.
func (p *filterWriter) writeIOSXR() {
	p.writeHeader("Based on Cisco, ASR 9000 IP Addresses and Services Command Reference: Access List Commands."+untestedNotice,
		func() {
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands("interface IFACE\n %s access-group %s ingress hardware-count interface-statistics", familyKeyword(f), name)
			})
			p.writeMergeAdvice()
			p.writeComment("NCS 5500 counts permitted packets only after \"hw-module profile stats acl-permit\" " +
				"and a reload of the line cards.")
		},
		func() {
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands("show access-lists %s %s hardware ingress interface IFACE location NODE", familyKeyword(f), name)
			})
		},
		func() {
			p.writeComment("If you copied entries into your own list, delete only those. " +
				"If this list is applied directly to the interface:")
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands("interface IFACE\n no %s access-group %s ingress\nno %[1]s access-list %[2]s", familyKeyword(f), name)
			})
		})
	p.writeComment(`In configuration mode: paste, "show configuration", "commit".`)
	p.warnNoRateLimit("IOS XR")
	if p.usesLengths(flowspec.IPv4) {
		p.writeComment("NCS 5500 and Cisco 8000 may need a hardware profile to match packet lengths. " +
			"If the commit fails, do not delete the lengths: the entries would then discard legitimate traffic.")
	}
	p.forEachFamily(func(f flowspec.Family, name string) {
		p.writeLine("no %s access-list %s\n%[1]s access-list %[2]s", familyKeyword(f), name)
		p.writeAccessList(f, familyKeyword(f), " ")
		p.writeLine("!")
	})
}

// warnNoRateLimit writes a warning that the access lists of the named router operating system
// cannot limit rates. It does nothing unless the filter is denying.
func (p *filterWriter) warnNoRateLimit(os string) {
	if p.denying {
		p.writeComment("%s access lists cannot rate-limit: ICMP floods and UDP floods to the traceroute ports still pass.", os)
	}
}

// numbersPerSlot is the size of the range of access list sequence numbers that one filter may use.
const numbersPerSlot = 1_000_000

func (p *filterWriter) firstSequenceNumber() int { return (p.entryRangeIndex() + 1) * numbersPerSlot }

// writeMergeAdvice explains how to merge the filter into an existing access list, for routers whose
// interfaces accept only one list per family.
func (p *filterWriter) writeMergeAdvice() {
	p.writeComment("WARNING: this replaces the interface's inbound access list. "+
		"If it already has one, copy all but the last two of these entries into that list instead. "+
		"They use sequence numbers %d to %d: "+
		"first delete any entries from earlier output, and renumber your final permit so that it follows them.",
		p.firstSequenceNumber(), p.firstSequenceNumber()+numbersPerSlot-1)
}

// writeAccessList writes the entries of an access list for IOS XR or EOS. The argument ip is the
// router's keyword for any protocol of family f.
func (p *filterWriter) writeAccessList(f flowspec.Family, ip, indent string) {
	number := p.firstSequenceNumber()
	line := func(format string, args ...any) {
		number += 10
		p.writeLine("%s%d %s", indent, number, fmt.Sprintf(format, args...))
	}
	for _, b := range p.blocksOfFamily(f) {
		line("remark Block %s, %s.", b.Name, b.modeName())
		p.writeBlockEntries(f, b, ip, line)
	}
	line("remark All traffic to other destinations.")
	line("permit %s any any", ip)
}

func (p *filterWriter) writeBlockEntries(f flowspec.Family, b Block, ip string, line func(string, ...any)) {
	lastCounter := ""
	for _, e := range p.entriesFor(f, b) {
		if e.fragments && f == flowspec.IPv6 {
			// Before Jericho2, the NCS 5500 rejects this keyword in IPv6 lists, and no known source
			// shows that EOS allows it.
			continue
		}
		if e.counter != lastCounter {
			lastCounter = e.counter
			line("remark %s: %s", e.counter, e.note)
		}
		action := "permit"
		if b.Denying && !e.needed {
			action = "deny"
		}
		protocol := e.protocol
		switch {
		case protocol == "":
			protocol = ip
		case protocol == "icmp" && f == flowspec.IPv6:
			protocol = "icmpv6"
		}
		source := "any"
		if e.source.IsValid() {
			source = "host " + e.source.String()
		}
		source += e.sourcePort.aclCondition("")
		for _, to := range b.Prefixes {
			for _, rest := range e.aclSuffixes() {
				line("%s %s %s %s%s", action, protocol, source, to, rest+p.aclFlagsAndLength(e.match))
			}
		}
	}
}

// aclSuffixes returns the text that follows the destination in each access list entry that m needs.
func (m match) aclSuffixes() []string {
	switch {
	case m.fragments:
		return []string{" fragments"}
	case m.established:
		return []string{" established"}
	case len(m.icmp) > 0:
		var out []string
		for _, t := range m.icmp {
			out = append(out, fmt.Sprintf(" %d", t))
		}
		return out
	}
	return []string{m.port.aclCondition("")}
}

// aclFlagsAndLength returns the conditions of m on TCP flags and on the length, for IOS XR or EOS.
func (p *filterWriter) aclFlagsAndLength(m match) string {
	if p.format == EOS {
		flags := m.flagConditions(func(name string, _ bool) string { return " " + name })
		return strings.Join(flags, "") + m.length.aclCondition(" ip-length")
	}
	flags := strings.Join(m.flagConditions(func(name string, set bool) string {
		if set {
			return " +" + name
		}
		return " -" + name
	}), "")
	if flags != "" {
		flags = " match-all" + flags
	}
	return flags + m.length.aclCondition(" packet-length")
}

// aclCondition returns the keyword followed by the range, or "" for the zero range.
func (r valueRange) aclCondition(keyword string) string {
	switch r.hi {
	case 0:
		return ""
	case r.lo:
		return fmt.Sprintf("%s eq %d", keyword, r.lo)
	}
	return fmt.Sprintf("%s range %d %d", keyword, r.lo, r.hi)
}

// familyKeyword returns "ipv4" or "ipv6".
func familyKeyword(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "ipv6"
	}
	return "ipv4"
}

// ipKeyword returns "ip" or "ipv6", with which many commands begin.
func ipKeyword(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "ipv6"
	}
	return "ip"
}
