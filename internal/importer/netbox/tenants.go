package netbox

import (
	"fmt"

	"github.com/tidegate/tidegate/policy/inventory"
)

// tenantRef is a nested reference to a tenant.
type tenantRef struct {
	ref
	ID int64 `json:"id"`
}

// tenantKey identifies a tenant. A slug alone does not, because NetBox requires it to be unique only
// within a tenant group.
type tenantKey struct {
	slug   string
	number int64 // 0 if no other tenant has the slug
}

func (r *reader) keyOf(number int64, slug string) tenantKey {
	if !r.sharedSlugs[slug] {
		number = 0
	}
	return tenantKey{slug, number}
}

// customerOf returns the customer ID of a tenant, or "" if t is nil or the tenant is not imported.
func (r *reader) customerOf(t *tenantRef) string {
	if t == nil {
		return ""
	}
	return r.ids[r.keyOf(t.ID, t.Slug)]
}

// assignCustomerIDs gives a customer ID to each selected tenant that has a prefix or an address, and
// returns these tenants by that ID. The ID is the tenant's slug. If several tenants in NetBox have
// one slug, each gets its number appended. The ID must not depend on which of them are imported, or
// one could inherit the history of another.
func (r *reader) assignCustomerIDs(all []tenant, prefixes []prefix, addresses []address) map[string]tenant {
	r.sharedSlugs = map[string]bool{}
	for _, t := range all {
		_, seen := r.sharedSlugs[t.Slug]
		r.sharedSlugs[t.Slug] = seen
	}
	hasObjects := map[tenantKey]bool{}
	note := func(t *tenantRef) {
		if t != nil {
			hasObjects[r.keyOf(t.ID, t.Slug)] = true
		}
	}
	for _, p := range prefixes {
		note(p.Tenant)
	}
	for _, a := range addresses {
		note(a.Tenant)
	}
	var selected []tenant
	for _, t := range all {
		own := map[string]*ref{"group": t.Group, "tenant": &t.ref}
		isChosen := len(r.choice.Customers) == 0 || matchesAny(r.choice.Customers, t.commonFields, own)
		if isChosen && hasObjects[r.keyOf(t.ID, t.Slug)] {
			selected = append(selected, t)
		}
	}
	r.ids = map[tenantKey]string{}
	byID := map[string]tenant{}
	for _, t := range selected {
		id := t.Slug
		if r.sharedSlugs[t.Slug] {
			id = fmt.Sprintf("%s-%d", t.Slug, t.ID)
			r.Warnf("tenant "+t.Name, "several tenants have the slug %q, so this one becomes the customer %s", t.Slug, id)
		}
		switch _, taken := byID[id]; {
		case !inventory.IsName(id):
			r.Errorf("tenant "+t.Name, "slug %q is not a valid customer id; "+
				"use at most 64 letters, digits, dashes and underscores, starting with a letter or digit", id)
		case taken:
			r.Errorf("tenant "+t.Name, "two tenants would get the customer id %s; give each its own slug", id)
		default:
			r.ids[r.keyOf(t.ID, t.Slug)] = id
			byID[id] = t
		}
	}
	return byID
}
