// Package acl prints access lists for the network edge that count or discard traffic sent to
// link addresses from outside.
//
// Print returns a permanent filter for the blocks of link addresses in a Config. PrintAttack and
// PrintAttacks return a filter against the signatures of an Attack on links or backbone addresses.
// PrintRequest returns the filter that a provider applies to free a transit circuit. The package
// defines which outside traffic a link needs, and how each Format expresses that. Its callers
// decide whether filtering is appropriate. The package depends only on package flowspec.
//
// The nftables output is tested with nftables 1.0.6 (see TestLinkFilter and TestAttackFilter in
// package integration). The other formats follow the vendors' documentation and YANG modules, and
// have not been tested on a router.
package acl

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Format identifies the configuration syntax of a router.
type Format string

// The supported formats.
const (
	Junos    Format = "junos" // set commands
	IOSXR    Format = "iosxr"
	EOS      Format = "eos"
	SROS     Format = "sros"     // MD-CLI
	NFTables Format = "nftables" // a Linux router
)

// Formats returns all formats, in the order in which they are shown to users.
func Formats() []Format { return []Format{Junos, IOSXR, EOS, SROS, NFTables} }

// A Block is a protected block of link addresses.
type Block struct {
	Name     string
	Prefixes []netip.Prefix
	// Denying is true if the filter discards the traffic that a link does not need. Otherwise the
	// block's entries only count packets.
	Denying bool
}

// Config holds the input for Print.
type Config struct {
	Blocks []Block
	// All is true if the field Blocks contains every link block. Such a filter keeps its name when
	// blocks are added or removed.
	All bool
	// Known holds the names of all link blocks, including those that this filter does not cover.
	// They are needed to give each block's filter a separate range of entry numbers.
	Known []string
	// Neighbours holds the addresses of transit and peer routers that have BGP sessions with an
	// address in the blocks.
	Neighbours []netip.Addr
	// Outside lists the interfaces to transit providers and peers. Only NFTables needs them,
	// because the other filters are attached by hand.
	Outside []string
	// Checked holds sentences for the filter's header comment. They describe the checks that the
	// caller has made.
	Checked []string
	// Provider is true if a transit provider applies the filter in its own network.
	Provider bool
}

// Print returns the filter for c in format f, or "" if the format is unknown. The output is
// deterministic.
func Print(f Format, c Config) string {
	p := &filterWriter{Config: c}
	// Counting blocks come first, so that they take precedence where blocks overlap.
	for _, denying := range []bool{false, true} {
		for _, b := range slices.SortedFunc(slices.Values(c.Blocks), func(a, b Block) int { return strings.Compare(a.Name, b.Name) }) {
			if b.Denying == denying {
				p.orderedBlocks = append(p.orderedBlocks, b)
				p.denying = denying
			}
		}
	}
	p.Neighbours = slices.SortedFunc(slices.Values(c.Neighbours), netip.Addr.Compare)
	return p.render(f)
}

// commentPrefixOf returns the character that starts a comment in the format.
func commentPrefixOf(f Format) string {
	if f == IOSXR || f == EOS {
		return "!"
	}
	return "#"
}

func (p *filterWriter) render(f Format) string {
	p.format = f
	p.commentPrefix = commentPrefixOf(f)
	switch f {
	case Junos:
		p.writeJunos()
	case IOSXR:
		p.writeIOSXR()
	case EOS:
		p.writeEOS()
	case SROS:
		p.writeSROS()
	case NFTables:
		p.writeNFTables()
	default:
		return ""
	}
	return p.b.String()
}

// A valueRange is an inclusive range of ports or packet lengths. The zero value stands for no
// condition.
type valueRange struct{ lo, hi uint16 }

func (r valueRange) isSet() bool { return r.hi != 0 }

// String formats the range for Junos and nftables, such as "179" or "3784-3785".
func (r valueRange) String() string {
	if r.lo == r.hi {
		return fmt.Sprint(r.lo)
	}
	return fmt.Sprintf("%d-%d", r.lo, r.hi)
}

// A match selects packets among those sent to a block. A field with a zero value matches every
// packet.
type match struct {
	// protocol is "tcp", "udp", "icmp" (which means ICMPv6 in IPv6) or a protocol number.
	protocol             string
	source               netip.Addr
	sourcePort           valueRange
	port                 valueRange
	length               valueRange // of the IP packet, with its header
	flagsSet, flagsClear uint16     // TCP flags
	icmp                 []uint8
	established          bool // TCP with ACK or RST
	fragments            bool // non-initial fragments only
	unlimited            bool // exempt from the rate limit
}

// readsTransportHeader reports whether m has a condition that a non-initial fragment cannot meet.
func (m match) readsTransportHeader() bool {
	return m.sourcePort.isSet() || m.port.isSet() || m.flagsSet|m.flagsClear != 0 || len(m.icmp) > 0 || m.established
}

// needsFragmentGuard reports whether non-initial fragments can reach an entry with the match m, which
// must not take their payload for a transport header. A filter for protected blocks needs no guard,
// because its first entry takes all such fragments.
func (p *filterWriter) needsFragmentGuard(m match) bool {
	return p.attackEntries != nil && m.readsTransportHeader()
}

// An entry is one kind of traffic that the filter counts, and permits or discards.
type entry struct {
	counter string
	note    string
	// needed is true if links need this traffic, so that a denying filter permits it.
	needed bool
	match
	// limitKbps is the rate that passes all entries of the block together, which would otherwise
	// discard. It is 0 for a discard.
	limitKbps int
}

// isRateLimited reports whether a denying filter limits the rate of the traffic that e matches. The
// limit applies to traffic that links need and that is permitted from any source, unless the entry
// is marked as unlimited.
func (e entry) isRateLimited() bool { return e.needed && !e.source.IsValid() && !e.unlimited }

// limitMbps is the rate that a denying filter permits for each rate-limited entry. Traceroute and
// ping need about a thousandth of it.
const limitMbps = 10

// entriesFor returns the filter entries for block b in family f, in evaluation order.
func (p *filterWriter) entriesFor(f flowspec.Family, b Block) []entry {
	if p.attackEntries != nil {
		return p.attackEntries[b.Name]
	}
	// Fragment entries come first, because on some routers fragments match any port condition.
	out := []entry{{counter: "unexplained-fragments", note: "Fragments of packets.", match: match{fragments: true}}}
	for _, n := range p.Neighbours {
		if n.Is6() != (f == flowspec.IPv6) {
			continue
		}
		for _, m := range []match{{protocol: "tcp", port: valueRange{179, 179}}, {protocol: "tcp", sourcePort: valueRange{179, 179}}} {
			m.source = n
			out = append(out, entry{counter: "bgp", note: "BGP of known neighbours.", needed: true, match: m})
		}
		for _, r := range []valueRange{{3784, 3785}, {4784, 4784}} { // RFC 5881, RFC 5883
			out = append(out, entry{counter: "bfd", note: "BFD of known neighbours.", needed: true, match: match{protocol: "udp", source: n, port: r}})
		}
	}
	if p.Provider {
		// The provider cannot know all BGP neighbours, so the others are only rate-limited.
		for _, e := range controlTrafficEntries(f == flowspec.IPv6) {
			if e.protocol != "icmp" {
				e.counter += "-other"
				e.unlimited = false
				out = append(out, e)
			}
		}
	}
	errors, echo := []uint8{3, 11, 12}, []uint8{0, 8}
	if f == flowspec.IPv6 {
		errors, echo = []uint8{1, 2, 3, 4}, []uint8{128, 129}
		out = append(out, entry{counter: "neighbour-discovery", note: "Neighbour discovery, for an interface whose own address is in the block.", needed: true, match: match{protocol: "icmp", icmp: []uint8{135, 136}}})
	}
	out = append(out,
		entry{counter: "icmp-errors", note: "ICMP errors: unreachable, too big, time exceeded, parameter problem.", needed: true, match: match{protocol: "icmp", icmp: errors}},
		entry{counter: "ping", note: "Ping requests and replies.", needed: true, match: match{protocol: "icmp", icmp: echo}},
		entry{counter: "traceroute", note: "Traceroute to a link.", needed: true, match: match{protocol: "udp", port: valueRange{33434, 33534}}},
		entry{counter: "unexplained-tcp", note: "Established TCP connections: a link address is in use.", match: match{protocol: "tcp", established: true}},
		entry{counter: "scans", note: "Attempts to open a TCP connection, nearly all of them scans.", match: match{protocol: "tcp"}},
	)
	for _, port := range []uint16{443, 1194, 4500, 51820} {
		out = append(out, entry{counter: "unexplained-udp", note: "From QUIC, OpenVPN, IPsec and WireGuard servers.", match: match{protocol: "udp", sourcePort: valueRange{port, port}}})
	}
	return append(out,
		entry{counter: "udp-other", note: "Other UDP: probes, but also VPNs on other ports.", match: match{protocol: "udp"}},
		entry{counter: "unexplained-rest", note: "ESP, GRE and all other protocols.", match: match{}},
	)
}

// A filterWriter builds the text of one filter.
type filterWriter struct {
	Config
	orderedBlocks []Block
	// attackEntries holds the entries of a filter against attacks, by block name. It is nil in a
	// filter for protected blocks.
	attackEntries map[string][]entry
	denying       bool // true if any block is denying
	format        Format
	commentPrefix string // "#" or "!", depending on the format
	b             strings.Builder

	severalAttacks bool
	// outbound is true if the filter holds the rate limits of a request, and is attached to the
	// provider's end of the circuit.
	outbound bool
}

func (p *filterWriter) writeLine(format string, args ...any) { fmt.Fprintf(&p.b, format+"\n", args...) }

// commentWidth is the column at which comments are wrapped.
const commentWidth = 110

// writeComment writes a comment, wrapped at commentWidth.
func (p *filterWriter) writeComment(format string, args ...any) {
	line := p.commentPrefix
	for word := range strings.FieldsSeq(fmt.Sprintf(format, args...)) {
		if len(line)+1+len(word) > commentWidth {
			p.writeLine("%s", line)
			line = p.commentPrefix + "  "
		}
		line += " " + word
	}
	p.writeLine("%s", line)
}

// writeCommentedCommands writes configuration or commands as a comment, because an operator must
// review them before use.
func (p *filterWriter) writeCommentedCommands(format string, args ...any) {
	for line := range strings.SplitSeq(fmt.Sprintf(format, args...), "\n") {
		p.writeLine("%s     %s", p.commentPrefix, line)
	}
}

// writeHeader writes the opening comment, which explains the filter and how to use it. The argument
// source cites the documentation of the syntax. The callbacks apply, read and remove write the
// format's commands to attach the filter, show its counters and remove it.
func (p *filterWriter) writeHeader(source string, apply, read, remove func()) {
	if p.attackEntries != nil {
		p.writeAttackHeader(source, apply, read, remove)
		return
	}
	if p.Provider {
		p.writePermanentFilterHeader(source, apply, read, remove)
		return
	}
	for _, b := range p.orderedBlocks {
		p.writeComment("tidegate: %s filter for the links in block %s.", b.modeName(), b.Name)
	}
	if p.denying {
		p.writeComment("A denying filter DISCARDS all traffic from outside to its links, except BGP and BFD of known neighbours, ICMP and traceroute.")
		p.writeComment("Any other service on a link address becomes unreachable from outside. " +
			"A customer's router also loses access to external NTP and DNS " +
			"servers: notify your customers first.")
	} else {
		p.writeComment("This filter discards nothing. It counts traffic from outside to these links: " +
			"required traffic by type, and the rest as unexplained.")
	}
	for _, c := range p.Checked {
		p.writeComment("Checked: %s", c)
	}
	if len(p.Neighbours) == 0 {
		p.writeComment("No BGP neighbour is known. If a transit provider or peer has a BGP session with an address in the block, " +
			"generate this filter again with --neighbour ADDRESS.")
	}
	p.writeComment("")
	p.writeComment("%s", source)
	p.writeComment("WHERE: inbound, on each interface to transit providers and peers. Do not apply it to customer or core interfaces.")
	apply()
	if !p.All {
		p.writeComment("For several blocks, print one filter: tidegate links filter --all")
	}
	p.writeComment("COUNTERS:")
	read()
	p.writeComment("Ping a link from outside: if the ping counter stays at 0, traffic does not reach this filter.")
	p.writeComment("Scans and backscatter reach every address. " +
		"Link addresses are in use if one of the unexplained counters grows steadily, " +
		"or if udp-other grows faster than scans. To list the links in use: tidegate links list --block BLOCK")
	p.writeComment("TO REMOVE IT:")
	remove()
	p.writeComment("After applying the filter, record that with this command. After removing it, use --record none:")
	for _, b := range p.orderedBlocks {
		p.writeCommentedCommands("tidegate links filter %s --record %s --reason TEXT", b.Name, b.modeName())
	}
	p.writeLine("%s", p.commentPrefix)
}

// writePermanentFilterHeader is the variant of writeHeader for a provider's permanent filter.
func (p *filterWriter) writePermanentFilterHeader(source string, apply, read, remove func()) {
	p.writeComment("tidegate: standing filter for a transit provider. It keeps floods on link and backbone addresses off the transit circuit.")
	p.writeComment("It DISCARDS all traffic to the denying blocks, except BGP, BFD, ICMP and traceroute. " +
		"BGP and BFD of unknown neighbours are rate-limited in the same way as ICMP. " +
		"Routers in these blocks lose access to outside NTP and DNS servers, and tunnels that end there break. " +
		"Traffic to the counting blocks, which lie inside them, passes.")
	p.writeInstructions(source, providerPlacement, apply, read, remove)
}

// writeInstructions writes the rest of a header: the sentences in p.Checked, and how to use the
// filter.
func (p *filterWriter) writeInstructions(source, placement string, apply, read, remove func()) {
	for _, c := range p.Checked {
		p.writeComment("%s", c)
	}
	p.writeComment("")
	p.writeComment("%s", source)
	p.writeComment("%s", placement)
	apply()
	p.writeComment("COUNTERS:")
	read()
	p.writeComment("TO REMOVE IT:")
	remove()
	p.writeLine("%s", p.commentPrefix)
}

// usesLengths reports whether an entry of family f matches packet lengths.
func (p *filterWriter) usesLengths(f flowspec.Family) bool {
	return slices.ContainsFunc(p.blocksOfFamily(f), func(b Block) bool {
		return slices.ContainsFunc(p.entriesFor(f, b), func(e entry) bool { return e.length.isSet() })
	})
}

// limitOf returns the rate that passes the entries of block b, or 0 if they have no such limit.
func (p *filterWriter) limitOf(b Block) (kbps int) {
	if entries := p.attackEntries[b.Name]; len(entries) > 0 {
		return entries[0].limitKbps
	}
	return 0
}

func (b Block) modeName() string {
	if b.Denying {
		return "denying"
	}
	return "counting"
}

// untestedNotice is appended to the cited sources of each format that has not been tested on a
// router.
const untestedNotice = " UNTESTED: this output has not been tested on a router."

// families returns the address families that the blocks use. The filter for all blocks always has
// both families, so that it replaces the access lists of both from earlier output.
func (p *filterWriter) families() []flowspec.Family {
	var out []flowspec.Family
	for _, f := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		if p.All || len(p.blocksOfFamily(f)) > 0 {
			out = append(out, f)
		}
	}
	return out
}

// blocksOfFamily returns the blocks that have prefixes of family f, each reduced to those prefixes.
func (p *filterWriter) blocksOfFamily(f flowspec.Family) []Block {
	var out []Block
	for _, b := range p.orderedBlocks {
		sorted := slices.SortedFunc(slices.Values(b.Prefixes), netip.Prefix.Compare)
		b.Prefixes = slices.DeleteFunc(sorted, func(x netip.Prefix) bool { return x.Addr().Is6() != (f == flowspec.IPv6) })
		if len(b.Prefixes) > 0 {
			out = append(out, b)
		}
	}
	return out
}

// maxBlockNameLength is the maximum length of a block's name within the name of a list, because
// some list names are limited to 32 characters.
const maxBlockNameLength = 20

// filterName returns the name of the filter for family f.
func (p *filterWriter) filterName(f flowspec.Family) string { return p.baseName() + familySuffix(f) }

// prefixListName returns the name of the block's prefix list for family f.
func (b Block) prefixListName(f flowspec.Family) string { return objectName(b.Name) + familySuffix(f) }

func familySuffix(f flowspec.Family) string { return "-" + strings.TrimPrefix(familyKeyword(f), "ip") }

// baseName returns the common prefix of the names of the filter's lists.
func (p *filterWriter) baseName() string {
	if p.outbound {
		return "tidegate_limits"
	}
	if p.Provider && p.attackEntries != nil {
		return "tidegate_request"
	}
	if p.Provider {
		return "tidegate_standing"
	}
	if p.severalAttacks {
		// The name does not depend on the links, so that new output replaces the previous filter.
		return "tidegate_attacks"
	}
	if p.All {
		// The underscore distinguishes this name from that of any block's filter.
		return "tidegate_all"
	}
	var names []string
	for _, b := range p.Blocks {
		names = append(names, b.Name)
	}
	slices.Sort(names)
	return objectName(strings.Join(names, "_"))
}

// numSlots is the number of ranges (slots) into which the entry numbers of an access list are
// divided. Each filter uses one range. SR OS cannot accommodate more.
const numSlots = 1700

// entryRangeIndex returns the index of the range of entry numbers (the slot) that this filter uses.
// The index is derived from a hash of the filter's name, so it rarely changes when blocks are
// added. The filter for all blocks has the most entries, and gets the last range, which is
// open-ended.
func (p *filterWriter) entryRangeIndex() int {
	if p.All {
		return numSlots
	}
	taken := make(map[int]bool)
	take := func(name string) int {
		slot := int(crc32.ChecksumIEEE([]byte(name)) % numSlots)
		for taken[slot] && len(taken) < numSlots {
			slot = (slot + 1) % numSlots
		}
		taken[slot] = true
		return slot
	}
	for _, name := range slices.Sorted(slices.Values(p.Known)) {
		if objectName(name) == p.baseName() {
			break
		}
		take(objectName(name))
	}
	return take(p.baseName())
}

// objectName returns the name of a router object for a block name. A name longer than
// maxBlockNameLength is truncated and ends in a hash.
func objectName(name string) string {
	if len(name) > maxBlockNameLength {
		sum := sha256.Sum256([]byte(name))
		name = name[:maxBlockNameLength-7] + "-" + hex.EncodeToString(sum[:3])
	}
	return "tidegate-" + name
}

// forEachFamily calls f with each of the filter's address families and the filter's name for that
// family.
func (p *filterWriter) forEachFamily(f func(family flowspec.Family, name string)) {
	for _, family := range p.families() {
		f(family, p.filterName(family))
	}
}
