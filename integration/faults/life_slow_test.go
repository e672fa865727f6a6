//go:build slow

package faults_test

import (
	"os"
	"testing"

	"github.com/tidegate/tidegate/integration/faults"
	"github.com/tidegate/tidegate/integration/routers"
)

// TestLife takes one cluster through a fixed sequence of steps, in which the last release would
// page nobody, lose writes and split. `make life` draws other sequences.
func TestLife(t *testing.T) {
	routers.RequireFaults(t)
	cfg := faults.Config{Binary: os.Getenv("TIDEGATE_BIN"), Faulty: os.Getenv("FAULTS_FAULTY"), Seed: seed(t), Log: t.Logf}
	if err := cfg.BuildForLife(t.Context(), t.TempDir()); err != nil {
		t.Fatal(err)
	}
	l, err := faults.NewLife(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := l.Close(); err != nil {
			t.Errorf("cannot clean up: %v", err)
		}
	}()
	for _, step := range []string{"grow", "fail-over", "restore", "empty-in-outage", "clock-ahead", "correct-clock", "renumber", "lose-collector"} {
		if err := l.Do(t.Context(), step); err != nil {
			dir := logDir(t)
			if err := l.Keep(dir); err != nil {
				t.Errorf("cannot keep the logs: %v", err)
			}
			t.Fatalf("%v\nlogs are in %s", err, dir)
		}
	}
}
