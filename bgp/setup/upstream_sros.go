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

// srosCommunity writes a community object.
func (p *page) srosCommunity(name string, members []community.Community) {
	p.reset(`delete /configure policy-options community "%s"`, name)
	for _, c := range members {
		p.line(`/configure policy-options community "%s" member "%s"`, name, srosMember(c))
	}
}

// srosMaxExpressionLength is the maximum number of characters in a community expression.
const srosExpression = 900

// srosAnyTagExpression returns the community expression that matches routes with the tag of any of
// services. It adds a to-do item if the expression is too long.
func (p *page) srosAny(services []Service) string {
	var out []string
	for _, s := range services {
		out = append(out, "["+p.service(s)+"]")
	}
	text := strings.Join(out, " OR ")
	if len(text) > srosExpression {
		p.todo("expressions: SR OS takes at most %d characters, and one here has %d: write its entry twice, each with half of the tags", srosExpression, len(text))
	}
	return text
}

// srosEntry writes one entry of a policy. Before the policy's first entry, it deletes any earlier
// version of the policy.
func (p *page) srosEntry(policy string, entry int, parts ...string) {
	p.reset(`delete /configure policy-options policy-statement "%s"`, policy)
	for _, part := range parts {
		p.line(`/configure policy-options policy-statement "%s" entry %d %s`, policy, entry, part)
	}
}

// srosUpstreamImport writes the import policy for the nodes' blackhole routes, and the objects that
// it uses.
func (p *page) srosTaken() {
	p.say("The policies after Nokia, 7750 SR 22.5 Unicast Routing Protocols Guide: Route policies, Min route advertisement; " +
		"23.7 Advanced Configuration Guide: Route Policy Action to Suppress BGP Route Installation.")
	p.apart()
	p.why(whySpace)
	p.say("Each object is deleted first: entries of an earlier print would stay. Commit once.")
	protected := false
	add := func(list string, x netip.Prefix, kind string) {
		if x.IsSingleIP() {
			kind = "exact"
		}
		p.reset(`delete /configure policy-options prefix-list "%s"`, list)
		p.line(`/configure policy-options prefix-list "%s" prefix %s type %s`, list, x, kind)
	}
	for _, f := range p.families() {
		p.space(f, func(x netip.Prefix) { protected = true; add(p.name+"-no", x, "longer") }, func(x netip.Prefix) {
			add(p.name, x, fmt.Sprintf("range start-length %d", bits(f)))
			if !x.IsSingleIP() {
				add(p.name, x, fmt.Sprintf("range end-length %d", bits(f)))
			}
		})
	}
	p.why(whyTags)
	whole, classes := p.services(false), p.services(true)
	for _, s := range append(whole, classes...) {
		p.srosCommunity(p.service(s), []community.Community{s.Tag})
	}
	p.srosCommunity(p.name+"-no-export", []community.Community{community.NoExport()})
	p.why(whyDiscard)
	for _, f := range p.families() {
		p.line(`/configure router "Base" static-routes route %s route-type unicast blackhole admin-state enable`, host(p.discard(f)))
	}
	in := p.name + "-in"
	if protected {
		p.srosEntry(in, 10, fmt.Sprintf(`from prefix-list ["%s-no"]`, p.name), "action action-type reject")
	}
	p.why(whyTaken)
	p.say("Preference: SR OS passes on active routes only, and a static or internal route for the address would hide the blackhole.")
	entry := 20
	for _, kind := range []struct {
		services []Service
		class    bool
	}{{whole, false}, {classes, true}} {
		for _, f := range p.families() {
			if len(kind.services) == 0 {
				continue
			}
			p.srosAccept(entry, f, kind.services)
			if kind.class {
				p.why(whyClasses)
				p.srosEntry(in, entry, "action route-table-install false")
			}
			entry += 10
		}
	}
	p.line(`/configure policy-options policy-statement "%s" default-action action-type reject`, in)
}

// srosAccept writes the import entry that accepts routes of family f with the tag of any of
// services.
func (p *page) srosAccept(entry int, f flowspec.Family, services []Service) {
	p.srosEntry(p.name+"-in", entry, fmt.Sprintf("from family [%s]", lower(f)), fmt.Sprintf(`from prefix-list ["%s"]`, p.name),
		fmt.Sprintf(`from community expression "%s"`, p.srosAny(services)), "action action-type accept",
		fmt.Sprintf(`action community remove ["%s-no-export"]`, p.name), fmt.Sprintf("action local-preference %d", preference),
		"action preference 1", fmt.Sprintf("action next-hop %s", p.discard(f)))
}

// srosUpstreamExport writes the policies that export blackhole routes to providers and withhold
// them from all other neighbours.
func (p *page) srosPassedOn() {
	p.apart()
	all := p.allServices()
	tagged := fmt.Sprintf(`from community expression "%s"`, p.srosAny(all))
	next := func(policy string) {
		p.line(`/configure policy-options policy-statement "%s" default-action action-type next-policy`, policy)
	}
	p.why(whyReject)
	reject := p.name + "-reject"
	p.srosEntry(reject, 10, tagged, "action action-type reject")
	next(reject)
	p.todo("export policies: delete the neighbour's list and write it again, since MD-CLI adds at the end. " + ownList)
	p.todo(`every other neighbour: write "%s" first into its export policies, internal neighbours too, before you commit`, reject)
	for _, u := range p.Upstreams {
		name := p.name + "-to-" + u.Name
		p.why(whyExchange)
		p.why(whyOthers)
		for _, s := range u.Services {
			p.srosCommunity(p.service(s)+"-hears", s.Communities)
		}
		entry := 10
		for _, c := range p.choices(u) {
			var every, hears []string
			for _, s := range c.services {
				every = append(every, "["+p.service(s)+"]")
				hears = append(hears, fmt.Sprintf(`"%s-hears"`, p.service(s)))
			}
			p.srosEntry(name, entry, fmt.Sprintf(`from community expression "%s"`, strings.Join(every, " AND ")),
				fmt.Sprintf("from local-preference value %d", preference), "action action-type accept",
				fmt.Sprintf("action community replace [%s]", strings.Join(hears, " ")), "action bgp-med set 0")
			entry += 10
		}
		p.srosEntry(name, entry, tagged, "action action-type reject")
		next(name)
		p.todo(`%s: write "%s" first into the export policies of its neighbour %s`, u.Name, name, u.ends())
	}
	p.apart()
	p.why(whyInterval)
	for _, u := range p.Upstreams {
		for _, a := range p.neighboursOf(u) {
			p.off(`/configure router "Base" bgp neighbor "%s" min-route-advertisement 1`, a)
		}
	}
	p.say("WARNING: this applies to all BGP sessions of the router.")
	p.off(`/configure router "Base" bgp rapid-withdrawal true`)
	p.todo("send-communities: it must not be false for the neighbours of the providers, nor for their groups: a bare single address would leave, which asks for nothing")
	p.todo("min-route-advertisement: enable the lines at the end; they hold for all routes that the providers receive")
	p.todo(noAggregate)
	p.try("show router bgp neighbor ADDRESS advertised-routes")
}
