package setup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// These are the numbers of the Junos interface groups for the interfaces in --outside and --inside.
// They differ so that a transit interface that earlier output put into the outside group is never
// excluded from filtering.
const junosOutside, junosInside = 133, 134

// junosMembership names the configuration group that assigns interfaces to the interface groups.
// Deleting this group removes all assignments that earlier output made, without having to list
// their interfaces.
const junosMembership = "tidegate_interfaces"

// writeJunos writes the configuration as Junos set commands. The syntax was checked against the
// documents that the output cites, and against the YANG modules of Junos 23.4R1.
func (p *configWriter) writeJunos() {
	p.addComment("Based on Juniper, Junos CLI Reference: flow, no-validate, prefix-limit, accept-remote-nexthop; " +
		"High Availability User Guide: " +
		"Configuring Graceful Restart. UNTESTED: this output has not been tested on a router.")
	p.addComment(`In configuration mode: "load set terminal", paste, control-D; then "show | compare", "commit check", "commit".`)
	p.endParagraph()
	p.requireDefaultPort("Junos")
	p.resetGroup("protocols bgp group "+p.name, "peer-as", "multihop", "hold-time", "ttl", "authentication-key", "accept-remote-nexthop", "family")
	p.writeResetOnce("delete policy-options policy-statement %s-in", p.name)
	if p.isIBGP() {
		p.writeJunosGroupLine("type internal")
	} else {
		p.writeJunosGroupLine("type external")
		p.writeJunosGroupLine("peer-as %d", p.NodeASN)
	}
	p.writeInitialShutdown("deactivate protocols bgp group "+p.name, fmt.Sprintf(`"activate protocols bgp group %s", and commit`, p.name))
	p.writeJunosGroupLine("local-address %s", p.Router.Address)
	p.addCommentOnce(whyPassive)
	p.writeJunosGroupLine("passive")
	if hops := p.multihopTTL(); hops > 0 {
		p.writeJunosGroupLine("multihop ttl %d", hops)
	}
	if _, hold, ok := p.sessionTimers(); ok {
		p.addCommentOnce(whyHoldTime)
		p.writeJunosGroupLine("hold-time %d", hold)
	}
	if p.Router.TTLSecurity {
		p.addComment("TTL security (RFC 5082): the tidegate nodes accept only packets that arrive with TTL 255.")
		if p.isIBGP() {
			p.writeJunosGroupLine("multihop ttl 255") // plain ttl is for single-hop eBGP
		} else {
			p.writeJunosGroupLine("ttl 255")
		}
		p.addTodo("TTL security: to reject packets from more than one hop away, " +
			"add a term to the lo0 filter that discards BGP packets from the nodes with ttl-except 255")
	}
	if p.Secret != "" {
		p.writeJunosGroupLine(`authentication-key "%s"`, p.passwordPlaceholder())
	}
	p.addCommentOnce(whyNoExport)
	p.writeLine("set policy-options policy-statement %s-out then reject", p.name)
	p.writeJunosGroupLine("export %s-out", p.name)
	switch {
	case p.exportsToUpstreams():
		p.writeJunosUpstreamImport()
		p.writeJunosUnicast()
	case p.carriesBlackholes():
		p.writeJunosBlackholeImport()
		p.writeJunosUnicast()
	default:
		p.writeJunosFlowSpec()
	}
	for _, n := range p.nodeNeighbours() {
		p.writeJunosGroupLine(`neighbor %s description "tidegate %s"`, n.address, n.name)
	}
	p.addComment("Graceful restart: Junos keeps the routes of a restarting neighbour by default.")
	p.writeReflectorClients(p.writeJunosClients)
	if p.exportsToUpstreams() {
		p.writeJunosUpstreamExport()
	}
}

// writeJunosGroupLine writes a set command for the BGP group of the nodes.
func (p *configWriter) writeJunosGroupLine(format string, args ...any) {
	p.writeLine("set protocols bgp group %s %s", p.name, fmt.Sprintf(format, args...))
}

// writeJunosFlowSpec writes the validation, prefix limits and router-wide settings for a FlowSpec
// session.
func (p *configWriter) writeJunosFlowSpec() {
	if p.validatesRules() {
		p.addCommentOnce(whyRFC9117)
		p.endParagraph()
	} else {
		p.addCommentOnce(whyNoValidation)
		p.writeJunosRuleImport()
		for _, f := range p.families() {
			p.writeJunosGroupLine("family %s flow no-validate %s-in", junosFamily(f), p.name)
		}
	}
	p.addCommentOnce(whyLimit)
	for _, f := range p.families() {
		p.writeJunosGroupLine("family %s flow prefix-limit maximum %d", junosFamily(f), p.MaxPrefix)
	}
	// A provider chooses its router-wide settings itself.
	if p.Provider {
		return
	}
	p.addComment("Use the rule order of RFC 8955 section 5.1. The default order follows an older draft. " + warnRouterWide)
	p.writeLine("set routing-options flow term-order standard")
	p.addComment("MX with Junos 24.4 or later: without this, rules with length ranges reduce throughput. " + warnRouterWide)
	p.writeCommentedOutLine("set routing-options flow fast-lookup-filter")
	if slices.Contains(p.families(), flowspec.IPv6) {
		p.writeCommentedOutLine("set routing-options rib inet6.0 flow fast-lookup-filter")
	}
	p.junosRestrictInterfaces()
}

// junosRestrictInterfaces restricts FlowSpec rules to the outside interfaces. If no interfaces are
// given, it only adds a to-do item, because an empty interface group would disable every rule on
// the router.
func (p *configWriter) junosRestrictInterfaces() {
	list := p.Inside
	group := junosInside
	exclude := " exclude"
	if len(list) == 0 {
		list = p.Outside
		group = junosOutside
		exclude = ""
	}
	if len(list) == 0 {
		p.addTodo("flow: WARNING: " +
			"unless the router already has an interface-group, rules apply to all its interfaces, including customer-facing ones; " +
			"to restrict them, generate this configuration again with --outside IFACE,... or --inside IFACE,...")
		return
	}
	p.addCommentOnce(whyOutside + " By default Junos applies them to all interfaces.")
	p.addComment(warnRouterWide)
	for _, f := range p.families() {
		p.writeLine("delete %s flow interface-group", junosTable(f))
		p.writeLine("set %s flow interface-group %d%s", junosTable(f), group, exclude)
	}
	p.addComment(`No other interface may be in that group. Check with "show interfaces | display set | match group".`)
	p.writeLine("delete groups %s", junosMembership)
	if len(p.families()) > 1 {
		p.addComment("Omit the lines for an address family that an interface does not use, because they would enable that family on it.")
	}
	p.addComment("An interface can be in only one group, so these lines replace its current group.")
	for _, i := range list {
		name, unit, ok := strings.Cut(i, ".")
		if !ok {
			unit = "0"
		}
		for _, f := range p.families() {
			member := fmt.Sprintf("interfaces %s unit %s family %s filter group", name, unit, junosFamily(f))
			p.writeLine("delete %s\nset groups %s %[1]s %[3]d", member, junosMembership, group)
		}
	}
	p.writeLine("set apply-groups %s", junosMembership)
}

func (p *configWriter) writeJunosBlackholeImport() {
	p.addCommentOnce(whyBlackhole)
	p.writeLine("set policy-options community %s members 65535:666", p.name)
	for _, f := range p.families() {
		p.writeLine("set %s static route %s discard", junosTable(f), hostPrefix(p.discardNextHop(f)))
		for _, part := range []string{
			"from family " + junosFamily(f), "from community " + p.name, "then next-hop " + p.discardNextHop(f).String(), "then accept",
		} {
			p.writeLine("set policy-options policy-statement %s-in term %s %s", p.name, junosFamily(f), part)
		}
	}
	p.writeLine("set policy-options policy-statement %s-in term others then reject", p.name)
	p.writeJunosGroupLine("import %s-in", p.name)
}

// writeJunosUnicast writes the settings that all sessions for blackhole routes share.
func (p *configWriter) writeJunosUnicast() {
	if p.hasOffLinkNextHop() {
		p.addCommentOnce(whyOffLink)
		p.writeJunosGroupLine("accept-remote-nexthop")
	}
	p.addCommentOnce(whyLimit)
	for _, f := range p.families() {
		p.writeJunosGroupLine("family %s unicast prefix-limit maximum %d", junosFamily(f), p.MaxPrefix)
	}
}

func junosFamily(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "inet6"
	}
	return "inet"
}

// junosTable returns the configuration path of the routing table for family f.
func junosTable(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "routing-options rib inet6.0"
	}
	return "routing-options"
}
