package linkusage

import (
	"errors"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	judged, seconds prometheus.Gauge
	errors          prometheus.Counter
}

// newMetrics creates the metrics, and registers them with r unless r is nil.
func newMetrics(r prometheus.Registerer) (*metrics, error) {
	m := &metrics{
		judged: prometheus.NewGauge(prometheus.GaugeOpts{
			Namespace: "tidegate", Subsystem: "links", Name: "judged_day_seconds",
			Help: "Start of the last day for which links were classified, in Unix time.",
		}),
		seconds: prometheus.NewGauge(prometheus.GaugeOpts{
			Namespace: "tidegate", Subsystem: "links", Name: "look_seconds", Help: "Duration of the last round of flow store queries for " +
				"link usage.",
		}),
		errors: prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: "tidegate", Subsystem: "links", Name: "errors_total", Help: "Failed flow queries for link usage.",
		}),
	}
	if r == nil {
		return m, nil
	}
	if err := errors.Join(r.Register(m.judged), r.Register(m.seconds), r.Register(m.errors)); err != nil {
		return nil, fmt.Errorf("cannot register metrics: %w", err)
	}
	return m, nil
}
