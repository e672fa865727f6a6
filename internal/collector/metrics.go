package collector

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// newMetricsRegistry returns a registry with the collector's metrics, whose values are read on each
// scrape.
func (c *Collector) newMetricsRegistry() *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(c.cfg.Metrics...)
	read := func(f func() uint64) func() float64 {
		return func() float64 {
			c.in.mu.Lock()
			defer c.in.mu.Unlock()
			return float64(f())
		}
	}
	readStore := func(f func() uint64) func() float64 {
		return func() float64 {
			c.mu.Lock()
			defer c.mu.Unlock()
			return float64(f())
		}
	}
	decoded := func(counter func(*decode.Counts) uint64) func() float64 {
		return func() float64 { return float64(c.sumDecoderCounter(counter)) }
	}
	for _, m := range []struct {
		name, help string
		value      func() float64
	}{
		{"datagrams", "Datagrams received from exporters.", decoded(func(n *decode.Counts) uint64 { return n.Datagrams })},
		{"received", "Flows received.", decoded(func(n *decode.Counts) uint64 { return n.Flows })},
		{"lost_datagrams", "Datagrams that the kernel dropped because the socket's buffer was full.", read(func() uint64 { return c.in.lost })},
		{"refused_datagrams", "Datagrams from addresses outside of --from.", func() float64 { return float64(c.refused.Load()) }},
		{"bad_datagrams", "Datagrams that could not be decoded completely.", decoded(func(n *decode.Counts) uint64 { return n.Bad })},
		{"without_template", "Flow sets dropped because their template did not arrive.", decoded(func(n *decode.Counts) uint64 { return n.WithoutTemplate })},
		{"unknown_rate", "Flows with an unknown sampling rate, which are counted as unsampled.", decoded(func(n *decode.Counts) uint64 { return n.UnknownRate })},
		{"clock_off", "Datagrams from exporters whose clock is off by more than five minutes.", decoded(func(n *decode.Counts) uint64 { return n.ClockOff })},
		{"sampling_changed", "Changes of a sampling rate.", decoded(func(n *decode.Counts) uint64 { return n.SamplingChanged })},
		{"exporters_refused", "Datagrams from new exporters dropped at the exporter or memory limit.", decoded(func(n *decode.Counts) uint64 { return n.TooMany })},
		{"duplicates", "Flows excluded from totals because their traffic was sampled or exported twice.", read(func() uint64 { return c.in.duplicates })},
		{"corrected", "Flows whose weight was raised to compensate for lost datagrams.", decoded(func(n *decode.Counts) uint64 { return n.Corrected })},
		{"shed", "Flows to the busiest destinations dropped under overload; the remaining flows are scaled up.", read(func() uint64 { return c.in.shedder.shed })},
		{"thinned", "Web flows to customers with normal traffic that were downsampled; they count only in hourly totals, and the remaining flows are scaled up.", read(func() uint64 { return c.in.downsampler.Skipped })},
		{"unstored", "Flows that reached detection but were not stored, because the store's queue was full.", read(func() uint64 { return c.in.unstored })},
	} {
		r.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Namespace: "tidegate", Subsystem: "flows", Name: m.name + "_total", Help: m.help}, m.value))
	}
	r.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Namespace: "tidegate", Subsystem: "flows", Name: "merged_total", Help: "Flows removed by downsampling because the memory was full.",
	}, readStore(func() uint64 { return c.ring.merged })))
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Namespace: "tidegate", Subsystem: "flows", Name: "exporters", Help: "Exporters that sent a datagram in the last five minutes.",
	}, read(func() (n uint64) {
		for i := range c.in.exporters {
			if !c.in.exporters[i].silent {
				n++
			}
		}
		return n
	})))
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Namespace: "tidegate", Subsystem: "flows", Name: "write_failed", Help: "1 if the last hour's totals could not be written to disk.",
	}, readStore(func() uint64 {
		if c.writeErr != nil {
			return 1
		}
		return 0
	})))
	return r
}
