package setup

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

// writeXRSet defines a prefix set or community set, in which the entries are separated by commas.
// It outputs the text with the function write.
func (p *configWriter) writeXRSet(write func(string, ...any), kind, name string, entries []string) {
	write("%s-set %s\n  %s\nend-set\n!", kind, name, strings.Join(entries, ",\n  "))
}

// xrPrefixes returns the entries of a prefix set. The argument lengths is "le" to match each prefix
// and its more specifics, or "eq" to match only its host routes.
func xrPrefixes(prefixes []netip.Prefix, lengths string) []string {
	var out []string
	for _, x := range prefixes {
		text := x.String()
		if !x.IsSingleIP() {
			text += fmt.Sprintf(" %s %d", lengths, x.Addr().BitLen())
		}
		out = append(out, text)
	}
	return out
}

// xrCommunityKeyword returns the IOS XR keyword for standard or large communities.
func xrCommunityKeyword(form community.Form) string {
	if form == community.Large {
		return "large-community"
	}
	return "community"
}

// writeXRTagSets writes the tags of the services as community sets: one for standard and one for
// large communities. It omits a set that would be empty.
func (p *configWriter) writeXRTagSets(write func(string, ...any), name string, services []Service) {
	for _, form := range tagCommunityForms() {
		if t := tagsWithCommunityForm(services, form); len(t) > 0 {
			p.writeXRSet(write, xrCommunityKeyword(form), name, strings.Fields(joinWithSpaces(t)))
		}
	}
}

// xrMatchesAny returns the condition that a route carries any tag in the community sets that
// writeXRTagSets wrote with the given name.
func xrMatchesAny(name string, services []Service) string {
	var out []string
	for _, form := range tagCommunityForms() {
		if len(tagsWithCommunityForm(services, form)) > 0 {
			out = append(out, fmt.Sprintf("%s matches-any %s", xrCommunityKeyword(form), name))
		}
	}
	return strings.Join(out, " or ")
}

// writeXRUpstreamImport writes the import policy for the nodes' blackhole routes, and the sets that
// it uses.
func (p *configWriter) writeXRUpstreamImport() {
	p.addComment("The policies are based on Cisco, NCS 6000 Routing Configuration Guide, IOS XR 6.4: " +
		"Implementing Routing Policy, RTBH Filtering, Table Policy; " +
		"8000 BGP Configuration Guide: community advertisements, large communities.")
	p.endParagraph()
	p.addCommentOnce(whyAddressSpace)
	if len(p.Protected) > 0 {
		p.writeXRSet(p.writeLine, "prefix", p.name+"-protected", xrPrefixes(p.Protected, "le"))
	}
	p.writeXRSet(p.writeLine, "prefix", p.name, xrPrefixes(p.Official, "eq"))
	p.addCommentOnce(whyTags)
	whole, classes := p.services(false), p.services(true)
	p.writeXRTagSets(p.writeLine, p.name+"-discard", whole)
	p.writeXRTagSets(p.writeLine, p.name, append(whole, classes...))
	if len(classes) > 0 {
		p.addComment("This policy is empty until you uncomment the lines at the end.")
		p.writeLine("route-policy %s-classes\nend-policy\n!", p.name)
	}
	p.addCommentOnce(whyImportPolicy)
	p.addComment(`"set next-hop discard" avoids a next-hop lookup, which could resolve through a default route. ` +
		`The high weight is needed because ` +
		"a redistributed static route for the address has weight 32768, and would override the blackhole route.")
	text := []string{"route-policy " + p.name + "-in"}
	if len(p.Protected) > 0 {
		text = append(text, "  if destination in "+p.name+"-protected then", "    drop", "  endif")
	}
	text = append(text, "  if not destination in "+p.name+" then", "    drop", "  endif")
	if len(whole) > 0 {
		text = append(text, "  if "+xrMatchesAny(p.name+"-discard", whole)+" then", "    delete community in (no-export)", "    set next-hop discard",
			fmt.Sprintf("    set local-preference %d", blackholeLocalPref), "    set weight 65535", "    done", "  endif")
	}
	if len(classes) > 0 {
		text = append(text, "  apply "+p.name+"-classes")
	}
	p.writeLine("%s\nend-policy\n!", strings.Join(text, "\n"))
}

// writeXRUpstreamExport writes the policies that export blackhole routes to providers and withhold
// them from all other neighbours.
func (p *configWriter) writeXRUpstreamExport() {
	p.endParagraph()
	all := p.allServices()
	p.addCommentOnce(whyReject)
	text := "route-policy " + p.name + "-reject\n"
	for _, form := range tagCommunityForms() {
		if len(tagsWithCommunityForm(all, form)) > 0 {
			text += fmt.Sprintf("  if %s matches-any %s then\n    drop\n  endif\n", xrCommunityKeyword(form), p.name)
		}
	}
	p.writeLine("%send-policy\n!", text)
	p.addTodo("route-policies: " + sharedPolicyAdvice + `. A neighbour without a route-policy needs one that ends with "pass"`)
	p.addTodo(`every other neighbour: `+
		`write "apply %s-reject" as the first line of its outbound route-policy, including iBGP neighbours, before you commit`, p.name)
	for _, u := range p.Upstreams {
		name := p.name + "-to-" + u.Name
		p.addCommentOnce(whyProviderExport)
		p.addCommentOnce(whyLocalPrefMatch)
		text := "route-policy " + name + "\n"
		for _, c := range p.exportRules(u) {
			text += fmt.Sprintf("  if %s and local-preference eq %d then\n    ", xrMatchesEvery(c.tags), blackholeLocalPref) + strings.Join(append(xrReplaceCommunities(c.communities), "set med 0", "done"), "\n    ") + "\n  endif\n"
		}
		p.writeLine("%s  apply %s-reject\nend-policy\n!", text, p.name)
		p.addTodo(`%s: write "apply %s" as the first line of the outbound route-policy for its neighbour %s`,
			u.Name, name, u.describeNeighbours())
	}
	p.endParagraph()
	p.addComment("IOS XR sends no communities to eBGP neighbours by default. " +
		"The provider would then receive a plain host route, which does not trigger blackholing.")
	p.addComment("IOS XR also delays updates to eBGP neighbours, which is too slow when a circuit is saturated.")
	p.writeCommentedOutLine("router bgp %d", p.Router.ASN)
	for _, u := range p.Upstreams {
		for _, a := range p.upstreamNeighbours(u) {
			p.writeCommentedOutLine(" neighbor %s\n  advertisement-interval 0", a)
			for _, f := range p.families() {
				if x, err := netip.ParseAddr(a); err == nil && x.Is4() != (f == flowspec.IPv4) {
					continue // Configuring the other family would enable it for this neighbour.
				}
				p.writeCommentedOutLine("  address-family %s unicast\n   send-community-ebgp\n   send-extended-community-ebgp\n  !", familyKeyword(f))
			}
			p.writeCommentedOutLine(" !")
		}
	}
	p.writeCommentedOutLine("!")
	p.addTodo("send-community-ebgp: enable it for the providers' neighbours if it is not enabled yet. " +
		"They then also receive the communities of your other routes, unless a policy removes them")
	p.writeXRClassPolicies()
	p.addTodo(staticRouteTodo)
	p.addTodo(aggregateTodo)
	p.addTestTodo("show bgp ipv4 unicast neighbors ADDRESS advertised-routes")
}

// xrMatchesEvery returns the condition that a route carries all the given tags.
func xrMatchesEvery(all []community.Community) string {
	var out []string
	for _, form := range tagCommunityForms() {
		if some := filterByCommunityForm(all, form); len(some) > 0 {
			out = append(out, fmt.Sprintf("%s matches-every (%s)", xrCommunityKeyword(form), joinWithCommas(some)))
		}
	}
	return strings.Join(out, " and ")
}

// xrReplaceCommunities returns the statements that replace a route's communities with the given
// ones. The statements delete no extended communities, because the nodes' routes have none.
func xrReplaceCommunities(all []community.Community) []string {
	out := []string{"delete community all", "delete large-community in (*:*:*)"}
	for i, form := range tagCommunityForms() {
		if some := filterByCommunityForm(all, form); len(some) > 0 {
			out[i] = fmt.Sprintf("set %s (%s)", xrCommunityKeyword(form), joinWithCommas(some))
		}
	}
	if some := filterByCommunityForm(all, community.Target); len(some) > 0 {
		out = append(out, "set extcommunity rt ("+strings.ReplaceAll(joinWithCommas(some), "rt:", "")+")")
	}
	if some := filterByCommunityForm(all, community.Origin); len(some) > 0 {
		out = append(out, "set extcommunity soo ("+strings.ReplaceAll(joinWithCommas(some), "ro:", "")+")")
	}
	return out
}

// writeXRClassPolicies writes, commented out, a table policy that keeps the routes for packet
// classes out of the forwarding table, and the import policy that accepts those routes.
func (p *configWriter) writeXRClassPolicies() {
	classes := p.services(true)
	if len(classes) == 0 {
		return
	}
	p.endParagraph()
	p.addCommentOnce(whyClasses)
	p.addTodo("classes: the router allows one table-policy per address family. If it has none, uncomment the lines at the end each time "+
		"you load this configuration; otherwise add the conditions of %s-table to the start of yours, and uncomment the remaining lines",
		p.name)
	p.writeXRTagSets(p.writeCommentedOutLine, p.name+"-classes", classes)
	condition := xrMatchesAny(p.name+"-classes", classes)
	text := "route-policy " + p.name + "-table\n"
	if whole := p.services(false); len(whole) > 0 {
		text += "  if " + xrMatchesAny(p.name+"-discard", whole) + " then\n    done\n  endif\n"
	}
	p.writeCommentedOutLine("%s  if %s then\n    drop\n  endif\n  pass\nend-policy\n!\nrouter bgp %d", text, condition, p.Router.ASN)
	for _, f := range p.families() {
		p.writeCommentedOutLine(" address-family %s unicast\n  table-policy %s-table\n !", familyKeyword(f), p.name)
	}
	p.writeCommentedOutLine("!\nroute-policy %s-classes\n  if %s then\n    delete community in (no-export)\n    set next-hop discard\n    set local-preference %d\n    set weight 65535\n    done\n  endif\nend-policy\n!",
		p.name, condition, blackholeLocalPref)
}

// joinWithCommas formats communities as a comma-separated list.
func joinWithCommas(all []community.Community) string {
	return strings.ReplaceAll(joinWithSpaces(all), " ", ", ")
}
