package setup

import (
	"fmt"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// srosOffset is the entry number at which FlowSpec rules are embedded in the filter. The operator's
// own entries may precede them.
const srosOffset = 10000

// srosFilterID is the ID of the filters that embed the FlowSpec rules. Package acl uses higher ones.
const srosFilterID = 59_999

// srosDefaultFilterSize is the number of FlowSpec rules that an SR OS filter holds by default.
const srosDefaultFilterSize = 512

// writeSROS writes the configuration as SR OS MD-CLI commands. The syntax was checked against the
// documents that the output cites, and against the YANG modules of SR OS 23.10.
func (p *configWriter) writeSROS() {
	p.addComment("Based on Nokia, 7750 SR 22.7 Unicast Routing Protocols Guide: " +
		"Using flow routes to create dynamic filter entries, Validating received " +
		"FlowSpec routes; 24.3 MD-CLI Command Reference. UNTESTED: this output has not been tested on a router.")
	p.addComment(`In MD-CLI: "edit-config exclusive", paste, "compare", "validate", "commit".`)
	p.endParagraph()
	p.requireDefaultPort("SR OS")
	in := fmt.Sprintf(`/configure policy-options policy-statement "%s-in"`, p.name)
	p.writeResetOnce("delete %s", in)
	switch {
	case p.exportsToUpstreams():
		p.writeSROSUpstreamImport()
	case p.carriesBlackholes():
		p.addCommentOnce(whyBlackhole)
		p.writeLine(`/configure policy-options community "%s" member "65535:666"`, p.name)
		for i, f := range p.families() {
			p.writeLine(`/configure router "Base" static-routes route %s route-type unicast blackhole admin-state enable`, hostPrefix(p.discardNextHop(f)))
			entry := fmt.Sprintf("%s entry %d", in, 10*(i+1))
			p.writeLine(`%s from family [%s]`, entry, familyKeyword(f))
			p.writeLine(`%s from community name "%s"`, entry, p.name)
			p.writeLine(`%s action action-type accept`, entry)
			p.writeLine(`%s action next-hop %s`, entry, p.discardNextHop(f))
		}
		p.writeLine(`%s default-action action-type reject`, in)
	default:
		p.writeLine(`%s default-action action-type accept`, in)
	}
	p.addCommentOnce(whyNoExport)
	p.writeLine(`/configure policy-options policy-statement "%s-out" default-action action-type reject`, p.name)
	p.writeSROSPeerGroup()
	for _, n := range p.nodeNeighbours() {
		p.writeLine(`/configure router "Base" bgp neighbor "%s" group "%s"`, n.address, p.name)
		p.writeLine(`/configure router "Base" bgp neighbor "%s" description "tidegate %s"`, n.address, n.name)
	}
	p.writeReflectorClients(p.writeSROSClients)
	if !p.carriesBlackholes() && p.enforcesRules() {
		p.srosEnableOnInterfaces()
	}
	if p.exportsToUpstreams() {
		p.writeSROSUpstreamExport()
	}
}

// writeSROSPeerGroup writes the BGP group with the settings that all nodes share.
func (p *configWriter) writeSROSPeerGroup() {
	set := func(format string, args ...any) {
		p.writeLine(`/configure router "Base" bgp group "%s" %s`, p.name, fmt.Sprintf(format, args...))
	}
	p.resetGroup(fmt.Sprintf(`/configure router "Base" bgp group "%s"`, p.name), "multihop", "hold-time", "ttl-security", "authentication-key", "family")
	set("peer-as %d", p.NodeASN)
	state := fmt.Sprintf(`/configure router "Base" bgp group "%s" admin-state `, p.name)
	p.writeInitialShutdown(state+"disable", "`"+state+"enable`, and commit")
	set("local-address %s", p.Router.Address)
	p.addCommentOnce(whyPassive)
	set("passive true")
	switch hops := p.multihopTTL(); {
	case hops > 0:
		set("multihop %d", hops)
	case p.hasOffLinkNextHop():
		p.addCommentOnce(whyOffLink)
		set("multihop %d", offLinkTTL)
	}
	if _, hold, ok := p.sessionTimers(); ok {
		p.addCommentOnce(whyHoldTime)
		set("hold-time seconds %d", hold)
	}
	if p.Router.TTLSecurity {
		p.addCommentOnce(whyTTL)
		set("ttl-security 255")
	}
	if p.Secret != "" {
		set(`authentication-key "%s"`, p.passwordPlaceholder())
	}
	set(`import policy ["%s-in"]`, p.name)
	set(`export policy ["%s-out"]`, p.name)
	p.addCommentOnce(whyRestart)
	set("graceful-restart")
	for _, f := range p.families() {
		set("family %s true", p.srosFamily(f))
	}
	p.addCommentOnce(whyLimit)
	for _, f := range p.families() {
		set("prefix-limit %s maximum %d", p.srosFamily(f), p.MaxPrefix)
		set("prefix-limit %s log-only true", p.srosFamily(f))
	}
}

func (p *configWriter) srosFamily(f flowspec.Family) string {
	if p.carriesBlackholes() {
		return familyKeyword(f)
	}
	return "flow-" + familyKeyword(f)
}

// srosEnableOnInterfaces writes filters that embed the FlowSpec rules, and commented-out commands
// that attach them to the outside interfaces.
func (p *configWriter) srosEnableOnInterfaces() {
	p.addComment(`SR OS validates rules only with "bgp flowspec validate-dest-prefix true", ` +
		`which rejects rules from a central controller in another AS.`)
	p.endParagraph()
	if p.MaxPrefix > srosDefaultFilterSize {
		p.addComment("A filter holds %d rules by default. If you have already set a larger value than this one, keep it. %s",
			srosDefaultFilterSize, warnRouterWide)
		for _, f := range p.families() {
			p.writeLine(`/configure router "Base" flowspec %s-filter-max-size %d`, ipKeyword(f), p.MaxPrefix)
		}
	}
	p.addComment("Change the filter-id if another filter has it. Omit its line if the filter exists, or if md-auto-id assigns the IDs.")
	for _, f := range p.families() {
		p.writeLine(`/configure filter %s-filter "%s" filter-id %d`, ipKeyword(f), p.name, srosFilterID)
		p.writeLine(`/configure filter %s-filter "%s" default-action accept`, ipKeyword(f), p.name)
		p.writeLine(`/configure filter %s-filter "%s" embed flowspec offset %d router-instance "Base"`, ipKeyword(f), p.name, srosOffset)
	}
	p.addComment("Rules that match packet length need this filter type, as do your own filters that embed them. "+
		"This type cannot match IPv4 DSCP, IP options or flow labels. %s",
		warnRouterWide)
	p.addTodo("filter type: uncomment the packet-length lines before you apply any ingress filter")
	p.writeCommentedOutLine(`/configure router "Base" flowspec filter-cam-type packet-length`)
	for _, f := range p.families() {
		p.writeCommentedOutLine(`/configure filter %s-filter "%s" type packet-length`, ipKeyword(f), p.name)
	}
	p.addCommentOnce(whyOutside)
	p.addComment("No rule is enforced until you apply these lines. " +
		"They replace an interface's ingress filter, so if it has one, embed the rules in that filter instead.")
	p.addTodo("ingress filter: uncomment the lines at the end for interfaces that have no ingress filter")
	for _, i := range p.outsideInterfaces() {
		for _, f := range p.families() {
			p.writeCommentedOutLine(`/configure router "Base" interface "%s" ingress filter %s "%s"`, i, ipKeyword(f), p.name)
		}
	}
}
