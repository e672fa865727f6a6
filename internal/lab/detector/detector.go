// Package detector is a small attack detector for labs. Run counts the packets that arrive at an
// edge router's upstream interface, per destination address and vector, and reports rates above a
// threshold to a cluster through the same client as real detectors. It detects floods toward single
// addresses within tens of milliseconds, and leaves it to the cluster's policies to recognise
// carpet bombing.
//
// The package also supports two other ways to detect attacks in a lab: FastNetMon writes the
// configuration for FastNetMon Community, and SFlow exports samples to a flow collector. Package
// drill and the `tidegate lab` commands use it.
//
// The detector has no baselines and reads no flow exports. It is not meant for production networks.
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

// Config holds the detection settings. Zero values select the defaults.
type Config struct {
	// Interfaces lists the interfaces whose inbound packets are counted. The default is all except
	// loopback.
	Interfaces []string
	// Inside lists the destination prefixes to monitor. The default is all destinations.
	Inside []netip.Prefix
	// Threshold is the rate, in packets per second of one vector to one address, at which an attack
	// starts. The default is 1,000.
	Threshold float64
	// Window is the period over which rates are averaged. An attack far above the threshold is
	// detected before a full window has passed. The default is 200 ms.
	Window time.Duration
	// Update is the interval at which an ongoing attack is reported again. The default is 10 s.
	Update time.Duration
	// Quiet is how long the rate must stay below half of Threshold for an attack to end. The
	// default is 5 s.
	Quiet time.Duration
	// Confidence is the confidence that the signals report, from 0 to 1. The default is 0.9.
	Confidence float64
	// Drill marks every signal as an exercise, which the cluster evaluates without announcing
	// rules.
	Drill bool
}

// evaluationInterval is how often the packet counters are compared with the threshold.
const evaluationInterval = 10 * time.Millisecond

// Check returns an error if the configuration is invalid.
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
		if *d.value < 2*evaluationInterval {
			return c, fmt.Errorf("%s %s is too short; use a duration of at least %s", d.name, *d.value, 2*evaluationInterval)
		}
	}
	if c.Threshold == 0 {
		c.Threshold = 1000
	}
	if c.Confidence == 0 {
		c.Confidence = 0.9
	}
	if !(c.Threshold >= 1) || !(c.Confidence > 0 && c.Confidence <= 1) {
		return c, fmt.Errorf("invalid threshold %g or confidence %g: use at least 1 packet per second, and a confidence above 0 and up to 1",
			c.Threshold, c.Confidence)
	}
	return c, nil
}

// Reporter sends signals to a cluster and returns their verdicts. *client.Client in api/client
// implements it.
type Reporter interface {
	Report(ctx context.Context, signals ...*pb.Signal) ([]*pb.Verdict, error)
}

// Run detects attacks and reports them to r until ctx is done, which is not an error. It writes a
// LogRecord to w for each signal that received a verdict. It requires Linux and root.
func Run(ctx context.Context, cfg Config, r Reporter, w io.Writer) error {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return err
	}
	m := newMeter(cfg)
	q := newReportQueue(cfg, r, w)
	var mu sync.Mutex // guards m
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		return traffic.Capture(ctx, cfg.Interfaces, func(at time.Time, b []byte) {
			if p, ok := traffic.Parse(b); ok {
				mu.Lock()
				m.countPacket(&p)
				mu.Unlock()
			}
		})
	})
	g.Go(func() error {
		t := time.NewTicker(evaluationInterval)
		defer t.Stop()
		for {
			select {
			case <-ctx.Done():
				return nil
			case now := <-t.C:
				mu.Lock()
				// Under the lock, because enqueue reads the meter's counters.
				q.enqueue(m.detectAttackEvents(now))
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
