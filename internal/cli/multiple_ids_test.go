package cli

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestUniqueIDs checks that M17, m17 and 17 count as one mitigation ID, while other names are
// compared exactly.
func TestUniqueIDs(t *testing.T) {
	got := uniqueIDs([]string{"M17", "m17", "17", "M1", "uni-a", "Uni-a", "uni-a", "A17"})
	if diff := cmp.Diff([]string{"M17", "M1", "uni-a", "Uni-a", "A17"}, got); diff != "" {
		t.Errorf("uniqueIDs() (-want +got):\n%s", diff)
	}
}
