package plan

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// routesWithGroups returns routes that have only a key and groups. Each argument is a key followed
// by its groups, separated by spaces.
func routesWithGroups(words ...string) []*wanted.Route {
	var out []*wanted.Route
	for _, w := range words {
		f := strings.Fields(w)
		out = append(out, &wanted.Route{Key: flowspec.Key(f[0]), Groups: f[1:]})
	}
	return out
}

// TestDuplicateKeyIsAllowedOnlyForDisjointGroups checks that several routes may have the same key
// if no group receives more than one of them. A single route may list a group twice.
func TestDuplicateKeyIsAllowedOnlyForDisjointGroups(t *testing.T) {
	for _, routes := range [][]*wanted.Route{
		routesWithGroups("x a", "y a"), routesWithGroups("x a", "x b c", "y a", "x d"), routesWithGroups("x a a", "x b b"), routesWithGroups("x", "x", "x a"),
	} {
		if err := checkSet(&wanted.Set{Routes: routes}); err != nil {
			t.Errorf("checkSet(%v) = %v, want nil", routes, err)
		}
	}
	// Routes 2 and 3, counted from 0, both have the key "x" (hex 78) for group b.
	err := checkSet(&wanted.Set{Routes: routesWithGroups("x a", "y b", "x c b", "x b")})
	if want := `route 3: route 2 has the same key "78" for group "b"`; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("checkSet(key twice for group b) = %v, want an error containing %q", err, want)
	}
}

// checkSet returns the error with which validation rejects w as a whole. A fault in a single route
// is not such an error: only that route is refused, so that it cannot block the others.
func checkSet(w *wanted.Set) error {
	_, err := ValidateAndDiffSet(nil, w)
	return err
}
