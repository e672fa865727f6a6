// Package table provides Table, a persistent (copy-on-write) ordered map with byte-slice keys. A
// change leaves earlier versions intact, and the versions share almost all of their memory.
// Prefixes wraps a Table for IP prefix keys, and functions such as NumberKey build sortable keys.
// policy.State and policy/inventory store their records in these tables.
package table

import (
	"bytes"
	"iter"
	"slices"
)

// Table is a persistent ordered map, implemented as a B+tree that copies the nodes on the path to a
// change. Copying the struct after Commit yields an independent snapshot. The zero value is empty.
//
// Between its first change and Commit, a table belongs to a single writer, which modifies the nodes
// that it has already copied in place. A published policy.State has no uncommitted changes. Resume
// lets a writer keep modifying its nodes in place across several commits.
type Table[V any] struct {
	Root  *node[V] // nil if the table is empty
	owner *Stamp   // current writer; nil after Commit
	N     int      // number of entries
}

// fanout is the maximum number of entries in a node. It balances writes, which copy one node per
// level and favour small nodes, against reads, which visit every level and favour a shallow tree.
const fanout = 16

// node is a B+tree node: either a leaf with values in key order, or an inner node with children. In
// an inner node, key i is at most the smallest key under children[i] and greater than all keys
// under children[i-1], and key 0 is unused. Only the root may be empty.
type node[V any] struct {
	owner    *Stamp // writer that may modify it in place
	keys     packedKeys
	values   []V        // set in leaves
	children []*node[V] // set in inner nodes
}

// Commit ends a series of in-place changes. Later changes copy the nodes again, so the current
// version may be shared.
func (t *Table[V]) Commit() { t.owner = nil }

// Resume makes the given owner the writer of all changes until Commit. Nodes that this owner copied
// earlier are modified in place, which invalidates the earlier versions of the table that it
// created. A nil owner starts a new writer.
func (t *Table[V]) Resume(owner *Stamp) { t.owner = owner }

// Get returns the value stored for the key k, and whether it exists.
func (t *Table[V]) Get(k []byte) (v V, ok bool) {
	n := t.Root
	if n == nil {
		return v, false
	}
	for n.children != nil {
		n = n.children[n.childIndex(k)]
	}
	if i, found := n.keys.search(0, k); found {
		return n.values[i], true
	}
	return v, false
}

// Min returns the entry with the smallest key. The key is valid only until the table changes.
func (t *Table[V]) Min() (k []byte, v V, ok bool) {
	n := t.Root
	if n == nil {
		return nil, v, false
	}
	for n.children != nil {
		n = n.children[0]
	}
	return n.keys.at(0), n.values[0], true
}

// Set stores v for the key k, and replaces any existing value.
func (t *Table[V]) Set(k []byte, v V) {
	t.ensureOwner()
	if t.Root == nil {
		t.Root = &node[V]{owner: t.owner}
	}
	root, right, added := t.Root.insert(t.owner, k, v)
	if right != nil {
		root = &node[V]{owner: t.owner, children: []*node[V]{root, right}}
		root.keys.insert(0, nil)
		root.keys.insert(1, right.keys.at(0))
	}
	t.Root = root
	if added {
		t.N++
	}
}

// Remove deletes the entry for the key k, if there is one.
func (t *Table[V]) Remove(k []byte) {
	if _, there := t.Get(k); !there {
		return
	}
	t.ensureOwner()
	root := t.Root.remove(t.owner, k)
	for len(root.children) == 1 {
		root = root.children[0]
	}
	if root.keys.len() == 0 {
		root = nil
	}
	t.Root = root
	t.N--
}

func (t *Table[V]) ensureOwner() {
	if t.owner == nil {
		t.owner = new(Stamp)
	}
}

// Values yields all values in key order. The table must not be modified during the iteration.
func (t *Table[V]) Values() iter.Seq[V] { return t.ValuesUnder(nil) }

// ValuesUnder yields the values whose keys begin with prefix, in key order.
func (t *Table[V]) ValuesUnder(prefix []byte) iter.Seq[V] {
	entries := t.Under(prefix)
	return func(yield func(V) bool) {
		for _, v := range entries {
			if !yield(v) {
				return
			}
		}
	}
}

// Under yields the entries whose keys begin with prefix, in key order, from the version that is
// current when Under is called. A key is valid only until the table changes.
func (t *Table[V]) Under(prefix []byte) iter.Seq2[[]byte, V] { return t.ascend(prefix, prefix) }

// From yields the entries whose keys are greater than or equal to k, in key order. A key is valid
// only until the table changes.
func (t *Table[V]) From(k []byte) iter.Seq2[[]byte, V] { return t.ascend(k, nil) }

// Before yields the entries whose keys are less than k, in descending order. If k is nil, it yields
// all entries.
func (t *Table[V]) Before(k []byte) iter.Seq2[[]byte, V] {
	root := t.Root
	return func(yield func([]byte, V) bool) {
		if root != nil {
			root.descend(k, yield)
		}
	}
}

func (t *Table[V]) ascend(start, prefix []byte) iter.Seq2[[]byte, V] {
	root := t.Root
	return func(yield func([]byte, V) bool) {
		if root != nil {
			root.ascend(start, prefix, true, yield)
		}
	}
}

// ascend yields the entries under n in key order, from the key start onward. It stops at the first
// key that does not begin with prefix. The argument seek must be true if n may hold keys before
// start. The result reports whether the iteration should continue.
func (n *node[V]) ascend(start, prefix []byte, seek bool, yield func([]byte, V) bool) bool {
	if n.children == nil {
		i := 0
		if seek {
			i, _ = n.keys.search(0, start)
		}
		for ; i < n.keys.len(); i++ {
			if k := n.keys.at(i); !bytes.HasPrefix(k, prefix) || !yield(k, n.values[i]) {
				return false
			}
		}
		return true
	}
	first := 0
	if seek {
		first = n.childIndex(start)
	}
	for i := first; i < len(n.children); i++ {
		if !n.children[i].ascend(start, prefix, seek && i == first, yield) {
			return false
		}
	}
	return true
}

// descend yields the entries under n whose keys are less than the argument end, in descending
// order. A nil end imposes no bound. It reports whether the iteration should continue.
func (n *node[V]) descend(end []byte, yield func([]byte, V) bool) bool {
	i := n.keys.len()
	if n.children == nil {
		if end != nil {
			i, _ = n.keys.search(0, end)
		}
		for i--; i >= 0; i-- {
			if !yield(n.keys.at(i), n.values[i]) {
				return false
			}
		}
		return true
	}
	if end != nil {
		i = n.childIndex(end) + 1
	}
	for i--; i >= 0; i-- {
		if !n.children[i].descend(end, yield) {
			return false
		}
		end = nil // All keys under the remaining children are less than end.
	}
	return true
}

// childIndex returns the index of the child of the inner node n whose subtree would hold the key k.
func (n *node[V]) childIndex(k []byte) int {
	i, found := n.keys.search(1, k)
	if !found {
		i--
	}
	return i
}

// writableVersion returns a version of n that the given owner may modify in place. That is n itself
// if it already belongs to the owner, and otherwise a copy. The argument more is the number of
// additional entries for which a copy has capacity.
func (n *node[V]) writableVersion(owner *Stamp, more int) *node[V] {
	if n.owner == owner {
		return n
	}
	c := &node[V]{owner: owner, keys: n.keys}
	c.keys.shared = true
	if n.children == nil {
		c.values = append(make([]V, 0, len(n.values)+more), n.values...)
	} else {
		c.children = append(make([]*node[V], 0, len(n.children)+more), n.children...)
	}
	return c
}

// insert stores v for the key k under n. It returns the updated node, the new right sibling if the
// node was split, and whether the key is new.
func (n *node[V]) insert(owner *Stamp, k []byte, v V) (next, right *node[V], added bool) {
	if n.children == nil {
		i, found := n.keys.search(0, k)
		if found {
			next = n.writableVersion(owner, 0)
			next.values[i] = v
			return next, nil, false
		}
		next = n.writableVersion(owner, 1)
		next.keys.insert(i, k)
		next.values = slices.Insert(next.values, i, v)
		return next, next.splitIfOverfull(i), true
	}
	next = n.writableVersion(owner, 0)
	i := next.childIndex(k)
	child, beside, added := next.children[i].insert(owner, k, v)
	next.children[i] = child
	if beside != nil {
		next.keys.insert(i+1, beside.keys.at(0))
		next.children = slices.Insert(next.children, i+1, beside)
		right = next.splitIfOverfull(i + 1)
	}
	return next, right, added
}

// splitIfOverfull splits n if the insertion at index i made it exceed fanout, and returns the new
// right sibling, or nil. If the insertion was at the end, n stays full, which keeps the tree
// compact for ascending keys such as IDs and times.
func (n *node[V]) splitIfOverfull(i int) *node[V] {
	if n.keys.len() <= fanout {
		return nil
	}
	at := n.keys.len() / 2
	if i == n.keys.len()-1 {
		at = i
	}
	right := &node[V]{owner: n.owner, keys: n.keys.splitOff(at)}
	if n.children == nil {
		right.values, n.values = splitSlice(n.values, at)
	} else {
		right.children, n.children = splitSlice(n.children, at)
	}
	return right
}

// splitSlice returns a copy of s[at:] and the remainder s[:at]. It zeroes the moved elements in s.
func splitSlice[T any](s []T, at int) (end, rest []T) {
	end = slices.Clone(s[at:])
	clear(s[at:])
	return end, s[:at]
}

// remove deletes the key k, which must exist, from the subtree of n and returns the updated node.
func (n *node[V]) remove(owner *Stamp, k []byte) *node[V] {
	next := n.writableVersion(owner, 0)
	if n.children == nil {
		i, _ := next.keys.search(0, k)
		next.keys.remove(i)
		next.values = slices.Delete(next.values, i, i+1)
		return next
	}
	i := next.childIndex(k)
	child := next.children[i].remove(owner, k)
	next.children[i] = child
	switch {
	case child.keys.len() == 0:
		next.removeChild(i)
	case child.keys.len() <= fanout/4 && i > 0:
		next.mergeChildren(owner, i-1)
	case child.keys.len() <= fanout/4:
		next.mergeChildren(owner, i)
	}
	return next
}

// removeChild removes the i-th child and its key from the inner node n.
func (n *node[V]) removeChild(i int) {
	n.keys.remove(i)
	n.children = slices.Delete(n.children, i, i+1)
}

// mergeChildren merges the children i and i+1 if the result is at most three quarters full, so that
// a shrinking table releases nodes.
func (n *node[V]) mergeChildren(owner *Stamp, i int) {
	if i+1 == len(n.children) {
		return
	}
	a, b := n.children[i], n.children[i+1]
	if a.keys.len()+b.keys.len() > fanout*3/4 {
		return
	}
	a = a.writableVersion(owner, b.keys.len())
	for j := range b.keys.len() {
		k := b.keys.at(j)
		if j == 0 && b.children != nil {
			// Key 0 of an inner node is unused, so take the parent's separator.
			k = n.keys.at(i + 1)
		}
		a.keys.insert(a.keys.len(), k)
	}
	a.values, a.children = append(a.values, b.values...), append(a.children, b.children...)
	n.children[i] = a
	n.removeChild(i + 1)
}

// Stamp is an identity token that is compared by pointer. It identifies a table's writer or a
// policy.State without keeping that state alive. Its one-byte field is needed because values of
// size zero may share an address.
type Stamp struct{ _ byte }
