package table

import (
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// tenantGroupColumn returns the index of the column with NetBox's or Nautobot's tenant group, or -1
// if there is none.
func (t table) tenantGroupColumn() int {
	return slices.IndexFunc(t.rows[t.row], func(c cell) bool { return strings.Contains(normalizeName(c.text), "tenantgroup") })
}

// separateTenantGroups keeps tenants apart that have the same ID or name in different tenant groups.
// It appends the group to the cells that identify such a tenant.
func (r *reader) separateTenantGroups(t table) {
	groupColumn := t.tenantGroupColumn()
	if groupColumn < 0 {
		return
	}
	groupOf := func(row []cell) string { return tenantGroup(row, groupColumn) }
	tenantOf := func(row []cell) (string, *column) {
		if id, c := t.firstValue(row, ID); c != nil {
			return id, c
		}
		name, c := t.firstValue(row, Name)
		return strings.ToLower(name), c
	}
	firstGroup, isShared := map[string]string{}, map[string]bool{}
	r.forEachRow(t, func(i int, row []cell) {
		tenant, c := tenantOf(row)
		switch first, seen := firstGroup[tenant]; {
		case c == nil || isShared[tenant]:
		case !seen:
			firstGroup[tenant] = groupOf(row)
		case !strings.EqualFold(first, groupOf(row)):
			isShared[tenant] = true
			r.Warnf(t.cellLocation(i, c), "this tenant exists in several tenant groups, so each becomes a customer with its group in its id")
		}
	})
	r.forEachRow(t, func(_ int, row []cell) {
		if tenant, c := tenantOf(row); isShared[tenant] && groupOf(row) != "" {
			row[c.index].text += " (" + groupOf(row) + ")"
		}
	})
}

// tenantGroup returns the tenant group in the given column of row, or "" if the tenant has none.
func tenantGroup(row []cell, column int) string {
	if text := cellAt(row, column).text; !isBlank(text) {
		return text
	}
	return ""
}

// checkTenantGroup records an error if row i has got the ID of a customer in another tenant group.
// That happens to names that differ only in what an ID omits, such as accents.
func (r *reader) checkTenantGroup(t table, i, column int, id string) {
	if column < 0 || id == "" {
		return
	}
	group := tenantGroup(t.rows[i], column)
	if before, seen := r.groups[id]; seen && !strings.EqualFold(before, group) {
		r.Errorf(t.cellLocation(i, nil), "tenants of the tenant groups %q and %q would both get the customer id %s; give each its own id or name",
			spelling.Short(before), spelling.Short(group), id)
	}
	r.groups[id] = group
}
