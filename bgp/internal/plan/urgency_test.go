package plan

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestUrgencyQueueAgreesWithSortedSlice checks an UrgencyQueue against a sorted slice under random
// operations, while the queue grows to many blocks and shrinks again.
func TestUrgencyQueueAgreesWithSortedSlice(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	routes := make([]*guard.CheckedRoute, 10*blockSize)
	var r UrgencyQueue
	for i := range routes {
		routes[i] = &guard.CheckedRoute{Route: wanted.Route{Key: flowspec.Key(fmt.Sprint(i)), Urgency: rnd.Uint32N(3)}}
	}
	slices.SortFunc(routes, CompareMostUrgentFirst)
	list := slices.Clone(routes[:2*blockSize+1])
	for _, j := range list {
		r.PushBack(j)
	}
	for step := range 20_000 {
		grows := step/5000%2 == 0
		j := routes[rnd.IntN(len(routes))]
		at, has := slices.BinarySearchFunc(list, j, CompareMostUrgentFirst)
		switch {
		case r.Contains(j) != has:
			t.Fatalf("step %d: contains = %t, want %t", step, !has, has)
		case grows && !has:
			r.Insert(j)
			list = slices.Insert(list, at, j)
		case (!grows || step%4 == 0) && r.Remove(j):
			list = slices.Delete(list, at, at+1)
		case !grows && len(list) > 0:
			if got := r.Pop(); got != list[0] {
				t.Fatalf("step %d: pop() = %+v, want %+v", step, got, list[0])
			}
			list = list[1:]
		}
		if r.Size != len(list) || !slices.Equal(r.All(), list) || slices.ContainsFunc(r.blocks, func(b []*guard.CheckedRoute) bool { return len(b) == 0 || len(b) > blockSize }) {
			t.Fatalf("step %d: queue has %d routes in %d blocks, want the %d routes of the sorted slice, in blocks of 1 to blockSize routes", step, r.Size, len(r.blocks), len(list))
		}
	}
}
