// Package table is an ordered map that can be changed without changing the version before: the two share almost all of
// their memory. The State is made of such tables.
package table

import (
	"bytes"
	"iter"
	"slices"
)

// Table is an ordered map of the State: persistent, so that a copy of the struct is a copy of the map. It is a B+tree
// whose nodes are copied on the way to a change. A State that was handed out has no change under way; between the first
// change and commit a table belongs to one Apply alone, which changes the nodes that it has copied in place. Resume extends that
// to several changes with commits between them.
type Table[V any] struct {
	Root  *node[V] // nil: empty
	owner *Stamp   // of the Apply under way; nil: none
	N     int      // entries
}

// fanout bounds the entries of a node. A change copies one node of each level, so a node shall be small; what is read
// goes through all levels, so they shall be few.
const fanout = 16

// node is a leaf with entries in the order of their keys, or an inner node with children. In that, key i is not above any
// key under children[i] and above all keys under children[i-1]; key 0 means nothing. Only the root may be empty.
type node[V any] struct {
	owner    *Stamp // who may change it in place; any other copies it
	keys     keys
	values   []V        // of a leaf
	children []*node[V] // of an inner node
}

// New returns an empty table.
func New[V any]() Table[V] { return Table[V]{} }

// Commit ends the changes in place.
func (t *Table[V]) Commit() { t.owner = nil }

// Resume sets the owner of all changes until Commit. Nodes that owner has copied before are changed in place, so the versions that owner
// made before become invalid. Nil is a new owner.
func (t *Table[V]) Resume(owner *Stamp) { t.owner = owner }

// Get returns the value of a key.
func (t *Table[V]) Get(k []byte) (v V, ok bool) {
	n := t.Root
	if n == nil {
		return v, false
	}
	for n.children != nil {
		n = n.children[n.child(k)]
	}
	if i, found := n.keys.search(0, k); found {
		return n.values[i], true
	}
	return v, false
}

// Min returns the first entry. The key is good until the table changes.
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

// Set adds or replaces a value.
func (t *Table[V]) Set(k []byte, v V) {
	t.own()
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

// Remove takes a key out; one that is not there is no error.
func (t *Table[V]) Remove(k []byte) {
	if _, there := t.Get(k); !there {
		return
	}
	t.own()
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

func (t *Table[V]) own() {
	if t.owner == nil {
		t.owner = new(Stamp)
	}
}

// Values walks the table in the order of its keys. The table must not be changed meanwhile.
func (t *Table[V]) Values() iter.Seq[V] { return t.ValuesUnder(nil) }

// ValuesUnder walks the entries whose key begins with prefix.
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

// Under walks the entries whose key begins with prefix, as they are now, in the order of the keys. A key is good until the
// table changes.
func (t *Table[V]) Under(prefix []byte) iter.Seq2[[]byte, V] { return t.walk(prefix, prefix) }

// From walks the entries whose key is k or comes after it, as Under does.
func (t *Table[V]) From(k []byte) iter.Seq2[[]byte, V] { return t.walk(k, nil) }

// Before walks the entries whose key comes before k, the last one first; nil comes after all.
func (t *Table[V]) Before(k []byte) iter.Seq2[[]byte, V] {
	root := t.Root
	return func(yield func([]byte, V) bool) {
		if root != nil {
			root.back(k, yield)
		}
	}
}

func (t *Table[V]) walk(start, prefix []byte) iter.Seq2[[]byte, V] {
	root := t.Root
	return func(yield func([]byte, V) bool) {
		if root != nil {
			root.walk(start, prefix, true, yield)
		}
	}
}

// walk yields the entries from start on that have the prefix; from says that some under n may come before start. It reports whether to
// go on.
func (n *node[V]) walk(start, prefix []byte, from bool, yield func([]byte, V) bool) bool {
	if n.children == nil {
		i := 0
		if from {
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
	if from {
		first = n.child(start)
	}
	for i := first; i < len(n.children); i++ {
		if !n.children[i].walk(start, prefix, from && i == first, yield) {
			return false
		}
	}
	return true
}

// back yields the entries before end, the last one first. It reports whether to go on.
func (n *node[V]) back(end []byte, yield func([]byte, V) bool) bool {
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
		i = n.child(end) + 1
	}
	for i--; i >= 0; i-- {
		if !n.children[i].back(end, yield) {
			return false
		}
		end = nil // all under the other children come before it
	}
	return true
}

// child returns which child of an inner node may have k.
func (n *node[V]) child(k []byte) int {
	i, found := n.keys.search(1, k)
	if !found {
		i--
	}
	return i
}

// writable returns n itself if owner may change it, or else a copy, with room for more entries.
func (n *node[V]) writable(owner *Stamp, more int) *node[V] {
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

// insert returns what n becomes with the entry, and what goes to the right of it if it had to be split.
func (n *node[V]) insert(owner *Stamp, k []byte, v V) (next, right *node[V], added bool) {
	if n.children == nil {
		i, found := n.keys.search(0, k)
		if found {
			next = n.writable(owner, 0)
			next.values[i] = v
			return next, nil, false
		}
		next = n.writable(owner, 1)
		next.keys.insert(i, k)
		next.values = slices.Insert(next.values, i, v)
		return next, next.split(i), true
	}
	next = n.writable(owner, 0)
	i := next.child(k)
	child, beside, added := next.children[i].insert(owner, k, v)
	next.children[i] = child
	if beside != nil {
		next.keys.insert(i+1, beside.keys.at(0))
		next.children = slices.Insert(next.children, i+1, beside)
		right = next.split(i + 1)
	}
	return next, right, added
}

// split takes the right part of a node away that has become too large by the entry at i. What grows at its end, as keys
// that are numbers or times do, stays full on the left.
func (n *node[V]) split(i int) *node[V] {
	if n.keys.len() <= fanout {
		return nil
	}
	at := n.keys.len() / 2
	if i == n.keys.len()-1 {
		at = i
	}
	right := &node[V]{owner: n.owner, keys: n.keys.cut(at)}
	if n.children == nil {
		right.values, n.values = cut(n.values, at)
	} else {
		right.children, n.children = cut(n.children, at)
	}
	return right
}

// cut takes the end of s from at on away.
func cut[T any](s []T, at int) (end, rest []T) {
	end = slices.Clone(s[at:])
	clear(s[at:])
	return end, s[:at]
}

// remove returns what n becomes without the entry of k, which is there.
func (n *node[V]) remove(owner *Stamp, k []byte) *node[V] {
	next := n.writable(owner, 0)
	if n.children == nil {
		i, _ := next.keys.search(0, k)
		next.keys.remove(i)
		next.values = slices.Delete(next.values, i, i+1)
		return next
	}
	i := next.child(k)
	child := next.children[i].remove(owner, k)
	next.children[i] = child
	switch {
	case child.keys.len() == 0:
		next.drop(i)
	case child.keys.len() <= fanout/4 && i > 0:
		next.join(owner, i-1)
	case child.keys.len() <= fanout/4:
		next.join(owner, i)
	}
	return next
}

// drop takes the child i away.
func (n *node[V]) drop(i int) {
	n.keys.remove(i)
	n.children = slices.Delete(n.children, i, i+1)
}

// join makes one of the children i and i+1 if that leaves room for more, so that a table that shrinks has fewer nodes.
func (n *node[V]) join(owner *Stamp, i int) {
	if i+1 == len(n.children) {
		return
	}
	a, b := n.children[i], n.children[i+1]
	if a.keys.len()+b.keys.len() > fanout*3/4 {
		return
	}
	a = a.writable(owner, b.keys.len())
	for j := range b.keys.len() {
		k := b.keys.at(j)
		if j == 0 && b.children != nil {
			k = n.keys.at(i + 1) // the first key of b meant nothing
		}
		a.keys.insert(a.keys.len(), k)
	}
	a.values, a.children = append(a.values, b.values...), append(a.children, b.children...)
	n.children[i] = a
	n.drop(i + 1)
}

// Stamp tells one State from all others without keeping it alive.
type Stamp struct{ _ byte }
