package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/tidegate/tidegate/integration/faults"
)

// stepsPerLife is the number of steps that are drawn for one cluster. The next cluster then starts
// with the next seed.
const stepsPerLife = 16

// runLives takes one cluster through the steps in a comma-separated list. If the list is empty, it
// takes one cluster after another through random steps, until the given time.
func runLives(ctx context.Context, cfg faults.Config, list string, until time.Time, keep string) error {
	began, taken := time.Now(), 0
	for ; ; cfg.Seed++ {
		steps, stop := strings.Split(list, ","), time.Time{}
		if list == "" {
			steps, stop = make([]string, stepsPerLife), until
		}
		n, err := runLife(ctx, cfg, steps, stop, keep)
		if err != nil {
			return err
		}
		if taken += n; list != "" || time.Now().After(until) {
			cfg.Log("no fault in %d steps and %v", taken, time.Since(began).Round(time.Second))
			return nil
		}
	}
}

// runLife takes a new cluster through the steps, and returns how many it has taken. It draws those
// that are empty, and begins none after the time stop unless that is zero. If a step fails, it
// saves the logs below keep.
func runLife(ctx context.Context, cfg faults.Config, steps []string, stop time.Time, keep string) (taken int, err error) {
	cfg.Log("seed %d", cfg.Seed)
	l, err := faults.NewLife(ctx, cfg)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	for ; taken < len(steps) && (stop.IsZero() || time.Now().Before(stop)); taken++ {
		if steps[taken] == "" {
			steps[taken] = l.Draw()
		}
		if err := l.Do(ctx, steps[taken]); err != nil {
			at := filepath.Join(keep, fmt.Sprintf("tidegate-life-%d", cfg.Seed))
			fmt.Printf("logs are in %s; to reproduce: make life SEED=%d STEPS=%s\n", at, cfg.Seed, strings.Join(steps[:taken+1], ","))
			return taken, errors.Join(err, l.Keep(at))
		}
	}
	return taken, nil
}
