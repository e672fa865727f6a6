package bgp

import (
	"cmp"
	"slices"
)

// compareMostUrgentFirst defines the order in which routes are announced: by decreasing urgency,
// then by key, then by groups. The groups only break ties between routes that go to different
// routers.
func compareMostUrgentFirst(a, b *checkedRoute) int {
	if o := cmp.Or(cmp.Compare(b.route.Urgency, a.route.Urgency), cmp.Compare(a.route.Key, b.route.Key)); o != 0 || a == b {
		return o
	}
	return slices.Compare(a.route.Groups, b.route.Groups)
}

// compareLeastUrgentFirst defines the order in which routes are withdrawn, which is the reverse of
// compareMostUrgentFirst.
func compareLeastUrgentFirst(a, b *ribEntry) int { return compareMostUrgentFirst(b.checked, a.checked) }

// urgencyQueue holds routes of one router in the order of compareMostUrgentFirst. The zero value is
// an empty queue. The routes are stored in blocks, because each change to a single slice would move
// thousands of pointers, which is slow during garbage collection.
type urgencyQueue struct {
	blocks [][]*checkedRoute // no block is empty
	size   int
}

// blockSize is the maximum number of routes in a block of an urgencyQueue.
const blockSize = 128

// first returns the most urgent route. The queue must not be empty.
func (r *urgencyQueue) first() *checkedRoute { return r.blocks[0][0] }

// find returns the block and the index at which j is or would be inserted. The queue must not be
// empty.
func (r *urgencyQueue) find(j *checkedRoute) (block, at int, found bool) {
	block, _ = slices.BinarySearchFunc(r.blocks[:len(r.blocks)-1], j, func(b []*checkedRoute, j *checkedRoute) int { return compareMostUrgentFirst(b[len(b)-1], j) })
	at, found = slices.BinarySearchFunc(r.blocks[block], j, compareMostUrgentFirst)
	return block, at, found
}

// contains reports whether the queue holds a route with the same urgency, key and groups as j. It
// returns false if j is nil.
func (r *urgencyQueue) contains(j *checkedRoute) bool {
	if j == nil || r.size == 0 {
		return false
	}
	_, _, found := r.find(j)
	return found
}

// pushBack appends j, which must sort after all routes in the queue.
func (r *urgencyQueue) pushBack(j *checkedRoute) {
	r.size++
	if last := len(r.blocks) - 1; last >= 0 && len(r.blocks[last]) < blockSize {
		r.blocks[last] = append(r.blocks[last], j)
		return
	}
	r.blocks = append(r.blocks, []*checkedRoute{j})
}

// pop removes and returns the most urgent route. The queue must not be empty.
func (r *urgencyQueue) pop() *checkedRoute {
	j := r.first()
	r.size--
	r.blocks[0] = dropFirst(r.blocks[0])
	if r.blocks[0] == nil {
		r.blocks = slices.Delete(r.blocks, 0, 1)
	}
	return j
}

// insert adds j at its position in the order, and splits the block if it grows too large.
func (r *urgencyQueue) insert(j *checkedRoute) {
	if r.size == 0 {
		r.pushBack(j)
		return
	}
	r.size++
	block, at, _ := r.find(j)
	b := slices.Insert(r.blocks[block], at, j)
	if len(b) <= blockSize {
		r.blocks[block] = b
		return
	}
	r.blocks = slices.Replace(r.blocks, block, block+1, slices.Clone(b[:blockSize/2]), slices.Clone(b[blockSize/2:]))
}

// remove deletes the route with the same urgency, key and groups as j, and reports whether there
// was one.
func (r *urgencyQueue) remove(j *checkedRoute) bool {
	if r.size == 0 {
		return false
	}
	block, at, found := r.find(j)
	if !found {
		return false
	}
	r.size--
	r.blocks[block] = slices.Delete(r.blocks[block], at, at+1)
	if len(r.blocks[block]) == 0 {
		r.blocks = slices.Delete(r.blocks, block, block+1)
	}
	return true
}
