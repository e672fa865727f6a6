package node

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/internal/line/probes"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
)

// History configures the retention, in days, of incidents and of their source addresses. Zero
// values select the defaults.
type History struct {
	Days       int `yaml:"keep_days"`
	SourceDays int `yaml:"keep_sources_days"`
}

const day = 24 * time.Hour

// SetDefaults implements strict.Defaulter.
func (h *History) SetDefaults() { h.Days = int(history.DefaultKeep / day) }

// CheckSection implements strict.Checker.
func (h *History) CheckSection(s *strict.Section) {
	const maxDays = 3660 // ten years; more suggests a wrong unit
	if h.Days < 1 || h.Days > maxDays {
		s.AddProblem("keep_days", "is %d; write a number of days from 1 to %d", h.Days, maxDays)
		h.Days = maxDays
	}
	if !s.Has("keep_sources_days") {
		h.SourceDays = min(int(history.DefaultKeepSources/day), h.Days)
	}
	if h.SourceDays < 1 || h.SourceDays > h.Days {
		s.AddProblem("keep_sources_days", "is %d; write a number of days from 1 up to keep_days", h.SourceDays)
	}
}

// newIncidentStore returns the node's store of current attacks and incidents.
func (w *wiring) newIncidentStore() *incident.Store {
	now := wallClock()
	return incident.New(incident.Config{
		MaxThrough: w.n.cfg.Alerts.MaxThrough / 100,
		LogLead: func() time.Duration {
			if logged, known := w.controller.LogTime(); known {
				return logged.Sub(now())
			}
			return 0
		},
	})
}

// newHistory returns the node's incident history. The caller must open it.
func newHistory(cfg Config, incidents *incident.Store, c *controller.Controller, log *slog.Logger) *history.History {
	return history.New(
		history.Config{Dir: cfg.DataDir, Keep: time.Duration(cfg.History.Days) * day, KeepSources: time.Duration(cfg.History.SourceDays) * day},
		history.Deps{Incidents: incidents, State: c.State, Now: wallClock(), Logger: log.With("part", "history")},
	)
}

// restoreHistory writes the incidents of a backup to the data directory of a stopped node, which
// imports them when it starts.
func restoreHistory(cfg Config, b *controller.Backup) error {
	if b.History == "" {
		return nil
	}
	if err := history.Restore(cfg.DataDir, []byte(b.History)); err != nil {
		return fmt.Errorf("the state is restored and the node can start, but its incident history is incomplete: %w", err)
	}
	return nil
}

// newIncidentScheduler returns the scheduler that keeps the incidents up to date, and registers
// their metrics.
func (w *wiring) newIncidentScheduler(
	incidents *incident.Store, past *history.History, store flow.Store, collectors *collectorhealth.Registry, prober *probes.Prober,
) *analyzer.Scheduler {
	cluster := analyzer.Cluster{State: w.controller.State, Leads: w.isLeader}
	w.registry.MustRegister(analyzer.NewCollector(cluster, incidents), prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "tidegate_history_failing", Help: "1 while this node cannot write its incident history; else 0.",
	}, func() float64 {
		if past.Failing() {
			return 1
		}
		return 0
	}))
	sampler, _ := store.(flow.Sampler)
	scheduler := analyzer.NewScheduler(sampler, wallClock())
	analyzer.Watch(analyzer.Config{MaxThrough: w.n.cfg.Alerts.MaxThrough / 100, MaxLoss: w.n.cfg.Alerts.MaxLoss / 100},
		analyzer.Deps{Cluster: cluster, Scheduler: scheduler, Incidents: incidents, Port: collectors.PortLoad, Probes: prober.PrioritizeAndGetEchoes, Logger: w.n.log.With("part", "incidents")})
	return scheduler
}
