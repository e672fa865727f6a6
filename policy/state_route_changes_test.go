package policy

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/record"
)

// TestPropertyIncrementalRouteSetMatchesFullRebuild checks that Wanted returns the same Set whether
// it updates the previous result (WantedInput.Last) or computes it from scratch.
func TestPropertyIncrementalRouteSetMatchesFullRebuild(t *testing.T) {
	t.Parallel()
	amended := 0
	for seed := range uint64(40) {
		r := rand.New(rand.NewPCG(seed, 3))
		s, index := NewState(), record.Index(0)
		in := WantedInput{
			Deadline: func(m *record.Mitigation) wanted.Instant {
				return 1 + wanted.Instant(m.Expires.Sub(start())/time.Minute) + wanted.Instant(m.Changed%7)
			},
			Secret: func(name string) (string, bool) { return "secret of " + name, true },
		}
		for step := range 150 {
			for range r.IntN(3) { // zero, one or two entries between calls
				index += record.Index(1 + r.IntN(2))
				for range 1 + r.IntN(2) { // items of one entry
					var cs []Change
					for range r.IntN(3) {
						c := randomChange(r)
						if r.IntN(4) == 0 {
							c = randomUpstreamChange(r)
						}
						if isMitigation(c) || r.IntN(8) == 0 {
							cs = append(cs, c)
						}
					}
					s = apply(t, s, index, cs...)
					if r.IntN(4) == 0 { // a State that is discarded
						apply(t, s, index, randomChange(r))
					}
				}
			}
			in.Now += wanted.Instant(r.IntN(3))
			in.LeaseUntil = in.Now + 100
			whole := in
			whole.Last = nil
			if in.Last != nil && in.Last.speakerInventory == s.speakerInventory && changesKnown(s, in.Last) {
				amended++
			}
			got, want := s.Wanted(in), s.Wanted(whole)
			assertEqual(t, "incrementally computed Set, compared with the full computation", got.Set, want.Set)
			if n := got.Next; n != want.Next && (n == 0 || want.Next != 0 && n > want.Next) {
				t.Errorf("incremental Next = %d, want %d or earlier", n, want.Next)
			}
			if t.Failed() {
				t.Fatalf("seed %d, step %d: incremental Wanted differs from the full computation", seed, step)
			}
			in.Last = got
		}
	}
	if amended < 1000 {
		t.Errorf("only %d results were computed incrementally, want at least 1000", amended)
	}
}

func changesKnown(s *State, last *Wanted) bool {
	_, ok := s.routeChanges.changedSince(last.state)
	return ok
}

func isMitigation(c Change) bool {
	_, ok := c.(*PutMitigation)
	return ok
}

// TestRouteSetIsRebuiltAfterTooManyChanges checks that the route change log no longer covers an
// earlier State after more than maxRouteChanges changes, and that State.Wanted still returns the
// right number of routes.
func TestRouteSetIsRebuiltAfterTooManyChanges(t *testing.T) {
	t.Parallel()
	s := apply(t, NewState(), 1, append(routersOf("edge"), &PutMitigation{testMitigation(1)})...)
	before := s.Wanted(WantedInput{})
	s = apply(t, s, 2, &PutMitigation{testMitigation(2)})
	if !changesKnown(s, before) {
		t.Error("changedSince after one change reports unknown, want known")
	}
	for id := range record.MitigationID(maxRouteChanges) {
		s = apply(t, s, 2, &PutMitigation{testMitigation(3 + id)})
	}
	if changesKnown(s, before) {
		t.Error("changedSince after more than maxRouteChanges changes reports known, want unknown")
	}
	// All test mitigations have the same match, so they share one route.
	assertEqual(t, "routes", len(s.Wanted(WantedInput{Last: before}).Set.Routes), 1)
}

// TestChangedSinceSpansSeveralEntries checks that changedSince returns the changed route keys for a
// State up to maxEarlierStates entries old, and reports older States as unknown.
func TestChangedSinceSpansSeveralEntries(t *testing.T) {
	t.Parallel()
	s := apply(t, NewState(), 1, append(routersOf("edge"), &PutMitigation{testMitigation(1)})...)
	var before []*Wanted
	for i := range 3 * maxEarlierStates {
		before = append(before, s.Wanted(WantedInput{}))
		s = apply(t, s, record.Index(2+i), &PutMitigation{testMitigation(record.MitigationID(2 + i))})
		for ago := 1; ago <= len(before); ago++ {
			keys, ok := s.routeChanges.changedSince(before[len(before)-ago].state)
			if want := ago <= maxEarlierStates; ok != want || ok && len(keys) != ago {
				t.Fatalf("entry %d: changedSince(%d entries ago) = %d keys, %t; want %t, with %d keys if true", i, ago, len(keys), ok, want, ago)
			}
		}
	}
}

// TestRouteChangeLogIsBounded checks that the route change log can always report the newest
// maxRouteChanges keys, and stores at most twice as many.
func TestRouteChangeLogIsBounded(t *testing.T) {
	t.Parallel()
	r := routeChangeLog{}.logForNextState(true)
	for entry := range 10 {
		before := r.state
		r = r.logForNextState(true)
		var want []flowspec.Key
		for i := range maxRouteChanges - entry {
			want = append(want, flowspec.Key(fmt.Sprint(entry, "/", i)))
			r.recordChangedKey(want[i])
		}
		kept := 0
		for c := r.last; c != nil; c = c.prev {
			kept++
		}
		if got, ok := r.changedSince(before); !ok || !slices.Equal(got, want) || kept > 2*maxRouteChanges {
			t.Fatalf("entry %d: changedSince = %d keys, %t, with %d kept; want the %d recorded keys, true, with at most %d kept", entry, len(got), ok, kept, len(want), 2*maxRouteChanges)
		}
	}
}
