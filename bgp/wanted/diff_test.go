package wanted_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestDiffReturnsChangedRouteRanges checks that Diff returns the index ranges of added, removed and
// replaced routes, and returns false if more routes differ than the limit allows.
func TestDiffReturnsChangedRouteRanges(t *testing.T) {
	t.Parallel()
	a, b, c, d := &wanted.Route{Key: "a"}, &wanted.Route{Key: "b"}, &wanted.Route{Key: "c"}, &wanted.Route{Key: "d"}
	otherB := &wanted.Route{Key: "b"}
	// hunk describes that before[from:to] was replaced by after[newFrom:newTo].
	hunk := func(from, to, newFrom, newTo int) wanted.Hunk {
		return wanted.Hunk{Before: wanted.Extent{From: from, To: to}, After: wanted.Extent{From: newFrom, To: newTo}}
	}
	list := func(rs ...*wanted.Route) []*wanted.Route { return rs }
	for _, row := range []struct {
		name          string
		before, after []*wanted.Route
		want          []wanted.Hunk
		// Whether the changes are within the limit of 2.
		few bool
	}{
		{"nothing", nil, nil, nil, true},
		{"the same", list(a, b), list(a, b), nil, true},
		{"one more", list(a, c), list(a, b, c), []wanted.Hunk{hunk(1, 1, 1, 2)}, true},
		{"one less", list(a, b, c), list(a, c), []wanted.Hunk{hunk(1, 2, 1, 1)}, true},
		{"another value of one key", list(a, b, c), list(a, otherB, c), []wanted.Hunk{hunk(1, 2, 1, 2)}, true},
		{"at both ends", list(a, b, c), list(b, c, d), []wanted.Hunk{hunk(0, 1, 0, 0), hunk(3, 3, 2, 3)}, true},
		{"more changes than the limit", list(a, b, c), nil, nil, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			got, few := wanted.Diff(row.before, row.after, 2)
			if diff := cmp.Diff(row.want, got); diff != "" || few != row.few {
				t.Errorf("Diff: ok = %t, want %t; hunks (-want +got):\n%s", few, row.few, diff)
			}
		})
	}
}
