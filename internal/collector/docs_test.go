package collector

import (
	"testing"

	"github.com/tidegate/tidegate/internal/testing/docstest"
)

// TestMetricsInDocs checks the documented list of collector metrics against the metrics that a
// Collector registers.
func TestMetricsInDocs(t *testing.T) {
	docstest.CheckMetricsTable(t, "collector metrics", new(Collector).newMetricsRegistry())
}
