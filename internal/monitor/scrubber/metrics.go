package scrubber

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/policy"
)

// Collector exports the state, load and capacity of each scrubber to Prometheus. Create it with
// NewCollector.
type Collector struct {
	current                            func() *policy.State
	state, load, capacity, mitigations *prometheus.Desc
}

// NewCollector returns a Collector that calls current on each scrape to get the replicated state.
func NewCollector(current func() *policy.State) *Collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("tidegate_scrubber_"+name, help, append([]string{"scrubber"}, labels...), nil)
	}
	return &Collector{
		current:     current,
		state:       desc("state", "1 for the current state of a scrubber: up, full, down, unknown or disabled.", "state"),
		load:        desc("load_bits_per_second", "Reported rate of the attacks diverted to a scrubber; absent if no rate is reported."),
		capacity:    desc("capacity_bits_per_second", "Capacity of a scrubber."),
		mitigations: desc("mitigations", "Mitigations that are diverted to a scrubber, or have fallen back.", "state"),
	}
}

// Describe implements prometheus.Collector.
func (c *Collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.state, c.load, c.capacity, c.mitigations} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(ch chan<- prometheus.Metric) {
	st := c.current()
	for d := range st.Scrubbers() {
		gauge := func(desc *prometheus.Desc, v float64, labels ...string) {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, v, append([]string{d.Name}, labels...)...)
		}
		r := st.ScrubberReport(d, time.Now())
		gauge(c.state, 1, string(r.State))
		gauge(c.capacity, 8*float64(d.Capacity))
		gauge(c.mitigations, float64(len(r.Diverted)), "diverted")
		gauge(c.mitigations, float64(len(r.FallenBack)), "fallen_back")
		if r.LoadKnown() {
			gauge(c.load, 8*float64(r.Load))
		}
	}
}
