package setup

import (
	"fmt"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// writeFRR writes the configuration in the format of an FRR running configuration.
func (p *configWriter) writeFRR() {
	p.addComment(`Tested with FRR 8.4.4. Write it to a file and run "vtysh -f FILE"; then save it with "write" in vtysh.`)
	if !p.carriesBlackholes() {
		p.addComment("FRR accepts and displays FlowSpec rules. It does not enforce or validate them, and has no prefix limit for them.")
		p.addComment("FRR drops the rules of a node that restarts, and keeps those of the other nodes.")
	}
	p.endParagraph()
	if port := p.port(); port != defaultPort {
		p.addTodo("port: to make bgpd listen on port %d, add -p %[1]d to bgpd_options in /etc/frr/daemons", port)
	}
	kind := "flowspec"
	if p.carriesBlackholes() {
		kind = "unicast"
		p.addCommentOnce(p.discardRouteComment())
		if p.exportsToUpstreams() {
			p.addComment(`If you use "redistribute static", exclude this route so that it is not announced.`)
		}
		for _, f := range p.families() {
			p.writeLine("%s route %s blackhole", ipKeyword(f), hostPrefix(p.discardNextHop(f)))
		}
	}
	switch {
	case p.exportsToUpstreams():
		p.frrRouteMaps().writeImportPolicy()
	case p.carriesBlackholes():
		p.writeLine("bgp community-list standard %s permit blackhole", p.name)
		p.writeLine("route-map %s-in permit 10\n match community %[1]s\nexit", p.name)
	default:
		p.writeLine("route-map %s-in permit 10\nexit", p.name)
	}
	p.addCommentOnce(whyNoExport)
	p.writeLine("route-map %s-out deny 10\nexit", p.name)
	p.writeLine("router bgp %d", p.Router.ASN)
	p.writeFRRPeerGroup()
	for _, n := range p.nodeNeighbours() {
		p.writeLine(" neighbor %s peer-group %s\n neighbor %[1]s description tidegate %[3]s", n.address, p.name, n.name)
	}
	if !p.carriesBlackholes() {
		p.addCommentOnce(whyRulesOnly)
		p.writeLine(" address-family ipv4 unicast\n  no neighbor %s activate\n exit-address-family", p.name)
	}
	for _, f := range p.families() {
		p.writeLine(" address-family %s %s\n  neighbor %s activate", familyKeyword(f), kind, p.name)
		p.writeLine("  neighbor %s route-map %[1]s-in in\n  neighbor %[1]s route-map %[1]s-out out", p.name)
		if p.carriesBlackholes() { // FRR has no maximum-prefix for FlowSpec
			p.addCommentOnce(whyLimit)
			p.writeLine("  neighbor %s maximum-prefix %d 90 warning-only", p.name, p.MaxPrefix)
		}
		p.writeLine(" exit-address-family")
	}
	p.writeLine("exit")
	p.writeReflectorClients(p.writeFRRClients)
	if p.exportsToUpstreams() {
		p.writeFRRUpstreamExport()
	}
}

// frrRouteMaps returns a routeMapWriter for the syntax of FRR.
func (p *configWriter) frrRouteMaps() routeMapWriter {
	return routeMapWriter{
		configWriter: p, indent: " ", end: "exit", standardListCommand: "bgp community-list standard", largeListCommand: "bgp large-community-list standard",
		removeFormat: "set comm-list %s delete", setIPv6NextHop: "set ipv6 next-hop global", supportsCall: true,
		writePrefixList: func(f flowspec.Family, entries []string) {
			for _, e := range entries {
				p.writeLine("%s prefix-list %s %s", ipKeyword(f), p.name, e)
			}
		},
	}
}

// writeFRRUpstreamExport writes the policies that export blackhole routes to upstream providers.
func (p *configWriter) writeFRRUpstreamExport() {
	p.endParagraph()
	p.addComment(`Do not configure "no neighbor ... send-community" for a provider. ` +
		`It would receive a plain host route, which does not trigger blackholing.`)
	p.addComment(`"aggregate-address ... summary-only" suppresses host routes. `+
		`If you use it, each provider's neighbour also needs its own "unsuppress-map %s-to-...".`, p.name)
	m := p.frrRouteMaps()
	m.writeExportPolicies()
	m.writeClassPolicies(func(table string) {
		p.writeCommentedOutLine("router bgp %d", p.Router.ASN)
		for _, f := range p.families() {
			p.writeCommentedOutLine(" address-family %s unicast\n  table-map %s\n exit-address-family", familyKeyword(f), table)
		}
		p.writeCommentedOutLine("exit")
	})
}

// writeFRRPeerGroup writes the peer group with the settings that all nodes share.
func (p *configWriter) writeFRRPeerGroup() {
	p.writeLine(" neighbor %s peer-group\n neighbor %[1]s remote-as %d", p.name, p.NodeASN)
	p.writeInitialShutdown(fmt.Sprintf(" neighbor %s shutdown", p.name), fmt.Sprintf(`"no neighbor %s shutdown" in "router bgp %d"`, p.name, p.Router.ASN))
	if p.exportsToUpstreams() {
		p.addComment("This applies to all neighbours. " +
			"While this timer runs after startup, FRR 8.4.4 may lose a withdrawal, and the provider would keep discarding traffic.")
		p.writeLine(" coalesce-time 0")
	}
	p.addCommentOnce(whyPassive)
	p.writeLine(" neighbor %s passive", p.name)
	switch hops := p.multihopTTL(); {
	case hops > 0:
		p.writeLine(" neighbor %s ebgp-multihop %d", p.name, hops)
	case p.hasOffLinkNextHop():
		p.addCommentOnce(whyOffLink)
		p.writeLine(" neighbor %s disable-connected-check", p.name)
	}
	if keepalive, hold, ok := p.sessionTimers(); ok {
		p.addCommentOnce(whyHoldTime)
		p.writeLine(" neighbor %s timers %d %d", p.name, keepalive, hold)
	}
	if p.Router.TTLSecurity {
		p.addCommentOnce(whyTTL)
		p.writeLine(" neighbor %s ttl-security hops 1", p.name)
	}
	if p.Secret != "" {
		p.writeLine(" neighbor %s password %s", p.name, p.passwordPlaceholder())
	}
}
