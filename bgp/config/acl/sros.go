package acl

import (
	"fmt"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Embedded SR OS filters must not overlap, so each filter has its own range of entry numbers, whose
// size is srosRange. The ranges start at srosOffset, after the entry numbers for FlowSpec rules.
const srosOffset, srosRange = 300_000, 1000

// writeSROS writes the filter as SR OS MD-CLI commands. The syntax was checked against the
// documents that the output cites, and against the YANG modules of SR OS 23.10.
func (p *filterWriter) writeSROS() {
	offset := srosOffset + p.entryRangeIndex()*srosRange
	p.writeHeader("Based on Nokia, 7750 SR 24.3 Router Configuration Guide: Filter policies."+untestedNotice,
		func() {
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands(`/configure router "Base" interface "IFACE" ingress filter %s "%s"`, ipKeyword(f), name)
			})
			p.writeComment("WARNING: this replaces the interface's ingress filter. " +
				"If it already has one, for example for FlowSpec rules, embed this filter in it instead. " +
				"Your own entry that accepts the remaining traffic must have a higher number than the embedded entries.")
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands("/configure filter %s-filter \"%s\" scope embedded\n/configure filter %[1]s-filter \"YOURS\" embed filter \"%[2]s\" offset %d",
					ipKeyword(f), name, offset)
			})
		},
		func() {
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands(`show filter %s "%s" counters`, ipKeyword(f), name)
			})
		},
		func() {
			p.writeComment("Detach it only from interfaces whose ingress filter has this name. " +
				"The first line is needed only if your own filter embeds this one.")
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands(`delete /configure filter %s-filter "YOURS" embed filter "%s" offset %d`, ipKeyword(f), name, offset)
				p.writeCommentedCommands(`delete /configure filter %s-filter "%s"`, ipKeyword(f), name)
				for _, b := range p.blocksOfFamily(f) {
					p.writeCommentedCommands(`delete /configure filter match-list %s-prefix-list "%s"`, ipKeyword(f), b.prefixListName(f))
				}
			})
		})
	p.writeComment(`In MD-CLI: "edit-config exclusive", paste, "compare", "validate", "commit". The first time, there is nothing to delete.`)
	if p.denying {
		p.writeComment("ICMP and traceroute are limited to %dMbps per entry and line card.", limitMbps)
	}
	p.forEachFamily(func(f flowspec.Family, name string) {
		p.writeLine(`/configure filter %s-filter "%s" default-action accept`, ipKeyword(f), name)
		// Delete only the entries and not the whole filter, to preserve its scope setting.
		p.writeLine(`delete /configure filter %s-filter "%s" entry *`, ipKeyword(f), name)
		if p.usesLengths(f) {
			p.writeComment("Only a filter of this type matches lengths. A filter that embeds this one needs the same type.")
			p.writeLine(`/configure filter %s-filter "%s" type packet-length`, ipKeyword(f), name)
		}
		number, lastCounter := 0, ""
		for _, b := range p.blocksOfFamily(f) {
			p.writeLine(`delete /configure filter match-list %s-prefix-list "%s"`, ipKeyword(f), b.prefixListName(f))
			for _, to := range b.Prefixes {
				p.writeLine(`/configure filter match-list %s-prefix-list "%s" prefix %s`, ipKeyword(f), b.prefixListName(f), to)
			}
			for _, e := range p.entriesFor(f, b) {
				if e.counter != lastCounter {
					lastCounter = e.counter
					p.writeComment("%s: %s", e.counter, e.note)
				}
				types := e.icmp
				if len(types) == 0 {
					types = []uint8{0} // one entry, without a type
				}
				for _, t := range types {
					number++
					p.writeSROSEntry(f, b, number, e, t)
				}
			}
		}
	})
}

// writeSROSEntry writes one filter entry for e. An SR OS entry matches at most one ICMP type. The
// argument icmp is that type, and is ignored if e has no ICMP types.
func (p *filterWriter) writeSROSEntry(f flowspec.Family, b Block, number int, e entry, icmp uint8) {
	set := func(format string, args ...any) {
		p.writeLine(`/configure filter %s-filter "%s" entry %d %s`, ipKeyword(f), p.filterName(f), number, fmt.Sprintf(format, args...))
	}
	set(`description "%s"`, e.counter)
	set(`match dst-ip %s-prefix-list "%s"`, ipKeyword(f), b.prefixListName(f))
	if e.source.IsValid() {
		set("match src-ip address %s/%d", e.source, e.source.BitLen())
	}
	if e.fragments {
		set("match fragment non-first-only")
	}
	switch {
	case e.protocol == "icmp" && f == flowspec.IPv6:
		set("match next-header ipv6-icmp")
	case e.protocol != "" && f == flowspec.IPv6:
		set("match next-header %s", e.protocol)
	case e.protocol != "":
		set("match protocol %s", e.protocol)
	}
	setRange := func(field string, r valueRange) {
		switch {
		case r.lo != r.hi:
			set("match %s range start %d", field, r.lo)
			set("match %s range end %d", field, r.hi)
		case r.lo != 0:
			set("match %s eq %d", field, r.lo)
		}
	}
	setRange("src-port", e.sourcePort)
	setRange("dst-port", e.port)
	setRange("packet-length", e.length)
	for _, flag := range e.flagConditions(func(name string, set bool) string { return fmt.Sprint(name, " ", set) }) {
		set("match tcp-flags %s", flag)
	}
	if e.flagsClear != 0 {
		set("match fragment false") // A non-initial fragment would count as having all flags clear.
	}
	if len(e.icmp) > 0 {
		set("match icmp type %d", icmp)
	}
	if e.established {
		set("match tcp-established")
	}
	switch {
	case !b.Denying || e.needed && !e.isRateLimited():
		set("action accept")
	case e.limitKbps > 0:
		set("action rate-limit pir %d", e.limitKbps)
	case e.needed:
		set("action rate-limit pir %d", limitMbps*1000) // kbit/s
	default:
		set("action drop")
	}
}
