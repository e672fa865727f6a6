package bgp

import (
	"cmp"
	"slices"
)

// mostUrgent is the order in which rules are announced. Of one key for several groups no router hears two.
func mostUrgent(a, b *judged) int {
	if o := cmp.Or(cmp.Compare(b.route.Urgency, a.route.Urgency), cmp.Compare(a.route.Key, b.route.Key)); o != 0 || a == b {
		return o
	}
	return slices.Compare(a.route.Groups, b.route.Groups)
}

// leastUrgent is the order in which rules are withdrawn.
func leastUrgent(a, b *entry) int { return mostUrgent(b.j, a.j) }

// ranked are routes of one router in order of mostUrgent. The zero value has none. They are kept in blocks: in one slice each change would
// move thousands of pointers, which is slow while garbage is collected.
type ranked struct {
	blocks [][]*judged // none is empty
	size   int
}

// blockSize is how many routes a block has at most.
const blockSize = 128

// first is the most urgent route. There must be one.
func (r *ranked) first() *judged { return r.blocks[0][0] }

// find returns the block in which j is or belongs, and its place there. There must be a block.
func (r *ranked) find(j *judged) (block, at int, found bool) {
	block, _ = slices.BinarySearchFunc(r.blocks[:len(r.blocks)-1], j, func(b []*judged, j *judged) int { return mostUrgent(b[len(b)-1], j) })
	at, found = slices.BinarySearchFunc(r.blocks[block], j, mostUrgent)
	return block, at, found
}

// has reports whether a route is in the place of j, which may be nil.
func (r *ranked) has(j *judged) bool {
	if j == nil || r.size == 0 {
		return false
	}
	_, _, found := r.find(j)
	return found
}

// push adds j, which is less urgent than all others.
func (r *ranked) push(j *judged) {
	r.size++
	if last := len(r.blocks) - 1; last >= 0 && len(r.blocks[last]) < blockSize {
		r.blocks[last] = append(r.blocks[last], j)
		return
	}
	r.blocks = append(r.blocks, []*judged{j})
}

// pop takes the most urgent route out. There must be one.
func (r *ranked) pop() *judged {
	j := r.first()
	r.size--
	if r.blocks[0] = rest(r.blocks[0]); r.blocks[0] == nil {
		r.blocks = slices.Delete(r.blocks, 0, 1)
	}
	return j
}

// add puts j in its place.
func (r *ranked) add(j *judged) {
	if r.size == 0 {
		r.push(j)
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

// remove takes out the route in the place of j, and reports whether there was one.
func (r *ranked) remove(j *judged) bool {
	if r.size == 0 {
		return false
	}
	block, at, found := r.find(j)
	if !found {
		return false
	}
	r.size--
	if r.blocks[block] = slices.Delete(r.blocks[block], at, at+1); len(r.blocks[block]) == 0 {
		r.blocks = slices.Delete(r.blocks, block, block+1)
	}
	return true
}
