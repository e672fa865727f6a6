package acl

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// writeJunos writes the filter as Junos set commands. The syntax was checked against the documents
// that the output cites, and against the YANG modules of Junos 23.4R1.
func (p *filterWriter) writeJunos() {
	p.writeHeader("Based on Juniper, Routing Policies, Firewall Filters, and Traffic Policers User Guide: "+
		"match conditions for IPv4 and for IPv6 traffic."+untestedNotice,
		p.writeJunosAttachment,
		func() {
			p.forEachFamily(func(_ flowspec.Family, name string) { p.writeCommentedCommands("show firewall filter %s", name) })
			p.writeComment("If this filter is nested, show your own filter instead.")
		},
		func() {
			p.writeComment("Find the interfaces and the terms of your own filters that refer to it, and delete only those statements:")
			p.writeCommentedCommands(`show configuration | display set | match "%s-v[46]"`, p.baseName())
			p.writeComment("Then:")
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands("delete firewall family %s filter %s", junosFamily(f), name)
				for _, b := range p.blocksOfFamily(f) {
					p.writeCommentedCommands("delete policy-options prefix-list %s", b.prefixListName(f))
					if p.limitOf(b) > 0 {
						p.writeCommentedCommands("delete firewall policer %s", objectName(b.Name))
					}
				}
			})
			if p.denying {
				p.writeCommentedCommands("delete firewall policer %s", p.baseName())
			}
		})
	p.writeComment(`In configuration mode: "load set terminal", paste, control-D; then "show | compare", "commit check", "commit". The first time, there is nothing to delete.`)
	if p.denying {
		p.writeComment("ICMP and traceroute are limited to %dMbps per term and line card.", limitMbps)
		p.writeLine("set firewall policer %s if-exceeding bandwidth-limit %dm burst-size-limit 625k", p.baseName(), limitMbps)
		p.writeLine("set firewall policer %s then discard", p.baseName())
	}
	p.forEachFamily(func(f flowspec.Family, name string) {
		p.writeLine("delete firewall family %s filter %s", junosFamily(f), name)
		for _, b := range p.blocksOfFamily(f) {
			p.writeLine("delete policy-options prefix-list %s", b.prefixListName(f))
			for _, to := range b.Prefixes {
				p.writeLine("set policy-options prefix-list %s %s", b.prefixListName(f), to)
			}
			p.writeJunosPolicer(b)
			numbers := make(map[string]int)
			for _, e := range p.entriesFor(f, b) {
				numbers[e.counter]++
				if numbers[e.counter] == 1 {
					p.writeComment("%s: %s", e.counter, e.note)
				}
				p.writeJunosTerm(f, b, e, numbers[e.counter])
			}
		}
		p.writeComment("All traffic to other destinations.")
		p.writeLine("set firewall family %s filter %s term others then accept", junosFamily(f), name)
	})
}

// writeJunosAttachment writes the commands that apply the filter to an interface, as a comment.
func (p *filterWriter) writeJunosAttachment() {
	direction := "input"
	if p.outbound {
		direction = "output"
	}
	p.forEachFamily(func(f flowspec.Family, name string) {
		p.writeCommentedCommands("set interfaces IFACE unit UNIT family %s filter %s %s", junosFamily(f), direction, name)
	})
	p.writeComment("WARNING: this replaces the interface's %s filter. "+
		"If it already has one, nest this filter in yours instead, just before the term "+
		"that accepts the rest. This filter accepts all other traffic, so nest only one such filter.", direction)
	p.forEachFamily(func(f flowspec.Family, name string) {
		p.writeCommentedCommands("set firewall family %s filter YOURS term %s filter %[2]s\ninsert firewall family %[1]s filter YOURS term %[2]s before term LAST", junosFamily(f), name)
	})
	if !p.outbound {
		return
	}
	p.writeComment("If the circuit is a bundle, make its members share the limits:")
	p.forEachFamily(func(f flowspec.Family, name string) {
		p.writeCommentedCommands("set firewall family %s filter %s interface-specific", junosFamily(f), name)
	})
	for _, b := range p.Blocks {
		p.writeCommentedCommands("set firewall policer %s shared-bandwidth-policer", objectName(b.Name))
	}
}

// writeJunosPolicer writes the policer that the terms of block b share, if they have a rate limit.
func (p *filterWriter) writeJunosPolicer(b Block) {
	kbps := p.limitOf(b)
	if kbps == 0 {
		return
	}
	policer := "set firewall policer " + objectName(b.Name)
	// Without this, each term would get an instance of its own.
	p.writeLine("%s filter-specific", policer)
	// The burst size in bytes is that of 5 ms at the limit, and at least ten full packets.
	p.writeLine("%s if-exceeding bandwidth-limit %dk burst-size-limit %d", policer, kbps, max(kbps*5/8, 15000))
	p.writeLine("%s then discard", policer)
}

// writeJunosTerm writes the firewall term for entry e. The argument n numbers the terms that share
// the entry's counter, starting at 1.
func (p *filterWriter) writeJunosTerm(f flowspec.Family, b Block, e entry, n int) {
	// The name includes the block, because Junos merges terms and counters that have the same name.
	counter := objectName(b.Name) + "-" + e.counter
	term := counter
	if n > 1 {
		term = fmt.Sprintf("%s-%d", counter, n)
	}
	set := func(format string, args ...any) {
		p.writeLine("set firewall family %s filter %s term %s %s", junosFamily(f), p.filterName(f), term, fmt.Sprintf(format, args...))
	}
	set("from destination-prefix-list %s", b.prefixListName(f))
	if e.source.IsValid() {
		set("from source-address %s/%d", e.source, e.source.BitLen())
	}
	protocol := map[flowspec.Family]string{flowspec.IPv4: "protocol", flowspec.IPv6: "next-header"}[f]
	switch {
	case e.fragments && f == flowspec.IPv6: // also matches the first fragment
		set("from next-header fragment")
	case e.fragments:
		set("from is-fragment")
		if e.protocol != "" {
			set("from protocol %s", e.protocol)
		}
	case e.protocol == "icmp" && f == flowspec.IPv6:
		set("from next-header icmp6")
	case e.protocol != "":
		set("from %s %s", protocol, e.protocol)
	}
	// The next header of an IPv6 fragment is never the protocol, so only IPv4 needs the guard.
	if p.needsFragmentGuard(e.match) && f == flowspec.IPv4 {
		set("from fragment-offset 0")
	}
	if e.sourcePort.isSet() {
		set("from source-port %s", e.sourcePort)
	}
	if e.port.isSet() {
		set("from destination-port %s", e.port)
	}
	if len(e.icmp) > 0 {
		set("from icmp-type [ %s ]", strings.Trim(fmt.Sprint(e.icmp), "[]"))
	}
	if e.established {
		set("from tcp-established")
	}
	if flags := e.flagConditions(junosFlag); flags != nil {
		set(`from tcp-flags "%s"`, strings.Join(flags, " & "))
	}
	if e.length.isSet() {
		set("from packet-length %s", e.length)
	}
	if e.limitKbps > 0 {
		set("then policer %s", objectName(b.Name))
	}
	if b.Denying && e.isRateLimited() {
		set("then policer %s", p.baseName())
	}
	set("then count %s", counter)
	if b.Denying && !e.needed && e.limitKbps == 0 {
		set("then discard")
		return
	}
	set("then accept")
}

// junosFlag returns the condition that a TCP flag is set or clear.
func junosFlag(name string, set bool) string {
	name = strings.NewReplacer("psh", "push", "urg", "urgent").Replace(name)
	if set {
		return name
	}
	return "!" + name
}

func junosFamily(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "inet6"
	}
	return "inet"
}
