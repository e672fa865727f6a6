package setup

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

const gobgpPolicyListNote = "gobgpd has one policy list for all neighbours. " +
	"If your configuration already has one, put these policies first in it, and omit the last block."

// tomlList formats the strings as a TOML array.
func tomlList(all []string) string {
	out := make([]string, len(all))
	for i, s := range all {
		out[i] = fmt.Sprintf("%q", s)
	}
	return "[" + strings.Join(out, ", ") + "]"
}

// gobgpCommunityKinds returns, for each of the three community attributes, its keyword in GoBGP's
// configuration and the community forms that it holds.
func gobgpCommunityKinds() []struct {
	word  string
	forms []community.Form
} {
	return []struct {
		word  string
		forms []community.Form
	}{
		{"community", []community.Form{community.Standard}},
		{"ext-community", []community.Form{community.Target, community.Origin}},
		{"large-community", []community.Form{community.Large}},
	}
}

// A gobgpStatement is one statement of a GoBGP policy. Empty conditions are omitted.
type gobgpStatement struct {
	name, neighbours, prefixes string
	// match is "any" or "all", and specifies how many of the tags in the defined set (the field
	// set) a route must carry.
	match    string
	set      string
	tags     []community.Community
	nextHops []string
	accept   bool
	actions  []string
	// replace returns the option ("remove" or "replace") and the communities for one kind of
	// community attribute, or an empty option to leave it unchanged. It may be nil.
	replace func(word string) (option string, list []string)
}

// writeGoBGPUpstreamPolicies writes the import and export policies for upstream blackholing. gobgpd
// applies one global policy list to all neighbours, so the operator need not edit per-neighbour
// policies. It loads the policies before it opens a session, so the sessions need not be shut down.
func (p *configWriter) writeGoBGPUpstreamPolicies() {
	p.endParagraph()
	whole, classes := p.services(false), p.services(true)
	all := append(whole, classes...)
	p.addComment(gobgpPolicyListNote)
	p.addCommentOnce(whyAddressSpace)
	protected := make(map[flowspec.Family]bool)
	for _, f := range p.families() {
		var not, official []netip.Prefix
		p.visitPrefixes(f, func(x netip.Prefix) { not = append(not, x) }, func(x netip.Prefix) { official = append(official, x) })
		protected[f] = len(not) > 0
		if protected[f] {
			p.writeGoBGPPrefixSet(p.name+"-protected-"+familyKeyword(f), not, f)
		}
		p.writeGoBGPPrefixSet(p.name+"-official-"+familyKeyword(f), official, f)
	}
	var nodes []string
	for _, n := range p.nodeNeighbours() {
		nodes = append(nodes, n.address)
	}
	p.writeGoBGPNeighbourSet(p.name+"-nodes", nodes)
	p.addCommentOnce(whyTags)
	p.writeGoBGPTagSets(p.name, tagsOf(all))

	p.addCommentOnce(whyImportPolicy)
	p.writeLine("[[policy-definitions]]\n  name = \"%s-in\"", p.name)
	for _, f := range p.families() {
		from := p.name + "-nodes"
		if protected[f] {
			p.writeGoBGPStatement(gobgpStatement{name: "protected-" + familyKeyword(f), neighbours: from, prefixes: p.name + "-protected-" + familyKeyword(f)})
		}
		for _, form := range tagCommunityForms() {
			if len(tagsWithCommunityForm(all, form)) == 0 {
				continue
			}
			p.writeGoBGPStatement(gobgpStatement{
				name: fmt.Sprintf("tagged-%s-%d", familyKeyword(f), form), neighbours: from, prefixes: p.name + "-official-" + familyKeyword(f), match: "any", set: p.name,
				tags: tagsWithCommunityForm(all, form), accept: true,
				actions: []string{fmt.Sprintf("set-local-pref = %d", blackholeLocalPref), fmt.Sprintf("set-next-hop = %q", p.discardNextHop(f).String())},
				replace: func(word string) (string, []string) {
					if word == "community" {
						return "remove", []string{community.NoExport().String()}
					}
					return "", nil
				},
			})
		}
	}
	p.writeGoBGPStatement(gobgpStatement{name: "others", neighbours: p.name + "-nodes"})
	if len(classes) > 0 {
		p.addTodo("classes: gobgpd does not forward packets itself. If it uses zebra, exclude routes with %s from zebra's forwarding table",
			joinWithSpaces(tagsOf(classes)))
	}

	for _, u := range p.Upstreams {
		p.writeGoBGPNeighbourSet(p.name+"-"+u.Name, p.upstreamNeighbours(u))
		for _, c := range p.exportRules(u) {
			p.writeGoBGPTagSets(c.name, c.tags)
		}
	}
	var discards []string
	for _, f := range p.families() {
		discards = append(discards, p.discardNextHop(f).String())
	}
	p.addCommentOnce(whyProviderExport)
	p.addComment("Match the next hop too, so that a customer's route with a tag cannot reach the provider as a blackhole. " +
		"gobgpd 3.10.0 ignores local-pref-eq.")
	p.writeLine("[[policy-definitions]]\n  name = \"%s-out\"", p.name)
	for _, u := range p.Upstreams {
		for _, c := range p.exportRules(u) {
			p.writeGoBGPStatement(gobgpStatement{
				name: strings.TrimPrefix(c.name, p.name+"-"), neighbours: p.name + "-" + u.Name, match: "all", set: c.name, tags: c.tags, nextHops: discards, accept: true,
				actions: []string{`set-med = "0"`},
				replace: func(word string) (string, []string) {
					for _, k := range gobgpCommunityKinds() {
						if list := gobgpCommunities(c.communities, k.forms); k.word == word && len(list) > 0 {
							return "replace", list
						}
					}
					if word == "ext-community" {
						return "", nil // the nodes announce none of this kind
					}
					return "remove", []string{".*"}
				},
			})
		}
	}
	p.addCommentOnce(whyReject)
	for _, form := range tagCommunityForms() {
		if len(tagsWithCommunityForm(all, form)) > 0 {
			p.writeGoBGPStatement(gobgpStatement{name: fmt.Sprintf("others-%d", form), match: "any", set: p.name, tags: tagsWithCommunityForm(all, form)})
		}
	}
	p.writeLine("[global.apply-policy.config]\n  import-policy-list = [\"%s-in\"]\n  default-import-policy = \"accept-route\"", p.name)
	p.writeLine("  export-policy-list = [\"%s-out\"]\n  default-export-policy = \"accept-route\"", p.name)
}

// gobgpCommunities returns those of the communities that have one of the given forms, in GoBGP's
// syntax.
func gobgpCommunities(all []community.Community, forms []community.Form) []string {
	out := []string{}
	for _, form := range forms {
		for _, c := range filterByCommunityForm(all, form) {
			out = append(out, strings.Replace(c.String(), "ro:", "soo:", 1))
		}
	}
	return out
}

func (p *configWriter) writeGoBGPPrefixSet(name string, prefixes []netip.Prefix, f flowspec.Family) {
	p.writeLine("[[defined-sets.prefix-sets]]\n  prefix-set-name = %q", name)
	for _, x := range prefixes {
		p.writeLine("  [[defined-sets.prefix-sets.prefix-list]]\n    ip-prefix = %q\n    masklength-range = \"%d..%[2]d\"", x.String(), addressBits(f))
	}
}

func (p *configWriter) writeGoBGPNeighbourSet(name string, addresses []string) {
	p.writeLine("[[defined-sets.neighbor-sets]]\n  neighbor-set-name = %q\n  neighbor-info-list = %s", name, tomlList(addresses))
}

// writeGoBGPTagSets writes a GoBGP defined set for each kind of community, such as standard or
// large, that occurs among the given tags.
func (p *configWriter) writeGoBGPTagSets(name string, all []community.Community) {
	for _, k := range gobgpCommunityKinds() {
		if list := gobgpCommunities(all, k.forms); len(list) > 0 {
			p.writeLine("[[defined-sets.bgp-defined-sets.%s-sets]]\n  %[1]s-set-name = %[2]q\n  %[1]s-list = %[3]s", k.word, name, tomlList(list))
		}
	}
}

func (p *configWriter) writeGoBGPStatement(s gobgpStatement) {
	const path = "policy-definitions.statements."
	p.writeLine("  [[policy-definitions.statements]]\n    name = %q", p.name+"-"+s.name)
	if s.prefixes != "" {
		p.writeLine("    [%sconditions.match-prefix-set]\n      prefix-set = %q\n      match-set-options = \"any\"", path, s.prefixes)
	}
	if s.neighbours != "" {
		p.writeLine("    [%sconditions.match-neighbor-set]\n      neighbor-set = %q\n      match-set-options = \"any\"", path, s.neighbours)
	}
	if len(s.nextHops) > 0 {
		p.writeLine("    [%sconditions.bgp-conditions]\n      next-hop-in-list = %s", path, tomlList(s.nextHops))
	}
	for _, k := range gobgpCommunityKinds() {
		if len(gobgpCommunities(s.tags, k.forms)) > 0 {
			p.writeLine("    [%sconditions.bgp-conditions.match-%s-set]\n      %[2]s-set = %q\n      match-set-options = %q", path, k.word, s.set, s.match)
		}
	}
	disposition := "reject-route"
	if s.accept {
		disposition = "accept-route"
	}
	p.writeLine("    [%sactions]\n      route-disposition = %q", path, disposition)
	if len(s.actions) > 0 {
		p.writeLine("    [%sactions.bgp-actions]\n      %s", path, strings.Join(s.actions, "\n      "))
	}
	if s.replace == nil {
		return
	}
	for _, k := range gobgpCommunityKinds() {
		if option, list := s.replace(k.word); option != "" {
			p.writeLine("    [%sactions.bgp-actions.set-%s]\n      options = %q", path, k.word, option)
			p.writeLine("    [%sactions.bgp-actions.set-%s.set-%[2]s-method]\n      communities-list = %s", path, k.word, tomlList(list))
		}
	}
}
