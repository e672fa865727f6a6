package table

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/importer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ipamExport holds the properties that distinguish an IPAM's prefix export from a list of
// customers.
type ipamExport struct {
	// ipam is true if the table is an IPAM export. Its rows are independent, so a row without a
	// customer does not continue the previous row.
	ipam              bool
	role, vrf, status int // column indexes, or -1 if absent
}

// tablesOf returns the tables in s. A sheet has at most one table, unless it is an Infoblox export.
func tablesOf(s sheet, mapped map[string]Field) []table {
	if slices.ContainsFunc(s.rows, func(row []cell) bool { kind, header := infobloxType(row); return header && isInfobloxNetwork(kind) }) {
		return infobloxTables(s, mapped)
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

// infobloxType returns the object type in the first cell of an Infoblox row, and whether the row is
// the header for that type.
func infobloxType(row []cell) (kind string, header bool) {
	return strings.CutPrefix(strings.ToLower(cellAt(row, 0).text), "header-")
}

func isInfobloxNetwork(kind string) bool {
	return strings.TrimSuffix(strings.TrimPrefix(kind, "ipv6"), "container") == "network"
}

// infobloxTables returns the tables of networks in an Infoblox export. The first cell of each row
// holds the row's type, and the latest preceding "header-TYPE" row holds its column titles.
func infobloxTables(s sheet, mapped map[string]Field) []table {
	var out []table
	latest := map[string]int{}
	for i, row := range s.rows {
		kind, isHeader := infobloxType(row)
		switch n, known := latest[kind]; {
		case !isInfobloxNetwork(kind), known && isHeader && slices.Equal(row, s.rows[out[n].row]):
		case !isHeader && !known:
			// A row without a header yields a table without columns, which is reported as an error
			// later.
			latest[kind] = len(out)
			out = append(out, table{sheet: s, header: header{row: i}, ipamExport: ipamExport{ipam: true}})
		case isHeader:
			latest[kind] = len(out)
			out = append(out, table{sheet: s, header: header{i, readHeader(row, nil, mapped)}, ipamExport: ipamExport{ipam: true}})
		default:
			out[n].body = append(out[n].body, i)
		}
	}
	return out
}

// detectIPAMExport recognises an IPAM export by its column titles, or by a prefix column that
// precedes the customer column. It then locates the role, VRF and status columns, and drops columns
// that do not describe the customer.
func (t *table) detectIPAMExport() {
	titled := func(names ...string) int {
		return slices.IndexFunc(t.rows[t.row], func(c cell) bool { return slices.Contains(names, normalizeName(c.text)) })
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
	certain := t.ipam || t.hasField(Official) && titled("tenant", "utilization", "mastersubnet", "networkview") >= 0
	owner := slices.IndexFunc(t.columns, func(c column) bool { return c.field == Name && (c.userMapped || normalizeName(c.title) != "name") })
	prefixFirst := slices.ContainsFunc(t.columns[:max(owner, 0)], func(c column) bool { return c.field == Official })
	id := titled("id")
	lacksNameAndLink := !t.hasField(Name) && !t.hasField(Link)
	looksLikeExport := certain || min(t.role, unread("vrf"), unread("status")) >= 0
	if lacksNameAndLink && looksLikeExport && t.isRowNumberColumn(id) {
		// The export lacks the tenant column, and its ID column identifies prefixes, not customers.
		t.columns = slices.DeleteFunc(t.columns, func(c column) bool { return c.index == id && !c.userMapped })
	}
	t.ipam = certain || prefixFirst && !t.hasField(Link)
	if !t.ipam {
		return
	}
	if certain {
		t.vrf = unread("vrf")
		t.status = unread("status")
	}
	if owner >= 0 {
		t.dropNonCustomerColumns(t.columns[owner].index, certain, prefixFirst)
	}
}

// dropNonCustomerColumns drops the ID, parent and name columns of an IPAM export if they describe
// the prefix instead of the customer. The argument names is the index of the column with the
// customer names.
func (t *table) dropNonCustomerColumns(names int, certain, prefixFirst bool) {
	t.columns = slices.DeleteFunc(t.columns, func(c column) bool {
		switch title := normalizeName(cellAt(t.rows[t.row], c.index).text); {
		case c.userMapped:
			return false
		case title == "id":
			prefixExport := certain && prefixFirst
			return t.isRowNumberColumn(c.index) && (prefixExport || t.hasDuplicates(names))
		case title == "parent":
			return t.stats[c.index].addresses > 0
		default:
			return certain && title == "name"
		}
	})
}

// isRowNumberColumn reports whether the column appears to number the rows. That is the case if it
// has no duplicates, and its cells are numeric or empty in all rows that have a prefix.
func (t table) isRowNumberColumn(index int) bool {
	return !t.hasDuplicates(index) && !slices.ContainsFunc(t.body, func(i int) bool {
		prefix, _ := t.firstValue(t.rows[i], Official)
		return strings.ContainsAny(prefix, ".:") && strings.Trim(cellAt(t.rows[i], index).text, "0123456789.") != ""
	})
}

// hasDuplicates reports whether two rows have the same non-blank value in the column.
func (t table) hasDuplicates(index int) bool {
	seen := map[string]bool{}
	for _, i := range t.body {
		text := cellAt(t.rows[i], index).text
		if seen[text] {
			return true
		}
		seen[text] = !isBlank(text)
	}
	return false
}

// classifyPrefix handles a prefix from a column of official prefixes. Such a column may also hold
// links and, in an IPAM export, prefixes without a customer. The prefix therefore becomes a
// protected block, a link or an official prefix, or is skipped.
func (r *reader) classifyPrefix(t table, row []cell, c *column, id string, p netip.Prefix, l *pb.Link, place string) {
	role := cellAt(row, t.role).text
	vrf := cellAt(row, t.vrf).text
	status := strings.ToLower(cellAt(row, t.status).text)
	inVRF := !isBlank(vrf) && !strings.EqualFold(vrf, "global") && !strings.EqualFold(vrf, "default")
	if inVRF {
		id = ""
	}
	_, beside := t.firstValue(row, Link)
	stated := strings.HasPrefix(normalizeName(c.title), "official") || beside != nil
	byRole := !stated && isLinkRole(role, p)
	privateInVRF := inVRF && p.Addr().IsPrivate()
	bySize := !stated && importer.IsLinkSized(p) && !privateInVRF
	switch {
	case byRole && (status == "container" || !importer.IsNoWiderThan(p, 24, 48)):
		r.ProtectLinkSpace(p)
		r.Warnf(place, "%s has the role %q and is protected as a pool of links", p, role)
	case byRole, bySize:
		r.AddLink(id, p, l, place)
		if !isCommonLinkRole(role) {
			r.GuessPrefixf(importer.SmallLinks, p, place,
				"%s is treated as a link because of its size or role; if it is an official prefix, put it in a column titled Official", p)
		}
	case inVRF:
		r.recordSkipped(p, "in a VRF (to import them, add --column VRF=ignore)")
	case id == "":
		r.recordSkipped(p, "without a customer")
	case slices.Contains([]string{"container", "reserved", "deprecated"}, status):
		r.recordSkipped(p, "with the status "+status)
	default:
		smallSubnet := importer.IsNoWiderThan(p, 29, 64) && !p.IsSingleIP()
		const doubt = "%s is as small as a link and is treated as an official prefix; if it is a link, put it in a column titled Link"
		titledOfficial := strings.HasPrefix(normalizeName(c.title), "official") || c.userMapped
		switch isDoubtful := importer.IsLinkSized(p) || !stated && smallSubnet; {
		case isDoubtful && titledOfficial:
			r.Warnf(place, doubt, p)
		case isDoubtful:
			r.GuessPrefixf(importer.SmallOfficial, p, place, doubt, p)
		}
		r.AddOfficial(id, p, place)
	}
}

// isLinkRole reports whether role is a common role name for links. For a subnet no wider than a /29
// or /64, a role that only hints at a link, such as "Customer WAN", is enough.
func isLinkRole(role string, p netip.Prefix) bool {
	return isCommonLinkRole(role) || importer.IsNoWiderThan(p, 29, 64) && linkHintPattern().MatchString(role)
}

func isCommonLinkRole(role string) bool {
	return slices.Contains(importer.LinkRoles(), strings.ReplaceAll(strings.ToLower(role), " ", "-"))
}

// recordSkipped records that p is not imported, grouped by cause.
func (r *reader) recordSkipped(p netip.Prefix, cause string) {
	if len(r.skipped[cause]) < importer.MaxPrefixes {
		r.skipped[cause] = append(r.skipped[cause], p)
	}
}
