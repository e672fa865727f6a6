package plan

import (
	"cmp"
	"slices"

	"github.com/tidegate/tidegate/bgp/internal/guard"
)

// CompareMostUrgentFirst defines the order in which routes are announced: by decreasing urgency,
// then by key, then by groups. The groups only break ties between routes that go to different
// routers.
func CompareMostUrgentFirst(a, b *guard.CheckedRoute) int {
	if o := cmp.Or(cmp.Compare(b.Route.Urgency, a.Route.Urgency), cmp.Compare(a.Route.Key, b.Route.Key)); o != 0 || a == b {
		return o
	}
	return slices.Compare(a.Route.Groups, b.Route.Groups)
}

// UrgencyQueue holds routes of one router in the order of CompareMostUrgentFirst. The zero value is
// an empty queue. The routes are stored in blocks, because each change to a single slice would move
// thousands of pointers, which is slow during garbage collection.
type UrgencyQueue struct {
	blocks [][]*guard.CheckedRoute // no block is empty
	Size   int
}

// blockSize is the maximum number of routes in a block of an UrgencyQueue.
const blockSize = 128

// First returns the most urgent route. The queue must not be empty.
func (r *UrgencyQueue) First() *guard.CheckedRoute { return r.blocks[0][0] }

// find returns the block and the index at which j is or would be inserted. The queue must not be
// empty.
func (r *UrgencyQueue) find(j *guard.CheckedRoute) (block, at int, found bool) {
	block, _ = slices.BinarySearchFunc(r.blocks[:len(r.blocks)-1], j, func(b []*guard.CheckedRoute, j *guard.CheckedRoute) int {
		return CompareMostUrgentFirst(b[len(b)-1], j)
	})
	at, found = slices.BinarySearchFunc(r.blocks[block], j, CompareMostUrgentFirst)
	return block, at, found
}

// Contains reports whether the queue holds a route with the same urgency, key and groups as j. It
// returns false if j is nil.
func (r *UrgencyQueue) Contains(j *guard.CheckedRoute) bool {
	if j == nil || r.Size == 0 {
		return false
	}
	_, _, found := r.find(j)
	return found
}

// PushBack appends j, which must sort after all routes in the queue.
func (r *UrgencyQueue) PushBack(j *guard.CheckedRoute) {
	r.Size++
	if last := len(r.blocks) - 1; last >= 0 && len(r.blocks[last]) < blockSize {
		r.blocks[last] = append(r.blocks[last], j)
		return
	}
	r.blocks = append(r.blocks, []*guard.CheckedRoute{j})
}

// Pop removes and returns the most urgent route. The queue must not be empty.
func (r *UrgencyQueue) Pop() *guard.CheckedRoute {
	j := r.First()
	r.Size--
	r.blocks[0] = DropFirst(r.blocks[0])
	if r.blocks[0] == nil {
		r.blocks = slices.Delete(r.blocks, 0, 1)
	}
	return j
}

// Insert adds j at its position in the order, and splits the block if it grows too large.
func (r *UrgencyQueue) Insert(j *guard.CheckedRoute) {
	if r.Size == 0 {
		r.PushBack(j)
		return
	}
	r.Size++
	block, at, _ := r.find(j)
	b := slices.Insert(r.blocks[block], at, j)
	if len(b) <= blockSize {
		r.blocks[block] = b
		return
	}
	r.blocks = slices.Replace(r.blocks, block, block+1, slices.Clone(b[:blockSize/2]), slices.Clone(b[blockSize/2:]))
}

// Remove deletes the route with the same urgency, key and groups as j, and reports whether there
// was one.
func (r *UrgencyQueue) Remove(j *guard.CheckedRoute) bool {
	if r.Size == 0 {
		return false
	}
	block, at, found := r.find(j)
	if !found {
		return false
	}
	r.Size--
	r.blocks[block] = slices.Delete(r.blocks[block], at, at+1)
	if len(r.blocks[block]) == 0 {
		r.blocks = slices.Delete(r.blocks, block, block+1)
	}
	return true
}

// All returns the routes in the queue, the most urgent first.
func (r *UrgencyQueue) All() []*guard.CheckedRoute { return slices.Concat(r.blocks...) }

// DropFirst returns list without its first element, which it sets to nil. It returns nil instead of
// an empty slice, so that the backing array can be freed.
func DropFirst[T any](list []*T) []*T {
	list[0] = nil
	if len(list) == 1 {
		return nil
	}
	return list[1:]
}
