package setup

import (
	"fmt"
	"strings"
)

const (
	whyClients = "Use this group only for route reflector clients that have no session with this router yet. " +
		"Existing clients would move to it and lose their settings, so activate the address families in their current group instead. " +
		"WARNING: adding a family resets a session."
	whyNoRules   = "Reject all rules received from route reflector clients."
	whyOnePath   = "Do not enable ADD-PATH for FlowSpec: only the newest path, which has the lowest MED, should be reflected."
	whyClusterID = "The cluster id (RFC 4456 section 7). By default it is the BGP identifier, which suits most networks. " +
		"WARNING: it applies to all sessions, and a change may reset them."
)

// isReflector reports whether the router reflects the nodes' announcements to other routers.
func (p *configWriter) isReflector() bool { return p.Reflects > 0 }

// enforcesRules reports whether the router itself should apply rules. A route reflector does so
// only if interfaces are given.
func (p *configWriter) enforcesRules() bool {
	return !p.isReflector() || len(p.Outside)+len(p.Inside) > 0
}

// writeReflectorClients calls the function write to configure the FlowSpec sessions with the route
// reflector clients, if the router has any. For blackhole routes it only adds a to-do item, because
// clients receive those over their existing unicast sessions.
func (p *configWriter) writeReflectorClients(write func(group string, clients []string)) {
	switch {
	case !p.isReflector():
	case p.carriesBlackholes():
		var hops []string
		for _, f := range p.families() {
			hops = append(hops, p.discardNextHop(f).String())
		}
		p.addTodo("clients: they receive blackhole routes over their existing unicast sessions with this router, "+
			"which must not change the next hop; each client needs a discard route for %s",
			strings.Join(hops, " and "))
	default:
		if len(p.pendingComments) > 0 || !strings.HasSuffix(p.b.String(), "\n\n") {
			p.endParagraph()
		}
		p.addCommentOnce(whyClients)
		p.addCommentOnce(whyOnePath)
		write(p.name+"-clients", p.clientAddresses())
	}
}

// writeClientLine writes configuration for route reflector clients. The text is commented out unless
// client addresses are given, because most clients already have a session with their reflector.
func (p *configWriter) writeClientLine(format string, args ...any) {
	if len(p.Clients) == 0 {
		p.writeCommentedOutLine(format, args...)
		return
	}
	p.writeLine(format, args...)
}

// clientAddresses returns the addresses of the route reflector clients. If none are given, it
// returns a placeholder and adds a to-do item.
func (p *configWriter) clientAddresses() []string {
	if len(p.Clients) == 0 {
		p.addTodo("clients: activate the FlowSpec address families on this router's existing sessions with its %d clients; "+
			"the lines at the end are for clients without a session, and --client ADDRESS,... fills them in", p.Reflects)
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
func (p *configWriter) clusterID() string {
	if a := p.Router.Address; a.Is4() {
		return a.String()
	}
	return p.placeholder("cluster-id", "the router's BGP identifier, in IPv4 address format")
}

func (p *configWriter) writeJunosClients(group string, clients []string) {
	set := func(format string, args ...any) {
		p.writeClientLine("set protocols bgp group %s %s", group, fmt.Sprintf(format, args...))
	}
	set("type internal")
	set("local-address %s", p.Router.Address)
	p.addComment("WARNING: on a router with VPN families, the first cluster statement can reset all BGP sessions (Juniper, Understanding BGP Session Resets).")
	p.addTodo("cluster: this statement can reset all BGP sessions if the router is not a route reflector yet; " +
		"commit in a maintenance window")
	set("cluster %s", p.clusterID())
	p.addCommentOnce(whyNoRules)
	set("import %s-out", p.name)
	for _, f := range p.families() {
		set("family %s flow", junosFamily(f))
	}
	for _, a := range clients {
		set("neighbor %s", a)
	}
}

func (p *configWriter) writeXRClients(group string, clients []string) {
	p.writeClientLine("router bgp %d", p.Router.ASN)
	p.addCommentOnce(whyClusterID)
	p.writeCommentedOutLine(" bgp cluster-id %s", p.clusterID())
	p.writeClientLine(" neighbor-group %s\n  remote-as %d\n  local address %s", group, p.Router.ASN, p.Router.Address)
	for _, f := range p.families() {
		p.writeClientLine("  address-family %s flowspec\n   route-reflector-client", familyKeyword(f))
		p.addCommentOnce(whyNoRules)
		p.writeClientLine("   route-policy %s-out in\n  !", p.name)
	}
	p.writeClientLine(" !")
	for _, a := range clients {
		p.writeClientLine(" neighbor %s\n  use neighbor-group %s\n !", a, group)
	}
	p.writeClientLine("!")
}

func (p *configWriter) writeEOSClients(group string, clients []string) {
	p.writeClientLine("router bgp %d", p.Router.ASN)
	p.addCommentOnce(whyClusterID)
	p.writeCommentedOutLine("   bgp cluster-id %s", p.clusterID())
	p.writeClientLine("   neighbor %s peer group\n   neighbor %[1]s remote-as %d\n   neighbor %[1]s route-reflector-client", group, p.Router.ASN)
	p.addComment("A rule's action is an extended community, and EOS sends none by default. Existing client groups need this line too.")
	p.writeClientLine("   neighbor %s send-community standard extended", group)
	p.addCommentOnce(whyNoRules)
	p.writeClientLine("   neighbor %s route-map %s-out in", group, p.name)
	for _, a := range clients {
		p.writeClientLine("   neighbor %s peer group %s", a, group)
	}
	for _, f := range p.families() {
		p.writeClientLine("   !\n   address-family flow-spec %s\n      neighbor %s activate", familyKeyword(f), group)
	}
	p.addCommentOnce(whyRulesOnly)
	p.writeClientLine("   !\n   address-family ipv4\n      no neighbor %s activate\n!", group)
}

func (p *configWriter) writeSROSClients(group string, clients []string) {
	set := func(format string, args ...any) {
		p.writeClientLine(`/configure router "Base" bgp group "%s" %s`, group, fmt.Sprintf(format, args...))
	}
	set("peer-as %d", p.Router.ASN)
	set("local-address %s", p.Router.Address)
	set("cluster cluster-id %s", p.clusterID())
	p.addCommentOnce(whyNoRules)
	set(`import policy ["%s-out"]`, p.name)
	for _, f := range p.families() {
		set("family %s true", p.srosFamily(f))
	}
	for _, a := range clients {
		p.writeClientLine(`/configure router "Base" bgp neighbor "%s" group "%s"`, a, group)
	}
}

func (p *configWriter) writeFRRClients(group string, clients []string) {
	p.writeClientLine("router bgp %d", p.Router.ASN)
	p.addCommentOnce(whyClusterID)
	p.writeCommentedOutLine(" bgp cluster-id %s", p.clusterID())
	p.writeClientLine(" neighbor %s peer-group\n neighbor %[1]s remote-as %d", group, p.Router.ASN)
	for _, a := range clients {
		p.writeClientLine(" neighbor %s peer-group %s", a, group)
	}
	p.addCommentOnce(whyRulesOnly)
	p.writeClientLine(" address-family ipv4 unicast\n  no neighbor %s activate\n exit-address-family", group)
	for _, f := range p.families() {
		p.writeClientLine(" address-family %s flowspec\n  neighbor %s activate\n  neighbor %[2]s route-reflector-client", familyKeyword(f), group)
		p.addCommentOnce(whyNoRules)
		p.writeClientLine("  neighbor %s route-map %s-out in\n exit-address-family", group, p.name)
	}
	p.writeClientLine("exit")
}

func (p *configWriter) writeBIRDClients(group string, clients []string) {
	group = birdName(group)
	p.writeClientLine("template bgp %s {", group)
	p.writeBIRDLocalEndpoint(p.writeClientLine)
	p.writeClientLine("  rr client;\n  rr cluster id %s;", p.clusterID())
	for _, f := range p.families() {
		p.writeClientLine("  flow%s {\n    table %s%[1]s;", birdFamilySuffix(f), birdTable)
		p.addCommentOnce(whyNoRules)
		p.writeClientLine("    import none;\n    export all;\n  };")
	}
	p.writeClientLine("}")
	for i, a := range clients {
		p.writeClientLine("protocol bgp %s_%d from %[1]s { neighbor %[3]s as %d; }", group, i+1, a, p.Router.ASN)
	}
}

func (p *configWriter) writeGoBGPClients(group string, clients []string) {
	var families []string
	for _, f := range p.families() {
		families = append(families, familyKeyword(f)+"-flowspec")
	}
	for _, a := range clients {
		p.writeClientLine("[[neighbors]]\n  [neighbors.config]\n    neighbor-address = %q\n    peer-as = %d", a, p.Router.ASN)
		p.writeClientLine("  [neighbors.route-reflector.config]\n    route-reflector-client = true\n    route-reflector-cluster-id = %q", p.clusterID())
		for _, f := range families {
			p.writeClientLine("  [[neighbors.afi-safis]]\n    [neighbors.afi-safis.config]\n      afi-safi-name = %q", f)
		}
	}
	p.addCommentOnce(whyNoRules)
	p.addComment(gobgpPolicyListNote)
	p.writeClientLine("[[defined-sets.neighbor-sets]]\n  neighbor-set-name = %q\n  neighbor-info-list = %s", group, tomlList(clients))
	p.writeClientLine("[[policy-definitions]]\n  name = %q\n  [[policy-definitions.statements]]\n    name = %[1]q", group)
	p.writeClientLine("    [policy-definitions.statements.conditions.match-neighbor-set]\n      neighbor-set = %q", group)
	p.writeClientLine("    [policy-definitions.statements.conditions.bgp-conditions]\n      afi-safi-in-list = %s", tomlList(families))
	p.writeClientLine("    [policy-definitions.statements.actions]\n      route-disposition = \"reject-route\"")
	p.writeClientLine("[global.apply-policy.config]\n  import-policy-list = [%q]\n  default-import-policy = \"accept-route\"", group)
}
