package setup

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// birdTable is the name of the FlowSpec table, to which 4 or 6 is appended. Package render uses the
// same name.
const birdTable = "flowtab"

// writeBIRD writes the configuration as a fragment of bird.conf.
func (p *configWriter) writeBIRD() {
	p.addComment(`Tested with BIRD 2.0.12. Add it to bird.conf, which must also have "router id" and "protocol device"; ` +
		`then run "birdc configure check" and "birdc configure".`)
	if !p.carriesBlackholes() {
		p.addComment(`BIRD accepts and propagates rules. It does not enforce them, and validates them only with "validate on".`)
	}
	p.endParagraph()
	name := birdName(p.name)
	switch {
	case p.CarriesDiversions():
		p.writeBIRDDiversionImport(name)
	case p.exportsToUpstreams():
		p.writeBIRDUpstreamImport(name)
	case p.carriesBlackholes():
		p.addCommentOnce(whyBlackhole)
		p.writeLine("filter %s_in {\n  if (65535, 666) ~ bgp_community then { dest = RTD_BLACKHOLE; accept; }\n  reject;\n}", name)
	default:
		for _, f := range p.families() {
			p.writeLine("flow%s table %s%[1]s;", birdFamilySuffix(f), birdTable)
		}
	}
	p.writeLine("template bgp %s {", name)
	p.writeBIRDLocalEndpoint(p.writeLine)
	p.writeInitialShutdown("  disabled yes;", `remove "disabled yes;", and run "birdc configure"`)
	p.addCommentOnce(whyPassive)
	p.writeLine("  passive on;")
	if hops := p.multihopTTL(); hops > 0 {
		p.writeLine("  multihop %d;", hops)
	}
	if _, hold, ok := p.sessionTimers(); ok {
		p.addCommentOnce(whyHoldTime)
		p.writeLine("  hold time %d;", hold)
	}
	if p.Router.TTLSecurity {
		p.addCommentOnce(whyTTL)
		p.writeLine("  ttl security on;")
	}
	if p.Secret != "" {
		p.writeLine(`  password "%s";`, p.passwordPlaceholder())
	}
	p.addComment("By default, after an error BIRD refuses the neighbour for a minute or more, and has none of its rules during that time.")
	p.writeLine("  error wait time 1, 5;")
	p.addCommentOnce(whyRestart)
	p.writeLine("  graceful restart aware;")
	for _, f := range p.families() {
		p.writeBIRDChannel(name, f)
	}
	p.writeLine("}")
	neighbourPort := ""
	if p.CarriesDiversions() {
		p.addComment("BIRD 2.0 starts only one session for each neighbour address and port, and the nodes use the same addresses " +
			"for blackhole routes. The port below tells the sessions apart. A passive session never connects to it.")
		neighbourPort = fmt.Sprintf(" port %d", birdDiversionPort)
	}
	for _, n := range p.nodeNeighbours() {
		p.writeLine("protocol bgp %s_%s from %[1]s { neighbor %[3]s%s as %d; }", name, birdName(n.name), n.address, neighbourPort, p.NodeASN)
	}
	p.writeReflectorClients(p.writeBIRDClients)
	if p.exportsToUpstreams() {
		p.writeBIRDUpstreamExport(name)
	}
	if p.CarriesDiversions() {
		p.writeBIRDDiversionExport(name)
	}
	p.birdCheckNameLengths()
}

// birdMaxNameLength is the maximum length of a name in BIRD (SYM_MAX_LEN).
const birdMaxNameLength = 64

// birdCheckNameLengths adds a to-do item if the output contains a name that is too long for BIRD to
// load.
func (p *configWriter) birdCheckNameLengths() {
	isSeparator := func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	for _, name := range strings.FieldsFunc(p.b.String(), isSeparator) {
		if len(name) > birdMaxNameLength {
			p.addTodo("names: BIRD allows at most %d characters, but %s has %d: "+
				"shorten every occurrence of it, and of other names that are too long", birdMaxNameLength, name, len(name))
			return
		}
	}
}

// writeBIRDLocalEndpoint writes the router's own address, port and AS number for a session.
func (p *configWriter) writeBIRDLocalEndpoint(write func(string, ...any)) {
	if port := p.port(); port != defaultPort {
		p.addCommentOnce(fmt.Sprintf("Bind only to this address, because another daemon may use port %d on the machine's other addresses.",
			port))
		write("  local %s port %d as %d;\n  strict bind on;", p.Router.Address, port, p.Router.ASN)
		return
	}
	write("  local %s as %d;", p.Router.Address, p.Router.ASN)
}

// writeBIRDChannel writes the session's channel for family f.
func (p *configWriter) writeBIRDChannel(name string, f flowspec.Family) {
	if p.carriesBlackholes() {
		p.writeLine("  ipv%s {\n    import filter %s;", birdFamilySuffix(f), p.birdImportFilterName(name, f))
		if p.CarriesDiversions() {
			p.writeLine("    table %s_table%s;", name, birdFamilySuffix(f))
		}
		if p.hasOffLinkNextHop() {
			p.addCommentOnce(whyOffLink)
			p.writeLine("    gateway recursive;")
		}
	} else {
		p.writeLine("  flow%s {\n    table %s%[1]s;\n    import %[3]s;", birdFamilySuffix(f), birdTable, p.birdRuleImport(f))
	}
	p.addCommentOnce(whyNoExport)
	p.writeLine("    export none;")
	p.addCommentOnce(whyLimit)
	p.writeLine("    import limit %d action block;\n  };", p.MaxPrefix)
}

// birdName converts name into an identifier that BIRD accepts without quotes.
func birdName(name string) string { return strings.NewReplacer("-", "_", ".", "_").Replace(name) }

// birdFamilySuffix returns "4" or "6", which BIRD appends to keywords such as "flow".
func birdFamilySuffix(f flowspec.Family) string { return strings.TrimPrefix(f.String(), "IPv") }
