package table

import (
	"slices"
	"strings"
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
	groupOf := func(row []cell) string {
		if text := cellAt(row, groupColumn).text; !isBlank(text) {
			return text
		}
		return ""
	}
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
