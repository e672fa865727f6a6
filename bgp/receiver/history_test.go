package receiver

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

func second(s int) time.Time { return time.Unix(int64(s), 0) }

// TestAbsentIntervals checks the intervals in which no session announced a route, for several
// sequences of announcements and withdrawals. In some cases the history's limit has evicted the
// oldest changes.
func TestAbsentIntervals(t *testing.T) {
	at := second
	// up and down return an announcement and a withdrawal at second s on the session id. The field
	// limit is the number of changes that the history keeps, and an Interval without an End is
	// open.
	up := func(s int, id SessionID) Change { return Change{At: at(s), Session: id, Announce: true} }
	down := func(s int, id SessionID) Change { return Change{At: at(s), Session: id} }
	for _, c := range []struct {
		name    string
		limit   int
		changes []Change
		want    []Interval
	}{
		{"never announced", 9, nil, nil},
		{"still announced", 9, []Change{up(1, 1), up(2, 1)}, nil},
		{"one of two sessions withdraws", 9, []Change{up(1, 1), up(2, 2), down(3, 1)}, nil},
		{"withdrawn and announced again", 9, []Change{up(1, 1), down(2, 1), up(5, 2)}, []Interval{{at(2), at(5)}}},
		{"both sessions withdraw", 9, []Change{up(1, 1), up(2, 2), down(3, 1), down(4, 2)}, []Interval{{Start: at(4)}}},
		{"withdrawn twice", 9, []Change{up(1, 1), down(2, 1), down(3, 1)}, []Interval{{Start: at(2)}}},

		{"one of two withdraws, announcements evicted", 1, []Change{up(1, 1), up(2, 2), down(3, 1)}, nil},
		{"both withdraw, announcements evicted", 1, []Change{up(1, 1), up(2, 2), down(3, 1), down(4, 2)}, []Interval{{Start: at(4)}}},
		{"withdrawal evicted, new announcement kept", 1, []Change{up(1, 1), down(2, 1), up(5, 2)}, []Interval{{at(2), at(5)}}},
		{"whole gap evicted", 1, []Change{up(1, 1), down(2, 1), up(5, 2), up(6, 2)}, nil},
		{"first of two gaps evicted", 2, []Change{up(1, 1), down(2, 1), up(3, 1), down(4, 1), up(5, 1)}, []Interval{{at(4), at(5)}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newHistory(c.limit)
			for _, change := range c.changes {
				h.add("k", change)
			}
			if diff := cmp.Diff(c.want, h.forKey("k").absentIntervals()); diff != "" {
				t.Errorf("intervals in which the route was absent (-want +got):\n%s", diff)
			}
		})
	}
}

// TestHistoryLimitEvictsOnlyOldestChanges checks that a history never keeps more changes than its
// limit. For each key, it must report the same gaps as an unlimited history, except those that
// ended before the oldest retained Change.
func TestHistoryLimitEvictsOnlyOldestChanges(t *testing.T) {
	const keys, limit = 5, 12
	rng := rand.New(rand.NewPCG(5, 6))
	bounded, all := newHistory(limit), newHistory(1<<30)
	checked := 0
	for i := 1; i < 5000; i++ {
		k := flowspec.Key(fmt.Sprint(rng.IntN(keys)))
		c := Change{At: second(i), Session: SessionID(1 + rng.IntN(2)), Announce: rng.IntN(2) == 0}
		bounded.add(k, c)
		all.add(k, c)
		for k := range all.byKey {
			if bounded.byKey[k] == nil {
				delete(all.byKey, k) // as if it had never been received
			}
		}
		kept := 0
		for k, l := range bounded.byKey {
			kept += len(l.changes)
			if len(l.changes) == 0 {
				continue
			}
			var want []Interval
			for _, gap := range all.forKey(k).absentIntervals() {
				if gap.End.IsZero() || !gap.End.Before(l.changes[0].At) {
					want = append(want, gap)
				}
			}
			if diff := cmp.Diff(want, l.absentIntervals()); diff != "" {
				t.Fatalf("change %d, key %s: intervals in which the route was absent (-want +got):\n%s", i, k, diff)
			}
			checked += len(want)
		}
		if kept != min(i, limit) || len(bounded.order) > 2*limit+2 {
			t.Fatalf("after change %d: %d changes kept, len(order) = %d; want %d and at most %d", i, kept, len(bounded.order), min(i, limit), 2*limit+2)
		}
	}
	if checked < 1000 {
		t.Errorf("compared %d gaps, want at least 1000", checked)
	}

	// Keys that are announced and then withdrawn must not accumulate.
	for i := range 1000 {
		k := flowspec.Key(fmt.Sprintf("new %d", i))
		bounded.add(k, Change{At: second(i), Session: 1, Announce: true})
		bounded.add(k, Change{At: second(i), Session: 1})
	}
	for k, l := range bounded.byKey {
		if len(l.changes) == 0 && len(l.before.announcers) == 0 {
			t.Errorf("key %q has an empty history, want it deleted", k)
		}
	}
	if n := len(bounded.byKey); n > limit+keys {
		t.Errorf("history has %d keys, want at most %d", n, limit+keys)
	}
}
