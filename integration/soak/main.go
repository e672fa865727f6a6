// Soak injects random faults into test clusters for a given duration, using package faults, and
// prints the total score. `make soak MINUTES=n` runs it. If a cluster violates an invariant, soak
// keeps its logs, prints the command that repeats the run, and finally exits with code 1.
//
// With -life, which `make life` passes, it takes clusters through the operations of the guide
// instead, and stops at the first failed check.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/tidegate/tidegate/integration/faults"
	"github.com/tidegate/tidegate/integration/routers"
)

// clusterLifetime is how long faults are injected into one cluster. The cluster is then evaluated,
// and the next one starts with the next seed.
const clusterLifetime = 6 * time.Minute

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "soak:", err)
		os.Exit(1)
	}
}

var errViolations = errors.New("the run found violations")

func run(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("soak", flag.ContinueOnError)
	minutes := flags.Float64("minutes", 10, "duration of the run in minutes")
	seed := flags.Uint64("seed", uint64(time.Now().UnixNano()), "random seed of the first cluster; incremented for each further cluster")
	keep := flags.String("keep", os.TempDir(), "directory for the logs of a failed cluster")
	binary := flags.String("binary", os.Getenv("TIDEGATE_BIN"), "path of the tidegate binary; built from source if empty")
	life := flags.Bool("life", false, "take clusters through the operations of the guide, instead of injecting faults")
	steps := flags.String("steps", "", "with -life: the steps of one cluster, separated by commas; drawn from the seed if empty")
	if err := flags.Parse(args); err != nil {
		return fmt.Errorf("cannot read flags: %w", err)
	}
	if missing := routers.AbsentForFaults(); len(missing) > 0 {
		return fmt.Errorf("cannot run: needs %s (see make setup)", strings.Join(missing, ", "))
	}
	dir, err := os.MkdirTemp("", "tidegate-soak-")
	if err != nil {
		return fmt.Errorf("cannot make a directory for the programs: %w", err)
	}
	// Any leftovers are in the system's temporary directory.
	defer func() { _ = os.RemoveAll(dir) }()
	cfg := faults.Config{Binary: *binary, Previous: os.Getenv("FAULTS_PREVIOUS"), Faulty: os.Getenv("FAULTS_FAULTY"), Log: func(format string, args ...any) {
		fmt.Printf(time.Now().Format(time.TimeOnly)+" "+format+"\n", args...)
	}}
	build := cfg.Build
	if *life {
		build = cfg.BuildForLife
	}
	if err := build(ctx, dir); err != nil {
		return err
	}
	until := time.Now().Add(time.Duration(*minutes * float64(time.Minute)))
	if *life {
		cfg.Seed = *seed
		return runLives(ctx, cfg, *steps, until, *keep)
	}
	var total faults.Score
	for cfg.Seed = *seed; time.Now().Before(until) && ctx.Err() == nil; cfg.Seed++ {
		if err := soakCluster(ctx, cfg, until, *keep, &total); err != nil && ctx.Err() == nil {
			return err
		}
	}
	total.Print(os.Stdout)
	if !total.Good() {
		return errViolations
	}
	return nil
}

// soakCluster starts one cluster, injects random faults until clusterLifetime has passed or until
// is reached, and adds the score to total. If the cluster fails, it saves the logs below keep.
func soakCluster(ctx context.Context, cfg faults.Config, until time.Time, keep string, total *faults.Score) (err error) {
	cfg.Log("seed %d", cfg.Seed)
	w, err := faults.Start(ctx, cfg)
	if err != nil {
		return err
	}
	good := false
	defer func() {
		if !good && ctx.Err() == nil {
			at := filepath.Join(keep, fmt.Sprintf("tidegate-soak-%d", cfg.Seed))
			err = errors.Join(err, w.Keep(at))
			fmt.Printf("logs are in %s; to reproduce: make soak MINUTES=%.0f SEED=%d\n", at, clusterLifetime.Minutes(), cfg.Seed)
		}
		err = errors.Join(err, w.Close())
	}()
	rng := rand.New(rand.NewPCG(cfg.Seed, 2))
	var kinds []faults.Fault
	for _, f := range faults.Faults() {
		if f.Repeatable() {
			kinds = append(kinds, f)
		} else if err := w.Inject(ctx, f); err != nil {
			return err
		}
	}
	for end := time.Now().Add(clusterLifetime); time.Now().Before(end) && time.Now().Before(until) && ctx.Err() == nil; {
		if err := w.Inject(ctx, kinds[rng.IntN(len(kinds))]); err != nil {
			break // Inject has recorded the error as a finding.
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	s, err := w.Finish(ctx)
	if err != nil {
		return err
	}
	total.Add(s)
	good = s.Good()
	if !good {
		s.Print(os.Stdout)
	}
	return nil
}
