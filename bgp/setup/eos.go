package setup

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// writeEOS writes the configuration in the format of an EOS running configuration. Arista's
// FlowSpec guide requires an account, so the syntax follows published configurations and Arista's
// own configuration generator.
func (p *page) eos() {
	p.say("After Arista AVD, eos_cli_config_gen: router bgp, and published configurations; the guide to FlowSpec (TOI of EOS 4.21.3F) needs an " +
		"account. UNTESTED: not loaded into a router by us.")
	p.say(`In configuration mode: "configure session", paste, "show session-config diffs", "commit".`)
	p.apart()
	p.fixedPort("EOS")
	if p.blackholes() {
		p.why(p.whyNextHop())
		for _, f := range p.families() {
			p.line("%s route %s Null0", ipWord(f), host(p.discard(f)))
		}
		if p.passesOn() {
			p.say("The policies after Arista, User Manual: Border Gateway Protocol, Route Maps; EOS Central: BGP Selective Route Download.")
			p.apart()
			p.eosMaps().taken()
		} else {
			p.line("ip community-list %s permit 65535:666", p.name)
			p.line("route-map %s-in permit 10\n   match community %[1]s\n!", p.name)
		}
	} else {
		p.say("FlowSpec needs this routing model, for the whole router. A change waits for the next restart: plan it.")
		p.off("service routing protocols model multi-agent")
		p.todo(`routing model: look for it with "show running-config | include protocols model"`)
	}
	p.why(whyNothingOut)
	p.line("route-map %s-out deny 10\n!", p.name)
	p.line("router bgp %d", p.Router.ASN)
	p.eosGroup()
	for _, n := range p.neighbours() {
		p.line("   neighbor %s peer group %s\n   neighbor %[1]s description tidegate %[3]s", n.address, p.name, n.name)
	}
	for _, f := range p.families() {
		kind := "flow-spec "
		if p.blackholes() {
			kind = ""
		}
		p.line("   !\n   address-family %s%s\n      neighbor %s activate", kind, lower(f), p.name)
	}
	if !p.blackholes() {
		p.why(whyRulesOnly)
		p.line("   !\n   address-family ipv4\n      no neighbor %s activate", p.name)
	}
	p.line("!")
	p.say("%s EOS does so by default.", whyRestart)
	p.apart()
	p.reflector(p.eosClients)
	if !p.blackholes() && p.enforces() {
		p.eosWhere()
	}
	if p.passesOn() {
		p.eosUpstreams()
	}
}

// eosRouteMaps returns a routeMapWriter for the syntax of EOS.
func (p *page) eosMaps() routeMaps {
	return routeMaps{
		page: p, indent: "   ", end: "!", standard: "ip community-list", large: "ip large-community-list",
		remove: "set community community-list %s delete", hop6: "set ipv6 next-hop",
		prefixes: func(f flowspec.Family, entries []string) {
			p.line("%s prefix-list %s\n   %s\n!", ipWord(f), p.name, strings.Join(entries, "\n   "))
		},
	}
}

// eosUpstreams writes the policies that export blackhole routes to upstream providers.
func (p *page) eosUpstreams() {
	p.apart()
	m := p.eosMaps()
	m.passedOn()
	p.apart()
	p.say("EOS sends no communities by default: a bare single address leaves, which asks for nothing.")
	p.off("router bgp %d", p.Router.ASN)
	for _, u := range p.Upstreams {
		for _, a := range p.neighboursOf(u) {
			p.off("   neighbor %s send-community standard extended large", a)
		}
	}
	p.todo("send-community: enable it for the neighbours of the providers, where it is not. They then receive the communities of your other routes, too, unless a route-map removes them")
	p.say("EOS passes on no BGP route that another one hides, such as a static route for the address. WARNING: this applies to all routes of the router.")
	p.off("   bgp advertise-inactive")
	p.todo("advertise-inactive: enable it if the router has static or internal routes for single addresses")
	m.passClasses(func(table string) {
		p.off("router bgp %d\n   bgp route install-map %s", p.Router.ASN, table)
	})
	p.todo(noAggregate)
	p.try("show ip bgp neighbors ADDRESS advertised-routes")
}

// eosPeerGroup writes the peer group with the settings that all nodes share.
func (p *page) eosGroup() {
	p.line("   neighbor %s peer group\n   neighbor %[1]s remote-as %d", p.name, p.NodeASN)
	p.shut(fmt.Sprintf("   neighbor %s shutdown", p.name), fmt.Sprintf(`"no neighbor %s shutdown" in "router bgp %d"`, p.name, p.Router.ASN))
	p.resetOptions("   no neighbor "+p.name, "ttl maximum-hops")
	p.why(whyPassive)
	p.line("   neighbor %s passive", p.name)
	switch hops := p.hops(); {
	case hops > 0:
		p.line("   neighbor %s ebgp-multihop %d", p.name, hops)
	case p.offLink():
		p.needsMultihop()
	}
	if keepalive, hold, ok := p.timers(); ok {
		p.why(whyHoldTime)
		p.line("   neighbor %s timers %d %d", p.name, keepalive, hold)
	}
	if p.Router.TTLSecurity {
		p.why(whyTTL)
		p.line("   neighbor %s ttl maximum-hops 1", p.name)
	}
	if p.Secret != "" {
		p.line("   neighbor %s password 0 %s", p.name, p.password())
	}
	if p.blackholes() {
		p.line("   neighbor %s route-map %[1]s-in in", p.name)
	}
	p.line("   neighbor %s route-map %[1]s-out out", p.name)
	p.why(whyLimit)
	p.line("   neighbor %s maximum-routes %d warning-only", p.name, p.MaxPrefix)
}

// eosEnableOnInterfaces enables FlowSpec on the outside interfaces.
func (p *page) eosWhere() {
	p.say(`Whether EOS validates rules (RFC 8955 section 6) is not published. Look at the first one with "show bgp flow-spec %s".`, lower(p.families()[0]))
	p.apart()
	p.why(whyOutside)
	p.say(`WARNING: existing rules of other systems then act there too. Interfaces of an earlier print stay enabled until "no flow-spec".`)
	var families []string
	for _, f := range p.families() {
		families = append(families, lower(f))
	}
	for _, i := range p.outside() {
		p.line("interface %s\n   flow-spec %s\n!", i, strings.Join(families, " "))
	}
}
