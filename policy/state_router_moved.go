package policy

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// ChangedRouter returns the reference of the Router document that c stores or deletes. It returns
// the zero value for any other change.
func ChangedRouter(c Change) (ref inventory.DocumentRef) {
	ref = changedDocument(c)
	if ref.Kind != inventory.KindRouter {
		return inventory.DocumentRef{}
	}
	return ref
}

// AffectsRouters reports whether a change puts or deletes a Router or a Profile document.
func AffectsRouters(c Change) bool {
	kind := changedDocument(c).Kind
	return kind == inventory.KindRouter || kind == inventory.KindProfile
}

func changedDocument(c Change) (ref inventory.DocumentRef) {
	switch c := c.(type) {
	case *PutDocument:
		if c != nil {
			ref = inventory.RefOf(c.Document)
		}
	case *DeleteDocument:
		if c != nil {
			ref = c.Ref
		}
	}
	return ref
}

// routerByRef returns the Router document that ref names, or nil if ref is zero or the router does
// not exist.
func (s *State) routerByRef(ref inventory.DocumentRef) *inventory.Router {
	if ref.Name == "" {
		return nil
	}
	r, _ := s.Router(ref.Name)
	return r
}

// routerAddedRemovedOrMoved reports whether a router was added or removed, or changed its group,
// address or port. Such a router may receive a different action than before for a key whose action
// differs between groups. Either argument may be nil.
func routerAddedRemovedOrMoved(before, now *inventory.Router) bool {
	if before == nil || now == nil {
		return before != now
	}
	return before.Group != now.Group || before.Address != now.Address || before.Port != now.Port
}

// refreshRouteMEDs marks routes as changed at the current index, which gives them a lower MED. It
// does so for all upstream routes. If a router was added, removed or moved (the argument moved), it
// also does so for the routes whose action differs between router groups.
//
// A router that moves to another group receives that group's action for a key. A stale node still
// announces the old group's action, which could win if both had the same MED. The same applies to
// the blackhole requests that an edge router passes to its upstreams.
func (s *State) refreshRouteMEDs(moved bool) {
	var keys []flowspec.Key
	for r := range s.routes.Values() {
		if r.kind() == wanted.Upstream || moved && actionsDifferByGroup(r.owners) {
			keys = append(keys, r.key)
		}
	}
	for _, k := range keys {
		old, ok := s.routes.Get([]byte(k))
		if !ok {
			continue
		}
		next := *old
		next.changed = s.index
		s.routes.Set([]byte(k), &next)
		s.routeChanges.recordChangedKey(k)
	}
}

// actionsDifferByGroup reports whether the given claims to one route result in different actions
// for different router groups.
func actionsDifferByGroup(owners []record.Claim) bool {
	if len(owners) < 2 {
		return false
	}
	named := []string{""} // The empty name represents the groups that no owner names.
	for _, o := range owners {
		named = append(named, o.Mitigation.Groups...)
	}
	var previous *record.Claim
	for _, g := range named {
		o := firstClaimForGroup(owners, g)
		if o != nil && previous != nil && !slices.Equal(o.Rule.Actions, previous.Rule.Actions) {
			return true
		}
		if o != nil {
			previous = o
		}
	}
	return false
}
