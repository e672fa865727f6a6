package setup

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// writeEOS writes the configuration in the format of an EOS running configuration. Arista's
// FlowSpec guide requires an account, so the syntax follows published configurations and Arista's
// own configuration generator.
func (p *configWriter) writeEOS() {
	p.addComment("Based on Arista AVD, eos_cli_config_gen: router bgp, and published configurations; " +
		"the FlowSpec guide (TOI of EOS 4.21.3F) requires an " +
		"account. UNTESTED: this output has not been tested on a router.")
	p.addComment(`In configuration mode: "configure session", paste, "show session-config diffs", "commit".`)
	p.endParagraph()
	p.requireDefaultPort("EOS")
	if p.carriesBlackholes() {
		p.addCommentOnce(p.discardRouteComment())
		for _, f := range p.families() {
			p.writeLine("%s route %s Null0", ipKeyword(f), hostPrefix(p.discardNextHop(f)))
		}
		if p.exportsToUpstreams() {
			p.addComment("The policies are based on Arista, User Manual: Border Gateway Protocol, Route Maps; " +
				"EOS Central: BGP Selective Route Download.")
			p.endParagraph()
			p.eosRouteMaps().writeImportPolicy()
		} else {
			p.writeLine("ip community-list %s permit 65535:666", p.name)
			p.writeLine("route-map %s-in permit 10\n   match community %[1]s\n!", p.name)
		}
	} else {
		p.addComment("FlowSpec requires this routing model, which applies to the whole router. " +
			"A change takes effect only after a restart, so schedule one.")
		p.writeCommentedOutLine("service routing protocols model multi-agent")
		p.addTodo(`routing model: check that it is multi-agent with "show running-config | include protocols model"`)
	}
	p.addCommentOnce(whyNoExport)
	p.writeLine("route-map %s-out deny 10\n!", p.name)
	p.writeLine("router bgp %d", p.Router.ASN)
	p.writeEOSPeerGroup()
	for _, n := range p.nodeNeighbours() {
		p.writeLine("   neighbor %s peer group %s\n   neighbor %[1]s description tidegate %[3]s", n.address, p.name, n.name)
	}
	for _, f := range p.families() {
		kind := "flow-spec "
		if p.carriesBlackholes() {
			kind = ""
		}
		p.writeLine("   !\n   address-family %s%s\n      neighbor %s activate", kind, familyKeyword(f), p.name)
	}
	if !p.carriesBlackholes() {
		p.addCommentOnce(whyRulesOnly)
		p.writeLine("   !\n   address-family ipv4\n      no neighbor %s activate", p.name)
	}
	p.writeLine("!")
	p.addComment("%s EOS does so by default.", whyRestart)
	p.endParagraph()
	p.writeReflectorClients(p.writeEOSClients)
	if !p.carriesBlackholes() && p.enforcesRules() {
		p.eosEnableOnInterfaces()
	}
	if p.exportsToUpstreams() {
		p.writeEOSUpstreamExport()
	}
}

// eosRouteMaps returns a routeMapWriter for the syntax of EOS.
func (p *configWriter) eosRouteMaps() routeMapWriter {
	return routeMapWriter{
		configWriter: p, indent: "   ", end: "!", standardListCommand: "ip community-list", largeListCommand: "ip large-community-list",
		removeFormat: "set community community-list %s delete", setIPv6NextHop: "set ipv6 next-hop",
		writePrefixList: func(f flowspec.Family, entries []string) {
			p.writeLine("%s prefix-list %s\n   %s\n!", ipKeyword(f), p.name, strings.Join(entries, "\n   "))
		},
	}
}

// writeEOSUpstreamExport writes the policies that export blackhole routes to upstream providers.
func (p *configWriter) writeEOSUpstreamExport() {
	p.endParagraph()
	m := p.eosRouteMaps()
	m.writeExportPolicies()
	p.endParagraph()
	p.addComment("EOS sends no communities by default. " +
		"The provider would then receive a plain host route, which does not trigger blackholing.")
	p.writeCommentedOutLine("router bgp %d", p.Router.ASN)
	for _, u := range p.Upstreams {
		for _, a := range p.upstreamNeighbours(u) {
			p.writeCommentedOutLine("   neighbor %s send-community standard extended large", a)
		}
	}
	p.addTodo("send-community: enable it for the providers' neighbours if it is not enabled yet. " +
		"They then also receive the communities of your other routes, unless a route-map removes them")
	p.addComment("EOS does not advertise a BGP route if another route, such as a static route for the address, is preferred. " +
		"WARNING: this setting applies to all routes of the router.")
	p.writeCommentedOutLine("   bgp advertise-inactive")
	p.addTodo("advertise-inactive: enable it if the router has static or internal host routes")
	m.writeClassPolicies(func(table string) {
		p.writeCommentedOutLine("router bgp %d\n   bgp route install-map %s", p.Router.ASN, table)
	})
	p.addTodo(aggregateTodo)
	p.addTestTodo("show ip bgp neighbors ADDRESS advertised-routes")
}

// writeEOSPeerGroup writes the peer group with the settings that all nodes share.
func (p *configWriter) writeEOSPeerGroup() {
	p.writeLine("   neighbor %s peer group\n   neighbor %[1]s remote-as %d", p.name, p.NodeASN)
	p.writeInitialShutdown(fmt.Sprintf("   neighbor %s shutdown", p.name), fmt.Sprintf(`"no neighbor %s shutdown" in "router bgp %d"`, p.name, p.Router.ASN))
	p.resetOptions("   no neighbor "+p.name, "ttl maximum-hops")
	p.addCommentOnce(whyPassive)
	p.writeLine("   neighbor %s passive", p.name)
	switch hops := p.multihopTTL(); {
	case hops > 0:
		p.writeLine("   neighbor %s ebgp-multihop %d", p.name, hops)
	case p.hasOffLinkNextHop():
		p.addCommentOnce(whyOffLink)
		p.writeLine("   neighbor %s ebgp-multihop %d", p.name, offLinkTTL)
	}
	if keepalive, hold, ok := p.sessionTimers(); ok {
		p.addCommentOnce(whyHoldTime)
		p.writeLine("   neighbor %s timers %d %d", p.name, keepalive, hold)
	}
	if p.Router.TTLSecurity {
		p.addCommentOnce(whyTTL)
		p.writeLine("   neighbor %s ttl maximum-hops 1", p.name)
	}
	if p.Secret != "" {
		p.writeLine("   neighbor %s password 0 %s", p.name, p.passwordPlaceholder())
	}
	if p.carriesBlackholes() {
		p.writeLine("   neighbor %s route-map %[1]s-in in", p.name)
	}
	p.writeLine("   neighbor %s route-map %[1]s-out out", p.name)
	p.addCommentOnce(whyLimit)
	p.writeLine("   neighbor %s maximum-routes %d warning-only", p.name, p.MaxPrefix)
}

// eosEnableOnInterfaces enables FlowSpec on the outside interfaces.
func (p *configWriter) eosEnableOnInterfaces() {
	p.addComment(`It is not documented whether EOS validates rules (RFC 8955 section 6). `+
		`Check the first rule with "show bgp flow-spec %s".`, familyKeyword(p.families()[0]))
	p.endParagraph()
	p.addCommentOnce(whyOutside)
	p.addComment(`WARNING: existing rules from other systems then apply there too. ` +
		`Interfaces from earlier output stay enabled until you enter "no flow-spec".`)
	var families []string
	for _, f := range p.families() {
		families = append(families, familyKeyword(f))
	}
	for _, i := range p.outsideInterfaces() {
		p.writeLine("interface %s\n   flow-spec %s\n!", i, strings.Join(families, " "))
	}
}
