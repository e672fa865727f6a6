// Package scrubber runs the health checks of scrubbers and sums the rates of the attacks that are
// diverted to them.
//
// Package node runs a Watcher, which reports both to the controller while the node is the leader.
// Package policy decides how to react. Collector exports the resulting state as metrics.
package scrubber

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// tick is the interval at which due checks are started and results are reported.
const tick = 250 * time.Millisecond

// Cluster provides the replicated state to a Watcher and receives its reports. It is implemented by
// *controller.Controller.
type Cluster interface {
	State() *policy.State
	Leader() (m controller.Member, self, known bool)
	ReportScrubbers([]record.ScrubberCheck, []record.DiversionRate)
}

// Deps holds the dependencies of a Watcher.
type Deps struct {
	Cluster Cluster
	Traffic *incident.Store
	// Probe runs one health check. Outside tests it is this package's Probe function.
	Probe  func(context.Context, inventory.HealthCheck) error
	Logger *slog.Logger
}

// Watcher runs the scrubbers' health checks and reports the results to the cluster. Create it with
// NewWatcher.
type Watcher struct {
	deps           Deps
	leaderSince    time.Time // zero unless this node is the leader
	ratesUpdatedAt time.Time
	rates          []record.DiversionRate

	mu      sync.Mutex // guards targets and their fields
	targets map[string]*checkState
}

// checkState holds the state of one scrubber's health check.
type checkState struct {
	check   record.ScrubberCheck
	started time.Time
	running bool
}

// NewWatcher returns a Watcher. It does nothing until Run is called.
func NewWatcher(deps Deps) *Watcher { return &Watcher{deps: deps, targets: map[string]*checkState{}} }

// Run runs the health checks until ctx is done. Each check has its own goroutine, so a hanging
// check does not delay the others.
func (w *Watcher) Run(ctx context.Context) error {
	var probes sync.WaitGroup
	defer probes.Wait()
	t := time.NewTicker(tick)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case now := <-t.C:
			w.poll(ctx, &probes, now)
		}
	}
}

// poll starts the health checks that are due, and reports the latest results and diversion rates.
// On a follower it only resets the state.
func (w *Watcher) poll(ctx context.Context, probes *sync.WaitGroup, now time.Time) {
	st := w.deps.Cluster.State()
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, leads, _ := w.deps.Cluster.Leader(); !leads {
		w.leaderSince = time.Time{}
		clear(w.targets)
		return
	}
	if w.leaderSince.IsZero() {
		w.leaderSince = now
	}
	var checks []record.ScrubberCheck
	for d := range st.Scrubbers() {
		t := w.targets[d.Name]
		if t == nil || t.check.URL != d.HealthCheck.URL {
			t = &checkState{check: record.ScrubberCheck{Name: d.Name, URL: d.HealthCheck.URL, Since: now, At: now}}
			w.targets[d.Name] = t
		}
		if !t.running && now.Sub(t.started) > d.HealthCheck.Every()-tick/2 {
			t.running = true
			t.started = now
			probes.Go(func() { w.runCheck(ctx, t, d.HealthCheck) })
		}
		checks = append(checks, t.check)
	}
	maps.DeleteFunc(w.targets, func(name string, _ *checkState) bool {
		return !slices.ContainsFunc(checks, func(c record.ScrubberCheck) bool { return c.Name == name })
	})
	if now.Sub(w.ratesUpdatedAt) >= time.Second {
		complete := now.Sub(w.leaderSince) > record.EscalationFreshness
		w.rates = diversionRates(st, w.deps.Traffic, complete, now)
		w.ratesUpdatedAt = now
	}
	w.deps.Cluster.ReportScrubbers(checks, w.rates)
}

// runCheck runs one health check and records the result in t, which counts consecutive successes or
// failures.
func (w *Watcher) runCheck(ctx context.Context, t *checkState, check inventory.HealthCheck) {
	limited, cancel := context.WithTimeout(ctx, check.Every())
	defer cancel()
	problem := ""
	if err := w.deps.Probe(limited, check); err != nil {
		problem = err.Error()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	t.running = false
	if ctx.Err() != nil {
		return
	}
	c, now := &t.check, time.Now()
	if c.Count == 0 || (c.Problem == "") != (problem == "") {
		c.Count = 0
		c.Since = now
	}
	c.Problem = problem
	c.At = now
	c.Count++
	if problem != "" && c.Count == record.FailedChecks {
		_, host, _ := check.Endpoint() // The rest of the URL may hold a token.
		w.deps.Logger.Warn("scrubber health check failed", "scrubber", c.Name, "host", host, "error", problem)
	}
}
