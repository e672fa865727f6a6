package codec

import (
	"reflect"
	"slices"

	"github.com/tidegate/tidegate/policy"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// newLinkChanges returns an empty change of each type that updates the link ledger, indexed by its
// number in raftv1.LinkChangeKind. New types must be appended, and existing ones must not be moved.
func newLinkChanges() []policy.Change {
	return []policy.Change{nil, &policy.NoteLinkDay{}, &policy.PutLinks{}, &policy.PutLinkPlan{}, &policy.PutLinkBlock{}, &policy.PutLetter{}}
}

// packLinkChange encodes a change to the link ledger (the State's records about customer links),
// using encodeFields. It returns nil for any other change.
func (c *codec) packLinkChange(ch policy.Change) *raftv1.Change {
	kind := slices.IndexFunc(newLinkChanges(), func(k policy.Change) bool { return reflect.TypeOf(k) == reflect.TypeOf(ch) })
	if kind < 1 {
		return nil
	}
	return &raftv1.Change{Change: &raftv1.Change_Link{Link: &raftv1.LinkChange{
		Kind: raftv1.LinkChangeKind(kind), Fields: c.encodeFields(reflect.ValueOf(ch).Elem()),
	}}}
}

// unpackLinkChange decodes a change of the link ledger. It records an error and returns nil for an
// unknown kind.
func (c *codec) unpackLinkChange(l *raftv1.LinkChange) policy.Change {
	all := newLinkChanges()
	if k := int(l.GetKind()); k < 1 || k >= len(all) {
		c.failUnknown("link change of kind", k)
		return nil
	}
	out := all[l.GetKind()]
	c.decodeFields(reflect.ValueOf(out).Elem(), l.GetFields())
	return out
}
