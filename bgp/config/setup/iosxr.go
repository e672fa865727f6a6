package setup

import "fmt"

// writeIOSXR writes the configuration in the format of an IOS XR running configuration. The syntax
// was checked against the documents that the output cites, and against the YANG modules of IOS XR
// 7.10.1.
func (p *configWriter) writeIOSXR() {
	p.addComment("Based on Cisco, ASR 9000 Routing Configuration Guide, IOS XR 7.6: Implementing BGP Flowspec; " +
		"NCS 5500 BGP Configuration Guide: " +
		"BGP Maximum Prefix. UNTESTED: this output has not been tested on a router.")
	p.addComment(`In configuration mode: paste, "show configuration", "commit".`)
	p.endParagraph()
	p.requireDefaultPort("IOS XR")
	switch {
	case p.exportsToUpstreams():
		p.writeXRUpstreamImport()
	case p.carriesBlackholes():
		p.addCommentOnce(whyBlackhole)
		p.writeLine("route-policy %s-in\n  if community matches-any (65535:666) then\n    pass\n  endif\nend-policy\n!", p.name)
		p.writeLine("router static")
		for _, f := range p.families() {
			p.writeLine(" address-family %s unicast\n  %s Null0\n !", familyKeyword(f), hostPrefix(p.discardNextHop(f)))
		}
		p.writeLine("!")
	default:
		p.writeLine("route-policy %s-in\n  pass\nend-policy\n!", p.name)
	}
	p.addCommentOnce(whyNoExport)
	p.writeLine("route-policy %s-out\n  drop\nend-policy\n!", p.name)
	kind := "flowspec"
	if p.carriesBlackholes() {
		kind = "unicast"
	}
	p.writeLine("router bgp %d", p.Router.ASN)
	for _, f := range p.families() {
		p.writeLine(" address-family %s %s\n !", familyKeyword(f), kind)
	}
	p.writeXRNeighbourGroup(kind)
	for _, n := range p.nodeNeighbours() {
		p.writeLine(" neighbor %s\n  use neighbor-group %s\n  description tidegate %s\n !", n.address, p.name, n.name)
	}
	p.writeLine("!")
	p.writeReflectorClients(p.writeXRClients)
	if !p.carriesBlackholes() && p.enforcesRules() {
		p.xrEnableOnInterfaces()
	}
	if p.exportsToUpstreams() {
		p.writeXRUpstreamExport()
	}
}

// writeXRNeighbourGroup writes the neighbor-group with the settings that all nodes share. The
// argument kind is "flowspec" or "unicast".
func (p *configWriter) writeXRNeighbourGroup(kind string) {
	p.writeLine(" neighbor-group %s\n  remote-as %d\n  local address %s", p.name, p.NodeASN, p.Router.Address)
	p.writeInitialShutdown("  shutdown", fmt.Sprintf(`"no shutdown" in "neighbor-group %s", and commit`, p.name))
	p.resetOptions("  no", "ttl-security")
	p.addCommentOnce(whyPassive)
	p.writeLine("  session-open-mode passive-only")
	switch hops := p.multihopTTL(); {
	case hops > 0:
		p.writeLine("  ebgp-multihop %d", hops)
	case p.hasOffLinkNextHop():
		p.addCommentOnce(whyOffLink)
		p.writeLine("  ignore-connected-check")
	}
	if keepalive, hold, ok := p.sessionTimers(); ok {
		p.addCommentOnce(whyHoldTime)
		p.writeLine("  timers %d %d", keepalive, hold)
	}
	switch {
	case p.Router.TTLSecurity && p.isIBGP():
		p.addTodo("ttl_security: IOS XR supports it only for eBGP; remove it from the Router document")
	case p.Router.TTLSecurity:
		p.addCommentOnce(whyTTL)
		p.writeLine("  ttl-security")
	}
	if p.Secret != "" {
		p.writeLine("  password clear %s", p.passwordPlaceholder())
	}
	p.addCommentOnce(whyRestart)
	p.writeLine("  graceful-restart")
	validates := !p.carriesBlackholes() && p.validatesRules()
	if validates {
		p.addCommentOnce(whyRFC9117)
	}
	for _, f := range p.families() {
		p.writeLine("  address-family %s %s\n   route-policy %s-in in\n   route-policy %[3]s-out out", familyKeyword(f), kind, p.name)
		p.addCommentOnce(whyLimit)
		p.writeLine("   maximum-prefix %d 90 discard-extra-paths", p.MaxPrefix)
		if !p.carriesBlackholes() && !validates {
			p.addCommentOnce(whyNoValidation + ` Some releases call it "flowspec validation disable".`)
			p.writeLine("   validation disable")
		}
		p.writeLine("  !")
	}
	p.writeLine(" !")
}

// xrEnableOnInterfaces disables FlowSpec on the inside interfaces and enables it on all others. If
// no inside interfaces are given, the lines are commented out, because rules would otherwise apply
// to traffic from customers.
func (p *configWriter) xrEnableOnInterfaces() {
	if p.Router.IPv6 {
		p.addComment("NCS 5500 enforces IPv6 rules only with this profile. WARNING: it applies to the whole router, and needs a reload of the line cards.")
		p.writeCommentedOutLine("hw-module profile flowspec v6-enable")
	}
	p.addComment(`Exceptions from earlier output remain: ` +
		`remove "flowspec disable" from interfaces that no longer face customers or the core.`)
	write := p.writeLine
	if len(p.Inside) == 0 {
		write = p.writeCommentedOutLine
		p.addTodo("flowspec: rules are not enforced yet; " +
			"generate this configuration again with --inside, or uncomment the lines at the end, starting with the interface exceptions")
	}
	p.addCommentOnce(whyOutside + " IOS XR enables FlowSpec on all interfaces, so customer and core interfaces need an exception.")
	for _, i := range p.insideInterfaces() {
		write("interface %s", i)
		for _, f := range p.families() {
			write(" %s flowspec disable", familyKeyword(f))
		}
		write("!")
	}
	p.addComment(warnRouterWide)
	write("flowspec")
	for _, f := range p.families() {
		write(" address-family %s\n  local-install interface-all\n !", familyKeyword(f))
	}
	write("!")
}
