package policy

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
)

// ChangedRouter returns the router whose document a change puts or deletes; zero for any other change.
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

// router returns the router document that ref names; nil if there is none, or ref is zero.
func (s *State) router(ref inventory.DocumentRef) *inventory.Router {
	if ref.Name == "" {
		return nil
	}
	r, _ := s.Router(ref.Name)
	return r
}

// hearsOthers reports whether a router may hear other actions than before for a key that groups hear different actions for, after its
// document changed from before to now, of which either may be nil.
func hearsOthers(before, now *inventory.Router) bool {
	if before == nil || now == nil {
		return before != now
	}
	return before.Group != now.Group || before.Address != now.Address || before.Port != now.Port
}

// renewFence renews the fence of what a router may now hear differently. A router that moves to another group hears that group's
// action for a key. A node that is held back still announces the other group's, and with one MED for both it could win. The same holds for
// what an edge router asks its upstreams, and for nothing else if no router moved.
func (s *State) renewFence(moved bool) {
	var keys []flowspec.Key
	for r := range s.routes.Values() {
		if r.kind() == wanted.Upstream || moved && heardApart(r.owners) {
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
		s.rerouted.note(k)
	}
}

// heardApart reports whether groups hear different actions for the key that the owners claim.
func heardApart(owners []Claim) bool {
	if len(owners) < 2 {
		return false
	}
	named := []string{""} // the empty name stands for a group that nobody names
	for _, o := range owners {
		named = append(named, o.Mitigation.Groups...)
	}
	var heard *Claim
	for _, g := range named {
		o := firstFor(owners, g)
		if o != nil && heard != nil && !slices.Equal(o.Rule.Actions, heard.Rule.Actions) {
			return true
		}
		if o != nil {
			heard = o
		}
	}
	return false
}
