package setup

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

// srosMember formats c as a member of an SR OS community.
func srosMember(c community.Community) string {
	switch c.Form {
	case community.Target:
		return "target:" + strings.TrimPrefix(c.String(), "rt:")
	case community.Origin:
		return "origin:" + strings.TrimPrefix(c.String(), "ro:")
	case community.Standard, community.Large:
	}
	return c.String()
}

// writeSROSCommunity writes a community object.
func (p *configWriter) writeSROSCommunity(name string, members []community.Community) {
	p.writeResetOnce(`delete /configure policy-options community "%s"`, name)
	for _, c := range members {
		p.writeLine(`/configure policy-options community "%s" member "%s"`, name, srosMember(c))
	}
}

// srosMaxExpressionLength is the maximum number of characters in a community expression.
const srosMaxExpressionLength = 900

// srosAnyTagExpression returns the community expression that matches routes with the tag of any of
// the services. It adds a to-do item if the expression is too long.
func (p *configWriter) srosAnyTagExpression(services []Service) string {
	var out []string
	for _, s := range services {
		out = append(out, "["+p.serviceObjectName(s)+"]")
	}
	text := strings.Join(out, " OR ")
	if len(text) > srosMaxExpressionLength {
		p.addTodo("expressions: SR OS allows at most %d characters, but one community expression here has %d: "+
			"split its entry into two, each with half of the tags", srosMaxExpressionLength, len(text))
	}
	return text
}

// writeSROSEntry writes one entry of a policy. Before the policy's first entry, it deletes any
// earlier version of the policy.
func (p *configWriter) writeSROSEntry(policy string, entry int, parts ...string) {
	p.writeResetOnce(`delete /configure policy-options policy-statement "%s"`, policy)
	for _, part := range parts {
		p.writeLine(`/configure policy-options policy-statement "%s" entry %d %s`, policy, entry, part)
	}
}

// writeSROSUpstreamImport writes the import policy for the nodes' blackhole routes, and the objects
// that it uses.
func (p *configWriter) writeSROSUpstreamImport() {
	p.addComment("The policies are based on Nokia, 7750 SR 22.5 Unicast Routing Protocols Guide: " +
		"Route policies, Min route advertisement; " +
		"23.7 Advanced Configuration Guide: Route Policy Action to Suppress BGP Route Installation.")
	p.endParagraph()
	p.addCommentOnce(whyAddressSpace)
	p.addComment("Each object is deleted first, so that no entries from earlier output remain. Use a single commit.")
	protected := false
	add := func(list string, x netip.Prefix, kind string) {
		if x.IsSingleIP() {
			kind = "exact"
		}
		p.writeResetOnce(`delete /configure policy-options prefix-list "%s"`, list)
		p.writeLine(`/configure policy-options prefix-list "%s" prefix %s type %s`, list, x, kind)
	}
	for _, f := range p.families() {
		p.visitPrefixes(f, func(x netip.Prefix) { protected = true; add(p.name+"-no", x, "longer") }, func(x netip.Prefix) {
			add(p.name, x, fmt.Sprintf("range start-length %d", addressBits(f)))
			if !x.IsSingleIP() {
				add(p.name, x, fmt.Sprintf("range end-length %d", addressBits(f)))
			}
		})
	}
	p.addCommentOnce(whyTags)
	whole, classes := p.services(false), p.services(true)
	for _, s := range append(whole, classes...) {
		p.writeSROSCommunity(p.serviceObjectName(s), []community.Community{s.Tag})
	}
	p.writeSROSCommunity(p.name+"-no-export", []community.Community{community.NoExport()})
	p.addCommentOnce(whyDiscard)
	for _, f := range p.families() {
		p.writeLine(`/configure router "Base" static-routes route %s route-type unicast blackhole admin-state enable`, hostPrefix(p.discardNextHop(f)))
	}
	in := p.name + "-in"
	if protected {
		p.writeSROSEntry(in, 10, fmt.Sprintf(`from prefix-list ["%s-no"]`, p.name), "action action-type reject")
	}
	p.addCommentOnce(whyImportPolicy)
	p.addComment("Set preference 1, because SR OS advertises only active routes, " +
		"and a static or internal route for the address would override the blackhole route.")
	entry := 20
	for _, kind := range []struct {
		services []Service
		class    bool
	}{{whole, false}, {classes, true}} {
		for _, f := range p.families() {
			if len(kind.services) == 0 {
				continue
			}
			p.writeSROSAcceptEntry(entry, f, kind.services)
			if kind.class {
				p.addCommentOnce(whyClasses)
				p.writeSROSEntry(in, entry, "action route-table-install false")
			}
			entry += 10
		}
	}
	p.writeLine(`/configure policy-options policy-statement "%s" default-action action-type reject`, in)
}

// writeSROSAcceptEntry writes the import entry that accepts routes of family f with the tag of any
// of the services.
func (p *configWriter) writeSROSAcceptEntry(entry int, f flowspec.Family, services []Service) {
	p.writeSROSEntry(p.name+"-in", entry, fmt.Sprintf("from family [%s]", familyKeyword(f)), fmt.Sprintf(`from prefix-list ["%s"]`, p.name),
		fmt.Sprintf(`from community expression "%s"`, p.srosAnyTagExpression(services)), "action action-type accept",
		fmt.Sprintf(`action community remove ["%s-no-export"]`, p.name), fmt.Sprintf("action local-preference %d", blackholeLocalPref),
		"action preference 1", fmt.Sprintf("action next-hop %s", p.discardNextHop(f)))
}

// writeSROSUpstreamExport writes the policies that export blackhole routes to providers and
// withhold them from all other neighbours.
func (p *configWriter) writeSROSUpstreamExport() {
	p.endParagraph()
	all := p.allServices()
	tagged := fmt.Sprintf(`from community expression "%s"`, p.srosAnyTagExpression(all))
	next := func(policy string) {
		p.writeLine(`/configure policy-options policy-statement "%s" default-action action-type next-policy`, policy)
	}
	p.addCommentOnce(whyReject)
	reject := p.name + "-reject"
	p.writeSROSEntry(reject, 10, tagged, "action action-type reject")
	next(reject)
	p.addTodo("export policies: " +
		"delete the neighbour's policy list and enter it again, because MD-CLI appends new policies at the end. " + neighbourListAdvice)
	p.addTodo(`every other neighbour: make "%s" its first export policy, including iBGP neighbours, before you commit`, reject)
	for _, u := range p.Upstreams {
		name := p.name + "-to-" + u.Name
		p.addCommentOnce(whyProviderExport)
		p.addCommentOnce(whyLocalPrefMatch)
		for _, s := range u.Services {
			p.writeSROSCommunity(p.serviceObjectName(s)+"-hears", s.Communities)
		}
		entry := 10
		for _, c := range p.exportRules(u) {
			var every, communityNames []string
			for _, s := range c.services {
				every = append(every, "["+p.serviceObjectName(s)+"]")
				communityNames = append(communityNames, fmt.Sprintf(`"%s-hears"`, p.serviceObjectName(s)))
			}
			p.writeSROSEntry(name, entry, fmt.Sprintf(`from community expression "%s"`, strings.Join(every, " AND ")),
				fmt.Sprintf("from local-preference value %d", blackholeLocalPref), "action action-type accept",
				fmt.Sprintf("action community replace [%s]", strings.Join(communityNames, " ")), "action bgp-med set 0")
			entry += 10
		}
		p.writeSROSEntry(name, entry, tagged, "action action-type reject")
		next(name)
		p.addTodo(`%s: make "%s" the first export policy for its neighbour %s`, u.Name, name, u.describeNeighbours())
	}
	p.endParagraph()
	p.addCommentOnce(whyInterval)
	for _, u := range p.Upstreams {
		for _, a := range p.upstreamNeighbours(u) {
			p.writeCommentedOutLine(`/configure router "Base" bgp neighbor "%s" min-route-advertisement 1`, a)
		}
	}
	p.addComment("WARNING: this applies to all BGP sessions of the router.")
	p.writeCommentedOutLine(`/configure router "Base" bgp rapid-withdrawal true`)
	p.addTodo("send-communities: it must not be false for the providers' neighbours or their groups, " +
		"or they would receive a plain host route, which does not trigger blackholing")
	p.addTodo("min-route-advertisement: uncomment the lines at the end; they apply to all routes that the providers receive")
	p.addTodo(aggregateTodo)
	p.addTestTodo("show router bgp neighbor ADDRESS advertised-routes")
}
