// Package opaque hides the type of a space.Map from the importers of the struct that holds it.
//
// The compiler instantiates each generic type that it can reach from an imported type, with all
// methods, in every importing package. Without this package, some thirty packages that use
// policy.State would each compile the prefix trie again. Read and Edit are functions because
// methods would be instantiated too.
package opaque

import "github.com/tidegate/tidegate/policy/space"

// Map holds a space.Map. As with that type, a copy of the struct is a copy of the map.
type Map[V any] struct {
	inner any // always a *space.Map[V]
}

// NewMap returns an empty map.
func NewMap[V any]() Map[V] {
	m := space.NewMap[V]()
	return Map[V]{inner: &m}
}

// Read returns the space.Map inside m. The caller must not modify it.
func Read[V any](m Map[V]) *space.Map[V] {
	held, _ := m.inner.(*space.Map[V])
	return held
}

// Edit replaces the space.Map inside m with a shallow copy and returns it, so that earlier copies
// of m do not see the caller's changes.
func Edit[V any](m *Map[V]) *space.Map[V] {
	own := *Read(*m)
	m.inner = &own
	return &own
}
