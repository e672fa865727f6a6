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

// serviceObjectName returns the name of the community object that holds the tag of s. It equals the
// name of the exportRule for s alone.
func (p *page) service(s Service) string { return p.name + s.suffix() }

// junosTagList returns the list of the community objects of services. A route matches the list if
// it matches any of them.
func (p *page) junosAny(services []Service) string {
	var out []string
	for _, s := range services {
		out = append(out, p.service(s))
	}
	return "[ " + strings.Join(out, " ") + " ]"
}

// junosObject writes a statement for a policy, list or community. Before an object's first
// statement it deletes the object, because content from earlier output would otherwise remain, and
// new terms would follow the old ones.
func (p *page) junosObject(write func(string, ...any), object, format string, args ...any) {
	if first := "delete policy-options " + object; !p.said[first] {
		p.said[first] = true
		write("%s", first)
	}
	write("set policy-options %s %s", object, fmt.Sprintf(format, args...))
}

// junosCommunity writes a community object.
func (p *page) junosCommunity(name, members string) {
	p.junosObject(p.line, "community "+name, "members %s", members)
}

// junosTerm writes a term of a policy.
func (p *page) junosTerm(write func(string, ...any), policy, term string, parts ...string) {
	for _, part := range parts {
		p.junosObject(write, "policy-statement "+policy, "term %s %s", term, part)
	}
}

// junosUpstreamImport writes the import policy for the nodes' blackhole routes. The last policy in
// the import chain rejects all other routes.
func (p *page) junosTaken() {
	p.say("The policies after Juniper, Routing Policies User Guide; CLI Reference: advertise-inactive, forwarding-table export; BGP User Guide: Route Reflectors.")
	p.apart()
	p.why(whySpace)
	p.say("What is written here is deleted first: entries of an older print would stay.")
	in := p.name + "-in"
	for _, f := range p.families() {
		protected := false
		add := func(list string, x netip.Prefix, lengths string) {
			if x.IsSingleIP() {
				lengths = "exact"
			}
			p.junosObject(p.line, fmt.Sprintf("route-filter-list %s-%s", list, junosFamily(f)), "%s %s", x, lengths)
		}
		p.space(f,
			func(x netip.Prefix) { protected = true; add(p.name+"-protected", x, "orlonger") },
			func(x netip.Prefix) { add(p.name, x, fmt.Sprintf("prefix-length-range /%d-/%[1]d", bits(f))) })
		if protected {
			p.junosTerm(p.line, in, "protected-"+junosFamily(f), "from family "+junosFamily(f),
				fmt.Sprintf("from route-filter-list %s-protected-%s", p.name, junosFamily(f)), "then reject")
		}
	}
	p.why(whyTags)
	whole, classes := p.services(false), p.services(true)
	for _, s := range append(whole, classes...) {
		p.junosCommunity(p.service(s), junosMembers([]community.Community{s.Tag}))
	}
	p.junosCommunity(p.name+"-no-export", "no-export")
	p.why(whyDiscard)
	for _, f := range p.families() {
		p.line("set %s static route %s discard", junosTable(f), host(p.discard(f)))
	}
	p.why(whyTaken)
	p.say("Preference: Junos passes on active routes only, and a static or internal route for the address would hide the blackhole.")
	if len(whole) > 0 {
		p.junosAccept(p.line, "", whole)
	}
	p.group("import [ %s %s-out ]", in, p.name)
}

// junosAccept writes the import terms that accept routes with the tag of any of services.
func (p *page) junosAccept(write func(string, ...any), prefix string, services []Service) {
	for _, f := range p.families() {
		if !p.takes(f) {
			continue
		}
		p.junosTerm(write, p.name+"-in", prefix+junosFamily(f), "from family "+junosFamily(f), fmt.Sprintf("from route-filter-list %s-%s", p.name, junosFamily(f)),
			"from community "+p.junosAny(services), "then community delete "+p.name+"-no-export", fmt.Sprintf("then local-preference %d", preference),
			"then preference 1", "then next-hop "+p.discard(f).String(), "then accept")
	}
}

// junosUpstreamExport writes the policies that export blackhole routes to providers and withhold
// them from all other neighbours.
func (p *page) junosPassedOn() {
	p.apart()
	all := p.allServices()
	p.why(whyReject)
	p.junosTerm(p.line, p.name+"-reject", "tags", "from community "+p.junosAny(all), "then reject")
	p.todo("export: set a policy, then insert it before the others. " + ownList)
	p.todo("every other neighbour: put %s-reject first into its export, internal neighbours too, before you commit", p.name)
	p.say("Junos sends all communities that a route has, so these are deleted first.")
	p.junosCommunity(p.name+"-others", "[ *:* large:*:*:* target:*:* origin:*:* ]")
	for _, u := range p.Upstreams {
		name := p.name + "-to-" + u.Name
		p.why(whyExchange)
		p.why(whyOthers)
		for _, c := range p.choices(u) {
			if len(c.tags) > 1 {
				p.junosCommunity(c.name, junosMembers(c.tags))
			}
			p.junosCommunity(c.name+"-hears", junosMembers(c.communities))
			p.junosTerm(p.line, name, strings.TrimPrefix(c.name, p.name+"-"), "from community "+c.name,
				fmt.Sprintf("from local-preference %d", preference), "then community delete "+p.name+"-others",
				fmt.Sprintf("then community add %s-hears", c.name), "then metric 0", "then accept")
		}
		p.junosTerm(p.line, name, "tags", "from community "+p.junosAny(all), "then reject")
		p.todo("%s: put %s first into the export of its neighbour %s", u.Name, name, u.ends())
	}
	p.junosClasses()
	p.try("show route advertising-protocol bgp ADDRESS detail")
}

// junosClassPolicies writes, commented out, a policy that keeps the routes for packet classes out
// of the forwarding table, and the import terms that accept those routes.
func (p *page) junosClasses() {
	classes := p.services(true)
	if len(classes) == 0 {
		return
	}
	p.apart()
	p.why(whyClasses)
	table := p.name + "-table"
	p.todo("classes: enable the lines at the end, each time that you load this, and see that %s is the first policy of the forwarding table: one before it may accept the route", table)
	if whole := p.services(false); len(whole) > 0 {
		p.junosTerm(p.off, table, "discard", "from community "+p.junosAny(whole), "then accept")
	}
	p.junosTerm(p.off, table, "classes", "from community "+p.junosAny(classes), "then reject")
	p.say("WARNING: this policy applies to the forwarding table of the whole router.")
	p.off("set routing-options forwarding-table export %s", table)
	p.junosAccept(p.off, "classes-", classes)
}
