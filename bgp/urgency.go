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

// place is where j stands, or would stand, among routes that are in order of mostUrgent.
func place(sorted []*judged, j *judged) int {
	i, _ := slices.BinarySearchFunc(sorted, j, mostUrgent)
	return i
}

// holds reports whether j is among routes that are in order of mostUrgent. A nil j is not.
func holds(sorted []*judged, j *judged) bool {
	if j == nil {
		return false
	}
	_, found := slices.BinarySearchFunc(sorted, j, mostUrgent)
	return found
}

// resort takes the removed routes out of sorted, which must have them, and puts the added ones in their places. It works in place, and
// compares only what a search needs.
func resort(sorted, removed, added []*judged) []*judged {
	gone := make([]int, len(removed), len(removed)+1)
	for k, j := range removed {
		i := place(sorted, j)
		for sorted[i] != j { // others of the same key, for other groups
			i++
		}
		gone[k] = i
	}
	slices.Sort(gone)
	gone = append(gone, len(sorted))
	for k := range removed {
		copy(sorted[gone[k]-k:], sorted[gone[k]+1:gone[k+1]])
	}
	end := len(sorted) - len(removed)
	clear(sorted[end:])
	added = slices.SortedFunc(slices.Values(added), mostUrgent)
	sorted = append(sorted[:end], added...)
	for k, j := range slices.Backward(added) {
		i := place(sorted[:end], j)
		copy(sorted[i+k+1:], sorted[i:end])
		sorted[i+k], end = j, i
	}
	return sorted
}
