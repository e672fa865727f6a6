package detect

import (
	"testing"

	"github.com/tidegate/tidegate/internal/testing/docstest"
)

// TestMetricsInDocs checks that the documentation lists the detector's metrics.
func TestMetricsInDocs(t *testing.T) {
	d := &Detector{metrics: newMetrics()}
	docstest.CheckMetricsTable(t, "detector metrics", d.Metrics()...)
}
