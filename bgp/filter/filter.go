// Package filter prints access lists for the edge of a network, which count or discard what is sent to links from outside.
//
// It owns what a link needs from outside, and how each format says so. Whether a block of links may be filtered is for its
// caller to judge: `tidegate links filter`. It imports only package flowspec.
//
// nftables 1.0.6 runs what is printed for it (integration, TestLinkFilter and TestAttackFilter). The other formats follow the
// vendors' documentation and YANG modules, and have not been loaded into a router by us.
package filter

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

// Format is a router's language of configuration.
type Format string

// The formats.
const (
	Junos    Format = "junos" // set commands
	IOSXR    Format = "iosxr"
	EOS      Format = "eos"
	SROS     Format = "sros"     // MD-CLI
	NFTables Format = "nftables" // a Linux router
)

// Formats returns all formats, in the order in which they are shown to users.
func Formats() []Format { return []Format{Junos, IOSXR, EOS, SROS, NFTables} }

// Block is a protected block of links.
type Block struct {
	Name     string
	Prefixes []netip.Prefix
	// Denying discards what a link does not need. Otherwise the block's entries only count.
	Denying bool
}

// Config is what a filter is made of.
type Config struct {
	Blocks []Block
	// All says that Blocks are all link blocks. That filter keeps its name when blocks come and go.
	All bool
	// Known are the names of all link blocks. The filter of each gets its own range of entry numbers.
	Known []string
	// Neighbours are the routers of transit providers and peers that speak BGP with an address in the block.
	Neighbours []netip.Addr
	// Outside are the interfaces to transit providers and peers. Only NFTables needs them: other filters are applied by hand.
	Outside []string
	// Checked are sentences on what was checked before, for the top of the text.
	Checked []string
}

// Print writes the filter. The text is the same for the same Config. An unknown format gives no text.
func Print(f Format, c Config) string {
	p := &page{Config: c, mark: "!"}
	// Counting blocks come first, so that they take precedence where blocks overlap.
	for _, denying := range []bool{false, true} {
		for _, b := range slices.SortedFunc(slices.Values(c.Blocks), func(a, b Block) int { return strings.Compare(a.Name, b.Name) }) {
			if b.Denying == denying {
				p.ordered = append(p.ordered, b)
				p.denying = denying
			}
		}
	}
	p.Neighbours = slices.SortedFunc(slices.Values(c.Neighbours), netip.Addr.Compare)
	return p.print(f)
}

func (p *page) print(f Format) string {
	switch f {
	case Junos:
		p.mark = "#"
		p.junos()
	case IOSXR:
		p.iosxr()
	case EOS:
		p.eos()
	case SROS:
		p.mark = "#"
		p.sros()
	case NFTables:
		p.mark = "#"
		p.nftables()
	default:
		return ""
	}
	return p.b.String()
}

// ports are a range.
type ports struct{ lo, hi uint16 }

// String is the range as in Junos and nftables: 179, 3784-3785.
func (r ports) String() string {
	if r.lo == r.hi {
		return fmt.Sprint(r.lo)
	}
	return fmt.Sprintf("%d-%d", r.lo, r.hi)
}

// match says which packets to the block are meant. Zero values match all.
type match struct {
	protocol    string // tcp, udp, icmp, which is ICMPv6 in IPv6, or a number
	from        netip.Addr
	sourcePort  uint16
	port        ports
	icmp        []uint8
	established bool // TCP with ACK or RST
	fragments   bool // all but the first, which have no ports
	unlimited   bool // no rate limit applies, whoever sends it
}

// entry is a line of the table below.
type entry struct {
	counter string
	note    string
	needed  bool // by a link: a denying filter lets it pass
	match
}

// limited reports whether a denying filter limits the rate: of what anybody may send.
func (e entry) limited() bool { return e.needed && !e.from.IsValid() && !e.unlimited }

// limitMbps is how much of each kind a denying filter lets pass. Traceroute and ping need a thousandth of it.
const limitMbps = 10

// entries are the kinds of packets that are told apart, in order.
func (p *page) entries(f flowspec.Family, b Block) []entry {
	if p.attack != nil {
		return p.attack[b.Name]
	}
	// Some routers take fragments for matches of any port: they come first.
	out := []entry{{counter: "unexplained-fragments", note: "Fragments of packets.", match: match{fragments: true}}}
	for _, n := range p.Neighbours {
		if n.Is6() != (f == flowspec.IPv6) {
			continue
		}
		for _, m := range []match{{protocol: "tcp", port: ports{179, 179}}, {protocol: "tcp", sourcePort: 179}} {
			m.from = n
			out = append(out, entry{"bgp", "BGP of known neighbours.", true, m})
		}
		for _, r := range []ports{{3784, 3785}, {4784, 4784}} { // RFC 5881, RFC 5883
			out = append(out, entry{"bfd", "BFD of known neighbours.", true, match{protocol: "udp", from: n, port: r}})
		}
	}
	errors, echo := []uint8{3, 11, 12}, []uint8{0, 8}
	if f == flowspec.IPv6 {
		errors, echo = []uint8{1, 2, 3, 4}, []uint8{128, 129}
		out = append(out, entry{
			"neighbour-discovery", "Neighbour discovery, for an interface whose own address is in the block.", true,
			match{protocol: "icmp", icmp: []uint8{135, 136}},
		})
	}
	out = append(out,
		entry{"icmp-errors", "Errors: unreachable, too big, time exceeded, parameter problem.", true, match{protocol: "icmp", icmp: errors}},
		entry{"ping", "Ping, and answers to it.", true, match{protocol: "icmp", icmp: echo}},
		entry{"traceroute", "Traceroute to a link.", true, match{protocol: "udp", port: ports{33434, 33534}}},
		entry{"unexplained-tcp", "TCP connections that are open: somebody uses a link address.", false, match{protocol: "tcp", established: true}},
		entry{"scans", "Attempts to open a TCP connection, nearly all of them scans.", false, match{protocol: "tcp"}},
	)
	for _, port := range []uint16{443, 1194, 4500, 51820} {
		out = append(out, entry{"unexplained-udp", "From QUIC, OpenVPN, IPsec and WireGuard servers.", false, match{protocol: "udp", sourcePort: port}})
	}
	return append(out,
		entry{"udp-other", "Other UDP: probes, but also VPNs on other ports.", false, match{protocol: "udp"}},
		entry{"unexplained-rest", "ESP, GRE and all other protocols.", false, match{}},
	)
}

// page is a text on its way.
type page struct {
	Config
	ordered []Block
	attack  map[string][]entry // of a filter against attacks, by block name; nil for one of protected blocks
	denying bool               // for at least one block
	mark    string             // begins a comment
	b       strings.Builder

	severalAttacks bool
}

func (p *page) line(format string, args ...any) { fmt.Fprintf(&p.b, format+"\n", args...) }

// width is where comments are wrapped.
const width = 110

// say writes a comment.
func (p *page) say(format string, args ...any) {
	line := p.mark
	for word := range strings.FieldsSeq(fmt.Sprintf(format, args...)) {
		if len(line)+1+len(word) > width {
			p.line("%s", line)
			line = p.mark + "  "
		}
		line += " " + word
	}
	p.line("%s", line)
}

// show writes configuration or commands as a comment: somebody has to look at them first.
func (p *page) show(format string, args ...any) {
	for line := range strings.SplitSeq(fmt.Sprintf(format, args...), "\n") {
		p.line("%s     %s", p.mark, line)
	}
}

// top says what the filter does, and what is to be done with it. The functions write the commands of a format.
func (p *page) top(source string, apply, read, remove func()) {
	if p.attack != nil {
		p.attackTop(source, apply, read, remove)
		return
	}
	for _, b := range p.ordered {
		p.say("tidegate: %s filter for the links in block %s.", b.kind(), b.Name)
	}
	if p.denying {
		p.say("A denying filter DISCARDS all traffic from outside to its links, except BGP and BFD of known neighbours, ICMP and traceroute.")
		p.say("Who still uses a link address for anything else is cut off from the outside. So is a customer's router that gets time (NTP) or names (DNS) " +
			"from servers outside: tell customers of yours first.")
	} else {
		p.say("It discards nothing. It counts what is sent to these links from outside: what a link needs, by kind, and the rest as unexplained.")
	}
	for _, c := range p.Checked {
		p.say("Checked: %s", c)
	}
	if len(p.Neighbours) == 0 {
		p.say("No BGP neighbour is known. If a transit provider or peer speaks BGP with an address in the block, print this again with --neighbour ADDRESS.")
	}
	p.say("")
	p.say("%s", source)
	p.say("WHERE: inbound, on each interface to transit providers and peers. Not on those to customers or to the core.")
	apply()
	if !p.All {
		p.say("For several blocks, print one filter: tidegate links filter --all")
	}
	p.say("COUNTERS:")
	read()
	p.say("Ping a link from outside: if the ping counter stays at 0, traffic does not reach this filter.")
	p.say("Scans and backscatter reach every address. A counter shows use if it is an unexplained one that grows steadily, " +
		"or if udp-other grows faster than scans. Which links are in use: tidegate links list --block BLOCK")
	p.say("TO REMOVE IT:")
	remove()
	p.say("After applying it, record it; after removing it, use --record none:")
	for _, b := range p.ordered {
		p.show("tidegate links filter %s --record %s --reason TEXT", b.Name, b.kind())
	}
	p.line("%s", p.mark)
}

func (b Block) kind() string {
	if b.Denying {
		return "denying"
	}
	return "counting"
}

// untested follows the sources of a format.
const untested = " UNTESTED: not loaded into a router by us."

// families are those of the blocks. The filter for all blocks has both, so that it replaces every earlier list.
func (p *page) families() []flowspec.Family {
	var out []flowspec.Family
	for _, f := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		if p.All || len(p.blocks(f)) > 0 {
			out = append(out, f)
		}
	}
	return out
}

// blocks returns the blocks that have prefixes of a family, with only those.
func (p *page) blocks(f flowspec.Family) []Block {
	var out []Block
	for _, b := range p.ordered {
		sorted := slices.SortedFunc(slices.Values(b.Prefixes), netip.Prefix.Compare)
		if b.Prefixes = slices.DeleteFunc(sorted, func(x netip.Prefix) bool { return x.Addr().Is6() != (f == flowspec.IPv6) }); len(b.Prefixes) > 0 {
			out = append(out, b)
		}
	}
	return out
}

// nameRoom is how much of a block's name fits into the names of lists: some have 32 characters at most.
const nameRoom = 20

// name is what the list of a family is called.
func (p *page) name(f flowspec.Family) string { return p.table() + suffix(f) }

// list is the name of the block's prefix list.
func (b Block) list(f flowspec.Family) string { return objectName(b.Name) + suffix(f) }

func suffix(f flowspec.Family) string { return "-" + strings.TrimPrefix(lower(f), "ip") }

// table is what the names of the filter's lists begin with.
func (p *page) table() string {
	if p.severalAttacks {
		return "tidegate_attacks" // the same when links come and go, so that a new print replaces the last
	}
	if p.All {
		return "tidegate_all" // unlike the name for any block
	}
	var names []string
	for _, b := range p.Blocks {
		names = append(names, b.Name)
	}
	slices.Sort(names)
	return objectName(strings.Join(names, "_"))
}

// slots is how many ranges of entry numbers there are: SR OS has room for no more.
const slots = 1700

// slot selects the filter's range of entry numbers. It follows from the name, so that it rarely changes when blocks are added.
// The filter for all blocks is the longest, and takes the open-ended last range.
func (p *page) slot() int {
	if p.All {
		return slots
	}
	taken := make(map[int]bool)
	take := func(name string) int {
		slot := int(crc32.ChecksumIEEE([]byte(name)) % slots)
		for taken[slot] && len(taken) < slots {
			slot = (slot + 1) % slots
		}
		taken[slot] = true
		return slot
	}
	for _, name := range slices.Sorted(slices.Values(p.Known)) {
		if objectName(name) == p.table() {
			break
		}
		take(objectName(name))
	}
	return take(p.table())
}

func objectName(name string) string {
	if len(name) > nameRoom {
		sum := sha256.Sum256([]byte(name))
		name = name[:nameRoom-7] + "-" + hex.EncodeToString(sum[:3])
	}
	return "tidegate-" + name
}

// each calls f for each family.
func (p *page) each(f func(family flowspec.Family, name string)) {
	for _, family := range p.families() {
		f(family, p.name(family))
	}
}
