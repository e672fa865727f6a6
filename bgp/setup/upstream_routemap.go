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
type routeMaps struct {
	*page
	// indent is the indentation inside a block, and end is the line that closes a block.
	indent, end string
	standard    string // defines a standard community list
	large       string // defines a large community list
	// removeFormat is the format of the route-map clause that removes the communities in a list.
	remove string
	hop6   string // clause that sets the IPv6 next hop
	calls  bool   // supportsCall is true if a route-map entry can call another route-map.
	// writePrefixList writes the prefix list of family f.
	prefixes func(f flowspec.Family, entries []string)
}

// The first sequence numbers in the import route-map. The entries for packet classes follow those
// that discard all packets.
const (
	firstTaken = 10
	firstClass = 50
)

// sequenceNumber returns the sequence number, counted from first, of the route-map entry for a
// family and a tag form. Each combination has a fixed number, because reloading merges new clauses
// into existing entries, and an entry with the conditions of two combinations would match nothing.
func entryOf(first int, f flowspec.Family, form community.Form) int {
	if f == flowspec.IPv6 {
		first += 20
	}
	if form == community.Large {
		first += 10
	}
	return first
}

// matchClause returns the route-map clause that matches a community list of the given form.
func (m routeMaps) match(form community.Form, list string) string {
	if form == community.Large {
		return "match large-community " + list
	}
	return "match community " + list
}

// writeEntry uses write to output one route-map entry with the given clauses.
func (m routeMaps) entry(write func(string, ...any), name, action string, seq int, lines ...string) {
	write("route-map %s %s %d", name, action, seq)
	for _, l := range lines {
		write("%s%s", m.indent, l)
	}
	write("%s", m.end)
}

// writeTagLists writes a community list for each tag form, which matches routes that carry the tag
// of any of services. The lists of both forms have the same name.
func (m routeMaps) list(name string, services []Service) {
	for _, form := range tagForms() {
		for _, t := range tags(services, form) {
			m.line("%s %s permit %s", m.command(form), name, t)
		}
	}
}

func (m routeMaps) command(form community.Form) string {
	if form == community.Large {
		return m.large
	}
	return m.standard
}

// discardListName returns the name of the community list with the tags for which the router
// discards all packets.
func (m routeMaps) discards() string {
	if len(m.services(true)) == 0 {
		return m.name
	}
	return m.name + "-discard"
}

// writeImportPolicy writes the import route-map for the nodes' blackhole routes, and the lists that
// it uses.
func (m routeMaps) taken() {
	m.why(whySpace)
	m.say("Each prefix list is removed first: entries of an older print would stay in it. " +
		"Keep the community lists: without them every neighbour would receive these routes.")
	for _, f := range m.families() {
		// Removing the list first is safe: FRR applies lists some seconds after their last change,
		// and EOS at the commit.
		m.line("no %s prefix-list %s", ipWord(f), m.name)
		var entries []string
		add := func(action string, p netip.Prefix, rest string) {
			text := fmt.Sprintf("seq %d %s %s", 5*(len(entries)+1), action, p)
			if !p.IsSingleIP() {
				text += fmt.Sprintf(" %s %d", rest, bits(f))
			}
			entries = append(entries, text)
		}
		m.space(f, func(p netip.Prefix) { add("deny", p, "le") }, func(p netip.Prefix) { add("permit", p, "ge") })
		// Without a prefix list, no route of this family is accepted.
		if len(entries) > 0 {
			m.prefixes(f, entries)
		}
	}
	m.why(whyTags)
	whole, classes := m.services(false), m.services(true)
	m.list(m.name, append(whole, classes...))
	if len(classes) > 0 {
		m.list(m.discards(), whole)
		m.list(m.name+"-classes", classes)
	}
	m.line("%s %s-no-export permit no-export", m.standard, m.name)
	m.why(whyTaken)
	m.why("Weight: a static route for the address that is redistributed into BGP has 32768, and would hide the blackhole.")
	m.todo(noStatic)
	m.accept(m.line, firstTaken, m.discards(), whole)
}

// writeAcceptEntries writes the import entries that accept routes with the tag of any of services.
func (m routeMaps) accept(write func(string, ...any), first int, list string, services []Service) {
	for _, f := range m.families() {
		if !m.takes(f) {
			continue
		}
		hop := "set ip next-hop"
		if f == flowspec.IPv6 {
			hop = m.hop6
		}
		for _, form := range tagForms() {
			if len(tags(services, form)) == 0 {
				continue
			}
			m.entry(write, m.name+"-in", "permit", entryOf(first, f, form), m.match(form, list),
				fmt.Sprintf("match %s address prefix-list %s", ipWord(f), m.name), fmt.Sprintf(m.remove, m.name+"-no-export"),
				fmt.Sprintf("%s %s", hop, m.discard(f)), fmt.Sprintf("set local-preference %d", preference), "set weight 65535")
		}
	}
}

// writeExportPolicies writes the entries that export blackhole routes to providers and withhold
// them from all other neighbours. They are added to the operator's existing route-maps, or called
// from them if the router supports that.
func (m routeMaps) passedOn() {
	m.todo("route-maps: " + ownCopy + `. A neighbour that has none needs a last entry that permits the rest: "route-map NAME permit 65535"`)
	for _, u := range m.Upstreams {
		choices, entries := m.choices(u), len(tagForms())
		if !m.calls {
			entries += len(choices)
		}
		export := m.fill("export-to-"+u.Name, fmt.Sprintf("the route-map out of the neighbour %s. %s", u.ends(), newEntries(entries)))
		name := export
		if m.calls {
			name = m.name + "-to-" + u.Name
		}
		for _, c := range choices {
			for _, form := range tagForms() {
				if t := ofForm(c.tags, form); len(t) > 0 {
					m.line("%s %s permit %s", m.command(form), c.name, words(t))
				}
			}
		}
		m.why(whyExchange)
		m.why(whyOthers)
		if m.calls {
			m.why("Each entry is removed first: lines of an older print would stay in it. The last one rejects all other routes, so that later ones of an older " +
				`print do nothing. FRR 8.4.4 may answer "Can't find rule" to this: nothing is missing then.`)
		} else {
			m.why("When you load this again, first remove the entries of the older print from the route-maps to providers, in the same session, and " +
				"commit once: lines that are gone would stay.")
		}
		write := func(action string, seq int, lines ...string) {
			// Entries are removed one by one, because FRR permits routes that it passes to a
			// missing route-map.
			if m.calls {
				m.line("no route-map %s %s %d", name, action, seq)
			}
			m.entry(m.line, name, action, seq, lines...)
		}
		for i, c := range choices {
			lines := []string{fmt.Sprintf("match local-preference %d", preference)}
			for _, form := range tagForms() {
				if len(ofForm(c.tags, form)) > 0 {
					lines = append(lines, m.match(form, c.name))
				}
			}
			write("permit", i+1, append(append(lines, exchange(c.communities)...), "set metric 0")...)
		}
		if !m.calls {
			m.rest(export, "deny", len(choices)+1)
			continue
		}
		write("deny", len(choices)+1)
		m.rest(export, "permit", 1, "call "+name)
	}
	m.why(whyReject)
	m.rest(m.fill("export-to-others", "the route-map out of each other neighbour, internal ones too. "+newEntries(len(tagForms()))), "deny", 1)
}

// renumberAdvice returns the advice to renumber existing route-map entries, because the sequence
// numbers up to last are overwritten.
func newEntries(last int) string {
	return fmt.Sprintf("The entries up to %d are new: first renumber yours that are not above %[1]d", last)
}

// writeTaggedEntries writes route-map entries that match routes with any tag. Each tag form has a
// fixed sequence number, for the reason given at sequenceNumber.
func (m routeMaps) rest(name, action string, seq int, lines ...string) {
	all := m.allServices()
	for i, form := range tagForms() {
		if len(tags(all, form)) > 0 {
			m.entry(m.line, name, action, seq+i, append([]string{m.match(form, m.name)}, lines...)...)
		}
	}
}

// replaceCommunities returns the route-map clauses that replace a route's communities with all.
func exchange(all []community.Community) []string {
	out := []string{"set community none", "set large-community none", "set extcommunity none"}
	if some := ofForm(all, community.Standard); len(some) > 0 {
		out[0] = "set community " + words(some)
	}
	if some := ofForm(all, community.Large); len(some) > 0 {
		out[1] = "set large-community " + words(some)
	}
	for _, x := range []struct {
		form community.Form
		word string
	}{{community.Target, "rt"}, {community.Origin, "soo"}} {
		if some := ofForm(all, x.form); len(some) > 0 {
			out = append(out, fmt.Sprintf("set extcommunity %s %s", x.word, bare(some)))
		}
	}
	return out
}

// writeClassPolicies writes a route-map that keeps the routes for packet classes out of the
// forwarding table, and the import entries that accept those routes. use writes the commands that
// apply the route-map. The lines are commented out for review, because a router has only one such
// route-map for all its routes.
func (m routeMaps) passClasses(use func(table string)) {
	classes := m.services(true)
	if len(classes) == 0 {
		return
	}
	m.apart()
	m.why(whyClasses)
	table := m.name + "-table"
	m.todo("classes: the router has one route-map for its forwarding table. If there is none, enable the lines at the end; else add the first entries of %s to yours, and then enable those of %s-in", table, m.name)
	for _, x := range []struct {
		first        int
		action, list string
		services     []Service
	}{{10, "permit", m.discards(), m.services(false)}, {30, "deny", m.name + "-classes", classes}} {
		for _, form := range tagForms() {
			if len(tags(x.services, form)) > 0 {
				m.entry(m.off, table, x.action, entryOf(x.first, flowspec.IPv4, form), m.match(form, x.list))
			}
		}
	}
	m.entry(m.off, table, "permit", 50)
	use(table)
	m.accept(m.off, firstClass, m.name+"-classes", classes)
}

// joinWithSpaces formats communities as a space-separated list.
func words(all []community.Community) string {
	var out []string
	for _, c := range all {
		out = append(out, c.String())
	}
	return strings.Join(out, " ")
}

// joinWithoutType is like joinWithSpaces, but omits the "rt:" and "ro:" prefixes of extended
// communities.
func bare(all []community.Community) string {
	return strings.NewReplacer("rt:", "", "ro:", "").Replace(words(all))
}
