package setup

import (
	"fmt"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// writeFRR writes the configuration in the format of an FRR running configuration.
func (p *page) frr() {
	p.say(`Tested with FRR 8.4.4. Write it to a file and run "vtysh -f FILE"; "write" in vtysh keeps it.`)
	if !p.blackholes() {
		p.say("FRR takes rules and shows them. By itself it enforces none, validates none, and has no limit for them.")
		p.say("It drops the rules of a node that restarts. Those of the other nodes stay.")
	}
	p.apart()
	if port := p.port(); port != defaultPort {
		p.todo("port: bgpd listens on port %d with -p %[1]d in bgpd_options of /etc/frr/daemons", port)
	}
	kind := "flowspec"
	if p.blackholes() {
		kind = "unicast"
		p.why(p.whyNextHop())
		if p.passesOn() {
			p.say(`"redistribute static" would announce it: leave it out there.`)
		}
		for _, f := range p.families() {
			p.line("%s route %s blackhole", ipWord(f), host(p.discard(f)))
		}
	}
	switch {
	case p.passesOn():
		p.frrMaps().taken()
	case p.blackholes():
		p.line("bgp community-list standard %s permit blackhole", p.name)
		p.line("route-map %s-in permit 10\n match community %[1]s\nexit", p.name)
	default:
		p.line("route-map %s-in permit 10\nexit", p.name)
	}
	p.why(whyNothingOut)
	p.line("route-map %s-out deny 10\nexit", p.name)
	p.line("router bgp %d", p.Router.ASN)
	p.frrGroup()
	for _, n := range p.neighbours() {
		p.line(" neighbor %s peer-group %s\n neighbor %[1]s description tidegate %[3]s", n.address, p.name, n.name)
	}
	if !p.blackholes() {
		p.why(whyRulesOnly)
		p.line(" address-family ipv4 unicast\n  no neighbor %s activate\n exit-address-family", p.name)
	}
	for _, f := range p.families() {
		p.line(" address-family %s %s\n  neighbor %s activate", lower(f), kind, p.name)
		p.line("  neighbor %s route-map %[1]s-in in\n  neighbor %[1]s route-map %[1]s-out out", p.name)
		if p.blackholes() { // FlowSpec has no maximum-prefix
			p.why(whyLimit)
			p.line("  neighbor %s maximum-prefix %d 90 warning-only", p.name, p.MaxPrefix)
		}
		p.line(" exit-address-family")
	}
	p.line("exit")
	p.reflector(p.frrClients)
	if p.passesOn() {
		p.frrUpstreams()
	}
}

// frrRouteMaps returns a routeMapWriter for the syntax of FRR.
func (p *page) frrMaps() routeMaps {
	return routeMaps{
		page: p, indent: " ", end: "exit", standard: "bgp community-list standard", large: "bgp large-community-list standard",
		remove: "set comm-list %s delete", hop6: "set ipv6 next-hop global", calls: true,
		prefixes: func(f flowspec.Family, entries []string) {
			for _, e := range entries {
				p.line("%s prefix-list %s %s", ipWord(f), p.name, e)
			}
		},
	}
}

// frrUpstreams writes the policies that export blackhole routes to upstream providers.
func (p *page) frrUpstreams() {
	p.apart()
	p.say(`FRR sends communities, unless "no neighbor ... send-community" says otherwise: then a bare single address leaves, which asks for nothing.`)
	p.say(`"aggregate-address ... summary-only" keeps single addresses in. Then a provider's neighbour needs "unsuppress-map %s-to-..." of that provider, too.`, p.name)
	m := p.frrMaps()
	m.passedOn()
	m.passClasses(func(table string) {
		p.off("router bgp %d", p.Router.ASN)
		for _, f := range p.families() {
			p.off(" address-family %s unicast\n  table-map %s\n exit-address-family", lower(f), table)
		}
		p.off("exit")
	})
}

// frrPeerGroup writes the peer group with the settings that all nodes share.
func (p *page) frrGroup() {
	p.line(" neighbor %s peer-group\n neighbor %[1]s remote-as %d", p.name, p.NodeASN)
	p.shut(fmt.Sprintf(" neighbor %s shutdown", p.name), fmt.Sprintf(`"no neighbor %s shutdown" in "router bgp %d"`, p.name, p.Router.ASN))
	if p.passesOn() {
		p.say("For all neighbours: while this timer runs, after a start, FRR 8.4.4 may lose a withdrawal, and the provider would go on discarding.")
		p.line(" coalesce-time 0")
	}
	p.why(whyPassive)
	p.line(" neighbor %s passive", p.name)
	switch hops := p.hops(); {
	case hops > 0:
		p.line(" neighbor %s ebgp-multihop %d", p.name, hops)
	case p.offLink():
		p.why(whyOffLink)
		p.line(" neighbor %s disable-connected-check", p.name)
	}
	if keepalive, hold, ok := p.timers(); ok {
		p.why(whyHoldTime)
		p.line(" neighbor %s timers %d %d", p.name, keepalive, hold)
	}
	if p.Router.TTLSecurity {
		p.why(whyTTL)
		p.line(" neighbor %s ttl-security hops 1", p.name)
	}
	if p.Secret != "" {
		p.line(" neighbor %s password %s", p.name, p.password())
	}
}
