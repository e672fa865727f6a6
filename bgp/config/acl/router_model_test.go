package acl_test

import (
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

// routerModel parses a vendor's filter configuration and applies it to packets. An unknown line
// fails the test.
type routerModel struct {
	t        *testing.T
	format   acl.Format
	lists    map[string]*accessList
	prefixes map[string][]netip.Prefix
	open     *accessList // on IOS XR and EOS, the list that receives the following entries
}

type accessList struct {
	terms   []*term
	accepts bool // whether packets that match no term are accepted
}

// A term is an entry of an access list. A match field with the zero value matches every packet.
type term struct {
	name, protocol, prefixList string
	destination                netip.Prefix
	sourcePort, port, length   span
	flagsSet, flagsClear       uint16
	icmp                       []int
	fragments, discards        bool
	// whole and first restrict the term to unfragmented packets and to first fragments. If both are
	// set, it matches either.
	whole, first bool
}

// A span is an inclusive range. The zero value contains every number.
type span struct{ low, high int }

func spanOf(low, high string) span { return span{number(low), max(number(low), number(high))} }

func (s span) contains(n int) bool { return s.high == 0 || (s.low <= n && n <= s.high) }

func newRouter(t *testing.T, format acl.Format) *routerModel {
	return &routerModel{t: t, format: format, lists: map[string]*accessList{}, prefixes: map[string][]netip.Prefix{}}
}

func (r *routerModel) list(name string) *accessList {
	if r.lists[name] == nil {
		r.lists[name] = &accessList{}
	}
	return r.lists[name]
}

func (r *routerModel) term(list, name string) *term {
	l := r.list(list)
	if i := slices.IndexFunc(l.terms, func(t *term) bool { return t.name == name }); i >= 0 {
		return l.terms[i]
	}
	l.terms = append(l.terms, &term{name: name})
	return l.terms[len(l.terms)-1]
}

func number(text string) int {
	n, _ := strconv.Atoi(text) // the patterns allow only digits or an empty string
	return n
}

// syntax maps the regular expression for a configuration line to the function that applies its
// submatches.
type syntax map[string]func(g []string)

func (r *routerModel) configure(text string) {
	r.t.Helper()
	known := map[acl.Format]syntax{acl.Junos: r.junos(), acl.SROS: r.sros(), acl.IOSXR: r.cisco(), acl.EOS: r.cisco()}[r.format]
	patterns := map[*regexp.Regexp]func([]string){}
	for pattern, do := range known {
		patterns[regexp.MustCompile("^(?:"+pattern+")$")] = do
	}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		understood := strings.HasPrefix(line, "#") || strings.HasPrefix(line, "!")
		for pattern, do := range patterns {
			if groups := pattern.FindStringSubmatch(line); groups != nil {
				do(groups[1:])
				understood = true
			}
		}
		if !understood {
			r.t.Fatalf("unknown line %q", line)
		}
	}
}

func (r *routerModel) addPrefix(g []string) {
	r.prefixes[g[0]] = append(r.prefixes[g[0]], netip.MustParsePrefix(g[1]))
}

func (r *routerModel) junos() syntax {
	const in = `set firewall family inet6? filter (\S+) term (\S+) `
	return syntax{
		`delete firewall family inet6? filter (\S+)`: func(g []string) { delete(r.lists, g[0]) },
		`delete policy-options prefix-list (\S+)`:    func(g []string) { delete(r.prefixes, g[0]) },
		`set policy-options prefix-list (\S+) (\S+)`: r.addPrefix,
		`show configuration .*`:                      func([]string) {},
		in + `from destination-prefix-list (\S+)`:    func(g []string) { r.term(g[0], g[1]).prefixList = g[2] },
		in + `from (?:protocol|next-header) (\S+)`:   func(g []string) { r.term(g[0], g[1]).protocol = g[2] },
		in + `from fragment-offset 0`: func(g []string) {
			r.term(g[0], g[1]).whole = true
			r.term(g[0], g[1]).first = true
		},
		in + `from is-fragment`:                         func(g []string) { r.term(g[0], g[1]).fragments = true },
		in + `from source-port (\d+)(?:-(\d+))?`:        func(g []string) { r.term(g[0], g[1]).sourcePort = spanOf(g[2], g[3]) },
		in + `from packet-length (\d+)(?:-(\d+))?`:      func(g []string) { r.term(g[0], g[1]).length = spanOf(g[2], g[3]) },
		in + `from tcp-flags "([a-z!& ]+)"`:             func(g []string) { r.term(g[0], g[1]).setFlags(strings.Split(g[2], " & ")...) },
		in + `from destination-port (\d+)(?:-(\d+))?`:   func(g []string) { r.term(g[0], g[1]).port = spanOf(g[2], g[3]) },
		in + `from icmp-type \[ ([\d ]+) \]`:            func(g []string) { r.term(g[0], g[1]).setICMP(g[2]) },
		in + `then (accept|discard|count tidegate-\S+)`: func(g []string) { r.term(g[0], g[1]).discards = g[2] == "discard" },
	}
}

func (r *routerModel) sros() syntax {
	const list = `/configure filter ip(?:v6)?-filter "([^"]+)"`
	const prefixes = `/configure filter match-list ip(?:v6)?-prefix-list "([^"]+)"`
	const in = list + ` entry (\d+) `
	return syntax{
		list + ` default-action accept`:                                         func(g []string) { r.list(g[0]).accepts = true },
		`delete ` + list + ` entry \*`:                                          func(g []string) { r.list(g[0]).terms = nil },
		`delete ` + list + ` embed filter .*`:                                   func([]string) {},
		`delete ` + list:                                                        func(g []string) { delete(r.lists, g[0]) },
		`delete ` + prefixes:                                                    func(g []string) { delete(r.prefixes, g[0]) },
		prefixes + ` prefix (\S+)`:                                              r.addPrefix,
		in + `description "\S+"`:                                                func([]string) {},
		in + `match dst-ip ip(?:v6)?-prefix-list "([^"]+)"`:                     func(g []string) { r.term(g[0], g[1]).prefixList = g[2] },
		in + `match (?:protocol|next-header) (\S+)`:                             func(g []string) { r.term(g[0], g[1]).protocol = g[2] },
		in + `match fragment non-first-only`:                                    func(g []string) { r.term(g[0], g[1]).fragments = true },
		list + ` type packet-length`:                                            func([]string) {},
		list + ` filter-id 6\d{4}`:                                              func([]string) {},
		in + `match fragment false`:                                             func(g []string) { r.term(g[0], g[1]).whole = true },
		in + `match fragment first-only`:                                        func(g []string) { r.term(g[0], g[1]).first = true },
		in + `match (src-port|dst-port|packet-length) (?:eq|range start) (\d+)`: func(g []string) { *r.term(g[0], g[1]).field(g[2]) = spanOf(g[3], "") },
		in + `match (src-port|dst-port|packet-length) range end (\d+)`:          func(g []string) { r.term(g[0], g[1]).field(g[2]).high = number(g[3]) },
		in + `match tcp-flags (\w+) true`:                                       func(g []string) { r.term(g[0], g[1]).setFlags(g[2]) },
		in + `match tcp-flags (\w+) false`:                                      func(g []string) { r.term(g[0], g[1]).setFlags("!" + g[2]) },
		in + `match icmp type (\d+)`:                                            func(g []string) { r.term(g[0], g[1]).setICMP(g[2]) },
		in + `action (accept|drop)`:                                             func(g []string) { r.term(g[0], g[1]).discards = g[2] == "drop" },
	}
}

// cisco is the syntax of IOS XR and EOS.
func (r *routerModel) cisco() syntax {
	const values = ` (?:eq|range) (\d+)(?: (\d+))?`
	entry := `\d+ (permit|deny) (\S+) any(?:` + values + `)? (\S+)(?:` + values + `| (\d+)| (fragments))?`
	if r.format == acl.EOS {
		entry += `( syn| ack| rst)?(?: ip-length` + values + `)?`
	} else {
		entry += `(?: match-all((?: [+-]\w+)+))?(?: packet-length` + values + `)?`
	}
	return syntax{
		`no ip\S* access-list (\S+)`: func(g []string) { delete(r.lists, g[0]) },
		`ip\S* access-list (\S+)`:    func(g []string) { r.open = r.list(g[0]) },
		`counters per-entry`:         func([]string) {},
		`\d+ remark .*`:              func([]string) {},
		`interface IFACE`:            func([]string) {},
		`no ip\S* access-group (\S+) in(?:gress)?`: func(g []string) {
			if r.lists[g[0]] == nil {
				r.t.Errorf("command detaches the access list %s, which does not exist", g[0])
			}
		},
		entry: func(g []string) {
			t := &term{discards: g[0] == "deny", sourcePort: spanOf(g[2], g[3]), port: spanOf(g[5], g[6]), fragments: g[8] != "", length: spanOf(g[10], g[11])}
			if !strings.HasPrefix(g[1], "ip") {
				t.protocol = g[1]
			}
			if g[4] != "any" {
				t.destination = netip.MustParsePrefix(g[4])
			}
			t.setICMP(g[7])
			t.setFlags(strings.Fields(g[9])...)
			r.open.terms = append(r.open.terms, t)
		},
	}
}

// field returns the range that SR OS calls by this name.
func (t *term) field(name string) *span {
	return map[string]*span{"src-port": &t.sourcePort, "dst-port": &t.port, "packet-length": &t.length}[name]
}

// setFlags adds conditions on TCP flags. A name that starts with ! or - must be clear.
func (t *term) setFlags(names ...string) {
	bits := map[string]uint16{"fin": 1, "syn": 2, "rst": 4, "psh": 8, "push": 8, "ack": 16, "urg": 32, "urgent": 32}
	for _, name := range names {
		if bit := bits[strings.TrimLeft(name, "!+-")]; strings.ContainsAny(name, "!-") {
			t.flagsClear |= bit
		} else {
			t.flagsSet |= bit
		}
	}
}

func (t *term) setICMP(types string) {
	for one := range strings.FieldsSeq(types) {
		t.icmp = append(t.icmp, number(one))
	}
}

// discards reports whether the router's only access list discards p. The first matching term
// decides.
func (r *routerModel) discards(p flowspec.Packet) bool {
	r.t.Helper()
	if len(r.lists) != 1 {
		r.t.Fatalf("got %d access lists, want 1", len(r.lists))
	}
	for _, l := range r.lists {
		i := slices.IndexFunc(l.terms, func(t *term) bool { return r.matches(t, p) })
		if i < 0 {
			return !l.accepts
		}
		return l.terms[i].discards
	}
	return false
}

func (r *routerModel) matches(t *term, p flowspec.Packet) bool {
	protocol, named := map[string]int{"icmp": 1, "tcp": 6, "udp": 17, "icmp6": 58, "icmpv6": 58, "ipv6-icmp": 58}[t.protocol]
	if !named {
		protocol = number(t.protocol)
	}
	listed := slices.ContainsFunc(r.prefixes[t.prefixList], func(prefix netip.Prefix) bool { return prefix.Contains(p.Dst) })
	later := p.Fragment&flowspec.IsFragment != 0
	first := p.Fragment&flowspec.FirstFragment != 0
	isRestrictedOut := (t.whole || t.first) && (later || first && !t.first || !first && !t.whole)
	readsHeader := t.sourcePort.high != 0 || t.port.high != 0 || t.flagsSet|t.flagsClear != 0 || len(t.icmp) > 0
	switch {
	case t.prefixList != "" && !listed,
		t.destination.IsValid() && !t.destination.Contains(p.Dst),
		t.protocol != "" && protocol != int(p.Protocol),
		!t.length.contains(int(p.Length)),
		t.fragments && !later,
		isRestrictedOut:
		return false
	case later && readsHeader && r.format == acl.Junos:
		// Junos reads the payload of an IPv4 fragment, which may hold any value.
		return p.Dst.Is4()
	case later && readsHeader && r.format == acl.SROS:
		// SR OS reads zeros, as the packet has them.
	case later && readsHeader:
		// In Cisco's access lists, a permit with ports also matches non-initial fragments, but a
		// deny with ports does not.
		return !t.discards && (r.format == acl.IOSXR || r.format == acl.EOS)
	}
	ports := t.sourcePort.contains(int(p.SrcPort)) && t.port.contains(int(p.DstPort))
	flags := p.TCPFlags&(t.flagsSet|t.flagsClear) == t.flagsSet
	return ports && flags && (len(t.icmp) == 0 || slices.Contains(t.icmp, int(p.ICMPType)))
}
