// Package detector is a small attack detector for labs: it counts the packets that come in at an edge router's upstream
// interface, per destination and vector, and reports what passes a threshold to a cluster, by the same client that real
// detectors use. It finds floods toward single addresses, in tens of milliseconds; that many of them are one carpet is
// for the cluster's policies to see. It also writes the configuration with which FastNetMon Community does the same job.
//
// It is an instrument: it knows neither baselines nor flow exports, and does not belong into a production network.
package detector

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/internal/lab/traffic"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Config says what an attack is. Zero values are the defaults.
type Config struct {
	// Interfaces are those at which packets come in; none: all but the loopback.
	Interfaces []string
	// Inside are the destinations that are looked at; none: all.
	Inside []netip.Prefix
	// Threshold is the rate in packets per second, of one vector to one address, that is an attack; 1,000.
	Threshold float64
	// Window is the time over which rates are averaged; 200 ms. An attack far above the threshold is seen earlier.
	Window time.Duration
	// Update is how often a lasting attack is reported again; 10 s.
	Update time.Duration
	// Quiet is how long an attack must stay below half of the threshold to be over; 5 s.
	Quiet time.Duration
	// Confidence is what every signal states, 0 to 1; 0.9.
	Confidence float64
	// Drill marks every signal as an exercise: it is judged, and nothing is announced.
	Drill bool
}

// tick is how often the counters are looked at.
const tick = 10 * time.Millisecond

// Check says what cannot be used.
func (c Config) Check() error {
	_, err := c.withDefaults()
	return err
}

func (c Config) withDefaults() (Config, error) {
	for _, d := range []struct {
		name  string
		value *time.Duration
		usual time.Duration
	}{{"window", &c.Window, 200 * time.Millisecond}, {"update", &c.Update, 10 * time.Second}, {"quiet", &c.Quiet, 5 * time.Second}} {
		if *d.value == 0 {
			*d.value = d.usual
		}
		if *d.value < 2*tick {
			return c, fmt.Errorf("%s %s: write a duration of at least %s", d.name, *d.value, 2*tick)
		}
	}
	if c.Threshold == 0 {
		c.Threshold = 1000
	}
	if c.Confidence == 0 {
		c.Confidence = 0.9
	}
	if !(c.Threshold >= 1) || !(c.Confidence > 0 && c.Confidence <= 1) {
		return c, fmt.Errorf("threshold %g, confidence %g: write at least 1 packet per second, and a confidence above 0 and up to 1", c.Threshold, c.Confidence)
	}
	return c, nil
}

// Reporter has signals judged; *client.Client of api/client is one.
type Reporter interface {
	Report(ctx context.Context, signals ...*pb.Signal) ([]*pb.Verdict, error)
}

// Run detects until ctx ends, which is no error. For each signal that was judged it writes a Line to w. It needs root and
// Linux.
func Run(ctx context.Context, cfg Config, r Reporter, w io.Writer) error {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return err
	}
	m := newMeter(cfg)
	q := newQueue(cfg, r, w)
	var mu sync.Mutex // guards m
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		return traffic.Capture(ctx, cfg.Interfaces, func(at time.Time, b []byte) {
			if p, ok := traffic.Parse(b); ok {
				mu.Lock()
				m.add(&p)
				mu.Unlock()
			}
		})
	})
	g.Go(func() error {
		t := time.NewTicker(tick)
		defer t.Stop()
		for {
			select {
			case <-ctx.Done():
				return nil
			case now := <-t.C:
				mu.Lock()
				q.put(m.judge(now)) // it reads what is counted
				mu.Unlock()
			}
		}
	})
	g.Go(func() error { return q.run(ctx) })
	if err := g.Wait(); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}
