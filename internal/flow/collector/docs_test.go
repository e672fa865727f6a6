package collector

import (
	"testing"

	"github.com/tidegate/tidegate/internal/docstest"
)

func TestMetricsInDocs(t *testing.T) {
	docstest.Metrics(t, "collector metrics", new(Collector).newMetricsRegistry())
}
