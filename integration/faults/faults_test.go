package faults_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/faults"
	"github.com/tidegate/tidegate/integration/routers"
)

// maxWriteGap is the longest permitted time without a successful write after the leader is lost. An
// election takes a second or two, and the rest is a margin for slow machines.
const maxWriteGap = 30 * time.Second

// TestFaults injects every fault into one cluster, some of them many times, while clients write and
// read. With -short it only kills one leader. Each fault is a subtest, which fails if the cluster
// does not recover. The final subtest, "judgement", compares the responses to the clients with the
// updates that three routers received over the whole run.
//
// FAULTS_SEED repeats a run. FAULTS_ONLY is a regular expression that selects faults by name.
// FAULTS_SCORE is a file for the results. FAULTS_PREVIOUS and FAULTS_FAULTY name prebuilt binaries.
func TestFaults(t *testing.T) {
	routers.RequireFaults(t)
	chosen := os.Getenv("FAULTS_ONLY")
	if testing.Short() {
		chosen = "^leader killed$"
	}
	only, err := regexp.Compile(chosen)
	if err != nil {
		t.Fatalf("FAULTS_ONLY: %v", err)
	}
	cfg := faults.Config{
		Binary: os.Getenv("TIDEGATE_BIN"), Previous: os.Getenv("FAULTS_PREVIOUS"), Faulty: os.Getenv("FAULTS_FAULTY"),
		Seed: seed(t), Log: t.Logf, NoUpgrade: !only.MatchString(faults.Upgrade),
	}
	if testing.Short() {
		cfg.Faulty = cfg.Binary // The fault that needs a faulty binary is not injected.
	}
	if err := cfg.Build(t.Context(), t.TempDir()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeoutCause(t.Context(), 18*time.Minute, errors.New("the faults take too long"))
	defer cancel()
	w, err := faults.Start(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			dir := logDir(t)
			if err := w.Keep(dir); err != nil {
				t.Errorf("cannot keep the logs: %v", err)
			}
			t.Logf("logs are in %s; to repeat the run: FAULTS_SEED=%d make faults", dir, cfg.Seed)
		}
		if err := w.Close(); err != nil {
			t.Errorf("cannot clean up: %v", err)
		}
	})
	for _, f := range faults.Faults() {
		if !only.MatchString(f.Name) {
			continue
		}
		ok := t.Run(f.Name, func(t *testing.T) {
			times := f.Times
			if testing.Short() {
				times = 1
			}
			for range times {
				if err := w.Inject(ctx, f); err != nil {
					t.Fatal(err)
				}
			}
		})
		if !ok {
			break // The remaining faults would only fail as well.
		}
	}
	t.Run("judgement", func(t *testing.T) { checkHistory(ctx, t, w) })
}

// checkHistory ends the run, prints its score, and checks that it has no violations.
func checkHistory(ctx context.Context, t *testing.T, w *faults.World) {
	s, err := w.Finish(ctx)
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	s.Print(&b)
	t.Log("\n" + b.String())
	if path := os.Getenv("FAULTS_SCORE"); path != "" {
		if err := os.WriteFile(path, []byte(b.String()), 0o600); err != nil {
			t.Error(err)
		}
	}
	if !s.Good() {
		t.Error("the run has violations, want none; see the findings above")
	}
	least := 50
	if testing.Short() {
		least = 5
	}
	if s.Writes < least || s.Reads < least || s.Updates < least {
		t.Errorf("got %d writes, %d reads and %d updates, want at least %d of each for a meaningful run", s.Writes, s.Reads, s.Updates, least)
	}
	if n := len(s.Gaps); n > 0 && s.Gaps[n-1] > maxWriteGap {
		t.Errorf("longest time without a successful write = %v, want at most %v", s.Gaps[n-1], maxWriteGap)
	}
}

// seed returns the random seed from FAULTS_SEED, or 1.
func seed(t *testing.T) uint64 {
	t.Helper()
	text := os.Getenv("FAULTS_SEED")
	if text == "" {
		return 1
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("FAULTS_SEED=%q is not a number", text)
	}
	return n
}

// logDir returns the directory for the logs of a failed run.
func logDir(t *testing.T) string {
	t.Helper()
	dir := os.Getenv("FAULTS_KEEP")
	if dir == "" {
		dir = os.TempDir()
	}
	return filepath.Join(dir, "tidegate-faults-"+strconv.Itoa(os.Getpid()))
}
