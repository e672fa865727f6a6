package upstream

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Collector exports the load, capacity and route count of each upstream to Prometheus. Create it
// with NewCollector.
type Collector struct {
	cluster                Cluster
	load, capacity, routes *prometheus.Desc
}

// NewCollector returns a Collector that reads its values from c.
func NewCollector(c Cluster) *Collector {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("tidegate_upstream_"+name, help, []string{"upstream"}, nil)
	}
	return &Collector{
		cluster: c,
		load: desc("load_bits_per_second",
			"Inbound rate on all transit circuits from an upstream; from the leader only, and only while it is measured."),
		capacity: desc("capacity_bits_per_second", "Total capacity of the transit circuits to an upstream; absent if not configured."),
		routes:   desc("routes", "Addresses whose traffic an upstream is asked to discard, or prefixes that it is asked to scrub."),
	}
}

// Describe implements prometheus.Collector.
func (c *Collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.load, c.capacity, c.routes} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(ch chan<- prometheus.Metric) {
	st := c.cluster.State()
	all := slices.Collect(st.Upstreams())
	if len(all) == 0 {
		return
	}
	asked, loads := RequestedRoutes(st), c.cluster.Loads()
	_, leads, _ := c.cluster.Leader()
	for _, u := range all {
		gauge := func(d *prometheus.Desc, v float64) {
			ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, u.Name)
		}
		load, known := LoadOf(u, loads, time.Now())
		u = load.Present(u)
		if u.Capacity > 0 { // Omit an unknown capacity, because any load would exceed 90 % of zero.
			gauge(c.capacity, 8*float64(u.Capacity))
		}
		gauge(c.routes, float64(len(asked[u.Name])))
		if known && leads {
			gauge(c.load, 8*float64(load.Rate))
		}
	}
}
