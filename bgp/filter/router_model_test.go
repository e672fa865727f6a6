package filter_test

import (
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/filter"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

// routerModel parses a vendor's filter configuration and applies it to packets. An unknown line
// fails the test.
type routerModel struct {
	t        *testing.T
	format   filter.Format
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
	sourcePort, low, high      int
	icmp                       []int
	fragments, discards        bool
}

func newRouter(t *testing.T, format filter.Format) *routerModel {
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
	known := map[filter.Format]syntax{filter.Junos: r.junos(), filter.SROS: r.sros(), filter.IOSXR: r.cisco(), filter.EOS: r.cisco()}[r.format]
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
		`delete firewall family inet6? filter (\S+)`:    func(g []string) { delete(r.lists, g[0]) },
		`delete policy-options prefix-list (\S+)`:       func(g []string) { delete(r.prefixes, g[0]) },
		`set policy-options prefix-list (\S+) (\S+)`:    r.addPrefix,
		`show configuration .*`:                         func([]string) {},
		in + `from destination-prefix-list (\S+)`:       func(g []string) { r.term(g[0], g[1]).prefixList = g[2] },
		in + `from (?:protocol|next-header) (\S+)`:      func(g []string) { r.term(g[0], g[1]).protocol = g[2] },
		in + `from is-fragment`:                         func(g []string) { r.term(g[0], g[1]).fragments = true },
		in + `from source-port (\d+)`:                   func(g []string) { r.term(g[0], g[1]).sourcePort = number(g[2]) },
		in + `from destination-port (\d+)(?:-(\d+))?`:   func(g []string) { r.term(g[0], g[1]).setPorts(g[2], g[3]) },
		in + `from icmp-type \[ ([\d ]+) \]`:            func(g []string) { r.term(g[0], g[1]).setICMP(g[2]) },
		in + `then (accept|discard|count tidegate-\S+)`: func(g []string) { r.term(g[0], g[1]).discards = g[2] == "discard" },
	}
}

func (r *routerModel) sros() syntax {
	const list = `/configure filter ip(?:v6)?-filter "([^"]+)"`
	const prefixes = `/configure filter match-list ip(?:v6)?-prefix-list "([^"]+)"`
	const in = list + ` entry (\d+) `
	return syntax{
		list + ` default-action accept`:                     func(g []string) { r.list(g[0]).accepts = true },
		`delete ` + list + ` entry \*`:                      func(g []string) { r.list(g[0]).terms = nil },
		`delete ` + list + ` embed filter .*`:               func([]string) {},
		`delete ` + list:                                    func(g []string) { delete(r.lists, g[0]) },
		`delete ` + prefixes:                                func(g []string) { delete(r.prefixes, g[0]) },
		prefixes + ` prefix (\S+)`:                          r.addPrefix,
		in + `description "\S+"`:                            func([]string) {},
		in + `match dst-ip ip(?:v6)?-prefix-list "([^"]+)"`: func(g []string) { r.term(g[0], g[1]).prefixList = g[2] },
		in + `match (?:protocol|next-header) (\S+)`:         func(g []string) { r.term(g[0], g[1]).protocol = g[2] },
		in + `match fragment non-first-only`:                func(g []string) { r.term(g[0], g[1]).fragments = true },
		in + `match src-port eq (\d+)`:                      func(g []string) { r.term(g[0], g[1]).sourcePort = number(g[2]) },
		in + `match dst-port (?:eq|range start) (\d+)`:      func(g []string) { r.term(g[0], g[1]).setPorts(g[2], "") },
		in + `match dst-port range end (\d+)`:               func(g []string) { r.term(g[0], g[1]).high = number(g[2]) },
		in + `match icmp type (\d+)`:                        func(g []string) { r.term(g[0], g[1]).setICMP(g[2]) },
		in + `action (accept|drop)`:                         func(g []string) { r.term(g[0], g[1]).discards = g[2] == "drop" },
	}
}

// cisco is the syntax of IOS XR and EOS.
func (r *routerModel) cisco() syntax {
	const entry = `\d+ (permit|deny) (\S+) any(?: eq (\d+))? (\S+)(?: (?:eq|range) (\d+)(?: (\d+))?| (\d+)| (fragments))?`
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
			t := &term{discards: g[0] == "deny", sourcePort: number(g[2]), fragments: g[7] != ""}
			if !strings.HasPrefix(g[1], "ip") {
				t.protocol = g[1]
			}
			if g[3] != "any" {
				t.destination = netip.MustParsePrefix(g[3])
			}
			t.setPorts(g[4], g[5])
			t.setICMP(g[6])
			r.open.terms = append(r.open.terms, t)
		},
	}
}

func (t *term) setPorts(low, high string) {
	t.low = number(low)
	t.high = max(t.low, number(high))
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
	readsHeader := t.sourcePort != 0 || t.low != 0 || len(t.icmp) > 0
	switch {
	case t.prefixList != "" && !listed,
		t.destination.IsValid() && !t.destination.Contains(p.Dst),
		t.protocol != "" && protocol != int(p.Protocol),
		t.fragments && !later:
		return false
	case later && readsHeader:
		// In Cisco's access lists, a permit with ports also matches non-initial fragments, but a
		// deny with ports does not.
		return !t.discards && (r.format == filter.IOSXR || r.format == filter.EOS)
	}
	source := t.sourcePort == 0 || t.sourcePort == int(p.SrcPort)
	destination := t.low == 0 || (t.low <= int(p.DstPort) && int(p.DstPort) <= t.high)
	return source && destination && (len(t.icmp) == 0 || slices.Contains(t.icmp, int(p.ICMPType)))
}
