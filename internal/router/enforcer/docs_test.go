package enforcer

import (
	"testing"

	"github.com/tidegate/tidegate/internal/testing/docstest"
)

// TestMetricsInDocs checks that the documentation lists the Prometheus metrics that the enforcer
// registers.
func TestMetricsInDocs(t *testing.T) {
	docstest.CheckMetricsTable(t, "router metrics", newMetrics(&Enforcer{}).registry)
}
