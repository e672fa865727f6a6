package collectorhealth

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/policy"
)

// Metrics exports the state of a Registry to Prometheus. It exports nothing while no collector is
// known, so that no alerting rule fires.
type Metrics struct {
	registry *Registry
	current  func() *policy.State

	problems, customers, up, load, lost, flows *prometheus.Desc
}

// NewMetrics returns a Prometheus collector for r. It calls current on each scrape to get the
// replicated state.
func NewMetrics(r *Registry, current func() *policy.State) *Metrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("tidegate_detection_"+name, help, labels, nil)
	}
	return &Metrics{
		registry:  r,
		current:   current,
		problems:  desc("problems", "Number of detection problems; severity page means that detection is lost.", "kind", "severity"),
		customers: desc("customers", "Customers that are watched, learning or unseen.", "state"),
		up:        desc("collector_up", "1 while a collector reports and examines flows.", "detector", "collector"),
		load:      desc("collector_load_ratio", "Fraction of time that a collector's busiest component is busy.", "detector", "collector"),
		lost:      desc("collector_loss_ratio", "Share of datagrams that a collector's kernel drops.", "detector", "collector"),
		flows:     desc("flows_per_second", "Flows that a collector receives from an exporter.", "detector", "collector", "exporter"),
	}
}

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.problems, m.customers, m.up, m.load, m.lost, m.flows} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(ch chan<- prometheus.Metric) {
	if m.registry.Empty() {
		return
	}
	gauge := func(desc *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, v, labels...)
	}
	status := m.registry.Status(m.current(), "")
	counts := map[[2]string]float64{}
	for _, p := range status.GetSummary().GetProblems() {
		counts[[2]string{p.GetKind(), p.GetSeverity()}]++
	}
	kinds := []string{
		CollectorDown, CollectorHung, NoFlows, NoCustomers, Loss, ExporterSilent, ExporterUnused, Kafka, ShardUnserved, Quarantine,
		StaleInventory, PortCounters, Capacity, SamplingRate, ExportersDivided,
	}
	for _, kind := range kinds {
		for _, severity := range []string{Page, Warning} {
			gauge(m.problems, counts[[2]string{kind, severity}], kind, severity)
		}
	}
	gauge(m.customers, float64(status.GetWatched()), watched)
	gauge(m.customers, float64(status.GetLearning()), learning)
	gauge(m.customers, float64(status.GetUnseen()), unseen)
	for _, c := range status.GetCollectors() {
		if c.GetState() != working {
			gauge(m.up, 0, c.GetDetector(), c.GetName())
			continue
		}
		gauge(m.up, 1, c.GetDetector(), c.GetName())
		gauge(m.load, c.GetLoad(), c.GetDetector(), c.GetName())
		gauge(m.lost, c.GetLostShare(), c.GetDetector(), c.GetName())
		for _, e := range c.GetExporters() {
			gauge(m.flows, e.GetFlowsPerSecond(), c.GetDetector(), c.GetName(), e.GetAddress())
		}
	}
}
