package setup

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

// A routeMapWriter writes the route-maps for upstream blackholing on FRR and EOS. Its fields hold
// the differences between the two syntaxes.
type routeMapWriter struct {
	*configWriter
	// indent is the indentation inside a block, and the field end is the line that closes a block.
	indent, end         string
	standardListCommand string // defines a standard community list
	largeListCommand    string // defines a large community list
	// removeFormat is the format of the route-map clause that removes the communities in a list.
	removeFormat   string
	setIPv6NextHop string // clause that sets the IPv6 next hop
	supportsCall   bool   // a route-map entry can call another route-map
	// writePrefixList writes the prefix list of family f.
	writePrefixList func(f flowspec.Family, entries []string)
}

// These are the first sequence numbers of two groups of entries in the import route-map. The
// entries for services that discard all packets come first, followed by those for services that
// discard only a class of packets.
const (
	firstDiscardSeq = 10
	firstClassSeq   = 50
)

// sequenceNumber returns the sequence number of the route-map entry for an address family and a
// community form. The numbers start at the argument first. Each combination has a fixed number,
// because reloading merges new clauses into existing entries, and an entry with the conditions of
// two combinations would match nothing.
func sequenceNumber(first int, f flowspec.Family, form community.Form) int {
	if f == flowspec.IPv6 {
		first += 20
	}
	if form == community.Large {
		first += 10
	}
	return first
}

// matchClause returns the route-map clause that matches a community list of the given form.
func (m routeMapWriter) matchClause(form community.Form, list string) string {
	if form == community.Large {
		return "match large-community " + list
	}
	return "match community " + list
}

// writeEntry outputs one route-map entry with the given clauses, using the function write.
func (m routeMapWriter) writeEntry(write func(string, ...any), name, action string, seq int, lines ...string) {
	write("route-map %s %s %d", name, action, seq)
	for _, l := range lines {
		write("%s%s", m.indent, l)
	}
	write("%s", m.end)
}

// writeTagLists writes a standard and a large community list, both with the given name. They match
// routes that carry the tag of any of the services.
func (m routeMapWriter) writeTagLists(name string, services []Service) {
	for _, form := range tagCommunityForms() {
		for _, t := range tagsWithCommunityForm(services, form) {
			m.writeLine("%s %s permit %s", m.listCommand(form), name, t)
		}
	}
}

func (m routeMapWriter) listCommand(form community.Form) string {
	if form == community.Large {
		return m.largeListCommand
	}
	return m.standardListCommand
}

// discardListName returns the name of the community list with the tags for which the router
// discards all packets.
func (m routeMapWriter) discardListName() string {
	if len(m.services(true)) == 0 {
		return m.name
	}
	return m.name + "-discard"
}

// writeImportPolicy writes the import route-map for the nodes' blackhole routes, and the lists that
// it uses.
func (m routeMapWriter) writeImportPolicy() {
	m.addCommentOnce(whyAddressSpace)
	m.addComment("Each prefix list is removed first, so that no entries from earlier output remain. " +
		"Keep the community lists: without them every neighbour would receive these routes.")
	for _, f := range m.families() {
		// Removing the list first is safe: FRR applies lists some seconds after their last change,
		// and EOS at the commit.
		m.writeLine("no %s prefix-list %s", ipKeyword(f), m.name)
		var entries []string
		add := func(action string, p netip.Prefix, rest string) {
			text := fmt.Sprintf("seq %d %s %s", 5*(len(entries)+1), action, p)
			if !p.IsSingleIP() {
				text += fmt.Sprintf(" %s %d", rest, addressBits(f))
			}
			entries = append(entries, text)
		}
		m.visitPrefixes(f, func(p netip.Prefix) { add("deny", p, "le") }, func(p netip.Prefix) { add("permit", p, "ge") })
		// Without a prefix list, no route of this family is accepted.
		if len(entries) > 0 {
			m.writePrefixList(f, entries)
		}
	}
	m.addCommentOnce(whyTags)
	whole, classes := m.services(false), m.services(true)
	m.writeTagLists(m.name, append(whole, classes...))
	if len(classes) > 0 {
		m.writeTagLists(m.discardListName(), whole)
		m.writeTagLists(m.name+"-classes", classes)
	}
	m.writeLine("%s %s-no-export permit no-export", m.standardListCommand, m.name)
	m.addCommentOnce(whyImportPolicy)
	m.addCommentOnce("Set a high weight, because a redistributed static route for the address has weight 32768, " +
		"and would override the blackhole route.")
	m.addTodo(staticRouteTodo)
	m.writeAcceptEntries(m.writeLine, firstDiscardSeq, m.discardListName(), whole)
}

// writeAcceptEntries writes the import entries that accept routes with the tag of any of the
// services.
func (m routeMapWriter) writeAcceptEntries(write func(string, ...any), first int, list string, services []Service) {
	for _, f := range m.families() {
		if !m.hasOfficialPrefix(f) {
			continue
		}
		hop := "set ip next-hop"
		if f == flowspec.IPv6 {
			hop = m.setIPv6NextHop
		}
		for _, form := range tagCommunityForms() {
			if len(tagsWithCommunityForm(services, form)) == 0 {
				continue
			}
			m.writeEntry(write, m.name+"-in", "permit", sequenceNumber(first, f, form), m.matchClause(form, list),
				fmt.Sprintf("match %s address prefix-list %s", ipKeyword(f), m.name), fmt.Sprintf(m.removeFormat, m.name+"-no-export"),
				fmt.Sprintf("%s %s", hop, m.discardNextHop(f)), fmt.Sprintf("set local-preference %d", blackholeLocalPref), "set weight 65535")
		}
	}
}

// writeExportPolicies writes the entries that export blackhole routes to providers and withhold
// them from all other neighbours. They are added to the operator's existing route-maps, or called
// from them if the router supports that.
func (m routeMapWriter) writeExportPolicies() {
	m.addTodo("route-maps: " + sharedPolicyAdvice + `. A neighbour without a route-map needs a final entry that ` +
		`permits all other routes: "route-map NAME permit 65535"`)
	for _, u := range m.Upstreams {
		choices, entries := m.exportRules(u), len(tagCommunityForms())
		if !m.supportsCall {
			entries += len(choices)
		}
		export := m.placeholder("export-to-"+u.Name, fmt.Sprintf("the outbound route-map for the neighbour %s. %s",
			u.describeNeighbours(), renumberAdvice(entries)))
		name := export
		if m.supportsCall {
			name = m.name + "-to-" + u.Name
		}
		for _, c := range choices {
			for _, form := range tagCommunityForms() {
				if t := filterByCommunityForm(c.tags, form); len(t) > 0 {
					m.writeLine("%s %s permit %s", m.listCommand(form), c.name, joinWithSpaces(t))
				}
			}
		}
		m.addCommentOnce(whyProviderExport)
		m.addCommentOnce(whyLocalPrefMatch)
		if m.supportsCall {
			m.addCommentOnce("Each entry is removed first, so that no lines from earlier output remain. " +
				"The last entry rejects all other routes, so leftover entries after it " +
				`have no effect. FRR 8.4.4 may respond with "Can't find rule", which is harmless.`)
		} else {
			m.addCommentOnce("When you reload this configuration, " +
				"first remove the earlier entries from the providers' route-maps in the same configuration session, and " +
				"commit once. Otherwise obsolete lines remain.")
		}
		write := func(action string, seq int, lines ...string) {
			// Entries are removed one by one, because FRR permits routes that it passes to a
			// missing route-map.
			if m.supportsCall {
				m.writeLine("no route-map %s %s %d", name, action, seq)
			}
			m.writeEntry(m.writeLine, name, action, seq, lines...)
		}
		for i, c := range choices {
			lines := []string{fmt.Sprintf("match local-preference %d", blackholeLocalPref)}
			for _, form := range tagCommunityForms() {
				if len(filterByCommunityForm(c.tags, form)) > 0 {
					lines = append(lines, m.matchClause(form, c.name))
				}
			}
			write("permit", i+1, append(append(lines, replaceCommunities(c.communities)...), "set metric 0")...)
		}
		if !m.supportsCall {
			m.writeTaggedEntries(export, "deny", len(choices)+1)
			continue
		}
		write("deny", len(choices)+1)
		m.writeTaggedEntries(export, "permit", 1, "call "+name)
	}
	m.addCommentOnce(whyReject)
	m.writeTaggedEntries(m.placeholder("export-to-others", "the outbound route-map for every other neighbour, "+
		"including iBGP neighbours. "+renumberAdvice(len(tagCommunityForms()))), "deny", 1)
}

// renumberAdvice returns a sentence that tells the operator to renumber existing route-map entries.
// The argument last is the highest sequence number that the generated entries overwrite.
func renumberAdvice(last int) string {
	return fmt.Sprintf("Sequence numbers up to %d are overwritten: first renumber your own entries to above %[1]d", last)
}

// writeTaggedEntries writes route-map entries that match routes with the tag of any service.
// Standard and large communities each have a fixed sequence number, for the reason given at
// sequenceNumber.
func (m routeMapWriter) writeTaggedEntries(name, action string, seq int, lines ...string) {
	all := m.allServices()
	for i, form := range tagCommunityForms() {
		if len(tagsWithCommunityForm(all, form)) > 0 {
			m.writeEntry(m.writeLine, name, action, seq+i, append([]string{m.matchClause(form, m.name)}, lines...)...)
		}
	}
}

// replaceCommunities returns the route-map clauses that replace a route's communities with the
// given ones.
func replaceCommunities(all []community.Community) []string {
	out := []string{"set community none", "set large-community none", "set extcommunity none"}
	if some := filterByCommunityForm(all, community.Standard); len(some) > 0 {
		out[0] = "set community " + joinWithSpaces(some)
	}
	if some := filterByCommunityForm(all, community.Large); len(some) > 0 {
		out[1] = "set large-community " + joinWithSpaces(some)
	}
	for _, x := range []struct {
		form community.Form
		word string
	}{{community.Target, "rt"}, {community.Origin, "soo"}} {
		if some := filterByCommunityForm(all, x.form); len(some) > 0 {
			out = append(out, fmt.Sprintf("set extcommunity %s %s", x.word, joinWithoutType(some)))
		}
	}
	return out
}

// writeClassPolicies writes the configuration for services that discard only a class of packets: a
// route-map that keeps their routes out of the forwarding table, and the import entries that accept
// those routes. The callback use writes the commands that apply the route-map. The lines are
// commented out for review, because a router has only one such route-map for all its routes.
func (m routeMapWriter) writeClassPolicies(use func(table string)) {
	classes := m.services(true)
	if len(classes) == 0 {
		return
	}
	m.endParagraph()
	m.addCommentOnce(whyClasses)
	table := m.name + "-table"
	m.addTodo("classes: the router allows one route-map for its forwarding table. If it has none, uncomment the lines at the end; "+
		"otherwise add the first entries of %s to yours, and then uncomment those of %s-in", table, m.name)
	for _, x := range []struct {
		first        int
		action, list string
		services     []Service
	}{{10, "permit", m.discardListName(), m.services(false)}, {30, "deny", m.name + "-classes", classes}} {
		for _, form := range tagCommunityForms() {
			if len(tagsWithCommunityForm(x.services, form)) > 0 {
				m.writeEntry(m.writeCommentedOutLine, table, x.action, sequenceNumber(x.first, flowspec.IPv4, form), m.matchClause(form, x.list))
			}
		}
	}
	m.writeEntry(m.writeCommentedOutLine, table, "permit", 50)
	use(table)
	m.writeAcceptEntries(m.writeCommentedOutLine, firstClassSeq, m.name+"-classes", classes)
}

// joinWithSpaces formats communities as a space-separated list.
func joinWithSpaces(all []community.Community) string {
	var out []string
	for _, c := range all {
		out = append(out, c.String())
	}
	return strings.Join(out, " ")
}

// joinWithoutType is like joinWithSpaces, but omits the "rt:" and "ro:" prefixes of extended
// communities.
func joinWithoutType(all []community.Community) string {
	return strings.NewReplacer("rt:", "", "ro:", "").Replace(joinWithSpaces(all))
}
