package setup

import (
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// addProviderNotes adds the comments and to-do items for a provider whose router has a FlowSpec
// session with a customer's controller.
func (p *configWriter) addProviderNotes(f Format) {
	p.addComment("Send this configuration to the provider. "+
		"It accepts up to %d FlowSpec rules from AS %d, which only discard or rate-limit traffic to that AS.", p.MaxPrefix, p.NodeASN)
	p.addComment("Every rule has a destination prefix and the community NO_EXPORT. The nodes advertise no unicast routes, so the originator check " +
		"of RFC 8955 section 6 fails, and RFC 9117 waives it only within one AS. Validate by destination prefix instead.")
	if f != BIRD && f != Junos {
		var all []string
		for _, family := range p.families() {
			all = append(all, p.officialPrefixes(family)...)
		}
		p.addTodo("validation: before you enable the session, make its import policy accept only rules whose destination lies in %s", strings.Join(all, ", "))
	}
	p.addTodo("actions: reject rules that redirect or mark, as for any customer; tidegate sends only traffic rates")
}

// officialPrefixes returns, as strings, the prefixes of family f in Config.Official, which are the
// permitted destinations of rules.
func (p *configWriter) officialPrefixes(f flowspec.Family) []string {
	var out []string
	for _, prefix := range p.Official {
		if familyOf(prefix) == f {
			out = append(out, prefix.String())
		}
	}
	return out
}

func familyOf(p netip.Prefix) flowspec.Family {
	if p.Addr().Is4() {
		return flowspec.IPv4
	}
	return flowspec.IPv6
}

// birdRuleImport returns the argument of BIRD's import statement for the FlowSpec rules of family
// f.
func (p *configWriter) birdRuleImport(f flowspec.Family) string {
	official := p.officialPrefixes(f)
	switch {
	case !p.Provider:
		return "all"
	case len(official) == 0:
		return "none"
	}
	return "where net.dst ~ [ " + strings.Join(official, "+, ") + "+ ]"
}

// writeJunosRuleImport writes the import policy for FlowSpec rules that skip validation. On a
// provider's router, the policy accepts only rules whose destination is inside Config.Official. It
// uses route filters for that, which match a rule's destination prefix.
func (p *configWriter) writeJunosRuleImport() {
	policy := "set policy-options policy-statement " + p.name + "-in"
	if !p.Provider {
		p.writeLine("%s then accept", policy)
		return
	}
	for _, f := range p.families() {
		official := p.officialPrefixes(f)
		for _, prefix := range official {
			p.writeLine("%s term %s from route-filter %s orlonger", policy, junosFamily(f), prefix)
		}
		if len(official) > 0 {
			p.writeLine("%s term %s then accept", policy, junosFamily(f))
		}
	}
	p.writeLine("%s term others then reject", policy)
	p.writeJunosGroupLine("import %s-in", p.name)
}
