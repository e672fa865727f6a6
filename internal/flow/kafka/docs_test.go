package kafka

import (
	"testing"

	"github.com/tidegate/tidegate/internal/testing/docstest"
)

// TestMetricsInDocs checks the documented list of Kafka metrics against the metrics that a Reader
// provides.
func TestMetricsInDocs(t *testing.T) {
	docstest.CheckMetricsTable(t, "Kafka metrics", new(Reader).Metrics()...)
}
