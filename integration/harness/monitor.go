package harness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/sleep"
)

// pollInterval is the time between two readings of a node's applied index.
const pollInterval = 20 * time.Millisecond

// Monitor reads the HTTP endpoints of nodes. The zero value reaches them in the network namespace
// of the calling process.
type Monitor struct {
	// Dial opens a TCP connection in the nodes' network namespace.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// Ready returns nil if the node with the given HTTP address is ready.
func (m Monitor) Ready(ctx context.Context, address string) error {
	_, err := m.get(ctx, address, "/readyz")
	return err
}

// Metrics returns the gauges and counters of the node with the given HTTP address. The keys include
// the labels.
func (m Monitor) Metrics(ctx context.Context, address string) (map[string]float64, error) {
	text, err := m.get(ctx, address, "/metrics")
	if err != nil {
		return nil, err
	}
	out := make(map[string]float64)
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if v, err := strconv.ParseFloat(value, 64); err == nil && name != "#" {
			out[name] = v
		}
	}
	return out, nil
}

// WaitReplicated waits until the nodes with the given HTTP addresses have applied every log entry
// that one of them had applied at the time of the call. The leader answers a write before the
// followers apply it, so a test that reads from a follower must wait like this first.
//
// It ignores nodes that cannot be reached, because tests kill and restart them. A suspended node
// blocks it until ctx is done.
func (m Monitor) WaitReplicated(ctx context.Context, addresses ...string) error {
	const metric = "tidegate_applied_index"
	var newest float64
	applied := make(map[string]float64)
	for _, address := range addresses {
		if metrics, err := m.Metrics(ctx, address); err == nil {
			applied[address] = metrics[metric]
			newest = max(newest, metrics[metric])
		}
	}
	for address, index := range applied {
		if index == newest {
			continue
		}
		err := sleep.Until(ctx, pollInterval, func(ctx context.Context) error {
			if metrics, err := m.Metrics(ctx, address); err == nil && metrics[metric] < newest {
				return fmt.Errorf("the node at %s has applied entry %.0f, want %.0f", address, metrics[metric], newest)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// get returns the body of a page. It returns an error unless the status is 200.
func (m Monitor) get(ctx context.Context, address, path string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return "", err
	}
	transport := &http.Transport{DisableKeepAlives: true, DisableCompression: true}
	if m.Dial != nil {
		transport.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) { return m.Dial(ctx, address) }
	}
	r, err := transport.RoundTrip(req)
	if err != nil {
		return "", err
	}
	body, err := io.ReadAll(r.Body)
	if r.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", r.Status, body)
	}
	return string(body), errors.Join(err, r.Body.Close())
}
