package table

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/importer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// export is what sets an IPAM's list of prefixes apart from a list of customers.
type export struct {
	ipam              bool // each row stands alone, and one without a customer is nobody's
	role, vrf, status int  // columns, or -1
}

// tablesOf returns the tables of a sheet: one at most, unless Infoblox wrote it.
func tablesOf(s sheet, mapped map[string]Field) []table {
	if slices.ContainsFunc(s.rows, func(row []cell) bool { kind, header := infobloxType(row); return header && isNetwork(kind) }) {
		return infoblox(s, mapped)
	}
	t := table{sheet: s, header: findHeader(s.rows, mapped)}
	if t.row < 0 {
		return nil
	}
	for i := t.row + 1; i < len(s.rows); i++ {
		if len(s.rows[i]) > 0 {
			t.body = append(t.body, i)
		}
	}
	return []table{t}
}

func infobloxType(row []cell) (kind string, header bool) {
	return strings.CutPrefix(strings.ToLower(at(row, 0).text), "header-")
}

func isNetwork(kind string) bool {
	return strings.TrimSuffix(strings.TrimPrefix(kind, "ipv6"), "container") == "network"
}

// infoblox returns the networks of an Infoblox export. The first cell of a row is its type, and the last row "header-TYPE" has its titles.
func infoblox(s sheet, mapped map[string]Field) []table {
	var out []table
	latest := map[string]int{}
	for i, row := range s.rows {
		kind, isHeader := infobloxType(row)
		switch n, known := latest[kind]; {
		case !isNetwork(kind), known && isHeader && slices.Equal(row, s.rows[out[n].row]):
		case !isHeader && !known: // a table without columns, which is refused
			latest[kind] = len(out)
			out = append(out, table{sheet: s, header: header{row: i}, export: export{ipam: true}})
		case isHeader:
			latest[kind] = len(out)
			out = append(out, table{sheet: s, header: header{i, readHeader(row, nil, mapped)}, export: export{ipam: true}})
		default:
			out[n].body = append(out[n].body, i)
		}
	}
	return out
}

// detectExport recognises an IPAM's export by its titles, or by a prefix column before the customer.
func (t *table) detectExport() {
	titled := func(names ...string) int {
		return slices.IndexFunc(t.rows[t.row], func(c cell) bool { return slices.Contains(names, flat(c.text)) })
	}
	unread := func(names ...string) int {
		if i := titled(names...); t.fieldAt(i) == "" {
			return i
		}
		return -1
	}
	t.role = unread("role", "earole", "rolle")
	t.vrf = -1
	t.status = -1
	certain := t.ipam || t.has(Official) && titled("tenant", "utilization", "mastersubnet", "networkview") >= 0
	owner := slices.IndexFunc(t.columns, func(c column) bool { return c.field == Name && (c.sure || flat(c.title) != "name") })
	prefixFirst := slices.ContainsFunc(t.columns[:max(owner, 0)], func(c column) bool { return c.field == Official })
	id := titled("id")
	lacksNameAndLink := !t.has(Name) && !t.has(Link)
	looksLikeExport := certain || min(t.role, unread("vrf"), unread("status")) >= 0
	if lacksNameAndLink && looksLikeExport && t.numbersRows(id) {
		// The export lacks the tenant column, and its ID column identifies prefixes, not customers.
		t.columns = slices.DeleteFunc(t.columns, func(c column) bool { return c.index == id && !c.sure })
	}
	if t.ipam = certain || prefixFirst && !t.has(Link); !t.ipam {
		return
	}
	if certain {
		t.vrf = unread("vrf")
		t.status = unread("status")
	}
	if owner >= 0 {
		t.dropPrefixColumns(t.columns[owner].index, certain, prefixFirst)
	}
}

// dropPrefixColumns drops the columns of an export that describe the prefix, and not the customer, whose names are in the given column.
func (t *table) dropPrefixColumns(names int, certain, prefixFirst bool) {
	t.columns = slices.DeleteFunc(t.columns, func(c column) bool {
		switch title := flat(at(t.rows[t.row], c.index).text); {
		case c.sure:
			return false
		case title == "id":
			prefixExport := certain && prefixFirst
			return t.numbersRows(c.index) && (prefixExport || t.repeats(names))
		case title == "parent":
			return t.content[c.index].addresses > 0
		default:
			return certain && title == "name"
		}
	})
}

// numbersRows reports whether a column has another number in each row.
func (t table) numbersRows(index int) bool {
	return !t.repeats(index) && !slices.ContainsFunc(t.body, func(i int) bool {
		prefix, _ := t.get(t.rows[i], Official)
		return strings.ContainsAny(prefix, ".:") && strings.Trim(at(t.rows[i], index).text, "0123456789.") != ""
	})
}

// repeats reports whether two rows have the same value in a column.
func (t table) repeats(index int) bool {
	seen := map[string]bool{}
	for _, i := range t.body {
		text := at(t.rows[i], index).text
		if seen[text] {
			return true
		}
		seen[text] = !isNothing(text)
	}
	return false
}

// classify adds a prefix from a column of official space. Such a column may hold links too, and in an export prefixes of no customer.
func (r *reader) classify(t table, row []cell, c *column, id string, p netip.Prefix, l *pb.Link, place string) {
	role := at(row, t.role).text
	vrf := at(row, t.vrf).text
	status := strings.ToLower(at(row, t.status).text)
	inVRF := !isNothing(vrf) && !strings.EqualFold(vrf, "global") && !strings.EqualFold(vrf, "default")
	if inVRF {
		id = ""
	}
	_, beside := t.get(row, Link)
	stated := strings.HasPrefix(flat(c.title), "official") || beside != nil
	byRole := !stated && isLinkRole(role, p)
	privateInVRF := inVRF && p.Addr().IsPrivate()
	bySize := !stated && importer.LinkSized(p) && !privateInVRF
	switch {
	case byRole && (status == "container" || !importer.Narrow(p, 24, 48)):
		r.Block(p)
		r.Doubt(place, "%s has the role %q and is protected as a pool of links", p, role)
	case byRole, bySize:
		r.Link(id, p, l, place)
		r.Doubt(place, "%s is taken for a link by its size or role; if it is an official prefix, put it in a column titled Official", p)
	case inVRF:
		r.leave(p, "in a VRF (to import them, add --column VRF=ignore)")
	case id == "":
		r.leave(p, "without a customer")
	case slices.Contains([]string{"container", "reserved", "deprecated"}, status):
		r.leave(p, "with the status "+status)
	default:
		smallSubnet := importer.Narrow(p, 29, 64) && !p.IsSingleIP()
		if importer.LinkSized(p) || !stated && smallSubnet {
			r.Doubt(place, "%s is as small as a link and is taken for an official prefix; if it is a link, put it in a column titled Link", p)
		}
		r.Official(id, p, place)
	}
}

// isLinkRole reports whether a role is one of the usual ones for links. For a small subnet a hint such as "Customer WAN" is enough.
func isLinkRole(role string, p netip.Prefix) bool {
	return slices.Contains(importer.LinkRoles(), strings.ReplaceAll(strings.ToLower(role), " ", "-")) || importer.Narrow(p, 29, 64) && linkWord().MatchString(role)
}

// leave notes a prefix that is not imported.
func (r *reader) leave(p netip.Prefix, why string) {
	if len(r.left[why]) < importer.MaxPrefixes {
		r.left[why] = append(r.left[why], p)
	}
}
