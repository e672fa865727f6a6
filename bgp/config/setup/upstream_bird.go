package setup

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

// birdCommunity returns c in BIRD's syntax, and the name of the route attribute that holds it.
func birdCommunity(c community.Community) (pair, attribute string) {
	switch c.Form {
	case community.Large:
		return fmt.Sprintf("(%d, %d, %d)", c.ASN, c.Local[0], c.Local[1]), "bgp_large_community"
	case community.Target:
		return fmt.Sprintf("(rt, %d, %d)", c.ASN, c.Local[0]), "bgp_ext_community"
	case community.Origin:
		return fmt.Sprintf("(ro, %d, %d)", c.ASN, c.Local[0]), "bgp_ext_community"
	case community.Standard:
	}
	return fmt.Sprintf("(%d, %d)", c.ASN, c.Local[0]), "bgp_community"
}

// birdTagCondition returns a BIRD condition that tests a route for the given tags. The argument
// join is "||" to require any of them, or "&&" to require all.
func birdTagCondition(all []community.Community, join string) string {
	var out []string
	for _, c := range all {
		pair, attribute := birdCommunity(c)
		out = append(out, pair+" ~ "+attribute)
	}
	return strings.Join(out, " "+join+" ")
}

// tagsOf returns the tag of each service, whether it is a standard or a large community.
func tagsOf(services []Service) []community.Community {
	var out []community.Community
	for _, s := range services {
		out = append(out, s.Tag)
	}
	return out
}

// writeBIRDUpstreamImport writes the import filters for the nodes' blackhole routes, one per
// family.
func (p *configWriter) writeBIRDUpstreamImport(name string) {
	whole, classes := p.services(false), p.services(true)
	for _, f := range p.families() {
		var protected, official []string
		p.visitPrefixes(f,
			func(x netip.Prefix) { protected = append(protected, x.String()+"+") },
			func(x netip.Prefix) { official = append(official, fmt.Sprintf("%s{%d,%[2]d}", x, addressBits(f))) })
		if len(official) == 0 {
			p.writeLine("filter %s_in%s { reject; }", name, birdFamilySuffix(f))
			continue
		}
		p.addCommentOnce(whyAddressSpace)
		if len(protected) > 0 {
			p.writeLine("define %s_protected%s = [\n  %s\n];", name, birdFamilySuffix(f), strings.Join(protected, ",\n  "))
		}
		p.writeLine("define %s_official%s = [\n  %s\n];", name, birdFamilySuffix(f), strings.Join(official, ",\n  "))
		p.writeLine("filter %s_in%s {", name, birdFamilySuffix(f))
		if len(protected) > 0 {
			p.writeLine("  if net ~ %s_protected%s then reject;", name, birdFamilySuffix(f))
		}
		p.writeLine("  if !(net ~ %s_official%s) then reject;", name, birdFamilySuffix(f))
		p.addCommentOnce(whyImportPolicy)
		p.addComment("Raise the preference, so that a static route for the address does not override the blackhole route.")
		p.writeLine("  bgp_community.delete([(65535, 65281)]);\n  bgp_local_pref = %d;\n  preference = 1000;", blackholeLocalPref)
		p.addComment("Discard directly instead of using a next hop, which could resolve through a default route.")
		p.writeLine("  dest = RTD_BLACKHOLE;")
		if len(whole) > 0 {
			p.addCommentOnce(whyTags)
			p.writeLine("  if %s then accept;", birdTagCondition(tagsOf(whole), "||"))
		}
		if len(classes) > 0 {
			p.addCommentOnce(whyClasses)
			p.addComment("Uncomment this line once the kernel protocol's export filter rejects these routes.")
			p.writeCommentedOutLine("  if %s then accept;", birdTagCondition(tagsOf(classes), "||"))
		}
		p.writeLine("  reject;\n}")
	}
}

// writeBIRDUpstreamExport writes the functions that the operator must call from the existing export
// filters.
func (p *configWriter) writeBIRDUpstreamExport(name string) {
	p.endParagraph()
	all := tagsOf(p.allServices())
	p.addCommentOnce(whyReject)
	p.writeLine("function %s_reject() {\n  if %s then reject;\n}", name, birdTagCondition(all, "||"))
	p.addTodo("export filters: " + sharedPolicyAdvice + ". A neighbour with \"export all\" needs a filter that ends with \"accept;\"")
	p.addTodo(`every other neighbour: add "%s_reject();" as the first line of its export filter, including iBGP neighbours. `+
		`The function must be defined above the filter`, name)
	for _, u := range p.Upstreams {
		to := name + "_to_" + birdName(u.Name)
		p.addCommentOnce(whyProviderExport)
		p.addCommentOnce(whyLocalPrefMatch)
		p.writeLine("function %s() {", to)
		for _, c := range p.exportRules(u) {
			p.writeLine("  if %s && bgp_local_pref = %d then {", birdTagCondition(c.tags, "&&"), blackholeLocalPref)
			p.writeBIRDAcceptWithCommunities(c.communities)
		}
		p.writeLine("  %s_reject();\n}", name)
		p.addTodo(`%s: write "%s();" as the first line of the export filter for its neighbour %s`, u.Name, to, u.describeNeighbours())
	}
	if classes := p.services(true); len(classes) > 0 {
		p.writeLine("function %s_not_installed() {", name)
		if whole := p.services(false); len(whole) > 0 {
			p.writeLine("  if %s then return false;", birdTagCondition(tagsOf(whole), "||"))
		}
		p.writeLine("  return %s;\n}", birdTagCondition(tagsOf(classes), "||"))
		var filters []string
		for _, f := range p.families() {
			if p.hasOfficialPrefix(f) {
				filters = append(filters, p.birdImportFilterName(name, f))
			}
		}
		p.addTodo(`classes: write "if %s_not_installed() then reject;" as the first line of the export filter of protocol kernel, and `+
			`then, each time you load this configuration, uncomment the line for packet classes in %s`,
			name, strings.Join(filters, " and in "))
	}
}

// writeBIRDAcceptWithCommunities ends an "if" block of an export filter. The block accepts the route with only
// the given communities.
func (p *configWriter) writeBIRDAcceptWithCommunities(communities []community.Community) {
	p.writeLine("    bgp_community = -empty-;\n    bgp_ext_community = --empty--;\n    bgp_large_community = ---empty---;")
	for _, x := range communities {
		pair, attribute := birdCommunity(x)
		p.writeLine("    %s.add(%s);", attribute, pair)
	}
	p.writeLine("    bgp_med = 0;\n    accept;\n  }")
}

// birdImportFilterName returns the name of the import filter for the nodes' blackhole routes of
// family f.
func (p *configWriter) birdImportFilterName(name string, f flowspec.Family) string {
	if p.exportsToUpstreams() {
		return name + "_in" + birdFamilySuffix(f)
	}
	return name + "_in"
}
