package counters

import (
	"github.com/prometheus/client_golang/prometheus"
)

func metricDescs() (up, duration, rules *prometheus.Desc) {
	return prometheus.NewDesc("tidegate_counters_up",
			"1 if the last poll of a router's FlowSpec counters succeeded, else 0; from the leader only.", []string{"router", "reader"}, nil),
		prometheus.NewDesc("tidegate_counters_poll_seconds", "How long the last poll of a router took.", []string{"router"}, nil),
		prometheus.NewDesc("tidegate_counters_rules", "Number of rules on a polled router, by state: listed, absent or unknown.",
			[]string{"router", "state"}, nil)
}

// Describe implements prometheus.Collector.
func (p *Poller) Describe(ch chan<- *prometheus.Desc) {
	up, duration, rules := metricDescs()
	ch <- up
	ch <- duration
	ch <- rules
}

// Collect implements prometheus.Collector.
func (p *Poller) Collect(ch chan<- prometheus.Metric) {
	up, duration, rules := metricDescs()
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	for _, r := range p.deps.Store.snapshot(p.deps.Elapsed()) {
		s := r.source
		if s.GetReader() == Reported || s.GetState() == Waiting {
			continue
		}
		gauge(duration, s.GetPollDuration().AsDuration().Seconds(), s.GetRouter())
		if s.GetState() == Failing {
			gauge(up, 0, s.GetRouter(), s.GetReader())
			continue
		}
		gauge(up, 1, s.GetRouter(), s.GetReader())
		gauge(rules, float64(s.GetRulesListed()), s.GetRouter(), "listed")
		gauge(rules, float64(s.GetRulesAbsent()), s.GetRouter(), "absent")
		gauge(rules, float64(s.GetRulesUnknown()), s.GetRouter(), "unknown")
	}
}
