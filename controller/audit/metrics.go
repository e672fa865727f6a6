package audit

import (
	"errors"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

// Register registers the Writer's metrics with r.
func (w *Writer) Register(r prometheus.Registerer) error {
	gauge := func(name, help string, f func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, f)
	}
	total := func(name, help string, f func() float64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, f)
	}
	var errs []error
	for _, c := range []prometheus.Collector{
		total("tidegate_audit_records_total", "Audit records that this process wrote to the node's files.", func() float64 { return float64(w.total.Load()) }),
		total("tidegate_audit_refusals_total", "Calls that this process refused. The audit files count them by caller and minute.",
			func() float64 { return float64(w.deps.Refusals.total.Load()) }),
		gauge("tidegate_audit_last_record", "Number of the newest audit record in the node's files.", func() float64 { return float64(w.written.Load()) }),
		gauge("tidegate_audit_behind_records", "Audit records that this node holds and that are not in its files yet. It stays above 0 while the disk fails.", w.unwrittenRecordCount),
		gauge("tidegate_audit_changed", "1 if an audit file of this node was modified, replaced or removed externally; else 0.",
			func() float64 {
				if w.tampering.Load() != nil {
					return 1
				}
				return 0
			}),
	} {
		errs = append(errs, r.Register(c))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("cannot register metrics: %w", err)
	}
	return nil
}

// unwrittenRecordCount returns the number of audit records in the State that are not yet in the
// files.
func (w *Writer) unwrittenRecordCount() float64 {
	head, _ := w.deps.Source.State().AuditHead()
	if written := w.written.Load(); head != nil && head.Seq > written {
		return float64(head.Seq - written)
	}
	return 0
}
