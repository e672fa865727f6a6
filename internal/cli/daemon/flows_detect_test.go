package daemon

import (
	"path/filepath"
	"testing"
)

// TestCollectorNameIsStoredInDataDir checks that a collector keeps its generated name across
// restarts, and that a collector with another data directory gets a different name.
func TestCollectorNameIsStoredInDataDir(t *testing.T) {
	name := func(dir string) string {
		got, err := loadOrCreateCollectorName(dir)
		if err != nil || !isCollectorName(got) {
			t.Fatalf("loadOrCreateCollectorName(%q) = %q, %v; want a valid name", dir, got, err)
		}
		return got
	}
	dir := filepath.Join(t.TempDir(), "flows")
	first := name(dir)
	if again, other := name(dir), name(t.TempDir()); again != first || other == first {
		t.Errorf("got name %q, then %q for the same directory and %q for another; want only the first two equal", first, again, other)
	}
}
