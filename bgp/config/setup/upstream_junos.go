package setup

import (
	"fmt"
	"math"
	"net/netip"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/community"
)

// junosMembers formats communities as a Junos member list.
func junosMembers(all []community.Community) string {
	var out []string
	for _, c := range all {
		text := c.String()
		switch c.Form {
		case community.Large:
			text = "large:" + text
		case community.Target:
			text = "target:" + junosExtended(strings.TrimPrefix(text, "rt:"))
		case community.Origin:
			text = "origin:" + junosExtended(strings.TrimPrefix(text, "ro:"))
		case community.Standard:
		}
		out = append(out, text)
	}
	return "[ " + strings.Join(out, " ") + " ]"
}

// junosExtended appends "L" to a four-octet AS number in an extended community, as in 65550L:666.
func junosExtended(text string) string {
	admin, value, _ := strings.Cut(text, ":")
	if asn, err := strconv.ParseUint(admin, 10, 32); err == nil && asn > math.MaxUint16 {
		return admin + "L:" + value
	}
	return text
}

// serviceObjectName returns the name of the router's community object that holds the tag of service
// s. It equals the name of the exportRule that consists of only this service.
func (p *configWriter) serviceObjectName(s Service) string { return p.name + s.nameSuffix() }

// junosTagList returns a Junos list of the community objects that hold the services' tags. A route
// matches the list if it carries any of these tags.
func (p *configWriter) junosTagList(services []Service) string {
	var out []string
	for _, s := range services {
		out = append(out, p.serviceObjectName(s))
	}
	return "[ " + strings.Join(out, " ") + " ]"
}

// writeJunosObject writes a statement for a policy, list or community. Before an object's first
// statement it deletes the object, because content from earlier output would otherwise remain, and
// new terms would follow the old ones.
func (p *configWriter) writeJunosObject(write func(string, ...any), object, format string, args ...any) {
	if first := "delete policy-options " + object; !p.written[first] {
		p.written[first] = true
		write("%s", first)
	}
	write("set policy-options %s %s", object, fmt.Sprintf(format, args...))
}

// writeJunosCommunity writes a community object.
func (p *configWriter) writeJunosCommunity(name, members string) {
	p.writeJunosObject(p.writeLine, "community "+name, "members %s", members)
}

// writeJunosTerm writes a term of a policy.
func (p *configWriter) writeJunosTerm(write func(string, ...any), policy, term string, parts ...string) {
	for _, part := range parts {
		p.writeJunosObject(write, "policy-statement "+policy, "term %s %s", term, part)
	}
}

// writeJunosUpstreamImport writes the import policy for the nodes' blackhole routes. The last
// policy in the import chain rejects all other routes.
func (p *configWriter) writeJunosUpstreamImport() {
	p.addComment("The policies are based on Juniper, Routing Policies User Guide; CLI Reference: " +
		"advertise-inactive, forwarding-table export; BGP User Guide: Route Reflectors.")
	p.endParagraph()
	p.addCommentOnce(whyAddressSpace)
	p.addComment("Each object is deleted first, so that no entries from earlier output remain.")
	in := p.name + "-in"
	for _, f := range p.families() {
		protected := false
		add := func(list string, x netip.Prefix, lengths string) {
			if x.IsSingleIP() {
				lengths = "exact"
			}
			p.writeJunosObject(p.writeLine, fmt.Sprintf("route-filter-list %s-%s", list, junosFamily(f)), "%s %s", x, lengths)
		}
		p.visitPrefixes(f,
			func(x netip.Prefix) { protected = true; add(p.name+"-protected", x, "orlonger") },
			func(x netip.Prefix) { add(p.name, x, fmt.Sprintf("prefix-length-range /%d-/%[1]d", addressBits(f))) })
		if protected {
			p.writeJunosTerm(p.writeLine, in, "protected-"+junosFamily(f), "from family "+junosFamily(f),
				fmt.Sprintf("from route-filter-list %s-protected-%s", p.name, junosFamily(f)), "then reject")
		}
	}
	p.addCommentOnce(whyTags)
	whole, classes := p.services(false), p.services(true)
	for _, s := range append(whole, classes...) {
		p.writeJunosCommunity(p.serviceObjectName(s), junosMembers([]community.Community{s.Tag}))
	}
	p.writeJunosCommunity(p.name+"-no-export", "no-export")
	p.addCommentOnce(whyDiscard)
	for _, f := range p.families() {
		p.writeLine("set %s static route %s discard", junosTable(f), hostPrefix(p.discardNextHop(f)))
	}
	p.addCommentOnce(whyImportPolicy)
	p.addComment("Set preference 1, because Junos advertises only active routes, " +
		"and a static or internal route for the address would override the blackhole route.")
	if len(whole) > 0 {
		p.writeJunosAcceptTerms(p.writeLine, "", whole)
	}
	p.writeJunosGroupLine("import [ %s %s-out ]", in, p.name)
}

// writeJunosAcceptTerms writes the import terms that accept routes with the tag of any of the
// services.
func (p *configWriter) writeJunosAcceptTerms(write func(string, ...any), prefix string, services []Service) {
	for _, f := range p.families() {
		if !p.hasOfficialPrefix(f) {
			continue
		}
		p.writeJunosTerm(write, p.name+"-in", prefix+junosFamily(f), "from family "+junosFamily(f), fmt.Sprintf("from route-filter-list %s-%s", p.name, junosFamily(f)),
			"from community "+p.junosTagList(services), "then community delete "+p.name+"-no-export", fmt.Sprintf("then local-preference %d", blackholeLocalPref),
			"then preference 1", "then next-hop "+p.discardNextHop(f).String(), "then accept")
	}
}

// writeJunosUpstreamExport writes the policies that export blackhole routes to providers and
// withhold them from all other neighbours.
func (p *configWriter) writeJunosUpstreamExport() {
	p.endParagraph()
	all := p.allServices()
	p.addCommentOnce(whyReject)
	p.writeJunosTerm(p.writeLine, p.name+"-reject", "tags", "from community "+p.junosTagList(all), "then reject")
	p.addTodo("export: add each policy with set, then move it before the others with insert. " + neighbourListAdvice)
	p.addTodo("every other neighbour: make %s-reject its first export policy, including iBGP neighbours, before you commit", p.name)
	p.addComment("Junos sends all of a route's communities, so the existing ones are deleted first.")
	p.writeJunosCommunity(p.name+"-others", "[ *:* large:*:*:* target:*:* origin:*:* ]")
	for _, u := range p.Upstreams {
		name := p.name + "-to-" + u.Name
		p.addCommentOnce(whyProviderExport)
		p.addCommentOnce(whyLocalPrefMatch)
		for _, c := range p.exportRules(u) {
			if len(c.tags) > 1 {
				p.writeJunosCommunity(c.name, junosMembers(c.tags))
			}
			p.writeJunosCommunity(c.name+"-hears", junosMembers(c.communities))
			p.writeJunosTerm(p.writeLine, name, strings.TrimPrefix(c.name, p.name+"-"), "from community "+c.name,
				fmt.Sprintf("from local-preference %d", blackholeLocalPref), "then community delete "+p.name+"-others",
				fmt.Sprintf("then community add %s-hears", c.name), "then metric 0", "then accept")
		}
		p.writeJunosTerm(p.writeLine, name, "tags", "from community "+p.junosTagList(all), "then reject")
		p.addTodo("%s: make %s the first export policy for its neighbour %s", u.Name, name, u.describeNeighbours())
	}
	p.writeJunosClassPolicies()
	p.addTestTodo("show route advertising-protocol bgp ADDRESS detail")
}

// writeJunosClassPolicies writes, commented out, a policy that keeps the routes for packet classes
// out of the forwarding table, and the import terms that accept those routes.
func (p *configWriter) writeJunosClassPolicies() {
	classes := p.services(true)
	if len(classes) == 0 {
		return
	}
	p.endParagraph()
	p.addCommentOnce(whyClasses)
	table := p.name + "-table"
	p.addTodo("classes: uncomment the lines at the end each time you load this configuration, "+
		"and make sure that %s is the first forwarding-table export policy, because an earlier one may accept the route", table)
	if whole := p.services(false); len(whole) > 0 {
		p.writeJunosTerm(p.writeCommentedOutLine, table, "discard", "from community "+p.junosTagList(whole), "then accept")
	}
	p.writeJunosTerm(p.writeCommentedOutLine, table, "classes", "from community "+p.junosTagList(classes), "then reject")
	p.addComment("WARNING: this policy applies to the forwarding table of the whole router.")
	p.writeCommentedOutLine("set routing-options forwarding-table export %s", table)
	p.writeJunosAcceptTerms(p.writeCommentedOutLine, "classes-", classes)
}
