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
	p.addComment("After Arista AVD, eos_cli_config_gen: router bgp, and published configurations; the guide to FlowSpec (TOI of EOS 4.21.3F) needs an " +
		"account. UNTESTED: not loaded into a router by us.")
	p.addComment(`In configuration mode: "configure session", paste, "show session-config diffs", "commit".`)
	p.endParagraph()
	p.requireDefaultPort("EOS")
	if p.carriesBlackholes() {
		p.addCommentOnce(p.discardRouteComment())
		for _, f := range p.families() {
			p.line("%s route %s Null0", ipKeyword(f), hostPrefix(p.discardNextHop(f)))
		}
		if p.exportsToUpstreams() {
			p.addComment("The policies after Arista, User Manual: Border Gateway Protocol, Route Maps; EOS Central: BGP Selective Route Download.")
			p.endParagraph()
			p.eosRouteMaps().writeImportPolicy()
		} else {
			p.line("ip community-list %s permit 65535:666", p.name)
			p.line("route-map %s-in permit 10\n   match community %[1]s\n!", p.name)
		}
	} else {
		p.addComment("FlowSpec needs this routing model, for the whole router. A change waits for the next restart: plan it.")
		p.commentedOutLine("service routing protocols model multi-agent")
		p.addTodo(`routing model: look for it with "show running-config | include protocols model"`)
	}
	p.addCommentOnce(whyNoExport)
	p.line("route-map %s-out deny 10\n!", p.name)
	p.line("router bgp %d", p.Router.ASN)
	p.writeEOSPeerGroup()
	for _, n := range p.neighbours() {
		p.line("   neighbor %s peer group %s\n   neighbor %[1]s description tidegate %[3]s", n.address, p.name, n.name)
	}
	for _, f := range p.families() {
		kind := "flow-spec "
		if p.carriesBlackholes() {
			kind = ""
		}
		p.line("   !\n   address-family %s%s\n      neighbor %s activate", kind, familyKeyword(f), p.name)
	}
	if !p.carriesBlackholes() {
		p.addCommentOnce(whyRulesOnly)
		p.line("   !\n   address-family ipv4\n      no neighbor %s activate", p.name)
	}
	p.line("!")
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
			p.line("%s prefix-list %s\n   %s\n!", ipKeyword(f), p.name, strings.Join(entries, "\n   "))
		},
	}
}

// writeEOSUpstreamExport writes the policies that export blackhole routes to upstream providers.
func (p *configWriter) writeEOSUpstreamExport() {
	p.endParagraph()
	m := p.eosRouteMaps()
	m.writeExportPolicies()
	p.endParagraph()
	p.addComment("EOS sends no communities by default: a bare single address leaves, which asks for nothing.")
	p.commentedOutLine("router bgp %d", p.Router.ASN)
	for _, u := range p.Upstreams {
		for _, a := range p.upstreamNeighbours(u) {
			p.commentedOutLine("   neighbor %s send-community standard extended large", a)
		}
	}
	p.addTodo("send-community: enable it for the neighbours of the providers, where it is not. They then receive the communities of your other routes, too, unless a route-map removes them")
	p.addComment("EOS passes on no BGP route that another one hides, such as a static route for the address. WARNING: this applies to all routes of the router.")
	p.commentedOutLine("   bgp advertise-inactive")
	p.addTodo("advertise-inactive: enable it if the router has static or internal routes for single addresses")
	m.writeClassPolicies(func(table string) {
		p.commentedOutLine("router bgp %d\n   bgp route install-map %s", p.Router.ASN, table)
	})
	p.addTodo(aggregateTodo)
	p.addTestTodo("show ip bgp neighbors ADDRESS advertised-routes")
}

// writeEOSPeerGroup writes the peer group with the settings that all nodes share.
func (p *configWriter) writeEOSPeerGroup() {
	p.line("   neighbor %s peer group\n   neighbor %[1]s remote-as %d", p.name, p.NodeASN)
	p.shutDownInitially(fmt.Sprintf("   neighbor %s shutdown", p.name), fmt.Sprintf(`"no neighbor %s shutdown" in "router bgp %d"`, p.name, p.Router.ASN))
	p.resetOptions("   no neighbor "+p.name, "ttl maximum-hops")
	p.addCommentOnce(whyPassive)
	p.line("   neighbor %s passive", p.name)
	switch hops := p.multihopTTL(); {
	case hops > 0:
		p.line("   neighbor %s ebgp-multihop %d", p.name, hops)
	case p.hasOffLinkNextHop():
		p.addMultihopTodo()
	}
	if keepalive, hold, ok := p.timers(); ok {
		p.addCommentOnce(whyHoldTime)
		p.line("   neighbor %s timers %d %d", p.name, keepalive, hold)
	}
	if p.Router.TTLSecurity {
		p.addCommentOnce(whyTTL)
		p.line("   neighbor %s ttl maximum-hops 1", p.name)
	}
	if p.Secret != "" {
		p.line("   neighbor %s password 0 %s", p.name, p.passwordPlaceholder())
	}
	if p.carriesBlackholes() {
		p.line("   neighbor %s route-map %[1]s-in in", p.name)
	}
	p.line("   neighbor %s route-map %[1]s-out out", p.name)
	p.addCommentOnce(whyLimit)
	p.line("   neighbor %s maximum-routes %d warning-only", p.name, p.MaxPrefix)
}

// eosEnableOnInterfaces enables FlowSpec on the outside interfaces.
func (p *configWriter) eosEnableOnInterfaces() {
	p.addComment(`Whether EOS validates rules (RFC 8955 section 6) is not published. Look at the first one with "show bgp flow-spec %s".`, familyKeyword(p.families()[0]))
	p.endParagraph()
	p.addCommentOnce(whyOutside)
	p.addComment(`WARNING: existing rules of other systems then act there too. Interfaces of an earlier print stay enabled until "no flow-spec".`)
	var families []string
	for _, f := range p.families() {
		families = append(families, familyKeyword(f))
	}
	for _, i := range p.outsideInterfaces() {
		p.line("interface %s\n   flow-spec %s\n!", i, strings.Join(families, " "))
	}
}
