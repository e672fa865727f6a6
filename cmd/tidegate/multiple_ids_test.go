package main

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestDistinct: a mitigation that is named twice is meant once, and names that only look alike are not one.
func TestDistinct(t *testing.T) {
	got := uniqueIDs([]string{"M17", "m17", "17", "M1", "uni-a", "Uni-a", "uni-a", "A17"})
	if diff := cmp.Diff([]string{"M17", "M1", "uni-a", "Uni-a", "A17"}, got); diff != "" {
		t.Errorf("uniqueIDs() (-want +got):\n%s", diff)
	}
}
