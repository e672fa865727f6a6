package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/docstest"
)

// TestMetricsInDocs checks that docs/reference/metrics.md lists the node's metrics with their help
// texts. That includes labelled metrics, which appear in /metrics only once they have a value.
func TestMetricsInDocs(t *testing.T) {
	cfg := singleNodeConfig(t)
	cfg.REST.Listen = "127.0.0.1:0"
	n, err := New(cfg, Deps{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	w, err := n.newWiring()
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := w.close(); err != nil {
			t.Error(err)
		}
	}()
	if _, err := w.buildComponents(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	// The speaker exposes its metrics only while it runs.
	go func() { ended <- w.localSpeaker.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-ended; err != nil && !errors.Is(err, context.Canceled) { // it may still be starting
			t.Error(err)
		}
	}()
	ofSpeaker := func(row []string) bool { return strings.Contains(row[0], "tidegate_bgp_") }
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for !slices.ContainsFunc(docstest.MetricRows(w.registry), ofSpeaker) {
		select {
		case err := <-ended:
			ended <- err
			t.Fatalf("the speaker exited unexpectedly: %v", err)
		case <-tick.C:
		}
	}
	docstest.CheckMetricsTable(t, "node metrics", w.registry)
}
