package filter

import (
	"fmt"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// writeIOSXR writes the filter in the format of an IOS XR running configuration. The syntax was
// checked against the documents that the output cites, and against the YANG modules of IOS XR
// 24.1.1.
func (p *page) iosxr() {
	p.top("After Cisco, ASR 9000 IP Addresses and Services Command Reference: Access List Commands."+untested,
		func() {
			p.each(func(f flowspec.Family, name string) {
				p.show("interface IFACE\n %s access-group %s ingress hardware-count interface-statistics", lower(f), name)
			})
			p.mergeAdvice()
			p.say("NCS 5500 counts what is permitted only after \"hw-module profile stats acl-permit\" and a reload of the line cards.")
		},
		func() {
			p.each(func(f flowspec.Family, name string) {
				p.show("show access-lists %s %s hardware ingress interface IFACE location NODE", lower(f), name)
			})
		},
		func() {
			p.say("If you copied entries into your own list, delete only those. Where the interface has this list itself:")
			p.each(func(f flowspec.Family, name string) {
				p.show("interface IFACE\n no %s access-group %s ingress\nno %[1]s access-list %[2]s", lower(f), name)
			})
		})
	p.say(`In configuration mode: paste, "show configuration", "commit".`)
	p.unlimited("IOS XR")
	p.each(func(f flowspec.Family, name string) {
		p.line("no %s access-list %s\n%[1]s access-list %[2]s", lower(f), name)
		p.listEntries(f, lower(f), " ")
		p.line("!")
	})
}

// warnNoRateLimit warns, in a denying filter, that the access lists of os cannot limit rates.
func (p *page) unlimited(os string) {
	if p.denying {
		p.say("%s limits no rate in an access list: floods of ICMP, or of UDP to the ports of traceroute, still pass.", os)
	}
}

// numbersPerSlot is the number of access list sequence numbers in each slot.
const listRange = 1_000_000

func (p *page) firstNumber() int { return (p.slot() + 1) * listRange }

// writeMergeAdvice explains how to merge the filter into an existing access list, for routers whose
// interfaces accept only one list per family.
func (p *page) mergeAdvice() {
	p.say("WARNING: that replaces the inbound list of the interface. If it has one, copy these entries into yours instead, without the last two. "+
		"They use sequence numbers %d to %d: first delete the entries of an earlier print, and renumber your final permit so that it follows them.",
		p.firstNumber(), p.firstNumber()+listRange-1)
}

// writeAccessList writes the entries of an access list for IOS XR or EOS. ip is the router's
// keyword for any protocol of family f.
func (p *page) listEntries(f flowspec.Family, ip, indent string) {
	number := p.firstNumber()
	line := func(format string, args ...any) {
		number += 10
		p.line("%s%d %s", indent, number, fmt.Sprintf(format, args...))
	}
	for _, b := range p.blocks(f) {
		line("remark Block %s, %s.", b.Name, b.kind())
		p.blockEntries(f, b, ip, line)
	}
	line("remark Everything that is not for these links.")
	line("permit %s any any", ip)
}

func (p *page) blockEntries(f flowspec.Family, b Block, ip string, line func(string, ...any)) {
	said := ""
	for _, e := range p.entries(f, b) {
		if e.fragments && f == flowspec.IPv6 {
			// Before Jericho2, the NCS 5500 rejects this keyword in IPv6 lists, and no known source
			// shows that EOS allows it.
			continue
		}
		if e.counter != said {
			said = e.counter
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
		if e.from.IsValid() {
			source = "host " + e.from.String()
		}
		if e.sourcePort != 0 {
			source += fmt.Sprintf(" eq %d", e.sourcePort)
		}
		for _, to := range b.Prefixes {
			for _, rest := range e.rests() {
				line("%s %s %s %s%s", action, protocol, source, to, rest)
			}
		}
	}
}

// aclSuffixes returns the text that follows the destination in each access list entry that m needs.
func (m match) rests() []string {
	switch {
	case m.fragments:
		return []string{" fragments"}
	case m.established:
		return []string{" established"}
	case m.port.lo == 0 && len(m.icmp) == 0:
		return []string{""}
	case m.port.lo == 0:
		var out []string
		for _, t := range m.icmp {
			out = append(out, fmt.Sprintf(" %d", t))
		}
		return out
	case m.port.lo == m.port.hi:
		return []string{fmt.Sprintf(" eq %d", m.port.lo)}
	}
	return []string{fmt.Sprintf(" range %d %d", m.port.lo, m.port.hi)}
}

// familyKeyword returns "ipv4" or "ipv6".
func lower(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "ipv6"
	}
	return "ipv4"
}

// ipKeyword returns "ip" or "ipv6", with which many commands begin.
func ipWord(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "ipv6"
	}
	return "ip"
}
