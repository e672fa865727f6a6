package setup

import (
	"fmt"
	"strings"
)

const (
	whyClients   = "Only for clients that have no session with this router. The others would move to another group and lose what they had: activate the families in their own. WARNING: adding a family resets a session."
	whyNoRules   = "No rule is taken from a client."
	whyOnePath   = "No ADD-PATH for rules: of several paths the newest is reflected, which has the lowest MED."
	whyClusterID = "The cluster id (RFC 4456 section 7). By default it is the BGP identifier, which is right for most. WARNING: it applies to all sessions, and a change may reset them."
)

// isReflector reports whether the router reflects the nodes' announcements to other routers.
func (p *page) reflects() bool { return p.Reflects > 0 }

// enforcesRules reports whether the router itself should apply rules. A route reflector does so
// only if interfaces are given.
func (p *page) enforces() bool { return !p.reflects() || len(p.Outside)+len(p.Inside) > 0 }

// writeReflectorClients calls write to configure the FlowSpec sessions with the route reflector
// clients, if the router has any. For blackhole routes it only adds a to-do item, because clients
// receive those over their existing unicast sessions.
func (p *page) reflector(write func(group string, clients []string)) {
	switch {
	case !p.reflects():
	case p.blackholes():
		var hops []string
		for _, f := range p.families() {
			hops = append(hops, p.discard(f).String())
		}
		p.todo("clients: they receive blackholes over the unicast sessions that they have with this router, which must leave the next hop as it is; each needs a route for %s that discards",
			strings.Join(hops, " and "))
	default:
		if len(p.comments) > 0 || !strings.HasSuffix(p.b.String(), "\n\n") {
			p.apart()
		}
		p.why(whyClients)
		p.why(whyOnePath)
		write(p.name+"-clients", p.clients())
	}
}

// clientLine writes configuration for route reflector clients. The text is commented out unless
// client addresses are given, because most clients already have a session with their reflector.
func (p *page) put(format string, args ...any) {
	if len(p.Clients) == 0 {
		p.off(format, args...)
		return
	}
	p.line(format, args...)
}

// clientAddresses returns the addresses of the route reflector clients. If none are given, it
// returns a placeholder and adds a to-do item.
func (p *page) clients() []string {
	if len(p.Clients) == 0 {
		p.todo("clients: activate the families for the %d that have sessions with this router; the lines at the end are for others, and --client ADDRESS,... fills them in", p.Reflects)
		return []string{"<ADDRESS-OF-CLIENT>"}
	}
	var out []string
	for _, a := range p.Clients {
		out = append(out, a.String())
	}
	return out
}

// clusterID returns the route reflector's cluster ID, which is the router's address if that is
// IPv4, and otherwise a placeholder.
func (p *page) clusterID() string {
	if a := p.Router.Address; a.Is4() {
		return a.String()
	}
	return p.fill("cluster-id", "the router's BGP identifier, which looks like an IPv4 address")
}

func (p *page) junosClients(group string, clients []string) {
	set := func(format string, args ...any) {
		p.put("set protocols bgp group %s %s", group, fmt.Sprintf(format, args...))
	}
	set("type internal")
	set("local-address %s", p.Router.Address)
	p.say("WARNING: on a router with VPN families, the first cluster statement can reset all BGP sessions (Juniper, Understanding BGP Session Resets).")
	p.todo("cluster: it can reset all BGP sessions if the router is not a route reflector yet; commit in a maintenance window")
	set("cluster %s", p.clusterID())
	p.why(whyNoRules)
	set("import %s-out", p.name)
	for _, f := range p.families() {
		set("family %s flow", junosFamily(f))
	}
	for _, a := range clients {
		set("neighbor %s", a)
	}
}

func (p *page) xrClients(group string, clients []string) {
	p.put("router bgp %d", p.Router.ASN)
	p.why(whyClusterID)
	p.off(" bgp cluster-id %s", p.clusterID())
	p.put(" neighbor-group %s\n  remote-as %d\n  local address %s", group, p.Router.ASN, p.Router.Address)
	for _, f := range p.families() {
		p.put("  address-family %s flowspec\n   route-reflector-client", lower(f))
		p.why(whyNoRules)
		p.put("   route-policy %s-out in\n  !", p.name)
	}
	p.put(" !")
	for _, a := range clients {
		p.put(" neighbor %s\n  use neighbor-group %s\n !", a, group)
	}
	p.put("!")
}

func (p *page) eosClients(group string, clients []string) {
	p.put("router bgp %d", p.Router.ASN)
	p.why(whyClusterID)
	p.off("   bgp cluster-id %s", p.clusterID())
	p.put("   neighbor %s peer group\n   neighbor %[1]s remote-as %d\n   neighbor %[1]s route-reflector-client", group, p.Router.ASN)
	p.say("A rule's action is an extended community, and EOS sends none by default. Existing client groups need this line too.")
	p.put("   neighbor %s send-community standard extended", group)
	p.why(whyNoRules)
	p.put("   neighbor %s route-map %s-out in", group, p.name)
	for _, a := range clients {
		p.put("   neighbor %s peer group %s", a, group)
	}
	for _, f := range p.families() {
		p.put("   !\n   address-family flow-spec %s\n      neighbor %s activate", lower(f), group)
	}
	p.why(whyRulesOnly)
	p.put("   !\n   address-family ipv4\n      no neighbor %s activate\n!", group)
}

func (p *page) srosClients(group string, clients []string) {
	set := func(format string, args ...any) {
		p.put(`/configure router "Base" bgp group "%s" %s`, group, fmt.Sprintf(format, args...))
	}
	set("peer-as %d", p.Router.ASN)
	set("local-address %s", p.Router.Address)
	set("cluster cluster-id %s", p.clusterID())
	p.why(whyNoRules)
	set(`import policy ["%s-out"]`, p.name)
	for _, f := range p.families() {
		set("family %s true", p.srosFamily(f))
	}
	for _, a := range clients {
		p.put(`/configure router "Base" bgp neighbor "%s" group "%s"`, a, group)
	}
}

func (p *page) frrClients(group string, clients []string) {
	p.put("router bgp %d", p.Router.ASN)
	p.why(whyClusterID)
	p.off(" bgp cluster-id %s", p.clusterID())
	p.put(" neighbor %s peer-group\n neighbor %[1]s remote-as %d", group, p.Router.ASN)
	for _, a := range clients {
		p.put(" neighbor %s peer-group %s", a, group)
	}
	p.why(whyRulesOnly)
	p.put(" address-family ipv4 unicast\n  no neighbor %s activate\n exit-address-family", group)
	for _, f := range p.families() {
		p.put(" address-family %s flowspec\n  neighbor %s activate\n  neighbor %[2]s route-reflector-client", lower(f), group)
		p.why(whyNoRules)
		p.put("  neighbor %s route-map %s-out in\n exit-address-family", group, p.name)
	}
	p.put("exit")
}

func (p *page) birdClients(group string, clients []string) {
	group = birdName(group)
	p.put("template bgp %s {", group)
	p.birdLocal(p.put)
	p.put("  rr client;\n  rr cluster id %s;", p.clusterID())
	for _, f := range p.families() {
		p.put("  flow%s {\n    table %s%[1]s;", number(f), birdTable)
		p.why(whyNoRules)
		p.put("    import none;\n    export all;\n  };")
	}
	p.put("}")
	for i, a := range clients {
		p.put("protocol bgp %s_%d from %[1]s { neighbor %[3]s as %d; }", group, i+1, a, p.Router.ASN)
	}
}

func (p *page) gobgpClients(group string, clients []string) {
	var families []string
	for _, f := range p.families() {
		families = append(families, lower(f)+"-flowspec")
	}
	for _, a := range clients {
		p.put("[[neighbors]]\n  [neighbors.config]\n    neighbor-address = %q\n    peer-as = %d", a, p.Router.ASN)
		p.put("  [neighbors.route-reflector.config]\n    route-reflector-client = true\n    route-reflector-cluster-id = %q", p.clusterID())
		for _, f := range families {
			p.put("  [[neighbors.afi-safis]]\n    [neighbors.afi-safis.config]\n      afi-safi-name = %q", f)
		}
	}
	p.why(whyNoRules)
	p.say(onePolicyList)
	p.put("[[defined-sets.neighbor-sets]]\n  neighbor-set-name = %q\n  neighbor-info-list = %s", group, quoted(clients))
	p.put("[[policy-definitions]]\n  name = %q\n  [[policy-definitions.statements]]\n    name = %[1]q", group)
	p.put("    [policy-definitions.statements.conditions.match-neighbor-set]\n      neighbor-set = %q", group)
	p.put("    [policy-definitions.statements.conditions.bgp-conditions]\n      afi-safi-in-list = %s", quoted(families))
	p.put("    [policy-definitions.statements.actions]\n      route-disposition = \"reject-route\"")
	p.put("[global.apply-policy.config]\n  import-policy-list = [%q]\n  default-import-policy = \"accept-route\"", group)
}
