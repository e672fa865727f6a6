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

// Explanatory comments that appear in the output of several formats.
const (
	whyPassive  = "Passive session: the tidegate nodes open the connection, and do not listen for one."
	whyNoExport = "Export nothing: the tidegate nodes do not use the router's routes."
	whyLimit    = "tidegate announces at most 80 % of this limit. " +
		"The session stays up if the limit is exceeded, because closing it would remove all mitigations."
	whyBlackhole    = "Accept only blackhole routes (RFC 7999), and discard the traffic that matches them."
	whyNoValidation = "Skip FlowSpec validation (RFC 8955 section 6). " +
		"It would reject the rules, because the controller does not originate the unicast routes."
	whyRFC9117 = "The router validates rules according to RFC 9117, which accepts a controller in the same AS. " +
		"If its release lacks RFC 9117, set validation: disabled-by-import-policy in the Router document."
	whyOffLink = "Accept the blackhole next hop although it is not directly connected, " +
		"which single-hop eBGP normally requires (RFC 4271 section 5.1.3)."
	whyTTL         = "TTL security (RFC 5082): accept only packets that arrive with TTL 255. The tidegate nodes do the same."
	whyHoldTime    = "Both sides use the smaller hold time."
	whyRestart     = "The router keeps the routes of a node that restarts (RFC 4724)."
	whyRulesOnly   = "The session carries only FlowSpec rules, so deactivate IPv4 unicast, which is active by default."
	warnRouterWide = "WARNING: this applies to the whole router, including existing FlowSpec rules of other systems."
	whyOutside     = "Apply rules only to traffic from transit and peers, not to traffic from customers or the core."
)

// A configWriter builds the configuration of one router, and collects the steps that the operator
// must complete by hand.
type configWriter struct {
	Config
	name            string // prefix of generated object names
	commentPrefix   string // "#" or "!", depending on the format
	b               strings.Builder
	pendingComments []string        // written above the next line
	written         map[string]bool // one-time comments and reset commands already written
	todos           []string
	// enableCommand tells the operator how to enable sessions that the configuration shuts down. It
	// is empty if there are none.
	enableCommand string
}

// writeLine writes configuration text, preceded by the pending comments at the same indentation.
func (p *configWriter) writeLine(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	p.flushComments(text[:len(text)-len(strings.TrimLeft(text, " "))])
	p.b.WriteString(text + "\n")
}

// writeCommentedOutLine writes the pending comments, followed by configuration text that is commented
// out. It is for settings that affect more than tidegate's sessions, which an operator must review
// first.
func (p *configWriter) writeCommentedOutLine(format string, args ...any) {
	p.flushComments("")
	for line := range strings.SplitSeq(fmt.Sprintf(format, args...), "\n") {
		p.b.WriteString(p.commentPrefix + " " + line + "\n")
	}
}

// writeResetOnce writes a command that removes configuration left by earlier output, unless it has
// already written that command.
func (p *configWriter) writeResetOnce(format string, args ...any) {
	if command := fmt.Sprintf(format, args...); !p.written[command] {
		p.written[command] = true
		p.writeLine("%s", command)
	}
}

// resetGroup writes the command that deletes the BGP group that earlier output created at the given
// configuration path. If Config.Again is set, it deletes only the given options, so that a group
// that is shut down stays shut down.
func (p *configWriter) resetGroup(path string, options ...string) {
	p.addComment("This replaces the BGP group from earlier output, including your own changes to it. " +
		"Use a single commit, so that sessions with unchanged settings stay up.")
	if !p.Again {
		p.writeResetOnce("delete %s", path)
		return
	}
	for _, option := range options {
		p.writeResetOnce("delete %s %s", path, option)
	}
}

// resetOptions writes, for IOS XR and EOS, the commands that remove the session options that
// earlier output may have set and that this configuration does not use. The argument no is the
// prefix of such a command, and ttl is the keyword for TTL security.
func (p *configWriter) resetOptions(no, ttl string) {
	for _, o := range []struct {
		keyword string
		set     bool
	}{{"ebgp-multihop", p.multihopTTL() > 0}, {"timers", p.Router.HoldTime > 0}, {ttl, p.Router.TTLSecurity}, {"password", p.Secret != ""}} {
		if !o.set {
			p.addCommentOnce("Remove options that earlier output may have set. Remove former nodes and address families by hand.")
			p.writeLine("%s %s", no, o.keyword)
		}
	}
}

// srosMaxNameLength is the maximum length of the name of a policy object on SR OS.
const srosMaxNameLength = 64

var objectNamePattern = regexp.MustCompile(`tidegate-[\w.-]*\w`)

// shortenNames replaces the end of each overlong object name with its checksum.
func shortenNames(text string) string {
	return objectNamePattern.ReplaceAllStringFunc(text, func(name string) string {
		if len(name) <= srosMaxNameLength {
			return name
		}
		return fmt.Sprintf("%s-%08x", name[:srosMaxNameLength-9], crc32.ChecksumIEEE([]byte(name)))
	})
}

// addComment queues a comment to be written above the next line.
func (p *configWriter) addComment(format string, args ...any) {
	p.pendingComments = append(p.pendingComments, fmt.Sprintf(format, args...))
}

// addCommentOnce is like addComment, but ignores repeated calls with the same text. A reason that
// applies to several lines therefore appears only above the first.
func (p *configWriter) addCommentOnce(reason string) {
	if !p.written[reason] {
		p.written[reason] = true
		p.addComment("%s", reason)
	}
}

// endParagraph writes the pending comments and a blank line, so that the comments do not appear to
// describe the next line of configuration.
func (p *configWriter) endParagraph() {
	p.flushComments("")
	p.b.WriteString("\n")
}

// commentWidth is the column at which comments are wrapped.
const commentWidth = 110

// commentToken matches the units between which a comment may be wrapped: words, and quoted
// commands, which stay on one line so that they can be pasted.
var commentToken = regexp.MustCompile("(?:`[^`]*`|\"[^\"]*\"|\\S)+")

// flushComments writes the pending comments with the given indentation, wrapped at commentWidth.
func (p *configWriter) flushComments(indent string) {
	for _, text := range p.pendingComments {
		line := indent + p.commentPrefix
		for _, word := range commentToken.FindAllString(text, -1) {
			if len(line)+1+len(word) > commentWidth {
				p.b.WriteString(line + "\n")
				line = indent + p.commentPrefix + "  "
			}
			line += " " + word
		}
		p.b.WriteString(line + "\n")
	}
	p.pendingComments = nil
}

// addTodo records a step that the operator must complete by hand. It ignores duplicates.
func (p *configWriter) addTodo(format string, args ...any) {
	if item := fmt.Sprintf(format, args...); !slices.Contains(p.todos, item) {
		p.todos = append(p.todos, item)
	}
}

// placeholder returns "<NAME>", which no router accepts as a name or an address, and adds a to-do
// item that describes the value to fill in.
func (p *configWriter) placeholder(name, description string) string {
	name = "<" + strings.ToUpper(name) + ">"
	p.addTodo("%s: %s", name, description)
	return name
}

// passwordPlaceholder returns the placeholder for the TCP-MD5 secret.
func (p *configWriter) passwordPlaceholder() string {
	return p.placeholder("password", "the value of the secret "+p.Secret+" in the nodes' config files")
}

// outsideInterfaces returns the interfaces on which rules apply. If none are given, it returns a
// placeholder, or nil if the router does not enforce rules.
func (p *configWriter) outsideInterfaces() []string {
	if len(p.Outside) > 0 {
		return p.Outside
	}
	if !p.enforcesRules() {
		return nil
	}
	return []string{p.placeholder("outside-interface", "each interface to transit and to peers; --outside IFACE,... fills them in")}
}

// insideInterfaces returns the interfaces on which rules must not apply, or a placeholder if none
// are given.
func (p *configWriter) insideInterfaces() []string {
	if len(p.Inside) > 0 {
		return p.Inside
	}
	return []string{p.placeholder("inside-interface", "each interface to customers and to the core; --inside IFACE,... fills them in")}
}

type neighbour struct{ name, address string }

// nodeNeighbours returns the nodes' names and addresses, with a placeholder for each unknown
// address.
func (p *configWriter) nodeNeighbours() []neighbour {
	var out []neighbour
	for _, n := range p.Nodes {
		a := n.Address.String()
		if !n.Address.IsValid() {
			a = p.placeholder("address-of-"+n.Name, fmt.Sprintf("the source address from which node %s connects to %s; "+
				"--node %[1]s=ADDRESS fills it in", n.Name, p.Router.Address))
		}
		out = append(out, neighbour{n.Name, a})
	}
	return out
}

// port returns the TCP port on which the router listens for BGP.
func (p *configWriter) port() uint16 {
	if p.Router.Port == 0 {
		return defaultPort
	}
	return p.Router.Port
}

const defaultPort = 179

// requireDefaultPort adds a to-do item if the Router document specifies a port other than 179,
// because the router operating system named by the argument listens only on that port.
func (p *configWriter) requireDefaultPort(os string) {
	if p.port() != defaultPort {
		p.addTodo("port: %s listens on port %d, but the Router document specifies %d; correct the document, or use port translation",
			os, defaultPort, p.port())
	}
}

// carriesBlackholes reports whether the session carries blackhole routes instead of FlowSpec rules.
func (p *configWriter) carriesBlackholes() bool { return p.Router.Carries != wanted.FlowSpec }

// discardRouteComment returns the comment that explains the static discard route for the next hop
// of blackhole routes.
func (p *configWriter) discardRouteComment() string {
	if p.exportsToUpstreams() {
		return whyDiscard
	}
	return whyBlackhole
}

// isIBGP reports whether the router and the nodes are in the same AS.
func (p *configWriter) isIBGP() bool { return p.NodeASN == p.Router.ASN }

// multihopTTL returns the TTL of a multihop eBGP session, or 0 for any other session.
func (p *configWriter) multihopTTL() uint8 {
	if p.isIBGP() || p.Router.Multihop <= 1 {
		return 0
	}
	return p.Router.Multihop
}

// hasOffLinkNextHop reports whether the router must be configured to accept a next hop that is not
// directly connected. That is the case for blackhole routes on a single-hop eBGP session.
func (p *configWriter) hasOffLinkNextHop() bool {
	return p.carriesBlackholes() && !p.isIBGP() && p.multihopTTL() == 0
}

// offLinkTTL is the TTL that makes a session multihop on the router's side, for formats that have no
// other setting to accept an off-link next hop. The nodes' packets arrive with their TTL of 1.
const offLinkTTL = 2

// sessionTimers returns the keepalive interval and the hold time in seconds. ok is false if the
// Router document sets no hold time.
func (p *configWriter) sessionTimers() (keepalive, hold int, ok bool) {
	hold = int(p.Router.HoldTime / time.Second)
	return max(1, hold/3), hold, hold > 0
}

// validatesRules reports whether the router should validate rules according to RFC 9117. That RFC
// accepts only a controller in the router's own AS. For an eBGP session, validatesRules therefore
// returns false, and adds a to-do item if validation was requested.
func (p *configWriter) validatesRules() bool {
	if p.Validates && !p.isIBGP() {
		p.addTodo("validation: set disabled-by-import-policy in the Router document to match this configuration; " +
			"ibgp-9117 works only for nodes in the router's AS")
		return false
	}
	return p.Validates
}

// families returns the address families that the session carries.
func (p *configWriter) families() []flowspec.Family { return p.Router.Families() }

// discardNextHop returns the next hop of blackhole routes in family f.
func (p *configWriter) discardNextHop(f flowspec.Family) netip.Addr {
	if f == flowspec.IPv4 {
		return p.Router.DiscardIPv4
	}
	return p.Router.DiscardIPv6
}

// hostPrefix returns the /32 or /128 prefix that contains only a.
func hostPrefix(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

// familyKeyword returns "ipv4" or "ipv6".
func familyKeyword(f flowspec.Family) string { return strings.ToLower(f.String()) }

// ipKeyword returns "ip" or "ipv6", with which many commands begin.
func ipKeyword(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "ipv6"
	}
	return "ip"
}
