package acl

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Embedded SR OS filters must not overlap, so each filter has its own range of entry numbers, whose
// size is srosRange. The ranges start at srosOffset, after the entry numbers for FlowSpec rules.
const srosOffset, srosRange = 300_000, 1000

// srosFirstFilterID is the ID of the filter with the first range of entry numbers. The IDs are near
// the maximum of 65535, where operators rarely number their own filters.
const srosFirstFilterID = 60_000

// writeSROS writes the filter as SR OS MD-CLI commands. The syntax was checked against the
// documents that the output cites, and against the YANG modules of SR OS 23.10.
func (p *filterWriter) writeSROS() {
	offset := srosOffset + p.entryRangeIndex()*srosRange
	direction := "ingress"
	if p.outbound {
		direction = "egress"
	}
	p.writeHeader("Based on Nokia, 7750 SR 24.3 Router Configuration Guide: Filter policies."+untestedNotice,
		func() {
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands(`/configure router "Base" interface "IFACE" %s filter %s "%s"`, direction, ipKeyword(f), name)
			})
			p.writeComment("WARNING: this replaces the interface's %s filter. "+
				"If it already has one, for example for FlowSpec rules, embed this filter in it instead. "+
				"Your own entry that accepts the remaining traffic must have a higher number than the embedded entries.", direction)
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands("/configure filter %s-filter \"%s\" scope embedded\n/configure filter %[1]s-filter \"YOURS\" embed filter \"%[2]s\" offset %d",
					ipKeyword(f), name, offset)
			})
			if p.outbound {
				p.writeComment("If the circuit is a bundle, make its members share the limits:")
				p.forEachFamily(func(f flowspec.Family, name string) {
					p.writeCommentedCommands(`/configure filter %s-filter "%s" shared-policer true`, ipKeyword(f), name)
				})
			}
		},
		func() {
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands(`show filter %s "%s" counters`, ipKeyword(f), name)
			})
		},
		func() {
			p.writeComment("Detach it only from interfaces whose %s filter has this name. "+
				"The first line is needed only if your own filter embeds this one.", direction)
			p.forEachFamily(func(f flowspec.Family, name string) {
				p.writeCommentedCommands(`delete /configure filter %s-filter "YOURS" embed filter "%s" offset %d`, ipKeyword(f), name, offset)
				p.writeCommentedCommands(`delete /configure filter %s-filter "%s"`, ipKeyword(f), name)
				for _, b := range p.blocksOfFamily(f) {
					p.writeCommentedCommands(`delete /configure filter match-list %s-prefix-list "%s"`, ipKeyword(f), b.prefixListName(f))
					for _, list := range p.srosPortLists(b) {
						p.writeCommentedCommands(`delete /configure filter match-list port-list "%s"`, list.name)
					}
				}
			})
		})
	p.writeComment("Change the filter-id if another filter has it. Omit its line if the filter exists, or if md-auto-id assigns the IDs.")
	p.writeComment(`In MD-CLI: "edit-config exclusive", paste, "compare", "validate", "commit". The first time, there is nothing to delete.`)
	if p.denying {
		p.writeComment("ICMP and traceroute are limited to %dMbps per entry and line card.", limitMbps)
	}
	p.forEachFamily(func(f flowspec.Family, name string) {
		p.writeLine(`/configure filter %s-filter "%s" filter-id %d`, ipKeyword(f), name, srosFirstFilterID+p.entryRangeIndex())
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
			entries := p.entriesFor(f, b)
			if p.limitOf(b) > 0 {
				// Each entry has a policer of its own, so one entry must match all ports.
				p.writeSROSPortLists(b)
				entries = entries[:1]
			}
			for _, e := range entries {
				if e.counter != lastCounter {
					lastCounter = e.counter
					p.writeComment("%s: %s", e.counter, e.note)
				}
				for _, one := range p.srosEntries(e) {
					number++
					p.writeSROSEntry(f, b, number, one)
				}
			}
		}
	})
}

// A srosEntry is an entry with at most one ICMP type, which is all that SR OS can match.
type srosEntry struct {
	entry
	fragment string // value of the condition on fragments, or empty
}

// srosEntries returns the SR OS entries that e needs.
func (p *filterWriter) srosEntries(e entry) []srosEntry {
	var out []srosEntry
	for i := range max(len(e.icmp), 1) {
		one := e
		if len(e.icmp) > 0 {
			one.icmp = e.icmp[i : i+1]
		}
		switch {
		case one.fragments:
			out = append(out, srosEntry{one, "non-first-only"})
		case p.needsFragmentGuard(one.match) && one.acceptsZeroHeader():
			out = append(out, srosEntry{one, "false"}, srosEntry{one, "first-only"})
		default:
			out = append(out, srosEntry{entry: one})
		}
	}
	return out
}

// acceptsZeroHeader reports whether m matches a transport header that holds only zeros. SR OS reads
// such a header in non-initial fragments.
func (m match) acceptsZeroHeader() bool {
	zeroPorts := m.sourcePort.lo == 0 && m.port.lo == 0
	return zeroPorts && m.flagsSet == 0 && !m.established && (len(m.icmp) == 0 || m.icmp[0] == 0)
}

// exceedsSROSLimit reports whether a rate limit with the match m would need several entries, or a
// condition on fragments or lengths, which SR OS does not support in all egress filters.
func (m match) exceedsSROSLimit() bool {
	return m.fragments || m.length.isSet() || len(m.icmp) > 1 || m.readsTransportHeader() && m.acceptsZeroHeader()
}

// A srosPortList holds the ranges that a rate limit matches in one field.
type srosPortList struct {
	name, field string
	ranges      []valueRange
}

// srosPortLists returns the lists that the rate limit of block b needs, if it has one.
func (p *filterWriter) srosPortLists(b Block) []srosPortList {
	if p.limitOf(b) == 0 {
		return nil
	}
	lists := []srosPortList{{name: objectName(b.Name) + "-src", field: "src-port"}, {name: objectName(b.Name) + "-dst", field: "dst-port"}}
	for _, e := range p.attackEntries[b.Name] {
		for i, r := range []valueRange{e.sourcePort, e.port} {
			if !slices.Contains(lists[i].ranges, r) {
				lists[i].ranges = append(lists[i].ranges, r)
			}
		}
	}
	return slices.DeleteFunc(lists, func(l srosPortList) bool { return len(l.ranges) == 1 })
}

func (p *filterWriter) writeSROSPortLists(b Block) {
	for _, list := range p.srosPortLists(b) {
		path := fmt.Sprintf(`/configure filter match-list port-list "%s"`, list.name)
		p.writeLine("delete %s", path)
		for _, r := range list.ranges {
			if r.lo == r.hi {
				p.writeLine("%s port %d", path, r.lo)
			} else {
				p.writeLine("%s range start %d end %d", path, r.lo, r.hi)
			}
		}
	}
}

// writeSROSEntry writes one filter entry.
func (p *filterWriter) writeSROSEntry(f flowspec.Family, b Block, number int, e srosEntry) {
	set := func(format string, args ...any) {
		p.writeLine(`/configure filter %s-filter "%s" entry %d %s`, ipKeyword(f), p.filterName(f), number, fmt.Sprintf(format, args...))
	}
	set(`description "%s"`, e.counter)
	set(`match dst-ip %s-prefix-list "%s"`, ipKeyword(f), b.prefixListName(f))
	if e.source.IsValid() {
		set("match src-ip address %s/%d", e.source, e.source.BitLen())
	}
	if e.fragment != "" {
		set("match fragment %s", e.fragment)
	}
	switch {
	case e.protocol == "icmp" && f == flowspec.IPv6:
		set("match next-header ipv6-icmp")
	case e.protocol != "" && f == flowspec.IPv6:
		set("match next-header %s", e.protocol)
	case e.protocol != "":
		set("match protocol %s", e.protocol)
	}
	lists := p.srosPortLists(b)
	setRange := func(field string, r valueRange) {
		switch i := slices.IndexFunc(lists, func(l srosPortList) bool { return l.field == field }); {
		case i >= 0:
			set(`match %s port-list "%s"`, field, lists[i].name)
		case r.lo != r.hi:
			set("match %s range start %d", field, r.lo)
			set("match %s range end %d", field, r.hi)
		case r.isSet():
			set("match %s eq %d", field, r.lo)
		}
	}
	setRange("src-port", e.sourcePort)
	setRange("dst-port", e.port)
	setRange("packet-length", e.length)
	for _, flag := range e.flagConditions(func(name string, set bool) string { return fmt.Sprint(name, " ", set) }) {
		set("match tcp-flags %s", flag)
	}
	if len(e.icmp) > 0 {
		set("match icmp type %d", e.icmp[0])
	}
	if e.established {
		set("match tcp-established")
	}
	set("action %s", srosAction(b, e.entry))
}

func srosAction(b Block, e entry) string {
	switch {
	case !b.Denying || e.needed && !e.isRateLimited():
		return "accept"
	case e.limitKbps > 0:
		return fmt.Sprintf("rate-limit pir %d", e.limitKbps)
	case e.needed:
		return fmt.Sprintf("rate-limit pir %d", limitMbps*1000) // kbit/s
	}
	return "drop"
}
