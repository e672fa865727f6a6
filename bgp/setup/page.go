package setup

import (
	"fmt"
	"hash/crc32"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// The reasons that stand in several formats.
const (
	whyPassive     = "The nodes connect; they listen nowhere."
	whyNothingOut  = "The nodes use no routes of the router."
	whyLimit       = "tidegate announces at most 80 % of this limit. Above it the session stays up: a closed one loses all mitigations."
	whyBlackhole   = "Only blackhole routes (RFC 7999) are taken. Their next hop leads to discard."
	whyNoCheck     = "Without this the router drops the rules of a central controller, which is not the origin of the unicast routes (RFC 8955 section 6)."
	whyRFC9117     = "The router validates rules by RFC 9117, which accepts a controller of its own AS. If its release does not, write validation: disabled-by-import-policy."
	whyOffLink     = "The next hop of a blackhole is not on the link to the node, as a direct eBGP session wants it (RFC 4271 section 5.1.3)."
	whyTTL         = "TTL security (RFC 5082): only packets that arrive with TTL 255 are taken. The nodes do the same."
	whyHoldTime    = "Both sides use the smaller hold time."
	whyRestart     = "The router keeps the routes of a node that restarts (RFC 4724)."
	whyRulesOnly   = "The session carries rules only. IPv4 routes are activated by default."
	warnRouterWide = "WARNING: this applies to the whole router, including existing FlowSpec rules of other systems."
	whyOutside     = "Rules act on packets from outside, not on those of customers or the core."
)

// page is a configuration on its way.
type page struct {
	Config
	name     string // of the objects that the configuration makes
	mark     string // begins a comment
	b        strings.Builder
	comments []string        // for above the next line
	said     map[string]bool // one-time comments and resets so far
	open     []string
	enable   string // how to enable the sessions, if they are printed shut down
}

// line writes configuration, below the comments on it and with their indentation.
func (p *page) line(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	p.comment(text[:len(text)-len(strings.TrimLeft(text, " "))])
	p.b.WriteString(text + "\n")
}

// off writes configuration as a comment, below the comments on it: it changes more than these sessions, and somebody must look at
// it first.
func (p *page) off(format string, args ...any) {
	p.comment("")
	for line := range strings.SplitSeq(fmt.Sprintf(format, args...), "\n") {
		p.b.WriteString(p.mark + " " + line + "\n")
	}
}

// reset writes a command that undoes an earlier print, the first time that it is asked for.
func (p *page) reset(format string, args ...any) {
	if command := fmt.Sprintf(format, args...); !p.said[command] {
		p.said[command] = true
		p.line("%s", command)
	}
}

// resetGroup deletes the BGP group of an earlier print. With Again only its options go: a group that is shut down must stay so.
func (p *page) resetGroup(path string, options ...string) {
	p.say("This replaces the group of an earlier print, and your own changes to it. Commit once: sessions whose settings stay the same stay up.")
	if !p.Again {
		p.reset("delete %s", path)
		return
	}
	for _, option := range options {
		p.reset("delete %s %s", path, option)
	}
}

// resetOptions negates the session options that an earlier print may have set and this one does not, on IOS XR and EOS.
func (p *page) resetOptions(no, ttl string) {
	for _, o := range []struct {
		keyword string
		set     bool
	}{{"ebgp-multihop", p.hops() > 0}, {"timers", p.Router.HoldTime > 0}, {ttl, p.Router.TTLSecurity}, {"password", p.Secret != ""}} {
		if !o.set {
			p.why("Options that an earlier print may have set. Remove former nodes and address families by hand.")
			p.line("%s %s", no, o.keyword)
		}
	}
}

// maxName is the longest name of a policy object on SR OS.
const maxName = 64

var objectName = regexp.MustCompile(`tidegate-[\w.-]*\w`)

// shortenNames replaces the end of each overlong object name with its checksum.
func shortenNames(text string) string {
	return objectName.ReplaceAllStringFunc(text, func(name string) string {
		if len(name) <= maxName {
			return name
		}
		return fmt.Sprintf("%s-%08x", name[:maxName-9], crc32.ChecksumIEEE([]byte(name)))
	})
}

// say notes a comment for above the next line.
func (p *page) say(format string, args ...any) {
	p.comments = append(p.comments, fmt.Sprintf(format, args...))
}

// why is say for a reason that holds for several lines, and stands above the first.
func (p *page) why(reason string) {
	if !p.said[reason] {
		p.said[reason] = true
		p.say("%s", reason)
	}
}

// apart ends comments that are about no single line: an empty one keeps them from the next.
func (p *page) apart() {
	p.comment("")
	p.b.WriteString("\n")
}

// width is where comments are wrapped.
const width = 110

// unbroken finds what stays on one line of a comment: words, and commands in quotes, which somebody may paste.
var unbroken = regexp.MustCompile("(?:`[^`]*`|\"[^\"]*\"|\\S)+")

// comment writes what was noted.
func (p *page) comment(indent string) {
	for _, text := range p.comments {
		line := indent + p.mark
		for _, word := range unbroken.FindAllString(text, -1) {
			if len(line)+1+len(word) > width {
				p.b.WriteString(line + "\n")
				line = indent + p.mark + "  "
			}
			line += " " + word
		}
		p.b.WriteString(line + "\n")
	}
	p.comments = nil
}

// todo notes what is to be done by hand.
func (p *page) todo(format string, args ...any) {
	if what := fmt.Sprintf(format, args...); !slices.Contains(p.open, what) {
		p.open = append(p.open, what)
	}
}

// fill returns a placeholder, which no router takes for a name or an address, and notes what belongs there.
func (p *page) fill(name, what string) string {
	name = "<" + strings.ToUpper(name) + ">"
	p.todo("%s: %s", name, what)
	return name
}

// password is the placeholder for the TCP-MD5 secret.
func (p *page) password() string {
	return p.fill("password", "the secret "+p.Secret+" of the nodes' files")
}

// outside and inside are the interfaces on which rules act, and those on which they do not.
func (p *page) outside() []string {
	if len(p.Outside) > 0 {
		return p.Outside
	}
	if !p.enforces() {
		return nil
	}
	return []string{p.fill("outside-interface", "each interface to transit and to peers; --outside IFACE,... fills them in")}
}

func (p *page) inside() []string {
	if len(p.Inside) > 0 {
		return p.Inside
	}
	return []string{p.fill("inside-interface", "each interface to customers and to the core; --inside IFACE,... fills them in")}
}

type neighbour struct{ name, address string }

// neighbours are the nodes, with a placeholder for each address that is not known.
func (p *page) neighbours() []neighbour {
	var out []neighbour
	for _, n := range p.Nodes {
		a := n.Address.String()
		if !n.Address.IsValid() {
			a = p.fill("address-of-"+n.Name, fmt.Sprintf("from which node %s connects to %s; --node %[1]s=ADDRESS fills it in", n.Name, p.Router.Address))
		}
		out = append(out, neighbour{n.Name, a})
	}
	return out
}

// port is where the router listens.
func (p *page) port() uint16 {
	if p.Router.Port == 0 {
		return defaultPort
	}
	return p.Router.Port
}

const defaultPort = 179

// fixedPort notes that the router cannot listen where its document says.
func (p *page) fixedPort(os string) {
	if p.port() != defaultPort {
		p.todo("port: %s listens on port %d, and the Router document says %d; correct the document, or translate the port on the way", os, defaultPort, p.port())
	}
}

// blackholes reports whether the session carries blackhole routes, not rules.
func (p *page) blackholes() bool { return p.Router.Carries != wanted.FlowSpec }

// whyNextHop says why the router has a route for the next hop of blackholes.
func (p *page) whyNextHop() string {
	if p.passesOn() {
		return whyDiscard
	}
	return whyBlackhole
}

// internal reports whether router and nodes are in one AS.
func (p *page) internal() bool { return p.NodeASN == p.Router.ASN }

// hops is the TTL of an eBGP session over several hops; 0 for others.
func (p *page) hops() uint8 {
	if p.internal() || p.Router.Multihop <= 1 {
		return 0
	}
	return p.Router.Multihop
}

// offLink reports whether the router must be told to take a next hop that is not on the link: of blackholes over a direct
// eBGP session.
func (p *page) offLink() bool { return p.blackholes() && !p.internal() && p.hops() == 0 }

// needsMultihop notes that offLink cannot be mended in a format.
func (p *page) needsMultihop() {
	p.todo("multihop: a direct eBGP session may refuse the next hop of blackholes, which is not on the link; write multihop: 2 in the Router document and print this again")
}

// timers are the keepalive interval and the hold time in seconds, if the document has one.
func (p *page) timers() (keepalive, hold int, ok bool) {
	hold = int(p.Router.HoldTime / time.Second)
	return max(1, hold/3), hold, hold > 0
}

// validates reports whether the router may validate rules: RFC 9117 accepts a controller of the router's own AS only.
func (p *page) validates() bool {
	if p.Validates && !p.internal() {
		p.todo("validation: write disabled-by-import-policy in the Router document, which is what this configuration does; ibgp-9117 is for nodes in the router's AS")
		return false
	}
	return p.Validates
}

// families are those that the session carries.
func (p *page) families() []flowspec.Family { return p.Router.Families() }

// discard is the next hop of the blackholes of a family.
func (p *page) discard(f flowspec.Family) netip.Addr {
	if f == flowspec.IPv4 {
		return p.Router.DiscardIPv4
	}
	return p.Router.DiscardIPv6
}

// host is the prefix of one address.
func host(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

// lower is the family as most routers write it: ipv4.
func lower(f flowspec.Family) string { return strings.ToLower(f.String()) }

// ipWord is the family as it begins many commands: ip, ipv6.
func ipWord(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "ipv6"
	}
	return "ip"
}
